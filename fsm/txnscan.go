package fsm

import (
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// A transaction that has scanned a collection depends on a range of IDs in every partition. One participant in each
// shard group validates and locks it for all partitions of that group (txn.Range.Group).
//
// Invariant: the participants cover the cluster. Each checks that its group has exactly the partitions of one
// placement map, and no partition leaves a group while such a range is locked there.

const movedDetail = "was scanned while a partition changed its shard group"

// hasExactly reports whether the group owns just the partitions that a placement map gave it.
func (v *view) hasExactly(s txn.GroupPartitions) bool {
	if mutant.On(mutant.ScanShareUnchecked) {
		return true
	}
	cameLater := func(p placement.PartitionID) bool { return v.since[p] > s.Epoch }
	return len(v.partitions) == int(s.Partitions) && (v.newest <= s.Epoch || !slices.ContainsFunc(v.partitions, cameLater))
}

// awaitsMap reports whether a step has a group range that fails by the sender's latest map. The sender should
// retry, because a new transaction would fail too until the handover is over and known.
func (v *view) awaitsMap(t *Txn) bool {
	for _, part := range t.Parts() {
		if i := slices.IndexFunc(part.Ranges, txn.Range.IsGroupWide); i >= 0 {
			share := part.Ranges[i].Group
			return t.Epoch == share.Epoch && !v.hasExactly(share)
		}
	}
	return false
}

// checkGroupPartitions returns a conflict if a group range is for other partitions than the group has.
func (v *view) checkGroupPartitions(r *txn.Range) *txn.Conflict {
	if !r.IsGroupWide() || v.hasExactly(r.Group) {
		return nil
	}
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, Range: true, Detail: movedDetail}
}

// writtenPartitions collects the partitions of those rows that lie in a group range.
type writtenPartitions struct {
	span keySpan
	set  map[placement.PartitionID]struct{}
}

func newWrittenPartitions(r *txn.Range) *writtenPartitions {
	start, end := rangeSpan(0, anyPartition, r)
	span := keySpan{string(start[groupBytes:]), string(end[groupBytes:])}
	return &writtenPartitions{span, map[placement.PartitionID]struct{}{}}
}

// note adds the partition of a key, which has neither the group nor a timestamp, if the key is in the range.
func (w *writtenPartitions) note(key string) {
	if w.span.has(key) {
		p, _ := mvcc.PartitionOf(stringBytes(key))
		w.set[p] = struct{}{}
	}
}

func (w *writtenPartitions) sorted() []placement.PartitionID { return slices.Sorted(maps.Keys(w.set)) }

// newerInRange is newerInPartition for all partitions of a range. Replicas may search different ones, but find the
// same document.
func (a *applier) newerInRange(participant placement.PartitionID, r *txn.Range, examined *int) (id string, found bool, err error) {
	if !r.IsGroupWide() && r.Filter == "" {
		return a.newerInPartition(participant, r)
	}
	partitions := []placement.PartitionID{participant}
	if r.IsGroupWide() {
		partitions = a.writtenIn(r)
	}
	if r.Filter != "" && len(partitions) > 0 {
		reader, err := a.read()
		if err != nil {
			return "", false, err
		}
		return versionSource{a.m.group, reader, a.docs, examined}.changedMatch(partitions, newFilteredRange(r))
	}
	for i := 0; i < len(partitions) && !found && err == nil; i++ {
		id, found, err = a.newerInPartition(partitions[i], r)
	}
	return id, found, err
}

// writtenIn returns the partitions in which a group range may have been written, also by the batch.
func (a *applier) writtenIn(r *txn.Range) []placement.PartitionID {
	written := newWrittenPartitions(r)
	if a.moved || !a.m.written.eachAfter(r.At, written.note) {
		return a.occupied(r.Collection)
	}
	for key := range a.docs {
		written.note(key[groupBytes:])
	}
	return written.sorted()
}

// changedPartitions returns the partitions in which a participant's range may have been written since it was read.
func (m *Machine) changedPartitions(p placement.PartitionID, r *txn.Range) ([]placement.PartitionID, error) {
	if !r.IsGroupWide() {
		if start, end := rangeSpan(m.group, p, r); m.written.untouched(start, end, r.At) {
			return nil, nil
		}
		return []placement.PartitionID{p}, nil
	}
	written := newWrittenPartitions(r)
	known := m.written.eachAfter(r.At, written.note)
	v := m.view.Load()
	switch {
	case !v.hasExactly(r.Group):
		return nil, newError(api.CodeStaleEpoch, "the collection "+movedDetail)
	case known:
		return written.sorted(), nil
	}
	return v.partitions, nil
}

// verifyRange is Verify of one range of IDs.
func (m *Machine) verifyRange(reader *mvcc.Reader, participant placement.PartitionID, r *txn.Range, examined *int) (*txn.Conflict, error) {
	// The horizon rises before anything below it is collected.
	if r.At < m.view.Load().horizons.Get(r.Collection) {
		return tooOld(r), nil
	}
	partitions, err := m.changedPartitions(participant, r)
	if err != nil {
		return nil, err
	}
	if r.Filter != "" && len(partitions) > 0 {
		id, found, err := versionSource{m.group, reader, nil, examined}.changedMatch(partitions, newFilteredRange(r))
		if !found || err != nil {
			return nil, err
		}
		return writtenSince(r, id), nil
	}
	for _, p := range partitions {
		start, end := rangeSpan(m.group, p, r)
		key, err := reader.FirstNewer(start, end, r.At)
		if err != nil {
			return nil, err
		}
		if key != nil {
			k, err := mvcc.DecodeDocument(mvcc.AppendTime(key, 0)[groupBytes:])
			return writtenSince(r, k.ID), err
		}
	}
	return nil, nil
}

func writtenSince(r *txn.Range, id string) *txn.Conflict {
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, ID: id, Detail: "was written since the range around it was read"}
}
