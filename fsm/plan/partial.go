package plan

import (
	"slices"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// maxAlternatives limits the branches of an $or, or the values of an $in, that are compared with an index's filter.
const maxAlternatives = 1000

// implied reports whether every document that satisfies the predicates is in a partial index.
func implied(x *Index, all []query.Ask) bool { return x.implies(all, x.Filter()) }

func (x *Index) implies(all []query.Ask, c *index.Condition) bool {
	if c.Path == "" && !c.Any {
		return !slices.ContainsFunc(c.Of, func(part index.Condition) bool { return !x.implies(all, &part) })
	}
	if slices.ContainsFunc(c.Of, func(part index.Condition) bool { return x.implies(all, &part) }) {
		return true
	}
	return slices.ContainsFunc(all, func(a query.Ask) bool {
		if parts := alternatives(&a, c.Any); parts != nil {
			return !slices.ContainsFunc(parts, func(part query.Ask) bool { return !x.implies(conjunction(nil, &part), c) })
		}
		return c.Path != "" && a.Path == c.Path && x.includes(c, &a)
	})
}

// alternatives returns the branches of an $or or, if lists is set, an equality for each value of an $in. It returns
// nil if there are none, or too many.
func alternatives(a *query.Ask, lists bool) (parts []query.Ask) {
	switch {
	case a.Kind == query.AskAny && len(a.Of) <= maxAlternatives:
		return a.Of
	case a.Kind == query.AskIn && lists && len(a.In) <= maxAlternatives:
		for i := range a.In {
			parts = append(parts, query.Ask{Kind: query.AskEqual, Path: a.Path, In: a.In[i : i+1]})
		}
	}
	return parts
}

// includes reports whether a predicate implies a condition on the same field in the index's filter.
func (x *Index) includes(c *index.Condition, a *query.Ask) bool {
	switch a.Kind {
	case query.AskExists:
		return c.IncludesType("")
	case query.AskNot:
		return demandsField(a) && c.IncludesType("")
	case query.AskPrefix:
		some, _, _ := rangesOf(a)
		return !slices.ContainsFunc(some, func(r index.Range) bool { return !c.Includes(r) })
	}
	for _, v := range a.In {
		if a.Kind == query.AskType {
			if name, _ := v.Str(); !c.IncludesType(name) {
				return false
			}
		} else if r, ok := x.Satisfying(compared[a.Kind], v); !ok || !c.Includes(r) {
			return false
		}
	}
	return true
}
