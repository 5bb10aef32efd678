package shardgroup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/impossibledb/idb/client/api"
	files "github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// PlacementMachine is the placement group's state machine. placement.Machine
// is one.
type PlacementMachine interface {
	// Apply applies an entry. An error means that the entry cannot be decoded and the replica must halt. Entries with
	// empty data are reserved for this package.
	Apply(index uint64, data []byte) (*placement.Result, error)
	// Snapshot and Restore serialize and replace the whole state.
	Snapshot() ([]byte, error)
	Restore([]byte) error
}

var _ PlacementMachine = (*placement.Machine)(nil)

// PlacementStore is where the placement group keeps its log, its votes and its
// snapshots.
type PlacementStore interface {
	raft.LogStore
	raft.StableStore
	raft.SnapshotStore
	io.Closer
}

// boltPlacementStore is raft-boltdb for log and votes, files for snapshots.
type boltPlacementStore struct {
	*raftboltdb.BoltStore
	*raft.FileSnapshotStore
}

// OpenPlacementStore is the default factory.
func OpenPlacementStore(dir string, log hclog.Logger) (PlacementStore, error) {
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, newRaftLogger(log))
	if err != nil {
		return nil, fmt.Errorf("shardgroup: open placement snapshots in %s: %w", dir, err)
	}
	bolt, err := openBolt(filepath.Join(dir, "raft.db"))
	if err != nil {
		return nil, err
	}
	return &boltPlacementStore{BoltStore: bolt, FileSnapshotStore: snaps}, nil
}

// Placement is this node's replica of the placement group. It implements placement.Log.
type Placement struct {
	replica
	members []Member
	machine PlacementMachine
	store   *sealedStore
	index   uint64 // of the last applied entry; raft's FSM goroutine only
}

var _ placement.Log = (*Placement)(nil)

// StartPlacement starts this node's replica of the placement group. The state machine is restored from the group's
// snapshot and log. The caller is responsible for persisting that the node is a member.
func (h *Host) StartPlacement(members []Member, machine PlacementMachine) (*Placement, error) {
	return h.startPlacement(GroupSpec{ID: 0, Members: members}, machine)
}

// JoinPlacement starts an empty replica of the placement group on a node that is not a founding member. The leader
// sends it the state.
func (h *Host) JoinPlacement(machine PlacementMachine) (*Placement, error) {
	return h.startPlacement(GroupSpec{ID: 0, Generation: 1, Members: []Member{{Node: h.cfg.NodeID, Incarnation: h.cfg.Incarnation}}}, machine)
}

// LeavePlacement stops this node's replica after the node was removed from the group. The store is kept, including
// its votes.
func (h *Host) LeavePlacement() error {
	h.mu.Lock()
	p := h.placement
	if p == nil || h.closed {
		defer h.mu.Unlock()
		if h.closed {
			return ErrStopped
		}
		return nil
	}
	h.placement, h.starting[0] = nil, true
	h.byID.Delete(placement.GroupID(0))
	h.mu.Unlock()
	defer h.unreserveGroup(0)
	p.shutdown()
	h.mu.Lock()
	h.placementStore = p.store
	h.mu.Unlock()
	return h.setPlaced(PlacedLeft)
}

// Placed is a node's role in the placement group. The values are stored on disk.
type Placed byte

const (
	PlacedNever   Placed = 0 // it never had a replica
	PlacedFounder Placed = 1 // it is a founding member
	PlacedLeft    Placed = 2 // it is no longer a member
	PlacedJoined  Placed = 3 // it became a member later
)

// Placed returns this node's role in the placement group.
func (h *Host) Placed() (Placed, error) {
	b := h.logs.Get(groupKey(keyPlaced, 0))
	switch {
	case b == nil:
		return PlacedNever, nil
	case len(b) != 1 || b[0] == 0:
		return 0, fmt.Errorf("shardgroup: record of the placement group: %w", errRecordDamaged)
	case Placed(b[0]) > PlacedJoined:
		return 0, fmt.Errorf("shardgroup: record of the placement group: %w (version %d)", errRecordNewer, b[0])
	}
	return Placed(b[0]), nil
}

func (h *Host) setPlaced(p Placed) error {
	if err := h.logs.Update(seglog.Change{Key: groupKey(keyPlaced, 0), Value: []byte{byte(p)}}); err != nil {
		return fmt.Errorf("shardgroup: remember placement: %w", err)
	}
	return nil
}

