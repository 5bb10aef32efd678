package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// MovePhase is the phase of a partition's move in one of the two groups.
type MovePhase uint8

// The values are stored on disk.
const (
	MoveOver      MovePhase = 0 // no move is in progress; only the last move's number is kept
	MoveImporting MovePhase = 1 // rows are arriving, and are not served
	MoveArrived   MovePhase = 2 // the import is complete
	MoveFenced    MovePhase = 3 // the group no longer owns the partition, but has its rows
	MoveRemoving  MovePhase = 4 // the rows are being removed
)

// partitionMove is a group's record of a partition's last move. Its row:
//
//	| format u8 = 1 | phase, number, group, since, seq, sum, at u64 | from level 3 on: ownershipChanged u64 |
type partitionMove struct {
	phase  MovePhase
	number uint64
	group  placement.GroupID // the other group; after the move, the new owner if the partition left
	since  placement.Epoch   // MoveFenced: the epoch from which the group owned it
	seq    uint64            // of the last MoveRows
	sum    uint64
	at     hlc.Timestamp // the newest imported version; later, the group clock at the change of ownership
	// ownershipChanged is the group clock when the partition last arrived or left. It is kept during a new import.
	ownershipChanged hlc.Timestamp
}

func (s *partitionMove) append(dst []byte, level placement.Level) []byte {
	dst = appendSmall(dst, uint64(s.phase), s.number, uint64(s.group), uint64(s.since), s.seq, s.sum, uint64(s.at))
	if level >= placement.Level3 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(s.ownershipChanged))
	}
	return dst
}

func (s *partitionMove) decode(row []byte) error {
	var phase, group uint64
	fields := []*uint64{&phase, &s.number, &group, (*uint64)(&s.since), &s.seq, &s.sum, (*uint64)(&s.at), (*uint64)(&s.ownershipChanged)}
	before3 := len(row) == 1+8*(len(fields)-1)
	if before3 {
		fields = fields[:len(fields)-1]
	}
	err := decodeSmall("partition move", row, fields...)
	if err == nil && phase > uint64(MoveRemoving) {
		return fmt.Errorf("fsm: a partition's move in phase %d: %w", phase, ErrNewer)
	}
	s.phase, s.group = MovePhase(phase), placement.GroupID(group)
	if before3 {
		s.noteOwnershipChange()
	}
	return err
}

// noteOwnershipChange advances ownershipChanged to at, except during an import.
func (s *partitionMove) noteOwnershipChange() {
	if s.phase != MoveImporting && s.phase != MoveArrived {
		s.ownershipChanged = max(s.ownershipChanged, s.at)
	}
}

// move runs one step. A rejected step changes nothing. CodeUnavailable means that it may succeed later, and
// CodeStaleEpoch that it never will.
func (a *applier) move(at hlc.Timestamp, m *Move, r *Result) error {
	code, detail, err := api.CodeOK, "", error(nil)
	if a.level() < placement.Level2 {
		code, detail = api.CodeUnavailable, "the cluster's level has no moves of partitions yet"
	} else {
		switch {
		case m.Begin != nil:
			code, detail, err = a.moveBegin(m)
		case m.Fence != nil:
			code, detail, err = a.moveFence(at, m)
		case m.Finish != nil:
			code, detail, err = a.moveFinish(m)
		case m.Activate != nil:
			code, detail, err = a.moveActivate(m)
		case m.Unfence != nil:
			code, detail, err = a.moveUnfence(m)
		case m.Discard != nil:
			code, detail, err = a.moveDiscard(m)
		}
	}
	if code != api.CodeOK {
		r.Wire.Error, r.Detail = &api.Error{Code: code, Epoch: uint64(a.meta.epoch)}, detail
	}
	a.fold(opResult, nil, uint64(code))
	return err
}

const overDetail = "that move of the partition is over"

// empty reports whether the group owns no partition, and has none that is fenced or fully imported.
func (v *view) empty() bool {
	for _, s := range v.moves {
		if s.phase == MoveArrived || s.phase == MoveFenced {
			return false
		}
	}
	return len(v.partitions) == 0
}

// resident returns, in order, the partitions whose rows may stay in this group: those that it owns, imports or has
// fenced.
func (v *view) resident() []placement.PartitionID {
	all := v.partitions
	for p, s := range v.moves {
		if s.phase == MoveImporting || s.phase == MoveArrived || s.phase == MoveFenced {
			all = append(slices.Clip(all), p)
		}
	}
	if len(all) > len(v.partitions) {
		slices.Sort(all)
	}
	return all
}

