package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/exec"
	"github.com/impossibledb/idb/router/running"
)

// writeAudited serves KindWrite.
func (r *Engine) writeAudited(ctx context.Context, caller *auth.Principal, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	reply, e := r.Writes.Write(ctx, caller, req)
	if e != nil {
		r.Auth.RecordRejectedWrite(caller, req.Collection, "", "write", e)
		return nil, e
	}
	for i := range reply.Results {
		no := reply.Results[i].Error
		if no == nil {
			continue
		}
		action := "update"
		switch req.Items[i].Op {
		case api.OpInsert:
			action = "insert"
		case api.OpDelete:
			action = "delete"
		}
		r.Auth.RecordRejectedWrite(caller, req.Collection, req.Items[i].ID, action, no)
	}
	return reply, nil
}

// commitAudited serves KindCommit. A refusal is of the whole transaction: its first document in each
// collection stands for all.
func (r *Engine) commitAudited(ctx context.Context, caller *auth.Principal, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	reply, e := r.Commits.Commit(ctx, req)
	if e == nil {
		return reply, nil
	}
	for i := range req.Collections {
		if c := &req.Collections[i]; len(c.Writes) > 0 {
			r.Auth.RecordRejectedWrite(caller, c.Name, c.Writes[0].ID, "transaction", e)
		}
	}
	return nil, e
}

// scanFor serves KindScan: of the documents that the client may read.
func (r *Engine) scanFor(ctx context.Context, caller *auth.Principal, req *api.ScanRequest, send router.Send) (*api.ScanPage, *api.Error) {
	within, e := r.Auth.ReadablePrefixes(caller, req.Collection, req.Prefix)
	if e != nil {
		return nil, e
	}
	return r.Reads.Scan(ctx, req, within, send)
}

// countFor serves KindCount in the same way.
func (r *Engine) countFor(ctx context.Context, caller *auth.Principal, req *api.CountRequest) (*api.CountReply, *api.Error) {
	within, e := r.Auth.ReadablePrefixes(caller, req.Collection, req.Prefix)
	if e != nil {
		return nil, e
	}
	return r.Reads.Count(ctx, req, within)
}

// aggregate serves KindAggregate.
func (r *Engine) aggregate(ctx context.Context, caller *auth.Principal, req *api.AggregateRequest, send router.Send) (*api.AggregatePage, *api.Error) {
	if r.pipelines == nil {
		return nil, api.Refuse(api.CodeUnsupported, "this node runs no pipelines")
	}
	// A node of an earlier version would refuse the next attempt, and the client would take the job for not done.
	if v := r.Opts.Placement.View(); req.Job != "" && v.ClusterID != "" && v.Level < placement.Level3 {
		return nil, api.Refuse(api.CodeUnsupported, "$out and $merge require cluster level %d (upgrade all nodes, then run idb cluster finalize)", placement.Level3)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run := r.Opts.Running.Begin(running.Info{
		Client: auth.NameOf(caller), Collection: req.Collection, What: "aggregate", Shape: func() string { return query.ShapeOfPipeline(req.Pipeline) },
	}, cancel)
	defer run.End()
	page, e := r.pipelines(r.Auth.WithUser(ctx, caller), run, req, send)
	if e != nil && run.Ended() {
		return nil, exec.Canceled(run)
	}
	return page, e
}
