package shardgroup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// replica is the part that shard groups and the placement group share: one raft instance, its leadership, and
// leadership confirmations.
//
// Winning an election does not make a node ready to serve, because it may not have applied all entries that earlier
// leaders acknowledged. So a new leader takes these steps (lead):
//
//  1. It commits an empty entry and waits until that is applied. All earlier entries are then applied too.
//  2. It waits up to a second for the agreed time.
//  3. It calls onReady. A shard group waits there until its clock reaches the ceiling, opens its scheduler with a
//     floor at or above all earlier timestamps, and starts its maintenance loops.
//  4. It stores the term in ready. Requests that arrived meanwhile have waited in term, and now proceed.
//
// Invariant: ready is nonzero only if this node led that term as of raft's last notification, and the first entry of
// the term is applied. Notifications lag, so ready does not prove leadership. Reads confirm it with a quorum, and
// entries carry the term in which they were made (propose).
type replica struct {
	host *Host
	id   placement.GroupID
	self raft.ServerID
	log  hclog.Logger

	raft    *raft.Raft
	running atomic.Bool // raft is set; raft's own goroutines must not read that field earlier
	trans   *transport.RaftTransport
	stable  *groupStable // nil: the store reports its errors itself
	logs    *logStore    // nil in the placement group, which has its own store

	notify  chan bool     // raft's leadership notifications; consumed by watchLeadership
	stop    chan struct{} // closed when the replica is to stop
	stopped sync.Once
	down    chan struct{} // closed when raft has stopped
	bg      sync.WaitGroup

	ready   atomic.Uint64 // term; see the invariant
	halted  atomic.Pointer[HaltError]
	applied watermark                     // index of the last entry that the state machine has processed
	members atomic.Pointer[appliedConfig] // the last configuration applied; never nil

	// onReady is called just before this node starts to serve as leader, and onLost when it stops leading. One
	// goroutine makes both calls.
	onReady func(term uint64)
	onLost  func()
	// onStop is called at the start of shutdown, to stop the owner's goroutines.
	onStop func()

	futures  chan inflightEntry // in proposal order; consumed by collect
	inflight atomic.Int64

	mu        sync.Mutex
	leader    placement.NodeID         // guarded by mu; as last reported
	leadsNow  bool                     // guarded by mu; raft reports leadership, ready or not
	readyCond chan struct{}            // guarded by mu; closed when ready or leadsNow changes
	next      *confirmation            // guarded by mu; the confirmation that reads can join, or nil
	stopping  bool                     // guarded by mu; no more reads can join a confirmation
	offers    map[raft.ServerID]uint64 // guarded by mu; Progress.Appends at the last transfer attempt in this term

	tryRead func([]fsm.ReadKey) fsm.Snapshot // for JoinCallback; nil in the placement group

	reloadMu sync.Mutex // held while raft's settings are changed

	firstVoter atomic.Uint32 // the voter that confirmations query first, modulo their number
}

// inflightEntry is an entry that raft has accepted and whose outcome is not known yet.
type inflightEntry struct {
	future raft.ApplyFuture
	// done is called once, with the state machine's response or raft's error.
	done func(response any, err error)
}

func (r *replica) init(h *Host, spec GroupSpec) (err error) {
	r.host = h
	r.id = spec.ID
	r.log = h.log.With("group", spec.ID.String())
	r.notify = make(chan bool, 64)
	r.stop = make(chan struct{})
	r.down = make(chan struct{})
	r.readyCond = make(chan struct{})
	r.offers = map[raft.ServerID]uint64{}
	r.members.Store(&appliedConfig{})
	r.futures = make(chan inflightEntry, 64)
	r.self, err = spec.self(h.cfg.NodeID, h.cfg.Incarnation)
	return err
}

