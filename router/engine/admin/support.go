package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
)

// Support provides a node's diagnostics.
type Support interface {
	// Report returns a part of the node's report (api.ReportLog and so on).
	Report(ctx context.Context, part string, length time.Duration) ([]byte, *api.Error)
	// Record begins, continues or ends a recording of the requests that clients send to the node.
	Record(ctx context.Context, req *api.RecordRequest) (*api.RecordPage, *api.Error)
}

// maxProfile bounds the duration of a profile.
const maxProfile = time.Minute

// Report serves KindReport.
func (r *Service) Report(ctx context.Context, req *api.ReportRequest) (*api.ReportReply, *api.Error) {
	reply := new(api.ReportReply)
	if local, e := r.atNode(ctx, req.Node, api.KindReport, req, reply); !local {
		return reply, e
	}
	length := time.Duration(req.Millis) * time.Millisecond
	if length > maxProfile {
		return nil, api.Refuse(api.CodeBadRequest, "a profile of %v was requested; the limit is %v", length, maxProfile)
	}
	data, e := r.opts.Support.Report(ctx, req.Part, length)
	if e != nil {
		return nil, e
	}
	return &api.ReportReply{Data: data}, nil
}

// Record serves KindRecord.
func (r *Service) Record(ctx context.Context, caller *auth.Principal, req *api.RecordRequest) (*api.RecordPage, *api.Error) {
	reply := new(api.RecordPage)
	if req.Act == api.RecordBegin && caller != nil {
		r.auth.RecordEvent(audit.Record{Kind: audit.Admin, By: r.auth.Actor(caller), Action: "record requests", Detail: "node " + req.Node})
	}
	if local, e := r.atNode(ctx, req.Node, api.KindRecord, req, reply); !local {
		return reply, e
	}
	return r.opts.Support.Record(ctx, req)
}

// atNode forwards a request to the node that it names. local is true if that is this node.
func (r *Service) atNode(ctx context.Context, node string, kind api.Kind, req, reply api.Message) (local bool, _ *api.Error) {
	id := placement.NodeID(node)
	if node == "" || id == r.Opts.Self {
		if r.opts.Support == nil {
			return false, api.Refuse(api.CodeUnsupported, "node %s does not support debug reports", r.Opts.Self)
		}
		return true, nil
	}
	if !slices.ContainsFunc(r.Opts.Placement.View().Nodes, func(n placement.Node) bool { return n.ID == id }) {
		return false, api.Refuse(api.CodeNotFound, "there is no node %q (idb cluster status lists the nodes)", node)
	}
	body, err := r.Opts.Peers.Call(ctx, id, kind, api.Append(nil, req))
	if err == nil {
		err = api.Decode(body, reply)
	}
	var apiErr *api.Error
	switch {
	case err == nil:
		return false, nil
	case errors.As(err, &apiErr):
		return false, apiErr
	}
	return false, api.Refuse(api.CodeUnavailable, "node %s does not respond: %v", node, err)
}
