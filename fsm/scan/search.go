package scan

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
)

// Search is one request of a ranked find, as its Ranker sees it.
//
// In rank order, a hit goes to the operators at once, and the top-k tells the Ranker which scores can still
// matter. In any other order, the hits are the candidates of a scan in ID order.
type Search struct {
	Index  *plan.Index
	Filter *query.Filter // only hits that satisfy it enter the result; for planning
	First  int           // how many of the best documents are wanted; 0: all

	Documents uint64 // about how many the searched groups have
	// Unscored says that the index has entries of hidden fields. It may only supply candidates, without scores.
	Unscored bool

	x    *execution
	kind *RankKind
	// done reports the error of the request's context, which Offer has no parameter for.
	done func() error
	push func(*api.Document) bool

	hits      []Hit
	truncated bool   // hits with higher IDs were dropped
	inMemory  uint64 // entries that were read from a resident copy
	charged   uint64 // those of them that count as rows
}

// orderOf maps a score to a number that is lower for a better one.
func (k *RankKind) orderOf(score float64) uint64 {
	bits := math.Float64bits(score + 0) // -0 becomes 0
	if bits>>63 == 0 {
		bits |= 1 << 63
	} else {
		bits = ^bits
	}
	if k.Ascending {
		return bits
	}
	return ^bits
}

// orderAt is the reverse of a position's key in rank order. ok is false for no position.
func orderAt(p Position) (order uint64, ok bool) {
	if len(p.Key) != 8 {
		return 0, false
	}
	return binary.BigEndian.Uint64(p.Key), true
}

// Wants reports whether a document with this score may still enter the result. If not, no worse one can.
func (s *Search) Wants(score float64) bool {
	if s.First == 0 {
		return true
	}
	order := s.kind.orderOf(score)
	if until, ok := orderAt(s.x.q.Until); ok && order > until {
		return false
	}
	if !s.x.out.Full() {
		return true
	}
	last, _ := orderAt(s.x.out.Last())
	return order <= last
}

// IsFull reports whether the top-k is full, so that only a better document can enter it.
func (s *Search) IsFull() bool { return s.x.out.Full() }

// Floor is the lowest score that may still enter the result, for a kind whose highest score is the best.
func (s *Search) Floor() float64 {
	order, isBounded := orderAt(s.x.q.Until)
	if s.x.out.Full() {
		last, _ := orderAt(s.x.out.Last())
		if !isBounded || last < order {
			order, isBounded = last, true
		}
	}
	if !isBounded || order>>63 != 0 { // the latter is of a negative score
		return math.Inf(-1)
	}
	return math.Float64frombits(^order &^ (1 << 63))
}

// Passed reports whether all documents with this score, and all better ones, were on earlier pages.
func (s *Search) Passed(score float64) bool {
	past, ok := orderAt(s.x.q.Past)
	return ok && s.First > 0 && s.kind.orderOf(score) < past
}

// Entries calls fn with the index's entries in a range, until it returns false. They belong to the
// request's partitions and ID prefix.
func (s *Search) Entries(keys index.Range, reverse bool, fn func(fsm.IndexEntry) (more bool)) error {
	x := s.x
	if x.err != nil {
		return x.err
	}
	err := x.storage.Entries(0, s.Index, keys, reverse, func(e fsm.IndexEntry) bool { return s.visited() && fn(e) })
	return cmp.Or(x.err, err)
}

// Resident reads the entries of one key, from memory if it can.
func (s *Search) Resident(read *fsm.ResidentRead) error {
	entry := read.Entry
	read.Entry = func(e fsm.IndexEntry) bool { return s.visited() && entry(e) }
	err := s.x.storage.Resident(0, s.Index, read)
	return cmp.Or(s.x.err, err)
}

// ReadInMemory counts, for the plan, the entries that a search has read in a resident copy.
func (s *Search) ReadInMemory(entries int) { s.inMemory += uint64(entries) }

// ChargeInMemory is like ReadInMemory, and also adds the entries to the rows of the request's cost.
func (s *Search) ChargeInMemory(entries int) {
	s.ReadInMemory(entries)
	s.charged += uint64(entries)
}

