package fsm

import (
	"slices"

	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
)

// countSums summarizes Machine.counts, so that periodic work does not visit every collection, nor a query every partition.
type countSums struct {
	sizes      map[placement.PartitionID]PartitionSize // without unique entries
	totals     map[placement.CollectionID]counts
	occupied   occupancy
	rows       uint64
	superseded map[countKey]struct{} // where there are more versions than documents
}

func sumCounts(all map[countKey]counts) countSums {
	s := countSums{
		sizes:      map[placement.PartitionID]PartitionSize{},
		totals:     map[placement.CollectionID]counts{},
		occupied:   occupancy{},
		superseded: map[countKey]struct{}{},
	}
	for k, c := range all {
		s.replace(k, counts{}, c)
	}
	return s
}

func (s *countSums) replace(k countKey, old, now counts) {
	s.rows += now.rows - old.rows
	if old == (counts{}) || now == (counts{}) {
		s.occupied.set(k, now != counts{})
	}
	total := s.totals[k.collection]
	total.add(counts{docs: now.docs - old.docs, bytes: now.bytes - old.bytes, rows: now.rows - old.rows})
	if total == (counts{}) {
		delete(s.totals, k.collection)
	} else {
		s.totals[k.collection] = total
	}
	if now.rows > now.docs {
		s.superseded[k] = struct{}{}
	} else {
		delete(s.superseded, k)
	}
	if !unique.IsEntries(k.collection) {
		size := s.sizes[k.partition]
		size.Documents += now.docs - old.docs
		size.Bytes += now.bytes - old.bytes
		s.sizes[k.partition] = size
	}
}

// PartitionSize is the number and the size of a partition's live documents.
type PartitionSize struct{ Documents, Bytes uint64 }

// PartitionSizes returns the sizes of the owned partitions, from memory.
func (m *Machine) PartitionSizes() map[placement.PartitionID]PartitionSize {
	m.mu.RLock()
	defer m.mu.RUnlock()
	v := m.view.Load()
	out := make(map[placement.PartitionID]PartitionSize, len(v.partitions))
	for _, p := range v.partitions {
		out[p] = m.partitionSizeLocked(p)
	}
	return out
}

// partitionSizeLocked leaves out the dropped collections that a history lease keeps.
func (m *Machine) partitionSizeLocked(p placement.PartitionID) PartitionSize {
	size := m.sums.sizes[p]
	for c := range m.view.Load().retained {
		if !unique.IsEntries(c) {
			kept := m.counts[countKey{p, c}]
			size.Documents -= kept.docs
			size.Bytes -= kept.bytes
		}
	}
	return size
}

// WithHistory lists the collections that have superseded versions or tombstones, in order.
func (m *Machine) WithHistory() []placement.CollectionID {
	m.mu.RLock()
	all := make([]placement.CollectionID, 0, len(m.sums.superseded))
	for k := range m.sums.superseded {
		all = append(all, k.collection)
	}
	m.mu.RUnlock()
	slices.Sort(all)
	return slices.Compact(all)
}
