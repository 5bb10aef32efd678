package plan

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

const (
	// fewBranches is the number of branches of an $or up to which each keeps its own scan. With more, each index has
	// one scan.
	fewBranches = 16
	// maxExtraIDs limits Plan.ExtraIDs.
	maxNamed = 100
	// maxRepeated limits the predicates and values outside an $or, times its branches. Beyond that, only the branches
	// bound the scans.
	maxRepeated = 1_000_000
)

// union considers an index union for the predicate r.all[or], if that is an $or. Each branch gets its own index scan,
// or is looked up by its IDs.
func (r *reckoning) union(or int) {
	branches := r.all[or].Of
	if r.all[or].Kind != query.AskAny || len(branches) == 0 {
		return
	}
	if len(branches) > maxKeys && !r.Must && r.Hint == "" && float64(len(branches))*branchCost > r.docs*(nextCost+r.filter) {
		return
	}
	others, size := slices.Delete(slices.Clone(r.all), or, or+1), 0
	for i := range others {
		size += sizeOf(&others[i])
	}
	if size*len(branches) > maxRepeated {
		others = nil
	}
	var p Plan
	var walks []Walk
	keys := 0
	for i := range branches {
		walks = r.walks(walks[:0], conjunction(slices.Clip(others), &branches[i]))
		if walks = slices.DeleteFunc(walks, func(w Walk) bool { return !w.Narrows() }); len(walks) == 0 {
			ids := r.namedBy(&branches[i])
			p.Named = append(p.Named, ids...)
			if len(ids) == 0 || len(p.Named) > maxNamed {
				return
			}
			continue
		}
		best := slices.MinFunc(walks, func(a, b Walk) int { return cmp.Compare(a.takes(), b.takes()) })
		if keys += len(best.Keys); keys > maxList {
			return
		}
		if mutant.On(mutant.PlanUnionShort) && i > 0 {
			break
		}
		p.Walks = append(p.Walks, best)
	}
	if len(p.Walks) > fewBranches {
		p.Walks = r.byIndex(p.Walks)
	}
	if len(p.Walks) > 0 {
		r.consider(p)
	}
}

// namedKinds are the kinds of values that equal the _id of only the document with their ID.
var namedKinds = []doc.Kind{doc.KindInt, doc.KindFloat, doc.KindString, doc.KindObjectID, doc.KindBinary}

// namedBy returns the IDs of all documents that can match a branch, or nil.
func (r *reckoning) namedBy(branch *query.Ask) (ids []string) {
	all := conjunction(nil, branch)
	i := slices.IndexFunc(all, func(a query.Ask) bool {
		return a.Path == doc.FieldID && (a.Kind == query.AskEqual || a.Kind == query.AskIn) && len(a.In) <= maxNamed
	})
	if i < 0 || r.Filter.Order() != nil {
		return nil
	}
	for _, v := range all[i].In {
		id, err := doc.IDOf(v)
		if err != nil || id == "" || !slices.Contains(namedKinds, v.Kind()) {
			return nil
		}
		ids = append(ids, id)
	}
	return ids
}

// withinBranches narrows a scan to the keys that the branches of an $or admit. Unlike a union, the result keeps the
// order of the index. Keyset pagination has such a filter: a > x, or a = x and b > y.
func (r *reckoning) withinBranches(w *Walk) (best Walk, found bool) {
	if r.Sort == nil || !w.Index.Sorted() || !w.Index.whole() || len(w.Keys) > manyRanges || len(r.all) > fewBranches {
		return best, false
	}
	for i := range r.all {
		if or := &r.all[i]; or.Kind != query.AskAny || len(or.Of) > fewBranches {
			continue
		}
		joined, ok := r.joinBranches(w.Index, i)
		if ok && joined.Bound >= w.Bound && (!found || joined.Rows < best.Rows) {
			best, found = joined, true
		}
	}
	best.Rows = min(best.Rows, w.Rows)
	return best, found
}

// joinBranches returns one scan for all branches of an $or, if each of them bounds the index.
func (r *reckoning) joinBranches(x *Index, or int) (joined Walk, ok bool) {
	for i := range r.all[or].Of {
		all := conjunction(slices.Clip(r.all), &r.all[or].Of[i])
		w, ok := walk(x, all)
		if !ok || w.Bound == 0 || len(joined.Keys)+len(w.Keys) > manyRanges {
			return joined, false
		}
		if len(w.Keys) == 0 {
			continue
		}
		if joined.Index == nil {
			joined = Walk{Index: x, Bound: w.Bound, Fixed: w.Fixed, One: w.One, prefix: w.prefix}
		}
		joined.Keys = append(joined.Keys, w.Keys...)
		joined.Rows += r.estimate(w, all).Rows
		joined.Bound = min(joined.Bound, w.Bound)
		joined.Fixed = min(joined.Fixed, w.Fixed)
		joined.One = min(joined.One, w.One)
		for !bytes.HasPrefix(w.prefix, x.Prefix(joined.prefix, joined.One)) {
			joined.One--
		}
		joined.prefix = x.Prefix(joined.prefix, joined.One)
	}
	joined.Keys = ranges(joined.Keys).tidy()
	return joined, joined.Index != nil
}

// sizeOf counts predicates and their values.
func sizeOf(a *query.Ask) int {
	n := 1 + len(a.In)
	for i := range a.Of {
		n += sizeOf(&a.Of[i])
	}
	return n
}

// byIndex merges the scans of each index, so that overlapping ranges are read once.
func (r *reckoning) byIndex(walks []Walk) (out []Walk) {
	for _, w := range walks {
		i := slices.IndexFunc(out, func(o Walk) bool { return o.Index == w.Index })
		if i < 0 {
			i, out = len(out), append(out, Walk{Index: w.Index, Bound: w.Bound, Fixed: w.Fixed})
		}
		o := &out[i]
		o.Keys, o.Bound, o.Fixed, o.Rows = append(o.Keys, w.Keys...), min(o.Bound, w.Bound), min(o.Fixed, w.Fixed), o.Rows+w.Rows
	}
	for i := range out {
		out[i].Keys = ranges(out[i].Keys).tidy()
		r.spread(&out[i])
	}
	return out
}
