package router

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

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

func TestTasksPassPanicToWait(t *testing.T) {
	defer func() {
		if p := fmt.Sprint(recover()); !strings.Contains(p, "a defect") {
			t.Errorf("Wait has panicked with %s", p)
		}
	}()
	var all Tasks
	all.Go(func() error { panic("a defect") })
	_ = all.Wait()
}

func TestSupervisedLoopStartsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, starts := New(Options{}), 0
		defer r.Close()
		r.Supervise(t.Context(), "a loop", func(context.Context) {
			starts++
			if starts == 1 {
				panic("a defect")
			}
		})
		if starts != 2 || r.Panics() != 1 {
			t.Errorf("%d starts, %d panics", starts, r.Panics())
		}
	})
}