// keepMove records a partition's last move in the view.
func (v *view) keepMove(p placement.PartitionID, s partitionMove) {
	v.moves[p] = s
	v.ownershipChanged = max(v.ownershipChanged, s.ownershipChanged)
}

// setMove stores the state of a partition's move.
func (a *applier) setMove(p placement.PartitionID, s partitionMove) error {
	if s.ownershipChanged = 0; a.level() >= placement.Level3 {
		s.ownershipChanged = a.view.moves[p].ownershipChanged
	}
	s.noteOwnershipChange()
	a.fork().keepMove(p, s)
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindMove, uint32(p))
	a.row = s.append(a.row[:0], a.level())
	return a.set(a.key, a.row)
}

func (a *applier) moveBegin(m *Move) (api.Code, string, error) {
	s := a.view.moves[m.Partition]
	switch {
	case a.meta.epoch == 0: // the group's first Own could still claim the partition
		return api.CodeUnavailable, "the group has not begun yet", nil
	case a.owns(m.Partition):
		return api.CodeStaleEpoch, "the group owns the partition already", nil
	case m.Number == s.number && s.phase == MoveImporting && s.seq == 0:
		return api.CodeOK, "", nil
	case m.Number <= s.number:
		return api.CodeStaleEpoch, overDetail, nil
	case s.phase != MoveOver:
		return api.CodeUnavailable, "an earlier move of the partition is not over yet", nil
	}
	return api.CodeOK, "", a.setMove(m.Partition, partitionMove{phase: MoveImporting, number: m.Number, group: m.Begin.From})
}

// moveRows runs a MoveRows. It reads the state before the entry.
func (a *applier) moveRows(m *Move, r *Result) error {
	s := a.view.moves[m.Partition]
	code, detail := api.CodeOK, ""
	switch {
	case s.phase != MoveImporting || s.number != m.Number:
		code, detail = api.CodeStaleEpoch, overDetail
	case m.Rows.Seq <= s.seq: // a duplicate
	case m.Rows.Seq != s.seq+1 || a.imported:
		code, detail = api.CodeUnavailable, fmt.Sprintf("rows %d of the partition come before rows %d", s.seq+1, m.Rows.Seq)
	default:
		a.imported = true
		newest, err := a.storeRows(m.Partition, m.Rows.Rows)
		if err != nil {
			return err
		}
		s.at = max(s.at, newest)
		s.seq, s.sum = m.Rows.Seq, MoveSum(s.sum, m.Rows.Rows)
		if err := a.setMove(m.Partition, s); err != nil {
			return err
		}
	}
	if code != api.CodeOK {
		r.Wire.Error, r.Detail = &api.Error{Code: code}, detail
	}
	a.fold(opResult, nil, uint64(code))
	return nil
}

// storeRows applies the row changes that the source has sent, and updates the indexes. The versions of a document
// arrive oldest first. It returns the timestamp of the newest version.
func (a *applier) storeRows(p placement.PartitionID, rows []byte) (newest hlc.Timestamp, err error) {
	var last []byte // key of the previous version's document
	var before mvcc.Row
	own := func(rest []byte) ([]byte, error) {
		if of, ok := mvcc.PartitionOf(rest); !ok || of != p {
			return nil, fmt.Errorf("a row of partition %d has the key %x: %w", p, rest, ErrDamaged)
		}
		return append(binary.BigEndian.AppendUint32(nil, uint32(a.m.group)), rest...), nil
	}
	err = eachMoveRow(rows, func(r *moveRow) error {
		key, err := own(r.key)
		if err != nil {
			return err
		}
		switch {
		case r.op == opDelete:
			return a.delete(key)
		case r.op == opDeleteRange:
			_, end := mvcc.PartitionSpan(a.m.group, mvcc.Kind(r.key[0]), p)
			to := append(binary.BigEndian.AppendUint32(nil, uint32(a.m.group)), r.value...)
			if bytes.Compare(to, end) > 0 {
				return fmt.Errorf("a range of partition %d ends at %x: %w", p, r.value, ErrDamaged)
			}
			return a.deleteRange(key, to)
		case mvcc.Kind(r.key[0]) != mvcc.KindDocument:
			return a.set(key, r.value)
		}
		k, err := mvcc.DecodeDocument(r.key)
		if err != nil {
			return err
		}
		newest = max(newest, k.Time)
		if set := a.view.indexes.Get(k.Collection); set != nil && !mutant.On(mutant.MoveIndexesUnkept) {
			next, err := mvcc.DecodeRow(r.value)
			if err != nil {
				return err
			}
			next.Updated = k.Time
			doc := key[:len(key)-8]
			if !bytes.Equal(doc, last) {
				reader, err := a.read()
				if err != nil {
					return err
				}
				last = append(last[:0], doc...)
				if before, _, err = reader.AtTime(doc, k.Time-1); err != nil {
					return err
				}
				before.Body = bytes.Clone(before.Body)
			}
			a.key = append(a.key[:0], doc...)
			was := prior{live: before.Version != 0 && !before.Deleted, body: before.Body, times: timesOf(&before)}
			if err := a.updateIndexes(set, countKey{p, k.Collection}, k.ID, &next, &was); err != nil {
				return err
			}
			before = next
		}
		return a.set(key, r.value)
	})
	return newest, err
}

