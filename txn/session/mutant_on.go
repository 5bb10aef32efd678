//go:build mutants

package session

import "github.com/impossibledb/idb/fsm/mutant"

var (
	lockTrusted       = mutant.On(mutant.LockTrusted)
	queryUnbound      = mutant.On(mutant.QueryUnbound)
	releasedValueHeld = mutant.On(mutant.ReleasedValueHeld)
	ownIndexStale     = mutant.On(mutant.OwnIndexStale)
	pagesSeeWrites    = mutant.On(mutant.PagesSeeWrites)
	missingUnread     = mutant.On(mutant.MissingUnread)
)
