package mutate

import (
	"context"
	"sync"

	"github.com/impossibledb/idb/placement"
)

// latches serialize the evaluated writes of one document at its leader. Without them, all but one would read a
// version that is about to be replaced. Correctness does not depend on them.
type latches struct {
	mu   sync.Mutex
	held map[latchKey]*latch // guarded by mu
}

type latchKey struct {
	collection placement.CollectionID
	id         string
}

type latch struct {
	slot  chan struct{} // full while a write has the latch
	users int           // guarded by latches.mu
}

// acquire waits for a document's latch. It returns nil if ctx ends first.
func (l *latches) acquire(ctx context.Context, k latchKey) (release func()) {
	l.mu.Lock()
	x := l.held[k]
	if x == nil {
		x = &latch{slot: make(chan struct{}, 1)}
		l.held[k] = x
	}
	x.users++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if x.users--; x.users == 0 {
			delete(l.held, k)
		}
	}
	select {
	case x.slot <- struct{}{}:
		return func() { <-x.slot; leave() }
	case <-ctx.Done():
		leave()
		return nil
	}
}
