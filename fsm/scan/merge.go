package scan

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
)

// With a list of values for a leading field, each range of an index is in sort order, but their sequence is not.
// The scan then merges the ranges. It reads a few entries of each, and twice as many whenever it has used those.

const (
	// mergeBytes is after how many bytes of entries a read of a range ends at the next key.
	mergeBytes = 16 << 10
	// maxMergeBytes bounds that read. If one key has more entries, the plan is abandoned.
	maxMergeBytes = 8 * mergeBytes
	// entryBytes is the memory of an entry besides its key and its stored fields, with a short ID.
	entryBytes = 128
)

// mergedRange is one input of the merge.
type mergedRange struct {
	unread  index.Range
	entries []fsm.IndexEntry // read, and not visited yet
	read    int              // entries so far
	key     []byte           // the sort key of the first of entries
}

// mergeRanges visits the entries of some ranges in sort order.
func (s *sortedScan) mergeRanges(ctx context.Context, ranges []index.Range) error {
	var queue []*mergedRange // by key
	enqueue := func(r *mergedRange) error {
		if err := s.refill(r); err != nil || len(r.entries) == 0 {
			return err
		}
		r.key = s.AppendSortKey(r.key[:0], r.entries[0].Key)
		at, _ := slices.BinarySearchFunc(queue, r, func(a, b *mergedRange) int { return bytes.Compare(a.key, b.key) })
		queue = slices.Insert(queue, at, r)
		return nil
	}
	for _, keys := range ranges {
		if err := enqueue(&mergedRange{unread: keys}); err != nil || s.slow {
			return err
		}
	}
	for len(queue) > 0 {
		r := queue[0]
		if !s.visit(ctx, &r.entries[0]) {
			return nil
		}
		r.entries = r.entries[1:]
		queue = slices.Delete(queue, 0, 1)
		if err := enqueue(r); err != nil || s.slow {
			return err
		}
	}
	s.flush(ctx)
	return nil
}

// refill reads the next entries of a range that has none left. It ends between two keys, because the entries of
// one key have no order across shard groups.
func (s *sortedScan) refill(r *mergedRange) error {
	if len(r.entries) > 0 || r.unread.Empty() {
		return nil
	}
	keys, size := r.unread, 0
	r.unread = index.Range{}
	err := s.storage.Entries(0, s.Scans[0].Index, keys, s.Reverse, func(e fsm.IndexEntry) bool {
		n := len(r.entries)
		isEnough := n > r.read+1 || size >= mergeBytes
		if isEnough && (!bytes.Equal(e.Key, r.entries[n-1].Key) || mutant.On(mutant.MergeSplitsKey)) {
			r.unread = index.Range{From: bytes.Clone(e.Key), To: keys.To}
			if s.Reverse {
				r.unread = index.Range{From: keys.From, To: index.After(e.Key)}
			}
			return false
		}
		r.entries = append(r.entries, e.Clone())
		size += len(e.Key) + len(e.Stored) + entryBytes
		s.slow = size > maxMergeBytes
		return !s.slow
	})
	r.read += len(r.entries)
	return err
}