// moveFence ends the ownership. It makes the entry a checkpoint, and removes the partition from memory.
func (a *applier) moveFence(at hlc.Timestamp, m *Move) (api.Code, string, error) {
	p, s := m.Partition, a.view.moves[m.Partition]
	switch {
	case m.Number == s.number && s.phase == MoveFenced:
		return api.CodeOK, "", nil
	case !a.owns(p) || m.Number <= s.number:
		return api.CodeStaleEpoch, overDetail, nil
	case a.m.txns.searching() && !mutant.On(mutant.MoveBesideSearch):
		return api.CodeUnavailable, "a transaction that has searched an index here is not decided", nil
	case slices.ContainsFunc(a.m.txns.ranged, func(h *preparedTxn) bool { return h.groupWide }) && !mutant.On(mutant.MoveBesideScan):
		return api.CodeUnavailable, "a transaction that has scanned a collection here is not decided", nil
	}
	// This timestamp is above all closed ones, and the target will write above it.
	if _, err := a.nextTimestamp(at); err != nil {
		return 0, "", err
	}
	since := a.view.since[p]
	if !mutant.On(mutant.MoveFenceServes) {
		a.fork().disown(p)
	}
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindOwned, uint32(p))
	err := errors.Join(a.delete(a.key), a.unloadPartition(p), a.setMove(p, partitionMove{phase: MoveFenced, number: m.Number, group: m.Fence.To, since: since, at: a.meta.clock}))
	a.forceCheckpoint, a.moved, a.fenced = true, true, true
	return api.CodeOK, "", err
}

// searching reports whether a prepared transaction has locked an index range. That lock covers the whole group, and
// could not protect a partition that has left.
func (t *lockTable) searching() bool {
	return slices.ContainsFunc(t.ranged, func(h *preparedTxn) bool {
		return slices.ContainsFunc(h.rec.Ranges, func(r txn.Range) bool { return r.Index != 0 })
	})
}

// disown removes a partition from the owned ones.
func (v *view) disown(p placement.PartitionID) {
	delete(v.since, p)
	if at, found := slices.BinarySearch(v.partitions, p); found {
		v.partitions = slices.Delete(v.partitions, at, at+1)
	}
}

// unloadPartition writes a partition's in-memory state to its rows, and removes it from memory. It does not change
// the digest, which already covers that state.
func (a *applier) unloadPartition(p placement.PartitionID) error {
	t := &a.m.metadata
	for k := range t.records {
		if k.partition != p {
			continue
		}
		if err := a.checkpointRecord(k); err != nil {
			return err
		}
		delete(t.records, k)
	}
	for k, h := range a.m.txns.prepared {
		if k.partition == p {
			a.change(lockChange{remove: h})
		}
	}
	for k := range a.m.txns.committed {
		if k.partition == p {
			a.change(lockChange{of: true, committed: k})
		}
	}
	maps.DeleteFunc(a.m.collectedVersions, func(k countKey, _ uint64) bool { return k.partition == p })
	forget := func(k countKey) error {
		if k.partition != p {
			return nil
		}
		if _, young := t.counts[k]; young {
			if err := a.checkpointCounts(k); err != nil {
				return err
			}
			delete(t.counts, k)
		}
		a.dirty[k] = counts{} // memory only
		return nil
	}
	for k := range t.counts {
		if err := forget(k); err != nil {
			return err
		}
	}
	for k := range a.m.counts {
		if err := forget(k); err != nil {
			return err
		}
	}
	return nil
}

