//go:build !mutants

package session

// Deliberate faults (package fsm/mutant). Applications link this package, so only a test build has them.
const (
	lockTrusted       = false
	queryUnbound      = false
	releasedValueHeld = false
	ownIndexStale     = false
	pagesSeeWrites    = false
	missingUnread     = false
)
