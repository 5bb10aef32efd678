package fsm

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// A group may own a thousand partitions, of which a small collection uses few. Work on a collection skips the others.

// occupancy lists the partitions in which each collection has counts, in order.
type occupancy map[placement.CollectionID][]placement.PartitionID

func (o occupancy) set(k countKey, occupied bool) {
	list := o[k.collection]
	i, found := slices.BinarySearch(list, k.partition)
	switch {
	case found == occupied:
	case occupied:
		o[k.collection] = slices.Insert(list, i, k.partition)
	case len(list) == 1:
		delete(o, k.collection)
	default:
		o[k.collection] = slices.Delete(list, i, i+1)
	}
}

// occupied returns those of some ascending partitions in which a collection has rows. Under a later view than v it
// returns all: the rows that a reader sees may have been removed since, and a partition that has left has no counts.
func (m *Machine) occupied(v *view, c placement.CollectionID, partitions []placement.PartitionID) []placement.PartitionID {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.view.Load() != v && !mutant.On(mutant.LeftPartitionSkipped) {
		return partitions
	}
	list := m.sums.occupied[c]
	both := make([]placement.PartitionID, 0, min(len(list), len(partitions)))
	for _, p := range partitions {
		for len(list) > 0 && list[0] < p {
			list = list[1:]
		}
		if len(list) > 0 && list[0] == p {
			both = append(both, p)
		}
	}
	return both
}

// occupied returns the owned partitions in which a collection has counts after the batch so far, in order.
func (a *applier) occupied(c placement.CollectionID) []placement.PartitionID {
	now := occupancy{c: slices.Clone(a.m.sums.occupied[c])}
	for k, n := range a.dirty {
		if k.collection == c {
			now.set(k, n != counts{})
		}
	}
	return now[c]
}

// deleteStored removes a range of rows, unless it was empty before the batch: every range deletion makes the
// engine's readers slower. The batch must not have written into the range.
func (a *applier) deleteStored(start, end []byte) error {
	reader, err := a.read()
	if err != nil {
		return err
	}
	first, err := reader.First(start)
	if err != nil || first == nil || bytes.Compare(first, end) >= 0 {
		return err
	}
	return a.writer().DeleteRange(start, end)
}

// clearRange is deleteRange for a partition that arrives or has left, in an entry that is committed alone.
// The digest has the range even if it was empty.
func (a *applier) clearRange(start, end []byte) error {
	if a.imported || a.fenced { // the entry may have written into the range
		return a.deleteRange(start, end)
	}
	a.foldRow(opDeleteRange, start, end)
	return a.deleteStored(start, end)
}

// hasPartition searches ascending partitions. The only group of a cluster has all, so it needs no search.
func hasPartition(partitions []placement.PartitionID, p placement.PartitionID) bool {
	if uint(p) < uint(len(partitions)) && partitions[p] == p {
		return true
	}
	_, found := slices.BinarySearch(partitions, p)
	return found
}
