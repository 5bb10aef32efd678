package exec

import (
	"context"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/commit"
)

// Executor runs gets, scans, finds and counts over the shard groups.
type Executor struct {
	*router.Router
	commits *commit.Committer

	queries queryLog
	parts   atomic.Pointer[mapParts] // nil: no read has needed them
}

// NewExecutor returns the executor of a node, and registers its peer requests.
func NewExecutor(r *router.Router, commits *commit.Committer) *Executor {
	x := &Executor{Router: r, commits: commits}
	x.queries.slow = r.Opts.SlowQuery
	r.Handle(api.KindGroupScan, x.serveScan)
	r.Handle(api.KindGroupCount, x.serveCount)
	r.Handle(api.KindGroupFind, x.serveFind)
	r.Handle(api.KindGroupLease, x.serveLease)
	r.Handle(api.KindGroupResolved, x.serveResolved)
	r.Handle(api.KindGlance, x.serveGlance)
	r.Handle(api.KindUnchanged, x.serveUnchanged)
	return x
}

func (r *Executor) serveScan(ctx context.Context, body []byte) ([]byte, error) {
	q, bad := decodeGroupScan(body)
	return r.AtLeader(q.Group, bad, func(g router.Group) ([]byte, error) {
		page, err := scanHere(ctx, g, q)
		if err != nil {
			return nil, err
		}
		return api.Append(nil, page), nil
	})
}

func (r *Executor) serveCount(ctx context.Context, body []byte) ([]byte, error) {
	q, bad := decodeGroupScan(body)
	return r.AtLeader(q.Group, bad, func(g router.Group) ([]byte, error) {
		reply, err := countHere(ctx, g, q)
		return api.Append(nil, &reply), err
	})
}

func (r *Executor) serveFind(ctx context.Context, body []byte) ([]byte, error) {
	q, bad := decodeGroupFind(body)
	return r.AtLeader(q.Group, bad, func(g router.Group) ([]byte, error) {
		found, err := findHere(ctx, g, q)
		if err != nil {
			return nil, err
		}
		r.countFind(ctx, q, found)
		return found.encode(), nil
	})
}
