package fsm

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// A read in two looks. The first look reads at any replica, without waiting, and notes what
// it has read (Glance). The second asks each leader whether any of that has changed since
// (Touching, then Unchanged). router/engine/commit/DESIGN.md has the rules and their proof.

// Seen is what a first look has read of one collection in one group: rows that were there, and
// places where there was none.
type Seen struct {
	Since      uint64 // all log entries up to this one were readable when the look began
	Collection placement.CollectionID
	spans      []keySpan
	indexes    []seenIndex
}

// keySpan is the keys of rows from start up to, and without, end. They have neither the group
// nor a time. From cluster level 5 on, a span of documents in anyPartition stands for one in each partition.
type keySpan struct{ start, end string }

const anyPartition = placement.PartitionID(math.MaxUint32)

// inAnyPartition is how the keys of such a span begin.
var inAnyPartition = string(mvcc.AppendNumbered(nil, 0, mvcc.KindDocument, uint32(anyPartition))[groupBytes:])

func (p keySpan) has(key string) bool {
	n := len(inAnyPartition)
	if strings.HasPrefix(p.start, inAnyPartition) && len(p.end) >= n && len(key) >= n && key[0] == p.start[0] {
		return key[n:] >= p.start[n:] && key[n:] < p.end[n:]
	}
	return key >= p.start && key < p.end
}

// seenIndex is an index that was searched, and the traits of its documents then: a plan looks
// only where such documents can have keys.
type seenIndex struct {
	id     placement.IndexID
	traits index.Traits
}

func (s *Seen) has(key string) bool {
	return slices.ContainsFunc(s.spans, func(p keySpan) bool { return p.has(key) })
}

// overlaps reports whether any part of a range of an index was read.
func (s *Seen) overlaps(id placement.IndexID, keys *index.Range) bool {
	prefix := string(mvcc.AppendNumbered(nil, 0, mvcc.KindIndex, uint32(id))[groupBytes:])
	start, end := prefix+string(keys.From), prefix+string(keys.To)
	return slices.ContainsFunc(s.spans, func(p keySpan) bool { return p.start < end && start < p.end })
}

func (s *Seen) addSpan(start, end []byte) {
	s.spans = append(s.spans, keySpan{string(start[groupBytes:]), string(end[groupBytes:])})
}

// Glance is a Snapshot of what is applied here, whoever leads. It remembers what it reads.
type Glance struct {
	snapshot
	seen    Seen
	planned *indexSet // the indexes that a Joint has told its planner of
}

// ErrGlance rejects a read that is too large for the optimistic protocol.
var ErrGlance = errors.New("fsm: the read is too large to be validated")

// MaxScanned is how many documents an optimistic scan of several partitions examines. It is low,
// because that work is wasted on every scan of a large collection.
const MaxScanned = 256

// maxSeen is how many places one look has at most: the second one compares each with every row that
// was written meanwhile.
const maxSeen = 4000

// Glance begins a first look.
func (m *Machine) Glance(f Footprint) *Glance {
	g := &Glance{}
	// Before anything is read: what is read may then be newer than noted, never older.
	g.seen.Since = m.Applied()
	g.visit = m.visit(g.seen.Since, 0, f)
	g.glance = true
	return g
}

// Seen is what was read so far.
func (g *Glance) Seen() *Seen {
	if mutant.On(mutant.LookNotedLate) && g.visit != nil {
		g.seen.Since = g.m.Applied()
	}
	return &g.seen
}

// Untracked sets aside what was read so far. restore brings it back, and forgets what was read since.
func (g *Glance) Untracked() (restore func()) {
	seen := g.seen
	g.seen.spans, g.seen.indexes = nil, nil
	return func() { g.seen = seen }
}

// document remembers that a document was looked up.
func (g *Glance) document(k *ReadKey) {
	g.key = append(mvcc.AppendDocument(g.key[:0], g.m.group, k.Partition, k.Collection, k.ID), 0)
	key := string(g.key[groupBytes:])
	g.seen.Collection = k.Collection
	g.seen.spans = append(g.seen.spans, keySpan{key[:len(key)-1], key})
}

// Visit is Snapshot's.
func (g *Glance) Visit(version uint64, fn func(i int, d api.Document, err error)) error {
	if version != 0 {
		return ErrGlance
	}
	for i := range g.of.Documents {
		g.document(&g.of.Documents[i])
	}
	return g.snapshot.Visit(0, fn)
}

