package mvcc

import (
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Column holds some fields of all documents of a collection in one partition at a closed timestamp, ordered by ID. It
// is immutable. It has no pointer per document, so it costs Go's garbage collector little.
type Column struct {
	At hlc.Timestamp
	columnRows
}

type columnRows struct {
	ids    string
	bodies []byte
	ends   []columnEnd
}

// columnEnd is where a document's ID and body end.
type columnEnd struct{ id, body uint32 }

const (
	// columnRowBytes and columnBytes are what a document and a column take beside IDs and bodies.
	columnRowBytes = 8
	columnBytes    = 256
	// maxColumnBytes bounds one column.
	maxColumnBytes = 1 << 30
)

// Len returns the number of documents.
func (c *columnRows) Len() int { return len(c.ends) }

// Row returns the ID and the fields of a document.
func (c *columnRows) Row(i int) (id string, body []byte) {
	var from columnEnd
	if i > 0 {
		from = c.ends[i-1]
	}
	to := c.ends[i]
	return c.ids[from.id:to.id], c.bodies[from.body:to.body:to.body]
}

func (c *columnRows) bytes() int64 {
	return int64(columnBytes + len(c.ids) + len(c.bodies) + columnRowBytes*len(c.ends))
}

// ColumnKey identifies a column.
type ColumnKey struct {
	Generation uint64 // of the group's state on this node; see ColumnMemory.NewGeneration
	Partition  placement.PartitionID
	Since      placement.Epoch // the epoch from which the group owns the partition
	Collection placement.CollectionID
	Fields     string
}

// sameRead reports whether two columns have the same collection and fields, in any partitions.
func (k *ColumnKey) sameRead(o *ColumnKey) bool {
	return k.Collection == o.Collection && k.Fields == o.Fields
}

// ColumnMemory caches the columns of all groups of an engine. When it is full, it evicts the columns that no read has
// used for a minute, and those of other reads that were never used. It keeps the rest: otherwise a collection that
// does not fit would evict each column before the next read needs it. It is safe for concurrent use.
type ColumnMemory struct {
	maxBytes int64

	mu         sync.Mutex
	all        map[ColumnKey]*keptColumn // guarded by mu
	read       map[uint64]struct{}       // guarded by mu; hashes of the keys that NoteRead was given
	used       int64                     // guarded by mu; by columns and by builders
	full       time.Time                 // guarded by mu; when an eviction last freed too little
	generation uint64                    // guarded by mu
	stats      ColumnStats               // guarded by mu
}

type keptColumn struct {
	*Column
	last time.Time // when it was built or last used
	used bool
}

// ColumnStats are the statistics of a ColumnMemory.
type ColumnStats struct {
	Bytes        int64
	Hits, Misses uint64 // of column lookups
}

// columnIdle is the time after which an unused column may be evicted.
const columnIdle = time.Minute

// Columns returns the engine's column cache.
func (e *Engine) Columns() *ColumnMemory { return e.columns }

// Stats returns the size and the hit counts of the cache.
func (m *ColumnMemory) Stats() ColumnStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats.Bytes = m.used
	return m.stats
}

// NewGeneration returns an unused value for ColumnKey.Generation.
func (m *ColumnMemory) NewGeneration() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation++
	return m.generation
}

// Get returns a cached column, or nil.
func (m *ColumnMemory) Get(k ColumnKey) *Column {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.all[k]
	if c == nil {
		m.stats.Misses++
		return nil
	}
	m.stats.Hits++
	c.last, c.used = time.Now(), true
	return c.Column
}

// maxNotedReads limits the keys that NoteRead records, to about 4 MiB. The set is then cleared.
const maxNotedReads = 1 << 18

var columnSeed = maphash.MakeSeed()

// NoteRead records that a query has read what a column would have, without building it.
func (m *ColumnMemory) NoteRead(k ColumnKey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.read == nil || len(m.read) >= maxNotedReads {
		m.read = map[uint64]struct{}{}
	}
	m.read[maphash.Comparable(columnSeed, k)] = struct{}{}
}

// WasRead reports whether NoteRead was called for a key, so that its column is likely to be used.
func (m *ColumnMemory) WasRead(k ColumnKey) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.read[maphash.Comparable(columnSeed, k)]
	return ok
}

