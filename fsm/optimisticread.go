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

// ReadSet is what an OptimisticRead has read of one collection in one group. Its key spans cover both the rows that
// it found and the gaps in which it found none.
type ReadSet struct {
	Since      uint64 // the applied index when the read began
	Collection placement.CollectionID
	spans      []keySpan
	indexes    []scannedIndex
}

// keySpan is the row keys [start, end), without the group and the timestamp. From cluster level 5 on, a span of
// documents in anyPartition stands for that span in every partition.
type keySpan struct{ start, end string }

const anyPartition = placement.PartitionID(math.MaxUint32)

// inAnyPartition is the key prefix of such a span.
var inAnyPartition = string(mvcc.AppendNumbered(nil, 0, mvcc.KindDocument, uint32(anyPartition))[groupBytes:])

func (p keySpan) has(key string) bool {
	n := len(inAnyPartition)
	if strings.HasPrefix(p.start, inAnyPartition) && len(p.end) >= n && len(key) >= n && key[0] == p.start[0] {
		return key[n:] >= p.start[n:] && key[n:] < p.end[n:]
	}
	return key >= p.start && key < p.end
}

// scannedIndex is an index that was scanned, with its traits at that time. A plan scans only the ranges in which
// documents with those traits can have keys.
type scannedIndex struct {
	id     placement.IndexID
	traits index.Traits
}

func (s *ReadSet) has(key string) bool {
	return slices.ContainsFunc(s.spans, func(p keySpan) bool { return p.has(key) })
}

// overlaps reports whether any part of a range of an index was read.
func (s *ReadSet) overlaps(id placement.IndexID, keys *index.Range) bool {
	prefix := string(mvcc.AppendNumbered(nil, 0, mvcc.KindIndex, uint32(id))[groupBytes:])
	start, end := prefix+string(keys.From), prefix+string(keys.To)
	return slices.ContainsFunc(s.spans, func(p keySpan) bool { return p.start < end && start < p.end })
}

func (s *ReadSet) addSpan(start, end []byte) {
	s.spans = append(s.spans, keySpan{string(start[groupBytes:]), string(end[groupBytes:])})
}

// OptimisticRead is a Snapshot of this replica's applied state that records its read set.
//
// A linearizable read at a consistent snapshot must close a timestamp in every group before it starts. Most small
// reads overlap no write, so they run first and are validated afterwards:
//  1. Machine.OptimisticRead notes the applied index, at any replica and without waiting.
//  2. The query reads the newest versions. Each lookup and scan adds its key span to the ReadSet. The rows may come
//     from different states, or be stale.
//  3. The group's leader confirms its leadership. Machine.ConflictingIntents then returns the prepared transactions
//     that would write into the read set, whose outcomes the caller must determine.
//  4. Machine.ValidateReadSet checks that no entry after the noted index has written into the read set. If validation
//     fails, the caller discards the result and repeats the read.
//
// Invariants:
//   - The applied index is noted before the first read, so every row is at least as new as that index.
//   - Apply lists a transaction's rows before it removes its intents. Step 3 precedes step 4, so one of them sees the
//     transaction.
//   - Validation fails if the list of written rows does not reach back to the noted index, or if a scanned index has
//     changed its traits.
//
// So a valid read set is unchanged from the noted index until the validation. router/engine/commit/DESIGN.md has the
// rules for several groups, and their proof.
type OptimisticRead struct {
	snapshot
	readSet ReadSet
	planned *indexSet // the indexes that a JointRead has reported to its planner
}

// ErrReadTooLarge rejects a read that is too large for the optimistic protocol, or that it does not support.
var ErrReadTooLarge = errors.New("fsm: the read is too large to be validated")

// MaxScanned is how many documents an optimistic scan of several partitions examines. It is low,
// because that work is wasted on every scan of a large collection.
const MaxScanned = 256

// maxReadSetSpans limits the size of a read set. Validation compares each span with every row that was written
// meanwhile.
const maxReadSetSpans = 4000

