package plan

import (
	"cmp"
	"slices"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

// Index is an index that is available to the planner, with its state in one shard group.
type Index struct {
	Number uint32
	*index.Index
	Traits index.Traits // of the indexed documents in this shard group
	Stats  *Stats       // nil: not collected yet

	otherOrder bool // the index's collation differs from the query's
}

// IndexScan reads key ranges of one index. Invariant: Single <= Fixed <= Bound.
type IndexScan struct {
	Index  *Index
	Keys   []index.Range // the index bounds: sorted, disjoint ranges
	Bound  int           // number of leading fields that have bounds
	Fixed  int           // number of leading fields that are bounded to a list of values
	Single int           // number of leading fields that are bounded to a single value
	Rows   float64       // estimated number of entries in the ranges
	// Dense is set if the ranges are so close together that reading the entries between them costs less than a seek
	// for each range.
	Dense bool
	// Inner, if not nil, makes a full index scan a skip scan: for each value of the first field, it reads only these
	// ranges of the following fields.
	Inner []index.Range
	// Merged, if not 0, is the number of fields that precede the sort fields in an ordered plan that merges its
	// ranges.
	Merged int

	selectivity     float64 // estimated fraction of all documents that a geospatial scan finds
	gaps            float64 // estimated entries outside the ranges that a dense scan or a skip scan reads
	exactPredicates int     // number of predicates that hold for every document within the bounds
	last            ranges  // bounds of the last bounded field
	prefix          []byte  // common prefix of the keys: the fields with a single value
	plain           bool    // the sort that the scan provides has no field that is bounded to a single value

	by []query.SortField // the fields of that sort
}

// Plan is the access path of a query, with its estimated cost.
type Plan struct {
	// IDs is the number of documents that the filter names by ID, if it does. They are fetched directly.
	IDs int
	// Scans find the candidate documents. The plan fetches the union of their results, or the intersection if
	// Intersect is set. A plan without Scans and without IDs is a collection scan.
	Scans     []IndexScan
	Intersect bool
	// ExtraIDs are the IDs in those branches of an $or that have no index scan. Their documents are candidates too.
	ExtraIDs []string
	// Ordered is set if the plan's only scan returns the documents in sort order. Reverse is set if it runs backward
	// to do so.
	Ordered, Reverse bool
	// Decided is set if every candidate matches the filter. Exact is set if each is also found only once.
	Decided, Exact bool
	// EachValue is set if one document for each value of the scan's first field yields all distinct values that the
	// query requests.
	EachValue bool
	// counts is set if the query needs only the number of matches.
	counts bool
	// Cover, if not nil, makes the plan index-only: the entries of its only scan have all that the query reads.
	Cover *Cover

	Cost Cost
	// MaxEntries is the number of entries beyond which a collection scan would have been cheaper. The executor
	// abandons the plan there.
	MaxEntries uint64
	// HasStats is set if the cost was estimated from statistics, not from default selectivities.
	HasStats bool
	// Rejected lists the plans that lost and the indexes that are unusable. It is set only with Query.Explain.
	Rejected []RejectedPlan

	class uint8  // of the estimated number of matches; see classOf
	why   string // why the plan was rejected, if execution feedback is the reason
}

// RejectedPlan describes a plan that was not chosen, for explain output.
type RejectedPlan struct {
	Index string // the names of its indexes
	How   string
	Cost  float64 // microseconds; 0: the index cannot serve the query
	Why   string
}

// Query is the input of the planner.
type Query struct {
	Filter *query.Filter
	Sort   *query.Sort // nil: by ID
	// First is the limit: the number of documents that are needed from the start of the order. 0 means all.
	First uint64
	// InOrder allows plans that scan an index in sort order.
	InOrder bool
	// FirstOfEach is set if only the first document is needed for each value of the sort's first field.
	FirstOfEach bool
	// Count is set if only the number of matches is needed.
	Count bool
	// FieldsOnly is set if the query needs only a document's ID and what Fields, Values or Group reads. It allows an
	// index-only plan.
	FieldsOnly bool
	Fields     *query.Projection
	Values     *query.Values
	Group      *query.Grouping

	Documents uint64 // number of documents that a collection scan would read
	Prefix    bool   // Documents counts only the IDs with the request's prefix
	IDRange   bool   // the filter restricts a collection scan to a range of IDs
	// Hint names the index to use regardless of cost. Empty means no hint.
	Hint string
	// RequireIndex excludes a collection scan. If no index can serve the query, the plan has no Scans.
	RequireIndex bool
	Explain      bool
	// Narrow forbids dense scans, because a transaction depends on every key that it reads.
	Narrow bool
	// Restricted is set if an access policy may hide a matching document or its fields.
	Restricted bool
	// Collection is the ID under which a Cache lists the plan.
	Collection uint32
}

const (
	// maxList limits the values of one field that a scan looks up. maxKeys limits the ranges that result from
	// combining the values of several fields.
	maxList = 100_000
	maxKeys = 1000
	// longList is the length up to which a list becomes index bounds regardless of the cost of computing them.
	longList = 10_000
	// manyRanges is the number of ranges from which a scan may be dense.
	manyRanges = 64
	// maxMerged limits the ranges that an ordered plan merges, as in MongoDB.
	maxMerged = 200
	// maxIntersected limits the scans of an index intersection.
	maxIntersected = 3
)

// planner chooses the plan of one query in one shard group.
//
// The problem: several access paths can serve a query, and their costs differ by orders of magnitude. The planner
// must find a cheap one without reading data, from statistics that may be stale or missing. It must itself be cheap,
// because it runs in every request to a shard group.
//
// The steps, in enumerate (a filter that names its documents by ID needs none of them):
//  1. Extract the predicates that an index can serve, and drop the indexes that a hint or the collation excludes.
//  2. Estimate the number of matches from the selectivity of the predicates, which are assumed to be independent.
//  3. Compute the bounds of a scan of each index, and estimate its entries. The smallest estimate caps the number of
//     matches.
//  4. Build the candidate plans: each scan alone (also index-only, or in sort order), a union for each $or, an
//     intersection, skip scans, and the collection scan.
//  5. Estimate the cost of each candidate (estimateCost), and keep the cheapest. Of equal ones, the first wins.
//
// Invariants:
//   - Every matching document is a candidate of every plan. Bounds may be too wide, but never too narrow. A partial
//     or sparse index is used only if the predicates imply that it has every match.
//   - Statistics decide only which plan is chosen, never what the query returns. Decided, Exact, Ordered and Cover
//     follow from the query, the index's definition and its traits, never from an estimate.
//   - Every index plan has a limit (Plan.MaxEntries) at which the executor may abandon it, which bounds the cost of
//     an underestimate.
type planner struct {
	*Query
	indexes  []Index           // the indexes that plans may use
	stats    []Index           // the indexes whose statistics apply, including some that plans may not use
	all      []query.Predicate // the filter's predicates, as a conjunction
	scalars  []string          // paths that the filter requires not to lead to an array
	whole    bool              // the filter has no conditions besides all and scalars
	docs     float64           // documents that a collection scan reads
	match    float64           // estimated number of matches
	class    uint8             // class of that number, independent of which indexes plans may use
	hasStats bool              // some index has statistics
	filter   float64           // cost of applying the filter to one document

	scan  Plan
	best  Plan
	found bool
	plans []Plan
}

// Choose returns the plan with the lowest estimated cost. The indexes must be sorted by name.
func Choose(q Query, indexes []Index) Plan { return choose(q, indexes, nil) }

// choose is Choose, restricted to the indexes with the numbers in some. nil means all.
func choose(q Query, indexes []Index, some []uint32) Plan {
	if ids, ok := q.Filter.IDs(); ok {
		n := float64(len(ids))
		return Plan{IDs: max(1, len(ids)), HasStats: true, Cost: Cost{Docs: n, Found: n, Micros: n * (lookupCost + matchCost)}}
	}
	r := enumerate(&q, indexes, some)
	p := r.best
	p.HasStats, p.class = r.hasStats || len(p.Scans) == 0, r.class
	if q.Explain {
		p.Rejected = r.rejected()
	}
	return p
}

// Plans returns all candidate plans of a query, for tests that run each of them.
func Plans(q Query, indexes []Index) []Plan {
	q.Explain = true
	return enumerate(&q, indexes, nil).plans
}

// enumerate builds the candidate plans and finds the cheapest. See planner for the steps.
func enumerate(q *Query, indexes []Index, some []uint32) *planner {
	r := &planner{Query: q, indexes: indexes, docs: float64(max(q.Documents, fewDocuments))}
	if q.Prefix {
		r.docs = float64(max(q.Documents, 1))
	}
	if q.Hint != "" {
		r.indexes = slices.DeleteFunc(slices.Clone(indexes), func(x Index) bool { return x.Spec().Name != q.Hint })
	}
	var filter *query.Filter
	filter, r.scalars = q.Filter.WithoutScalars()
	pred, whole, same := extractPredicate(filter, r.indexes)
	r.indexes, r.stats = same, same
	if slices.ContainsFunc(same, hasOtherOrder) {
		r.stats = slices.DeleteFunc(slices.Clone(same), hasOtherOrder)
	}
	if some != nil {
		r.indexes = slices.DeleteFunc(slices.Clone(same), func(x Index) bool { return !slices.Contains(some, x.Number) })
	}
	r.filter = max(matchCost, float64(q.Filter.Tests())*testCost)
	r.match = r.docs * r.selectivity(&pred)
	r.class = classOf(r.match)
	most := float64(maxList)
	if !q.RequireIndex && q.Hint == "" { // every request to a shard group computes the ranges again
		most = min(most, max(longList, r.estimateCost(&r.scan).Micros/rangeCost))
	}
	r.whole = !dropLongLists(&pred, int(most)) && whole
	r.all = conjunction(nil, &pred)
	scans := r.appendScans(nil, r.all)
	if slices.ContainsFunc(scans, func(w IndexScan) bool { return w.Bound > 0 && w.Index.Stats == nil }) {
		// A default selectivity does not justify a scan of the whole collection in insertion order.
		scans = slices.DeleteFunc(scans, func(w IndexScan) bool { return w.Index.IsOrder() })
	}
	for i := range scans {
		r.match = min(r.match, max(scans[i].Rows, 1))
	}
	r.scan.Cost = r.estimateCost(&r.scan)
	for i := range scans {
		r.single(&scans[i])
	}
	for i := range r.all {
		r.union(i)
	}
	r.intersection(scans)
	for i := range scans {
		r.skipScan(scans[i])
	}
	// A count with a limit, whose bounds decide the filter, reads only as many entries as its limit. A collection
	// scan stops early only if the matches are spread evenly.
	isBounded := q.Count && q.First > 0 && r.best.Decided
	if !q.RequireIndex && q.Hint == "" && !isBounded {
		r.consider(r.scan)
	}
	return r
}

// consider estimates the cost of a plan, and keeps the plan if it is the cheapest so far.
func (r *planner) consider(p Plan) {
	if len(p.Scans) > 0 {
		p.Cost = r.estimateCost(&p)
		p.MaxEntries = p.abandonAfter(r.scan.Cost.Micros)
	}
	if r.First > 0 && r.Sort == nil && slices.ContainsFunc(p.Scans, IndexScan.isGuessed) {
		p.MaxEntries = min(p.MaxEntries, 100+r.breakEven())
	}
	if r.Explain {
		r.plans = append(r.plans, p)
	}
	if !r.found || p.Cost.Micros < r.best.Cost.Micros {
		r.best, r.found = p, true
	}
}

// abandonAfter returns the number of entries after which the plan is abandoned for a collection scan with the given
// cost.
func (p *Plan) abandonAfter(scan float64) uint64 {
	each := p.Cost.Micros / max(p.Cost.Keys, 1)
	return 100 + uint64(scan/max(each, entryCost))
}

// appendScans appends a scan for each index that has every document satisfying the predicates. A negation splits a
// range, and the added seeks may cost more than they save, so a scan without the negations is appended too.
func (r *planner) appendScans(out []IndexScan, all []query.Predicate) []IndexScan {
	for i := range r.indexes {
		x := &r.indexes[i]
		r.hasStats = r.hasStats || x.Stats != nil
		w, ok := planScan(x, all)
		if !ok {
			continue
		}
		out = append(out, r.estimate(w, all))
		if len(w.Keys) > 1 && slices.ContainsFunc(all, isNegation) {
			if wider, ok := planScan(x, slices.DeleteFunc(slices.Clone(all), isNegation)); ok && len(wider.Keys) < len(w.Keys) {
				out = append(out, r.estimate(wider, all))
			}
		}
	}
	return out
}

// single considers the plans that use one index scan.
func (r *planner) single(w *IndexScan) {
	p := Plan{Scans: []IndexScan{*w}, Exact: r.whole && w.Index.hasExactKeys() && w.Index.Sorted() && r.boundsAreExact(w), counts: r.Count, Cover: r.cover(w.Index)}
	if p.Decided = p.Exact; r.decidesMultikey(w) {
		p.Decided, p.Exact = true, len(w.Keys) == 1 && w.Keys[0].Whole || mutant.On(mutant.PlanCountsTwice)
	}
	if w.Narrows() || p.Cover != nil && !r.RequireIndex && !r.scansFewIDs() || r.Hint != "" {
		r.consider(p)
	}
	if r.skipsElements(w) {
		r.consider(Plan{Scans: []IndexScan{*w}, EachValue: true})
	}
	if r.InOrder {
		r.ordered(p)
	}
}

// ordered considers a plan with one index in sort order, if the index has that order.
func (r *planner) ordered(p Plan) {
	w := p.Scans[0]
	if narrower, ok := r.withinBranches(&w); ok {
		w = narrower
	}
	p.Ordered, p.Reverse = w.sorts(r.Sort)
	if !p.Ordered && !r.FirstOfEach && float64(r.First) < w.Rows { // a merge pays only if it stops early
		p.Ordered, p.Reverse = w.sortsMerged(r.Sort)
	}
	if p.Ordered {
		w.Dense, w.gaps = false, 0 // a scan in sort order seeks each range
		p.Scans = []IndexScan{w}
		r.consider(p)
	}
}

// scansFewIDs reports whether a collection scan reads only a range of IDs, or stops at the limit of a sort by _id. A
// full index scan can do neither.
func (r *planner) scansFewIDs() bool {
	isSorted, _ := SortsByID(r.Sort)
	return r.IDRange || isSorted && r.InOrder
}

// fetchCost returns the cost of running the scan and fetching every document that it finds.
func (w *IndexScan) fetchCost() float64 {
	return w.seeks()*searchCost + w.gaps*entryCost + w.Rows*(entryCost+lookupCost)
}

func (w *IndexScan) seeks() float64 {
	switch {
	case w.Dense:
		return 1
	case w.Inner != nil:
		return w.gaps * float64(1+len(w.Inner))
	}
	return float64(len(w.Keys))
}

// intersection considers a plan that intersects scans on different fields, which together find fewer documents than
// each alone.
func (r *planner) intersection(scans []IndexScan) {
	scans = slices.DeleteFunc(slices.Clone(scans), func(w IndexScan) bool {
		return w.Bound == 0 || w.Dense || w.Index.Stats == nil // only statistics can show that it pays
	})
	slices.SortStableFunc(scans, func(a, b IndexScan) int { return cmp.Compare(a.fetchCost(), b.fetchCost()) })
	var p Plan
	for _, w := range scans {
		if len(p.Scans) == maxIntersected {
			break
		}
		if slices.ContainsFunc(p.Scans, func(o IndexScan) bool { return w.overlaps(&o) }) {
			continue
		}
		more := Plan{Intersect: true, Scans: append(slices.Clone(p.Scans), w)}
		if len(more.Scans) > 2 && r.estimateCost(&more).Micros > r.estimateCost(&p).Micros {
			break
		}
		p = more
	}
	if len(p.Scans) > 1 {
		r.consider(p)
	}
}

// overlaps reports whether two scans have bounds on the same field, or one is of a partial index whose filter has a
// condition on a bounded field of the other. Their selectivities are then not independent.
func (w *IndexScan) overlaps(o *IndexScan) bool {
	if w.within(o) || o.within(w) {
		return true
	}
	for _, f := range w.Index.Spec().Fields[:w.Bound] {
		if i := o.Index.field(f.Path); i >= 0 && i < o.Bound {
			return true
		}
	}
	return false
}

// within reports whether the filter of w's partial index has a condition on a field that bounds o.
func (w *IndexScan) within(o *IndexScan) bool {
	return slices.ContainsFunc(w.Index.Filter().Paths(), func(path string) bool {
		i := o.Index.field(path)
		return i >= 0 && i < o.Bound
	})
}

// conjunction appends the conjuncts of a predicate to all, and flattens nested conjunctions.
func conjunction(all []query.Predicate, a *query.Predicate) []query.Predicate {
	if a.Kind != query.PredAnd {
		return append(all, *a)
	}
	for i := range a.Of {
		all = conjunction(all, &a.Of[i])
	}
	return all
}
