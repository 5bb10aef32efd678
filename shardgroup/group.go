package shardgroup

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// Group is one replica of one shard group. Proposals and linearizable reads work only on the leader. The state
// machine applies entries on every replica, always from raft's FSM goroutine.
type Group struct {
	replica
	spec        GroupSpec
	machine     *fsm.Machine
	writer      writer
	snaps       *snapshotStore
	apply       *applier
	ceiling     ceilingRaiser
	resolved    resolvedTracker
	maintenance maintenance
	locks       lockTable
	shared      atomic.Pointer[sharedFlush] // for the next snapshot; nil: the group flushes on its own

	recovery recoveryCounts

	// quorumFull is set while the members with free disk space do not form a quorum. The leader then rejects writes
	// with it, even if its own disk has space.
	quorumFull atomic.Pointer[DiskFullError]

	uptime uptime // how long the group has run

	record    chan struct{}                    // semaphore; held while the group record is written to disk
	applying  atomic.Pointer[time.Time]        // when Apply began its batch; nil: it is idle
	applyTime atomic.Int64                     // in nanoseconds
	unbuilt   chan struct{}                    // capacity 1; wakes the leader's index builder
	building  atomic.Bool                      // phaseBuilding: the replica grants no votes
	preferred atomic.Pointer[placement.NodeID] // the preferred leader; never nil
}

// openGroup recovers and checks the group's stores, and starts raft.
func openGroup(h *Host, spec GroupSpec) (_ *Group, err error) {
	g := &Group{spec: spec, record: make(chan struct{}, 1), unbuilt: make(chan struct{}, 1)}
	g.preferred.Store(&spec.Preferred)
	g.building.Store(spec.phase == phaseBuilding)
	if err := g.init(h, spec); err != nil {
		return nil, err
	}
	g.writer.init(g)
	g.ceiling.g = g
	g.tryRead = func(keys []fsm.ReadKey) fsm.Snapshot { return g.machine.TryRead(keys) }
	g.maintenance.g = g
	g.maintenance.recoverNow = make(chan struct{}, 1)
	g.locks.init()
	g.onReady = g.becomeLeader
	g.onLost = g.loseLeadership
	g.onStop = func() { g.writer.stop(); g.maintenance.end() }

	g.logs = openLogStore(h.logs, spec.ID, h.clock, h.fatal, g.stopRaftGoroutine)
	before, err := g.logs.LastIndex()
	if err != nil {
		return nil, err
	}
	g.machine, err = fsm.Open(fsm.Options{
		Group: spec.ID, Engine: h.state, Logger: h.cfg.Logger, Locate: h.cfg.Locate,
		OnMark: func(index uint64, k fsm.Mark, pin func() (*fsm.ConsistencyCheck, error)) {
			if index > before { // an older entry is being replayed after a restart, and has no waiter
				h.checker.applied(spec.ID, index, k, pin)
			}
		},
	})
	if err != nil {
		return nil, fmt.Errorf("shardgroup: open %s: %w", spec.ID, oneLine{err})
	}
	g.snaps, err = openSnapshotStore(g)
	if err != nil {
		return nil, err
	}
	if err := g.snaps.finishPending(); err != nil {
		return nil, err
	}
	g.stable = newGroupStable(h.stable, h.cfg.Spare, spec.ID, h.clock, h.fatal, g.stopRaftGoroutine)
	if err := h.checkConsistent(spec.ID, g.snaps.marker(), g.machine.Applied(), g.logs, g.stable); err != nil {
		return nil, err
	}
	if spec.Generation == 0 {
		if err := bootstrap(g.logs, g.stable, g.snaps, spec.configuration()); err != nil {
			return nil, err
		}
	}
	if err := g.takeOver(g.logs, g.stable, g.snaps); err != nil {
		return nil, fmt.Errorf("shardgroup: take %s over: %w", spec.ID, err)
	}
	g.logs.mayWriteAsync = g.mayWriteAsync
	g.apply = &applier{g: g}
	if err := g.readMembers(); err != nil {
		return nil, err
	}
	g.applied.advance(g.machine.Applied())
	h.cfg.Clock.Observe(g.machine.Latest())
	g.uptime.update(g.machine)
	g.trans, err = h.cfg.Peers.Raft(spec.ID, transport.RaftOptions{
		Timeout:       max(h.cfg.Timing.Heartbeat, 200*time.Millisecond),
		AppendTimeout: h.cfg.StallLimit + time.Second,

		HeartbeatEvery: h.cfg.Timing.heartbeatEvery(),
		RoundTrip:      h.cfg.RoundTrip,

		MayQuiesce:    g.mayQuiesce,
		Receiver:      g.snaps,
		AwaitCapacity: g.awaitMachine,
		Durable: func(index uint64, cancel <-chan struct{}) error {
			return g.logs.Durable(index, cancel, g.stop)
		},
		PlainIDs: spec.plain(),
		MayVote:  func() bool { return !g.building.Load() || mutant.On(mutant.EmptyVotes) },
	})
	if err != nil {
		return nil, err
	}
	g.logs.stored = g.trans.Stored
	if h.critical.Load() {
		g.trans.RejectEntries(errCritical)
	}
	conf := h.cfg.raftConfig(g.self, g.notify, g.log.Named("raft"))
	if spec.Preferred != "" && spec.Preferred != h.cfg.NodeID {
		conf.HeartbeatTimeout *= 2
		conf.ElectionTimeout = conf.HeartbeatTimeout
	}
	if err := g.start(conf, g.apply, g.logs, g.stable, g.snaps); err != nil {
		_ = g.trans.Close() // never fails
		return nil, err
	}
	g.bg.Go(g.writer.run)
	g.bg.Go(g.firstElection)
	g.bg.Go(g.reviseResidents)
	return g, nil
}

