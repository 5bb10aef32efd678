//go:build !mutants

package migrate

// trustsFormerJob is a defect that only a build for the tests can have (package fsm/mutant).
const trustsFormerJob = false
