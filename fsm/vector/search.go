package vector

import (
	"cmp"
	"container/heap"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
)

const (
	// signDeviations and levelDeviations are how many standard deviations of their errors the two estimates
	// allow. Few suffice for the signs, because they are compared with the last candidate and not the last result.
	signDeviations  = 2
	levelDeviations = 3
	// Up to fewDimensions, errors are far from normally distributed, and every search is exact.
	fewDimensions = 16
	// maxPending bounds the candidates that wait for their exact scores.
	maxPending = 1 << 15
)

// ranker is a $vectorSearch of one index.
type ranker struct {
	request
	definition *definition
	field      *field
	query      []float32
	norm       float64
	probe      *probe
}

// Score implements scan.Ranker.
func (r *ranker) Score(d *api.Document, h *scan.Hit) (ok bool, err error) {
	meta, parent := scan.MetaOf(d), doc.Raw(d.Body)
	if r.field.nested {
		parent = withValue(parent, r.definition.nestedRoot, nil)
	}
	if ok, err := matches(r.parentFilter, parent, meta); !ok {
		return false, err
	}
	var buf [1024]float32
	found, sum, best := 0, 0.0, math.Inf(-1)
	r.definition.holders(r.field, d.Body, func(holder doc.Raw, path string) {
		v, _ := r.field.read(buf[:0], holder, path) // the commit rejects a transaction's own write that does not fit
		if r.field.nested {
			holder = withValue(doc.EmptyMap(), r.definition.nestedRoot, holder)
		}
		ok, failed := matches(r.filter, holder, meta)
		if err = cmp.Or(err, failed); ok && v != nil {
			score := r.field.score(r.query, r.norm, v)
			found, sum, best = found+1, sum+score, max(best, score)
		}
	})
	if h.Score = best; r.average {
		h.Score = sum / float64(found)
	}
	return found > 0 && err == nil, err
}

func matches(f *query.Filter, body doc.Raw, meta doc.Meta) (bool, error) {
	if f == nil {
		return true, nil
	}
	return f.Match(body, meta)
}

// withValue returns an object with another value at a path; nil removes the field.
func withValue(object doc.Raw, path string, v doc.Raw) doc.Raw {
	name, rest, deeper := strings.Cut(path, ".")
	if deeper {
		inner, _ := doc.Field(object, name)
		v = withValue(inner, rest, v)
	}
	var fields []byte
	n := 0
	for it := object.Iter(); object.Kind() == doc.KindMap && it.Next(); {
		if string(it.Key()) != name {
			fields, n = append(doc.AppendText(fields, it.Key()), it.Value()...), n+1
		}
	}
	if v != nil {
		fields, n = append(doc.AppendString(fields, name), v...), n+1
	}
	return append(doc.AppendMapHead(nil, n), fields...)
}

// results is the part of a scan.Search that scores candidates.
type results interface {
	Omits(id string) bool
	Wants(score float64) bool
	Offer(scan.Hit) (more bool)
}

// search is the state of one request. It orders vectors by a value that grows with their score: the cosine,
// the inner product, or the negative square of the distance.
type search struct {
	*ranker
	scan    results
	sources []source

	filters []*query.Filter // those that an entry's filter fields decide
	byID    bool            // one of them reads _id
	decided bool            // there are no others

	signSpread, levelSpread float64 // see probe.cosine; no signSpread: the signs are not used
	byCosine                bool
	skipsCells              bool

	// best has lower bounds of the best documents that are known to match, negated. If there are as many as
	// are wanted, no vector below floor can matter.
	best    candidates
	wanted  int
	floor   float64
	pending candidates // with upper bounds
	ended   bool

	found    int   // candidates
	compared int   // codes in memory, with the centers
	rows     []int // a buffer
	touched  byte  // keeps the reads that only fill the CPU's cache
}

// Search implements scan.Ranker.
func (r *ranker) Search(ctx context.Context, to *scan.Search) error {
	if r.field.nested {
		return to.Entries(index.Range{From: r.field.key, To: index.After(r.field.key)}, false, func(e fsm.IndexEntry) bool {
			return to.Offer(scan.Hit{Partition: e.Partition, ID: e.ID()})
		})
	}
	s := r.newSearch(to, to.Filter, to.IsRestricted())
	size := codeBytes(r.field.dimensions)
	err := to.Resident(&fsm.ResidentRead{
		Key: r.field.key,
		New: func() fsm.Resident { return newCodes(r.field.dimensions) },
		Copy: func(c fsm.Resident, visible func(placement.PartitionID, string) bool) bool {
			s.addSource(c.(*codes), visible)
			return true
		},
		Entry: func(e fsm.IndexEntry) bool {
			if low, high := s.bounds(e.Stored[:size]); high >= s.floor {
				id := e.ID()
				s.consider(e.Partition, id, low, high, s.evaluate(e.Stored[size:], id))
			}
			return !s.ended
		},
	})
	if err != nil {
		return err
	}
	s.scanSources(ctx)
	to.ChargeInMemory(s.compared)
	s.offerPending()
	return nil
}

