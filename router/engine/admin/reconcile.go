package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Local is what runs on this node, and what can be done with it.
type Local interface {
	// Replicas are the shard groups that run here.
	Replicas() map[placement.GroupID]placement.Replica
	// StartGroup starts a replica. Where it runs already it does nothing.
	StartGroup(g placement.Group) error
	// Prefer tells a replica that runs here who should lead its group.
	Prefer(g placement.GroupID, leader placement.NodeID) error
	// Propose proposes to a group led here.
	Propose(ctx context.Context, g placement.GroupID, c fsm.Command) (fsm.Result, error)
	// Transfer hands the leadership of a group led here to another node.
	Transfer(ctx context.Context, g placement.GroupID, to placement.NodeID) error
	// PeerStatus asks another node for its status.
	PeerStatus(ctx context.Context, node placement.NodeID) (api.NodeStatus, error)
	// Missing is what keeps groups that run here from having a leader.
	Missing() Missing
	// Recovery is the last recovery that this node took part in; nil: none.
	Recovery() *placement.Recovery
	// LocalMembers is the part that members.go needs.
	LocalMembers
}

// ReconcilerOptions of a Reconciler. Self, Placement and Local are needed.
type ReconcilerOptions struct {
	Self placement.Node // registered with the cluster, if it changed
	// Placement is this node's placement service.
	Placement *placement.Service
	Local     Local
	Logger    hclog.Logger // nil: none

	// Interval is the longest time between two looks. Zero means 1s.
	Interval time.Duration
	// StepTimeout bounds one step. Zero means 5s.
	StepTimeout time.Duration
	// RoundTrip extends the timeouts.
	RoundTrip placement.RoundTrip
	// TransferPause is the least time between two leadership transfers of this
	// node. Each stops its group's writes for about an election's message
	// rounds; too short lets many groups stop at once. Zero means 250ms.
	TransferPause time.Duration
	// Settle is how long after the start no leadership is transferred: after a
	// restart of the cluster every transfer would interrupt a group that has
	// just found a leader. Zero means 5s; negative: none.
	Settle time.Duration
	// TransferRetry is how long a group is left alone after a failed transfer.
	// Zero means 10s.
	TransferRetry time.Duration
}

func (o ReconcilerOptions) withDefaults() ReconcilerOptions {
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	o.Interval = cmp.Or(o.Interval, time.Second)
	o.StepTimeout = cmp.Or(o.StepTimeout, 5*time.Second)
	o.TransferPause = cmp.Or(o.TransferPause, 250*time.Millisecond)
	o.Settle = cmp.Or(o.Settle, 5*time.Second)
	o.TransferRetry = cmp.Or(o.TransferRetry, 10*time.Second)
	return o
}

// Reconciler does what placement.Reconcile says, again whenever the state or
// what runs here changes. Steps of different groups run side by side, so a
// group that is stuck holds up no other.
type Reconciler struct {
	opts ReconcilerOptions
	kick chan struct{}

	mu      sync.Mutex
	running map[string]struct{}             // guarded by mu; steps under way
	resting map[placement.GroupID]time.Time // guarded by mu; no transfer of it before
	quiet   time.Time                       // guarded by mu; no transfer before
	lookout lookout                         // guarded by mu

	replaced bool                         // look's own: the log has that this node was replaced
	moving   bool                         // look's own: replicas of groups led here join or leave
	checked  map[placement.GroupID]uint64 // look's own: placement.Steps.Checked
	recheck  time.Time                    // look's own: when all collections are compared again

	stop context.CancelFunc
	bg   sync.WaitGroup
}

// StartReconciler starts the loop. During a shutdown Local.Transfer must fail, or the loop
// may undo the handover of leaderships.
func StartReconciler(o ReconcilerOptions) *Reconciler {
	ctx, stop := context.WithCancel(context.Background())
	r := &Reconciler{
		opts: o.withDefaults(), kick: make(chan struct{}, 1), stop: stop,
		running: make(map[string]struct{}), resting: make(map[placement.GroupID]time.Time),
	}
	r.quiet = time.Now().Add(r.opts.Settle)
	r.bg.Go(func() { r.loop(ctx) })
	return r
}

// Close stops the loop and waits for the steps under way.
func (r *Reconciler) Close() {
	r.stop()
	r.bg.Wait()
}

// Kick asks for a look now: a leadership changed. It never blocks.
func (r *Reconciler) Kick() { router.TrySend(r.kick) }

// stepRoundTrips allows for a step that proposes to a shard group and to the placement group, behind other entries.
const stepRoundTrips = 10

// soon is the time to the next look after something has changed.
const soon = 10 * time.Millisecond

// whileMoving is the longest time between two looks while replicas move.
const whileMoving = 100 * time.Millisecond

// recheckEvery is how often the indexes of all collections are compared, not only those that changed.
// A recovery can take the catalog's version back. Each collection adds recheckEach, which bounds the cost per second.
const (
	recheckEvery = 30 * time.Second
	recheckEach  = 10 * time.Millisecond
)