func (h *Host) startPlacement(spec GroupSpec, machine PlacementMachine) (*Placement, error) {
	if err := spec.validate(); err != nil {
		return nil, err
	}
	if _, err := spec.self(h.cfg.NodeID, h.cfg.Incarnation); err != nil {
		return nil, err
	}
	h.mu.Lock()
	if h.closed || h.placement != nil || h.starting[0] {
		defer h.mu.Unlock()
		if h.closed {
			return nil, ErrStopped
		}
		return nil, fmt.Errorf("%w: placement runs already", ErrExists)
	}
	h.starting[0] = true
	h.mu.Unlock()
	p, err := openPlacement(h, spec, machine)
	h.mu.Lock()
	delete(h.starting, 0)
	closed := h.closed
	if err == nil && !closed {
		h.placement = p
		h.byID.Store(placement.GroupID(0), &p.replica)
	}
	h.mu.Unlock()
	if err == nil && closed {
		err = errors.Join(ErrStopped, p.close())
	}
	if err != nil {
		return nil, err
	}
	return p, nil
}

func openPlacement(h *Host, spec GroupSpec, machine PlacementMachine) (*Placement, error) {
	dir := h.cfg.path("placement")
	if err := files.MakeDir(h.cfg.FS, dir); err != nil {
		return nil, fmt.Errorf("shardgroup: create %s: %w", dir, err)
	}
	p := &Placement{members: spec.Members, machine: machine}
	if err := p.init(h, spec); err != nil {
		return nil, err
	}
	p.onReady = func(uint64) {}
	p.onLost = func() {}
	p.onStop = func() {}
	h.mu.Lock()
	store := h.placementStore
	h.placementStore = nil
	h.mu.Unlock()
	if store == nil {
		var err error
		if store, err = h.openPlacementStore(); err != nil {
			return nil, err
		}
	}
	p.store = store
	if err := files.SyncDir(h.cfg.FS, dir); err != nil { // bbolt does not sync the directory
		return nil, errors.Join(err, store.Close())
	}
	fail := func(err error) (*Placement, error) { return nil, errors.Join(err, store.Close()) }
	logs := &watchedLogs{LogStore: store, spare: h.cfg.Spare, fatal: h.fatal, stop: p.stopRaftGoroutine}
	p.stable = newGroupStable(store, h.cfg.Spare, spec.ID, h.clock, h.fatal, p.stopRaftGoroutine)
	if err := h.checkPlacement(dir, store, p.stable); err != nil {
		return fail(err)
	}
	if err := h.markPlaced(store, spec.Generation != 0); err != nil {
		return fail(err)
	}
	if spec.Generation == 0 {
		if err := bootstrap(logs, p.stable, store, spec.configuration()); err != nil {
			return fail(err)
		}
	}
	if err := p.takeOver(logs, p.stable, store); err != nil {
		return fail(fmt.Errorf("shardgroup: take placement over: %w", err))
	}
	cache, err := raft.NewLogCache(256, logs)
	if err != nil {
		return fail(err)
	}
	p.trans, err = h.cfg.Peers.Raft(spec.ID, transport.RaftOptions{
		Timeout:       h.cfg.Timing.Heartbeat,
		AppendTimeout: h.cfg.StallLimit + time.Second,
		PlainIDs:      spec.plain(),

		HeartbeatEvery: h.cfg.Timing.heartbeatEvery(),
		RoundTrip:      h.cfg.RoundTrip,
	})
	if err != nil {
		return fail(err)
	}
	conf := h.cfg.raftConfig(p.self, p.notify, p.log.Named("raft"))
	// The state is only in memory, and is rebuilt from the snapshot and the log.
	conf.NoSnapshotRestoreOnStart = false
	conf.SnapshotInterval = time.Minute
	conf.SnapshotThreshold = 4096
	conf.TrailingLogs = 1024
	if err := p.start(conf, (*placementFSM)(p), cache, p.stable, store); err != nil {
		_ = p.trans.Close() // never fails
		return fail(err)
	}
	p.campaignAlone()
	return p, nil
}

