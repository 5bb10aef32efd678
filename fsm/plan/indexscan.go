package plan

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

// planScan computes the index bounds that contain every document satisfying all predicates. ok is false if the index
// may lack some of those documents.
func planScan(x *Index, all []query.Predicate) (w IndexScan, ok bool) {
	all = x.collatable(all)
	if !implied(x, all) {
		return w, false
	}
	return kinds[x.Kind()](x, all)
}

// byFields is planScan for an ordered index.
func (x *Index) byFields(all []query.Predicate) (w IndexScan, ok bool) {
	spec := x.Spec()
	if spec.Sparse && !present(x, all) {
		return w, false
	}
	w.Index, all = x, x.combinable(all)
	keys, most := []index.Range{index.All}, maxList
	for i := range spec.Fields {
		some, exact := x.bounded(all, i)
		if some == nil || len(some) > 1 && len(keys)*len(some) > most {
			break
		}
		most = maxKeys
		if i == 0 {
			keys[0] = index.Range{}
		}
		next := make([]index.Range, 0, len(keys)*len(some))
		for _, before := range keys {
			for _, r := range some {
				next = append(next, x.AppendRange(before.From, i, r))
			}
		}
		keys, w.Bound, w.last, w.exactPredicates = next, i+1, some, w.exactPredicates+exact
		if !some.points() {
			break
		}
		w.Fixed = i + 1
		if len(keys) == 1 {
			w.Single, w.prefix = i+1, keys[0].From
		}
	}
	w.Keys = ranges(keys).normalize()
	return w, true
}

// boundsAreExact reports whether every document within the scan's bounds satisfies all predicates, provided that the
// index has one untruncated key for each document.
func (r *planner) boundsAreExact(w *IndexScan) bool {
	unknown := func(path string) bool {
		leadsThrough := func(f api.IndexField) bool {
			return strings.HasPrefix(f.Path+".", path+".") && !slices.ContainsFunc(strings.Split(f.Path, "."), isPosition)
		}
		return !w.Index.hasExactKeys() || !slices.ContainsFunc(w.Index.Spec().Fields, leadsThrough)
	}
	return w.exactPredicates == len(r.all) && !slices.ContainsFunc(r.scalars, unknown)
}

// Narrows reports whether the scan can exclude documents.
func (w *IndexScan) Narrows() bool {
	return w.Bound > 0 || w.Inner != nil || w.Index.Partial() || w.Index.Spec().Sparse
}

// bounds returns the ranges to which the predicates restrict a field (nil: no restriction), and the number of
// predicates that the ranges express exactly.
//
// In a multikey index, two predicates may hold for different array elements, so their ranges cannot be intersected.
// Only the narrowest is used, together with those that must hold for the same element.
func (x *Index) bounds(all []query.Predicate, path string) (some ranges, exact int) {
	many := x.Traits&index.Multikey != 0
	var every ranges // from the predicates that hold for every value of a document
	var elements map[*query.Element]ranges
	for i := range all {
		a := &all[i]
		if a.Path != path || a.Kind == query.PredExists || many && nested(path) && a.Element == nil && excludesNull(a) {
			continue
		}
		one, isExact, ok := rangesOf(a)
		if !ok && many && !x.Unordered() {
			one, ok = rangesOfArray(a)
		}
		if !ok {
			continue
		}
		if isExact && !(many && a.Kind == query.PredNot) { // another element may have the excluded value
			exact++
		}
		if !many || a.Kind == query.PredNot && a.Element == nil || mutant.On(mutant.PlanRangeOpen) {
			every = every.and(one)
			continue
		}
		// A field of an element may itself be an array.
		if a.Element != nil && (a.Element.Path == path || mutant.On(mutant.PlanElementFields)) {
			if elements == nil {
				elements = map[*query.Element]ranges{}
			}
			one = elements[a.Element].and(one)
			elements[a.Element] = one
		}
		if some == nil || one.narrower(some) || one.inside(some) {
			some = one
		}
	}
	return some.and(every), exact
}

// present reports whether the predicates require one of the fields of a sparse index to exist.
func present(x *Index, all []query.Predicate) bool {
	return slices.ContainsFunc(all, func(a query.Predicate) bool { return x.field(a.Path) >= 0 && demandsField(&a) })
}

// sorts reports whether the scan provides a sort's order, and whether it must run backward to do so. Fields that are
// bounded to a single value are ignored.
func (w *IndexScan) sorts(s *query.Sort) (ordered, reverse bool) {
	if s.OnlyNatural() && w.Index.IsOrder() {
		w.plain, w.by = true, []query.SortField{{Path: api.Natural, Down: s.Natural() < 0}}
		return true, s.Natural() < 0
	}
	if s == nil || s.OnlyNatural() || !w.Index.Sorted() || !w.Index.hasExactKeys() && !mutant.On(mutant.PlanOrderCut) {
		return false, false
	}
	by, ok := s.FieldsIn(w.Index.Order())
	if !ok {
		return false, false
	}
	fields := w.Index.Spec().Fields
	single := func(path string) bool {
		return slices.ContainsFunc(fields[:w.Single], func(f api.IndexField) bool { return f.Path == path })
	}
	rest, first := fields[max(w.Single, w.Merged):], true
	w.plain = true
	for _, f := range by {
		if single(f.Path) {
			w.plain = false
			continue
		}
		if len(rest) == 0 || rest[0].Path != f.Path {
			return false, false
		}
		if turned := rest[0].Descending != f.Down; first {
			reverse, first = turned, false
		} else if turned != reverse {
			return false, false
		}
		rest = rest[1:]
	}
	w.by = by
	return true, reverse
}

// sortsMerged is like sorts, for a merge of the scan's ranges, which also ignores leading fields that are bounded to
// a list of values. It sets Merged.
func (w *IndexScan) sortsMerged(s *query.Sort) (ordered, reverse bool) {
	if len(w.Keys) > maxMerged {
		return false, false
	}
	for w.Merged = w.Single + 1; w.Merged <= w.Fixed; w.Merged++ {
		if ordered, reverse = w.sorts(s); ordered {
			return true, reverse
		}
	}
	w.Merged = 0
	return false, false
}

// RangesFrom returns the ranges that remain for an ordered plan that resumes at a sort key. They are in scan order,
// unless the plan merges them.
func (p *Plan) RangesFrom(key []byte) (keys []index.Range) {
	switch w := &p.Scans[0]; {
	case len(key) == 0 || !w.plain:
		keys = slices.Clone(w.Keys)
	case w.Merged == 0:
		keys = ranges(w.Keys).intersect(p.from(w.prefix, key))
	default:
		for _, r := range w.Keys {
			keys = append(keys, ranges{r}.intersect(p.from(w.Index.Prefix(r.From, w.Merged), key))...)
		}
	}
	if p.Reverse {
		slices.Reverse(keys)
	}
	return keys
}

// from returns the keys that remain for an ordered plan once it has reached a sort key within a prefix.
func (p *Plan) from(prefix, key []byte) ranges {
	at := slices.Concat(prefix, key)
	if !p.Reverse {
		return ranges{{From: at, To: index.All.To}}
	}
	for i := len(prefix); i < len(at); i++ {
		at[i] = ^at[i]
	}
	return ranges{{From: index.All.From, To: index.After(at)}}
}