// moveFinish verifies that all rows have arrived, and adopts the source's MoveState.
func (a *applier) moveFinish(m *Move) (api.Code, string, error) {
	s, f := a.view.moves[m.Partition], m.Finish
	switch {
	case m.Number == s.number && s.phase == MoveArrived:
		return api.CodeOK, "", nil
	case m.Number != s.number || s.phase != MoveImporting:
		return api.CodeStaleEpoch, overDetail, nil
	case s.seq != f.Seq || s.sum != f.Sum:
		return api.CodeUnavailable, fmt.Sprintf("the rows that have come, up to %d, are not those that were sent, up to %d", s.seq, f.Seq), nil
	}
	if no := a.view.moveBlocker(&f.State); no != "" {
		return api.CodeUnavailable, no, nil
	}
	if !mutant.On(mutant.MoveClockLeft) {
		a.raise(f.State.Clock)
	}
	a.meta.newestRequest = max(a.meta.newestRequest, f.State.NewestRequest)
	if !mutant.On(mutant.MoveRequestsUnseen) {
		a.m.requests.reset(a.meta.newestRequest) // the filter lacks the imported request IDs
	}
	if err := a.horizon(&Horizon{RequestIDs: f.State.Requests}); err != nil {
		return 0, "", err
	}
	if err := a.raiseHistory(f.State.History, a.level() < placement.Level4); err != nil { // see moveBlocker
		return 0, "", err
	}
	// A group without partitions adopts the start of the change log from the source.
	if f.State.Ordered > a.view.changeLogStart || a.view.empty() {
		v := a.fork()
		v.changeLogStart = f.State.Ordered
		a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindLevel)
		a.row = appendSmall(a.row[:0], uint64(v.level), uint64(v.changeLogStart))
		if err := a.set(a.key, a.row); err != nil {
			return 0, "", err
		}
	}
	for i := range f.State.Leases {
		l := f.State.Leases[i]
		l.Holder = LeaseHolder{} // a quota must not end it; its next renewal names the user again
		if _, known := a.view.leases[l.ID]; known || a.view.isDropped(l.ID.Collection) {
			continue
		}
		var ignored Result // if the lease table is full, the reader learns that at its next renewal
		if err := a.placeLease(a.meta.clock, &l, &ignored); err != nil {
			return 0, "", err
		}
	}
	// The catalog may have removed these collections before this group was created.
	for _, x := range f.State.Kept {
		if a.view.isDropped(x.Collection) {
			continue
		}
		v := a.fork()
		v.dropped.Set(x.Collection, struct{}{})
		v.retained[x.Collection] = x.At
		a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindDropped, uint32(x.Collection))
		a.row = appendSmall(a.row[:0], uint64(x.At))
		if err := a.set(a.key, a.row); err != nil {
			return 0, "", err
		}
	}
	s.phase = MoveArrived
	// The checkpoint makes the change log continue after the source's clock.
	a.forceCheckpoint, a.imported = true, true
	return api.CodeOK, "", a.setMove(m.Partition, s)
}

// moveBlocker returns why this group cannot accept a partition yet, or an empty string if it can.
//
// A lease on all collections may be older than the horizon of some of them, as when a change stream resumes. Its
// owner reads every partition, so one group's horizon already denies it that history. From level 4 on such a lease
// does not delay the move, and the later of the two horizons applies.
func (v *view) moveBlocker(s *MoveState) string {
	if v.level != s.Level {
		return fmt.Sprintf("the cluster level is %d there, and %d here", s.Level, v.level)
	}
	for _, x := range s.Indexes {
		if set := v.indexes.Get(x.Collection); !v.isDropped(x.Collection) && (set == nil || set.at < x.At) {
			return fmt.Sprintf("the group has not heard of the indexes of collection %d yet", x.Collection)
		}
	}
	before4 := v.level < placement.Level4
	for _, h := range s.History {
		for id, l := range v.leases {
			if (id.Collection == h.Collection || id.Collection == 0 && before4) && l.Ended == LeaseLive && l.At < h.At {
				return fmt.Sprintf("%s holds history that the partition has not any more", l.Owner)
			}
		}
	}
	for i := range s.Leases {
		l := &s.Leases[i]
		for c, at := range v.horizons.All() {
			// The horizons of a group without partitions have denied nothing so far.
			if (c == l.ID.Collection || l.ID.Collection == 0 && (before4 || len(v.partitions) == 0)) && l.At < at {
				return fmt.Sprintf("%s holds history that the group has not any more", l.Owner)
			}
		}
	}
	return ""
}

