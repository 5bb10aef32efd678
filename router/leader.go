package router

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// FillLeaders adds the leaders that this node knows to a topology.
func (r *Router) FillLeaders(v *placement.View, t *api.Topology) {
	for i := range t.Groups {
		id := placement.GroupID(t.Groups[i].ID)
		if g, ok := r.Opts.Groups.Group(id); ok {
			if leader, term, known := g.Leader(); known {
				t.Groups[i].Leader, t.Groups[i].Term = string(leader), term
			}
			continue
		}
		r.mu.RLock()
		t.Groups[i].Leader = string(r.leaders[id])
		r.mu.RUnlock()
	}
}

// MachineOf returns the state machine of a local replica.
func MachineOf(g Group) (*fsm.Machine, bool) {
	m, ok := g.(interface{ Machine() *fsm.Machine })
	if !ok {
		return nil, false
	}
	return m.Machine(), true
}

// LocalLeader returns the local replica if it is the leader.
func (r *Router) LocalLeader(id placement.GroupID) (Group, *api.Error) {
	g, ok := r.Opts.Groups.Group(id)
	if !ok {
		return nil, NotLeaderHere(id, "", Subject{})
	}
	leader, _, known := g.Leader()
	if !known || leader != r.Opts.Self {
		if !known {
			leader = ""
		}
		return nil, NotLeaderHere(id, leader, Subject{})
	}
	return g, nil
}

// OnLeader calls local if this node leads the group, and remote otherwise. It retries transient errors, so it
// is only for requests that are safe to repeat.
func (r *Router) OnLeader(ctx context.Context, v *placement.View, id placement.GroupID, direct bool, s Subject,
	local func(context.Context, Group) error, remote func(context.Context, placement.NodeID) error) *api.Error {
	var p Backoff
	for attempt := 0; ; attempt++ {
		var e *api.Error
		group, node := r.Locate(v, id, attempt)
		switch {
		case group != nil:
			if err := local(ctx, group); err != nil {
				e = r.ToReadError(err, s)
			}
		case direct || node == "":
			e = r.NotLeaderBy(v, id, s)
		default:
			err := remote(ctx, node)
			if err != nil {
				r.NoteLeaderError(id, err)
				e = r.ToReadError(err, s)
				if e.Code == api.CodeTimeout && ctx.Err() == nil {
					e = api.Refuse(api.CodeUnavailable, "%s: node %s did not answer in time (retry)", s, node)
				}
			} else {
				r.NoteLeader(id, node)
			}
		}
		if e == nil || direct || e.Code == api.CodeStaleEpoch || !IsTransient(e.Code) {
			return e
		}
		if now := r.Opts.Placement.View(); now.Epoch > v.Epoch {
			if _, exists := now.Group(id); !exists {
				return api.Refuse(api.CodeStaleEpoch, "%s: %s is gone, its partitions are in other groups (retry)", s, id)
			}
		}
		if !p.Wait(ctx, r.Opts.RetryTimeout) {
			return e
		}
	}
}

// LocalAttempts is the number of attempts that trust a local replica that knows no leader. Most elections take
// longer (the attempts take about 60 ms), but a request to another replica is cheap.
const LocalAttempts = 5

// Locate returns the local replica if this node leads the group, and otherwise the node to call. While no
// leader is known, each attempt selects another replica.
func (r *Router) Locate(v *placement.View, id placement.GroupID, attempt int) (Group, placement.NodeID) {
	if g, ok := r.Opts.Groups.Group(id); ok {
		leader, _, known := g.Leader()
		if known && leader == r.Opts.Self {
			return g, leader
		}
		if known {
			return nil, leader
		}
		// An election is in progress, or this replica is stopped or partitioned and others know the leader.
		if attempt < LocalAttempts {
			return nil, ""
		}
	}
	r.mu.RLock()
	leader := r.leaders[id]
	r.mu.RUnlock()
	if leader != "" {
		return nil, leader
	}
	if g, ok := v.Group(id); ok && len(g.Replicas) > 0 {
		if attempt == 0 && g.Preferred != "" {
			return nil, g.Preferred
		}
		return nil, g.Replicas[attempt%len(g.Replicas)]
	}
	return nil, ""
}

// leaderHint returns the node that a rejection names: the leader that the local replica knows, or else a node that
// has a replica. It ignores the leader cache. A rejected request does not correct that cache, so nodes that have
// lost their replicas could otherwise name each other, or themselves, indefinitely.
func (r *Router) leaderHint(v *placement.View, id placement.GroupID) placement.NodeID {
	if g, ok := r.Opts.Groups.Group(id); ok {
		if leader, _, known := g.Leader(); known {
			return leader
		}
		return ""
	}
	g, ok := v.Group(id)
	if !ok || len(g.Replicas) == 0 || g.Has(r.Opts.Self) { // with a replica that is not running, it could name itself
		return ""
	}
	if g.Has(g.Preferred) {
		return g.Preferred
	}
	return g.Replicas[0]
}

// NoteLeader caches the leader of a group that has no local replica. An empty node clears the entry.
func (r *Router) NoteLeader(id placement.GroupID, node placement.NodeID) {
	r.mu.RLock()
	known := r.leaders[id]
	r.mu.RUnlock()
	if known == node {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if node == "" {
		delete(r.leaders, id)
		return
	}
	r.leaders[id] = node
}

func GroupIDs(v *placement.View) []placement.GroupID {
	ids := make([]placement.GroupID, len(v.Groups))
	for i, g := range v.Groups {
		ids[i] = g.ID
	}
	return ids
}

// NoteLeaderError updates the leader cache from the error of a call.
func (r *Router) NoteLeaderError(id placement.GroupID, err error) {
	if apiErr, ok := errors.AsType[*api.Error](err); ok && apiErr.Code == api.CodeNotLeader {
		r.NoteLeader(id, placement.NodeID(apiErr.Leader))
		return
	}
	r.NoteLeader(id, "")
}
