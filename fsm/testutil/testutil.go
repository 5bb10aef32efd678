// Package testutil keeps tests independent of chance and of the machine's speed. Only tests import it.
package testutil

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"
)

// Seed returns the seed of a randomized test, and logs it: IDB_TEST_SEED if that is set, 1 under -short, and
// otherwise a new one.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv("IDB_TEST_SEED"); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("IDB_TEST_SEED: %v", err)
		}
	} else if testing.Short() {
		seed = 1
	}
	t.Logf("repeat with IDB_TEST_SEED=%d", seed)
	return seed
}

// Rounds returns all, or few under -short.
func Rounds[T int | int64 | uint64](all, few T) T {
	if testing.Short() {
		return min(all, few)
	}
	return all
}

// Sample returns all cases, or every third under -short.
func Sample[T any](all []T) (cases []T) {
	for i, c := range all {
		if i%3 == 0 || !testing.Short() {
			cases = append(cases, c)
		}
	}
	return cases
}

// CPUTime returns the CPU time that the process uses while f runs, so the test must not be parallel. The result
// is at least a millisecond, so that it can be a divisor.
func CPUTime(f func()) time.Duration {
	before := processTime()
	f()
	return max(processTime()-before, time.Millisecond)
}

// CostsAtMost fails the test if work takes more than factor times the CPU time of a baseline. The ratio does not
// depend on the machine's speed or load. It detects a worse complexity class, so factor should be about ten times
// the usual ratio.
func CostsAtMost(t testing.TB, factor float64, baseline time.Duration, what string, work func()) {
	t.Helper()
	ratio := float64(CPUTime(work)) / float64(baseline)
	t.Logf("%s: %.1f times the baseline of %v", what, ratio, baseline)
	if ratio > factor {
		t.Errorf("%s: want at most %v times the baseline", what, factor)
	}
}
