package fsm

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/fsm/cow"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// idCache has the IDs of collections in order. Documents are stored by partition, so a scan in ID order would
// otherwise begin with a seek in each. Short reads add the ranges that they scan, and Apply keeps these
// up to date. The result of Apply does not depend on them.
//
// Invariant: a cached range has the ID of every live document in it, except for those of a batch that is not
// published yet. It may have IDs of deleted documents.
type idCache struct {
	memory *mvcc.ResidentMemory

	mu sync.RWMutex
	of map[placement.CollectionID]*cachedIDs // guarded by mu

	// deleted bounds the timestamp of the last delete in the collections that share each slot.
	deleted [256]atomic.Uint64
}

// cachedIDs is one collection's part of an idCache, whose lock guards it.
type cachedIDs struct {
	ranges []idRange // in order; none touches another
	ids    cow.Map[string, placement.PartitionID]
	bytes  int64
	// reserved is the size of share. Apply drops IDs that outgrow it, so it does not maintain them for long
	// after the last scan.
	reserved int64
	share    mvcc.Reservation
}

// idRange is the IDs from one string up to, and without, another. Those need not be valid IDs.
type idRange struct{ from, to string }

func (r idRange) has(id string) bool { return r.from <= id && id < r.to }

// allIDs has every ID.
var allIDs = idRange{"", "\xff"}

const (
	// cachedIDBytes is the memory of an ID or a range, besides the strings.
	cachedIDBytes = 72
	// leastIDReserve is the memory by which the IDs of a small collection may grow.
	leastIDReserve = 4 << 10
)

// rangeWith returns the cached range that has an ID.
func (c *cachedIDs) rangeWith(id string) (idRange, bool) {
	i := sort.Search(len(c.ranges), func(i int) bool { return c.ranges[i].to > id })
	if i == len(c.ranges) || c.ranges[i].from > id {
		return idRange{}, false
	}
	return c.ranges[i], true
}

// rangeBefore returns the cached range that has the IDs just below one.
func (c *cachedIDs) rangeBefore(id string) (idRange, bool) {
	i := sort.Search(len(c.ranges), func(i int) bool { return c.ranges[i].to >= id })
	if i == len(c.ranges) || c.ranges[i].from >= id {
		return idRange{}, false
	}
	return c.ranges[i], true
}

func (c *cachedIDs) addRange(r idRange) {
	first := sort.Search(len(c.ranges), func(i int) bool { return c.ranges[i].to >= r.from })
	end := first
	for ; end < len(c.ranges) && c.ranges[end].from <= r.to; end++ {
		old := c.ranges[end]
		r = idRange{min(r.from, old.from), max(r.to, old.to)}
		c.bytes -= int64(cachedIDBytes + len(old.from) + len(old.to))
	}
	c.ranges = slices.Replace(c.ranges, first, end, r)
	c.bytes += int64(cachedIDBytes + len(r.from) + len(r.to))
}

func (c *cachedIDs) set(x mvcc.LocatedID, live bool) {
	switch had := c.ids.Has(x.ID); {
	case live && !had:
		c.ids.Set(x.ID, x.Partition)
		c.bytes += int64(cachedIDBytes + len(x.ID))
	case had && !live:
		c.ids.Delete(x.ID)
		c.bytes -= int64(cachedIDBytes + len(x.ID))
	}
}

// first appends the first IDs of a range to dst, or the last ones in reverse, up to its capacity. rest is the
// range after them. ok is false if the cache does not have the beginning of the range.
func (s *idCache) first(dst []mvcc.LocatedID, of placement.CollectionID, r idRange, reverse bool) (_ []mvcc.LocatedID, rest idRange, ok bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	c := s.of[of]
	if c == nil {
		return dst, r, false
	}
	cached, ok := c.rangeWith(r.from)
	ids := c.ids.From(r.from)
	rest = idRange{cached.to, r.to}
	if reverse {
		cached, ok = c.rangeBefore(r.to)
		ids = c.ids.Below(r.to)
		rest = idRange{r.from, cached.from}
	}
	if !ok {
		return dst, r, false
	}
	c.share.Touch()
	for id, p := range ids {
		if !cached.has(id) || !r.has(id) {
			break
		}
		dst = append(dst, mvcc.LocatedID{ID: id, Partition: p})
		if len(dst) == cap(dst) {
			return dst, r.after(id, reverse), true
		}
	}
	return dst, rest, true
}