// start creates the raft instance. The stores must have been recovered.
func (r *replica) start(conf *raft.Config, fsm raft.FSM, logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore) (err error) {
	defer func() {
		// raft panics if it cannot save the term while it starts.
		if p := recover(); p != nil {
			err = fmt.Errorf("shardgroup: start %s: %v", r.id, p)
		}
	}()
	r.raft, err = raft.NewRaft(conf, fsm, logs, stable, snaps, r.trans)
	if err != nil {
		return fmt.Errorf("shardgroup: start %s: %w", r.id, err)
	}
	r.trans.SetServers(r.servers)
	r.running.Store(true)
	r.raft.RegisterObserver(raft.NewObserver(nil, false, r.observe))
	r.bg.Go(r.watchLeadership)
	r.bg.Go(r.collect)
	return nil
}

// reload changes raft's settings while it runs.
func (r *replica) reload(change func(*raft.ReloadableConfig)) {
	r.reloadMu.Lock()
	defer r.reloadMu.Unlock()
	rc := r.raft.ReloadableConfig()
	was := rc
	change(&rc)
	if rc == was {
		return
	}
	if err := r.raft.ReloadConfig(rc); err != nil {
		r.log.Warn("settings were not changed", "error", err)
	}
}

// observe is called by raft in its own goroutine. It must not block.
func (r *replica) observe(o *raft.Observation) bool {
	l, ok := o.Data.(raft.LeaderObservation)
	if !ok {
		return false
	}
	node, _ := transport.SplitServerID(l.LeaderID)
	if node == "" {
		node = placement.NodeID(l.LeaderAddr)
	}
	r.mu.Lock()
	changed := r.leader != node
	r.leader = node
	r.mu.Unlock()
	if changed && r.host.cfg.OnLeader != nil {
		r.host.cfg.OnLeader(r.id, node, r.raft.CurrentTerm())
	}
	return false
}

// stopRaftGoroutine exits the raft goroutine that hit a disk failure, because raft would panic on the error. The node
// is already isolated.
func (r *replica) stopRaftGoroutine() {
	if r.running.Load() {
		runtime.Goexit()
	}
}

// watchLeadership handles raft's leadership notifications.
func (r *replica) watchLeadership() {
	for {
		select {
		case leads := <-r.notify:
			if leads {
				r.lead()
			} else {
				r.follow()
			}
		case <-r.stop:
			r.follow()
			return
		}
	}
}

// lead makes a newly elected leader ready to serve. The type's comment lists the steps.
func (r *replica) lead() {
	r.setLeads(true)
	if mutant.On(mutant.NoBarrier) {
		r.onReady(r.raft.CurrentTerm())
		r.ready.Store(r.raft.CurrentTerm())
		r.wakeReady()
		return
	}
	term := r.firstEntry()
	if !r.awaitTime() {
		return
	}
	if term == 0 || r.raft.State() != raft.Leader || r.raft.CurrentTerm() != term {
		return // the next notification reports the loss
	}
	r.log.Info("leading", "term", term)
	r.onReady(term)
	r.ready.Store(term)
	r.wakeReady()
}

// firstEntry commits an empty entry and returns its term, or 0 if this node has lost leadership or is stopping. Raft
// rejects entries until the transfer by which this node lost an earlier term has ended, which may be after this term
// began. So firstEntry retries.
func (r *replica) firstEntry() uint64 {
	type outcome struct {
		term uint64
		err  error
	}
	applied := make(chan outcome, 1)
	for {
		if !r.propose(nil, 0, func(response any, err error) {
			term, _ := response.(uint64)
			applied <- outcome{term, err}
		}) {
			return 0
		}
		select {
		case o := <-applied:
			if !errors.Is(o.err, raft.ErrLeadershipTransferInProgress) {
				return o.term
			}
		case <-r.stop:
			return 0
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-r.stop:
			return 0
		}
	}
}

// awaitTime waits for the agreed time. The wait is bounded, because the agreed time needs a majority of all nodes,
// and a group can work without one. It returns false if the replica is stopping.
func (r *replica) awaitTime() bool {
	if r.host.cfg.ClockSettled == nil {
		return true
	}
	limit := time.NewTimer(time.Second)
	defer limit.Stop()
	select {
	case <-r.host.cfg.ClockSettled:
	case <-limit.C:
	case <-r.stop:
		return false
	}
	return true
}

func (r *replica) follow() {
	if r.ready.Swap(0) != 0 {
		r.log.Info("not leading any more", "term", r.raft.CurrentTerm())
	}
	r.setLeads(false)
	r.onLost()
}

