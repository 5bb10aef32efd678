package route

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// sharedDeadlines provides default deadlines without a timer per operation. All operations that start within one
// sharingPeriod share a context.
type sharedDeadlines struct {
	current atomic.Pointer[sharedDeadline]
	mu      sync.Mutex
	all     []*sharedDeadline // not yet expired; guarded by mu
	closed  bool              // guarded by mu
}

type sharedDeadline struct {
	ctx     context.Context
	cancel  context.CancelFunc
	created time.Time
	length  time.Duration
}

// sharingPeriod returns how long operations with a timeout of this length share a context.
func sharingPeriod(length time.Duration) time.Duration { return min(time.Second, length/16) }

// Bound gives ctx a deadline of d from now if it has none. A context that cannot be canceled is replaced by a shared
// one, whose deadline is later by up to a second or a sixteenth of d, whichever is less. The cancel function is then
// nil. The shared context does not have the values of ctx.
func (c *Cluster) Bound(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok || d <= 0 {
		return ctx, nil
	}
	if ctx.Done() != nil || c.opt.Trace != nil { // the trace is among its values
		return context.WithTimeout(ctx, d)
	}
	now := time.Now()
	if l := c.deadlines.current.Load(); l != nil && l.length == d && now.Sub(l.created) < sharingPeriod(d) {
		return l.ctx, nil
	}
	return c.deadlines.renew(now, d), nil
}

func (s *sharedDeadlines) renew(now time.Time, d time.Duration) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.current.Load(); l != nil && l.length == d && now.Sub(l.created) < sharingPeriod(d) {
		return l.ctx
	}
	l := &sharedDeadline{created: now, length: d}
	l.ctx, l.cancel = context.WithDeadline(context.Background(), now.Add(d+sharingPeriod(d)))
	live := s.all[:0]
	for _, old := range s.all {
		if old.ctx.Err() == nil {
			live = append(live, old)
		} else {
			old.cancel()
		}
	}
	clear(s.all[len(live):])
	s.all = append(live, l)
	s.current.Store(l)
	if s.closed {
		l.cancel()
	}
	return l.ctx
}

func (s *sharedDeadlines) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, l := range s.all {
		l.cancel()
	}
}
