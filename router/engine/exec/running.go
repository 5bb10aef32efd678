package exec

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/running"
)

// begin registers a find in the list of running queries.
func (r *Executor) begin(caller *auth.Principal, req *api.FindRequest, cancel context.CancelFunc) *running.Query {
	q := *req
	return r.Opts.Running.Begin(running.Info{
		Within: q.Within, Client: auth.NameOf(caller), Collection: q.Collection, What: wants[q.Want], Shape: func() string { return shapeOf(&q) },
	}, cancel)
}

// position identifies where the client continues the query.
func (f *findExecution) position(caller *auth.Principal) running.Place {
	p := running.Place{Query: f.hash, Time: uint64(f.from.time), CursorID: f.cursorID}
	if caller != nil {
		p.Client = caller.Client()
	}
	return p
}

// pause keeps a query listed while its client is expected to continue it.
func (f *findExecution) pause(caller *auth.Principal, page *api.FindPage) {
	f.running.Gave(len(page.Docs))
	if f.want.Tail { // its next page is a new query
		return
	}
	if wanted := f.want.Limit; len(page.Cursor) > 0 && f.want.Within == "" && (wanted == 0 || uint64(len(page.Docs)) < wanted) {
		f.running.Pause(f.position(caller))
	}
}

// Canceled returns the error of a canceled query.
func Canceled(q *running.Query) *api.Error {
	return api.Refuse(api.CodeQueryEnded, "%s: query %s was canceled", router.Subject{Collection: q.Collection}, q.ID())
}

// ListRunning serves KindRunning.
func (r *Executor) ListRunning(ctx context.Context, req *api.RunningRequest) *api.RunningReply {
	switch isCursor := running.IsCursorID(req.Cancel); {
	case req.Cancel == "":
		return r.listRunning(ctx, req.Here)
	case isCursor && req.Here:
		r.Opts.Running.CancelCursor(req.Cancel)
		return &api.RunningReply{}
	case isCursor:
		return r.cancelCursor(ctx, req.Cancel)
	}
	reply := r.cancelQuery(ctx, req.Cancel)
	if !req.Here && len(reply.Nodes) > 0 && len(reply.Nodes[0].Queries) > 0 {
		if id := reply.Nodes[0].Queries[0].ID; running.IsCursorID(id) { // it was listed during its first page
			r.broadcastCancel(ctx, id)
		}
	}
	return reply
}

func (r *Executor) listRunning(ctx context.Context, here bool) *api.RunningReply {
	v := r.Opts.Placement.View()
	if here || len(v.Nodes) == 0 {
		return &api.RunningReply{Nodes: []api.NodeRunning{r.localRunning()}}
	}
	ctx, cancel := context.WithTimeout(ctx, queriesTimeout)
	defer cancel()
	reply := &api.RunningReply{Nodes: make([]api.NodeRunning, len(v.Nodes))}
	r.Parallel(len(v.Nodes), func(i int) { reply.Nodes[i] = r.runningAt(ctx, v.Nodes[i].ID, &api.RunningRequest{Here: true}) })
	joinParts(reply.Nodes)
	joinPages(reply.Nodes)
	return reply
}

func (r *Executor) localRunning() api.NodeRunning {
	return api.NodeRunning{Node: string(r.Opts.Self), Queries: r.Opts.Running.List()}
}

// runningAt sends the request to one node.
func (r *Executor) runningAt(ctx context.Context, node placement.NodeID, request *api.RunningRequest) api.NodeRunning {
	if node == r.Opts.Self {
		return r.localRunning()
	}
	var reply api.RunningReply
	body, err := r.Opts.Peers.Call(ctx, node, api.KindRunning, api.Append(nil, request))
	if err == nil {
		err = api.Decode(body, &reply)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return api.NodeRunning{Node: string(node), Error: "no answer within " + queriesTimeout.String()}
	case err != nil:
		return api.NodeRunning{Node: string(node), Error: err.Error()}
	case len(reply.Nodes) == 0:
		return api.NodeRunning{Node: string(node)}
	}
	return reply.Nodes[0]
}

// joinParts adds the counters of subqueries to their parent, and removes them from the list.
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

// joinPages lists a find once, although several nodes have served its pages. Its oldest entry gets the totals.
func joinPages(nodes []api.NodeRunning) {
	oldest := map[string]*api.RunningQuery{}
	for i := range nodes {
		for j := range nodes[i].Queries {
			q := &nodes[i].Queries[j]
			kept := oldest[q.ID]
			if kept == nil {
				oldest[q.ID] = q
				continue
			}
			if q.Micros > kept.Micros {
				kept, q = q, kept
				oldest[kept.ID] = kept
			}
			kept.Docs += q.Docs
			kept.Found += q.Found
			kept.Waiting = kept.Waiting && q.Waiting
			q.ID = ""
		}
	}
	for i := range nodes {
		nodes[i].Queries = slices.DeleteFunc(nodes[i].Queries, func(q api.RunningQuery) bool { return q.ID == "" })
	}
}

// cancelCursor cancels a find if any node lists it.
func (r *Executor) cancelCursor(ctx context.Context, id string) *api.RunningReply {
	reply := &api.RunningReply{}
	for _, n := range r.listRunning(ctx, false).Nodes {
		n.Queries = slices.DeleteFunc(n.Queries, func(q api.RunningQuery) bool { return q.ID != id })
		if len(n.Queries) > 0 {
			r.broadcastCancel(ctx, id)
			return &api.RunningReply{Nodes: []api.NodeRunning{n}}
		}
		if n.Error != "" {
			reply.Nodes = append(reply.Nodes, n)
		}
	}
	return reply
}

// broadcastCancel tells all nodes that a find is canceled, because its client may continue on any of them.
func (r *Executor) broadcastCancel(ctx context.Context, id string) {
	r.Opts.Running.CancelCursor(id)
	ctx, cancel := context.WithTimeout(ctx, queriesTimeout)
	defer cancel()
	nodes := r.Opts.Placement.View().Nodes
	r.Parallel(len(nodes), func(i int) { r.runningAt(ctx, nodes[i].ID, &api.RunningRequest{Here: true, Cancel: id}) })
}

// cancelQuery ends a query at the node that its ID names.
func (r *Executor) cancelQuery(ctx context.Context, id string) *api.RunningReply {
	node := placement.NodeID(id[:max(strings.LastIndexByte(id, ':'), 0)])
	reply := &api.RunningReply{}
	v := r.Opts.Placement.View()
	switch {
	case node == r.Opts.Self:
		if q, ok := r.Opts.Running.Cancel(id); ok {
			reply.Nodes = []api.NodeRunning{{Node: string(node), Queries: []api.RunningQuery{q}}}
		}
	case slices.ContainsFunc(v.Nodes, func(n placement.Node) bool { return n.ID == node }):
		ctx, cancel := context.WithTimeout(ctx, queriesTimeout)
		defer cancel()
		reply.Nodes = []api.NodeRunning{r.runningAt(ctx, node, &api.RunningRequest{Here: true, Cancel: id})}
	}
	return reply
}
