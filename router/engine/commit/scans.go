package commit

import (
	"maps"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

const (
	// everyPartition is where the range of a scan lies.
	everyPartition = placement.PartitionID(math.MaxUint32)
	// maxSpread bounds the bytes of a transaction's scans, times the participants that store them while it is
	// prepared. rangeBytes is the memory of a range without its bounds.
	maxSpread  = 512 << 20
	rangeBytes = 100
	// maxFilters bounds the filters of a transaction, which every write into its ranges evaluates while it is prepared.
	maxFilters = 256
)

// participants are the parts of a transaction, by partition.
type participants map[placement.PartitionID]*txn.Part

// partitions returns them in order.
func (all participants) partitions() []placement.PartitionID {
	ps := slices.AppendSeq(make([]placement.PartitionID, 0, len(all)), maps.Keys(all))
	slices.Sort(ps)
	return ps
}

// addRange adds a range in one partition, or in everyPartition, to the read set.
func (t *Transaction) addRange(p placement.PartitionID, r txn.Range) {
	if p == everyPartition {
		t.scans = append(t.scans, r)
		return
	}
	part := t.Part(p)
	part.Ranges = append(part.Ranges, r)
}

// filterOf returns the filter by which the shard groups validate a range. Without one, any write into it conflicts.
func (t *Transaction) filterOf(v *placement.View, r *api.TxnRange) string {
	isSingle := r.From != "" && r.From == r.To
	if r.Filter == nil || len(r.Filter.Condition) > txn.MaxFilterBytes || isSingle || t.filters == maxFilters || v.Level < placement.Level5 {
		return ""
	}
	t.filters++
	return string(r.Filter.Condition)
}

// HasScanned reports whether the transaction depends on every partition, besides its Parts.
func (t *Transaction) HasScanned() bool { return len(t.scans) > 0 }

// checkScans rejects scans that would take too much memory.
func (t *Transaction) checkScans(v *placement.View) *api.Error {
	copies, bytes := len(v.Groups), 0
	if v.Level < placement.Level5 {
		copies = len(v.Owners)
	}
	for i, r := range t.scans {
		bytes += rangeBytes + len(r.Prefix) + len(r.From) + len(r.To) + len(r.Filter)
		if bytes*copies > maxSpread {
			return api.Refuse(api.CodeTooManyItems, "%s: the transaction has read %d ranges or more that lie in all %d partitions, "+
				"which is too much to check (split it, or read ranges within the collection's separator)", t.names[r.Collection], i+1, len(v.Owners))
		}
	}
	return nil
}

// withScans returns the parts with the ranges of the scans. One partition of each shard group gets them, or below
// cluster level 5 every partition.
func (t *Transaction) withScans(v *placement.View) participants {
	if !t.HasScanned() {
		return t.Parts
	}
	all := maps.Clone(t.Parts)
	add := func(p placement.PartitionID, ranges []txn.Range) {
		part := txn.Part{By: t.By, Order: t.order, Ranges: ranges}
		if own := all[p]; own != nil {
			part = *own
			part.Ranges = slices.Concat(own.Ranges, ranges)
		}
		all[p] = &part
	}
	if v.Level < placement.Level5 {
		for p := range v.Owners {
			add(placement.PartitionID(p), t.scans)
		}
		return all
	}
	chosen := map[placement.GroupID]placement.PartitionID{}
	for _, p := range append(t.Parts.partitions(), t.Coordinator) { // they take part anyway
		chosen[v.Owner(p)] = p
	}
	for group, owned := range v.PartitionsByGroup() {
		ranges := slices.Clone(t.scans)
		for i := range ranges {
			ranges[i].Group = txn.GroupPartitions{Epoch: v.Epoch, Partitions: uint32(len(owned))}
		}
		p, ok := chosen[group]
		if !ok {
			p = owned[0]
		}
		add(p, ranges)
	}
	return all
}