// Keep caches a column, unless a later one is cached or the memory budget is exhausted.
func (m *ColumnMemory) Keep(k ColumnKey, c *Column) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.all[k]
	if old != nil && old.At > c.At {
		return
	}
	m.forgetLocked(k)
	if m.reserveLocked(&k, c.bytes()) {
		m.all[k] = &keptColumn{c, time.Now(), old != nil}
	}
}

// Forget evicts a column.
func (m *ColumnMemory) Forget(k ColumnKey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forgetLocked(k)
}

func (m *ColumnMemory) forgetLocked(k ColumnKey) {
	if old := m.all[k]; old != nil {
		m.used -= old.bytes()
		delete(m.all, k)
	}
}

// reserve reserves memory for a column, and reports whether it fits. A negative bytes releases memory.
func (m *ColumnMemory) reserve(of *ColumnKey, bytes int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reserveLocked(of, bytes)
}

func (m *ColumnMemory) reserveLocked(of *ColumnKey, bytes int64) bool {
	fits := func() bool { return bytes <= 0 || m.used+bytes <= m.maxBytes }
	if !fits() && time.Since(m.full) > time.Second {
		for k, c := range m.all {
			if time.Since(c.last) > columnIdle || !c.used && !k.sameRead(of) {
				m.forgetLocked(k)
			}
		}
		if !fits() {
			m.full = time.Now()
		}
	}
	if !fits() {
		return false
	}
	m.used += bytes
	return true
}

// ColumnBuilder builds a column. Its data counts against the memory budget until Column or Discard.
type ColumnBuilder struct {
	of       *ColumnMemory
	key      ColumnKey
	reserved int64
	failed   bool

	ids      strings.Builder
	rows     columnRows
	unsorted bool
}

// Builder begins a column.
func (m *ColumnMemory) Builder(k ColumnKey) *ColumnBuilder { return &ColumnBuilder{of: m, key: k} }

// Add adds a document, in any order. It returns false, and the builder fails, if the memory budget is exhausted.
func (b *ColumnBuilder) Add(id string, body []byte) bool {
	if b.failed {
		return false
	}
	if need := b.rows.bytes() + int64(len(id)+len(body)+columnRowBytes); need > b.reserved {
		more := need + need/4 - b.reserved
		if need > maxColumnBytes || !b.of.reserve(&b.key, more) {
			b.Discard()
			return false
		}
		b.reserved += more
	}
	if n := b.rows.Len(); n > 0 {
		last, _ := b.rows.Row(n - 1)
		b.unsorted = b.unsorted || id < last
	}
	b.ids.WriteString(id)
	b.rows.ids, b.rows.bodies = b.ids.String(), append(b.rows.bodies, body...)
	b.rows.ends = append(b.rows.ends, columnEnd{uint32(len(b.rows.ids)), uint32(len(b.rows.bodies))})
	return true
}

// Column finishes the builder, and returns its documents as a column at a timestamp. It returns nil if the builder
// has failed.
func (b *ColumnBuilder) Column(at hlc.Timestamp) *Column {
	if b.failed {
		return nil
	}
	defer b.Discard()
	from := &b.rows
	order := make([]int, from.Len())
	for i := range order {
		order[i] = i
	}
	if b.unsorted {
		slices.SortFunc(order, func(i, j int) int {
			x, _ := from.Row(i)
			y, _ := from.Row(j)
			return strings.Compare(x, y)
		})
	}
	// Allocate the copy without spare capacity.
	c := &Column{at, columnRows{bodies: make([]byte, 0, len(from.bodies)), ends: make([]columnEnd, 0, len(order))}}
	var ids strings.Builder
	ids.Grow(len(from.ids))
	for _, i := range order {
		id, body := from.Row(i)
		ids.WriteString(id)
		c.bodies = append(c.bodies, body...)
		c.ends = append(c.ends, columnEnd{uint32(ids.Len()), uint32(len(c.bodies))})
	}
	c.ids = ids.String()
	return c
}

// Failed reports whether there will be no column.
func (b *ColumnBuilder) Failed() bool { return b.failed }

// Discard ends the builder without a column. It may be called again.
func (b *ColumnBuilder) Discard() {
	if b.reserved > 0 {
		b.of.reserve(&b.key, -b.reserved)
	}
	*b = ColumnBuilder{failed: true}
}