// OptimisticRead begins an optimistic read of a footprint.
func (m *Machine) OptimisticRead(f Footprint) *OptimisticRead {
	g := &OptimisticRead{}
	// Note the index before the first read. The rows may then be newer than the index, but never older.
	g.readSet.Since = m.Applied()
	g.readState = m.newReadState(g.readSet.Since, 0, f)
	g.optimistic = true
	return g
}

// ReadSet returns what was read so far.
func (g *OptimisticRead) ReadSet() *ReadSet {
	if mutant.On(mutant.LookNotedLate) && g.readState != nil {
		g.readSet.Since = g.m.Applied()
	}
	return &g.readSet
}

// Untracked sets the read set aside. restore brings it back, and discards what was recorded in between.
func (g *OptimisticRead) Untracked() (restore func()) {
	seen := g.readSet
	g.readSet.spans, g.readSet.indexes = nil, nil
	return func() { g.readSet = seen }
}

// trackDocument adds a document to the read set.
func (g *OptimisticRead) trackDocument(k *ReadKey) {
	g.key = append(mvcc.AppendDocument(g.key[:0], g.m.group, k.Partition, k.Collection, k.ID), 0)
	key := string(g.key[groupBytes:])
	g.readSet.Collection = k.Collection
	g.readSet.spans = append(g.readSet.spans, keySpan{key[:len(key)-1], key})
}

// Visit implements Snapshot. It does not read old versions.
func (g *OptimisticRead) Visit(version uint64, fn func(i int, d api.Document, err error)) error {
	if version != 0 {
		return ErrReadTooLarge
	}
	for i := range g.of.Documents {
		g.trackDocument(&g.of.Documents[i])
	}
	return g.snapshot.Visit(0, fn)
}

// Get implements Snapshot. It does not read old versions.
func (g *OptimisticRead) Get(k ReadKey, version uint64) (api.Document, error) {
	if version != 0 {
		return api.Document{}, ErrReadTooLarge
	}
	g.trackDocument(&k)
	return g.snapshot.Get(k, 0)
}

// History always returns ErrReadTooLarge.
func (g *OptimisticRead) History(ReadKey, uint64, int, bool) ([]api.Document, bool, error) {
	return nil, false, ErrReadTooLarge
}

// Count implements Snapshot, but only for a whole collection without a timestamp, which reads counters. Every
// document is added to the read set.
func (g *OptimisticRead) Count(in int) (docs, bytes uint64, err error) {
	if g.readState == nil || !g.optimistic || g.of.Ranges[in].Prefix != "" {
		return 0, 0, ErrReadTooLarge
	}
	err = g.trackScan(in, new(string), new(string), func(func() bool) (err error) {
		docs, bytes, err = g.snapshot.Count(in)
		return err
	})
	if mutant.On(mutant.CountersUnvalidated) {
		g.readSet.spans = nil
	}
	return docs, bytes, err
}