// Get is Snapshot's.
func (g *Glance) Get(k ReadKey, version uint64) (api.Document, error) {
	if version != 0 {
		return api.Document{}, ErrGlance
	}
	g.document(&k)
	return g.snapshot.Get(k, 0)
}

// History is refused.
func (g *Glance) History(ReadKey, uint64, int, bool) ([]api.Document, bool, error) {
	return nil, false, ErrGlance
}

// Count is Snapshot's for a whole collection without a timestamp, which reads counters. It depends on
// every document.
func (g *Glance) Count(in int) (docs, bytes uint64, err error) {
	if g.visit == nil || !g.glance || g.of.Ranges[in].Prefix != "" {
		return 0, 0, ErrGlance
	}
	err = g.scanned(in, new(string), new(string), func(func() bool) (err error) {
		docs, bytes, err = g.snapshot.Count(in)
		return err
	})
	if mutant.On(mutant.CountersUnvalidated) {
		g.seen.spans = nil
	}
	return docs, bytes, err
}

// Iterate is Snapshot's.
func (g *Glance) Iterate(in int, after string, reverse bool, fn func(d api.Document) (more bool)) error {
	last := ""
	from, to := &after, &last
	if reverse {
		from, to = to, from
	}
	return g.scanned(in, from, to, func(admit func() bool) error {
		visit := func(d api.Document) bool {
			if !admit() || !fn(d) {
				last = d.ID
			}
			return last == ""
		}
		if g.usesCachedIDs(in) {
			return g.iterateCached(in, after, reverse, func(_ placement.PartitionID, d *api.Document) bool { return visit(*d) })
		}
		return g.snapshot.Iterate(in, after, reverse, visit)
	})
}

// ByPartition is Snapshot's, but may mix the partitions: an optimistic read is not resumed.
func (g *Glance) ByPartition(in int, after, inside string, fn func(placement.PartitionID, *api.Document) bool) error {
	return g.scanned(in, &after, new(string), func(admit func() bool) error {
		visit := func(p placement.PartitionID, d *api.Document) bool { return admit() && fn(p, d) }
		if !g.usesCachedIDs(in) || after != "" || inside != "" {
			return g.snapshot.ByPartition(in, after, inside, visit)
		}
		if docs, _, _ := g.snapshot.Count(in); docs > MaxScanned {
			return ErrGlance
		}
		return g.iterateCached(in, "", false, visit)
	})
}

// scanned runs a scan, which calls admit for each document, and then records the IDs from one to another in
// every partition of the range. A transaction cannot name such ranges, so it scans one partition at most.
func (g *Glance) scanned(in int, from, to *string, scan func(admit func() bool) error) error {
	r := &g.of.Ranges[in]
	several, left := len(r.Partitions) > 1, MaxScanned
	partitions := r.Partitions
	if several && g.m.Level() >= placement.Level5 && !mutant.On(mutant.ScanPartlyValidated) {
		partitions = []placement.PartitionID{anyPartition}
	}
	if len(partitions) == 0 || several && !g.glance || len(g.seen.spans)+len(partitions) > maxSeen {
		return ErrGlance
	}
	err := scan(func() bool { left--; return !several || left >= 0 })
	if several && left < 0 {
		return ErrGlance
	}
	g.seen.Collection = r.Collection
	for i, p := range partitions {
		if i == 0 || !mutant.On(mutant.ScanPartlyValidated) {
			g.seen.addSpan(rangeSpan(g.m.group, p, &txn.Range{Collection: r.Collection, Prefix: r.Prefix, From: *from, To: *to}))
		}
	}
	return err
}

// Unordered is rejected: an optimistic read is short.
func (g *Glance) Unordered(int, string, string, func(*api.Document) bool) error { return ErrGlance }

// UseScanCache reports false: an optimistic read is short.
func (g *Glance) UseScanCache() (bool, error) { return false, nil }

// InColumns says no: a first look reads no columns.
func (g *Glance) InColumns(int) (bool, error) { return false, nil }

