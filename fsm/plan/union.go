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
	maxExtraIDs = 100
	// maxRepeated limits the predicates and values outside an $or, times its branches. Beyond that, only the branches
	// bound the scans.
	maxRepeated = 1_000_000
)

// union considers an index union for the predicate r.all[or], if that is an $or. Each branch gets its own index scan,
// or is looked up by its IDs.
func (r *planner) union(or int) {
	branches := r.all[or].Of
	if r.all[or].Kind != query.PredOr || len(branches) == 0 {
		return
	}
	if len(branches) > maxKeys && !r.RequireIndex && r.Hint == "" && float64(len(branches))*branchCost > r.docs*(nextCost+r.filter) {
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
	var scans []IndexScan
	keys := 0
	for i := range branches {
		scans = r.appendScans(scans[:0], conjunction(slices.Clip(others), &branches[i]))
		if scans = slices.DeleteFunc(scans, func(w IndexScan) bool { return !w.Narrows() }); len(scans) == 0 {
			ids := r.namedBy(&branches[i])
			p.ExtraIDs = append(p.ExtraIDs, ids...)
			if len(ids) == 0 || len(p.ExtraIDs) > maxExtraIDs {
				return
			}
			continue
		}
		best := slices.MinFunc(scans, func(a, b IndexScan) int { return cmp.Compare(a.fetchCost(), b.fetchCost()) })
		if keys += len(best.Keys); keys > maxList {
			return
		}
		if mutant.On(mutant.PlanUnionShort) && i > 0 {
			break
		}
		p.Scans = append(p.Scans, best)
	}
	if len(p.Scans) > fewBranches {
		p.Scans = r.byIndex(p.Scans)
	}
	if len(p.Scans) > 0 {
		r.consider(p)
	}
}

// namedKinds are the kinds of values that equal the _id of only the document with their ID.
var namedKinds = []doc.Kind{doc.KindInt, doc.KindFloat, doc.KindString, doc.KindObjectID, doc.KindBinary}

// namedBy returns the IDs of all documents that can match a branch, or nil.
func (r *planner) namedBy(branch *query.Predicate) (ids []string) {
	all := conjunction(nil, branch)
	i := slices.IndexFunc(all, func(a query.Predicate) bool {
		return a.Path == doc.FieldID && (a.Kind == query.PredEqual || a.Kind == query.PredIn) &&
			len(a.In) <= maxExtraIDs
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
func (r *planner) withinBranches(w *IndexScan) (best IndexScan, found bool) {
	if r.Sort == nil || !w.Index.Sorted() || !w.Index.hasExactKeys() || len(w.Keys) > manyRanges ||
		len(r.all) > fewBranches {
		return best, false
	}
	for i := range r.all {
		if or := &r.all[i]; or.Kind != query.PredOr || len(or.Of) > fewBranches {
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
func (r *planner) joinBranches(x *Index, or int) (joined IndexScan, ok bool) {
	for i := range r.all[or].Of {
		all := conjunction(slices.Clip(r.all), &r.all[or].Of[i])
		w, ok := planScan(x, all)
		if !ok || w.Bound == 0 || len(joined.Keys)+len(w.Keys) > manyRanges {
			return joined, false
		}
		if len(w.Keys) == 0 {
			continue
		}
		if joined.Index == nil {
			joined = IndexScan{Index: x, Bound: w.Bound, Fixed: w.Fixed, Single: w.Single, prefix: w.prefix}
		}
		joined.Keys = append(joined.Keys, w.Keys...)
		joined.Rows += r.estimate(w, all).Rows
		joined.Bound = min(joined.Bound, w.Bound)
		joined.Fixed = min(joined.Fixed, w.Fixed)
		joined.Single = min(joined.Single, w.Single)
		for !bytes.HasPrefix(w.prefix, x.Prefix(joined.prefix, joined.Single)) {
			joined.Single--
		}
		joined.prefix = x.Prefix(joined.prefix, joined.Single)
	}
	joined.Keys = ranges(joined.Keys).normalize()
	return joined, joined.Index != nil
}

// sizeOf counts predicates and their values.
func sizeOf(a *query.Predicate) int {
	n := 1 + len(a.In)
	for i := range a.Of {
		n += sizeOf(&a.Of[i])
	}
	return n
}

// byIndex merges the scans of each index, so that overlapping ranges are read once.
func (r *planner) byIndex(scans []IndexScan) (out []IndexScan) {
	for _, w := range scans {
		i := slices.IndexFunc(out, func(o IndexScan) bool { return o.Index == w.Index })
		if i < 0 {
			i, out = len(out), append(out, IndexScan{Index: w.Index, Bound: w.Bound, Fixed: w.Fixed})
		}
		o := &out[i]
		o.Keys, o.Bound, o.Fixed, o.Rows = append(o.Keys, w.Keys...), min(o.Bound, w.Bound), min(o.Fixed, w.Fixed), o.Rows+w.Rows
	}
	for i := range out {
		out[i].Keys = ranges(out[i].Keys).normalize()
		r.adjustForManyRanges(&out[i])
	}
	return out
}
