package advisor

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/shapes"
	"github.com/impossibledb/idb/txn/hlc"
)

// workload is the recent queries of one collection, from all nodes.
type workload struct {
	coll     *placement.Collection
	now      time.Time
	groups   int
	nodes    int
	targets  bool      // its indexes can become global or local
	usable   []uint32  // the indexes that queries may use
	queries  []*query  // the most expensive first
	calls    uint64    // of all time
	complete time.Time // no query since then is missing; zero: unknown
	missing  []string  // nodes that did not respond
}

// query is one shape.
type query struct {
	what, shape string
	rate        float64 // calls per second
	calls       uint64
	// micros and rows are the means of a call. observed is how many calls they are from, and 0 if the
	// collection's indexes have changed since.
	micros, rows float64
	observed     int
	patterns     []shapes.Pattern
	parts        []part // the most frequent first
}

// part is a shape at one node.
type part struct {
	node placement.NodeID
	*shapes.Entry
}

func (a *Advisor) workload(ctx context.Context, v *placement.View, c *placement.Collection) *workload {
	histories := make([]*shapes.History, len(v.Nodes))
	a.reads.Parallel(len(v.Nodes), func(i int) {
		histories[i], _ = a.reads.HistoryOf(ctx, v.Nodes[i].ID, c.ID) // the node is reported as missing
	})
	w := &workload{coll: c, now: a.reads.Opts.Clock.Now().Time(), groups: len(v.Groups), nodes: len(v.Nodes)}
	w.targets = v.Level >= placement.Level5
	for i := range c.Indexes {
		if c.Indexes[i].Usable() {
			w.usable = append(w.usable, uint32(c.Indexes[i].ID))
		}
	}
	byShape, oldest := map[string]*query{}, w.now.Add(-unusedAfter(settingsOf(c)))
	for i, h := range histories {
		if h == nil {
			w.missing = append(w.missing, string(v.Nodes[i].ID))
			continue
		}
		if h.Since != 0 {
			w.complete = latest(w.complete, hlc.Timestamp(h.Since).Time(), h.Forgot)
		}
		for j := range h.Shapes {
			s := &h.Shapes[j]
			if w.calls += s.Calls; s.Usage.To.Before(oldest) {
				continue
			}
			q := &query{what: s.What, shape: s.Shape}
			if byShape[q.key()] == nil {
				byShape[q.key()], w.queries = q, append(w.queries, q)
			}
			q = byShape[q.key()]
			q.parts = append(q.parts, part{v.Nodes[i].ID, s})
		}
	}
	for _, q := range w.queries {
		q.sum(w)
	}
	slices.SortFunc(w.queries, func(a, b *query) int {
		return cmp.Or(cmp.Compare(b.rate*b.micros, a.rate*a.micros), cmp.Compare(a.key(), b.key()))
	})
	return w
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func (q *query) key() string { return q.what + " " + q.shape }

// sum combines the parts. Costs are from the nodes that have run the shape with today's indexes, if any has.
func (q *query) sum(w *workload) {
	slices.SortStableFunc(q.parts, func(a, b part) int { return cmp.Compare(b.Usage.Rate(w.now), a.Usage.Rate(w.now)) })
	first := &q.parts[0].Usage
	q.micros, q.rows, q.patterns = first.Micros, first.Rows, first.Patterns
	for _, p := range q.parts {
		u := &p.Usage
		q.rate, q.calls = q.rate+u.Rate(w.now), q.calls+p.Calls
		if u.IndexSet == shapes.IndexSet(w.usable) && u.Observed > 0 {
			q.observed += u.Observed
			share := float64(u.Observed) / float64(q.observed)
			q.micros, q.rows = q.micros+(u.Micros-q.micros)*share, q.rows+(u.Rows-q.rows)*share
		}
	}
}

func (q *query) uses(index string) bool {
	return slices.ContainsFunc(q.parts, func(p part) bool { return !p.Usage.LastUse(index).IsZero() })
}

// concerns reports whether an index may change the plan of the query.
func (q *query) concerns(spec *api.IndexSpec) bool {
	return q.uses(spec.Name) || slices.ContainsFunc(q.patterns, func(p shapes.Pattern) bool { return p.Mentions(spec.Fields[0].Path) })
}

// isUnused reports whether no query has used an index for the collection's period, of which the history
// must be complete.
func (w *workload) isUnused(x *placement.Index) bool {
	if len(w.missing) > 0 || w.complete.IsZero() {
		return false
	}
	last := latest(w.complete, hlc.Timestamp(x.CreatedAt).Time())
	for _, q := range w.queries {
		for _, p := range q.parts {
			last = latest(last, p.Usage.LastUse(x.Spec.Name))
		}
	}
	return w.now.Sub(last) > unusedAfter(settingsOf(w.coll))
}

func (w *workload) unusedReason() string {
	return fmt.Sprint("no query has used it for ", unusedAfter(settingsOf(w.coll)))
}

// removal is an index that the collection does not need.
type removal struct {
	spec   api.IndexSpec
	reason string
}

// removals lists the redundant and the unused indexes, except those that enforce something.
func (w *workload) removals() (all []removal) {
	for i := range w.coll.Indexes {
		x := &w.coll.Indexes[i]
		if x.Spec.ByValue() || x.Spec.Expires || len(x.Building) > 0 || isRequired(w.coll, x) {
			continue
		}
		longer := slices.IndexFunc(w.coll.Indexes, func(other placement.Index) bool {
			// Of two equivalent indexes, the newer one stays.
			return other.ID != x.ID && other.Usable() && supersedes(&other.Spec, &x.Spec) && (other.ID > x.ID || !supersedes(&x.Spec, &other.Spec))
		})
		if longer >= 0 {
			all = append(all, removal{x.Spec, "redundant: " + w.coll.Indexes[longer].Spec.Name + " begins with the same fields"})
		} else if x.Spec.Kind == "" && w.isUnused(x) {
			all = append(all, removal{x.Spec, "unused: " + w.unusedReason()})
		}
	}
	return all
}

// isRequired reports whether a reference or an event stream depends on an index.
func isRequired(c *placement.Collection, x *placement.Index) bool {
	if c.Policy(api.PolicyStreams) != nil && x.Spec.Fields[0].Path == api.EventPosition {
		return true
	}
	return slices.ContainsFunc(c.AllReferences(), func(r reference.Reference) bool {
		needed := c.ReferenceIndex(r.Field)
		return needed != nil && needed.ID == x.ID
	})
}

// supersedes reports whether every query that can use the index b can use a in the same way.
func supersedes(a, b *api.IndexSpec) bool {
	return a.Kind == "" && b.Kind == "" && !a.Sparse && len(a.Projection) == 0 && bytes.Equal(a.Collation, b.Collation) &&
		(len(a.Partial) == 0 && len(b.Partial) == 0 && !b.Sparse || len(a.Partial) > 0 && bytes.Equal(a.Partial, b.Partial)) &&
		len(a.Fields) >= len(b.Fields) && slices.Equal(a.Fields[:len(b.Fields)], b.Fields) && stores(a, b.Include)
}

// stores reports whether an index has some paths, as keys or included.
func stores(spec *api.IndexSpec, paths []string) bool {
	return !slices.ContainsFunc(paths, func(path string) bool { return !hasPath(spec.Fields, path) && !slices.Contains(spec.Include, path) })
}

func hasPath(fields []api.IndexField, path string) bool {
	return slices.ContainsFunc(fields, func(f api.IndexField) bool { return f.Path == path })
}
