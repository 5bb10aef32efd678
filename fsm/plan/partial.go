package plan

import (
	"slices"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// maxAlternatives limits the branches of an $or, or the values of an $in, that are compared with an index's filter.
const maxAlternatives = 1000

// implied reports whether every document that satisfies the predicates is in a partial index.
func implied(x *Index, all []query.Predicate) bool { return x.implies(all, x.Filter()) }

func (x *Index) implies(all []query.Predicate, c *index.Condition) bool {
	if c.Path == "" && !c.Any {
		return !slices.ContainsFunc(c.Of, func(part index.Condition) bool { return !x.implies(all, &part) })
	}
	if slices.ContainsFunc(c.Of, func(part index.Condition) bool { return x.implies(all, &part) }) {
		return true
	}
	return slices.ContainsFunc(all, func(a query.Predicate) bool {
		if parts := alternatives(&a, c.Any); parts != nil {
			return !slices.ContainsFunc(parts, func(part query.Predicate) bool { return !x.implies(conjunction(nil, &part), c) })
		}
		return c.Path != "" && a.Path == c.Path && x.includes(c, &a)
	})
}

// alternatives returns the branches of an $or or, if lists is set, an equality for each value of an $in. It returns
// nil if there are none, or too many.
func alternatives(a *query.Predicate, lists bool) (parts []query.Predicate) {
	switch {
	case a.Kind == query.PredOr && len(a.Of) <= maxAlternatives:
		return a.Of
	case a.Kind == query.PredIn && lists && len(a.In) <= maxAlternatives:
		for i := range a.In {
			parts = append(parts, query.Predicate{Kind: query.PredEqual, Path: a.Path, In: a.In[i : i+1]})
		}
	}
	return parts
}

// includes reports whether a predicate implies a condition on the same field in the index's filter.
func (x *Index) includes(c *index.Condition, a *query.Predicate) bool {
	switch a.Kind {
	case query.PredExists:
		return c.IncludesType("")
	case query.PredNot:
		return demandsField(a) && c.IncludesType("")
	case query.PredPrefix:
		some, _, _ := rangesOf(a)
		return !slices.ContainsFunc(some, func(r index.Range) bool { return !c.Includes(r) })
	}
	for _, v := range a.In {
		if a.Kind == query.PredType {
			if name, _ := v.Str(); !c.IncludesType(name) {
				return false
			}
		} else if r, ok := x.Satisfying(compared[a.Kind], v); !ok || !c.Includes(r) {
			return false
		}
	}
	return true
}
