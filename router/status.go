package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// clusterInit serves KindClusterInit.
func (r *Router) clusterInit(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, *api.Error) {
	if r.opts.Init == nil {
		return nil, refuse(api.CodeUnsupported, "this node does not form clusters")
	}
	reply, err := r.opts.Init(ctx, req)
	if err != nil {
		return nil, r.wireError(err, subject{})
	}
	return reply, nil
}

// Members is what changes nodes and replicas. A refusal is an *api.Error.
type Members interface {
	Members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, error)
	Join(ctx context.Context, req *api.JoinRequest) (*api.JoinReply, error)
}

// members serves KindMembers.
func (r *Router) members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, *api.Error) {
	if r.opts.Members == nil {
		return nil, refuse(api.CodeUnsupported, "this node does not change the members of clusters")
	}
	if _, e := r.ready(); e != nil {
		return nil, e
	}
	if e := checkRequestID(req.RequestID, subject{}); e != nil {
		return nil, e
	}
	reply, err := r.opts.Members.Members(ctx, req)
	if err != nil {
		return nil, r.wireError(err, subject{})
	}
	return reply, nil
}

// join serves KindJoin.
func (r *Router) join(ctx context.Context, req *api.JoinRequest) (*api.JoinReply, *api.Error) {
	if r.opts.Members == nil {
		return nil, refuse(api.CodeUnsupported, "this node does not change the members of clusters")
	}
	if _, e := r.ready(); e != nil {
		return nil, e
	}
	reply, err := r.opts.Members.Join(ctx, req)
	if err != nil {
		return nil, r.wireError(err, subject{})
	}
	return reply, nil
}

// statusTimeout allows for a new connection.
func (r *Router) statusTimeout() time.Duration {
	return r.opts.RoundTrip.Extend(r.opts.StatusTimeout, 3)
}

// clusterStatus serves KindClusterStatus: every node's own answer, asked in
// parallel, and for each that gave none the reason. It takes no longer than
// statusTimeout.
func (r *Router) clusterStatus(ctx context.Context) *api.ClusterStatus {
	v := r.opts.Placement.View()
	ctx, cancel := context.WithTimeout(ctx, r.statusTimeout())
	defer cancel()
	status := &api.ClusterStatus{Topology: v.Topology()}
	if len(v.Nodes) == 0 { // not initialised: this node alone
		status.Nodes = []api.NodeAnswer{{ID: string(r.opts.Self), Status: r.opts.Status(ctx)}}
		return status
	}
	type numbered struct {
		i      int
		answer api.NodeAnswer
	}
	answers := make(chan numbered, len(v.Nodes))
	for i, n := range v.Nodes {
		go func() { answers <- numbered{i, r.nodeStatus(ctx, n.ID)} }() // ends with ctx
	}
	status.Nodes = make([]api.NodeAnswer, len(v.Nodes))
	for range v.Nodes {
		a := <-answers
		status.Nodes[a.i] = a.answer
	}
	r.fillLeaders(v, &status.Topology)
	leadersFrom(status)
	return status
}

// nodeStatus asks one node.
func (r *Router) nodeStatus(ctx context.Context, id placement.NodeID) api.NodeAnswer {
	answer := api.NodeAnswer{ID: string(id)}
	if id == r.opts.Self {
		answer.Status = r.opts.Status(ctx)
		return answer
	}
	asked := time.Now()
	body, err := r.opts.Peers.Call(ctx, id, api.KindNodeStatus, nil)
	answer.Micros = uint64(time.Since(asked).Microseconds())
	if err == nil {
		err = api.Decode(body, &answer.Status)
	}
	switch {
	case err == nil:
		if member, ok := r.opts.Placement.View().Node(id); ok && member.Incarnation != answer.Status.Node.Incarnation {
			// It speaks for itself only: what it says of groups is of no account.
			answer.Status.Ready, answer.Status.Groups = false, nil
			answer.Status.Reason = fmt.Sprintf("its data directory was emptied or replaced (start the node with its original directory; if that is lost, start it with --join and run idb cluster replace %s)", id)
		}
	case errors.Is(err, context.DeadlineExceeded):
		answer.Error = "no answer within " + r.statusTimeout().Truncate(min(r.opts.StatusTimeout, 100*time.Millisecond)).String()
	default:
		answer.Error = err.Error()
	}
	return answer
}

// leadersFrom takes each group's leader from the node that says it leads, in
// the highest term: better than what this node has heard.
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