func (a *applier) moveActivate(m *Move) (api.Code, string, error) {
	s := a.view.moves[m.Partition]
	switch {
	case m.Number == s.number && a.owns(m.Partition):
		return api.CodeOK, "", nil
	case m.Number != s.number || s.phase != MoveArrived || a.imported:
		return api.CodeStaleEpoch, overDetail, nil
	}
	a.meta.epoch = max(a.meta.epoch, m.Activate.Epoch)
	return api.CodeOK, "", errors.Join(a.adopt(m.Partition, m.Activate.Epoch), a.setMove(m.Partition, partitionMove{number: m.Number, at: a.meta.clock}))
}

func (a *applier) moveUnfence(m *Move) (api.Code, string, error) {
	p, s := m.Partition, a.view.moves[m.Partition]
	switch {
	case s.phase == MoveFenced && a.fenced:
		return api.CodeUnavailable, "the partition's rows are being completed", nil
	case m.Number == s.number && s.phase == MoveFenced && !mutant.On(mutant.MoveUnfenceLate), s.phase == MoveFenced && mutant.On(mutant.MoveUnfenceLate):
		return api.CodeOK, "", errors.Join(a.adopt(p, s.since), a.setMove(p, partitionMove{number: m.Number, at: s.at}))
	case a.owns(p) && m.Number > s.number: // record the number, so that a delayed MoveFence has no effect
		return api.CodeOK, "", a.setMove(p, partitionMove{number: m.Number})
	}
	return api.CodeOK, "", nil
}

