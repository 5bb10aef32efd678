package route

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// backoff is an exponential backoff from min to max, with a factor of 1.5. Each delay is random between half of the
// current step and all of it, so that clients that failed together do not retry together.
type backoff struct {
	min, max time.Duration
	step     time.Duration
}

func (b *backoff) next() time.Duration {
	b.step = cmp.Or(b.step, b.min)
	d := b.step/2 + rand.N(b.step/2+1)
	b.step = min(b.max, b.step+b.step/2+1)
	return d
}

func (b *backoff) reset() { b.step = 0 }

// sleep waits for d, the end of ctx, or the end of the cluster.
func (c *Cluster) sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.base.Done():
		return ErrClosed
	}
}

// signal wakes all goroutines that wait for a change.
type signal struct {
	mu sync.Mutex
	ch chan struct{}
}

// wait returns a channel that the next fire closes. Call it before checking the condition.
func (s *signal) wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

func (s *signal) fire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}
