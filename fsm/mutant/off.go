//go:build !mutants

package mutant

// Enabled reports whether this build can activate a mutant.
const Enabled = false

// On is always false in this build.
func On(Name) bool { return false }