// adopt makes the group the owner of a partition whose rows are complete, and loads its state into memory. The entry
// has its own batch, and reads the rows from before it.
func (a *applier) adopt(p placement.PartitionID, since placement.Epoch) error {
	reader, err := a.read()
	if err != nil {
		return err
	}
	g := a.m.group
	a.fork().own(p, since)
	a.view.noteArrival(p, a.meta.applied+1)
	a.key = mvcc.AppendNumbered(a.key[:0], g, mvcc.KindOwned, uint32(p))
	a.row = appendSmall(a.row[:0], uint64(since))
	if err := a.set(a.key, a.row); err != nil {
		return err
	}
	kept := map[countKey]counts{}
	start, end := mvcc.PartitionSpan(g, mvcc.KindCounts, p)
	err = reader.Each(start, end, func(key, value []byte) error {
		var q, c uint32
		var n counts
		err := errors.Join(mvcc.DecodeNumbered(key, &q, &c), n.decode(value))
		kept[countKey{p, placement.CollectionID(c)}] = n
		return err
	})
	if err != nil {
		return err
	}
	start, end = mvcc.PartitionSpan(g, mvcc.KindCollectedVersion, p)
	err = reader.Each(start, end, func(key, value []byte) error {
		var q, c uint32
		var version uint64
		err := errors.Join(mvcc.DecodeNumbered(key, &q, &c), decodeSmall("collected versions", value, &version))
		a.m.collectedVersions[countKey{p, placement.CollectionID(c)}] = version
		return err
	})
	if err != nil {
		return err
	}
	if !mutant.On(mutant.MoveIntentsLeft) {
		txns, err := loadTxns(reader, g, []placement.PartitionID{p})
		if err != nil {
			return err
		}
		for _, k := range slices.SortedFunc(maps.Keys(txns.prepared), txnKey.compare) {
			a.change(lockChange{add: txns.prepared[k]})
		}
		for _, k := range slices.SortedFunc(maps.Keys(txns.committed), txnKey.compare) {
			a.change(lockChange{of: true, committed: k, record: txns.committed[k]})
		}
	}
	// Delete what has expired or was dropped in this group meanwhile.
	start, end = mvcc.RequestSpan(g, p, a.meta.requests)
	if err := a.clearRange(start, end); err != nil {
		return err
	}
	start, end = mvcc.ResultsSpan(g, p, a.meta.requests)
	if err := a.clearRange(start, end); err != nil {
		return err
	}
	for _, k := range slices.SortedFunc(maps.Keys(kept), countKey.compare) {
		if err := a.keepDropped(k.collection); err != nil {
			return err
		}
		to := a.view.horizons.Get(k.collection)
		if gone := a.view.isPurged(k.collection); gone {
			start, end = mvcc.CollectionSpan(g, p, k.collection)
			if err := errors.Join(a.deleteRange(start, end), a.deleteCollectedVersion(k)); err != nil {
				return err
			}
			a.setCounts(k, counts{})
			to = hlc.Max
		} else {
			a.setCounts(k, kept[k])
		}
		if to == 0 {
			continue
		}
		start, end = mvcc.ChangesSpan(g, p, k.collection, 0, to)
		if err := a.clearRange(start, end); err != nil {
			return err
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(a.m.collectedVersions), countKey.compare) {
		if k.partition == p && a.view.isPurged(k.collection) {
			if err := a.deleteCollectedVersion(k); err != nil {
				return err
			}
		}
	}
	a.m.heads.reset()
	a.moved = true
	return nil
}

// moveDiscard deletes the next documents of a partition with their index entries. The last step deletes its other
// rows. The entry has its own batch.
func (a *applier) moveDiscard(m *Move) (api.Code, string, error) {
	p, s := m.Partition, a.view.moves[m.Partition]
	switch {
	case a.owns(p):
		return api.CodeStaleEpoch, "the group owns the partition", nil
	case m.Number > s.number && s.phase == MoveOver: // record the number, so that a delayed MoveBegin has no effect
		return api.CodeOK, "", a.setMove(p, partitionMove{number: m.Number})
	case m.Number != s.number || s.phase == MoveOver:
		return api.CodeOK, "", nil
	case m.Discard.Left != (s.phase == MoveFenced) && s.phase != MoveRemoving:
		return api.CodeStaleEpoch, "the partition's rows are needed", nil
	}
	if !m.Discard.Left {
		s.group, s.at = 0, 0
	}
	s.phase = MoveRemoving
	more, err := a.removeDocuments(p, m.Discard)
	if err != nil || more {
		return api.CodeOK, "", errors.Join(err, a.setMove(p, s))
	}
	for _, kind := range mvcc.PartitionKinds {
		start, end := mvcc.PartitionSpan(a.m.group, kind, p)
		if err := a.clearRange(start, end); err != nil {
			return 0, "", err
		}
	}
	return api.CodeOK, "", a.setMove(p, partitionMove{number: m.Number, group: s.group, at: s.at})
}

// maxAbsentEntries bounds the keys without an entry that removeDocuments remembers, only to save seeks. Versions
// from before a build have no entries, so the step's size does not bound their keys.
const maxAbsentEntries = 16 << 10

// removeDocuments deletes the first versions of a partition's documents, and reports whether more are left. From
// level 3 on, a step may end within a document, which can have many versions and entries, and each index row is
// deleted only once.
func (a *applier) removeDocuments(p placement.PartitionID, d *MoveDiscard) (more bool, err error) {
	reader, err := a.read()
	if err != nil {
		return false, err
	}
	entries, err := a.m.engine.NewReader(a.m.group, false)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, entries.Close()) }()
	start, end := mvcc.PartitionSpan(a.m.group, mvcc.KindDocument, p)
	docs, size, removed := 0, 0, 0 // size counts examined bytes; removed counts bytes of deleted entries
	bounded := a.level() >= placement.Level3
	var last []byte               // the last examined document
	var rest []byte               // the version of last at which the next step continues, if any
	done := map[string]struct{}{} // entries of last that are removed
	keys := &a.indexKeys.now
	err = reader.EachVersion(start, end, func(v mvcc.Version) (bool, error) {
		full := size+removed >= int(d.Bytes)
		switch {
		case v.Newest:
			if more = full || docs >= int(d.Documents); more {
				return false, nil
			}
			docs++
			last = append(last[:0], v.Doc...)
			clear(done)
		case bounded && full:
			more, rest = true, mvcc.AppendTime(bytes.Clone(v.Doc), v.Time)
			return false, nil
		}
		if bounded {
			size += len(v.Doc)
		}
		k, err := mvcc.DecodeDocument(mvcc.AppendTime(bytes.Clone(v.Doc[groupBytes:]), v.Time))
		if err != nil {
			return false, err
		}
		set := a.view.indexes.Get(k.Collection)
		if set == nil {
			return true, nil
		}
		row, err := v.Row()
		if err != nil {
			return false, err
		}
		size += len(row.Body)
		for _, x := range set.list {
			x.KeysOfVersion(keys, k.ID, row.Body, index.Times{Created: row.Created, Updated: v.Time})
			for _, key := range keys.List() {
				from := mvcc.AppendEntry(nil, a.m.group, x.id, key, p, k.ID)
				if _, again := done[string(from)]; again {
					continue
				}
				removedBefore := removed
				err := entries.EachLazy(from, mvcc.AppendEnd(nil, from), func(entry []byte, _ func() ([]byte, error)) (bool, error) {
					if bounded {
						if more = removed >= int(d.Bytes); more { // the next step examines this version again
							return false, nil
						}
						removed += len(entry)
					}
					return true, a.delete(bytes.Clone(entry))
				})
				if err != nil {
					return false, err
				}
				if bounded && (removed > removedBefore || len(done) < maxAbsentEntries) {
					done[string(from)] = struct{}{}
				}
				if more {
					rest = mvcc.AppendTime(bytes.Clone(v.Doc), v.Time)
					return false, nil
				}
			}
		}
		return true, nil
	})
	if err != nil || last == nil {
		return more, err
	}
	a.freed += uint64(size)
	if rest == nil {
		rest = mvcc.AppendEnd(nil, last)
	}
	return more, a.deleteRange(start, rest)
}

