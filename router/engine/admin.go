package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

// Members changes nodes or replicas.
func (s *Session) Members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, *api.Error) {
	reply, e := run(ctx, s, api.KindMembers, req, s.e.Admin.Members)
	if e == nil && req.Act == api.ActFinalize {
		e = s.e.buildStored(ctx, reply)
	}
	return reply, e
}

// Running lists or cancels running queries.
func (s *Session) Running(ctx context.Context, req *api.RunningRequest) (*api.RunningReply, *api.Error) {
	return run(ctx, s, api.KindRunning, req, infallible(s.e.Reads.ListRunning))
}

// Access lists or changes users, roles and providers, or checks what a user may do.
func (s *Session) Access(ctx context.Context, req *api.AccessRequest) (*api.AccessReply, *api.Error) {
	if req.Change == api.AccessCheck {
		return run(ctx, s, api.KindAccess, req, s.checkAccess)
	}
	return runAs(ctx, s, api.KindAccess, req, s.e.Auth.Access)
}

// clusterStatus returns the status of all nodes.
func clusterStatus(ctx context.Context, s *Session, _ api.Message, _ router.Send) (api.Message, *api.Error) {
	return run(ctx, s, api.KindClusterStatus, api.Message(nil), func(ctx context.Context, _ api.Message) (*api.ClusterStatus, *api.Error) {
		status := s.e.Admin.ClusterStatus(ctx)
		for i := range status.Nodes {
			s.e.Auth.RedactStatus(s.caller, &status.Nodes[i].Status)
		}
		return status, nil
	})
}

// nodeStatus returns the status of this node. Without a login it says only whether the node is ready.
func nodeStatus(ctx context.Context, s *Session, _ api.Message, _ router.Send) (api.Message, *api.Error) {
	status := s.e.Opts.Status(ctx)
	if s.e.Auth.Stranger(s.caller) {
		status = api.NodeStatus{Node: status.Node, Ready: status.Ready}
	}
	s.e.Auth.RedactStatus(s.caller, &status)
	return &status, nil
}