// IsRestricted reports whether access rules or an ID prefix hide documents, on which the result must not depend.
func (s *Search) IsRestricted() bool { return s.x.q.Rules != nil || s.x.q.In.Prefix != "" }

// visited counts an entry, and reports whether the search may continue.
func (s *Search) visited() bool {
	x := s.x
	if x.ran.Entries[0]++; x.ran.Entries[0]%1024 == 0 && x.withinBudget() {
		x.err = s.done()
	}
	return x.err == nil
}

// Omits reports whether Offer drops a document, because the reader's transaction has written it.
func (s *Search) Omits(id string) bool { return s.x.omits(id) }

// Offer passes a hit on, and reports whether the search may continue. If not, the request has failed.
func (s *Search) Offer(h Hit) (more bool) {
	x := s.x
	switch {
	case x.err != nil || x.omits(h.ID):
	case s.First == 0:
		s.collect(h)
	case !h.Scored || s.Admits(&h):
		if d, ok := s.fetch(&h); ok && s.push(&d) {
			x.out.fitResponse()
		}
		if x.err == nil && x.q.Optimistic && x.ran.Docs > x.maxExamined() {
			x.err = fsm.ErrReadTooLarge
		}
	}
	return x.err == nil
}

// Admits reports whether a hit with a score would enter the top-k.
func (s *Search) Admits(h *Hit) bool {
	if !s.Wants(h.Score) {
		return false
	}
	var key [8]byte
	at := Position{binary.BigEndian.AppendUint64(key[:0], s.kind.orderOf(h.Score)), h.ID}
	return at.Compare(s.x.q.Past) > 0 && s.x.out.admits(at)
}

// fetch reads the document of a hit. An optimistic read may find an entry whose document is gone; its validation fails.
func (s *Search) fetch(h *Hit) (api.Document, bool) {
	x := s.x
	d, err := x.storage.Get(fsm.ReadKey{Partition: h.Partition, Epoch: x.q.In.Epoch, Collection: x.q.In.Collection, ID: h.ID}, 0)
	if IsAbsent(err) {
		return d, false
	}
	x.ran.Docs, x.row.hit, x.err = x.ran.Docs+1, *h, cmp.Or(err, s.done())
	return d, x.withinBudget()
}

// collect keeps the hits with the first IDs after the request's.
func (s *Search) collect(h Hit) {
	if h.ID > s.x.q.After {
		s.hits = append(s.hits, h)
	}
	if len(s.hits) >= 2*int(s.x.maxExamined()) {
		s.compact()
	}
}

func (s *Search) compact() {
	slices.SortFunc(s.hits, func(a, b Hit) int { return strings.Compare(a.ID, b.ID) })
	s.hits = slices.CompactFunc(s.hits, func(a, b Hit) bool { return a.ID == b.ID })
	if most := int(s.x.maxExamined()); len(s.hits) > most {
		s.hits, s.truncated = s.hits[:most], true
	}
}

// runRanked executes a request with a Rank.
func runRanked(ctx context.Context, q *Request, storage Storage) (*Result, error) {
	indexes, docs, err := storage.Indexes(0)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(indexes, func(x plan.Index) bool { return x.Number == q.Rank.Index })
	if i < 0 {
		return nil, api.Refuse(api.CodeIndexNotFound, "the index of the search was dropped, or was built after the time that is read")
	}
	if q.Rank.Ranker == nil {
		if q.Rank.Ranker, err = q.Rank.Kind().New(q.Rank.Spec, indexes[i].Index, q.Rank.Stats, q.Filter.Options()); err != nil {
			return nil, err
		}
	}
	x := newExecution(q, storage)
	x.IDs, x.ran.Entries = 1, make([]uint64, 1) // costs as lookups by ID
	s := &Search{Index: &indexes[i], Filter: x.filter, Documents: docs * x.groups(), x: x, kind: q.Rank.Kind(), done: ctx.Err}
	s.push = func(d *api.Document) bool { return x.push(ctx, d) }
	counter, ok := q.Rank.Ranker.(Counter)
	if ok && q.Rules != nil {
		if res, err := searchVisible(ctx, s, counter); res != nil || err != nil {
			return res, err
		}
	}
	switch {
	case !q.searchesIndex(&indexes[i]):
		return rankVisible(ctx, q, storage)
	case q.Access.PlanOnly:
	case q.Rank.Counting && ok:
		var stats Statistics
		if stats, err = counter.Count(ctx, s); stats != nil {
			x.out.Partial = append(x.out.Partial, stats.encode())
		}
	case q.Rank.InOrder:
		err = s.inRankOrder(ctx)
	default:
		err = s.inIDOrder(ctx)
	}
	if err = cmp.Or(x.err, err, ctx.Err()); err != nil {
		return nil, err
	}
	s.report()
	return x.out, nil
}

