package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// ClusterInit serves KindClusterInit.
func (r *Service) ClusterInit(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, *api.Error) {
	if r.opts.Init == nil {
		return nil, api.Refuse(api.CodeUnsupported, "this node does not form clusters")
	}
	reply, err := r.opts.Init(ctx, req)
	if err != nil {
		return nil, r.ToError(err, router.Subject{})
	}
	return reply, nil
}

// Members changes nodes and replicas. A rejection is an *api.Error.
type Members interface {
	Members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, error)
	Join(ctx context.Context, req *api.JoinRequest) (*api.JoinReply, error)
}

// Members serves KindMembers.
func (r *Service) Members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, *api.Error) {
	if r.opts.Members == nil {
		return nil, api.Refuse(api.CodeUnsupported, "this node does not change the members of clusters")
	}
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	if e := router.CheckRequestID(req.RequestID, router.Subject{}); e != nil {
		return nil, e
	}
	reply, err := r.opts.Members.Members(ctx, req)
	if err != nil {
		return nil, r.ToError(err, router.Subject{})
	}
	return reply, nil
}

// Join serves KindJoin.
func (r *Service) Join(ctx context.Context, req *api.JoinRequest) (*api.JoinReply, *api.Error) {
	if r.opts.Members == nil {
		return nil, api.Refuse(api.CodeUnsupported, "this node does not change the members of clusters")
	}
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	reply, err := r.opts.Members.Join(ctx, req)
	if err != nil {
		return nil, r.ToError(err, router.Subject{})
	}
	return reply, nil
}

// statusTimeout allows for a new connection.
func (r *Service) statusTimeout() time.Duration {
	return r.Opts.RoundTrip.Extend(r.Opts.StatusTimeout, 3)
}

// ClusterStatus serves KindClusterStatus. It queries all nodes in parallel, for at most statusTimeout, and
// reports an error for each node that does not respond.
func (r *Service) ClusterStatus(ctx context.Context) *api.ClusterStatus {
	v := r.Opts.Placement.View()
	ctx, cancel := context.WithTimeout(ctx, r.statusTimeout())
	defer cancel()
	status := &api.ClusterStatus{Topology: v.Topology()}
	if len(v.Nodes) == 0 { // not initialized: only this node
		status.Nodes = []api.NodeAnswer{{ID: string(r.Opts.Self), Status: r.Opts.Status(ctx)}}
		return status
	}
	for _, id := range v.Members {
		status.Members = append(status.Members, string(id))
	}
	status.Nodes = make([]api.NodeAnswer, len(v.Nodes))
	var all sync.WaitGroup
	for i, n := range v.Nodes {
		all.Go(func() { status.Nodes[i] = r.nodeStatus(ctx, n.ID) })
	}
	all.Wait()
	r.FillLeaders(v, &status.Topology)
	leadersFrom(status)
	return status
}

func (r *Service) nodeStatus(ctx context.Context, id placement.NodeID) api.NodeAnswer {
	response := api.NodeAnswer{ID: string(id)}
	if id == r.Opts.Self {
		response.Status = r.Opts.Status(ctx)
		return response
	}
	start := time.Now()
	body, err := r.Opts.Peers.Call(ctx, id, api.KindNodeStatus, nil)
	response.Micros = uint64(time.Since(start).Microseconds())
	if err == nil {
		err = api.Decode(body, &response.Status)
	}
	switch {
	case err == nil:
		if member, ok := r.Opts.Placement.View().Node(id); ok && member.Incarnation != response.Status.Node.Incarnation {
			// A new incarnation is not the member, so its groups are ignored.
			response.Status.Ready, response.Status.Groups = false, nil
			response.Status.Reason = fmt.Sprintf("its data directory was emptied or replaced (start the node with its original directory; if that is lost, start it with --join and run idb cluster replace %s)", id)
		}
	case errors.Is(err, context.DeadlineExceeded):
		response.Error = "no answer within " + r.statusTimeout().Truncate(min(r.Opts.StatusTimeout, 100*time.Millisecond)).String()
	default:
		response.Error = err.Error()
	}
	return response
}

// leadersFrom takes each group's leader from the node that reports leadership in the highest term. That is
// more reliable than this node's cache.
func leadersFrom(s *api.ClusterStatus) {
	for i := range s.Topology.Groups {
		g := &s.Topology.Groups[i]
		for _, n := range s.Nodes {
			if n.Error != "" {
				continue
			}
			for _, replica := range n.Status.Groups {
				if replica.ID == g.ID && replica.State == "leader" && replica.Term >= g.Term {
					g.Leader, g.Term = n.ID, replica.Term
				}
			}
		}
	}
}
