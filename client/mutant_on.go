//go:build mutants

package client

import "github.com/impossibledb/idb/fsm/mutant"

var (
	retryUnderNewID = mutant.On(mutant.RetryUnderNewID)
	dropEndsRead    = mutant.On(mutant.DropEndsRead)
)
