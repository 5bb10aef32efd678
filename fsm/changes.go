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

// From cluster level 2 on, a metadata row ends with the changes of its entry. ago is the row's clock minus the
// change's timestamp:
//
//	| n uvarint | that many: partition, collection, ago uvarint | length uvarint | ID |
//
// A checkpoint writes one row for each partition and collection that has changed:
//
//	key    group | 12 | partition, collection u32 | last, after u64 | index u64
//	value  | format u8 = 1 | n uvarint | that many: since uvarint | length uvarint | ID |
//
// The changes are ordered by timestamp and ID. since is the distance from the preceding change, or from after for the
// first one. See changeList for the protocol.
const (
	changesFormat = 1
	// checkpointChanges is the number of changes that triggers a checkpoint at the end of the entry.
	checkpointChanges = 8192
)

// changeList holds the part of the change log that is not checkpointed yet, in the order of the Raft log.
//
// Change streams and backups need the versions of a time span in timestamp order. But documents are stored by key,
// and a transaction may be resolved after writes with later timestamps. So from cluster level 2 on, Apply maintains a
// change log:
//  1. applier.install adds the key and the timestamp of each version to this list, and to the entry's metadata row.
//  2. A checkpoint sorts the list, and writes one row for each partition and collection. The row covers (after,
//     last], where after is the clock at the previous checkpoint. So the spans of these rows do not overlap.
//  3. A change at or below the previous checkpoint's clock is late. It gets a separate row with the span (at-1, at],
//     which sorts between the others.
//  4. Machine.Changes merges the rows and the entry metadata in the order of ChangePosition, and looks up each
//     version.
//  5. A row is deleted when the history horizon passes it.
//
// For example:
//
//	checkpoint 1    checkpoint 2    checkpoint 3
//	──────┼───────────────┼───────────────┼──────► time
//	      (     row 1     ](     row 2    ]
//	    ▲ a transaction that was prepared before checkpoint 1, and resolved after it
//
// Invariants:
//   - Every version after both view.changeLogStart and its collection's horizon has exactly one change. A
//     ConsistencyCheck verifies this.
//   - The order is final only up to a closed timestamp, once the transactions that commit at or below it are
//     resolved. The caller of Machine.Changes must ensure both.
//   - A reader never skips changes silently: it gets api.CodeHistoryExpired if they are no longer known.
type changeList struct {
	all   []notedChange
	ids   []byte        // their IDs, concatenated
	floor hlc.Timestamp // the clock at the last checkpoint
}

// notedChange is one change. It has no pointers, so Go's garbage collector does not scan the list.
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