// uncached divides a range where a scan reaches the next cached IDs.
func (s *idCache) uncached(of placement.CollectionID, r idRange, reverse bool) (gap, rest idRange) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var cached []idRange
	if c := s.of[of]; c != nil {
		cached = c.ranges
	}
	gap = r
	if reverse {
		i := sort.Search(len(cached), func(i int) bool { return cached[i].to >= r.to })
		if i > 0 {
			gap.from = max(r.from, cached[i-1].to)
		}
		return gap, idRange{r.from, gap.from}
	}
	i := sort.Search(len(cached), func(i int) bool { return cached[i].from > r.from })
	if i < len(cached) {
		gap.to = min(r.to, cached[i].from)
	}
	return gap, idRange{gap.to, r.to}
}

// after returns what a scan of the range has left when it has passed an ID.
func (r idRange) after(id string, reverse bool) idRange {
	if reverse {
		return idRange{r.from, id}
	}
	return idRange{id + "\x00", r.to}
}

// add caches the IDs of a range. They were read from a state that had all log entries up to since.
func (s *idCache) add(of placement.CollectionID, r idRange, ids []mvcc.LocatedID, written *writtenRows, since uint64) {
	s.mu.Lock()
	var later []mvcc.LocatedID
	_, known := written.any(since, func(key string) bool {
		k, err := mvcc.DecodeDocument(mvcc.AppendTime([]byte(key), 0))
		if err == nil && k.Collection == of && r.has(k.ID) && !mutant.On(mutant.IDsAddedLate) {
			later = append(later, mvcc.LocatedID{ID: k.ID, Partition: k.Partition})
		}
		return false
	})
	if !known {
		s.mu.Unlock()
		return
	}
	c := s.of[of]
	if c == nil {
		c = &cachedIDs{}
		s.of[of] = c
	}
	c.addRange(r)
	for _, x := range slices.Concat(ids, later) {
		c.set(x, true)
	}
	c.reserved = c.bytes + c.bytes/2 + leastIDReserve
	reserved := c.reserved
	s.mu.Unlock()
	evict := func() { s.drop(of) }
	if !s.memory.Resize(&c.share, reserved, evict) {
		evict()
	}
}

// note updates the cached ranges with the documents of a batch. It must be in the list of written rows already.
func (s *idCache) note(docs map[string]pending) {
	if len(docs) == 0 || mutant.On(mutant.IDsStale) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.of) == 0 {
		return
	}
	var key []byte
	for doc, p := range docs {
		key = mvcc.AppendTime(append(key[:0], doc[groupBytes:]...), 0)
		k, err := mvcc.DecodeDocument(key)
		c := s.of[k.Collection]
		if err != nil || c == nil {
			continue
		}
		if _, cached := c.rangeWith(k.ID); cached {
			c.set(mvcc.LocatedID{ID: k.ID, Partition: k.Partition}, !p.newest.Deleted)
		}
		if c.bytes > c.reserved {
			s.dropLocked(k.Collection)
		}
	}
}

func (s *idCache) drop(of placement.CollectionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropLocked(of)
}

func (s *idCache) dropLocked(of placement.CollectionID) {
	if c := s.of[of]; c != nil {
		s.memory.Release(&c.share)
		delete(s.of, of)
	}
}

func (s *idCache) lastDelete(of placement.CollectionID) *atomic.Uint64 {
	return &s.deleted[uint32(of)%uint32(len(s.deleted))]
}

// noteDelete is called before a delete becomes readable.
func (s *idCache) noteDelete(of placement.CollectionID, at hlc.Timestamp) {
	last := s.lastDelete(of)
	last.Store(max(last.Load(), uint64(at)))
}

// deletedAfter reports whether a collection may have lost a document after a timestamp.
func (s *idCache) deletedAfter(of placement.CollectionID, at hlc.Timestamp) bool {
	return s.lastDelete(of).Load() > uint64(at)
}

// reset drops all IDs, and assumes deletes up to the clock. The list of written rows must have been reset already.
func (s *idCache) reset(clock hlc.Timestamp) {
	for i := range s.deleted {
		s.deleted[i].Store(uint64(clock))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for of := range s.of {
		s.dropLocked(of)
	}
}