func (r *replica) setLeads(v bool) {
	r.mu.Lock()
	r.leadsNow = v
	clear(r.offers) // each term has its own replication goroutines
	r.mu.Unlock()
	r.wakeReady()
}

func (r *replica) wakeReady() {
	r.mu.Lock()
	close(r.readyCond)
	r.readyCond = make(chan struct{})
	r.mu.Unlock()
}

// term waits until this node is ready to serve as leader, and returns the term. It fails at once if this node is not
// the leader.
func (r *replica) term(ctx context.Context) (uint64, error) {
	if t := r.ready.Load(); t != 0 && !r.host.dead.Load() && r.halted.Load() == nil {
		return t, nil
	}
	for {
		r.mu.Lock()
		leads, cond := r.leadsNow, r.readyCond
		r.mu.Unlock()
		if err := r.check(); err != nil {
			return 0, err
		}
		if t := r.ready.Load(); t != 0 {
			return t, nil
		}
		if !leads {
			return 0, r.notLeader()
		}
		select {
		case <-cond:
		case <-ctx.Done():
			return 0, ErrTimeout
		case <-r.stop:
			return 0, r.stopError()
		}
	}
}

// check returns an error if the replica has halted or is stopping.
func (r *replica) check() error {
	if h := r.halted.Load(); h != nil {
		return h
	}
	if r.host.dead.Load() {
		return ErrStopped
	}
	select {
	case <-r.stop:
		return r.stopError()
	default:
		return nil
	}
}

func (r *replica) stopError() error {
	if h := r.halted.Load(); h != nil {
		return h
	}
	return ErrStopped
}

func (r *replica) notLeader() error {
	node, _, _ := r.Leader()
	if node == r.host.cfg.NodeID {
		node = "" // this node is not serving, so do not redirect to it
	}
	return &NotLeaderError{Group: r.id, Leader: node}
}

// Leader returns the leader as far as this replica knows.
func (r *replica) Leader() (node placement.NodeID, term uint64, known bool) {
	if r.raft == nil {
		return "", 0, false
	}
	addr, id := r.raft.LeaderWithID()
	term = r.raft.CurrentTerm()
	node, _ = transport.SplitServerID(id)
	node = cmp.Or(node, placement.NodeID(addr))
	return node, term, node != ""
}

// IsLeader reports whether this node serves as the leader.
func (r *replica) IsLeader() bool {
	return r.ready.Load() != 0 && !r.host.dead.Load() && r.halted.Load() == nil
}

// propose submits an entry to raft's main loop, and blocks until the loop accepts it. done is called when the outcome
// is known. propose returns false, and does not call done, if the replica is stopping. Empty data makes a no-op
// entry, such as the first of a term.
//
// The entry carries the term that the proposer believes it leads. Every replica drops the entry if its term in the
// log is different; see leader.IsStale.
func (r *replica) propose(data []byte, term uint64, done func(any, error)) bool {
	select {
	case <-r.stop:
		return false
	default:
	}
	l := raft.Log{Data: data}
	if len(data) > 0 {
		l.Extensions = leader.EncodeTerm(term)
	}
	return r.await(r.raft.ApplyLog(l, 0), done)
}

// await makes collect call done with the outcome of an entry. It returns false, and done is not called, if the
// replica has stopped.
func (r *replica) await(entry raft.ApplyFuture, done func(any, error)) bool {
	r.inflight.Add(1)
	select {
	case r.futures <- inflightEntry{future: entry, done: done}:
		return true
	case <-r.down:
		r.inflight.Add(-1)
		return false
	}
}

// errStaleTerm is the response to an entry that every replica drops; see propose.
var errStaleTerm = errors.New("shardgroup: proposed in another term")

// isStaleEntry reports whether an entry must be dropped because it was proposed in another term. It fails if the
// entry's term cannot be decoded.
func isStaleEntry(l *raft.Log) (bool, error) {
	if len(l.Data) == 0 {
		return false, nil
	}
	stale, err := leader.IsStale(l.Extensions, l.Term)
	if err != nil {
		return false, fmt.Errorf("entry %d: %w", l.Index, err)
	}
	return stale, nil
}

