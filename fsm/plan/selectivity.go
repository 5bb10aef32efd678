package plan

import (
	"math"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// Default selectivities, for predicates on fields without statistics.
const (
	guessEqual  = 0.05
	guessRange  = 0.3
	guessPrefix = 0.05
	guessOther  = 0.5
)

func defaultSelectivity(a *query.Predicate) float64 {
	switch a.Kind {
	case query.PredEqual:
		return guessEqual
	case query.PredIn:
		return min(1, guessEqual*float64(len(a.In)))
	case query.PredPrefix:
		return guessPrefix
	case query.PredLess, query.PredLessOrEqual, query.PredGreater, query.PredGreaterOrEqual:
		return guessRange
	case query.PredExists:
		return 1
	}
	return guessOther
}

// selectivity estimates the fraction of all documents that satisfy a predicate, from 0 to 1. It assumes that
// predicates are independent.
func (r *planner) selectivity(a *query.Predicate) float64 {
	switch a.Kind {
	case query.PredAnd:
		some := 1.0
		for i := range a.Of {
			some *= r.selectivity(&a.Of[i])
		}
		return some
	case query.PredOr:
		none := 1.0
		for i := range a.Of {
			none *= 1 - r.selectivity(&a.Of[i])
		}
		return 1 - none
	}
	if a.Path == doc.FieldID { // a range of IDs may have narrowed the documents already
		return guessOther
	}
	if a.Kind == query.PredExists || a.Kind == query.PredNot && len(a.Of[0].In) > maxKeys {
		return defaultSelectivity(a)
	}
	for i := range r.stats {
		x := &r.stats[i]
		field := x.field(a.Path)
		if field < 0 || x.Stats == nil || x.Stats.entries == 0 || len(x.Spec().Partial) > 0 || x.Spec().Sparse && !demandsField(a) {
			continue // the index may lack documents that satisfy the predicate
		}
		share, ok := x.Stats.predicateSelectivity(field, a)
		if !ok {
			break
		}
		if x.Spec().Sparse {
			share *= min(1, x.Stats.entries/r.docs)
		}
		if a.Loose {
			share *= guessOther
		}
		return share
	}
	return defaultSelectivity(a)
}

// estimate returns the scan with its estimated number of entries.
func (r *planner) estimate(w IndexScan, all []query.Predicate) IndexScan {
	w.Rows = r.rows(&w)
	if w.Index.IsOrder() && len(all) > 0 { // as for a collection scan; see fewDocuments
		w.Rows = max(w.Rows, r.docs)
	}
	r.adjustForManyRanges(&w)
	if r.Narrow && w.isShared(all) {
		w.Rows += sharedRows
	}
	return w
}

// sharedRows stands for the entries that concurrent transactions add to a shared range. It decides
// between indexes with equal estimates, as in a new collection.
const sharedRows = 2

// isShared reports whether a scan fixes no field, or only booleans. Unrelated documents are then likely to enter its
// range, and a transaction that has read the range conflicts with those that write them.
func (w *IndexScan) isShared(all []query.Predicate) bool {
	for _, f := range w.Index.Spec().Fields[:w.Fixed] {
		if !slices.ContainsFunc(all, func(a query.Predicate) bool {
			return a.Kind == query.PredEqual && a.Path == f.Path && a.In[0].Kind() == doc.KindBool
		}) {
			return false
		}
	}
	return true
}

// adjustForManyRanges corrects the estimate of a scan with many ranges, and decides whether it is dense.
func (r *planner) adjustForManyRanges(w *IndexScan) {
	if len(w.Keys) < manyRanges {
		return
	}
	span := r.docs // entries from the first range to the last
	if s := w.Index.Stats; s != nil {
		// Most values of a long list are those of other shard groups.
		w.Rows = min(w.Rows, s.atMost(w.Keys))
		span = s.atMost([]index.Range{{From: w.Keys[0].From, To: w.Keys[len(w.Keys)-1].To}})
	}
	w.Rows = min(w.Rows, span)
	if !r.Narrow && span*entryCost < float64(len(w.Keys))*searchCost {
		w.Dense, w.gaps = true, span-w.Rows
	}
}

// rows estimates the number of entries within a scan's bounds.
func (r *planner) rows(w *IndexScan) float64 {
	if w.selectivity > 0 {
		return r.docs * w.selectivity
	}
	if w.Index.Stats != nil {
		return w.Index.Stats.rows(w)
	}
	n := r.docs * min(1, float64(len(w.Keys)))
	if w.isGuessed() {
		n *= r.guessScale()
	}
	for i := range w.Fixed {
		n *= guessEqual
		if i == w.Fixed-1 {
			n *= max(1, float64(len(w.Keys)))
		}
	}
	if w.Bound > w.Fixed {
		n *= guessRange
	}
	return min(n, r.docs)
}

// isGuessed reports whether a scan has bounds whose selectivity is unknown.
func (w IndexScan) isGuessed() bool { return w.Bound > 0 && w.selectivity == 0 && w.Index.Stats == nil }

// guessScale makes an estimate without statistics grow only with the cube root of the collection's size. That favors
// the safer error: an index scan that finds too many entries is abandoned early, but a collection scan that is
// wrongly expected to stop early reads everything.
func (r *planner) guessScale() float64 {
	return min(1, math.Pow(fewDocuments/r.docs, 2.0/3))
}

// breakEven returns the number of matches whose entries cost as much as a collection scan that stops at the limit.
func (r *planner) breakEven() uint64 {
	return uint64(math.Sqrt(float64(r.First) * r.docs * (nextCost + r.filter) / entryCost))
}
