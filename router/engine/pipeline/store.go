package pipeline

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/running"
)

// Reader is the part of an engine session, or of a transaction, that queries read through.
type Reader interface {
	// Find returns one page. It may modify the request.
	Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error)
	// StrictNow returns a timestamp at which reads see every write that was acknowledged before the call.
	StrictNow(ctx context.Context) (uint64, error)
}

// Snapshot sends the reads of one query. All have one timestamp, which the first one fixes.
type Snapshot struct {
	Reader Reader
	At     uint64    // the timestamp; 0: none is fixed yet
	Now    time.Time // $$NOW of all reads; zero: each has its own
	// Once says that the results come from a single read. If that read is small, it is validated instead
	// of taking a timestamp, which would cost Raft entries.
	Once bool
	// Wide says that the query reads other collections or groups than its first request. The timestamp of
	// that request would be strict only for what it has read.
	Wide bool
	// InTransaction says that the Reader chooses the timestamp, and records what is read.
	InTransaction bool
	Run           *running.Query                       // may be nil
	OnRead        func(ctx context.Context, at uint64) // called after each read at a timestamp; may be nil

	reads    *exec.ReadSet // of an optimistic run; nil: there is none
	examined uint64        // documents
	existing []string      // collections that a read has found
}

// Read sends one request at the snapshot's timestamp. A collection that does not exist at that timestamp is
// empty. If uses is not nil, the plans are appended to it.
func (s *Snapshot) Read(ctx context.Context, req api.FindRequest, uses *[]api.IndexUse) (*api.FindPage, error) {
	req.Explain = uses != nil
	ctx = exec.WithNow(ctx, &req, s.Now)
	if s.reads != nil {
		page, err := s.readOptimistic(ctx, &req)
		if err == nil {
			s.record(page, uses)
		}
		return page, err
	}
	if s.Wide && s.At == 0 && !s.InTransaction && req.Level == api.LevelStrict && !req.PlanOnly && !mutant.On(mutant.JoinAtFirstClock) {
		var err error
		if s.At, err = s.Reader.StrictNow(ctx); err != nil {
			return nil, err
		}
	}
	if !s.InTransaction {
		req.AtTime, req.NoCursor = s.At, s.Once || req.PlanOnly
	}
	if req.AtTime != 0 {
		req.Level, req.MaxStale = api.LevelStrict, 0
	}
	sent := req
	page, err := s.Reader.Find(ctx, &sent)
	existed := slices.Contains(s.existing, req.Collection)
	if err = IgnoreMissing(err, existed && !mutant.On(mutant.DropEndsRead)); err != nil {
		return nil, err
	}
	if page == nil {
		if req.AtTime != 0 || req.NoCursor || s.InTransaction {
			return &api.FindPage{}, nil
		}
		// No response has fixed the timestamp. The collection may be created before the one fixed here.
		if s.At, err = s.Reader.StrictNow(ctx); err != nil {
			return nil, err
		}
		return s.Read(ctx, req, uses)
	}
	if !existed {
		s.existing = append(s.existing, req.Collection)
	}
	if page.Time != 0 && !s.InTransaction {
		s.At = page.Time
		if s.OnRead != nil {
			s.OnRead(ctx, page.Time)
		}
	}
	s.record(page, uses)
	return page, nil
}

// record notes the cost and the plans of a response.
func (s *Snapshot) record(page *api.FindPage, uses *[]api.IndexUse) {
	s.examined += page.Cost.Docs
	s.Run.Looked(s.examined)
	if uses != nil {
		*uses = append(*uses, page.Uses...)
		if len(*uses) > 200 { // each page describes all groups again
			*uses = joinUses(*uses)
		}
	}
}

// IgnoreMissing returns nil if err says that a collection does not exist. If the query has read the
// collection before, it was dropped, and the error stands. So does that of a view, which is not empty.
func IgnoreMissing(err error, existed bool) error {
	var e *api.Error
	if !errors.As(err, &e) || e.Code != api.CodeCollectionNotFound || e.Mongo == api.MongoQueryKilled {
		return err
	}
	switch {
	case !existed && e.Mongo == api.MongoIsView:
		return err
	case !existed:
		return nil
	}
	dropped := *e
	dropped.Mongo = api.MongoQueryKilled
	return &dropped
}

// Collections is the Store of a Snapshot.
type Collections struct {
	*Snapshot
	Options api.FindRequest // what all reads share, such as Collation and Foreign
	// Reversed is the collection, if any, whose unsorted reads are in the reverse of the natural order.
	Reversed string
}

// request returns the request for the documents that match a filter.
func (s Collections) request(collection string, ask *Ask) api.FindRequest {
	req := s.Options
	req.Collection, req.Filter, req.Let, req.Rank = collection, ask.Filter, ask.Let, ask.Rank
	return req
}

// pageSize is how many documents a pipeline requests at a time. Every request searches all partitions
// anew, and a pipeline mostly reads all documents.
const pageSize = 25_000