// readMembers finds the configuration as of the applied index, which may be past the snapshot marker. Raft replays
// that far only after the first entry of a term commits, and a follower may need a snapshot before it can acknowledge
// that entry.
func (g *Group) readMembers() error {
	mark := g.snaps.marker()
	g.configure(mark.confIndex, mark.conf)
	for i := g.machine.Applied(); i > mark.index; i-- {
		var l raft.Log
		if err := g.logs.GetLog(i, &l); err != nil {
			return fmt.Errorf("shardgroup: members of %s: %w", g.id, err)
		}
		if l.Type == raft.LogConfiguration {
			g.configure(i, raft.DecodeConfiguration(l.Data))
			break
		}
	}
	return nil
}

// mayWriteAsync reports whether raft may replicate entries while the local log is still writing them (Raft thesis,
// section 10.2.1). Raft then counts the leader's own copy too early. To compensate, the transport delays each
// follower's response until the entries are durable here (RaftOptions.Durable). A group with one voter needs no
// response, so it must write synchronously. So must a configuration entry, which may leave one voter.
func (g *Group) mayWriteAsync(logs []*raft.Log) bool {
	if !g.running.Load() || g.raft.State() != raft.Leader {
		return false
	}
	for _, l := range logs {
		if l.Type != raft.LogCommand && l.Type != raft.LogNoop {
			return false
		}
	}
	return len(g.voters()) > 1
}

// bootstrap writes the group's first entry, which is the same on all members, if the log is empty. It is safe to
// repeat after a crash at any point.
func bootstrap(logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, c raft.Configuration) error {
	list, err := snaps.List()
	if err != nil {
		return err
	}
	last, err := logs.LastIndex()
	if err != nil || last > 0 || len(list) > 0 {
		return err
	}
	if err := logs.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}); err != nil {
		return err
	}
	term, err := currentTerm(stable)
	if err == nil && term == 0 {
		err = stable.SetUint64(keyTerm, 1)
	}
	return err
}