func (s *Search) inRankOrder(ctx context.Context) error {
	q, out := s.x.q, s.x.out
	s.First, out.MaxBytes = out.First, cmp.Or(q.MaxBytes, defaultBytes)
	err := q.Rank.Ranker.Search(ctx, s)
	out.Plan.Ordered, out.Plan.Truncated = true, out.Full() || q.Until.ID != ""
	out.More = out.Full() && len(out.Matches) < out.First
	out.Count, out.Examined = uint64(len(out.Matches)), s.x.ran.Docs
	return err
}

func (s *Search) inIDOrder(ctx context.Context) error {
	x := s.x
	if err := x.q.Rank.Ranker.Search(ctx, s); err != nil || x.err != nil {
		return err
	}
	s.compact()
	if s.truncated && x.q.Optimistic && (x.q.Sort != nil || x.q.aggregates()) {
		return fsm.ErrReadTooLarge
	}
	x.start = time.Now() // the next request repeats the search, so this one gets a whole time slice for its hits
	for i := range s.hits {
		if d, ok := s.fetch(&s.hits[i]); x.err != nil || ok && !x.pushByID(ctx, d) {
			break
		}
	}
	if s.truncated && !x.out.More {
		x.out.More, x.out.After = true, s.hits[len(s.hits)-1].ID
	}
	return nil
}

// report completes the result with the plan and its cost.
func (s *Search) report() {
	x, info := s.x, &s.x.out.Plan
	cost, name := x.storage.Cost(), s.Index.Spec().Name
	x.out.Rows, x.out.Bytes = cost.Rows+s.charged, cost.Bytes
	info.Indexes, info.How, info.Spent = name, x.q.Rank.Name+" by index", uint64(x.spent())
	if x.q.Rank.InOrder {
		info.How += ", best first"
	}
	if s.inMemory > 0 {
		info.How += ", from " + cmp.Or(s.kind.InMemory, "entries") + " in memory"
	}
	if x.q.Access.Explain {
		info.Details = api.Append(nil, &api.IndexUse{Micros: uint64(time.Since(x.start).Microseconds()), Steps: []api.PlanStep{
			{What: "score and filter the documents", Rows: x.out.Count},
			{Depth: 1, What: plan.FetchAll, Rows: x.ran.Docs},
			{Depth: 2, What: "search the index (" + x.q.Rank.Name + ")", Index: name, Rows: x.ran.Entries[0] + s.inMemory},
		}})
	}
}

// scorer gives a row its score and its $meta values. In rank order it takes the place of sortKey.
type scorer struct {
	q    *Request
	next operator
}

func (o *scorer) push(ctx context.Context, r *row) error {
	rank, h := o.q.Rank, &r.hit
	if h.ID != r.ID { // a transaction's own write
		*h = Hit{ID: r.ID}
	}
	if ok, err := rank.Ranker.Score(&r.Document, h); !ok || err != nil {
		return failedOn(r.ID, "search", err)
	}
	kind := rank.Kind()
	r.Meta = kind.metaOf(h)
	if rank.InOrder {
		r.key = binary.BigEndian.AppendUint64(nil, kind.orderOf(h.Score))
		if o.q.Past.Compare(Position{r.key, r.ID}) >= 0 {
			return nil
		}
	}
	return o.next.push(ctx, r)
}
