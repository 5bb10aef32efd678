package admin

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// This file brings replicas and Raft configurations to what the placement group
// wants. placement/members.go has the order of the steps.

// LocalMembers is what a node does for replicas that move. Group 0 is the
// placement group.
type LocalMembers interface {
	// Member says that a replica of the placement group runs here.
	Member() bool
	// Join starts one, which gets everything from the leader; Leave ends it.
	Join() error
	Leave() error
	// Build throws this node's replica of a group away, if there is one, and begins
	// an empty one.
	Build(r placement.ReplicaState) error
	// Discard throws this node's replica of a group away.
	Discard(g placement.GroupID) error
	// Leads says that this node leads a group.
	Leads(g placement.GroupID) bool
	// Configuration is the Raft configuration of a group that is led here, the log
	// index of its entry, and the group's commit index.
	Configuration(ctx context.Context, g placement.GroupID) (servers []placement.Server, at, commit uint64, err error)
	// Change changes the configuration that was at the index.
	Change(ctx context.Context, g placement.GroupID, c placement.Change, at uint64) error
	// Building asks a node how far it is with a replica; commit is as from
	// Configuration.
	Building(ctx context.Context, node placement.NodeID, g placement.GroupID, generation, commit uint64) (placement.BuildProgress, error)
}

// errLater ends a step that has to wait for others. It is no failure, and the
// next look comes in its time.
var errLater = errors.New("not yet")

// members begins the steps for replicas that move.
func (r *Reconciler) members(ctx context.Context, v *placement.View, replicas map[placement.GroupID]placement.Replica, steps placement.Steps) {
	local := r.opts.Local
	if steps.Join {
		r.do(ctx, "join the placement group", func(context.Context) error { return local.Join() })
	}
	if steps.Leave {
		r.do(ctx, "leave the placement group", func(ctx context.Context) error {
			return r.certain(ctx, func(s placement.Steps) bool { return s.Leave }, local.Leave)
		})
	}
	for _, b := range steps.Build {
		r.do(ctx, "build "+b.Group.String(), func(ctx context.Context) error {
			same := func(s placement.Steps) bool { return slices.Contains(s.Build, b) }
			return r.certain(ctx, same, func() error { return local.Build(b) })
		})
	}
	for _, g := range steps.Discard {
		r.do(ctx, "discard "+g.String(), func(ctx context.Context) error {
			same := func(s placement.Steps) bool { return slices.Contains(s.Discard, g) }
			return r.certain(ctx, same, func() error { return local.Discard(g) })
		})
	}
	moving := map[placement.GroupID]bool{}
	for _, m := range v.Replicas {
		if m.Leaving || m.Joining {
			moving[m.Group] = replicas[m.Group].Leading || m.Group == 0 && local.Leads(0)
		}
	}
	r.moving = false
	for g, led := range moving {
		if led {
			r.moving = true
			r.do(ctx, "change the members of "+g.String(), func(ctx context.Context) error { return r.change(ctx, g) })
		}
	}
}

// certain does what throws data away, if it is still wanted by what the placement
// group says now. What this node last heard may be older than the data.
func (r *Reconciler) certain(ctx context.Context, wanted func(placement.Steps) bool, do func() error) error {
	if !mutant.On(mutant.OldViewTrusted) {
		v, err := r.opts.Placement.Refresh(ctx)
		if err != nil {
			return err
		}
		if !wanted(placement.Reconcile(v, placement.Observed{Self: r.opts.Self.ID, Replicas: r.opts.Local.Replicas(), Member: r.opts.Local.Member()})) {
			return errLater
		}
	}
	return do()
}

// buildingPatience is how long the leader lets a node catch up before it looks
// again.
const buildingPatience = time.Second

// change takes the next step in the Raft configuration of a group that is led
// here. The state is read first: a step that it allows is still allowed when the
// configuration is read.
func (r *Reconciler) change(ctx context.Context, g placement.GroupID) error {
	v, err := r.opts.Placement.Refresh(ctx)
	if err != nil {
		return err
	}
	local := r.opts.Local
	servers, at, commit, err := local.Configuration(ctx, g)
	if err != nil {
		return errLater // another leads, or the last change is under way
	}
	if mutant.On(mutant.StateReadLast) {
		v = r.opts.Placement.View()
	}
	c := v.NextChange(g, r.opts.Self.ID, servers, r.building(ctx, v, g, servers, commit))
	switch c.Action {
	case placement.Nothing:
		return errLater
	case placement.Report:
		return router.Propose(ctx, r.opts.Placement, placement.Command{Settle: &c.Settle})
	case placement.TransferLeadership:
		return local.Transfer(ctx, g, "")
	}
	if err := local.Change(ctx, g, c, at); err != nil {
		return err
	}
	r.opts.Logger.Info("members changed", "group", g.String(), "change", c.Action.String(), "node", c.Server.Node, "incarnation", c.Server.Incarnation)
	return nil
}

// building asks the nodes that have to build a replica how far they are. One that is no
// member yet gets no entries, so nobody waits until it has caught up.
func (r *Reconciler) building(ctx context.Context, v *placement.View, g placement.GroupID, servers []placement.Server, commit uint64) map[placement.NodeID]placement.BuildProgress {
	ctx, cancel := context.WithTimeout(ctx, 2*buildingPatience)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	states := map[placement.NodeID]placement.BuildProgress{}
	for n, generation := range v.Builds(g) {
		until := commit
		if !slices.ContainsFunc(servers, func(s placement.Server) bool { return s.Node == n }) {
			until = 0
		}
		all.Go(func() {
			state, err := r.opts.Local.Building(ctx, n, g, generation, until)
			if err != nil {
				return // it is asked again
			}
			mu.Lock()
			defer mu.Unlock()
			states[n] = state
		})
	}
	all.Wait()
	return states
}
