package scan

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
)

// skipsEntries reports whether the plan reads the keys of an index with one entry per document, for a distinct or for
// groups that ignore duplicates. Entries that agree in the fields that the query reads add nothing to the first of them.
// The same holds for a plan with EachValue.
func (x *execution) skipsEntries() bool {
	if x.EachValue {
		return true
	}
	ignoresDuplicates := x.q.Values != nil || x.q.Grouping != nil && x.q.Grouping.IgnoresDuplicates()
	if !ignoresDuplicates || x.Cover == nil || len(x.Scans) != 1 {
		return false
	}
	w := &x.Scans[0]
	return !w.Dense && w.Inner == nil && w.Index.Traits&(index.Multikey|index.Overflow) == 0 &&
		len(w.Index.Spec().Include) == 0
}

// scanDistinct is scanIndex for such a plan.
func (x *execution) scanDistinct(ctx context.Context, fn func(fsm.IndexEntry) (more bool)) error {
	if len(x.ran.Entries) == 0 {
		x.ran.Entries = make([]uint64, 1)
	}
	w, more := &x.Scans[0], true
	visit := func(e fsm.IndexEntry) (skip int, _ bool) {
		x.ran.Entries[0]++
		if x.ran.Entries[0]%1024 == 0 {
			x.err = ctx.Err()
		}
		told, fetched := x.ran.Covered, x.ran.Docs
		more = x.err == nil && fn(e)
		if x.EachValue {
			if x.ran.Docs > fetched { // otherwise a write of the transaction replaces the document
				skip = x.ValuePrefix(e.Key)
			}
			return skip, more
		}
		// The key does not distinguish a missing field from null, so those documents are fetched one by one.
		if x.ran.Covered > told || mutant.On(mutant.DistinctSkipsNull) {
			skip = x.Cover.Deciding(e.Key)
		}
		return skip, more
	}
	for _, keys := range w.Keys {
		if err := x.storage.SkipEntries(0, w.Index, keys, visit); err != nil || !more {
			return err
		}
	}
	return nil
}

// countMultikey counts the documents of an index scan whose entries all match, but may name a document repeatedly.
// If their IDs are too many for memory, it starts over in ID order.
func (x *execution) countMultikey(ctx context.Context) error {
	ids, size := map[string]struct{}{}, 0
	err := x.scanIndex(ctx, 0, func(e fsm.IndexEntry) bool {
		id := e.ID()
		ids[id] = struct{}{}
		x.out.Count = uint64(len(ids))
		size += len(id) + setEntryBytes
		return size <= MaxAggregated && x.withinBudget()
	})
	if size <= MaxAggregated || err != nil || x.err != nil {
		x.ran.Candidates = x.out.Count
		return err
	}
	x.wasted, x.ran = x.spent(), plan.ExecStats{}
	x.reset()
	return x.scanByID(ctx)
}

// setEntryBytes is the memory of a string in a set, besides its bytes.
const setEntryBytes = 40

// skipScan is scanIndex for a plan that bounds the second field of an index, but not the first. It finds each value
// of the first field with a seek, and then reads the inner ranges for that value.
func (x *execution) skipScan(w *plan.IndexScan, visit func(e fsm.IndexEntry, inRange bool) (more bool)) error {
	more := true
	for rest := index.All; more && x.withinBudget(); {
		var first []byte
		err := x.storage.Entries(0, w.Index, rest, false, func(e fsm.IndexEntry) bool {
			first = bytes.Clone(w.Index.Prefix(e.Key, 1))
			more = visit(e, false)
			return false
		})
		if err != nil || first == nil {
			return err
		}
		for i := 0; i < len(w.Inner) && more; i++ {
			keys := w.Inner[i]
			keys.From, keys.To = slices.Concat(first, keys.From), slices.Concat(first, keys.To)
			err = x.storage.Entries(0, w.Index, keys, false, func(e fsm.IndexEntry) bool {
				more = visit(e, true)
				return more
			})
			if err != nil {
				return err
			}
		}
		rest = index.Range{From: index.After(first), To: index.All.To}
	}
	return nil
}
