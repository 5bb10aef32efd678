package exec

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/shapes"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	maxSamples     = 3 // of one shape
	maxSampleBytes = 8 << 10
	// Each of a shape's first firstSampled calls is sampled, and then one in each sampleInterval.
	firstSampled   = 32
	sampleInterval = time.Second
	// maxReplayMicros stops a replay, by the planner's model.
	maxReplayMicros = 2_000_000
	// replayMillis extends the timeout of a replay at another node.
	replayMillis = 60_000
)

// shapeEntry is a shape with some of its queries. Those have values, so they never leave the node's memory.
type shapeEntry struct {
	shapes.Entry
	samples []sample // oldest first; replaced, never modified
	sampled time.Time
}

type sample struct {
	request []byte // an api.FindRequest
	rules   *access.Rules
}

// observe adds a call to what the index advisor knows of the shape. A query that failed for want of an index
// has no cost, but may need one that the advisor has hidden.
func (s *shapeEntry) observe(f *findExecution, found uint64, needsIndex bool) {
	q := f.want
	if f.spent == 0 && !needsIndex || f.named != nil || q.Hint == noIndex || q.Want == api.WantParts {
		return // no index can change its cost
	}
	call := shapes.Call{
		Time: hlc.Timestamp(s.Last).Time(), Collection: uint32(f.coll.ID), Indexes: f.access.Indexes, Plans: f.plans,
		Micros: f.spent, Rows: max(f.matched, found),
	}
	if q.Limit > 0 {
		call.Rows = min(call.Rows, q.Skip+q.Limit)
	}
	if s.Usage.Collection != call.Collection {
		s.samples, s.sampled = nil, time.Time{}
	}
	s.Usage.Record(&call)
	if s.Calls > firstSampled && call.Time.Sub(s.sampled) < sampleInterval {
		return
	}
	s.sampled = call.Time
	s.Usage.Refine(shapes.PatternsOf(q, &f.query, f.view.Level >= placement.Level5))
	if q.Rank != nil || len(q.Filter)+len(q.Sort)+len(q.Fields)+len(q.Group)+len(q.Let)+len(q.Collation) > maxSampleBytes {
		return
	}
	// What an update does to the documents has no effect on the plan.
	replayed := api.FindRequest{
		Prefix: q.Prefix, Want: q.Want, Filter: q.Filter, Sort: q.Sort, Fields: q.Fields, Collation: q.Collation, Field: q.Field,
		Skip: q.Skip, Limit: q.Limit, MaxDocs: q.MaxDocs, Let: q.Let, Foreign: q.Foreign, Hint: q.Hint, RequireIndex: q.RequireIndex,
		Bare: q.Bare, Group: q.Group, NoCursor: true,
	}
	if q.Want == api.WantChanged {
		replayed.Want = api.WantDocuments
	}
	kept := s.samples[max(0, len(s.samples)+1-maxSamples):]
	s.samples = append(slices.Clone(kept), sample{api.Append(nil, &replayed), f.rules})
}

// QueryHistory returns this node's shapes of one collection, or of all if that is 0.
func (r *Executor) QueryHistory(collection placement.CollectionID) *shapes.History {
	l := &r.queries
	l.mu.Lock()
	defer l.mu.Unlock()
	h := &shapes.History{Since: l.since, Forgot: l.forgot}
	if uses := l.uses[collection]; uses != nil {
		h.Uses.Add(uses)
	}
	for e := l.recent.Front(); e != nil; e = e.Next() {
		if entry := e.Value.(*shapeEntry); collection == 0 || entry.Usage.Collection == uint32(collection) {
			s := entry.Entry
			s.Usage.Plans, s.Replayable = maps.Clone(s.Usage.Plans), len(entry.samples) > 0
			h.Shapes = append(h.Shapes, s)
		}
	}
	return h
}

// RestoreHistory continues the history of an earlier run. Call it before the node serves.
func (r *Executor) RestoreHistory(h *shapes.History) {
	l := &r.queries
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since, l.forgot = h.Since, h.Forgot
	for _, s := range slices.Backward(h.Shapes) {
		l.entryLocked(queryKey{s.Collection, s.What, s.Shape}).Entry = s
	}
}

// HistoryOf returns the shapes that a node has of a collection.
func (r *Executor) HistoryOf(ctx context.Context, node placement.NodeID, collection placement.CollectionID) (*shapes.History, error) {
	if node == r.Opts.Self {
		return r.QueryHistory(collection), nil
	}
	body, err := r.callJSON(ctx, node, api.KindQueryHistory, collection, 0)
	if err != nil {
		return nil, err
	}
	return shapes.Decode(body)
}

