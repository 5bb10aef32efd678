package scan

import (
	"context"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
)

// skipsEntries reports whether the plan is a distinct from the keys of an index with one entry per document.
// Entries that agree in the fields that the query reads then add nothing to the first of them.
func (x *execution) skipsEntries() bool {
	if x.q.Values == nil || x.Cover == nil || len(x.Walks) != 1 {
		return false
	}
	w := &x.Walks[0]
	return !w.Dense && w.Index.Traits&(index.Many|index.Wild) == 0 && len(w.Index.Spec().Include) == 0
}

// walkDistinct is walk for such a plan.
func (x *execution) walkDistinct(ctx context.Context, fn func(fsm.IndexEntry) (more bool)) error {
	if len(x.ran.Entries) == 0 {
		x.ran.Entries = make([]uint64, 1)
	}
	w, more := &x.Walks[0], true
	visit := func(e fsm.IndexEntry) (skip int, _ bool) {
		x.ran.Entries[0]++
		if x.ran.Entries[0]%1024 == 0 {
			x.err = ctx.Err()
		}
		told := x.ran.Told
		more = x.err == nil && fn(e)
		// The key does not tell a missing field from null, so those documents are fetched one by one.
		if x.ran.Told > told || mutant.On(mutant.DistinctSkipsNull) {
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