// appendEncoded appends the changes section of a metadata row.
func (l *changeList) appendEncoded(dst []byte, changes []notedChange, clock hlc.Timestamp) []byte {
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

// changes reads what changeList.appendEncoded has written.
func (r *metadataReader) changes(clock hlc.Timestamp, fn func(countKey, hlc.Timestamp, []byte)) {
	for range r.Count(1+1+1+1, len(r.B)) {
		k := countKey{placement.PartitionID(r.Uvarint32()), placement.CollectionID(r.Uvarint32())}
		at := clock - hlc.Timestamp(r.Uvarint())
		if id := r.Bytes(api.MaxIDBytes); r.Err() == nil {
			fn(k, at, id)
		}
	}
}

func noChange(countKey, hlc.Timestamp, []byte) {}

// noteChange adds a version that the entry writes to the change log.
func (a *applier) noteChange(k countKey, id string, at hlc.Timestamp, late bool) {
	if a.level() < placement.Level2 || late && mutant.On(mutant.LateChangeUnnoted) {
		return
	}
	a.m.metadata.changes.note(k, at, stringBytes(id))
}

// checkpointChanges writes the accumulated changes to per-partition rows. It omits those at or below the history
// horizon. It does not change the digest, because the change log is derived from the versions.
func (a *applier) checkpointChanges() error {
	l := &a.m.metadata.changes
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
		if a.view.isPurged(k.collection) {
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
	a.m.checkpointedUpTo.Store(max(a.m.checkpointedUpTo.Load(), uint64(of[len(of)-1].at)))
	a.key = mvcc.AppendChangesKey(a.key[:0], a.m.group, k.partition, k.collection, of[len(of)-1].at, after, a.meta.applied)
	a.row = binary.AppendUvarint(append(a.row[:0], changesFormat), uint64(len(of)))
	for i := range of {
		c := &of[i]
		a.row = binary.AppendUvarint(a.row, uint64(c.at-after))
		a.row = field.AppendBytes(a.row, a.m.metadata.changes.id(c))
		after = c.at
	}
	return a.writer().Set(a.key, a.row)
}

// deleteChanges deletes a collection's change rows up to the timestamp to, in the partitions that have versions. The
// rows up to from are already deleted.
func (a *applier) deleteChanges(c placement.CollectionID, from, to hlc.Timestamp) error {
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

// eachChange visits a row of checkpointed changes. The IDs alias the row.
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

// ChangePosition is a position in the change log. Changes are ordered by timestamp. Changes with the same timestamp,
// from one transaction or from different groups, are ordered by partition, collection and ID.
type ChangePosition struct {
	Time       hlc.Timestamp
	Partition  placement.PartitionID
	Collection placement.CollectionID
	ID         string
}

// AfterChanges returns the position after all changes at a timestamp.
func AfterChanges(t hlc.Timestamp) ChangePosition {
	return ChangePosition{Time: t, Partition: StatePartition}
}

// Whole reports whether the position is after all changes at its timestamp.
func (p *ChangePosition) Whole() bool { return p.Partition == StatePartition }

// Compare orders positions.
func (p *ChangePosition) Compare(o *ChangePosition) int {
	return cmp.Or(cmp.Compare(p.Time, o.Time), cmp.Compare(p.Partition, o.Partition), cmp.Compare(p.Collection, o.Collection), cmp.Compare(p.ID, o.ID))
}

// ChangesQuery selects a part of the change log.
type ChangesQuery struct {
	// Partitions to read; nil: all that the group owns.
	Partitions []placement.PartitionID
	Epoch      placement.Epoch        // the map that the request was routed by; 0: not checked
	Collection placement.CollectionID // 0: all except unique index entries
	// Of, if it is not nil, lists the collections to read, in ascending order.
	Of       []placement.CollectionID
	From     ChangePosition // exclusive
	To       hlc.Timestamp  // inclusive
	Limit    int            // changes; 0: 4096
	MaxBytes int            // of IDs and bodies, including pre-images; one change may exceed it; 0: 4 MiB
	NoBody   bool
	Before   bool // also return pre-images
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

// includes reports whether the query selects a collection.
func (q *ChangesQuery) includes(c placement.CollectionID) bool {
	if q.Of != nil {
		_, found := slices.BinarySearch(q.Of, c)
		return found
	}
	return c == q.Collection || q.Collection == 0 && !unique.IsEntries(c)
}

// end returns the position at which the query ends, which is never before From.
func (q *ChangesQuery) end() ChangePosition {
	end := AfterChanges(q.To)
	if end.Compare(&q.From) < 0 {
		return q.From
	}
	return end
}

// Default limits of one page.
const (
	defaultChanges     = 4096
	defaultChangeBytes = 4 << 20
)

// Change is a version of a document with its position in the change log.
type Change struct {
	ChangePosition
	Document api.Document // a deletion has no body
	// Before is the pre-image, if the query requested it. Its Version is 0 if the document did not exist. An erased
	// pre-image has no body.
	Before api.Document
	// Provenance is zero for a version that was written below cluster level 4.
	Provenance txn.Provenance
}

// ChangesPage has all changes in (From, Until], without a gap. A reader continues from Until, and can compare the
// next page's From with it to detect a gap.
type ChangesPage struct {
	From, Until ChangePosition
	Changes     []Change
	More        bool // there may be more changes after Until
	Rows        uint64
}

// Changes returns a page of the change log, from this replica's applied state. The caller (package shardgroup) must
// ensure that no further change can appear at or below q.To. It returns CodeHistoryExpired if some changes after
// q.From have expired, or were never logged.
func (m *Machine) Changes(q *ChangesQuery) (page *ChangesPage, err error) {
	r, applied, err := m.changeReader()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	v := m.view.Load() // after the reader: horizons rise before rows are deleted
	partitions, err := m.partitions(&Range{Partitions: q.Partitions, Epoch: q.Epoch})
	if err != nil {
		return nil, err
	}
	if err := m.checkComplete(v, q, partitions); err != nil {
		return nil, err
	}
	found, truncated, err := m.positions(r, v, q, partitions, applied)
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
			return nil, newError(api.CodeHistoryExpired, fmt.Sprintf("the ID of a document that was deleted at %s has been erased", at.Time))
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
			found, truncated = found[:i], true
			break
		}
		page.Changes = append(page.Changes, change)
	}
	if page.More = truncated; truncated && !mutant.On(mutant.ChangesCutUnsaid) {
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

// positions returns the positions of the first changes that match a query, in order. truncated reports that there are
// more. applied is an entry that r includes, and after which no matching change can appear.
func (m *Machine) positions(r *mvcc.Reader, v *view, q *ChangesQuery, partitions []placement.PartitionID, applied uint64) (found []ChangePosition, truncated bool, err error) {
	c := changeCollector{q: q, view: v, limit: cmp.Or(q.Limit, defaultChanges), to: AfterChanges(q.To)}
	// A reader near the present needs only the entry metadata, which saves a seek in every partition. Moves also
	// bring checkpointed rows.
	if q.From.Time <= max(hlc.Timestamp(m.checkpointedUpTo.Load()), m.view.Load().ownershipChanged) {
		for _, p := range partitions {
			if err := c.stored(r, m.group, p); err != nil {
				return nil, false, err
			}
		}
	}
	if !mutant.On(mutant.ChangesTailUnread) {
		if err := c.pending(r, m.group, partitions, applied); err != nil {
			return nil, false, err
		}
	}
	found, truncated = c.first()
	return found, truncated, nil
}

// checkComplete returns an error unless the change log has all changes that a query selects.
func (m *Machine) checkComplete(v *view, q *ChangesQuery, of []placement.PartitionID) error {
	if err := m.Err(); err != nil {
		return newError(api.CodeInternal, "the replica is halted")
	}
	switch {
	case q.Collection != 0 && v.isPurged(q.Collection):
		return newError(api.CodeCollectionNotFound, "the collection was dropped")
	case len(of) == 0: // nothing can be missing, even in a new group without history
		return nil
	case v.level < placement.Level2:
		return newError(api.CodeHistoryExpired, "the cluster's level has no order of changes yet (it rises when all nodes run this version)")
	case hasChangesAfter(v.changeLogStart, &q.From) && !mutant.On(mutant.ChangesUnbegun):
		return newError(api.CodeHistoryExpired, fmt.Sprintf("the order of changes begins at %s", v.changeLogStart))
	case mutant.On(mutant.ChangesGapUnseen):
		return nil
	}
	for c, at := range v.horizons.All() {
		if hasChangesAfter(at, &q.From) && q.includes(c) {
			return newError(api.CodeHistoryExpired, fmt.Sprintf("changes before %s are past the retention window", at))
		}
	}
	return nil
}

// hasChangesAfter reports whether a change at or before the timestamp t can sort after a position.
func hasChangesAfter(t hlc.Timestamp, from *ChangePosition) bool {
	last := AfterChanges(t)
	return t != 0 && last.Compare(from) > 0
}

// changeCollector keeps the first limit changes of those that are added, in any order.
type changeCollector struct {
	q         *ChangesQuery
	view      *view
	limit     int
	to        ChangePosition // later changes are not needed
	found     []ChangePosition
	truncated bool // changes were omitted
}

// wants reports whether the query selects a collection. The changes of a purged collection may still be in the entry
// metadata, and are skipped.
func (c *changeCollector) wants(k placement.CollectionID) bool {
	if c.view.isPurged(k) && !mutant.On(mutant.ChangesOutlive) {
		return false
	}
	return c.q.includes(k)
}

func (c *changeCollector) add(k countKey, at hlc.Timestamp, id []byte) {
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

// trim sorts the changes, and discards those beyond the limit.
func (c *changeCollector) trim() {
	slices.SortFunc(c.found, func(a, b ChangePosition) int { return a.Compare(&b) })
	c.found = slices.Compact(c.found) // see recentMetadata
	if len(c.found) > c.limit {
		clear(c.found[c.limit:])
		c.found, c.truncated = c.found[:c.limit], true
		c.to = c.found[c.limit-1]
	}
}

func (c *changeCollector) first() (found []ChangePosition, truncated bool) {
	c.trim()
	return c.found, c.truncated
}

// stored collects the checkpointed changes of a partition.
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

// collection collects the checkpointed changes of one collection. It stops after the first row that ends after c.to,
// unless that is the row of a late change, which sorts between the others.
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
				err = eachChange(&k, row, func(at hlc.Timestamp, id []byte) { c.add(of, at, id) })
			}
			if err != nil {
				return false, err
			}
		}
		return late || k.Last <= c.to.Time, nil
	})
}

