package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Apply notes the key and the timestamp of every version that it writes, from
// cluster level 2 on. So the versions of a span of time can be read in the order
// of their timestamps, without a walk over all documents.
//
//	install ──► tail (memory, and the tail's row) ──► seal ──► rows by partition and collection
//	                                                            └ deleted when the history horizon passes them
//
// A tail's row ends with the changes of its entry, a change's time as how long it
// was before the row's clock:
//
//	| n uvarint | that many: partition, collection, ago uvarint | length uvarint | ID |
//
// A seal writes one row for each collection and partition that has changed:
//
//	key    group | 12 | partition, collection u32 | last, after u64 | index u64
//	value  | format u8 = 1 | n uvarint | that many: since uvarint | length uvarint | ID |
//
// in the order of times and IDs; since counts from the change before, and for the
// first one from after. after is the clock at the seal before, so the spans
// (after, last] of a collection's rows do not overlap:
//
//	seal 1        seal 2          seal 3
//	──────────────┼───────────────┼──────► time
//	(   row 1     ](    row 2     ]
//	       ▲ a transaction that was prepared before seal 1, and resolved after it
//
// A transaction may commit at a timestamp below that of versions that were sealed
// before. Such a *late* change gets a row of its own, with the span (at-1, at].
const (
	changesFormat = 1
	// tailChanges is about how many changes a tail has at most; one entry's may
	// come on top.
	tailChanges = 8192
)

// changeList is the tail's changes in memory, in the order of the log.
type changeList struct {
	all   []notedChange
	ids   []byte        // of all of them
	floor hlc.Timestamp // the clock when the tail was sealed last
}

// notedChange has no pointers, so the garbage collector passes over the list.
type notedChange struct {
	at       hlc.Timestamp
	key      countKey
	from, to uint32 // its ID in changeList.ids
}

func (l *changeList) reset() {
	if cap(l.ids) > 4<<20 {
		*l = changeList{floor: l.floor}
	}
	l.all, l.ids = l.all[:0], l.ids[:0]
}

func (l *changeList) id(c *notedChange) []byte { return l.ids[c.from:c.to] }

func (l *changeList) note(k countKey, at hlc.Timestamp, id []byte) {
	from := len(l.ids)
	l.ids = append(l.ids, id...)
	l.all = append(l.all, notedChange{at: at, key: k, from: uint32(from), to: uint32(len(l.ids))})
}

// appendTail appends the end of a tail's row.
func (l *changeList) appendTail(dst []byte, changes []notedChange, clock hlc.Timestamp) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(changes)))
	for i := range changes {
		c := &changes[i]
		dst = binary.AppendUvarint(dst, uint64(c.key.partition))
		dst = binary.AppendUvarint(dst, uint64(c.key.collection))
		dst = binary.AppendUvarint(dst, uint64(clock-c.at))
		dst = field.AppendBytes(dst, l.id(c))
	}
	return dst
}

// changes reads what appendTail has written.
func (r *tailReader) changes(clock hlc.Timestamp, fn func(countKey, hlc.Timestamp, []byte)) {
	for range r.Count(1+1+1+1, len(r.B)) {
		k := countKey{placement.PartitionID(r.Uvarint32()), placement.CollectionID(r.Uvarint32())}
		at := clock - hlc.Timestamp(r.Uvarint())
		if id := r.Bytes(api.MaxIDBytes); r.Err() == nil {
			fn(k, at, id)
		}
	}
}

func noChange(countKey, hlc.Timestamp, []byte) {}

// noteChange notes a version that the entry writes.
func (a *applier) noteChange(k countKey, id string, at hlc.Timestamp, late bool) {
	if a.level() < placement.Level2 || late && mutant.On(mutant.LateChangeUnnoted) {
		return
	}
	a.m.tail.changes.note(k, at, stringBytes(id))
}

// sealChanges writes the tail's changes to rows of their own. Those that the
// history does not reach back to are left out. Nothing of it is folded into the
// digest: it follows from the versions.
func (a *applier) sealChanges() error {
	l := &a.m.tail.changes
	slices.SortFunc(l.all, func(x, y notedChange) int {
		return cmp.Or(x.key.compare(y.key), cmp.Compare(x.at, y.at), bytes.Compare(l.id(&x), l.id(&y)))
	})
	for all := l.all; len(all) > 0; {
		k, n := all[0].key, 1
		for n < len(all) && all[n].key == k {
			n++
		}
		of := all[:n]
		all = all[n:]
		if a.view.isGone(k.collection) {
			continue
		}
		horizon := a.view.horizons.Get(k.collection)
		for len(of) > 0 && of[0].at <= horizon {
			of = of[1:]
		}
		for len(of) > 0 && of[0].at <= l.floor && !mutant.On(mutant.LateChangeMisplaced) {
			n := 1
			for n < len(of) && of[n].at == of[0].at {
				n++
			}
			if err := a.setChanges(k, of[0].at-1, of[:n]); err != nil {
				return err
			}
			of = of[n:]
		}
		if len(of) == 0 {
			continue
		}
		if err := a.setChanges(k, l.floor, of); err != nil {
			return err
		}
	}
	return nil
}