// HandoverInProgress reports whether a partition is fenced here, or is fully imported but not owned yet. The group
// may own it at any moment, with transactions and writes that a check of this group does not find now.
func (m *Machine) HandoverInProgress() bool {
	for _, s := range m.view.Load().moves {
		if s.phase == MoveFenced || s.phase == MoveArrived {
			return true
		}
	}
	return false
}

// CheckOwnedSince returns a CodeStaleEpoch error if one of the partitions has arrived after the log index applied. A
// partition brings its prepared transactions, which an earlier check for intents has missed.
func (m *Machine) CheckOwnedSince(applied uint64, partitions ...placement.PartitionID) error {
	v := m.view.Load()
	if v.lastArrival <= applied || mutant.On(mutant.ComesUnseen) {
		return nil
	}
	for _, p := range partitions {
		if v.arrivedAt[p] > applied {
			epoch, _ := m.Owned()
			return &Error{Code: api.CodeStaleEpoch, Epoch: epoch, Detail: fmt.Sprintf("partition %d has just come to %s (retry)", p, m.group)}
		}
	}
	return nil
}

// CheckNoArrivals is CheckOwnedSince for all partitions.
func (m *Machine) CheckNoArrivals(applied uint64) error {
	if m.view.Load().lastArrival <= applied {
		return nil
	}
	return newError(api.CodeStaleEpoch, fmt.Sprintf("a partition has just come to %s (retry)", m.group))
}

// Moving returns the phase and the number of a partition's last move in this group.
func (m *Machine) Moving(p placement.PartitionID) (phase MovePhase, number uint64) {
	s := m.view.Load().moves[p]
	return s.phase, s.number
}

// Holdings reports the state of every partition that the group owns or has rows of.
func (m *Machine) Holdings() *placement.Holdings {
	epoch, _ := m.Owned()
	v := m.view.Load()
	h := &placement.Holdings{Epoch: epoch, Partitions: make(map[placement.PartitionID]placement.Holding, len(v.partitions))}
	all := [...]placement.Held{MoveImporting: placement.HeldPartial, MoveArrived: placement.HeldArrived, MoveFenced: placement.HeldFenced, MoveRemoving: placement.HeldPartial}
	for p, s := range v.moves {
		h.LastMove = max(h.LastMove, s.number)
		if held := all[s.phase]; held != placement.HeldNothing {
			h.Partitions[p] = placement.Holding{Held: held, Number: s.number}
		}
	}
	for _, p := range v.partitions {
		h.Partitions[p] = placement.Holding{Held: placement.HeldOwned, Number: v.moves[p].number}
	}
	return h
}

// MoveBlocker returns why this group cannot accept a partition yet, or an empty string if it can.
func (m *Machine) MoveBlocker(s *MoveState) string { return m.view.Load().moveBlocker(s) }