// recentMetadata returns the metadata rows up to an entry that can have changes from a timestamp on, unless they are
// many. So a reader that keeps up does not read the whole ring. Later entries have no changes at a closed timestamp,
// but one of them may have checkpointed these rows, and the reader then finds their changes twice.
func recentMetadata(r *mvcc.Reader, g placement.GroupID, applied uint64, from hlc.Timestamp) (rows []metadataRow, ok bool, err error) {
	const most = 64
	var key []byte
	for index := applied; len(rows) < most; {
		key = mvcc.AppendMetadataKey(key[:0], g, index)
		value, found, err := r.Get(key)
		if err != nil || !found {
			return nil, false, err
		}
		var t metadataRow
		if err := t.decode(value); err != nil || t.applied != index { // a later entry has taken the slot
			return nil, false, err
		}
		if t.clock < from || t.lastCheckpoint == index {
			return rows, true, nil
		}
		t.rest = bytes.Clone(t.rest)
		rows, index = append(rows, t), t.before
	}
	return nil, false, nil
}

// pending collects the changes that are not checkpointed yet.
func (c *changeCollector) pending(r *mvcc.Reader, g placement.GroupID, partitions []placement.PartitionID, applied uint64) error {
	rows, ok, err := recentMetadata(r, g, applied, c.q.From.Time)
	if err == nil && !ok {
		_, _, rows, err = readMetadata(r, g)
	}
	if err != nil {
		return err
	}
	for i := range rows {
		err := rows[i].each(func(countKey, counts) {}, func(requestKey, []byte) error { return nil }, func(txnRow, []byte) error { return nil }, func(k countKey, at hlc.Timestamp, id []byte) {
			if c.wants(k.collection) {
				if _, in := slices.BinarySearch(partitions, k.partition); in {
					c.add(k, at, id)
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