// setChanges writes one row.
func (a *applier) setChanges(k countKey, after hlc.Timestamp, of []notedChange) error {
	a.m.sealedUpTo.Store(max(a.m.sealedUpTo.Load(), uint64(of[len(of)-1].at)))
	a.key = mvcc.AppendChangesKey(a.key[:0], a.m.group, k.partition, k.collection, of[len(of)-1].at, after, a.meta.applied)
	a.row = binary.AppendUvarint(append(a.row[:0], changesFormat), uint64(len(of)))
	for i := range of {
		c := &of[i]
		a.row = binary.AppendUvarint(a.row, uint64(c.at-after))
		a.row = field.AppendBytes(a.row, a.m.tail.changes.id(c))
		after = c.at
	}
	return a.writer().Set(a.key, a.row)
}

// forgetChanges removes the rows of a collection's changes up to a time, in the
// partitions that have some: those with versions. Up to from they are gone already.
func (a *applier) forgetChanges(c placement.CollectionID, from, to hlc.Timestamp) error {
	if a.level() < placement.Level2 {
		return nil
	}
	for _, p := range a.occupied(c) {
		if mutant.On(mutant.ChangesCutEarly) {
			to = a.meta.clock
		}
		start, end := mvcc.ChangesSpan(a.m.group, p, c, from, to)
		if err := a.deleteStored(start, end); err != nil {
			return err
		}
	}
	return nil
}

// eachChange goes over a row of sealed changes. IDs are parts of it.
func eachChange(k *mvcc.ChangesKey, row []byte, fn func(at hlc.Timestamp, id []byte)) error {
	if len(row) > 0 && row[0] > changesFormat {
		return fmt.Errorf("fsm: changes of format %d: %w", row[0], ErrNewer)
	}
	if len(row) == 0 || row[0] != changesFormat {
		return fmt.Errorf("fsm: changes of %d bytes: %w", len(row), ErrDamaged)
	}
	r := field.Reader{B: row[1:]}
	at := k.After
	for range r.Count(1+1, len(r.B)) {
		since := hlc.Timestamp(r.Uvarint())
		id := r.Bytes(api.MaxIDBytes)
		if at > k.Last || since > k.Last-at {
			r.Fail(errors.New("a change beyond the last one"))
		}
		if at += since; r.Err() == nil {
			fn(at, id)
		}
	}
	if at != k.Last {
		r.Fail(errors.New("the last change is missing"))
	}
	if err := r.End(); err != nil {
		return fmt.Errorf("fsm: changes of %d bytes: %w", len(row), err)
	}
	return nil
}

// ChangePosition is a place in the order of changes. Changes are ordered by their
// time; those of one transaction, and those of different groups at one time, by
// partition, collection and ID.
type ChangePosition struct {
	Time       hlc.Timestamp
	Partition  placement.PartitionID
	Collection placement.CollectionID
	ID         string
}

// AfterChanges is the position behind all changes of a time.
func AfterChanges(t hlc.Timestamp) ChangePosition {
	return ChangePosition{Time: t, Partition: StatePartition}
}

// Whole says that a position is behind all changes of its time.
func (p *ChangePosition) Whole() bool { return p.Partition == StatePartition }

// Compare orders positions.
func (p *ChangePosition) Compare(o *ChangePosition) int {
	return cmp.Or(cmp.Compare(p.Time, o.Time), cmp.Compare(p.Partition, o.Partition), cmp.Compare(p.Collection, o.Collection), cmp.Compare(p.ID, o.ID))
}

