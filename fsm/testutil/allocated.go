package testutil

import "runtime"

// Allocated returns how many bytes the process allocates while f runs. The test must not run beside others.
func Allocated(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}
