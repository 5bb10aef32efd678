package search

import (
	"cmp"
	"container/heap"
	"context"
	"math"
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
)

// windowSearch finds the best documents in posting lists that are in memory.
//
// A query's score is made of sums, maxima and constant factors. So it is at most a constant, plus a weight for each
// leaf times the share of that leaf's highest score which the document reaches. The search adds up this bound for
// one window of documents at a time, the window with the highest bound first. It evaluates the query only for the
// documents whose bound reaches the top-k, and ends at the first window whose bound does not.
//
// Reading a document costs more than a window does. So a first pass only lists the best hits, and then reads them.
// If the filter has rejected some, a second pass reads the following hits as it finds them.
type windowSearch struct {
	*ranker
	scan    *scan.Search
	numbers *numbering
	base    float64 // the constant of the bound
	windows []window

	best         shortlist // of the first pass
	isSecondPass bool
	queue        hitQueue
	candidate    *candidate
	pending      bounded
}

// maxWindowLeaves bounds the leaves of such a search, whose weights take a quadratic number of steps.
const maxWindowLeaves = 1024

// bandWidth is the share of a window's bound that one band of a single list covers.
const bandWidth = 0.15

// roundingMargin makes a sum of 32-bit numbers a bound of the exact one.
const roundingMargin = 1.0002

// leafList is a posting list of a leaf, for one search.
type leafList struct {
	*postingList
	leaf      int
	essential bool                                          // every match is in an essential list
	visible   func(p placement.PartitionID, id string) bool // nil: all postings count
	bounds    []float32                                     // by impact; none is 0
}

type window struct {
	bound  float64
	blocks []leafBlock
}

type leafBlock struct {
	*block
	list *leafList
}

var windowSums = sync.Pool{New: func() any { return new([windowSize]float32) }}

// searchWindows runs a windowSearch. It returns false if the query or the replica does not allow one.
func (r *ranker) searchWindows(ctx context.Context, s *scan.Search) (ok bool, err error) {
	isRange := func(l leaf) bool { return !l.keys.Point }
	if s.First == 0 || r.hasPhrase || len(r.leaves) > maxWindowLeaves || slices.ContainsFunc(r.leaves, isRange) {
		return false, nil
	}
	w := &windowSearch{ranker: r, scan: s, queue: hitQueue{search: s}, candidate: r.newCandidate()}
	weights := w.weigh()
	if math.IsInf(w.base, 0) || slices.ContainsFunc(weights, func(weight float64) bool { return !(weight < math.MaxFloat32/maxWindowLeaves) }) {
		return false, nil
	}
	if err := w.openNumbering(); err != nil || w.numbers == nil {
		return false, err
	}
	for i, essential := range w.essentialLeaves() {
		if err := cmp.Or(ctx.Err(), w.openLeaf(i, weights[i], essential)); err != nil {
			return true, err
		}
	}
	slices.SortFunc(w.windows, func(a, b window) int { return cmp.Compare(b.bound, a.bound) })
	w.best = newShortlist(s.First)
	w.pass(ctx)
	w.queue.hits = slices.Clone(w.best.hits)
	w.queue.flush()
	if len(w.best.hits) == s.First && !s.IsFull() {
		w.isSecondPass = true
		w.pass(ctx)
	}
	return true, ctx.Err()
}

// pass searches the windows that can reach the top-k.
func (w *windowSearch) pass(ctx context.Context) {
	sums := windowSums.Get().(*[windowSize]float32)
	defer windowSums.Put(sums)
	for i := 0; i < len(w.windows) && w.windows[i].bound >= w.floor() && !w.queue.failed && ctx.Err() == nil; i++ {
		w.searchWindow(&w.windows[i], sums)
	}
}

