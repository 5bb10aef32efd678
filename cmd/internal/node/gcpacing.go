package node

import (
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"sync"
)

// minHeadroom is how much a heap may always grow between two garbage collections.
const minHeadroom = 32 << 20

// gcPercent is GOGC for a live heap. Go's default lets a heap double, but a large one consists mostly of
// caches, which would then take twice their configured size. The time of a collection follows the scanned
// bytes, which have pointers, as those of a large catalog do. So the heap may grow by that many.
func gcPercent(live, scanned uint64) int {
	headroom := max(minHeadroom, min(scanned, live))
	return int(min(max(100*headroom/max(live, 1), 33), 400))
}

var startPacing = sync.OnceFunc(func() { paceGC(struct{}{}) })

// paceGC applies gcPercent now and after every garbage collection.
func paceGC(struct{}) {
	heap := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	runtimemetrics.Read(heap)
	debug.SetGCPercent(gcPercent(heap[0].Value.Uint64(), heap[1].Value.Uint64()))
	runtime.AddCleanup(new(*byte), paceGC, struct{}{})
}
