package mvcc

import (
	"encoding/binary"
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// newestMemory caches the newest versions of recently used documents, with their bodies, for all groups of the
// engine. A hit replaces a search of the memory tables and of every level with one hash table lookup.
//
// Apply fills the cache, and so do readers, if the document was not written since they read it. So the cache has
// either the version from the last batch that wrote a document, or none. It holds nothing for a group that is not
// read on this node, which is true of most followers.
//
// The cache is sharded by hash, and each shard has two generations. When the newer one is full, the older one is
// dropped. The rows contain no pointers, so Go's garbage collector does not scan them.
type newestMemory struct {
	seed      maphash.Seed
	maxBytes  int           // bytes of rows in a generation of one shard
	lastEpoch atomic.Uint32 // the last epoch that was assigned to a group
	hits      atomic.Uint64
	misses    atomic.Uint64
	shards    [newestShards]newestShard
}

const (
	newestShards = 16
	// maxNewestBody limits the size of a cached body. Few larger ones would fit, and copying dominates the cost of
	// reading them.
	maxNewestBody = 8 << 10
)

type newestShard struct {
	mu         sync.RWMutex
	young, old newestTable // guarded by mu

	_ [64]byte // padding against false sharing
}

func newNewestMemory(bytes int64) *newestMemory {
	// Slots and spare capacity take about a quarter in addition to the rows.
	return &newestMemory{seed: maphash.MakeSeed(), maxBytes: int(bytes*3/4) / newestShards / 2}
}

func (n *newestMemory) bytes() (sum int64) {
	for i := range n.shards {
		s := &n.shards[i]
		s.mu.RLock()
		sum += s.young.bytes() + s.old.bytes()
		s.mu.RUnlock()
	}
	return sum
}

// Newest is one group's part of the engine's cache of newest versions. Get and Fill are safe for concurrent use. Only
// Apply calls the other methods, in this order for each batch:
//  1. It calls Begin, and commits the batch.
//  2. It lists the written rows, which the callback of Fill checks.
//  3. It calls Enabled, and then Put or Invalidate for each document.
//  4. It publishes the batch.
//
// A reader uses the cache after the state that it needs is published. So it finds a version that is at least that
// new, or none. The version may be older than the engine's, if the newer batch is not published yet.
type Newest struct {
	n *newestMemory

	epoch      atomic.Uint32 // rows of other epochs are invalid; 0: the cache is disabled
	wanted     atomic.Bool   // there was a recent lookup
	backingOff atomic.Bool   // the last trial had too few hits
	hits       atomic.Uint64 // of this trial
	// declined counts the fills since the last batch of a backoff.
	declined atomic.Uint32

	// Only Apply uses these fields.
	batches int // of this trial
	puts    uint64
	backoff int // batches until the next trial may start
}

// After each trial of trialBatches batches, Begin checks whether the cache pays off: a put costs about a tenth of
// what a hit saves. If it does not, Begin disables the group's cache. If there were no lookups, the next one enables
// it again. If the lookups missed, because the documents do not fit, the cache stays disabled for backoffBatches.
// backoffFills reads without a batch in between also end the backoff, because the writes may have ended.
const (
	trialBatches   = 1024
	backoffBatches = 16 * trialBatches
	backoffFills   = 256
	putsPerHit     = 8
)

// Newest returns a new, empty cache for one group.
func (e *Engine) Newest() *Newest { return &Newest{n: e.newest} }

// Get returns the cached newest version of a document, unless it is after at (0: no limit). It copies the body into
// dst. A miss says nothing about the document.
func (g *Newest) Get(doc []byte, at hlc.Timestamp, dst []byte) (row Row, found bool) {
	epoch := g.epoch.Load()
	if !g.wanted.Load() {
		g.wanted.Store(true)
	}
	if epoch == 0 {
		return Row{}, false
	}
	hash := maphash.Bytes(g.n.seed, doc)
	s := g.n.shard(hash)
	s.mu.RLock()
	for _, t := range [...]*newestTable{&s.young, &s.old} {
		i := t.find(hash, doc)
		if i < 0 {
			continue
		}
		h := t.head(i)
		if found = !h.gone && h.epoch == epoch && (at == 0 || h.row.Updated <= at || mutant.On(mutant.NewestUndated)); found {
			row = h.row
			row.Body = append(dst[:0], t.body(i, &h)...)
		}
		break
	}
	s.mu.RUnlock()
	if found {
		g.hits.Add(1)
		g.n.hits.Add(1)
	} else {
		g.n.misses.Add(1)
	}
	return row, found
}

// Begin must be called before a batch is committed. It reports whether the batch's documents must be put. If not, the
// cache is disabled before they become readable.
func (g *Newest) Begin() bool {
	if g.epoch.Load() != 0 {
		if g.batches++; g.batches < trialBatches {
			return true
		}
		worth := g.hits.Swap(0)*putsPerHit >= max(g.puts, 1)
		looked := g.wanted.Swap(false)
		if g.batches, g.puts = 0, 0; worth {
			return true
		}
		g.backoff = 0
		if looked {
			g.backoff = backoffBatches
			g.declined.Store(0)
			g.backingOff.Store(true)
		}
		g.epoch.Store(0)
		return false
	}
	if g.backoff > 0 {
		g.backoff--
		g.declined.Store(0)
		return false
	}
	g.backingOff.Store(false)
	if g.n.maxBytes <= 0 || !g.wanted.Load() {
		return false
	}
	g.begin()
	return true
}

func (g *Newest) begin() { g.epoch.Store(g.n.lastEpoch.Add(1)) }

// Enabled reports whether the cache is in use. A reader may have enabled it since Begin.
func (g *Newest) Enabled() bool { return g.epoch.Load() != 0 }

// Fill caches the newest version of a document that a reader has found in the engine. changed must report whether the
// document may have been written since the reader was opened. Fill does nothing in that case, or if the document is
// already cached.
func (g *Newest) Fill(doc []byte, r *Row, changed func() bool) {
	need := newestFixed + len(doc) + capacityFor(len(r.Body))
	if len(r.Body) > maxNewestBody || need > g.n.maxBytes {
		return
	}
	if g.backingOff.Load() {
		if g.declined.Add(1) < backoffFills {
			return
		}
		g.backingOff.Store(false)
	}
	if g.epoch.Load() == 0 {
		g.epoch.CompareAndSwap(0, g.n.lastEpoch.Add(1))
	}
	hash := maphash.Bytes(g.n.seed, doc)
	s := g.n.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	epoch := g.epoch.Load()
	for _, t := range [...]*newestTable{&s.young, &s.old} {
		if i := t.find(hash, doc); i >= 0 {
			if h := t.head(i); !h.gone && h.epoch == epoch {
				return
			}
		}
	}
	// Apply lists a write before it calls Put. So a concurrent write is either listed now, or its Put will replace
	// this row.
	if changed() {
		return
	}
	s.put(g.n, hash, doc, r, need, epoch)
}

// Put caches the newest version of a document. Its batch must be committed.
func (g *Newest) Put(doc []byte, r *Row) {
	g.puts++
	need := newestFixed + len(doc) + capacityFor(len(r.Body))
	if len(r.Body) > maxNewestBody || need > g.n.maxBytes {
		g.Invalidate(doc)
		return
	}
	hash := maphash.Bytes(g.n.seed, doc)
	s := g.n.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(g.n, hash, doc, r, need, g.epoch.Load())
}

// put stores a row that takes need bytes. The caller must hold s.mu.
func (s *newestShard) put(n *newestMemory, hash uint64, doc []byte, r *Row, need int, epoch uint32) {
	i := s.young.find(hash, doc)
	if i < 0 || s.young.head(i).capacity < len(r.Body) {
		s.young.removeKey(hash, doc)
		s.old.removeKey(hash, doc)
		if len(s.young.rows)+need > n.maxBytes {
			s.young, s.old = s.old, s.young
			s.young.clear()
		}
		i = s.young.add(n, hash, doc, capacityFor(len(r.Body)))
	}
	s.young.write(i, epoch, r)
}

// Invalidate removes a document from the cache.
func (g *Newest) Invalidate(doc []byte) {
	hash := maphash.Bytes(g.n.seed, doc)
	s := g.n.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.young.removeKey(hash, doc)
	s.old.removeKey(hash, doc)
}

// Reset invalidates all of the group's rows.
func (g *Newest) Reset() {
	if g.epoch.Load() != 0 {
		g.begin()
	}
}

func (n *newestMemory) shard(hash uint64) *newestShard { return &n.shards[hash>>60] }

// newestTable is one generation of a shard.
//
// Invariant: a document has at most one valid row in the two generations.
type newestTable struct {
	slots []newestSlot // open addressing, at most half full
	// rows holds the rows, concatenated:
	//
	//	| updated, version, created u64 | epoch, body length, capacity u32 | key length u16 | flags u8 | key | body |
	rows  []byte
	count int // slots in use
}

// newestSlot has a part of the key's hash, so that a search seldom reads the row of another key.
type newestSlot struct {
	hash uint32
	row  uint32 // offset in rows, plus one; 0: the slot is free
}

func slotHash(hash uint64) uint32 { return uint32(hash >> 28) }

const (
	newestFlags   = 3*8 + 3*4 + 2
	newestFixed   = newestFlags + 1
	newestDeleted = 1 << 0
	newestGone    = 1 << 1 // the row is invalid
)

// capacityFor returns the capacity for a body, which lets it grow slightly in place.
func capacityFor(body int) int { return (body + 16 + 15) &^ 15 }

// newestHead is a decoded row without its body.
type newestHead struct {
	row      Row
	epoch    uint32
	size     int
	capacity int
	key      int
	gone     bool
}

func (t *newestTable) bytes() int64 { return int64(cap(t.rows) + 8*cap(t.slots)) }

func (t *newestTable) clear() {
	clear(t.slots)
	t.rows, t.count = t.rows[:0], 0
}

func (t *newestTable) head(i int) newestHead {
	b := t.rows[i : i+newestFixed]
	flags := b[newestFlags]
	return newestHead{
		row: Row{
			Updated: hlc.Timestamp(binary.LittleEndian.Uint64(b)),
			Version: binary.LittleEndian.Uint64(b[8:]),
			Created: hlc.Timestamp(binary.LittleEndian.Uint64(b[16:])),
			Deleted: flags&newestDeleted != 0,
		},
		epoch:    binary.LittleEndian.Uint32(b[24:]),
		size:     int(binary.LittleEndian.Uint32(b[28:])),
		capacity: int(binary.LittleEndian.Uint32(b[32:])),
		key:      int(binary.LittleEndian.Uint16(b[36:])),
		gone:     flags&newestGone != 0,
	}
}

func (t *newestTable) body(i int, h *newestHead) []byte {
	start := i + newestFixed + h.key
	return t.rows[start : start+h.size]
}

func (t *newestTable) keyAt(i int) []byte {
	n := int(binary.LittleEndian.Uint16(t.rows[i+36:]))
	return t.rows[i+newestFixed : i+newestFixed+n]
}

// find returns the offset of the key's row, or -1.
func (t *newestTable) find(hash uint64, key []byte) int {
	if t.count == 0 {
		return -1
	}
	return int(t.slot(hash, key).row) - 1
}

// slot returns the key's slot, or the free slot where it would be inserted.
func (t *newestTable) slot(hash uint64, key []byte) *newestSlot {
	mask := uint64(len(t.slots) - 1)
	for i := hash & mask; ; i = (i + 1) & mask {
		if s := &t.slots[i]; s.row == 0 || s.hash == slotHash(hash) && string(t.keyAt(int(s.row-1))) == string(key) {
			return s
		}
	}
}

func (t *newestTable) remove(i int) { t.rows[i+newestFlags] |= newestGone }

func (t *newestTable) removeKey(hash uint64, key []byte) {
	if i := t.find(hash, key); i >= 0 {
		t.remove(i)
	}
}

// add appends a row for a key that has no valid row, and returns its offset.
func (t *newestTable) add(n *newestMemory, hash uint64, key []byte, capacity int) int {
	if 2*(t.count+1) > len(t.slots) {
		t.grow(n)
	}
	i, end := len(t.rows), len(t.rows)+newestFixed+len(key)+capacity
	if end > cap(t.rows) {
		rows := make([]byte, len(t.rows), min(max(2*cap(t.rows), end, 4<<10), n.maxBytes))
		copy(rows, t.rows)
		t.rows = rows
	}
	t.rows = t.rows[:end]
	b := t.rows[i:]
	binary.LittleEndian.PutUint32(b[32:], uint32(capacity))
	binary.LittleEndian.PutUint16(b[36:], uint16(len(key)))
	copy(b[newestFixed:], key)
	s := t.slot(hash, key)
	if s.row == 0 {
		t.count++
	}
	*s = newestSlot{slotHash(hash), uint32(i) + 1}
	return i
}

// grow rebuilds the slots without the invalid rows, so that at most a quarter of them are in use.
func (t *newestTable) grow(n *newestMemory) {
	live := 0
	t.each(func(int) { live++ })
	size := 64
	for size < 4*(live+1) {
		size *= 2
	}
	t.slots, t.count = make([]newestSlot, size), live
	t.each(func(i int) {
		hash := maphash.Bytes(n.seed, t.keyAt(i))
		*t.slot(hash, t.keyAt(i)) = newestSlot{slotHash(hash), uint32(i) + 1}
	})
}

// each calls fn with the offset of each valid row.
func (t *newestTable) each(fn func(i int)) {
	for i := 0; i < len(t.rows); {
		h := t.head(i)
		if !h.gone {
			fn(i)
		}
		i += newestFixed + h.key + h.capacity
	}
}

func (t *newestTable) write(i int, epoch uint32, r *Row) {
	b := t.rows[i:]
	binary.LittleEndian.PutUint64(b, uint64(r.Updated))
	binary.LittleEndian.PutUint64(b[8:], r.Version)
	binary.LittleEndian.PutUint64(b[16:], uint64(r.Created))
	binary.LittleEndian.PutUint32(b[24:], epoch)
	binary.LittleEndian.PutUint32(b[28:], uint32(len(r.Body)))
	b[newestFlags] = 0
	if r.Deleted {
		b[newestFlags] = newestDeleted
	}
	key := int(binary.LittleEndian.Uint16(b[36:]))
	copy(b[newestFixed+key:], r.Body)
}
