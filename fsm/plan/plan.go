package plan

import (
	"cmp"
	"slices"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

// Index is an index that may be used.
type Index struct {
	Number uint32
	*index.Index
	Traits index.Traits // of the documents that it has here
	Stats  *Stats       // nil: not known yet

	otherOrder bool // it compares strings differently from the query
}

// Walk goes through the entries of one index.
type Walk struct {
	Index *Index
	Keys  []index.Range // in order; none touches another
	Bound int           // so many fields, the first ones, are bounded
	Fixed int           // and so many of them to certain values
	One   int           // and so many of these to a single one
	Rows  float64       // entries that it meets, about
	// Dense: the ranges lie so close together that reading the entries between them costs less
	// than a seek for each.
	Dense bool
	// Inner, if not nil, narrows a walk that has all keys: behind each value of the first field, it reads only
	// these ranges of the following fields.
	Inner []index.Range
	// Merged, if not 0, is how many fields precede those of the sort in an ordered plan that merges its ranges.
	Merged int

	share  float64 // of all documents, that a geospatial walk is expected to meet
	gaps   float64 // entries outside the ranges that a dense or an inner walk reads, about
	told   int     // comparisons that hold for every document with one of the keys
	last   ranges  // of the last field that is bounded
	prefix []byte  // of the keys: those of the single values
	plain  bool    // a sort that the walk serves has none of the fields with single values

	by []query.SortField // of that sort
}

// Plan is how documents are found.
type Plan struct {
	// IDs is how many documents the filter names, if it names them: they are looked up.
	IDs int
	// Walks find the documents; those of all are fetched or, if Both is set, those that
	// every walk finds. None: all documents are looked at.
	Walks []Walk
	Both  bool
	// Named are the IDs in the other branches of an $or. Their documents are candidates too.
	Named []string
	// Ordered: the one walk has the documents in the sort's order; Reverse, if it goes
	// from the last entry to the first.
	Ordered, Reverse bool
	// Decided: every document that is found matches. Exact: it is also found once.
	Decided, Exact bool
	// EachValue: one document for each value of the walk's first field has all distinct values that are wanted.
	EachValue bool
	// counts: only the number of documents is wanted.
	counts bool
	// Cover, if not nil, answers from the one walk's entries alone.
	Cover *Cover

	Cost Cost
	// Most is after how many entries a look at all documents would have cost less.
	Most uint64
	// Known: what it costs was reckoned from statistics, and not guessed.
	Known bool
	// Others are the plans that lost, and the indexes that do not help; with Explain.
	Others []Other

	class uint8  // of the estimated number of matches; see classOf
	why   string // it was rejected, if that was learned
}

// Other is a plan that was not taken.
type Other struct {
	Index string // names
	How   string
	Cost  float64 // microseconds; 0: it cannot serve the query
	Why   string
}

// Question is what is planned for.
type Question struct {
	Filter *query.Filter
	Sort   *query.Sort // nil: by ID
	// First is how many documents are wanted, the first ones of the order; 0: all.
	First uint64
	// InOrder: the documents may be looked at in the sort's order.
	InOrder bool
	// FirstOfEach: of the documents with one value in the sort's first field, only the first is needed.
	FirstOfEach bool
	// Count: only how many documents match is wanted.
	Count bool
	// Bare: of a document only its ID is wanted, and what Fields, Values or Group shows.
	Bare   bool
	Fields *query.Projection
	Values *query.Values
	Group  *query.Grouping

	Documents uint64 // that a look at all of them meets
	Prefix    bool   // they are those whose IDs begin with a prefix
	IDRange   bool   // the filter restricts a collection scan to a range of IDs
	// Hint is the name of the index to use, whatever others promise; empty: none.
	Hint string
	// Must refuses a plan that looks at all documents: the answer has no walks then.
	Must    bool
	Explain bool
	// Narrow forbids dense walks: a transaction depends on the keys that it reads.
	Narrow bool
	// Restricted: an access policy may hide a document that matches, or its fields.
	Restricted bool
	// Collection is the ID under which a Cache lists the plan.
	Collection uint32
}

const (
	// maxList is how many values of one field a walk looks up at most, and maxKeys how many ranges
	// there may be when those of several fields are combined.
	maxList = 100_000
	maxKeys = 1000
	// longList is how many values a list may have without regard to the cost of computing their ranges.
	longList = 10_000
	// manyRanges is from how many ranges on a walk may be dense.
	manyRanges = 64
	// maxMerged is how many ranges an ordered plan merges, as in MongoDB.
	maxMerged = 200
	// maxBoth is how many walks find documents together.
	maxBoth = 3
)

// reckoning is a question on its way to a plan.
type reckoning struct {
	*Question
	indexes []Index     // that may be used
	stats   []Index     // whose statistics count, as those of others do too
	all     []query.Ask // what the filter asks; all of it holds
	scalars []string    // paths that must lead to no array
	whole   bool        // and nothing else is asked
	docs    float64     // that a look at all documents meets
	match   float64     // of them match, about
	class   uint8       // of that number, whichever indexes may be used
	known   bool        // there are statistics
	filter  float64     // what it costs to apply the filter to a document

	scan   Plan
	best   Plan
	found  bool
	others []Plan
}

// Choose finds the plan that costs least. The indexes are in order of their names.
func Choose(q Question, indexes []Index) Plan { return choose(q, indexes, nil) }

// choose is Choose, but only some of the indexes may be used; nil: all.
func choose(q Question, indexes []Index, some []uint32) Plan {
	if ids, ok := q.Filter.IDs(); ok {
		n := float64(len(ids))
		return Plan{IDs: max(1, len(ids)), Known: true, Cost: Cost{Docs: n, Found: n, Micros: n * (lookupCost + matchCost)}}
	}
	r := reckon(&q, indexes, some)
	p := r.best
	p.Known, p.class = r.known || len(p.Walks) == 0, r.class
	if q.Explain {
		p.Others = r.lost()
	}
	return p
}

// Plans are all that can serve a query, for tests that try each of them.
func Plans(q Question, indexes []Index) []Plan {
	q.Explain = true
	return reckon(&q, indexes, nil).others
}

// reckon makes the plans, and finds the best one.
func reckon(q *Question, indexes []Index, some []uint32) *reckoning {
	r := &reckoning{Question: q, indexes: indexes, docs: float64(max(q.Documents, fewDocuments))}
	if q.Prefix {
		r.docs = float64(max(q.Documents, 1))
	}
	if q.Hint != "" {
		r.indexes = slices.DeleteFunc(slices.Clone(indexes), func(x Index) bool { return x.Spec().Name != q.Hint })
	}
	var asked *query.Filter
	asked, r.scalars = q.Filter.WithoutScalars()
	ask, whole, same := asks(asked, r.indexes)
	r.indexes, r.stats = same, same
	if slices.ContainsFunc(same, hasOtherOrder) {
		r.stats = slices.DeleteFunc(slices.Clone(same), hasOtherOrder)
	}
	if some != nil {
		r.indexes = slices.DeleteFunc(slices.Clone(same), func(x Index) bool { return !slices.Contains(some, x.Number) })
	}
	r.filter = max(matchCost, float64(q.Filter.Tests())*testCost)
	r.match = r.docs * r.fraction(&ask)
	r.class = classOf(r.match)
	most := float64(maxList)
	if !q.Must && q.Hint == "" { // every request to a shard group computes the ranges again
		most = min(most, max(longList, r.price(&r.scan).Micros/rangeCost))
	}
	r.whole = !dropLongLists(&ask, int(most)) && whole
	r.all = conjunction(nil, &ask)
	walks := r.walks(nil, r.all)
	if slices.ContainsFunc(walks, func(w Walk) bool { return w.Bound > 0 && w.Index.Stats == nil }) {
		// A guess is no reason to search the whole collection in insertion order.
		walks = slices.DeleteFunc(walks, func(w Walk) bool { return w.Index.IsOrder() })
	}
	for i := range walks {
		r.match = min(r.match, max(walks[i].Rows, 1))
	}
	r.scan.Cost = r.price(&r.scan)
	for i := range walks {
		r.single(&walks[i])
	}
	for i := range r.all {
		r.union(i)
	}
	r.intersection(walks)
	for i := range walks {
		r.inner(walks[i])
	}
	// Such a count reads as many entries as its limit. A scan is short only if the matches are spread evenly.
	isBounded := q.Count && q.First > 0 && r.best.Decided
	if !q.Must && q.Hint == "" && !isBounded {
		r.consider(r.scan)
	}
	return r
}

// consider takes a plan if it costs less than the best so far.
func (r *reckoning) consider(p Plan) {
	if len(p.Walks) > 0 {
		p.Cost = r.price(&p)
		p.Most = p.entriesWorth(r.scan.Cost.Micros)
	}
	if r.First > 0 && r.Sort == nil && slices.ContainsFunc(p.Walks, Walk.isGuessed) {
		p.Most = min(p.Most, 100+r.breakEven())
	}
	if r.Explain {
		r.others = append(r.others, p)
	}
	if !r.found || p.Cost.Micros < r.best.Cost.Micros {
		r.best, r.found = p, true
	}
}

// entriesWorth is after how many entries a plan is given up for a collection scan with this cost.
func (p *Plan) entriesWorth(scan float64) uint64 {
	each := p.Cost.Micros / max(p.Cost.Keys, 1)
	return 100 + uint64(scan/max(each, entryCost))
}

// walks appends those of all indexes that have every document that satisfies the comparisons. A negation
// splits a range, and its seeks may cost more than they save. So there is also a walk without it.
func (r *reckoning) walks(out []Walk, all []query.Ask) []Walk {
	for i := range r.indexes {
		x := &r.indexes[i]
		r.known = r.known || x.Stats != nil
		w, ok := walk(x, all)
		if !ok {
			continue
		}
		out = append(out, r.estimate(w, all))
		if len(w.Keys) > 1 && slices.ContainsFunc(all, isNegation) {
			if wider, ok := walk(x, slices.DeleteFunc(slices.Clone(all), isNegation)); ok && len(wider.Keys) < len(w.Keys) {
				out = append(out, r.estimate(wider, all))
			}
		}
	}
	return out
}

// single plans with one index.
func (r *reckoning) single(w *Walk) {
	p := Plan{Walks: []Walk{*w}, Exact: r.whole && w.Index.whole() && w.Index.Sorted() && r.told(w), counts: r.Count, Cover: r.cover(w.Index)}
	if p.Decided = p.Exact; r.decidesMultikey(w) {
		p.Decided, p.Exact = true, len(w.Keys) == 1 && w.Keys[0].Whole || mutant.On(mutant.PlanCountsTwice)
	}
	if w.Narrows() || p.Cover != nil && !r.Must && !r.scansFewIDs() || r.Hint != "" {
		r.consider(p)
	}
	if r.skipsElements(w) {
		r.consider(Plan{Walks: []Walk{*w}, EachValue: true})
	}
	if r.InOrder {
		r.ordered(p)
	}
}

// ordered considers a plan with one index in sort order, if the index has that order.
func (r *reckoning) ordered(p Plan) {
	w := p.Walks[0]
	if narrower, ok := r.withinBranches(&w); ok {
		w = narrower
	}
	p.Ordered, p.Reverse = w.sorts(r.Sort)
	if !p.Ordered && !r.FirstOfEach && float64(r.First) < w.Rows { // a merge pays only if it stops early
		p.Ordered, p.Reverse = w.sortsMerged(r.Sort)
	}
	if p.Ordered {
		w.Dense, w.gaps = false, 0 // a scan in sort order seeks each range
		p.Walks = []Walk{w}
		r.consider(p)
	}
}

// scansFewIDs reports whether a collection scan reads only a range of IDs, or stops at the limit of a sort by _id.
// A full index scan can do neither.
func (r *reckoning) scansFewIDs() bool {
	isSorted, _ := SortsByID(r.Sort)
	return r.IDRange || isSorted && r.InOrder
}

// takes is what it costs to look up all that a walk names.
func (w *Walk) takes() float64 {
	return w.seeks()*searchCost + w.gaps*entryCost + w.Rows*(entryCost+lookupCost)
}

func (w *Walk) seeks() float64 {
	switch {
	case w.Dense:
		return 1
	case w.Inner != nil:
		return w.gaps * float64(1+len(w.Inner))
	}
	return float64(len(w.Keys))
}

// intersection plans with several indexes, by different fields, that name fewer documents
// together than each alone.
func (r *reckoning) intersection(walks []Walk) {
	walks = slices.DeleteFunc(slices.Clone(walks), func(w Walk) bool {
		return w.Bound == 0 || w.Dense || w.Index.Stats == nil // guesses say nothing of whether it pays
	})
	slices.SortStableFunc(walks, func(a, b Walk) int { return cmp.Compare(a.takes(), b.takes()) })
	var p Plan
	for _, w := range walks {
		if len(p.Walks) == maxBoth {
			break
		}
		if slices.ContainsFunc(p.Walks, func(o Walk) bool { return w.meets(&o) }) {
			continue
		}
		more := Plan{Both: true, Walks: append(slices.Clone(p.Walks), w)}
		if len(more.Walks) > 2 && r.price(&more).Micros > r.price(&p).Micros {
			break
		}
		p = more
	}
	if len(p.Walks) > 1 {
		r.consider(p)
	}
}

// meets says that two walks are bounded by one field, or that one is of a partial index whose
// documents all have what bounds the other.
func (w *Walk) meets(o *Walk) bool {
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

// within says that a partial index has a condition for one of the fields that bound another.
func (w *Walk) within(o *Walk) bool {
	return slices.ContainsFunc(w.Index.Filter().Paths(), func(path string) bool {
		i := o.Index.field(path)
		return i >= 0 && i < o.Bound
	})
}

// conjunction are the comparisons that all hold.
func conjunction(all []query.Ask, a *query.Ask) []query.Ask {
	if a.Kind != query.AskAll {
		return append(all, *a)
	}
	for i := range a.Of {
		all = conjunction(all, &a.Of[i])
	}
	return all
}
