package mongo

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestSpareBufferOutlastsCollections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the sleeps are in virtual time
		var pool bufferPool
		buffer := new([]byte)
		for range 2 {
			pool.put(buffer)
			runtime.GC()
			runtime.GC()
			time.Sleep(spareTime - time.Millisecond)
			if got, _ := pool.take(); got != buffer {
				t.Fatal("the buffer is gone before its time")
			}
			if _, ok := pool.take(); ok {
				t.Fatal("the buffer is given out twice")
			}
		}
		pool.put(buffer)
		time.Sleep(spareTime + time.Millisecond)
		if _, ok := pool.take(); ok {
			t.Error("an unused buffer is kept")
		}
	})
}
