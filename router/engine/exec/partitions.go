package exec

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// sampleReader is the FindRequest.Reader of a find in some partitions. Other finds can share its context, such as
// the lookups of an access policy, and those must read all partitions.
const sampleReader = "a sample"

type partitionsKey struct{}

// InPartitions restricts a find to the documents of some partitions, which are in ascending order. Each page of
// the find needs the same ones.
func InPartitions(ctx context.Context, req *api.FindRequest, partitions []placement.PartitionID) context.Context {
	req.Reader = sampleReader
	return context.WithValue(ctx, partitionsKey{}, partitions)
}

// partitionsOf returns the partitions of InPartitions, or nil for a find in all.
func partitionsOf(ctx context.Context, req *api.FindRequest) []placement.PartitionID {
	if req.Reader != sampleReader {
		return nil
	}
	partitions, _ := ctx.Value(partitionsKey{}).([]placement.PartitionID)
	return partitions
}

// includes reports whether the scan reads a partition.
func (s *scanExecution) includes(p placement.PartitionID) bool {
	if s.partitions == nil {
		return true
	}
	_, found := slices.BinarySearch(s.partitions, p)
	return found
}

// onlyPartitions restricts parts to the partitions that keep accepts.
func onlyPartitions(parts []part, keep func(placement.PartitionID) bool) (out []part) {
	omit := func(p placement.PartitionID) bool { return !keep(p) }
	for _, p := range parts {
		p.partitions = slices.DeleteFunc(slices.Clone(p.partitions), omit)
		if len(p.partitions) > 0 {
			out = append(out, p)
		}
	}
	return out
}
