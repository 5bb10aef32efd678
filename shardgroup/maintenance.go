package shardgroup

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/shardgroup/transport"
	"github.com/impossibledb/idb/txn/hlc"
)

// maintenance runs the leader's background loops. They propose digest comparisons, raise the horizons, collect
// garbage, build indexes, recover transactions, expire slow proposals and transfer leadership to the preferred
// member.
type maintenance struct {
	g *Group

	mu     sync.Mutex
	cancel context.CancelFunc // guarded by mu; stops the loops of the current term
	bg     sync.WaitGroup

	compared    atomic.Uint64 // digests proposed
	recoverNow  chan struct{} // wakes recoverTxns: a command waits for an overdue transaction
	transferNow atomic.Bool   // transfer leadership without delay; for tests

	// Owned by run.
	digestAt   uint64    // applied index of the last digest
	digestTime time.Time // time of the last digest
	sweep      fsm.Sweep // position of the garbage scan
	entries    fsm.EntrySweep
	entriesAt  uint64        // applied index before the last whole sweep of entries
	sweepTime  time.Time     // when the last garbage collection began
	history    hlc.Timestamp // group clock when no history horizon was left to raise
	trimmed    uint64        // the last audit record whose removal was proposed

	transferAfter time.Time // earliest next leadership transfer; owned by watch
}

const (
	maintenanceTick = 100 * time.Millisecond
	// digestIdle is the interval of digest comparisons in a group with few writes.
	digestIdle = 15 * time.Second
	// preferAfter is how long a new leader waits before it transfers leadership to the preferred member, which may
	// have only just restarted.
	preferAfter   = 5 * time.Second
	transferRetry = 20 * time.Second
	// maxFollowerLag is by how many entries the target of a leadership transfer may lag. Writes stop until it has
	// caught up.
	maxFollowerLag = 256
)

func (k *maintenance) begin(term uint64) {
	k.end()
	k.mu.Lock()
	defer k.mu.Unlock()
	ctx, cancel := context.WithCancel(k.g.host.ctx)
	k.cancel = cancel
	for _, loop := range [...]func(context.Context){k.watch, k.run, k.recoverTxns, k.build} {
		k.bg.Go(func() { loop(ctx) })
	}
}

// end stops the loops of the current term and waits for them.
func (k *maintenance) end() {
	k.mu.Lock()
	if k.cancel != nil {
		k.cancel()
		k.cancel = nil
	}
	k.mu.Unlock()
	k.bg.Wait()
}

// watch runs the periodic work that must not block on an internal proposal.
func (k *maintenance) watch(ctx context.Context) {
	k.transferAfter = time.Now().Add(preferAfter)
	defer k.g.quorumFull.Store(nil)
	ticker := k.g.newIdleTicker(maintenanceTick)
	defer ticker.stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.timer.C:
		case <-ticker.wake:
		}
		now := time.Now()
		k.g.writer.step(func(s *leader.Scheduler) {
			s.Expire(now, k.g.host.cfg.ProposalTimeout, ErrTimeout, ErrOutcomeUnknown)
		})
		k.transferIfNeeded(ctx, now)
		k.g.checkMemberDisks()
		ticker.schedule(k.g.inflight.Load() > 0 || k.g.quorumFull.Load() != nil || k.transferNow.Load())
	}
}

// checkMemberDisks checks whether the members with free disk space form a quorum. If they do not, proposals could
// only end with an unknown outcome. Members report a full disk in their responses to appends and heartbeats. The last
// report stays valid, because an unreachable member cannot help to form a quorum either.
func (g *Group) checkMemberDisks() {
	var full []placement.NodeID
	voters := g.voters()
	for _, s := range voters {
		n, _ := transport.SplitServerID(s.ID)
		if s.ID == g.self && g.host.full.Load() || s.ID != g.self && g.trans.Progress(s.ID).Full {
			full = append(full, n)
		}
	}
	if len(voters)-len(full) > len(voters)/2 {
		g.quorumFull.Store(nil)
		return
	}
	g.quorumFull.Store(&DiskFullError{Group: g.id, Nodes: full})
}