// newSearch prepares a search with a further filter, which may be nil.
func (r *ranker) newSearch(to results, filter *query.Filter, isRestricted bool) *search {
	s := &search{ranker: r, scan: to, decided: true, levelSpread: 1, wanted: r.limit, floor: math.Inf(-1)}
	s.byCosine = r.field.similarity == cosine
	if r.candidates > 0 && r.field.dimensions > fewDimensions {
		deviation := 1 / math.Sqrt(float64(r.field.dimensions))
		s.signSpread, s.levelSpread = signDeviations*deviation, levelDeviations*deviation
		s.wanted = max(r.candidates, r.limit+spareCandidates)
		s.skipsCells = !isRestricted
		if isRestricted { // hidden documents have shaped the cells, so their order should not matter either
			s.signSpread = s.levelSpread
		}
	}
	for _, f := range []*query.Filter{r.filter, r.parentFilter, filter} {
		s.addFilter(f)
	}
	return s
}

func (s *search) addFilter(f *query.Filter) {
	if f == nil || f.Raw().Len() == 0 {
		return
	}
	paths, ok := f.Reads()
	lacking := func(path string) bool {
		return path != doc.FieldID && (path[0] == '_' || path[0] == '$' || !s.definition.stored.Has(path))
	}
	if !ok || slices.ContainsFunc(paths, lacking) {
		s.decided = false
		return
	}
	s.filters, s.byID = append(s.filters, f), s.byID || slices.Contains(paths, doc.FieldID)
}

// verdict is what an entry's filter fields say of its document.
type verdict uint8

const (
	unevaluated verdict = iota
	fails
	mayMatch
	doesMatch
)

func (s *search) evaluate(fields doc.Raw, id string) verdict {
	if len(s.definition.filters) == 0 {
		fields = doc.EmptyMap()
	}
	for _, f := range s.filters {
		if len(fields) == 0 {
			return mayMatch
		}
		if ok, err := f.Match(fields, doc.Meta{ID: id}); err != nil {
			return mayMatch // the document reports the error
		} else if !ok {
			return fails
		}
	}
	if !s.decided {
		return mayMatch
	}
	return doesMatch
}

// value converts a cosine with a vector of some length.
func (s *search) value(cos, length float64) float64 {
	switch s.field.similarity {
	case cosine:
		return cos
	case dotProduct:
		return cos * length * s.norm
	}
	return 2*cos*length*s.norm - length*length - s.norm*s.norm
}

// scoreOf converts a value.
func (s *search) scoreOf(value float64) float64 {
	if s.field.similarity == euclidean {
		return 1 / (1 - min(value, 0))
	}
	return (1 + value) / 2
}

// bounds are those of a code's value.
func (s *search) bounds(c code) (low, high float64) {
	estimate, bound := s.probe.cosine(c, s.levelSpread)
	low, high = s.value(estimate-bound, c.length()), s.value(estimate+bound, c.length())
	rounding := 1e-12 * (1 + math.Abs(high)) // scores that round to one number are ordered by ID
	return low - rounding, high + rounding
}

// consider makes a document a candidate.
func (s *search) consider(p placement.PartitionID, id string, low, high float64, v verdict) {
	if v == fails || s.scan.Omits(id) {
		return
	}
	s.found++
	s.pending = append(s.pending, candidate{high, p, id})
	switch {
	case v != doesMatch || low <= s.floor:
	case len(s.best) < s.wanted:
		if s.best = append(s.best, candidate{bound: -low}); len(s.best) == s.wanted {
			heap.Init(&s.best)
			s.floor = -s.best[0].bound
		}
	default:
		s.best[0].bound = -low
		heap.Fix(&s.best, 0)
		s.floor = -s.best[0].bound
	}
	if len(s.pending) == maxPending {
		s.offerPending()
	}
}

// offerPending has the candidates scored, the most promising first, until the rest cannot enter the result.
func (s *search) offerPending() {
	s.pending = slices.DeleteFunc(s.pending, func(c candidate) bool { return c.bound < s.floor || !s.scan.Wants(s.scoreOf(c.bound)) })
	for heap.Init(&s.pending); len(s.pending) > 0 && !s.ended && s.scan.Wants(s.scoreOf(s.pending[0].bound)); heap.Pop(&s.pending) {
		s.ended = !s.scan.Offer(scan.Hit{Partition: s.pending[0].partition, ID: s.pending[0].id})
	}
	s.pending = s.pending[:0]
}

type candidate struct {
	bound     float64
	partition placement.PartitionID
	id        string
}

// candidates is a heap with the highest bound on top.
type candidates []candidate

func (h candidates) Len() int           { return len(h) }
func (h candidates) Less(i, j int) bool { return h[i].bound > h[j].bound }
func (h candidates) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *candidates) Push(c any)        { *h = append(*h, c.(candidate)) }
func (h *candidates) Pop() any          { *h = (*h)[:len(*h)-1]; return nil }
