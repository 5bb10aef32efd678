package plan

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// How many of all documents satisfy a comparison, where no statistics tell.
const (
	guessEqual  = 0.05
	guessRange  = 0.3
	guessPrefix = 0.05
	guessOther  = 0.5
)

func guess(a *query.Ask) float64 {
	switch a.Kind {
	case query.AskEqual:
		return guessEqual
	case query.AskIn:
		return min(1, guessEqual*float64(len(a.In)))
	case query.AskPrefix:
		return guessPrefix
	case query.AskLess, query.AskLessOrEqual, query.AskGreater, query.AskGreaterOrEqual:
		return guessRange
	case query.AskExists:
		return 1
	}
	return guessOther
}

// fraction is how many of all documents satisfy something: from 0 to 1. Comparisons of
// different fields are taken to have nothing to do with each other.
func (r *reckoning) fraction(a *query.Ask) float64 {
	switch a.Kind {
	case query.AskAll:
		some := 1.0
		for i := range a.Of {
			some *= r.fraction(&a.Of[i])
		}
		return some
	case query.AskAny:
		none := 1.0
		for i := range a.Of {
			none *= 1 - r.fraction(&a.Of[i])
		}
		return 1 - none
	}
	if a.Path == doc.FieldID { // a range of IDs may have narrowed the documents already
		return guessOther
	}
	some, _, ok := rangesOf(a)
	if !ok || a.Kind == query.AskExists {
		return guess(a)
	}
	for i := range r.stats {
		x := &r.stats[i]
		field := x.field(a.Path)
		if field < 0 || x.Stats == nil || x.Stats.entries == 0 || len(x.Spec().Partial) > 0 {
			continue
		}
		share := x.Stats.share(field, some)
		if !x.Spec().Sparse {
			return share
		}
		if some.within(&index.Something) { // else it lacks documents that satisfy the comparison
			return share * min(1, x.Stats.entries/r.docs)
		}
	}
	return guess(a)
}

// rows is how many entries a walk meets, about.
func (r *reckoning) rows(w *Walk) float64 {
	if w.Index.Stats != nil {
		return w.Index.Stats.rows(w)
	}
	n := r.docs * min(1, float64(len(w.Keys)))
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