func (r *Reconciler) loop(ctx context.Context) {
	// What a change leads to takes a moment: a new leader commits an entry of
	// its term before it serves. So after one the looks come soon, and then
	// further and further apart.
	delay := soon
	tick := time.NewTimer(delay)
	defer tick.Stop()
	for {
		changed := r.opts.Placement.Changed()
		r.look(ctx)
		if r.moving { // each of the many steps would wait for its look
			delay = min(delay, whileMoving)
		}
		tick.Reset(delay)
		select {
		case <-changed:
			delay = soon
		case <-r.kick:
			delay = soon
		case <-tick.C:
			delay = min(2*delay, r.opts.Interval)
		case <-ctx.Done():
			return
		}
	}
}

// Leaderless says which groups have had no leader for a while, why, and what to
// do; empty if there are none.
func (r *Reconciler) Leaderless() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lookout.text
}

// watch reports groups that stay without a leader.
func (r *Reconciler) watch() {
	missing := r.opts.Local.Missing()
	r.mu.Lock()
	report, text := r.lookout.look(time.Now(), missing), r.lookout.text
	r.mu.Unlock()
	if report {
		r.opts.Logger.Warn(text)
	}
}

// look compares and starts what is to be done.
func (r *Reconciler) look(ctx context.Context) {
	r.watch()
	v := r.opts.Placement.View()
	if v.ClusterID == "" {
		return
	}
	known, ok := v.Node(r.opts.Self.ID)
	if ok && known.Incarnation != r.opts.Self.Incarnation {
		// What the state says of this name is said to another node.
		if !r.replaced {
			r.replaced = true
			r.opts.Logger.Error("this node was replaced by another one of its name (stop this one; its directory can be deleted)", "at", known.ClientAddr)
		}
		return
	}
	if !ok || known != r.opts.Self {
		r.do(ctx, "register", func(ctx context.Context) error { return r.opts.Placement.Register(ctx, r.opts.Self) })
	}
	if c := r.opts.Local.Recovery(); c != nil && !v.HasRecovery(c) {
		r.do(ctx, "report the recovery", func(ctx context.Context) error { return r.report(ctx, c) })
	}
	replicas := r.opts.Local.Replicas()
	if now := time.Now(); now.After(r.recheck) {
		r.checked = nil
		r.recheck = now.Add(recheckEvery + time.Duration(v.Collections.Len())*recheckEach)
	}
	for id, replica := range replicas {
		replica.Checked = r.checked[id]
		replicas[id] = replica
	}
	steps := placement.Reconcile(v, placement.Observed{Self: r.opts.Self.ID, Replicas: replicas, Member: r.opts.Local.Member()})
	r.checked = steps.Checked
	r.members(ctx, v, replicas, steps)
	for _, g := range steps.Start {
		r.do(ctx, "start "+g.ID.String(), func(context.Context) error { return r.opts.Local.StartGroup(g) })
	}
	for _, g := range steps.Prefer {
		r.do(ctx, "prefer in "+g.ID.String(), func(context.Context) error { return r.opts.Local.Prefer(g.ID, g.Preferred) })
	}
	if steps.RaiseCluster != 0 {
		r.do(ctx, "raise the cluster level", func(ctx context.Context) error {
			return router.Propose(ctx, r.opts.Placement, placement.Command{Raise: &placement.Raise{To: steps.RaiseCluster}})
		})
	}
	for _, raise := range steps.Raise {
		r.do(ctx, "raise the cluster level in "+raise.Group.String(), func(ctx context.Context) error {
			return r.propose(ctx, raise.Group, fsm.Command{Raise: &fsm.Raise{To: raise.To}})
		})
	}
	for _, own := range steps.Own {
		r.do(ctx, "own "+own.Group.String(), func(ctx context.Context) error {
			return r.propose(ctx, own.Group, fsm.Command{Own: &fsm.Own{Epoch: own.Epoch, Partitions: own.Partitions}})
		})
	}
	for _, drop := range steps.Drop {
		r.do(ctx, fmt.Sprintf("drop %d in %s", drop.Collection, drop.Group), func(ctx context.Context) error {
			dropped, err := r.proposed(ctx, drop.Group, fsm.Command{Drop: &fsm.Drop{Collection: drop.Collection, IgnoreLeases: router.IsVault(v, drop.Collection)}})
			if err != nil {
				return err
			}
			finish := placement.FinishDrop{Collection: drop.Collection, Group: drop.Group}
			if v.Level >= placement.Level2 {
				finish.Time = uint64(dropped.Clock)
			}
			return router.Propose(ctx, r.opts.Placement, placement.Command{FinishDrop: &finish})
		})
	}
	for _, g := range steps.Release {
		r.do(ctx, "release "+g.String(), func(ctx context.Context) error {
			return router.Propose(ctx, r.opts.Placement, placement.Command{ReleaseGroup: &placement.ReleaseGroup{Group: g}})
		})
	}
	if len(steps.Confirm) > 0 {
		r.do(ctx, "confirm for removed groups", func(ctx context.Context) error {
			for _, c := range steps.Confirm {
				if err := router.Propose(ctx, r.opts.Placement, c); err != nil {
					return err
				}
			}
			return nil
		})
	}
	r.indexes(ctx, steps.Indexes)
	if movable := r.movable(v, replicas); len(movable) > 0 {
		r.do(ctx, "transfer", func(ctx context.Context) error { return r.transfer(ctx, v, movable) })
	}
}

