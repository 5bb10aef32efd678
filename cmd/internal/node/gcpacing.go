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
// caches, which would then take twice their configured size.
func gcPercent(live uint64) int {
	return int(min(max(100*minHeadroom/max(live, 1), 33), 400))
}

var startPacing = sync.OnceFunc(func() { paceGC(struct{}{}) })

// paceGC applies gcPercent now and after every garbage collection.
func paceGC(struct{}) {
	live := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}}
	runtimemetrics.Read(live)
	debug.SetGCPercent(gcPercent(live[0].Value.Uint64()))
	runtime.AddCleanup(new(*byte), paceGC, struct{}{})
}
