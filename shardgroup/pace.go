package shardgroup

import (
	"io"
	"sync"
	"time"
)

// rateLimiter limits the combined throughput of its callers.
type pace struct {
	rate int64 // bytes per second

	mu   sync.Mutex
	free time.Time // guarded by mu; when the rate will have covered all bytes so far
}

// rateBurst is how far callers may run ahead of the rate.
const paceBurst = 50 * time.Millisecond

// wait blocks until the rate allows n more bytes, or until stop is closed.
func (p *pace) pay(n int, stop <-chan struct{}) {
	p.mu.Lock()
	now := time.Now()
	if p.free.Before(now) {
		p.free = now
	}
	p.free = p.free.Add(time.Duration(float64(n) / float64(p.rate) * float64(time.Second)))
	wait := p.free.Sub(now) - paceBurst
	p.mu.Unlock()
	if wait <= 0 {
		return
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C:
	case <-stop:
	}
}

// rateLimitedWriter throttles writes with a rateLimiter.
type pacedWriter struct {
	w    io.Writer
	p    *pace
	stop <-chan struct{}
}

func (w *pacedWriter) Write(b []byte) (int, error) {
	w.p.pay(len(b), w.stop)
	return w.w.Write(b)
}
