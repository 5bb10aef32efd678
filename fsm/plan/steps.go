package plan

import "math"

// Descriptions of steps, exported for code that renders plans in another format.
const (
	CountEntries   = "count entries"
	FetchByID      = "fetch documents by ID"
	CollectionScan = "collection scan"
	FetchAll       = "fetch documents"
	FetchUncovered = "fetch documents not covered by the index"
	Intersection   = "intersection of"
	AndSort        = ", sort"       // suffix of a step that also sorts
	IndexOnly      = ", index only" // suffix of the text of a covered plan
)

// Step is a node of a plan tree. Its inputs follow it in the list, one level deeper.
type Step struct {
	Depth          int
	What, Index    string
	Expected, Rows uint64
}

// ExecStats counts what the execution of a plan has read.
type ExecStats struct {
	Entries    []uint64 // for each index scan
	Candidates uint64   // documents that the index scans found together
	Covered    uint64   // candidates that were served from their entries alone
	Docs       uint64   // documents examined
	Found      uint64   // documents that match
}

// All returns the total number of entries read.
func (r *ExecStats) All() (n uint64) {
	for _, e := range r.Entries {
		n += e
	}
	return n
}

// Steps returns the plan as a tree, with estimated and actual rows.
func (p *Plan) Steps(r *ExecStats, sorted bool) (out []Step) {
	add := func(depth int, what, index string, expected float64, rows uint64) {
		out = append(out, Step{depth, what, index, uint64(math.Ceil(expected)), rows})
	}
	what := "match the filter"
	if sorted && !p.Ordered {
		what += AndSort
	}
	if p.Decided && p.counts && r.Docs == 0 {
		add(0, CountEntries, "", p.Cost.Found, r.Found)
	} else {
		add(0, what, "", p.Cost.Found, r.Found)
		switch {
		case p.IDs > 0:
			add(1, FetchByID, "", p.Cost.Docs, r.Docs)
		case len(p.Scans) == 0:
			add(1, CollectionScan, "", p.Cost.Docs, r.Docs)
		case p.Cover != nil:
			add(1, FetchUncovered, "", p.Cost.Docs, r.Docs)
		default:
			add(1, FetchAll, "", p.Cost.Docs, r.Docs)
		}
	}
	depth := len(out)
	if len(p.Scans) > 1 {
		what, expected := "union of", 0.0
		for i := range p.Scans {
			expected += p.Scans[i].Rows
		}
		if p.Intersect {
			what, expected = Intersection, p.Cost.Docs
		}
		add(depth, what, "", expected, r.Candidates)
		depth++
	}
	for i := range p.Scans {
		w := &p.Scans[i]
		expected, rows := w.Rows+w.gaps, uint64(0)
		if p.Ordered {
			expected = p.Cost.Keys
		}
		if i < len(r.Entries) {
			rows = r.Entries[i]
		}
		add(depth, w.String(), w.Index.Spec().Name, expected, rows)
	}
	return out
}