// Iterate implements Snapshot.
func (g *OptimisticRead) Iterate(in int, after string, reverse bool, fn func(d api.Document) (more bool)) error {
	last := ""
	from, to := &after, &last
	if reverse {
		from, to = to, from
	}
	return g.trackScan(in, from, to, func(admit func() bool) error {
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

// ByPartition implements Snapshot, but may interleave the partitions, because an optimistic read is never resumed.
func (g *OptimisticRead) ByPartition(
	in int, after, inside string, fn func(placement.PartitionID, *api.Document) bool,
) error {
	return g.trackScan(in, &after, new(string), func(admit func() bool) error {
		visit := func(p placement.PartitionID, d *api.Document) bool { return admit() && fn(p, d) }
		if !g.usesCachedIDs(in) || after != "" || inside != "" {
			return g.snapshot.ByPartition(in, after, inside, visit)
		}
		if docs, _, _ := g.snapshot.Count(in); docs > MaxScanned {
			return ErrReadTooLarge
		}
		return g.iterateCached(in, "", false, visit)
	})
}

// trackScan runs a scan, which calls admit for each document. It then adds the IDs from *from to *to, in every
// partition of the range, to the read set. A transaction cannot express such ranges, so it may scan only one
// partition.
func (g *OptimisticRead) trackScan(in int, from, to *string, scan func(admit func() bool) error) error {
	r := &g.of.Ranges[in]
	several, left := len(r.Partitions) > 1, MaxScanned
	partitions := r.Partitions
	if several && g.m.Level() >= placement.Level5 && !mutant.On(mutant.ScanPartlyValidated) {
		partitions = []placement.PartitionID{anyPartition}
	}
	if len(partitions) == 0 || several && !g.optimistic || len(g.readSet.spans)+len(partitions) > maxReadSetSpans {
		return ErrReadTooLarge
	}
	err := scan(func() bool { left--; return !several || left >= 0 })
	if several && left < 0 {
		return ErrReadTooLarge
	}
	g.readSet.Collection = r.Collection
	for i, p := range partitions {
		if i == 0 || !mutant.On(mutant.ScanPartlyValidated) {
			g.readSet.addSpan(rangeSpan(g.m.group, p, &txn.Range{Collection: r.Collection, Prefix: r.Prefix, From: *from, To: *to}))
		}
	}
	return err
}

// Unordered is rejected: an optimistic read is short.
func (g *OptimisticRead) Unordered(int, string, string, func(*api.Document) bool) error {
	return ErrReadTooLarge
}

// UseScanCache reports false: an optimistic read is short.
func (g *OptimisticRead) UseScanCache() (bool, error) { return false, nil }

// InColumns reports false: an optimistic read uses no columns.
func (g *OptimisticRead) InColumns(int) (bool, error) { return false, nil }

// Entries implements Snapshot. It adds the keys that it has passed to the read set.
func (g *OptimisticRead) Entries(
	in int, x *plan.Index, keys index.Range, reverse bool, fn func(IndexEntry) (more bool),
) error {
	if len(g.readSet.spans) >= maxReadSetSpans {
		return ErrReadTooLarge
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
	g.trackIndexScan(in, indexSpan(id, passed.From, passed.To), scannedIndex{id, x.Traits})
	return err
}

// SkipEntries implements Snapshot. It adds the whole key range to the read set.
func (g *OptimisticRead) SkipEntries(
	in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (skip int, more bool),
) error {
	if len(g.readSet.spans) >= maxReadSetSpans {
		return ErrReadTooLarge
	}
	id := placement.IndexID(x.Number)
	g.trackIndexScan(in, indexSpan(id, keys.From, keys.To), scannedIndex{id, x.Traits})
	return g.snapshot.SkipEntries(in, x, keys, fn)
}

// upTo returns the part of a range that a scan has covered if it stopped at the key last.
func upTo(keys index.Range, last []byte, reverse bool) index.Range {
	if reverse {
		return index.Range{From: slices.Clone(last), To: keys.To}
	}
	return index.Range{From: keys.From, To: index.After(last)}
}

// indexSpan returns the span of an index's entries between two keys.
func indexSpan(x placement.IndexID, from, to []byte) keySpan {
	var buf [keyHeader]byte
	head := mvcc.AppendNumbered(buf[:0], 0, mvcc.KindIndex, uint32(x))[groupBytes:]
	return keySpan{string(head) + string(from), string(head) + string(to)}
}

// trackIndexScan adds a span of an index to the read set.
func (g *OptimisticRead) trackIndexScan(in int, span keySpan, x scannedIndex) {
	if mutant.On(mutant.LookRangesUnseen) {
		return
	}
	g.readSet.Collection = g.of.Ranges[in].Collection
	g.readSet.spans = append(g.readSet.spans, span)
	if !slices.ContainsFunc(g.readSet.indexes, func(o scannedIndex) bool { return o.id == x.id }) {
		g.readSet.indexes = append(g.readSet.indexes, x)
	}
}

// ConflictingIntents returns the prepared transactions that would change a document or an index range of the read
// set. Call it before ValidateReadSet: Apply lists a transaction's written rows before it removes its intents.
func (m *Machine) ConflictingIntents(s *ReadSet) (out []Holder, err error) {
	if m.locks.count.Load() == 0 || mutant.On(mutant.IntentsUnread) {
		return nil, nil
	}
	var near []*preparedTxn // immutable, so usable without the lock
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
	l := intentChecker{newestReader: newestReader{m: m}, readSet: s, set: m.view.Load().indexes.Get(s.Collection)}
	defer func() { err = errors.Join(err, l.close()) }()
	for _, h := range near {
		touches, err := l.conflicts(h)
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

// intentChecker compares intents with a read set.
type intentChecker struct {
	newestReader
	readSet *ReadSet
	set     *indexSet
	keys    index.Keys
}

func (l *intentChecker) conflicts(h *preparedTxn) (bool, error) {
	for i := range h.rec.Intents {
		n := &h.rec.Intents[i]
		if n.Collection != l.readSet.Collection || n.LockOnly {
			continue
		}
		l.key = mvcc.AppendDocument(l.key[:0], l.m.group, h.partition, n.Collection, n.ID)
		if l.readSet.has(string(l.key[groupBytes:])) {
			return true, nil
		}
		if len(l.readSet.indexes) == 0 || mutant.On(mutant.LookEntriesUnlisted) {
			continue
		}
		// Check the index entries of the new version and of the version that it replaces. If that one was replaced
		// already, the list of written rows has the change.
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

// entries reports whether a version has an entry in a scanned index range. derive fills l.keys as PendingKeys does.
func (l *intentChecker) entries(p placement.PartitionID, id string, derive func(*groupIndex) *index.Range) bool {
	for _, s := range l.readSet.indexes {
		x := l.set.find(s.id)
		if x == nil {
			return true // ValidateReadSet will fail
		}
		open := derive(x)
		if l.keys.Traits&^s.traits != 0 || open != nil && l.readSet.overlaps(s.id, open) {
			return true
		}
		for _, key := range l.keys.List() {
			if l.readSet.has(string(mvcc.AppendEntry(nil, l.m.group, s.id, key, p, id)[groupBytes:])) {
				return true
			}
		}
	}
	return false
}

// ValidateReadSet reports whether the read set is unchanged in this replica's applied state. It also reports false if
// it cannot tell.
func (m *Machine) ValidateReadSet(s *ReadSet) (bool, error) {
	if err := m.readable(s.Collection); err != nil {
		return false, err
	}
	set := m.view.Load().indexes.Get(s.Collection)
	for _, x := range s.indexes {
		// An index that still exists has been complete since it was scanned.
		now := set.find(x.id)
		if now == nil || !now.built || now.traits != x.traits && !mutant.On(mutant.LookTraitsUnread) {
			return false, nil
		}
	}
	changed, known := m.written.any(s.Since, s.has)
	return known && !changed, nil
}

// TrackReads wraps a snapshot of this package so that it records its read set.
func TrackReads(s Snapshot) *OptimisticRead { return &OptimisticRead{snapshot: *s.(*snapshot)} }

// Dependencies converts the read set into the form that a transaction's commit uses: document IDs and index ranges.
// ok is false if it contains anything else.
func (s *ReadSet) Dependencies() (ids []string, searches []txn.Range, ok bool) {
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

// Append encodes the read set, for a leader on another node:
//
//	since, collection | spans uvarint, (start, end) … | indexes uvarint, (id uvarint, traits u8) …
func (s *ReadSet) Append(dst []byte) []byte {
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

// DecodeReadSet reads what ReadSet.Append has written. The result aliases r's buffer.
func DecodeReadSet(r *field.Reader) (s ReadSet) {
	s.Since, s.Collection = r.Uvarint(), placement.CollectionID(r.Uvarint32())
	s.spans = make([]keySpan, r.Count(2, math.MaxInt32))
	for i := range s.spans {
		s.spans[i] = keySpan{r.Text(maxKeyLength), r.Text(maxKeyLength)}
	}
	s.indexes = make([]scannedIndex, r.Count(2, api.MaxIndexes))
	for i := range s.indexes {
		s.indexes[i] = scannedIndex{placement.IndexID(r.Uvarint32()), index.Traits(r.U8())}
	}
	return s
}