// Entries is Snapshot's.
func (g *Glance) Entries(in int, x *plan.Index, keys index.Range, reverse bool, fn func(IndexEntry) (more bool)) error {
	if len(g.seen.spans) >= maxSeen {
		return ErrGlance
	}
	passed := keys
	err := g.snapshot.Entries(in, x, keys, reverse, func(e IndexEntry) bool {
		more := fn(e)
		if !more {
			passed = upTo(keys, e.Key, reverse)
		}
		return more
	})
	id := placement.IndexID(x.Number)
	g.searched(in, indexSpan(id, passed.From, passed.To), seenIndex{id, x.Traits})
	return err
}

// SkipEntries is Snapshot's. The read depends on all of the keys.
func (g *Glance) SkipEntries(in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (skip int, more bool)) error {
	if len(g.seen.spans) >= maxSeen {
		return ErrGlance
	}
	id := placement.IndexID(x.Number)
	g.searched(in, indexSpan(id, keys.From, keys.To), seenIndex{id, x.Traits})
	return g.snapshot.SkipEntries(in, x, keys, fn)
}

// upTo are the keys that a search has passed which has ended at a key.
func upTo(keys index.Range, last []byte, reverse bool) index.Range {
	if reverse {
		return index.Range{From: slices.Clone(last), To: keys.To}
	}
	return index.Range{From: keys.From, To: index.After(last)}
}

// indexSpan are an index's entries between two keys, in any group.
func indexSpan(x placement.IndexID, from, to []byte) keySpan {
	var room [keyHeader]byte
	head := mvcc.AppendNumbered(room[:0], 0, mvcc.KindIndex, uint32(x))[groupBytes:]
	return keySpan{string(head) + string(from), string(head) + string(to)}
}

// searched remembers that a part of an index was searched.
func (g *Glance) searched(in int, span keySpan, x seenIndex) {
	if mutant.On(mutant.LookRangesUnseen) {
		return
	}
	g.seen.Collection = g.of.Ranges[in].Collection
	g.seen.spans = append(g.seen.spans, span)
	if !slices.ContainsFunc(g.seen.indexes, func(o seenIndex) bool { return o.id == x.id }) {
		g.seen.indexes = append(g.seen.indexes, x)
	}
}

// Touching are the prepared transactions that are about to write something that was read, or
// into an index where it would have been found. Ask before Unchanged: Apply lists what a
// transaction has written before it removes what the transaction has prepared.
func (m *Machine) Touching(s *Seen) (out []Holder, err error) {
	if m.locks.count.Load() == 0 || mutant.On(mutant.IntentsUnread) {
		return nil, nil
	}
	var near []*held // they are never changed
	m.locks.mu.RLock()
	for _, h := range m.locks.table.prepared {
		if mutant.On(mutant.LookStagedUnread) && len(h.rec.Participants) > 0 {
			continue
		}
		if slices.ContainsFunc(h.rec.Intents, func(n txn.Intent) bool { return n.Collection == s.Collection }) {
			near = append(near, h)
		}
	}
	m.locks.mu.RUnlock()
	if len(near) == 0 {
		return nil, nil
	}
	l := touching{newestReader: newestReader{m: m}, seen: s, set: m.view.Load().indexes.Get(s.Collection)}
	defer func() { err = errors.Join(err, l.close()) }()
	for _, h := range near {
		touches, err := l.any(h)
		if err != nil {
			return nil, err
		}
		if touches {
			out = append(out, h.holder())
		}
	}
	sortHolders(out)
	return out, nil
}

// touching compares what transactions have prepared with what was read.
type touching struct {
	newestReader
	seen *Seen
	set  *indexSet
	keys index.Keys
}

func (l *touching) any(h *held) (bool, error) {
	for i := range h.rec.Intents {
		n := &h.rec.Intents[i]
		if n.Collection != l.seen.Collection || n.Nothing {
			continue
		}
		l.key = mvcc.AppendDocument(l.key[:0], l.m.group, h.partition, n.Collection, n.ID)
		if l.seen.has(string(l.key[groupBytes:])) {
			return true, nil
		}
		if len(l.seen.indexes) == 0 || mutant.On(mutant.LookEntriesUnlisted) {
			continue
		}
		// The entries of the version that it will write, and of the one that it replaces. If
		// that was replaced already, the change is listed.
		next := func(x *groupIndex) *index.Range {
			return x.PendingKeys(&l.keys, n.ID, n.Body, pendingTimes(n, h.rec.At))
		}
		if l.entries(h.partition, n.ID, next) {
			return true, nil
		}
		old, _, err := l.newest(h.partition, n.Collection, n.ID)
		replaced := func(x *groupIndex) *index.Range {
			x.KeysOfVersion(&l.keys, n.ID, old.Body, timesOf(&old))
			return nil
		}
		if err != nil || l.entries(h.partition, n.ID, replaced) {
			return err == nil, err
		}
	}
	return false, nil
}

