package wasm

import (
	"container/list"
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/fsm/headroom"
)

// maxIdle is how long an unused instance is kept, if other calls end in that time.
const maxIdle = time.Minute

type poolKey struct {
	module      *Module
	name        string
	memoryBytes int // the limit
}

// pool has the idle instances and the memory budget. Nothing waits for memory, so a call that the host of
// another call makes cannot deadlock.
type pool struct {
	mu        sync.Mutex
	freeBytes int
	idle      map[poolKey][]*instance // each from the least to the most recently used
	byAge     list.List               // of *instance, in the same order
}

// take returns an idle instance, or nil.
func (p *pool) take(key poolKey) (*instance, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if key.module.closed {
		return nil, ErrClosed
	}
	idle := p.idle[key]
	if len(idle) == 0 {
		return nil, nil
	}
	in := idle[len(idle)-1]
	p.removeLocked(in, len(idle)-1)
	return in, nil
}

func (p *pool) put(in *instance, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if in.key.module.closed {
		p.discardLocked(in)
		return
	}
	in.idleSince, in.element = now, p.byAge.PushBack(in)
	p.idle[in.key] = append(p.idle[in.key], in)
	if oldest := p.byAge.Front(); now.Sub(oldest.Value.(*instance).idleSince) > maxIdle {
		p.evictLocked(oldest)
	}
}

// reserve charges an instance for more memory. It discards idle instances if necessary.
func (p *pool) reserve(in *instance, bytes int) error {
	const smallInstance = 16 << 20
	if in.reservedBytes+bytes > smallInstance && !headroom.Has(int64(bytes)) {
		return errorf(Busy, "the node has no memory for a large plugin instance (retry later)")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.freeBytes < bytes {
		if p.byAge.Len() == 0 {
			return errorf(Busy, "running plugins use all the memory that the node has for them (retry later)")
		}
		p.evictLocked(p.byAge.Front())
	}
	p.freeBytes -= bytes
	in.reservedBytes += bytes
	return nil
}

func (p *pool) discard(in *instance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.discardLocked(in)
}

// closeModule discards a module's idle instances, and reports whether it was open.
func (p *pool) closeModule(m *Module) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for e := p.byAge.Front(); e != nil; {
		next := e.Next()
		if e.Value.(*instance).key.module == m {
			p.evictLocked(e)
		}
		e = next
	}
	wasOpen := !m.closed
	m.closed = true
	return wasOpen
}

// evictLocked discards an instance that is the oldest of its key.
func (p *pool) evictLocked(e *list.Element) {
	in := e.Value.(*instance)
	p.removeLocked(in, 0)
	p.discardLocked(in)
}

func (p *pool) removeLocked(in *instance, i int) {
	p.byAge.Remove(in.element)
	if idle := slices.Delete(p.idle[in.key], i, i+1); len(idle) > 0 {
		p.idle[in.key] = idle
	} else {
		delete(p.idle, in.key)
	}
}

func (p *pool) discardLocked(in *instance) {
	p.freeBytes += in.reservedBytes
	if in.guest != nil {
		_ = in.guest.Close(context.Background()) // it has no files that could fail to close
	}
}

const (
	// timeSlice is how long a guest runs at once. A call that ends within it never waits.
	timeSlice = 250 * time.Microsecond
	// maxCharge bounds the cost of one slice. A longer one means that the thread was not running.
	maxCharge = 50 * time.Millisecond
	// burst is the time that long calls get without waiting, after a pause.
	burst = 20 * time.Millisecond
)

// pacer limits the CPU time of long calls. They get their slices in turn, so however many there are, few
// run at once.
type pacer struct {
	cores float64

	mu   sync.Mutex
	paid time.Time // when the time used so far will have been earned
}

// charge records a slice, and returns how long the call must wait before its next one.
func (p *pacer) charge(now time.Time, used time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if earliest := now.Add(-time.Duration(float64(burst) / p.cores)); p.paid.Before(earliest) {
		p.paid = earliest
	}
	p.paid = p.paid.Add(time.Duration(float64(min(used, maxCharge)) / p.cores))
	return p.paid.Sub(now)
}

func (p *pacer) wait(ctx context.Context, now time.Time, used time.Duration) {
	delay := p.charge(now, used)
	if delay <= 0 {
		runtime.Gosched()
		return
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
