//go:build !mutants

package client

// Mistakes that only a build for the tests can make (package fsm/mutant). The
// library that applications use knows none.
const (
	retryUnderNewID = false
	dropEndsRead    = false
)
