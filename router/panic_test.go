package router

import (
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestParallelPassesPanicToCaller(t *testing.T) {
	r := New(Options{})
	defer r.Close()
	for broken := range 3 {
		var finished atomic.Int32
		err := r.Guard("the test", func() error {
			r.Parallel(3, func(i int) {
				if i == broken {
					panic("broken")
				}
				finished.Add(1)
			})
			return nil
		})
		if api.CodeOf(err) != api.CodeInternal || finished.Load() != 2 || r.Panics() != uint64(broken+1) {
			t.Errorf("%v, after %d calls and %d panics", err, finished.Load(), r.Panics())
		}
	}
}
