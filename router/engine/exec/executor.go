package exec

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/commit"
)

// Executor runs gets, scans, finds and counts over the shard groups.
type Executor struct {
	*router.Router
	commits *commit.Committer

	chunks    *router.LeaderCall[*scan.Span, api.ScanPage]
	counts    *router.LeaderCall[*countRequest, api.CountReply]
	finds     *router.LeaderCall[*findRequest, scan.Result]
	resolveds *router.LeaderCall[*router.GroupOnly, resolvedTime]
	leases    *router.LeaderCall[*leaseRequest, struct{}]

	// CheckVaultRead rejects a read that would return a deleted key. The engine sets it.
	CheckVaultRead func(ctx context.Context, c *placement.Collection, at uint64, ids []string) *api.Error
	// Plugins runs $plugin. Package plugins sets it.
	Plugins Plugins

	regional regional
	queries  queryLog
	parts    atomic.Pointer[mapParts]        // nil: no read has needed them
	entries  atomic.Pointer[completeEntries] // nil: no find has needed them
	sizes    countCache

	positions knownPositions
}

// Plugins has the functions of the installed plugins.
type Plugins interface {
	query.Resolver
	Functions(caller *auth.Principal) query.Functions
}

// Functions returns the functions that a caller's queries can call.
func (r *Executor) Functions(caller *auth.Principal) query.Functions {
	if r.Plugins == nil {
		return nil
	}
	return r.Plugins.Functions(caller)
}

// NewExecutor returns the executor of a node, and registers its peer requests.
func NewExecutor(r *router.Router, commits *commit.Committer) *Executor {
	x := &Executor{Router: r, commits: commits}
	x.positions.of = map[placement.GroupID][2]logPosition{}
	x.queries.slow = r.Opts.SlowQuery
	x.chunks = router.NewLeaderCall(r, api.KindGroupScan, serveChunk)
	x.counts = router.NewLeaderCall(r, api.KindGroupCount, serveCount)
	x.finds = router.NewLeaderCall(r, api.KindGroupFind, x.serveFind)
	x.resolveds = router.NewLeaderCall(r, api.KindGroupResolved, serveResolved)
	x.leases = router.NewLeaderCall(r, api.KindGroupLease, serveLease)
	x.registerRegional()
	r.Handle(api.KindGlance, x.serveOptimistic)
	r.Handle(api.KindQueryHistory, x.serveHistory)
	r.Handle(api.KindReplay, x.serveReplay)
	r.Handle(api.KindStaleCount, x.serveStaleCount)
	r.Handle(api.KindUnchanged, x.serveUnchanged)
	r.Handle(api.KindValidatedRead, x.serveValidatedRead)
	r.Handle(api.KindVotedGet, x.serveVotedGet)
	return x
}

// countRequest and findRequest may take a healthy node long, so each attempt gets more time than the last.
type countRequest struct {
	scan.Span
	begun time.Time
}

type findRequest struct {
	scan.Request
	begun time.Time
}

func (q *countRequest) ExtraMillis() int { return router.ExtraMillis(q.begun) }
func (q *findRequest) ExtraMillis() int  { return router.ExtraMillis(q.begun) }

func footprint(q *scan.Span) fsm.Footprint {
	in := q.In
	if q.At != 0 {
		in.Expected = q.Limit
	}
	return fsm.Footprint{Ranges: []fsm.Range{in}}
}

func serveChunk(ctx context.Context, g router.Group, q *scan.Span) (*api.ScanPage, error) {
	s, err := g.Snapshot(ctx, q.At, footprint(q))
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return q.Chunk(ctx, s)
}

func serveCount(ctx context.Context, g router.Group, q *countRequest) (*api.CountReply, error) {
	s, err := g.Snapshot(ctx, q.At, footprint(&q.Span))
	if err != nil {
		return nil, err
	}
	defer s.Close()
	docs, bytes, err := s.Count(0)
	return &api.CountReply{Count: docs, Bytes: bytes, Cost: api.Cost{Groups: 1, Keys: s.Cost().Rows, ReadVersion: uint64(q.At)}}, err
}

// examinedPerRead is how many examined documents count as one read for the balancer.
const examinedPerRead = 10

func (r *Executor) serveFind(ctx context.Context, g router.Group, q *findRequest) (*scan.Result, error) {
	s, err := g.Snapshot(ctx, q.At, q.Footprint())
	if err != nil {
		return nil, err
	}
	defer s.Close()
	res, err := scan.Run(query.WithResolver(ctx, r.Plugins), &q.Request, s)
	if err == nil {
		r.countFind(ctx, &q.Request, res)
	}
	return res, err
}

// countFind adds a find in one shard group to the load counters.
func (r *Executor) countFind(ctx context.Context, q *scan.Request, res *scan.Result) {
	v := r.Opts.Placement.View()
	locality := r.Locality(ctx, v)
	for _, k := range q.Keys {
		r.Loads.Served(v, k.Partition, k.Collection, k.ID, locality, false)
	}
	if len(q.Keys) == 0 && (q.Joined > 1 || len(q.In.Partitions) > 4) {
		// Moving a partition would not move the search in the whole group, only the reads of its documents.
		c := v.Collections.WithID(q.In.Collection)
		if c == nil || res.Examined > optimisticDocs {
			return
		}
		for i := range res.Matches {
			id := res.Matches[i].ID
			r.Loads.Served(v, router.PartitionOf(v, c, id), c.ID, id, locality, false)
		}
		return
	}
	for _, p := range q.In.Partitions {
		r.Loads.Add(v, p, locality, 1+res.Examined/examinedPerRead/uint64(len(q.In.Partitions)), 0)
	}
}
