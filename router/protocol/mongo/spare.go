package mongo

import (
	"sync"
	"time"
)

// spareBuffers has the memory of large replies that were sent. New memory costs more than encoding into it.
var spareBuffers bufferPool

// spareTime is how long a bufferPool keeps a buffer from the garbage collector.
const spareTime = 2 * time.Second

// bufferPool is a sync.Pool that holds on to the latest buffer. A sync.Pool alone gives it only to the
// same processor, and drops it after two garbage collections, which one large query can cause.
type bufferPool struct {
	older sync.Pool

	mu     sync.Mutex
	latest *[]byte // guarded by mu
	puts   uint64  // guarded by mu
}

func (p *bufferPool) take() (*[]byte, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.latest; b != nil {
		p.latest = nil
		return b, true
	}
	b, ok := p.older.Get().(*[]byte)
	return b, ok
}

func (p *bufferPool) put(b *[]byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.latest != nil {
		p.older.Put(p.latest)
	}
	p.latest = b
	p.puts++
	put := p.puts
	time.AfterFunc(spareTime, func() { p.expire(put) })
}

// expire drops the buffer of a put, unless a later one has replaced it.
func (p *bufferPool) expire(put uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.puts == put {
		p.latest = nil
	}
}