// ChangesQuery asks for changes in order.
type ChangesQuery struct {
	// Partitions to look in; nil: all that the group owns.
	Partitions []placement.PartitionID
	Epoch      placement.Epoch        // the map that the request was routed by; 0: not checked
	Collection placement.CollectionID // 0: all, but for unique index entries
	// Of, if it is not nil, are the collections that are asked for, in order.
	Of       []placement.CollectionID
	From     ChangePosition // only what comes behind it
	To       hlc.Timestamp  // and not later than this
	Limit    int            // changes; 0: 4096
	MaxBytes int            // of IDs and bodies, those before included; a single change may have more; 0: 4 MiB
	NoBody   bool
	Before   bool // also the documents as they were before
	// Admit is called with the size of a document before it is copied. An error ends the read. It may be nil.
	Admit func(bytes int) error
}

func (q *ChangesQuery) copyOf(body []byte) ([]byte, error) {
	if q.Admit != nil {
		if err := q.Admit(len(body)); err != nil {
			return nil, err
		}
	}
	return bytes.Clone(body), nil
}

// asks says whether a collection's changes are asked for.
func (q *ChangesQuery) asks(c placement.CollectionID) bool {
	if q.Of != nil {
		_, found := slices.BinarySearch(q.Of, c)
		return found
	}
	return c == q.Collection || q.Collection == 0 && !unique.IsEntries(c)
}

// end is where the changes that are asked for end: never before they begin.
func (q *ChangesQuery) end() ChangePosition {
	end := AfterChanges(q.To)
	if end.Compare(&q.From) < 0 {
		return q.From
	}
	return end
}

// Bounds of one answer.
const (
	defaultChanges     = 4096
	defaultChangeBytes = 4 << 20
)

// Change is a version of a document with its place in the order.
type Change struct {
	ChangePosition
	Document api.Document // a deletion has no body
	// Before is the version that this one replaced, if it was asked for. Without a
	// version there was no document. An erased one has no body.
	Before api.Document
	// Provenance is zero for a version that was written below cluster level 4.
	Provenance txn.Provenance
}

// ChangesPage is a part of the order without a gap: all changes behind From up to
// Until, Until included. Who reads on asks from there, and compares.
type ChangesPage struct {
	From, Until ChangePosition
	Changes     []Change
	More        bool // there may be some behind Until
	Rows        uint64
}

// Changes reads the versions of a span of time in their order, as they are applied
// here. That nothing more can come at or below q.To is for the caller to make sure
// (package shardgroup). It refuses with CodeHistoryExpired if some changes behind
// From are not known any more, or were never noted.
func (m *Machine) Changes(q *ChangesQuery) (page *ChangesPage, err error) {
	r, applied, err := m.changeReader()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	v := m.view.Load() // after the reader: horizons rise before rows go
	partitions, err := m.partitions(&Range{Partitions: q.Partitions, Epoch: q.Epoch})
	if err != nil {
		return nil, err
	}
	if err := m.unbroken(v, q, partitions); err != nil {
		return nil, err
	}
	found, cut, err := m.positions(r, v, q, partitions, applied)
	if err != nil {
		return nil, err
	}
	page = &ChangesPage{From: q.From, Until: q.end()}
	most := cmp.Or(q.MaxBytes, defaultChangeBytes)
	size := 0
	var key []byte
	for i := range found {
		at := &found[i]
		if isErased(at.ID) {
			if mutant.On(mutant.EraseUnannounced) {
				continue
			}
			return nil, refuse(api.CodeHistoryExpired, fmt.Sprintf("the ID of a document that was deleted at %s has been erased", at.Time))
		}
		key = mvcc.AppendDocument(key[:0], m.group, at.Partition, at.Collection, at.ID)
		row, there, err := r.AtTime(key, at.Time)
		if err != nil {
			return nil, err
		}
		if !there || row.Updated != at.Time {
			return nil, fmt.Errorf("fsm: partition %d has no version of a document that changed at %s: %w", at.Partition, at.Time, ErrDamaged)
		}
		d := api.Document{ID: at.ID, Version: row.Version, CreatedAt: uint64(row.Created), UpdatedAt: uint64(row.Updated), Deleted: row.Deleted}
		if !q.NoBody && !row.Deleted {
			if d.Body, err = q.copyOf(row.Body); err != nil {
				return nil, err
			}
		}
		change := Change{ChangePosition: *at, Document: d}
		if change.Provenance, err = txn.DecodeProvenance(row.Provenance); err != nil {
			return nil, err
		}
		if q.Before {
			was, there, err := r.AtTime(key, at.Time-1)
			if err != nil {
				return nil, err
			}
			if there && !was.Deleted {
				change.Before = api.Document{ID: at.ID, Version: was.Version, CreatedAt: uint64(was.Created), UpdatedAt: uint64(was.Updated)}
				if !q.NoBody {
					if change.Before.Body, err = q.copyOf(was.Body); err != nil {
						return nil, err
					}
				}
			} else if !there && change.Provenance.Kind > txn.Inserted { // it was erased
				change.Before = api.Document{ID: at.ID, Version: row.Version - 1, CreatedAt: uint64(row.Created)}
			}
		}
		if size += len(d.ID) + len(d.Body) + len(change.Before.Body) + len(change.Provenance.Paths); i > 0 && size > most {
			found, cut = found[:i], true
			break
		}
		page.Changes = append(page.Changes, change)
	}
	if page.More = cut; cut && !mutant.On(mutant.ChangesCutUnsaid) {
		page.Until = found[len(found)-1]
	}
	page.Rows = r.Keys
	return page, nil
}

