package router

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/running"
)

// begin lists a find while it is answered.
func (r *Router) begin(conn *wire.ConnInfo, req *api.FindRequest, cancel context.CancelFunc) *running.Query {
	q := *req
	return r.opts.Running.Begin(running.Info{
		Within: q.Within, Client: nameOf(conn), Collection: q.Collection, What: wants[q.Want], Shape: func() string { return shapeOf(&q) },
	}, cancel)
}

// nameOf names who asks.
func nameOf(conn *wire.ConnInfo) string {
	if conn == nil {
		return "another node"
	}
	return strings.TrimSpace(conn.Hello.Client + " at " + conn.Remote)
}

// place is where the client of an answer goes on.
func (f *finding) place(conn *wire.ConnInfo) running.Place {
	p := running.Place{Query: f.query, Time: uint64(f.from.time)}
	if conn != nil {
		p.Client = conn.Hello.Client
	}
	return p
}

// pause keeps a query in the list that the client will ask more of.
func (f *finding) pause(conn *wire.ConnInfo, page *api.FindPage) {
	f.run.Gave(len(page.Docs))
	if wanted := f.want.Limit; len(page.Cursor) > 0 && f.want.Within == "" && (wanted == 0 || uint64(len(page.Docs)) < wanted) {
		f.run.Pause(f.place(conn))
	}
}

// endedByPeople is the refusal of a query that somebody has ended.
func endedByPeople(q *running.Query) *api.Error {
	return refuse(api.CodeQueryEnded, "%s: query %s was canceled", subject{collection: q.Collection}, q.ID())
}

// aggregate serves KindAggregate.
func (r *Router) aggregate(ctx context.Context, conn *wire.ConnInfo, req *api.AggregateRequest, send Send) (*api.AggregatePage, *api.Error) {
	if r.opts.Aggregate == nil {
		return nil, refuse(api.CodeUnsupported, "this node runs no pipelines")
	}
	// A node of an earlier version would refuse the next attempt, and the client would take the job for not done.
	if v := r.opts.Placement.View(); req.Job != "" && v.ClusterID != "" && v.Level < placement.Level3 {
		return nil, refuse(api.CodeUnsupported, "$out and $merge require cluster level %d (upgrade all nodes, then run idb cluster finalize)", placement.Level3)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run := r.opts.Running.Begin(running.Info{
		Client: nameOf(conn), Collection: req.Collection, What: "aggregate", Shape: func() string { return query.ShapeOfPipeline(req.Pipeline) },
	}, cancel)
	defer run.End()
	page, e := r.opts.Aggregate(ctx, run, req, send)
	if e != nil && run.Ended() {
		return nil, endedByPeople(run)
	}
	return page, e
}

// listRunning serves KindRunning.
func (r *Router) listRunning(ctx context.Context, req *api.RunningRequest) *api.RunningReply {
	if req.Cancel != "" {
		return r.cancelQuery(ctx, req.Cancel)
	}
	v := r.opts.Placement.View()
	if req.Here || len(v.Nodes) == 0 {
		return &api.RunningReply{Nodes: []api.NodeRunning{r.runningHere()}}
	}
	ctx, cancel := context.WithTimeout(ctx, queriesPatience)
	defer cancel()
	reply := &api.RunningReply{Nodes: make([]api.NodeRunning, len(v.Nodes))}
	r.parallel(len(v.Nodes), func(i int) { reply.Nodes[i] = r.runningAt(ctx, v.Nodes[i].ID, &api.RunningRequest{Here: true}) })
	joinParts(reply.Nodes)
	return reply
}

func (r *Router) runningHere() api.NodeRunning {
	return api.NodeRunning{Node: string(r.opts.Self), Queries: r.opts.Running.List()}
}

// runningAt asks one node.
func (r *Router) runningAt(ctx context.Context, node placement.NodeID, ask *api.RunningRequest) api.NodeRunning {
	if node == r.opts.Self {
		return r.runningHere()
	}
	var reply api.RunningReply
	body, err := r.opts.Peers.Call(ctx, node, api.KindRunning, api.Append(nil, ask))
	if err == nil {
		err = api.Decode(body, &reply)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return api.NodeRunning{Node: string(node), Error: "no answer within " + queriesPatience.String()}
	case err != nil:
		return api.NodeRunning{Node: string(node), Error: err.Error()}
	case len(reply.Nodes) == 0:
		return api.NodeRunning{Node: string(node)}
	}
	return reply.Nodes[0]
}

// joinParts adds what the parts of a query do to the query, and takes them out of the list.
func joinParts(nodes []api.NodeRunning) {
	whole := map[string]*api.RunningQuery{}
	for i := range nodes {
		for j := range nodes[i].Queries {
			if q := &nodes[i].Queries[j]; q.Within == "" {
				whole[q.ID] = q
			}
		}
	}
	for i := range nodes {
		for _, q := range nodes[i].Queries {
			if w := whole[q.Within]; w != nil {
				w.Docs += q.Docs
			}
		}
	}
	for i := range nodes {
		nodes[i].Queries = slices.DeleteFunc(nodes[i].Queries, func(q api.RunningQuery) bool { return whole[q.Within] != nil })
	}
}

// cancelQuery ends a query at the node that its ID names.
func (r *Router) cancelQuery(ctx context.Context, id string) *api.RunningReply {
	node := placement.NodeID(id[:max(strings.LastIndexByte(id, ':'), 0)])
	reply := &api.RunningReply{}
	v := r.opts.Placement.View()
	switch {
	case node == r.opts.Self:
		if q, ok := r.opts.Running.Cancel(id); ok {
			reply.Nodes = []api.NodeRunning{{Node: string(node), Queries: []api.RunningQuery{q}}}
		}
	case slices.ContainsFunc(v.Nodes, func(n placement.Node) bool { return n.ID == node }):
		ctx, cancel := context.WithTimeout(ctx, queriesPatience)
		defer cancel()
		reply.Nodes = []api.NodeRunning{r.runningAt(ctx, node, &api.RunningRequest{Cancel: id})}
	}
	return reply
}