// checkPlacement checks that the store's snapshot, log and votes are complete and fit together.
func (h *Host) checkPlacement(dir string, store PlacementStore, stable raft.StableStore) error {
	first, err := store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := store.LastIndex()
	if err != nil {
		return err
	}
	list, err := store.List()
	if err != nil {
		return err
	}
	covered, term := uint64(0), uint64(0)
	if len(list) > 0 {
		_, r, err := store.Open(list[0].ID) // verifies the whole snapshot
		if err != nil {
			return fmt.Errorf("%w: %s is damaged: %w (%s)", ErrBadStore, filepath.Join(dir, "snapshots", list[0].ID), err, AdviceBadStore)
		}
		_ = r.Close() // only read from
		covered, term = list[0].Index, list[0].Term
	}
	if first > covered+1 {
		return storeError(filepath.Join(dir, "snapshots"), fmt.Sprintf("lacks a snapshot: the log begins at %d, the newest snapshot ends at %d", first, covered))
	}
	if last > 0 {
		var l raft.Log
		if err := store.GetLog(last, &l); err != nil {
			return fmt.Errorf("shardgroup: placement log: %w", err)
		}
		term = max(term, l.Term)
	}
	return h.checkTerm(filepath.Join(dir, "raft.db"), stable, "placement", max(last, covered), term)
}

// markPlaced records that the store exists, before the replica votes or acknowledges an entry.
func (h *Host) markPlaced(store PlacementStore, joined bool) error {
	now := PlacedFounder
	if joined {
		now = PlacedJoined
	}
	was, err := h.Placed()
	if err != nil || was == now || h.cfg.StartCount == 0 {
		return err
	}
	if err := h.stampVotes(store); err != nil {
		return err
	}
	return h.setPlaced(now)
}

// Propose replicates data and returns the state machine's result. The errors are those of Group.Propose.
func (p *Placement) Propose(ctx context.Context, data []byte) (any, error) {
	if len(data) == 0 {
		return nil, errors.New("shardgroup: an empty placement entry is nobody's")
	}
	if len(data) > MaxCommandBytes { // it would enter the log but could never be replicated
		return nil, &api.Error{Code: api.CodeFrameTooLarge, Message: fmt.Sprintf(
			"the change of the catalog has %d bytes, at most %d are possible (send less in one request)", len(data), MaxCommandBytes)}
	}
	term, err := p.term(ctx)
	if err != nil {
		return nil, err
	}
	if p.host.full.Load() && !placementAllowedWhenFull(data) {
		return nil, &api.Error{Code: api.CodeDiskFull, Message: fmt.Sprintf(
			"the disk of node %s, which leads the placement group, is full up to its reserve: collections and indexes can be dropped, and nothing else changed (free space, then retry)", p.host.cfg.NodeID)}
	}
	type outcome struct {
		response any
		err      error
	}
	done := make(chan outcome, 1)
	// propose blocks on raft's main loop, which a slow disk may delay.
	p.host.spawn(func() {
		if !p.propose(data, term, func(response any, err error) { done <- outcome{response, err} }) {
			done <- outcome{err: raft.ErrRaftShutdown}
		}
	})
	select {
	case o := <-done:
		switch {
		case o.err != nil:
			return nil, p.proposalError(o.err)
		case o.response == errStaleTerm:
			return nil, p.notLeader()
		}
		if r, ok := o.response.(*placement.Result); ok {
			return r, nil
		}
		return nil, ErrOutcomeUnknown // the replica has halted
	case <-ctx.Done():
		return nil, ErrOutcomeUnknown
	case <-p.stop:
		return nil, ErrOutcomeUnknown
	}
}

// placementAllowedWhenFull is allowedWhenFull for the placement group's entries.
func placementAllowedWhenFull(data []byte) bool {
	c, err := placement.DecodeCommand(data)
	return err == nil && (c.DropCollection != nil || c.DropAll != nil || c.FinishDrop != nil || c.DropIndex != nil || c.EndMove != nil || c.MoveDone != nil)
}

// Status returns this replica's local status.
func (p *Placement) Status() api.GroupStatus {
	s := p.replica.status()
	s.Flushed = s.Applied
	return s
}

// Members returns the members that the group was started with.
func (p *Placement) Members() []Member { return slices.Clone(p.members) }

func (p *Placement) close() error {
	p.shutdown()
	return p.store.Close()
}

// watchedLogs is a raft.LogStore whose errors are fatal for the node.
type watchedLogs struct {
	raft.LogStore
	spare *files.Spare
	fatal func(error)
	stop  func()
}

func (l *watchedLogs) failed(err error) error {
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	err = fmt.Errorf("shardgroup: placement log: %w", err)
	l.fatal(err)
	return err
}

