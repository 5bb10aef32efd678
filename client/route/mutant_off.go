//go:build !mutants

package route

// unknownIsRefused is a mutant that reports an unknown outcome as a rejection. See package fsm/mutant.
const unknownIsRefused = false
