package fsm

import (
	"cmp"
	"encoding/binary"
	"hash/maphash"
	"sync"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Total summarizes the entries of one key of an index.
type Total struct {
	Entries int64
	Sum     int64 // of the uvarints that begin their payloads
}

// Add adds an entry, or with the sign -1 removes it.
func (t *Total) Add(payload []byte, sign int64) {
	n, _ := binary.Uvarint(payload)
	t.Entries, t.Sum = t.Entries+sign, t.Sum+sign*int64(n)
}

// totals caches the totals of frequent keys, each as of a timestamp at which it was read. The entries at such a
// timestamp never change, so the total at another one differs only by the entries that have a version in between.
// Apply does not use the cache, and replicas may cache different totals.
type totals struct {
	mu    sync.Mutex
	known map[totalKey]totalAt // guarded by mu
	bytes int                  // guarded by mu
	// erased is the group clock at the last erasure. A total up to it may count entries that are gone.
	erased hlc.Timestamp // guarded by mu
}

type totalKey struct {
	index       placement.IndexID
	key, prefix string
	partitions  uint64 // a hash
}

var partitionsSeed = maphash.MakeSeed()

type totalAt struct {
	Total
	at hlc.Timestamp
}

const (
	minRememberedEntries = 16
	maxTotalsBytes       = 1 << 20
)

func (c *totals) get(k totalKey) totalAt {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known[k]
}

func (c *totals) put(k totalKey, t totalAt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, there := c.known[k]
	if max(old.at, c.erased) >= t.at || t.Entries < minRememberedEntries {
		return
	}
	if !there {
		c.bytes += len(k.key) + len(k.prefix) + 100
	}
	if c.known == nil || c.bytes > maxTotalsBytes {
		c.known, c.bytes = map[totalKey]totalAt{}, 0
	}
	c.known[k] = t
}

// totalKeyOf names the total of one key in a range, and returns the range's partitions.
func (s *snapshot) totalKeyOf(in int, x *plan.Index, key []byte) (k totalKey, inPartitions []placement.PartitionID, err error) {
	if _, _, err = s.indexes(in); err != nil { // which pins the rows
		return k, nil, err
	}
	if inPartitions, err = s.rangePartitions(in); err != nil {
		return k, nil, err
	}
	partitions := make([]byte, 0, 2048)
	for _, p := range inPartitions {
		partitions = binary.AppendUvarint(partitions, uint64(p))
	}
	return totalKey{placement.IndexID(x.Number), string(key), s.of.Ranges[in].Prefix, maphash.Bytes(partitionsSeed, partitions)}, inPartitions, nil
}

// rows returns the span of the key's entries.
func (k *totalKey) rows(g placement.GroupID) (start, end []byte) {
	start = append(mvcc.AppendNumbered(nil, g, mvcc.KindIndex, uint32(k.index)), k.key...)
	return start, index.After(start)
}

// Total summarizes the entries that Entries finds for one key.
func (s *snapshot) Total(in int, x *plan.Index, key []byte) (t Total, err error) {
	k, inPartitions, err := s.totalKeyOf(in, x, key)
	if err != nil {
		return t, err
	}
	r, v := &s.of.Ranges[in], s.m.view.Load()
	old, current := s.m.totals.get(k), false
	// A total of a later time is of no use, because this snapshot's rows may lack versions up to it.
	if old.at > v.ownershipChanged && old.at <= s.at && old.at >= v.horizons.Get(r.Collection) {
		t, current, err = s.advance(in, inPartitions, &k, old)
	}
	if !current && err == nil {
		t = Total{}
		err = s.Entries(in, x, index.Range{From: key, To: index.After(key)}, false, func(e IndexEntry) bool {
			t.Add(e.Stored, 1)
			return true
		})
	}
	if err == nil {
		s.m.totals.put(k, totalAt{t, s.at})
	}
	return t, err
}

// advance brings a total to the snapshot's timestamp. ok is false if a recount costs less.
func (s *snapshot) advance(in int, inPartitions []placement.PartitionID, k *totalKey, old totalAt) (t Total, ok bool, err error) {
	start, end := k.rows(s.m.group)
	if old.at == s.at || s.m.written.untouched(start, end, old.at) || mutant.On(mutant.TotalOutdated) {
		return old.Total, true, nil
	}
	changed, all, err := s.reader.AllNewer(start, end, old.at, int(old.Entries/8))
	if err != nil || !all {
		return t, false, err
	}
	t = old.Total
	add := func(entry []byte, at hlc.Timestamp, sign int64) error {
		w := mvcc.IndexScan{Group: s.m.group, Index: k.index, From: entry[keyHeader:], To: index.After(entry[keyHeader:]), At: at}
		return s.reader.Entries(&w, func(e mvcc.Entry) (bool, error) {
			if s.inRange(in, inPartitions, &e) {
				t.Add(e.Stored, sign)
			}
			return false, nil
		})
	}
	for _, entry := range changed {
		if err = add(entry, old.at, -1); err == nil {
			err = add(entry, s.at, 1)
		}
		if err != nil {
			return t, false, err
		}
	}
	return t, true, nil
}

// Total returns the total of a key if the key is rare, or if its cached total is still current. So a search of an
// index that is being written fails before it has done much work, and its retry at a snapshot updates the total.
func (g *OptimisticRead) Total(in int, x *plan.Index, key []byte) (t Total, err error) {
	k, _, err := g.totalKeyOf(in, x, key)
	if err != nil || !g.dependOnKeys(in, x, key) {
		return t, cmp.Or(err, ErrReadTooLarge)
	}
	start, end := k.rows(g.m.group)
	old := g.m.totals.get(k)
	if old.at > g.m.view.Load().ownershipChanged && g.m.written.untouched(start, end, old.at) {
		return old.Total, nil
	}
	err = g.snapshot.Entries(in, x, index.Range{From: key, To: index.After(key)}, false, func(e IndexEntry) bool {
		t.Add(e.Stored, 1)
		return t.Entries < minRememberedEntries
	})
	if t.Entries >= minRememberedEntries {
		return Total{}, ErrReadTooLarge
	}
	return t, err
}

// dependOnKeys adds all entries with a prefix to the read set, and reports whether it could. A transaction's search
// depends on the whole collection instead.
func (g *OptimisticRead) dependOnKeys(in int, x *plan.Index, prefix []byte) bool {
	if g.readState == nil || !g.optimistic || len(g.readSet.spans) >= maxReadSetSpans {
		return false
	}
	if !mutant.On(mutant.TermsUnvalidated) {
		id := placement.IndexID(x.Number)
		g.trackIndexScan(in, indexSpan(id, prefix, index.After(prefix)), scannedIndex{id, x.Traits})
	}
	return true
}
