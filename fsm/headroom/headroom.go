// Package headroom reports whether the Go heap has space for a large allocation.
//
// Each kind of work has its own memory budget, and together they exceed the memory of a small node. So a budget also
// checks with this package before it grants a large amount. Without a Go memory limit, the check always passes.
//
// A Gate passes one of those budgets, that of large documents, from a request to the storage that it reads.
package headroom

import (
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

const (
	// livePercent is the part of the Go memory limit that live objects may take. The rest is for garbage, and for
	// the requests that are small or have waited for their budget.
	livePercent = 70
	// tightPercent is the part above which requests read in smaller pages.
	tightPercent = 40
	// collectEvery is the minimum interval between the collections that Has starts.
	collectEvery = time.Second
)

var (
	mu        sync.Mutex
	collected time.Time // guarded by mu; when Has last started a collection
)

// Has reports whether the heap can grow by some bytes. It may run the garbage collector before it returns false,
// because the size of the live heap is that of the last collection.
func Has(bytes int64) bool {
	if fits(bytes, livePercent) {
		return true
	}
	mu.Lock()
	defer mu.Unlock()
	if time.Since(collected).Abs() >= collectEvery {
		runtime.GC()
		collected = time.Now()
	}
	return fits(bytes, livePercent)
}

// Limit returns the Go memory limit, or math.MaxInt64 if there is none.
func Limit() int64 { return debug.SetMemoryLimit(-1) }

// IsTight reports whether requests should use less memory where they have the choice.
func IsTight() bool { return !fits(0, tightPercent) }

func fits(bytes int64, percent uint64) bool {
	samples := [...]metrics.Sample{{Name: "/gc/gomemlimit:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples[:])
	limit, live := samples[0].Value.Uint64(), samples[1].Value.Uint64()
	return limit == math.MaxInt64 || live+uint64(bytes) <= limit/100*percent
}
