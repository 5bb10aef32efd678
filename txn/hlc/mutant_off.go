//go:build !mutants

package hlc

// clockBelieved is a mutant that trusts the node's own wall clock. It is a constant here because the client imports
// this package, and must not import fsm/mutant.
const clockBelieved = false