// Find implements Store.
func (s Collections) Find(collection string, ask Ask) Source {
	req := s.request(collection, &ask)
	req.Sort, req.Skip, req.Limit = ask.Sort, uint64(ask.Skip), uint64(ask.Limit)
	req.FirstOfEach = ask.FirstOfEach
	if collection == s.Reversed && ask.Sort == nil && ask.Rank == nil {
		req.Sort = object(api.Natural, int64(-1))
	}
	if ask.Fields != nil {
		req.Fields, req.Bare = shownFields(ask.Fields), true
	}
	if ask.Limit == 0 {
		req.MaxDocs, req.MaxBytes = pageSize, 8<<20
	}
	if ask.Partitions != nil {
		req.Sort, req.ByID = nil, true // the index of an insertion order has the entries of all partitions
	}
	found := s.Scan(req, ask.Uses)
	found.meta, found.partitions = ask.Meta, ask.Partitions
	return found
}

// shownFields is a projection of fields, and of nothing else.
func shownFields(names []string) doc.Raw {
	if len(names) == 0 {
		names = []string{doc.FieldID} // a projection names at least one
	}
	show := object()
	for _, name := range names {
		show = setPath(show, []string{name}, doc.AppendInt(nil, 1))
	}
	if !slices.Contains(names, doc.FieldID) {
		show = setPath(show, []string{doc.FieldID}, doc.AppendInt(nil, 0))
	}
	return show
}

// Count implements Store.
func (s Collections) Count(ctx context.Context, collection string, ask Ask) (uint64, error) {
	req := s.request(collection, &ask)
	req.Want = api.WantCount
	req.Limit = CountLimit(&req, uint64(ask.Skip), uint64(ask.Limit))
	page, err := s.Read(ctx, req, ask.Uses)
	if err != nil {
		return 0, err
	}
	return page.Count, nil
}

// CountLimit returns the Limit of a count to whose result the caller applies a skip and a limit.
func CountLimit(req *api.FindRequest, skip, limit uint64) uint64 {
	if limit == 0 || len(req.Rank) > 0 || max(skip, limit) > math.MaxUint32 {
		return 0
	}
	return skip + limit
}

// Group implements Store.
func (s Collections) Group(ctx context.Context, collection string, ask Ask, group doc.Raw) ([]doc.Raw, bool, error) {
	req := s.request(collection, &ask)
	req.Want, req.Group = api.WantGroups, group
	page, err := s.Read(ctx, req, ask.Uses)
	switch {
	case TooLarge(err):
		return nil, false, nil
	case err != nil:
		return nil, false, err
	}
	return elements(page.Values), true, nil
}

// TooLarge reports whether the shards rejected a query for the size of its sort or its groups.
func TooLarge(err error) bool {
	var e *api.Error
	return errors.As(err, &e) && e.Code == api.CodeQueryTooLarge
}

// GroupParts implements Store.
func (s Collections) GroupParts(collection string, ask Ask, group doc.Raw) Source {
	if s.InTransaction { // the request cannot carry the transaction's writes
		return nil
	}
	req := s.request(collection, &ask)
	req.Want, req.Group, req.Reader = api.WantParts, group, longReader
	return &partialGroups{snapshot: s.Snapshot, request: req, uses: ask.Uses}
}

// partialGroups is a Source of unmerged groups.
type partialGroups struct {
	snapshot *Snapshot
	request  api.FindRequest // of the next page
	uses     *[]api.IndexUse
	page     doc.Iter
	bytes    int // of the page
	ended    bool

	sink *scan.Sink // may be nil
	sunk uint64     // documents that the pages have reported
}

// errSinkSpoiled: a request that failed or was repeated has left documents in the sink. Start over without one.
var errSinkSpoiled = errors.New("pipeline: the sink has documents of a discarded request")

// readPage requests the next page.
func (g *partialGroups) readPage(ctx context.Context) (*api.FindPage, error) {
	page, err := g.snapshot.Read(exec.WithSink(ctx, g.sink), g.request, g.uses)
	if err != nil && ctx.Err() != nil {
		return nil, err
	}
	if err == nil {
		g.sunk += page.Count
	}
	if g.sink != nil && g.sink.Taken != g.sunk && !mutant.On(mutant.SinkRepeats) {
		return nil, errSinkSpoiled
	}
	return page, err
}

func (g *partialGroups) Next(ctx context.Context) (doc.Raw, error) {
	for !g.page.Next() {
		if g.ended {
			return nil, nil
		}
		page, err := g.readPage(ctx)
		if err != nil {
			return nil, err
		}
		g.page, g.bytes = doc.Raw(page.Values).Iter(), len(page.Values)
		g.request.Cursor, g.ended = page.Cursor, len(page.Cursor) == 0
	}
	return g.page.Value(), nil
}

func (g *partialGroups) Held(bool) int { return g.bytes }

func (g *partialGroups) Close() { *g = partialGroups{ended: true} }

// Cost implements Store.
func (s Collections) Cost(ctx context.Context, collection string, ask Ask) (cost time.Duration, err error) {
	if s.InTransaction { // the commit would depend on the request
		return 0, nil
	}
	plans, err := s.Plan(ctx, s.request(collection, &ask))
	for i := range plans {
		cost += time.Duration(plans[i].Cost) * time.Microsecond
	}
	return cost, err
}

// Plan returns the shard groups' plans for a request, without running it.
func (s *Snapshot) Plan(ctx context.Context, req api.FindRequest) (plans []api.IndexUse, err error) {
	req.PlanOnly = true
	_, err = s.Read(ctx, req, &plans)
	return plans, err
}