// entries says whether a version has an entry where an index was searched. derive fills l.keys as PendingKeys does.
func (l *touching) entries(p placement.PartitionID, id string, derive func(*groupIndex) *index.Range) bool {
	for _, s := range l.seen.indexes {
		x := l.set.find(s.id)
		if x == nil {
			return true // Unchanged refuses it
		}
		open := derive(x)
		if l.keys.Traits&^s.traits != 0 || open != nil && l.seen.overlaps(s.id, open) {
			return true
		}
		for _, key := range l.keys.List() {
			if l.seen.has(string(mvcc.AppendEntry(nil, l.m.group, s.id, key, p, id)[groupBytes:])) {
				return true
			}
		}
	}
	return false
}

// Unchanged says whether everything that was read is as it was, as far as entries are applied
// here. It says no also if it does not know.
func (m *Machine) Unchanged(s *Seen) (bool, error) {
	if err := m.readable(s.Collection); err != nil {
		return false, err
	}
	set := m.view.Load().indexes.Get(s.Collection)
	for _, x := range s.indexes {
		// An index that is here now has had all entries since it was searched.
		now := set.find(x.id)
		if now == nil || !now.built || now.traits != x.traits && !mutant.On(mutant.LookTraitsUnread) {
			return false, nil
		}
	}
	changed, known := m.written.any(s.Since, s.has)
	return known && !changed, nil
}

// Watch has a snapshot remember what it reads.
func Watch(s Snapshot) *Glance { return &Glance{snapshot: *s.(*snapshot)} }

// Dependence is what was read as a transaction's commit names it: documents by their IDs, and parts
// of indexes. ok is false if it was something else.
func (s *Seen) Dependence() (ids []string, searches []txn.Range, ok bool) {
	for i := range s.spans {
		p := &s.spans[i]
		switch {
		case mvcc.Kind(p.start[0]) == mvcc.KindIndex:
			r := txn.Range{Collection: s.Collection, Index: placement.IndexID(binary.BigEndian.Uint32([]byte(p.start[1:5]))), From: p.start[5:], To: p.end[5:]}
			for _, x := range s.indexes {
				if x.id == r.Index {
					r.Traits = uint8(x.traits)
				}
			}
			searches = append(searches, r)
		case p.end == p.start+"\x00":
			k, err := mvcc.DecodeDocument(mvcc.AppendTime([]byte(p.start), 0))
			if err != nil {
				return nil, nil, false
			}
			ids = append(ids, k.ID)
		default:
			return nil, nil, false
		}
	}
	return ids, searches, true
}

// Append appends what was seen, for a leader on another node:
//
//	since, collection | spans uvarint, (start, end) … | indexes uvarint, (id uvarint, traits u8) …
func (s *Seen) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, s.Since), uint64(s.Collection))
	dst = binary.AppendUvarint(dst, uint64(len(s.spans)))
	for i := range s.spans {
		dst = field.AppendBytes(field.AppendBytes(dst, s.spans[i].start), s.spans[i].end)
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.indexes)))
	for _, x := range s.indexes {
		dst = append(binary.AppendUvarint(dst, uint64(x.id)), byte(x.traits))
	}
	return dst
}

// ReadSeen reads what Append has written. It shares r's memory.
func ReadSeen(r *field.Reader) (s Seen) {
	s.Since, s.Collection = r.Uvarint(), placement.CollectionID(r.Uvarint32())
	s.spans = make([]keySpan, r.Count(2, math.MaxInt32))
	for i := range s.spans {
		s.spans[i] = keySpan{r.Text(maxKeyLength), r.Text(maxKeyLength)}
	}
	s.indexes = make([]seenIndex, r.Count(2, api.MaxIndexes))
	for i := range s.indexes {
		s.indexes[i] = seenIndex{placement.IndexID(r.Uvarint32()), index.Traits(r.U8())}
	}
	return s
}
