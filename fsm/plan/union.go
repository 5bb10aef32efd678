package plan

import (
	"cmp"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

const (
	// fewBranches is how many branches of an $or keep their own walks. With more, each index has one.
	fewBranches = 16
	// maxRepeated bounds the comparisons and values beside an $or, times its branches. Beyond
	// that, only the branches narrow the walks.
	maxRepeated = 1_000_000
)

// union plans for an $or among the comparisons: each branch is found by an index of its own.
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
			return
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
	r.consider(p)
}

// sizeOf counts comparisons and their values.
func sizeOf(a *query.Ask) int {
	n := 1 + len(a.In)
	for i := range a.Of {
		n += sizeOf(&a.Of[i])
	}
	return n
}

// byIndex joins the walks of each index, so that ranges that overlap are read once.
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