// report tells the placement group of a recovery. Members of an older version could
// not read that, and there are none if this node has taken the group over.
func (r *Reconciler) report(ctx context.Context, c *placement.Recovery) error {
	v, err := r.opts.Placement.Refresh(ctx)
	if err != nil {
		return err
	}
	alone := slices.ContainsFunc(c.Groups, func(g placement.RecoveredGroup) bool { return g.ID == 0 })
	if v.Level < placement.Level2 && !alone {
		return errLater
	}
	return router.Propose(ctx, r.opts.Placement, placement.Command{Recover: c})
}

func (r *Reconciler) propose(ctx context.Context, g placement.GroupID, c fsm.Command) error {
	_, err := r.proposed(ctx, g, c)
	return err
}

func (r *Reconciler) proposed(ctx context.Context, g placement.GroupID, c fsm.Command) (fsm.Result, error) {
	result, err := r.opts.Local.Propose(ctx, g, c)
	if e := result.Wire.Error; err == nil && e != nil {
		err = fmt.Errorf("refused with code %d: %s", e.Code, result.Detail)
	}
	return result, err
}

// do runs one step, unless the same one is under way, and looks again when it
// is done: its success may be what the next one waits for. A step that failed
// is left to the next regular look.
func (r *Reconciler) do(ctx context.Context, name string, f func(context.Context) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, busy := r.running[name]; busy || ctx.Err() != nil {
		return
	}
	r.running[name] = struct{}{}
	r.bg.Go(func() {
		step, cancel := context.WithTimeout(ctx, r.opts.RoundTrip.Extend(r.opts.StepTimeout, stepRoundTrips))
		defer cancel()
		err := f(step)
		r.mu.Lock()
		delete(r.running, name)
		r.mu.Unlock()
		switch {
		case err == nil:
			r.Kick()
		case errors.Is(err, errLater):
		case ctx.Err() == nil:
			r.opts.Logger.Warn("reconcile step failed", "step", name, "error", err)
		}
	})
}

// movable returns the groups led here that another node should lead, and that may be handed over now.
func (r *Reconciler) movable(v *placement.View, replicas map[placement.GroupID]placement.Replica) map[placement.GroupID]placement.Replica {
	led := maps.Clone(replicas)
	if v.LeaderRegion != "" && r.opts.Local.Leads(0) {
		led[0] = placement.Replica{Leading: true, Commit: v.Applied}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(led, func(id placement.GroupID, replica placement.Replica) bool {
		return !replica.Leading || now.Before(r.quiet) || now.Before(r.resting[id]) || len(v.Successors(id, r.opts.Self.ID)) == 0
	})
	return led
}

// transfer requests the status of the groups' successors, and hands over one group.
func (r *Reconciler) transfer(ctx context.Context, v *placement.View, movable map[placement.GroupID]placement.Replica) error {
	now := time.Now()
	peers := make(map[placement.NodeID]placement.PeerState)
	for id := range movable {
		for _, node := range v.Successors(id, r.opts.Self.ID) {
			if _, asked := peers[node]; !asked {
				peers[node] = r.peerState(ctx, node)
			}
		}
	}
	steps := placement.Reconcile(v, placement.Observed{Self: r.opts.Self.ID, Replicas: movable, Peers: peers})
	if len(steps.Transfer) == 0 {
		// Who could not be asked, or lags, is asked again at the next interval.
		r.mu.Lock()
		r.quiet = now.Add(r.opts.Interval)
		r.mu.Unlock()
		return nil
	}
	step := steps.Transfer[0]
	if err := r.opts.Local.Transfer(ctx, step.Group, step.To); err != nil {
		r.mu.Lock()
		r.resting[step.Group] = time.Now().Add(r.opts.TransferRetry)
		r.mu.Unlock()
		return fmt.Errorf("%s to %s: %w", step.Group, step.To, err)
	}
	r.opts.Logger.Info("leadership handed over", "group", step.Group.String(), "to", step.To)
	router.Pause(ctx, r.opts.TransferPause) // do kicks the loop, which finds the next group
	return nil
}

// peerState asks a node; one that does not answer is to be avoided.
func (r *Reconciler) peerState(ctx context.Context, node placement.NodeID) placement.PeerState {
	ctx, cancel := context.WithTimeout(ctx, r.opts.RoundTrip.Extend(time.Second, 3))
	defer cancel()
	status, err := r.opts.Local.PeerStatus(ctx, node)
	if err != nil {
		return placement.PeerState{Avoid: true}
	}
	state := placement.PeerState{Avoid: !status.Ready || status.DiskFull, Applied: make(map[placement.GroupID]uint64, len(status.Groups))}
	for _, g := range status.Groups {
		if g.Error == "" && g.State != "stopped" {
			state.Applied[placement.GroupID(g.ID)] = g.Applied
		}
	}
	return state
}
