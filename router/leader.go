package router

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// FillLeaders adds what this node knows of leaders.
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

// MachineOf is the state machine of a replica here.
func MachineOf(g Group) (*fsm.Machine, bool) {
	m, ok := g.(interface{ Machine() *fsm.Machine })
	if !ok {
		return nil, false
	}
	return m.Machine(), true
}

// AtLeader answers a request to a group, unless it is bad, from the replica here if
// that leads.
func (r *Router) AtLeader(id placement.GroupID, bad *api.Error, answer func(Group) ([]byte, error)) ([]byte, error) {
	if bad != nil {
		return nil, bad
	}
	g, e := r.LocalLeader(id)
	if e != nil {
		return nil, e
	}
	b, err := answer(g)
	if err != nil {
		return nil, r.ToReadError(err, Subject{})
	}
	return b, nil
}

// LocalLeader is the replica here if it leads.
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

// OnLeader runs f at the leader of a group, here or there, and again while it
// is refused for a passing reason. It is for reads: an attempt may be repeated.
func (r *Router) OnLeader(ctx context.Context, v *placement.View, id placement.GroupID, direct bool, s Subject,
	here func(context.Context, Group) error, there func(context.Context, placement.NodeID) error) *api.Error {
	var p Backoff
	for turn := 0; ; turn++ {
		var e *api.Error
		group, node := r.Locate(v, id, turn)
		switch {
		case group != nil:
			if err := here(ctx, group); err != nil {
				e = r.ToReadError(err, s)
			}
		case direct || node == "":
			e = NotLeaderBy(v, id, node, s)
		default:
			err := there(ctx, node)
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
			if _, there := now.Group(id); !there {
				return api.Refuse(api.CodeStaleEpoch, "%s: %s is gone, its partitions are in other groups (retry)", s, id)
			}
		}
		if !p.Wait(ctx, r.Opts.Patience) {
			return e
		}
	}
}

// LocalAttempts is how many attempts trust a replica here that knows of no leader.
// By then (about 60 ms) most elections are not over, but a question to another
// replica costs little.
const LocalAttempts = 5

// Locate finds who leads a group: its replica here, if this node leads it,
// else the node to ask. turn counts attempts: where no leader is known, each
// asks another replica.
func (r *Router) Locate(v *placement.View, id placement.GroupID, turn int) (Group, placement.NodeID) {
	if g, ok := r.Opts.Groups.Group(id); ok {
		leader, _, known := g.Leader()
		if known && leader == r.Opts.Self {
			return g, leader
		}
		if known {
			return nil, leader
		}
		// A replica that knows no leader: there is none yet, or it has stopped
		// or is cut off, and then the others know better.
		if turn < LocalAttempts {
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
		if turn == 0 && g.Preferred != "" {
			return nil, g.Preferred
		}
		return nil, g.Replicas[turn%len(g.Replicas)]
	}
	return nil, ""
}

// NoteLeader remembers who leads a group, for groups without a replica here.
// An empty node forgets.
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

// NoteLeaderError takes what a failed call says about a group's leader.
func (r *Router) NoteLeaderError(id placement.GroupID, err error) {
	var refusal *api.Error
	if errors.As(err, &refusal) && refusal.Code == api.CodeNotLeader {
		r.NoteLeader(id, placement.NodeID(refusal.Leader))
		return
	}
	r.NoteLeader(id, "")
}

// LargestClock returns the largest clock of the groups' leaders. No write that was acknowledged before the
// call has a later timestamp. Zero means that nothing was ever written.
func (r *Router) LargestClock(ctx context.Context, v *placement.View, groups []placement.GroupID, s Subject) (hlc.Timestamp, *api.Error) {
	clocks := make([]*clockResponse, len(groups))
	errs := make([]*api.Error, len(groups))
	r.Parallel(len(groups), func(i int) { clocks[i], errs[i] = r.clocks.Do(ctx, v, s, &GroupOnly{Group: groups[i]}) })
	var largest hlc.Timestamp
	for i := range clocks {
		if errs[i] != nil {
			return 0, errs[i]
		}
		largest = max(largest, clocks[i].now)
	}
	return largest, nil
}

// clockResponse is a group's clock, in eight bytes.
type clockResponse struct{ now hlc.Timestamp }

func groupClock(ctx context.Context, g Group, _ *GroupOnly) (*clockResponse, error) {
	state, err := g.Look(ctx, []placement.CollectionID{})
	return &clockResponse{state.Clock}, err
}

func (a *clockResponse) Fields(c *Codec) { Fixed64(c, &a.now) }
