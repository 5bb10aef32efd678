package advisor

import (
	"bytes"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/shapes"
)

// Costs in microseconds, as in fsm/plan.
const (
	seekCost    = 15
	fetchCost   = 16  // read an entry, and fetch and match its document
	coveredCost = 1.5 // read and match an entry
	scanCost    = 2.5 // read and match a document in a collection scan
)

const (
	// A query needs an index that divides its cost by minFactor, and saves minSaving microseconds.
	minFactor = 2
	minSaving = 300
	// A covering index is for queries with at least minCoveredRows, and includes at most maxIncluded fields.
	minCoveredRows = 20
	maxIncluded    = 4
)

// need is one way in which an index can serve a pattern of a query.
type need struct {
	effect
	pattern *shapes.Pattern
	equal   []string         // the first fields, in any order
	rest    []api.IndexField // the following ones
	sorted  int              // how many of rest give the order of the result
	include []string
	// fallback: it is only for the case that the better indexes were rejected.
	fallback bool
}

// needs returns the best index that the collection lacks, for each query that would gain from one.
func (w *workload) needs(r *record) (all []need) {
	for _, q := range w.queries {
		for i := range q.patterns {
			if n, ok := w.choose(q, &q.patterns[i], r); ok {
				all = append(all, n)
			}
		}
	}
	return all
}

func (w *workload) choose(q *query, p *shapes.Pattern, r *record) (need, bool) {
	served := false
	for _, n := range variants(p, q.rows) {
		each := float64(fetchCost)
		if p.Reads != nil && stores(new(n.spec()), p.Reads) {
			each = coveredCost
		}
		n.effect = effect{query: q, without: q.micros, with: seekCost*float64(w.groups) + q.rows*each, share: 1 / float64(len(q.patterns))}
		switch {
		case slices.ContainsFunc(w.coll.Indexes, func(x placement.Index) bool { return !x.Dropped && x.Failed == "" && n.servedBy(&x.Spec) }):
			served = true
		case served && (n.fallback || q.observed == 0): // the cost may be from before that index
		case n.without < minFactor*n.with || n.without-n.with < minSaving || r.hasRejected(&n, w.now):
		default:
			return n, true
		}
	}
	return need{}, false
}

// variants lists the indexes for a pattern, the most promising first. Whether equality, sort, range beats
// equality, range depends on the values, so the other order is tried if a query stays expensive.
func variants(p *shapes.Pattern, rows float64) (all []need) {
	add := func(equal []string, sort []api.IndexField, others []string) {
		n := need{pattern: p, equal: equal}
		for i, f := range slices.Concat(sort, ascending(others)) {
			if !slices.Contains(equal, f.Path) && !hasPath(n.rest, f.Path) {
				if n.rest = append(n.rest, f); i < len(sort) {
					n.sorted++
				}
			}
		}
		if len(equal) > 0 || len(n.rest) > 0 && n.rest[0].Path != doc.FieldID {
			all = append(all, n)
		}
	}
	bounded := slices.Concat(p.In, p.Range)
	if len(p.Equal)+len(bounded)+len(p.Sort) == 0 {
		bounded = p.Exists
	}
	sortFirst := len(bounded) == 0 || len(p.Sort) > 0 && (bounded[0] == p.Sort[0].Path || p.Limited && len(p.In) == 0)
	if sortFirst {
		add(p.Equal, p.Sort, bounded)
	}
	for i := range bounded {
		add(p.Equal, nil, slices.Concat(bounded[i:], bounded[:i]))
	}
	if !sortFirst && len(p.Sort) > 0 && p.Limited {
		add(p.Equal, p.Sort, bounded)
	}
	if len(all) > 0 && rows >= minCoveredRows {
		covering := all[0]
		key := covering.spec().Fields
		covering.include = slices.DeleteFunc(slices.Clone(p.Reads), func(path string) bool { return hasPath(key, path) })
		if n := len(covering.include); n > 0 && n <= maxIncluded {
			all = slices.Insert(all, 0, covering)
		}
	}
	for _, path := range p.Equal {
		all = append(all, need{pattern: p, equal: []string{path}, fallback: true})
	}
	return all
}

func ascending(paths []string) (fields []api.IndexField) {
	for _, path := range paths {
		fields = append(fields, api.IndexField{Path: path})
	}
	return fields
}

// spec is the index that serves only this need.
func (n *need) spec() api.IndexSpec {
	fields, _ := n.extend(nil)
	return api.IndexSpec{Fields: fields, Include: n.include, Collation: n.pattern.Collation}
}

// extend returns the shortest key that begins with some fields and serves the need, if there is one.
func (n *need) extend(fields []api.IndexField) (key []api.IndexField, ok bool) {
	for i, f := range fields[:min(len(fields), len(n.equal)+len(n.rest))] {
		if j := i - len(n.equal); j < 0 {
			ok = slices.Contains(n.equal, f.Path)
		} else { // an index on one sort field is also read in reverse
			ok = f.Path == n.rest[j].Path && !f.Hashed && (f.Descending == n.rest[j].Descending || j >= n.sorted || n.sorted == 1)
		}
		if !ok {
			return nil, false
		}
	}
	key = slices.Clone(fields)
	for _, f := range slices.Concat(ascending(n.equal), n.rest) {
		if !hasPath(key, f.Path) {
			key = append(key, f)
		}
	}
	return key, true
}

// servedBy reports whether an index is as good as the need's own.
func (n *need) servedBy(spec *api.IndexSpec) bool {
	if spec.Kind != "" || !bytes.Equal(spec.Collation, n.pattern.Collation) || !stores(spec, n.include) {
		return false
	}
	rest := *n
	if len(spec.Partial) > 0 {
		if !bytes.Equal(spec.Partial, partialFilter(n.pattern)) {
			return false
		}
		rest.equal = slices.DeleteFunc(slices.Clone(n.equal), func(path string) bool { return isFlag(n.pattern, path) })
	}
	key, ok := rest.extend(spec.Fields)
	return ok && len(key) == len(spec.Fields)
}

func isFlag(p *shapes.Pattern, path string) bool {
	_, constant := p.Flags[path]
	return constant
}

// partialFilter has the conditions that all queries of a pattern share; nil: there are none. It is also nil
// for a query that an index can answer alone, which needs those fields in the key.
func partialFilter(p *shapes.Pattern) []byte {
	conditions := map[string]any{}
	for _, path := range p.Exists {
		conditions[path] = map[string]bool{"$exists": true}
	}
	for path, value := range p.Flags {
		conditions[path] = value
	}
	if len(conditions) == 0 || p.Reads != nil && len(p.Exists) == 0 {
		return nil
	}
	filter := doc.AppendMapHead(nil, len(conditions))
	for _, path := range slices.Sorted(maps.Keys(conditions)) {
		value, _ := doc.Form2.Marshal(conditions[path]) // these types cannot fail
		filter = append(doc.AppendString(filter, path), value...)
	}
	return filter
}