// collect waits for the futures in proposal order and calls their callbacks.
//
// A future can block forever once raft has shut down, so shutdown drains them first.
func (r *replica) collect() {
	for {
		select {
		case f := <-r.futures:
			err := f.future.Error()
			var response any
			if err == nil {
				response = f.future.Response()
			}
			r.inflight.Add(-1)
			f.done(response, err)
		case <-r.down:
			// Nothing more is proposed. Fail the remaining entries.
			for {
				select {
				case f := <-r.futures:
					r.inflight.Add(-1)
					f.done(nil, raft.ErrRaftShutdown)
				default:
					return
				}
			}
		}
	}
}

// provenAppends is how many appends to a member must complete between two attempts to transfer leadership to it.
// Raft's replication goroutine selects randomly between a transfer request and new entries, so one append does not
// prove that it has consumed the request.
const provenAppends = 10

// TransferLeadership transfers leadership to another member. It returns when this node no longer leads, or fails
// after at most two election timeouts. If to is empty, it picks the follower with the longest log.
//
// The request of a failed transfer may stay queued in raft until the replication goroutine for that member consumes
// it. A second request would block behind it, beyond the end of the term, and raft would then reject every entry of a
// later term. So another attempt is rejected until replication to the member has made progress since the last one
// ended.
func (r *replica) TransferLeadership(ctx context.Context, to placement.NodeID) error {
	if !r.IsLeader() {
		return r.notLeader()
	}
	if ctx.Err() != nil {
		return ErrTimeout
	}
	if to == "" {
		if to = r.bestFollower(); to == "" {
			return fmt.Errorf("shardgroup: no other member can take %s over (are they up, with free disk space, and not far behind?)", r.id)
		}
	}
	s, err := r.member(to)
	if err != nil {
		return err
	}
	appends := r.trans.Progress(s.ID).Appends
	r.mu.Lock()
	last, again := r.offers[s.ID]
	if again = again && !mutant.On(mutant.OfferedAgain) && appends < last+provenAppends; !again {
		r.offers[s.ID] = appends
	}
	r.mu.Unlock()
	if again {
		return fmt.Errorf("shardgroup: %s was offered %s before and has hardly answered since (is it up? if so, try again in a few seconds)", to, r.id)
	}
	// Raft allows one election timeout for the entries in flight, the final entries and the transfer request.
	timeout := r.host.cfg.RoundTrip.Extend(r.host.cfg.Timing.Heartbeat, 4)
	r.reload(func(rc *raft.ReloadableConfig) { rc.ElectionTimeout = max(rc.HeartbeatTimeout, timeout) })
	_ = r.raft.LeadershipTransferToServer(s.ID, s.Address)
	// The future may never complete if raft stops meanwhile, so watch leadership instead. Raft itself gives up after
	// an election timeout.
	limit := time.NewTimer(2*timeout + 100*time.Millisecond)
	defer limit.Stop()
	for {
		r.mu.Lock()
		leads, cond := r.leadsNow, r.readyCond
		r.mu.Unlock()
		if !leads {
			return nil
		}
		select {
		case <-cond:
		case <-limit.C:
			r.mu.Lock()
			r.offers[s.ID] = r.trans.Progress(s.ID).Appends
			r.mu.Unlock()
			return fmt.Errorf("shardgroup: %s did not take %s over in time (is it up, and not far behind?)", to, r.id)
		case <-r.stop:
			return r.stopError()
		}
	}
}

// mayQuiesce reports whether replication may quiesce while the group is idle. After a transfer attempt it stays
// active for the rest of the term, because the next attempt requires completed appends.
func (r *replica) mayQuiesce() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.offers) == 0
}

// mayLead reports whether a member is a voter and is caught up.
func (r *replica) mayLead(n placement.NodeID) bool {
	s, err := r.member(n)
	return err == nil && s.Suffrage == raft.Voter && r.isCaughtUp(s.ID)
}