func (r *Executor) serveHistory(_ context.Context, body []byte) ([]byte, error) {
	var collection placement.CollectionID
	if e := router.Malformed(json.Unmarshal(body, &collection), "history request"); e != nil {
		return nil, e
	}
	return r.QueryHistory(collection).Encode()
}

func (r *Executor) callJSON(ctx context.Context, node placement.NodeID, kind api.Kind, request any, extraMillis int) ([]byte, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	return r.Call(ctx, node, kind, body, extraMillis)
}

// Replay runs the samples of a shape at one timestamp, with and without an index.
type Replay struct {
	RecordedAs, What, Shape string // identify the shape; RecordedAs is the name that its collection had
	Collection              string
	At                      uint64
	Index                   uint32
	IndexName               string
	Others                  []uint32 // the indexes that both runs may use, also if they are hidden
	ScanMicros              uint64   // the cost of a run that is stopped as too expensive
}

// ReplayResult has mean costs by the planner's model.
type ReplayResult struct {
	Samples       int // that could be run
	With, Without float64
	Required      bool // a query fails without the index, because of its hint or RequireIndex
}

// ReplayAt runs a replay at the node that has the samples.
func (r *Executor) ReplayAt(ctx context.Context, node placement.NodeID, q *Replay) (res ReplayResult, err error) {
	if node == r.Opts.Self {
		return r.replay(ctx, q), ctx.Err()
	}
	body, err := r.callJSON(ctx, node, api.KindReplay, q, replayMillis)
	if err == nil {
		err = json.Unmarshal(body, &res)
	}
	return res, err
}

func (r *Executor) serveReplay(ctx context.Context, body []byte) ([]byte, error) {
	q := new(Replay)
	if e := router.Malformed(json.Unmarshal(body, q), "replay request"); e != nil {
		return nil, e
	}
	return json.Marshal(r.replay(ctx, q))
}

// replay skips the samples that fail, because their errors may quote values.
func (r *Executor) replay(ctx context.Context, q *Replay) (res ReplayResult) {
	var samples []sample
	r.queries.mu.Lock()
	if at := r.queries.shapes[queryKey{q.RecordedAs, q.What, q.Shape}]; at != nil {
		samples = at.Value.(*shapeEntry).samples
	}
	r.queries.mu.Unlock()
	for _, s := range samples {
		with, e := r.runSample(ctx, q, s, append(slices.Clone(q.Others), q.Index))
		if e != nil {
			continue
		}
		without := with
		if len(with.plans) == 0 || slices.ContainsFunc(with.plans, func(names string) bool { return shapes.Names(names, q.IndexName) }) {
			without, e = r.runSample(ctx, q, s, q.Others)
		}
		if e != nil && (e.Code == api.CodeIndexNeeded || e.Code == api.CodeIndexNotFound) {
			res.Required, without.spent = true, q.ScanMicros
		} else if e != nil {
			continue
		}
		res.Samples++
		res.With += (float64(with.spent) - res.With) / float64(res.Samples)
		res.Without += (float64(without.spent) - res.Without) / float64(res.Samples)
	}
	return res
}

// runSample executes a sample with some indexes. It counts in no statistics, and teaches the planner nothing.
func (r *Executor) runSample(ctx context.Context, q *Replay, s sample, indexes []uint32) (progress, *api.Error) {
	req := new(api.FindRequest)
	if e := router.Malformed(api.Decode(s.request, req), "sample"); e != nil {
		return progress{}, e
	}
	req.Collection, req.AtTime = q.Collection, q.At
	ctx = auth.WithRules(ctx, s.rules)
	f := r.newFind(nil, nil, req, time.Now())
	var charged int64
	charged, f.shrink = r.chargePage(gatherBytes + findBytes)
	defer r.Memory.Pages.Release(charged)
	e := f.prepare(ctx, true)
	if e == nil {
		e = f.fixTimestamp(ctx)
	}
	if e != nil {
		return progress{}, e
	}
	f.access.Indexes, f.access.Static, f.want.MaxCost = indexes, true, maxReplayMicros
	root := f.newPlan()
	defer root.Close()
	err := root.Next(ctx, new(Batch))
	switch e, _ := errors.AsType[*api.Error](err); {
	case e != nil && e.Code == api.CodeCostExceeded:
		return progress{spent: max(maxReplayMicros, q.ScanMicros)}, nil
	case err != nil:
		return progress{}, cmp.Or(e, r.ToReadError(err, router.Subject{Collection: q.Collection}))
	}
	return f.progress, nil
}
