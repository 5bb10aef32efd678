package memory

import (
	"context"
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm/headroom"
)

// Budget is the memory that requests may use on a node. It is divided, so that one kind of work cannot
// starve another.
//
// A request never waits for a pool of which it holds some, and it waits for pools only in the order below.
// So no cycle can form. Large expressions wait last of all, for the slots of fsm/query.
type Budget struct {
	Messages *Pool // large requests of MongoDB's protocol, from before they are read until they are served
	// LargeResults are the results of HTTP requests that Results has no room for, until they are sent.
	LargeResults *Pool
	Writes       *Pool // documents that writes return
	Reads        *Pool // documents that gets return

	// Documents are the large ones that scans, finds and feeds hold; see Share. Its waits are bounded in time.
	Documents *Pool

	// No request waits for these.
	Pages        *Pool // what scans, finds and feeds gather for one response
	Batches      *Pool // responses of MongoDB's cursors
	Results      *Pool // results of HTTP requests, while they are small or wait for LargeResults
	Operators    *Pool // what sorts, groups, joins and other stages hold
	Transactions *Pool // what open transactions keep between requests

	Live          *Pool // live queries and their results
	LiveBaselines *Pool // what their subscriptions remember of the results that clients have
	LivePatches   *Pool // the patches of deliveries, until they are sent
}

// NewBudget returns a budget with responseBytes for Reads, and as much for Writes.
func NewBudget(responseBytes int64) Budget {
	return Budget{
		Messages: NewPool(256 << 20), Writes: NewPool(responseBytes), Reads: NewPool(responseBytes),
		Pages: NewPool(4 * responseBytes), Operators: NewPool(256 << 20), Transactions: NewPool(256 << 20),
		Live: NewPool(512 << 20), LiveBaselines: NewPool(128 << 20), LivePatches: NewPool(320 << 20),
		Results: NewPool(192 << 20), LargeResults: NewPool(256 << 20), Batches: NewPool(256 << 20),
		Documents: NewPool(min(headroom.Limit()/3, 8<<30)),
	}
}

// Pool is a number of bytes that requests share. It is safe for concurrent use.
type Pool struct {
	size int64

	mu      sync.Mutex
	free    int64     // guarded by mu; negative if it is overdrawn
	waiters []*waiter // guarded by mu; first come, first served
}

type waiter struct {
	bytes int64
	ready chan struct{} // closed when the bytes are granted
}

// NewPool returns a pool of size bytes.
func NewPool(size int64) *Pool { return &Pool{size: size, free: size} }

// Usage returns the bytes that are charged, and how many requests wait.
func (p *Pool) Usage() (bytes int64, waiters int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.size - p.free, len(p.waiters)
}

// Try charges bytes if they are free and no request waits. Beyond a sixteenth of the pool, the heap must have room too.
func (p *Pool) Try(bytes int64) bool { return p.try(bytes, 0) }

func (p *Pool) try(bytes, overdraft int64) bool {
	used, ok := p.take(bytes, overdraft)
	if ok && used > p.size/16 && !headroom.Has(bytes) {
		p.Release(bytes)
		return false
	}
	return ok
}

// take is try without regard to the heap. It also returns the pool's charge.
func (p *Pool) take(bytes, overdraft int64) (used int64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiters) > 0 || p.free+overdraft < bytes {
		return 0, false
	}
	p.free -= bytes
	return p.size - p.free, true
}

// Grant charges as much of want as is free, but least in any case, and returns the charge.
func (p *Pool) Grant(want, least int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	bytes := min(want, max(p.free, least))
	p.free -= bytes
	return bytes
}

// GrantPage charges a page of a result, or at least an eighth of it, and returns the charge. It also considers the
// heap, because cursors and responses keep their pages after the charge has ended.
func (p *Pool) GrantPage(bytes int64) int64 {
	least := max(bytes/8, 1)
	if headroom.IsTight() {
		return p.Grant(least, least)
	}
	return p.Grant(bytes, least)
}

// Wait charges bytes as soon as they are free. It returns false if ctx ends first. The caller must hold
// nothing of this pool.
func (p *Pool) Wait(ctx context.Context, bytes int64) bool {
	if _, ok := p.take(bytes, 0); ok {
		return true
	}
	w := &waiter{bytes, make(chan struct{})}
	p.mu.Lock()
	p.waiters = append(p.waiters, w)
	p.serveLocked()
	p.mu.Unlock()
	select {
	case <-w.ready:
		return true
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiters, w); i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
	} else {
		p.free += bytes // granted at the same moment
	}
	p.serveLocked()
	return false
}

// Release ends a charge.
func (p *Pool) Release(bytes int64) {
	if bytes == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += bytes
	p.serveLocked()
}

func (p *Pool) serveLocked() {
	for len(p.waiters) > 0 && p.waiters[0].bytes <= p.free {
		w := p.waiters[0]
		p.waiters[0], p.waiters = nil, p.waiters[1:]
		p.free -= w.bytes
		close(w.ready)
	}
}