// bestFollower returns the follower with the longest log among those that may lead, or "" if there is none.
func (r *replica) bestFollower() placement.NodeID {
	var best placement.NodeID
	var at uint64
	for _, s := range r.servers() {
		n, _ := transport.SplitServerID(s.ID)
		if s.ID == r.self || !r.mayLead(n) {
			continue
		}
		if p := r.trans.Progress(s.ID); best == "" || p.LastIndex > at {
			best, at = n, p.LastIndex
		}
	}
	return best
}

func (r *replica) member(n placement.NodeID) (raft.Server, error) {
	for _, s := range r.servers() {
		if node, _ := transport.SplitServerID(s.ID); node == n {
			return s, nil
		}
	}
	return raft.Server{}, fmt.Errorf("shardgroup: %s is not a member of %s", n, r.id)
}

// servers returns the latest configuration, which may be uncommitted.
func (r *replica) servers() []raft.Server {
	return r.raft.GetConfiguration().Configuration().Servers
}

// voters returns the voters of the latest configuration.
func (r *replica) voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(r.servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// halt stops this replica permanently. The node continues.
func (r *replica) halt(err error) {
	h := &HaltError{Group: r.id, Err: err}
	if !r.halted.CompareAndSwap(nil, h) {
		return
	}
	r.log.Error("replica halted", "error", err)
	r.trans.Shut()
	r.wakeReady()
	r.host.spawn(func() {
		r.shutdown()
		if r.host.cfg.OnHalt != nil {
			r.host.cfg.OnHalt(h)
		}
	})
}

// shutdown stops raft and joins all goroutines. Later calls wait for the first one.
func (r *replica) shutdown() {
	r.stopped.Do(func() {
		close(r.stop)
		r.wakeReady()
		r.closeConfirmations()
		r.onStop()
		// Let the entries in flight complete while raft still runs.
		drained := func() bool { return r.inflight.Load() == 0 }
		await(500*time.Millisecond, drained)
		r.trans.Shut()
		// No further entry can commit now. Committed entries may still be in raft's apply queue, and a shutdown would
		// lose their futures.
		await(time.Second, func() bool { return drained() || r.applied.load() >= r.raft.AppliedIndex() })
		_ = r.raft.Shutdown().Error() // joins raft; it has no error
		_ = r.trans.Close()           // never fails
		r.applied.close()
		close(r.down)
	})
	<-r.down
	r.bg.Wait()
}

// await polls until a condition holds, for at most d.
func await(d time.Duration, so func() bool) {
	limit := time.NewTimer(d)
	defer limit.Stop()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for !so() {
		select {
		case <-tick.C:
		case <-limit.C:
			return
		}
	}
}

// watermark is a monotonically increasing index that callers can wait for.
type watermark struct {
	v atomic.Uint64
	n atomic.Int32 // len(wait), to be read without mu

	mu     sync.Mutex
	wait   []waitFor // guarded by mu; few
	closed bool      // guarded by mu; the index no longer advances
}

type waitFor struct {
	index uint64
	then  func(reached bool)
}

func (w *watermark) load() uint64 { return w.v.Load() }

// advance raises the index. Calls must not be concurrent.
func (w *watermark) advance(to uint64) {
	if to <= w.v.Load() {
		return
	}
	w.v.Store(to)
	if w.n.Load() == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	kept := w.wait[:0]
	for _, f := range w.wait {
		if f.index <= to {
			f.then(true)
		} else {
			kept = append(kept, f)
		}
	}
	clear(w.wait[len(kept):])
	w.wait = kept
	w.n.Store(int32(len(kept)))
}

// when calls then exactly once: with true when the watermark reaches index, or with false if it is closed first. The
// call may happen at once or from advance, and must not block.
func (w *watermark) when(index uint64, then func(reached bool)) {
	if w.v.Load() >= index {
		then(true)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.n.Add(1)
	// advance stores v before it loads n. So either advance sees this waiter, or this check sees the new value.
	if reached := w.v.Load() >= index; reached || w.closed {
		w.n.Add(-1)
		then(reached)
		return
	}
	w.wait = append(w.wait, waitFor{index, then})
}

// close fails all current and future waiters whose index has not been reached.
func (w *watermark) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	for _, f := range w.wait {
		f.then(false)
	}
	w.wait = nil
	w.n.Store(0)
}
