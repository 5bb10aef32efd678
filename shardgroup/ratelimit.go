package shardgroup

import (
	"io"
	"sync"
	"time"
)

// rateLimiter limits the combined throughput of its callers.
type rateLimiter struct {
	rate int64 // bytes per second

	mu   sync.Mutex
	free time.Time // guarded by mu; when the rate will have covered all bytes so far
}

// rateBurst is how far callers may run ahead of the rate.
const rateBurst = 50 * time.Millisecond

// wait blocks until the rate allows n more bytes, or until stop is closed.
func (p *rateLimiter) wait(n int, stop <-chan struct{}) {
	p.mu.Lock()
	now := time.Now()
	if p.free.Before(now) {
		p.free = now
	}
	p.free = p.free.Add(time.Duration(float64(n) / float64(p.rate) * float64(time.Second)))
	wait := p.free.Sub(now) - rateBurst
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
type rateLimitedWriter struct {
	w    io.Writer
	p    *rateLimiter
	stop <-chan struct{}
}

func (w *rateLimitedWriter) Write(b []byte) (int, error) {
	w.p.wait(len(b), w.stop)
	return w.w.Write(b)
}