// weigh sets the constant of the bound, and returns the weights. A weight is the slope of the score where its
// leaf outweighs all constants.
func (w *windowSearch) weigh() (weights []float64) {
	const large = 1 << 40
	c := w.newCandidate()
	c.shares = make([]float64, len(w.leaves))
	for i := range c.has {
		c.has[i] = maybe
	}
	w.base, _ = w.root(c)
	for i := range c.shares {
		c.shares[i] = large
		score, _ := w.root(c)
		c.shares[i] = 0
		weights = append(weights, score/large*roundingMargin)
	}
	return weights
}

// essentialLeaves returns some leaves, rare ones if possible, of which every match has one.
func (w *windowSearch) essentialLeaves() []bool {
	order := make([]int, len(w.leaves))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(w.leaves[b].docs, w.leaves[a].docs) })
	c, essential := w.newCandidate(), make([]bool, len(w.leaves))
	for _, i := range order {
		c.has[i] = maybe
		if _, m := w.root(c); m != no {
			c.has[i], essential[i] = no, true
		}
	}
	return essential
}

// floor is the least sum of a document that may still enter the result.
func (w *windowSearch) floor() float64 {
	floor := w.scan.Floor()
	if !w.isSecondPass {
		floor = max(floor, w.best.last.Score)
	}
	floor -= w.base * roundingMargin
	if mutant.On(mutant.SearchSkipsTooMuch) {
		floor *= 2
	}
	return floor
}

func (w *windowSearch) openNumbering() error {
	return w.scan.Resident(&fsm.ResidentRead{
		Key:   []byte{keyNumbering},
		New:   func() fsm.Resident { return new(numbering) },
		Suits: func(r fsm.Resident) bool { return r.(*numbering).suits(w.scan.Documents) },
		Copy: func(r fsm.Resident, _ func(placement.PartitionID, string) bool) bool {
			w.numbers = r.(*numbering)
			return false
		},
		Entry: func(fsm.IndexEntry) bool { return false },
	})
}

// openLeaf adds the postings of a leaf to their windows: those of the replica's copy, and those that it lacks.
func (w *windowSearch) openLeaf(i int, weight float64, essential bool) error {
	var others *postingList
	err := w.scan.Resident(&fsm.ResidentRead{
		Key:   w.leaves[i].keys.From,
		New:   func() fsm.Resident { return newPostingList(w.numbers, w.storesScores) },
		Suits: func(r fsm.Resident) bool { return r.(*postingList).numbers == w.numbers },
		Copy: func(r fsm.Resident, visible func(placement.PartitionID, string) bool) bool {
			w.addList(&leafList{postingList: r.(*postingList), leaf: i, essential: essential, visible: visible}, weight)
			return true
		},
		Entry: func(e fsm.IndexEntry) bool {
			if others == nil {
				others = newPostingList(w.numbers, w.storesScores)
			}
			others.Add(&e)
			return true
		},
	})
	if others != nil {
		w.addList(&leafList{postingList: others, leaf: i, essential: essential}, weight)
	}
	return err
}

func (w *windowSearch) addList(l *leafList, weight float64) {
	const least = 1e-30
	l.sealed.Do(l.seal)
	scorer := bm25{weight, w.leaves[l.leaf].averageLength}
	l.bounds = make([]float32, len(l.impacts))
	for i, of := range l.impacts {
		l.bounds[i] = least
		if l.storesScores {
			l.bounds[i] += float32(weight * math.Float64frombits(of.count))
		} else if scorer.averageLength > 0 { // it is a term
			l.bounds[i] += float32(scorer.score(float64(of.count), of.length))
		}
	}
	for i := range l.blocks {
		b, most := &l.blocks[i], float32(0)
		for _, number := range b.best {
			most = max(most, l.bounds[number])
		}
		if missing := int(b.window) + 1 - len(w.windows); missing > 0 {
			w.windows = append(w.windows, make([]window, missing)...)
		}
		in := &w.windows[b.window]
		in.bound += float64(most)
		in.blocks = append(in.blocks, leafBlock{b, l})
	}
}