// ID returns the group's ID.
func (g *Group) ID() placement.GroupID { return g.id }

// Spec returns the spec that the group was started with. Preferred may have changed since.
func (g *Group) Spec() GroupSpec { return g.spec }

// Preferred returns the preferred leader.
func (g *Group) Preferred() placement.NodeID { return *g.preferred.Load() }

// Prefer changes the preferred leader on this node. The other members are updated separately and possibly later,
// which can cause one needless leadership transfer. The change is persisted before it takes effect, so that it also
// applies after a restart.
func (g *Group) Prefer(n placement.NodeID) error {
	g.record <- struct{}{}
	defer func() { <-g.record }()
	if n == g.Preferred() {
		return nil
	}
	if err := g.saveSpec(n, g.building.Load()); err != nil {
		return err
	}
	g.preferred.Store(&n)
	return nil
}

// saveSpec writes the group record. The caller holds g.record.
func (g *Group) saveSpec(preferred placement.NodeID, building bool) error {
	spec := g.spec
	spec.Preferred, spec.phase = preferred, phaseComplete
	if building {
		spec.phase = phaseBuilding
	}
	return g.host.saveSpec(spec)
}

// Machine returns this replica's state machine, for metrics and tests. To read documents, use Snapshot.
func (g *Group) Machine() *fsm.Machine { return g.machine }

// becomeLeader is called after the first entry of a term is applied, and before any request is served in that term.
func (g *Group) becomeLeader(term uint64) {
	g.ceiling.reset()
	g.ceiling.awaitCeiling(g.host.ctx) // otherwise writes would get timestamps in the future
	g.writer.open(term, g.machine.Clock(), g.machine.Ceiling())
	g.maintenance.begin(term)
}

func (g *Group) loseLeadership() {
	g.writer.shut(g.lostError())
	g.locks.clear()
	g.maintenance.end()
}

func (g *Group) lostError() error {
	if err := g.check(); err != nil {
		return err
	}
	return g.notLeader()
}

// close stops the group and joins everything it started.
func (g *Group) close() {
	g.shutdown()
	g.maintenance.end() // a term may have begun while raft was stopping
	g.logs.close()
	g.snaps.close()
}

// RaftStatus is the part of Status whose cost does not grow with the collections: the state of Raft, and the
// error that has stopped the replica.
func (g *Group) RaftStatus() api.GroupStatus {
	s := g.replica.status()
	if err := g.machine.Err(); err != nil && s.Error == "" {
		s.Error = err.Error()
	}
	return s
}

// Status returns this replica's local status. It reads no rows.
func (g *Group) Status() api.GroupStatus {
	s := g.RaftStatus()
	st := g.machine.Totals()
	s.Applied = g.applied.load()
	s.Flushed = g.snaps.marker().index
	s.Partitions = uint32(st.Partitions)
	s.Documents = st.Documents
	s.Bytes = st.Bytes
	s.Clock = uint64(st.Clock)
	s.Digest = st.Digest
	if s.State == "leader" {
		s.Leases = g.leases()
	}
	s.Generation, s.Rebuild = g.spec.Generation, g.snaps.rebuild()
	s.Rebuild.Building = g.building.Load()
	return s
}

func (r *replica) status() api.GroupStatus {
	leader, term, _ := r.Leader()
	s := api.GroupStatus{
		ID:        uint32(r.id),
		State:     "follower",
		Leader:    string(leader),
		Term:      term,
		Commit:    r.raft.CommitIndex(),
		Applied:   r.applied.load(),
		LastIndex: r.raft.LastIndex(),
	}
	switch r.raft.State() {
	case raft.Leader:
		s.State = "leader"
	case raft.Candidate:
		s.State = "candidate"
	case raft.Shutdown:
		s.State = "stopped"
	}
	if h := r.halted.Load(); h != nil {
		s.State, s.Error = "stopped", h.Error()
	}
	return s
}
