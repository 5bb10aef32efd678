package memory

import (
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
)

// Two pools together must not exceed the heap. Small charges and those that wait are exempt.
func TestPoolsShareTheHeap(t *testing.T) {
	const mebibyte = 1 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(100 * mebibyte))
	first, second := NewPool(64*mebibyte), NewPool(64*mebibyte)
	if !first.Try(50 * mebibyte) {
		t.Fatal("the first charge is denied")
	}
	held := make([]byte, 50*mebibyte)
	runtime.GC()
	if second.Try(50 * mebibyte) {
		t.Error("100 MiB are granted under a limit of 100 MiB")
	}
	if !second.Try(mebibyte) || !second.Wait(t.Context(), 50*mebibyte) {
		t.Error("a small or a waiting charge is denied")
	}
	runtime.KeepAlive(held)
}

// Readers of large documents take turns, and hold no result while they wait.
func TestSharesBoundLargeDocuments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readers, size = 20, 8 << 20
		pool := NewPool(100 << 20)
		var holding, most atomic.Int32
		var all sync.WaitGroup
		for i := range readers {
			all.Go(func() {
				share := &Share{Pool: pool, Groups: 1}
				defer share.Release()
				ctx := headroom.WithGate(t.Context(), share)
				read := func() (int, *api.Error) {
					if i%2 == 0 && headroom.Admit(ctx, size) != nil { // the others read at another node
						return 0, headroom.Busy()
					}
					return size, nil
				}
				if _, e := headroom.Read(ctx, read, func(bytes int) int { return bytes }); e != nil {
					t.Error(e)
				}
				most.Store(max(most.Load(), holding.Add(1)))
				time.Sleep(time.Second)
				holding.Add(-1)
			})
		}
		all.Wait()
		if held, _ := pool.Usage(); most.Load() > 2 || held != 0 {
			t.Errorf("%d readers at once; %d bytes stay charged", most.Load(), held)
		}
	})
}
