package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/hook"
)

// writeAudited serves KindWrite.
func (r *Engine) writeAudited(ctx context.Context, caller *auth.Principal, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	reply, e := r.Writes.Write(ctx, caller, req)
	if e != nil {
		r.Auth.RecordRejectedWrite(caller, req.Collection, "", "write", e)
		return nil, e
	}
	for i := range reply.Results {
		rejection := reply.Results[i].Error
		if rejection == nil {
			continue
		}
		action := "update"
		switch req.Items[i].Op {
		case api.OpInsert:
			action = "insert"
		case api.OpDelete:
			action = "delete"
		}
		r.Auth.RecordRejectedWrite(caller, req.Collection, req.Items[i].ID, action, rejection)
	}
	return reply, nil
}

// commitAudited serves KindCommit. It records a rejection once per collection, under the first written document.
func (r *Engine) commitAudited(ctx context.Context, caller *auth.Principal, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	reply, e := r.Commits.Commit(hook.WithActor(ctx, r.Auth.Actor(caller)), req)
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