// searchWindow offers the documents of a window that may enter the result.
func (w *windowSearch) searchWindow(in *window, sums *[windowSize]float32) {
	if !slices.ContainsFunc(in.blocks, func(b leafBlock) bool { return b.list.essential }) {
		return
	}
	for _, b := range in.blocks {
		w.scan.ReadInMemory(len(b.postings))
	}
	// The best documents raise the floor, so a single list is read in bands, and the lower ones are rarely needed.
	ceiling := float32(math.Inf(1))
	for band := 1; float64(ceiling) > w.floor() && !w.queue.failed; band++ {
		floor := float32(max(w.floor(), math.SmallestNonzeroFloat32))
		isLast := true
		if limit := float32(in.bound * (1 - bandWidth*float64(band))); len(in.blocks) == 1 && limit > floor {
			floor, isLast = limit, false
		}
		w.pending = in.appendReaching(w.pending[:0], floor, ceiling, sums)
		w.offerPending(in)
		if isLast {
			break
		}
		ceiling = floor
	}
	w.best.trim()
	w.queue.flush()
}

// offerPending offers the documents with the highest bounds first.
func (w *windowSearch) offerPending(in *window) {
	heap.Init(&w.pending)
	for len(w.pending) > 0 && float64(w.pending[0].sum) >= w.floor() && !w.queue.failed {
		w.offer(in, w.pending[0].document)
		heap.Pop(&w.pending)
	}
}

// appendReaching appends the documents of the essential lists whose bound reaches a floor. That of a single list
// is also below a ceiling.
func (in *window) appendReaching(dst bounded, floor, ceiling float32, sums *[windowSize]float32) bounded {
	if len(in.blocks) == 1 { // there is nothing to add up
		bounds := in.blocks[0].list.bounds
		for _, p := range in.blocks[0].postings {
			if bound := bounds[p.impact()]; bound >= floor && bound < ceiling {
				dst = append(dst, boundedDocument{bound, p.document()})
			}
		}
		return dst
	}
	clear(sums[:])
	for _, b := range in.blocks {
		bounds := b.list.bounds
		for _, p := range b.postings {
			sums[p.document()%windowSize] += bounds[p.impact()]
		}
	}
	for _, b := range in.blocks {
		for i := 0; i < len(b.postings) && b.list.essential; i++ {
			document := b.postings[i].document()
			if sum := &sums[document%windowSize]; *sum >= floor {
				dst = append(dst, boundedDocument{*sum, document})
				*sum = 0
			}
		}
	}
	return dst
}

// offer evaluates the query for a document.
func (w *windowSearch) offer(in *window, document uint32) {
	c, d := w.candidate, w.numbers.document(document)
	clear(c.has)
	for _, b := range in.blocks {
		l := b.list
		if p, ok := b.find(document); ok && (l.visible == nil || l.visible(d.partition, d.id)) {
			c.has[l.leaf] = yes
			c.payloads[l.leaf] = l.impacts[p.impact()].appendPayload(c.payloads[l.leaf][:0])
		}
	}
	score, m := w.evaluate(c)
	hit := scan.Hit{Partition: d.partition, ID: d.id, Score: score, Scored: true}
	switch {
	case m != yes || !w.scan.Admits(&hit):
	case !w.isSecondPass:
		w.best.add(hit)
	case !w.best.covers(hit):
		w.queue.add(d, score)
	}
}

type boundedDocument struct {
	sum      float32
	document uint32
}

// bounded is a heap with the highest sum on top. Nothing is pushed.
type bounded []boundedDocument

func (h bounded) Len() int           { return len(h) }
func (h bounded) Less(i, j int) bool { return h[i].sum > h[j].sum }
func (h bounded) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *bounded) Push(d any)        { *h = append(*h, d.(boundedDocument)) }
func (h *bounded) Pop() any          { *h = (*h)[:len(*h)-1]; return nil }
