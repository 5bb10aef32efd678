//go:build mutants

package client

import "github.com/impossibledb/idb/fsm/mutant"

var (
	retryUnderNewID = mutant.On(mutant.RetryUnderNewID)
	lockTrusted     = mutant.On(mutant.LockTrusted)
	queryUnbound    = mutant.On(mutant.QueryUnbound)
	missingUnread   = mutant.On(mutant.MissingUnread)
	dropEndsRead    = mutant.On(mutant.DropEndsRead)
)