// run proposes the group's internal commands.
func (k *maintenance) run(ctx context.Context) {
	now := time.Now()
	k.digestAt, k.digestTime = k.g.applied.load(), now
	k.sweepTime = now
	var leases leaseWatch
	ticker := k.g.newIdleTicker(maintenanceTick)
	defer ticker.stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.timer.C:
		case <-ticker.wake:
		}
		now := time.Now()
		k.compareDigests(ctx, now)
		k.endLeases(ctx, &leases, now)
		if k.collectGarbage(ctx, now) {
			k.collectEntries(ctx)
		}
		ticker.schedule(false)
	}
}

// propose proposes an internal command and reports whether it succeeded. The loops retry failures in a later round.
func (k *maintenance) propose(ctx context.Context, c fsm.Command) bool {
	ctx, cancel := context.WithTimeout(ctx, k.g.host.cfg.ProposalTimeout)
	defer cancel()
	_, err := k.g.proposeInternal(ctx, c)
	return err == nil
}

// compareDigests proposes a digest comparison if one is due.
func (k *maintenance) compareDigests(ctx context.Context, now time.Time) {
	applied := k.g.applied.load()
	since := applied - k.digestAt
	if since < k.g.host.cfg.DigestEvery && (since <= 1 || now.Sub(k.digestTime) < digestIdle) {
		return
	}
	if k.propose(ctx, k.g.machine.DigestCommand()) {
		k.digestAt, k.digestTime = k.g.applied.load(), now
		k.compared.Add(1)
	}
}

// transferIfNeeded transfers leadership if this node's disk is full or another member is preferred.
func (k *maintenance) transferIfNeeded(ctx context.Context, now time.Time) {
	full := k.g.host.full.Load()
	if now.Before(k.transferAfter) && !full && !k.transferNow.Load() {
		return
	}
	to := k.g.Preferred()
	if full {
		to = k.g.bestFollower()
	} else if to == "" || to == k.g.host.cfg.NodeID || !k.g.mayLead(to) {
		return
	}
	if to == "" {
		return
	}
	k.g.log.Info("handing leadership over", "to", to, "disk_full", full)
	if err := k.g.TransferLeadership(ctx, to); err != nil {
		k.g.log.Warn("leadership was not handed over", "to", to, "error", err)
		k.transferAfter = now.Add(transferRetry)
	}
}

// sweepPause is the pause between the steps of a long garbage scan, which leaves time for other work.
const sweepPause = 20 * time.Millisecond

// collectGarbage raises the horizons and collects the versions below them, once per SweepInterval. It reports whether
// it completed a scan.
func (k *maintenance) collectGarbage(ctx context.Context, now time.Time) bool {
	cfg := &k.g.host.cfg
	if now.Sub(k.sweepTime) < cfg.SweepInterval {
		return false
	}
	k.sweepTime = now
	k.raiseHorizons(ctx)
	k.trimAudit(ctx)
	keep := func(c placement.CollectionID) uint32 {
		if cfg.Retention == nil {
			return 0
		}
		r, _ := cfg.Retention(c)
		return r.Versions
	}
	return k.collect(ctx, func() (fsm.Garbage, error) { return k.g.machine.FindGarbage(&k.sweep, fsm.SweepLimits{}, keep) })
}

// collectEntries collects the garbage of indexes. It does nothing if no log entry was applied since the last full
// scan.
func (k *maintenance) collectEntries(ctx context.Context) {
	applied := k.g.applied.load()
	if applied == k.entriesAt {
		return
	}
	isWhole := k.entries.AtStart()
	find := func() (fsm.Garbage, error) { return k.g.machine.FindEntryGarbage(&k.entries, fsm.SweepLimits{}) }
	done := k.collect(ctx, find)
	if done && isWhole {
		k.entriesAt = applied
	}
}

// collect proposes the removal of garbage as find returns it. It reports whether the scan completed.
func (k *maintenance) collect(ctx context.Context, find func() (fsm.Garbage, error)) bool {
	for ctx.Err() == nil {
		garbage, err := find()
		if err != nil {
			k.g.log.Warn("looking for garbage failed", "error", err)
			return false
		}
		for i := range garbage.Collects {
			if !k.propose(ctx, fsm.Command{Collect: &garbage.Collects[i]}) {
				return false
			}
		}
		if garbage.Done {
			return true
		}
		select {
		case <-ctx.Done():
		case <-time.After(sweepPause):
		}
	}
	return false
}

