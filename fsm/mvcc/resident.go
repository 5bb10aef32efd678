package mvcc

import (
	"sync"
	"sync/atomic"
	"time"
)

// ResidentMemory is a budget of what groups keep in memory for reads: index entries, IDs or images. When it is
// full, it evicts what no read has used for a minute. It is safe for concurrent use.
type ResidentMemory struct {
	maxBytes int64

	mu   sync.Mutex
	used int64                   // guarded by mu
	all  map[*Reservation]func() // guarded by mu; how to evict each
}

// Reservation is one holder's share of a ResidentMemory.
type Reservation struct {
	bytes int64        // guarded by ResidentMemory.mu
	last  atomic.Int64 // when it was used, in Unix nanoseconds
}

// Resident returns the engine's budget for resident index entries.
func (e *Engine) Resident() *ResidentMemory { return e.resident }

// Touch notes that a search has used the holder.
func (r *Reservation) Touch() { r.last.Store(time.Now().UnixNano()) }

// Bytes returns the total of all reservations.
func (m *ResidentMemory) Bytes() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used
}

// Resize sets the size of a reservation, and reports whether it fits. evict is called if the reservation is evicted
// later. The caller must hold no lock that an evict function takes.
func (m *ResidentMemory) Resize(r *Reservation, bytes int64, evict func()) bool {
	r.Touch()
	var evicted []func()
	m.mu.Lock()
	for other, drop := range m.all {
		if m.used+bytes-r.bytes <= m.maxBytes {
			break
		}
		if time.Since(time.Unix(0, other.last.Load())) > columnIdle {
			evicted = append(evicted, drop)
			m.releaseLocked(other)
		}
	}
	fits := m.used+bytes-r.bytes <= m.maxBytes
	if fits {
		m.used, r.bytes, m.all[r] = m.used+bytes-r.bytes, bytes, evict
	}
	m.mu.Unlock()
	for _, drop := range evicted {
		drop()
	}
	return fits
}

// Release frees a reservation.
func (m *ResidentMemory) Release(r *Reservation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.releaseLocked(r)
}

func (m *ResidentMemory) releaseLocked(r *Reservation) {
	m.used, r.bytes = m.used-r.bytes, 0
	delete(m.all, r)
}
