package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// This file changes the membership of a running group. placement.NextChange decides what to change. The code here
// checks the preconditions and calls raft.

// appliedConfig is a group's configuration with the index of its log entry. Raft exposes only the latest
// configuration, which may be uncommitted, and not its index.
type appliedConfig struct {
	index uint64
	conf  raft.Configuration
}

// configure records an applied configuration. It is called on raft's FSM goroutine. It ignores the older
// configurations that are replayed after a restart.
func (r *replica) configure(index uint64, c raft.Configuration) {
	if index > r.members.Load().index {
		r.members.Store(&appliedConfig{index, c})
	}
}

// Configuration is the membership of a group according to its leader.
type Configuration struct {
	Index   uint64 // of the log entry
	Commit  uint64 // the group's commit index
	Servers []placement.Server
}

// Configuration returns the current configuration. It fails if this replica is not the leader, or while a membership
// change is uncommitted.
func (r *replica) Configuration(ctx context.Context) (Configuration, error) {
	if err := r.ReadIndex(ctx); err != nil {
		return Configuration{}, err
	}
	m := r.members.Load()
	if !slices.Equal(m.conf.Servers, r.servers()) {
		return Configuration{}, fmt.Errorf("shardgroup: a change of the members of %s is under way (retry)", r.id)
	}
	return Configuration{Index: m.index, Commit: r.raft.CommitIndex(), Servers: membersOf(m.conf)}, nil
}

// membersOf converts raft's configuration to the placement group's representation.
func membersOf(c raft.Configuration) (all []placement.Server) {
	for _, s := range c.Servers {
		n, incarnation := transport.SplitServerID(s.ID)
		all = append(all, placement.Server{Node: n, Incarnation: incarnation, Voter: s.Suffrage == raft.Voter})
	}
	return all
}

// ChangeMembers executes one step of a membership change that was planned against the configuration at index at. It
// fails if the configuration has changed since. After an error the step may still take effect, so the caller must
// read the configuration again.
func (r *replica) ChangeMembers(ctx context.Context, c placement.Change, at uint64) error {
	if !r.IsLeader() {
		return r.notLeader()
	}
	id := transport.ServerID(c.Server.Node, c.Server.Incarnation)
	if mutant.On(mutant.MembersMistaken) {
		at = 0 // disables raft's check of the previous configuration
	}
	if c.Action == placement.Remove && !mutant.On(mutant.MajorityLeft) {
		if err := r.checkRemoval(id); err != nil {
			return err
		}
	}
	done := make(chan error, 1)
	r.host.spawn(func() { // raft blocks until the previous change is committed
		var f raft.IndexFuture
		switch c.Action {
		case placement.Remove:
			f = r.raft.RemoveServer(id, at, enqueueLimit)
		case placement.AddLearner:
			f = r.raft.AddNonvoter(id, raft.ServerAddress(c.Server.Node), at, enqueueLimit)
		case placement.Promote:
			f = r.raft.AddVoter(id, raft.ServerAddress(c.Server.Node), at, enqueueLimit)
		default:
			done <- fmt.Errorf("shardgroup: %d is no change of members", c.Action)
			return
		}
		entry, ok := f.(raft.ApplyFuture)
		if !ok || !r.await(entry, func(_ any, err error) { done <- err }) {
			done <- ErrStopped
		}
	})
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("shardgroup: change the members of %s: %w", r.id, err)
		}
		return nil
	case <-ctx.Done():
		return ErrTimeout
	case <-r.stop:
		return r.stopError()
	}
}

// enqueueLimit is how long raft may take to accept a membership change.
const enqueueLimit = time.Second

// errNoQuorumLeft reports that a removal would leave the group without a quorum.
var errNoQuorumLeft = errors.New("too few of the other members answer and are close behind")

// checkRemoval rejects the removal of a voter unless a quorum of the remaining voters is caught up. Otherwise the
// group could commit nothing, not even the removal.
func (r *replica) checkRemoval(id raft.ServerID) error {
	voters, alive := 0, 0
	for _, s := range r.voters() {
		switch {
		case s.ID == id:
			continue
		case s.ID == r.self, r.isCaughtUp(s.ID):
			alive++
		}
		voters++
	}
	if alive <= voters/2 {
		return fmt.Errorf("shardgroup: %s keeps member %s for now: %w (start them, and wait until they have caught up)", r.id, id, errNoQuorumLeft)
	}
	return nil
}

// isCaughtUp reports whether a member is responsive and lags by at most maxFollowerLag entries.
func (r *replica) isCaughtUp(id raft.ServerID) bool {
	p := r.trans.Progress(id)
	return r.isResponsive(&p) && p.LastIndex+maxFollowerLag >= r.raft.LastIndex()
}

// isResponsive reports whether a member has recently accepted an append or heartbeat, and has free disk space.
func (r *replica) isResponsive(p *transport.Progress) bool {
	return p.Success && !p.Full && time.Since(p.At) < 2*r.host.cfg.Timing.Heartbeat+time.Second
}

// Generation returns the replica's generation (GroupSpec.Generation).
func (g *Group) Generation() uint64 { return g.spec.Generation }

// Building reports the progress of a new replica on this node to its leader, whose commit index is index. It waits
// for that index until ctx ends. A replica that has applied it has every entry that the node's previous replica may
// have acknowledged. The replica persists that fact, and grants votes from then on.
func (h *Host) Building(ctx context.Context, id placement.GroupID, generation, index uint64) (placement.BuildProgress, error) {
	if id == 0 {
		p := h.Placement()
		switch {
		case p == nil:
			return placement.Absent, nil
		case index == 0 || !p.awaitApplied(ctx, index):
			return placement.Started, nil
		}
		return placement.Complete, nil
	}
	g, ok := h.Group(id)
	if !ok || g.spec.Generation != generation && !mutant.On(mutant.PredecessorWhole) || g.check() != nil {
		return placement.Absent, nil
	}
	if index == 0 || !g.awaitApplied(ctx, index) {
		return placement.Started, nil
	}
	return placement.Complete, g.complete()
}

// awaitApplied waits until the state machine has applied an index. It returns false if ctx ends or the replica stops
// first.
func (r *replica) awaitApplied(ctx context.Context, index uint64) bool {
	reached := make(chan bool, 1)
	r.applied.when(index, func(ok bool) { reached <- ok })
	select {
	case ok := <-reached:
		return ok
	case <-ctx.Done():
		return false
	}
}

// complete persists that this replica has every entry that its predecessor may have acknowledged.
func (g *Group) complete() error {
	g.record <- struct{}{}
	defer func() { <-g.record }()
	if !g.building.Load() {
		return nil
	}
	if err := g.saveSpec(g.Preferred(), mutant.On(mutant.WholeForgotten)); err != nil {
		return err
	}
	g.building.Store(false)
	g.log.Info("replica is complete", "generation", g.spec.Generation, "applied", g.applied.load())
	return nil
}