// raiseHorizons raises the horizons as far as the settings allow. It proposes nothing if there is nothing to expire,
// so an idle group writes no entries. Age is measured by the group's moments and not by timestamps, because wall
// clocks may jump.
func (k *maintenance) raiseHorizons(ctx context.Context) {
	cfg := &k.g.host.cfg
	m := k.g.machine
	if m.Level() < placement.Level2 {
		return // moments need this level, which is set seconds after every node has been upgraded
	}
	moments := m.TimeMarkers()
	clock, present := m.Clock(), m.CurrentTimeMarker()
	present.Elapsed = k.g.uptime.elapsed()
	now := cfg.Clock.Now()
	past := func(age time.Duration) (fsm.TimeMarker, bool) {
		if mutant.On(mutant.HorizonByWall) {
			old := min(now.Add(-age), clock)
			return fsm.TimeMarker{Clock: old, NewestRequest: uint64(old)}, true
		}
		if age == 0 {
			return present, true
		}
		return leader.Past(moments, present.Elapsed, age)
	}
	var shortest time.Duration // the shortest retention of anything that has yet to expire; 0: none
	waits := func(age time.Duration) {
		if age > 0 && (shortest == 0 || age < shortest) {
			shortest = age
		}
	}
	var h fsm.Horizon
	requests, history := m.Horizons()
	if requests.Millis() < max(clock, hlc.Timestamp(present.NewestRequest)).Millis() {
		waits(cfg.RequestIDTTL)
		if old, ok := past(cfg.RequestIDTTL); ok {
			if to, ok := leader.RequestIDHorizon(requests, old, now); ok {
				h.RequestIDs = to
			}
		}
	}
	if cfg.Retention != nil && clock > k.history {
		all := true
		byCollection := func(x fsm.HistoryHorizon, c placement.CollectionID) int { return cmp.Compare(x.Collection, c) }
		for _, c := range m.WithHistory() { // the other collections have no superseded versions
			have := hlc.Timestamp(0)
			if i, ok := slices.BinarySearchFunc(history, c, byCollection); ok {
				have = history[i].At
			}
			r, known := cfg.Retention(c)
			if !known || r.Forever {
				all = false // the retention may become known, or be shortened
				continue
			}
			if have >= clock {
				continue
			}
			all = false
			waits(r.Age)
			if old, ok := past(r.Age); ok && old.Clock > have {
				h.History = append(h.History, fsm.HistoryHorizon{Collection: c, At: old.Clock})
			}
		}
		if all {
			k.history = clock
		}
	}
	if kept, head, _ := m.AuditBounds(); kept != head && cfg.AuditLimits != nil {
		_, age := cfg.AuditLimits()
		waits(age) // this process may exit before the records expire
	}
	if h.RequestIDs != 0 || len(h.History) > 0 {
		k.propose(ctx, fsm.Command{Horizon: &h})
	}
	if shortest != 0 && leader.NextMoment(moments, present.Elapsed, shortest) {
		k.propose(ctx, fsm.Command{TimeMarker: &present})
	}
}

// ClockAgo returns the group's clock of at least age ago, in elapsed time, or 0 if the group has not run so
// long. Subtracting age from a timestamp does not give that, because the wall clocks may have jumped.
func (g *Group) ClockAgo(age time.Duration) hlc.Timestamp {
	if mutant.On(mutant.RecordsByWall) {
		return g.host.cfg.Clock.Now().Add(-age)
	}
	past, _ := leader.Past(g.machine.TimeMarkers(), g.uptime.elapsed(), age)
	return past.Clock
}

// uptime measures how long a group has run. It is the elapsed time of the last moment, plus this process's monotonic
// time since the replica applied or loaded that moment. Only measured time counts, so the sum can be too small but
// never too large.
type uptime struct {
	at atomic.Pointer[uptimeBase]
}

type uptimeBase struct {
	elapsed time.Duration
	since   time.Time
}

// update reads the last moment from the state machine. Calls must not be concurrent.
func (r *uptime) update(m *fsm.Machine) {
	var last time.Duration
	if moments := m.TimeMarkers(); len(moments) > 0 {
		last = moments[len(moments)-1].Elapsed
	}
	if at := r.at.Load(); at == nil || at.elapsed != last {
		r.at.Store(&uptimeBase{elapsed: last, since: time.Now()})
	}
}

func (r *uptime) elapsed() time.Duration {
	at := r.at.Load()
	return at.elapsed + time.Since(at.since)
}
