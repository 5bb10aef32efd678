package router

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client/api"
)

// A panic outside Apply ends only its own work: a request, a step of a job, a live query. That work keeps no
// replicated state in memory, and a client or a job would otherwise repeat it on one node after another.

// relayed is a panic that Parallel passes on to the goroutine which waits.
type relayed struct {
	value any
	stack []byte
}

func (p *relayed) String() string { return fmt.Sprintf("%v\n%s", p.value, p.stack) }

// withStack adds the stack to the value of a panic. The deferred function that has recovered calls it.
func withStack(value any) *relayed {
	if p, ok := value.(*relayed); ok {
		return p
	}
	return &relayed{value, debug.Stack()}
}

// Panicked logs and counts a panic, and returns the error that ends its work. The deferred function that has
// recovered calls it. The error omits the panic's value, which may quote a document.
func (r *Router) Panicked(work string, value any) *api.Error {
	p := withStack(value)
	r.panics.Add(1)
	r.Log.Error("recovered from a panic", "work", work, "panic", p.value, "stack", string(p.stack))
	return api.Refuse(api.CodeInternal, "%s has ended with an internal error on node %s, and may be partly done (see the node's log)", work, r.Opts.Self)
}

// Guard calls f, and turns a panic into an error.
func (r *Router) Guard(work string, f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = r.Panicked(work, p)
		}
	}()
	return f()
}

// Panics returns how many panics the node has recovered from.
func (r *Router) Panics() uint64 { return r.panics.Load() }

// Tasks is an errgroup.Group that passes a panic of a task on to the caller of Wait.
type Tasks struct {
	errgroup.Group
	panicked atomic.Pointer[relayed]
}

// Go runs f in a new goroutine.
func (t *Tasks) Go(f func() error) {
	t.Group.Go(func() error {
		defer func() {
			if p := recover(); p != nil {
				t.panicked.Store(withStack(p))
			}
		}()
		return f()
	})
}

// Wait waits for all tasks, and returns the first error.
func (t *Tasks) Wait() error {
	err := t.Group.Wait()
	if p := t.panicked.Load(); p != nil {
		panic(p)
	}
	return err
}

// Supervise runs a background loop, and starts it again a minute after a panic.
func (r *Router) Supervise(ctx context.Context, work string, loop func(context.Context)) {
	for {
		err := r.Guard(work, func() error {
			loop(ctx)
			return nil
		})
		if err == nil || !Pause(ctx, time.Minute) {
			return
		}
	}
}
