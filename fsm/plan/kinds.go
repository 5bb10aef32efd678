package plan

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

// Kind is a kind of index: the keys of a document, and the key ranges of a predicate.
type Kind interface {
	index.Kind
	// Ranges returns ranges that contain a key of every document that satisfies all predicates. They may contain
	// more, because the filter is applied afterwards. ok is false if the index cannot serve the predicates.
	Ranges(x *index.Index, all []query.Predicate) (keys []index.Range, ok bool)
}

// kinds plans an index scan for each name of index.Kind.
var kinds = map[string]func(*Index, []query.Predicate) (IndexScan, bool){
	index.Ordered:  (*Index).byFields,
	index.Wildcard: (*Index).byPath,
}

// Register adds a kind of index, which a definition selects by name. Call it during initialization.
func Register(name string, kind Kind) {
	index.Register(name, kind)
	kinds[name] = func(x *Index, all []query.Predicate) (IndexScan, bool) {
		keys, ok := kind.Ranges(x.Index, all)
		w := IndexScan{Index: x, Keys: ranges(keys).normalize(), Bound: 1}
		if ranges(w.Keys).points() {
			w.Fixed = 1
		}
		return w, ok
	}
}

// extractPredicate returns the filter's predicate, whether it expresses the whole filter, and the indexes that can
// serve it. An index with another collation serves only predicates without strings. If such an index is partial, it
// may lack matching documents, and is dropped.
func extractPredicate(f *query.Filter, indexes []Index) (pred query.Predicate, whole bool, same []Index) {
	order := f.Order()
	same = make([]Index, 0, len(indexes))
	for _, x := range indexes {
		x.otherOrder = !x.Order().Serves(order) && !x.IsOrder()
		if !x.Sorted() {
			x.Stats = nil // statistics describe values, and these keys are not values
		}
		if !x.otherOrder || x.Sorted() && !x.Partial() {
			same = append(same, x)
		}
	}
	if order == nil {
		pred, whole = f.Predicate()
		return pred, whole, same
	}
	if len(same) > 0 {
		pred, whole = f.CollatedPredicate()
		withoutPatterns(&pred)
	}
	return pred, whole, same
}

func hasOtherOrder(x Index) bool { return x.otherOrder }

// withoutText returns the predicates whose result does not depend on a collation.
func withoutText(all []query.Predicate) []query.Predicate {
	out := slices.Clone(all)
	for i := range out {
		if slices.ContainsFunc(out[i].In, collation.HasText) {
			out[i] = query.Predicate{}
		}
		out[i].Of = withoutText(out[i].Of)
	}
	return out
}

// withoutPatterns removes the predicates of regular expressions. They match the original strings, and an index with a
// collation has collation keys instead.
func withoutPatterns(a *query.Predicate) {
	if a.Kind == query.PredPrefix {
		*a = query.Predicate{}
	}
	for i := range a.Of {
		withoutPatterns(&a.Of[i])
	}
}

// collatable returns the predicates in the form in which the index's collation can serve them. An index with outdated
// collation keys finds equal strings, but its order of strings is not the query's.
func (x *Index) collatable(all []query.Predicate) []query.Predicate {
	if x.otherOrder && !mutant.On(mutant.PlanOtherOrder) {
		return withoutText(all)
	}
	if !x.Order().Outdated() {
		return all
	}
	out := slices.Clone(all)
	for i := range out {
		a := &out[i]
		if a.Kind == query.PredNot {
			*a = query.Predicate{} // strings that differ may have one outdated key
		}
		a.Of, a.In = x.collatable(a.Of), slices.Clone(a.In)
		for j, v := range a.In {
			if v.Kind() == doc.KindString && (a.Kind == query.PredEqual || a.Kind == query.PredIn) {
				a.In[j] = x.Order().Downgrade(v)
			} else if collation.HasText(v) {
				*a = query.Predicate{}
				break
			}
		}
	}
	return out
}

// bounded is bounds for the index field at a position. A hashed field can be bounded only to single values, and never
// exactly.
func (x *Index) bounded(all []query.Predicate, field int) (some ranges, exact int) {
	f := x.Spec().Fields[field]
	some, exact = x.bounds(all, f.Path)
	if !f.Hashed {
		return some, exact
	}
	if some == nil || !some.points() {
		return nil, 0
	}
	return some, 0
}

// byPath is planScan for a wildcard index. It uses the predicates on one path. A document without the field has no
// key for it, so the index cannot serve null.
func (x *Index) byPath(all []query.Predicate) (w IndexScan, ok bool) {
	var best ranges
	path := ""
	for i := range all {
		if !x.Covers(all[i].Path) || all[i].Path == path {
			continue
		}
		some, _ := x.bounds(slices.DeleteFunc(slices.Clone(all), admitsMap), all[i].Path)
		if some == nil || !some.within(&index.NonNull) {
			continue
		}
		if best == nil || some.narrower(best) {
			best, path = some, all[i].Path
		}
	}
	if best == nil || len(best) > maxList {
		return w, false
	}
	w = IndexScan{Index: x, Keys: make([]index.Range, 0, len(best)), Bound: 1, last: best}
	for _, r := range best {
		w.Keys = append(w.Keys, x.AtPath(path, r))
	}
	if w.Keys = ranges(w.Keys).normalize(); best.points() {
		w.Fixed = 1
	}
	return w, true
}

// admitsMap reports whether a predicate can hold for an object. A wildcard index has keys for an object's fields, not
// for the object.
func admitsMap(a query.Predicate) bool {
	return a.Kind == query.PredNot || slices.ContainsFunc(a.In, func(v doc.Raw) bool {
		name, _ := v.Text()
		return v.Kind() == doc.KindMap || a.Kind == query.PredType && string(name) == "object"
	})
}

// Prefix returns the keys of the values that a filter gives the first n fields of an index. ok is false unless it
// has an equality for each of them.
func Prefix(x *index.Index, f *query.Filter, n int) (prefix []byte, ok bool) {
	pred, _ := f.Predicate()
	all := conjunction(nil, &pred)
	for i, field := range x.Spec().Fields[:n] {
		at := slices.IndexFunc(all, func(a query.Predicate) bool {
			return a.Kind == query.PredEqual && a.Path == field.Path
		})
		if at < 0 {
			return nil, false
		}
		prefix = x.AppendField(prefix, i, all[at].In[0], new(index.Keys))
	}
	return prefix, true
}