// changeReader returns a reader, and a log entry that it has. Later entries have no changes at a timestamp that
// was closed before the call.
func (m *Machine) changeReader() (r *mvcc.Reader, applied uint64, err error) {
	// Applied can lack the entry that has resolved a transaction whose locks the caller has seen released.
	m.mu.RLock()
	applied = m.meta.applied
	m.mu.RUnlock()
	r, err = m.reader()
	return r, applied, err
}

// positions are those of the first changes that are asked for, in order; cut says that there are more.
// applied is an entry that r has, and after which no such change can come.
func (m *Machine) positions(r *mvcc.Reader, v *view, q *ChangesQuery, partitions []placement.PartitionID, applied uint64) (found []ChangePosition, cut bool, err error) {
	c := changeCollector{q: q, view: v, limit: cmp.Or(q.Limit, defaultChanges), to: AfterChanges(q.To)}
	// A reader near the present needs only the tail, and saves a seek in every partition. Moves bring sealed rows too.
	if q.From.Time <= max(hlc.Timestamp(m.sealedUpTo.Load()), m.view.Load().shifted) {
		for _, p := range partitions {
			if err := c.stored(r, m.group, p); err != nil {
				return nil, false, err
			}
		}
	}
	if !mutant.On(mutant.ChangesTailUnread) {
		if err := c.tail(r, m.group, partitions, applied); err != nil {
			return nil, false, err
		}
	}
	found, cut = c.first()
	return found, cut, nil
}

// unbroken refuses a query whose changes are not all known.
func (m *Machine) unbroken(v *view, q *ChangesQuery, of []placement.PartitionID) error {
	if err := m.Err(); err != nil {
		return refuse(api.CodeInternal, "the replica is halted")
	}
	switch {
	case q.Collection != 0 && v.isGone(q.Collection):
		return refuse(api.CodeCollectionNotFound, "the collection was dropped")
	case len(of) == 0: // nothing could be missing, also in a new group, which knows no history
		return nil
	case v.level < placement.Level2:
		return refuse(api.CodeHistoryExpired, "the cluster's level has no order of changes yet (it rises when all nodes run this version)")
	case behind(v.ordered, &q.From) && !mutant.On(mutant.ChangesUnbegun):
		return refuse(api.CodeHistoryExpired, fmt.Sprintf("the order of changes begins at %s", v.ordered))
	case mutant.On(mutant.ChangesGapUnseen):
		return nil
	}
	for c, at := range v.horizons.All() {
		if behind(at, &q.From) && q.asks(c) {
			return refuse(api.CodeHistoryExpired, fmt.Sprintf("changes before %s are past the retention window", at))
		}
	}
	return nil
}

// behind says that there may have been changes up to a time that come after a
// position.
func behind(t hlc.Timestamp, from *ChangePosition) bool {
	last := AfterChanges(t)
	return t != 0 && last.Compare(from) > 0
}

// changeCollector keeps the first changes of those that it is shown.
type changeCollector struct {
	q     *ChangesQuery
	view  *view
	limit int
	to    ChangePosition // nothing behind it is of interest
	found []ChangePosition
	cut   bool // something was left out
}

// wants says whether a collection's changes are asked for. Those of a dropped one may
// still be in the tail.
func (c *changeCollector) wants(k placement.CollectionID) bool {
	if c.view.isGone(k) && !mutant.On(mutant.ChangesOutlive) {
		return false
	}
	return c.q.asks(k)
}

func (c *changeCollector) see(k countKey, at hlc.Timestamp, id []byte) {
	if at < c.q.From.Time || at > c.to.Time || len(id) == 0 { // an erased version has no ID
		return
	}
	p := ChangePosition{at, k.partition, k.collection, string(id)}
	if p.Compare(&c.q.From) <= 0 || at == c.q.From.Time && mutant.On(mutant.ChangesTimeCut) || p.Compare(&c.to) > 0 {
		return
	}
	if c.found = append(c.found, p); len(c.found) >= 2*c.limit+64 {
		c.trim()
	}
}

