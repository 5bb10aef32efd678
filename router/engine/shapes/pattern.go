package shapes

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

// Limits of what a shape remembers.
const (
	maxBranches  = 4 // of an $or
	maxFields    = 6 // of each list of a pattern
	maxPathBytes = 128
)

// Pattern is what a query, or one branch of its $or, asks of an index.
type Pattern struct {
	Equal  []string         `json:",omitempty"` // paths that are compared with one value
	In     []string         `json:",omitempty"` // with a list of values
	Range  []string         `json:",omitempty"`
	Exists []string         `json:",omitempty"`
	Flags  map[string]bool  `json:",omitempty"` // those of Equal whose value is always this boolean
	Sort   []api.IndexField `json:",omitempty"`

	Limited   bool   `json:",omitempty"`
	Collation []byte `json:",omitempty"`
	// Reads are all the paths that the query needs; nil: it needs whole documents.
	Reads []string `json:",omitempty"`
}

// PatternsOf analyzes a query. It returns nil if no ordered index can help. withTimes says that the cluster can
// index _createdAt and _updatedAt.
func PatternsOf(req *api.FindRequest, q *scan.Query, withTimes bool) []Pattern {
	if q.Rank != nil || req.Hint != "" || len(req.Collation) > api.MaxPartialBytes {
		return nil
	}
	filter := q.Planned()
	ask, _ := filter.CollatedPredicate()
	if !withTimes {
		dropTimes(&ask)
	}
	p := Pattern{Limited: req.Limit > 0, Reads: readsOf(req, q)}
	if filter.Order() != nil {
		p.Collation = bytes.Clone(req.Collation)
	}
	branches := p.add(&ask)
	if len(p.Equal)+len(p.In) == 0 && len(branches) > 0 && len(branches) <= maxBranches {
		if all := patternsOfBranches(branches, p.Collation); all != nil {
			return all
		}
	}
	if q.Sort != nil {
		fields, _ := q.Sort.FieldsIn(filter.Order())
		for _, f := range fields[:min(len(fields), maxFields)] {
			if !indexable(f.Path) || !withTimes && index.IsTime(f.Path) {
				break
			}
			p.Sort = append(p.Sort, api.IndexField{Path: strings.Clone(f.Path), Descending: f.Down})
		}
	}
	if !p.narrows() && len(p.Sort) == 0 {
		return nil
	}
	return []Pattern{p}
}

func dropTimes(a *query.Predicate) {
	if index.IsTime(a.Path) {
		*a = query.Predicate{}
	}
	for i := range a.Of {
		dropTimes(&a.Of[i])
	}
}

// patternsOfBranches returns nil unless every branch can use an index, because a union needs them all.
func patternsOfBranches(branches []query.Predicate, collation []byte) (all []Pattern) {
	for i := range branches {
		p := Pattern{Collation: collation}
		if p.add(&branches[i]); !p.narrows() {
			return nil
		}
		all = append(all, p)
	}
	return all
}

func (p *Pattern) narrows() bool { return len(p.Equal)+len(p.In)+len(p.Range)+len(p.Exists) > 0 }

// add notes the comparisons that must all hold, and returns the branches of an $or among them.
func (p *Pattern) add(a *query.Predicate) (branches []query.Predicate) {
	switch a.Kind {
	case query.PredAnd:
		for i := range a.Of {
			if of := p.add(&a.Of[i]); of != nil {
				branches = of
			}
		}
	case query.PredOr:
		return a.Of
	case query.PredEqual:
		p.Equal = withPath(p.Equal, a.Path)
		if i := slices.Index(p.Equal, a.Path); i >= 0 && a.In[0].Kind() == doc.KindBool && a.Element == nil {
			if p.Flags == nil {
				p.Flags = map[string]bool{}
			}
			p.Flags[p.Equal[i]], _ = a.In[0].Bool()
		}
	case query.PredIn:
		p.In = withPath(p.In, a.Path)
	case query.PredLess, query.PredLessOrEqual, query.PredGreater, query.PredGreaterOrEqual, query.PredPrefix:
		p.Range = withPath(p.Range, a.Path)
	case query.PredExists:
		p.Exists = withPath(p.Exists, a.Path)
	}
	return branches
}

func withPath(paths []string, path string) []string {
	if !indexable(path) || path == doc.FieldID || len(paths) == maxFields || slices.Contains(paths, path) {
		return paths
	}
	return append(paths, strings.Clone(path)) // do not retain the request's buffer
}

// indexable excludes paths that the list of fields in an idb command would have to escape.
func indexable(path string) bool {
	return path != "" && len(path) <= maxPathBytes && path[0] != '-' && !strings.ContainsAny(path, "$,:\x00\n")
}

// readsOf lists the paths that an index must have to answer a query alone; nil: none can.
func readsOf(req *api.FindRequest, q *scan.Query) (all []string) {
	covered := q.Rules == nil && (req.Want == api.WantCount || q.Values != nil || q.Grouping != nil || req.Bare && q.Fields != nil)
	add := func(paths []string, ok bool) {
		covered = covered && ok
		for _, path := range paths {
			all = withPath(all, path)
			covered = covered && (path == doc.FieldID || slices.Contains(all, path))
		}
	}
	add(q.Filter.Reads())
	if q.Sort != nil {
		add(q.Sort.Reads())
	}
	if q.Values != nil {
		add(q.Values.Reads())
	}
	if q.Grouping != nil {
		add(q.Grouping.Reads())
	}
	if q.Fields != nil {
		add(q.Fields.Paths())
	}
	if !covered {
		return nil
	}
	return all
}

// Refine replaces the patterns with those of a new sample. It keeps the flags that have not changed.
func (u *Usage) Refine(patterns []Pattern) {
	for i := range min(len(patterns), len(u.Patterns)) {
		maps.DeleteFunc(patterns[i].Flags, func(path string, value bool) bool {
			before, constant := u.Patterns[i].Flags[path]
			return !constant || before != value
		})
	}
	u.Patterns = patterns
}

// Mentions reports whether the pattern has a condition on a path, or sorts by it.
func (p *Pattern) Mentions(path string) bool {
	return slices.Contains(slices.Concat(p.Equal, p.In, p.Range, p.Exists), path) ||
		slices.ContainsFunc(p.Sort, func(f api.IndexField) bool { return f.Path == path })
}