// GetLog reads an entry. Raft panics if it cannot read a committed entry, so a failure exits the goroutine instead.
func (l *watchedLogs) GetLog(index uint64, e *raft.Log) error {
	err := l.failed(l.LogStore.GetLog(index, e))
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		l.stop()
	}
	return err
}

// StoreLog stores an entry.
func (l *watchedLogs) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries.
func (l *watchedLogs) StoreLogs(es []*raft.Log) error {
	return l.failed(l.spare.Retry(func() error { return l.LogStore.StoreLogs(es) }))
}

// DeleteRange removes entries.
func (l *watchedLogs) DeleteRange(low, high uint64) error {
	return l.failed(l.spare.Retry(func() error { return l.LogStore.DeleteRange(low, high) }))
}

// placementFSM implements raft.FSM for a Placement.
type placementFSM Placement

var _ raft.ConfigurationStore = (*placementFSM)(nil)

// StoreConfiguration records an applied membership change. It advances the applied index, because the read index may
// be that of any kind of entry.
func (f *placementFSM) StoreConfiguration(index uint64, c raft.Configuration) {
	if f.halted.Load() == nil {
		f.configure(index, c)
		f.index = index
		f.applied.advance(index)
	}
}

// Apply applies one entry.
func (f *placementFSM) Apply(l *raft.Log) any {
	if h := f.halted.Load(); h != nil {
		return h
	}
	stale, err := isStaleEntry(l)
	var response any = l.Term
	if err == nil {
		switch {
		case stale:
			response = errStaleTerm
		case len(l.Data) > 0:
			response, err = f.machine.Apply(l.Index, l.Data)
		}
	}
	if err != nil {
		f.halt(err)
		return err
	}
	f.index = l.Index
	f.applied.advance(l.Index)
	return response
}

// maxPlacementSnapshot bounds what Restore reads, and therefore what Snapshot may write. A replica that cannot take a
// snapshot only keeps its log, but one that cannot read its snapshot does not start. The limits of the catalog, the
// stored request results and the audit records keep the state far below this size.
const maxPlacementSnapshot = transport.MaxMemorySnapshot

// Snapshot serializes the state after its index, so that a restored replica knows what it has applied:
//
//	| version u8 = 1 | index u64 | state… |
func (f *placementFSM) Snapshot() (raft.FSMSnapshot, error) {
	if h := f.halted.Load(); h != nil {
		return nil, h
	}
	b, err := f.machine.Snapshot()
	if err != nil {
		return nil, err
	}
	if len(b) > maxPlacementSnapshot-1<<10 {
		return nil, fmt.Errorf("shardgroup: the placement group's state has %d bytes, which no replica would read back", len(b))
	}
	return placementSnapshot(appendPlacementSnapshot(nil, f.index, b)), nil
}

// Restore replaces the state.
func (f *placementFSM) Restore(r io.ReadCloser) error {
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, maxPlacementSnapshot+1))
	if err != nil {
		return err
	}
	index, state, err := decodePlacementSnapshot(b)
	if err == nil {
		err = f.machine.Restore(state)
	}
	var list []*raft.SnapshotMeta
	if err == nil {
		list, err = f.store.List() // the first is the newest, which is this one
	}
	if err != nil {
		// raft only logs this and would go on with the old state.
		err = fmt.Errorf("shardgroup: restore placement: %w", err)
		f.host.fatal(err)
		return err
	}
	f.configure(list[0].ConfigurationIndex, list[0].Configuration)
	f.index = index
	f.applied.advance(index)
	return nil
}

func appendPlacementSnapshot(b []byte, index uint64, state []byte) []byte {
	return append(binary.BigEndian.AppendUint64(append(b, recordVersion), index), state...)
}

func decodePlacementSnapshot(b []byte) (index uint64, state []byte, err error) {
	if len(b) > maxPlacementSnapshot {
		return 0, nil, fmt.Errorf("%w: it has more than %d bytes", errRecordDamaged, maxPlacementSnapshot)
	}
	r := recordReader{b: b}
	r.version()
	index = r.u64()
	return index, r.b, r.err
}

type placementSnapshot []byte

// Persist writes the bytes.
func (s placementSnapshot) Persist(sink raft.SnapshotSink) error {
	_, err := io.Copy(sink, bytes.NewReader(s))
	return err // raft closes or cancels the sink
}

// Release does nothing.
func (s placementSnapshot) Release() {}