// trim sorts, and lets go of what is too much.
func (c *changeCollector) trim() {
	slices.SortFunc(c.found, func(a, b ChangePosition) int { return a.Compare(&b) })
	c.found = slices.Compact(c.found) // see recentTail
	if len(c.found) > c.limit {
		clear(c.found[c.limit:])
		c.found, c.cut = c.found[:c.limit], true
		c.to = c.found[c.limit-1]
	}
}

func (c *changeCollector) first() (found []ChangePosition, cut bool) {
	c.trim()
	return c.found, c.cut
}

// stored looks at the sealed changes of a partition.
func (c *changeCollector) stored(r *mvcc.Reader, g placement.GroupID, p placement.PartitionID) error {
	for next := c.q.Collection; ; next++ {
		if of := c.q.Of; of != nil && c.q.Collection == 0 { // there may be many others
			i, _ := slices.BinarySearch(of, next)
			if i == len(of) {
				return nil
			}
			next = of[i]
		}
		start, _ := mvcc.ChangesSpan(g, p, next, c.q.From.Time, hlc.Max)
		first, err := r.First(start)
		if err != nil || first == nil || mvcc.Kind(first[groupBytes]) != mvcc.KindChanges {
			return err
		}
		k, err := mvcc.DecodeChangesKey(first)
		if err != nil {
			return err
		}
		if k.Partition != p || c.q.Collection != 0 && k.Collection != c.q.Collection {
			return nil
		}
		if next = k.Collection; c.wants(next) {
			if err := c.collection(r, g, countKey{p, next}); err != nil {
				return err
			}
		}
		if c.q.Collection != 0 || next == 1<<32-1 {
			return nil
		}
	}
}

// collection looks at the rows of one collection. A row that passes the end of
// what is of interest is the last one to look at, unless it is of a late change:
// those lie between the others.
func (c *changeCollector) collection(r *mvcc.Reader, g placement.GroupID, of countKey) error {
	start, end := mvcc.ChangesSpan(g, of.partition, of.collection, c.q.From.Time, hlc.Max)
	return r.EachLazy(start, end, func(key []byte, value func() ([]byte, error)) (more bool, err error) {
		k, err := mvcc.DecodeChangesKey(key)
		if err != nil {
			return false, err
		}
		late := k.After+1 == k.Last && !mutant.On(mutant.ChangesLateEnds)
		if k.After < c.to.Time {
			row, err := value()
			if err == nil {
				err = eachChange(&k, row, func(at hlc.Timestamp, id []byte) { c.see(of, at, id) })
			}
			if err != nil {
				return false, err
			}
		}
		return late || k.Last <= c.to.Time, nil
	})
}

// recentTail returns the rows up to an entry that can have changes from a time on, unless they are many. So a
// reader that keeps up does not read the whole ring. Later entries have no changes at a closed timestamp, but one
// of them may have sealed these rows, and the reader then finds their changes twice.
func recentTail(r *mvcc.Reader, g placement.GroupID, applied uint64, from hlc.Timestamp) (rows []tailRow, ok bool, err error) {
	const most = 64
	var key []byte
	for index := applied; len(rows) < most; {
		key = mvcc.AppendTailKey(key[:0], g, index)
		value, found, err := r.Get(key)
		if err != nil || !found {
			return nil, false, err
		}
		var t tailRow
		if err := t.decode(value); err != nil || t.applied != index { // a later entry has taken the slot
			return nil, false, err
		}
		if t.clock < from || t.sealed == index {
			return rows, true, nil
		}
		t.rest = bytes.Clone(t.rest)
		rows, index = append(rows, t), t.before
	}
	return nil, false, nil
}

// tail looks at the changes that are not sealed yet.
func (c *changeCollector) tail(r *mvcc.Reader, g placement.GroupID, partitions []placement.PartitionID, applied uint64) error {
	rows, ok, err := recentTail(r, g, applied, c.q.From.Time)
	if err == nil && !ok {
		_, _, rows, err = readTail(r, g)
	}
	if err != nil {
		return err
	}
	for i := range rows {
		err := rows[i].each(func(countKey, counts) {}, func(requestKey, []byte) error { return nil }, func(txnRow, []byte) error { return nil }, func(k countKey, at hlc.Timestamp, id []byte) {
			if c.wants(k.collection) {
				if _, in := slices.BinarySearch(partitions, k.partition); in {
					c.see(k, at, id)
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
