package routertest

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// FakeGroup is a group's log and machine.
type FakeGroup struct {
	ID      placement.GroupID
	Machine *fsm.Machine

	Mu       sync.Mutex
	Leader   placement.NodeID     // guarded by Mu; empty: none
	Index    uint64               // guarded by Mu
	memory   leader.VolatileState // guarded by Mu; its fences
	unfenced sync.Cond            // of Mu
	Fail     []error              // guarded by Mu; errors for the next proposals
	Lose     int                  // guarded by Mu; number of proposals that are applied but lose their response

	// Look, if set, changes the findings that a node's replica returns.
	Look  func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error)
	marks map[[16]byte]*appliedMark // guarded by Mu
	clock *hlc.Clock

	resolved atomic.Uint64     // of the followers
	Looks    func(second bool) // called before each optimistic read and validation, concurrently for several groups

	// Locks, if set, makes pessimistic locks wait for each other. Otherwise every lock is granted.
	Locks *FakeLocks

	// Changes, if set, wraps each read of changes.
	Changes func(read func() (*fsm.ChangesPage, error)) (*fsm.ChangesPage, error)
}

func (core *FakeGroup) Leading() placement.NodeID {
	core.Mu.Lock()
	defer core.Mu.Unlock()
	return core.Leader
}

func (core *FakeGroup) SetLeader(n placement.NodeID) {
	core.Mu.Lock()
	defer core.Mu.Unlock()
	core.Leader = n
}

func (core *FakeGroup) Propose(self placement.NodeID, cmds ...fsm.Command) ([]fsm.Result, error) {
	core.Mu.Lock()
	defer core.Mu.Unlock()
	for slices.ContainsFunc(cmds, func(c fsm.Command) bool { return core.memory.Fenced(&c) }) {
		core.unfenced.Wait()
	}
	if core.Leader != self || self == "" {
		return nil, &shardgroup.NotLeaderError{Group: core.ID, Leader: core.Leader}
	}
	if len(core.Fail) > 0 {
		err := core.Fail[0]
		core.Fail = core.Fail[1:]
		if err != nil {
			return nil, err
		}
	}
	for i := range cmds {
		if n := cmds[i].EncodedLen(); n > shardgroup.MaxCommandBytes {
			return nil, fmt.Errorf("a command of %d bytes cannot be proposed", n)
		}
		cmds[i].Time = core.clock.Now()
	}
	data, err := fsm.AppendEntry(nil, cmds)
	if err != nil {
		return nil, err
	}
	core.Index++
	results, err := core.Machine.Apply([]fsm.Entry{{Index: core.Index, Term: 1, Data: data}})
	if err != nil {
		return nil, err
	}
	if core.Lose > 0 {
		core.Lose--
		return nil, shardgroup.ErrOutcomeUnknown
	}
	return results[0], nil
}

// appliedMark is the state of one consistency check.
type appliedMark struct {
	mark   fsm.Mark
	index  uint64
	pinned *fsm.ConsistencyCheck // nil once it has run
	found  *fsm.Findings
}

// findings returns the machine's findings at a mark.
func (core *FakeGroup) findings(id [16]byte) (fsm.Mark, *fsm.Findings, error) {
	core.Mu.Lock()
	defer core.Mu.Unlock()
	s := core.marks[id]
	if s == nil {
		return fsm.Mark{}, nil, shardgroup.ErrNoCheckResult
	}
	if s.pinned != nil {
		f, err := s.pinned.Run(context.Background(), func(int) error { return nil })
		if err = errors.Join(err, s.pinned.Close()); err != nil {
			return s.mark, nil, err
		}
		s.pinned, s.found = nil, f
	}
	// Each replica gets a copy, which a test may change.
	var b bytes.Buffer
	f := new(fsm.Findings)
	err := errors.Join(gob.NewEncoder(&b).Encode(s.found), gob.NewDecoder(&b).Decode(f))
	return s.mark, f, err
}

// FakeReplica is one node's replica.
type FakeReplica struct {
	Core *FakeGroup
	self placement.NodeID
}

func (g FakeReplica) Machine() *fsm.Machine { return g.Core.Machine }

func (g FakeReplica) Leader() (placement.NodeID, uint64, bool) {
	l := g.Core.Leading()
	return l, 3, l != ""
}

func (g FakeReplica) Propose(_ context.Context, c fsm.Command) (fsm.Result, error) {
	rs, err := g.Core.Propose(g.self, c)
	if err != nil {
		return fsm.Result{}, err
	}
	return rs[0], nil
}

func (g FakeReplica) ProposeMany(_ context.Context, cs []fsm.Command) []shardgroup.Outcome {
	out := make([]shardgroup.Outcome, len(cs))
	for i, rest := 0, cs; len(rest) > 0; {
		n := min(len(rest), 100)
		rs, err := g.Core.Propose(g.self, rest[:n]...)
		for k := range n {
			out[i+k].Err = err
			if err == nil {
				out[i+k].Result = rs[k]
			}
		}
		i, rest = i+n, rest[n:]
	}
	return out
}

func (g FakeReplica) confirm() error {
	if l := g.Core.Leading(); l != g.self {
		return &shardgroup.NotLeaderError{Group: g.Core.ID, Leader: l}
	}
	return nil
}

func (g FakeReplica) Join(read any, serve shardgroup.JoinCallback) bool {
	if g.confirm() != nil {
		return false
	}
	serve([]any{read}, g.Core.Machine.TryRead, nil)
	return true
}

func (g FakeReplica) Snapshot(ctx context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error) {
	return g.BeginSnapshot(at, f)(ctx)
}

func (g FakeReplica) BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	err := g.confirm()
	if err == nil && at != 0 {
		g.Core.clock.Observe(at) // later writes get later timestamps
	}
	return func(ctx context.Context) (fsm.Snapshot, error) {
		if err != nil {
			return nil, err
		}
		if err := awaitResolved(ctx, func() []fsm.Holder { return g.Core.Machine.Intents(&f) }); err != nil {
			return nil, err
		}
		return g.Core.Machine.Read(at, f), nil
	}
}

// awaitResolved waits for prepared transactions, which their coordinators resolve soon after the commit returns.
func awaitResolved(ctx context.Context, prepared func() []fsm.Holder) error {
	for len(prepared()) > 0 {
		if !router.Pause(ctx, time.Millisecond) {
			return shardgroup.ErrTimeout
		}
	}
	return nil
}

func (g FakeReplica) Changes(ctx context.Context, q *fsm.ChangesQuery) (*fsm.ChangesPage, error) {
	if err := g.confirm(); err != nil {
		return nil, err
	}
	g.Core.clock.Observe(q.To)
	if err := awaitResolved(ctx, func() []fsm.Holder {
		prepared, _ := g.Core.Machine.Undecided(nil)
		return prepared
	}); err != nil {
		return nil, err
	}
	read := func() (*fsm.ChangesPage, error) { return g.Core.Machine.Changes(q) }
	if g.Core.Changes != nil {
		return g.Core.Changes(read)
	}
	return read()
}

func (g FakeReplica) Stored(q *fsm.StoredQuery) (*fsm.StoredPage, error) {
	return g.Core.Machine.Stored(q)
}

func (g FakeReplica) NotifyChanged(collections []placement.CollectionID, after hlc.Timestamp, wake chan<- struct{}) func() {
	return g.Core.Machine.NotifyChanged(collections, after, wake)
}

func (g FakeReplica) ReadClock(
	_ context.Context, collections []placement.CollectionID,
) (txn.FenceResponse, error) {
	return g.Core.undecided(collections), g.confirm()
}

// undecided returns the group clock and the undecided transactions that write to the collections.
func (core *FakeGroup) undecided(collections []placement.CollectionID) txn.FenceResponse {
	holders, clock := core.Machine.Undecided(collections)
	h := txn.FenceResponse{Clock: clock}
	for _, u := range holders {
		h.Undecided = append(h.Undecided, txn.UnresolvedTxn{ID: u.ID, CoordinatorPartition: u.CoordinatorPartition})
	}
	return h
}

func (g FakeReplica) Verify(_ context.Context, parts []fsm.PartitionPart, epoch placement.Epoch) (*txn.Conflict, error) {
	if err := g.confirm(); err != nil {
		return nil, err
	}
	return g.Core.Machine.Verify(parts, epoch)
}

func (g FakeReplica) Decision(_ context.Context, coordinator placement.PartitionID, epoch placement.Epoch, id txn.ID) (txn.Response, error) {
	if err := g.confirm(); err != nil {
		return txn.Response{}, err
	}
	return g.Core.Machine.Decision(coordinator, epoch, id)
}

func (g FakeReplica) Transactions() router.Transactions {
	return struct {
		*fsm.Machine
		FakeReplica
	}{g.Core.Machine, g}
}

func (g FakeReplica) AuditRecords(from uint64, maxBytes int) (*fsm.AuditPage, error) {
	return g.Core.Machine.AuditRecords(from, maxBytes)
}

func (g FakeReplica) ClockAgo(age time.Duration) hlc.Timestamp { return g.Core.clock.Now().Add(-age) }

func (g FakeReplica) IndexProgress(c placement.CollectionID, id placement.IndexID) (fsm.IndexProgress, error) {
	return g.Core.Machine.IndexProgress(c, id)
}

func (g FakeReplica) ReadWhole(read func() error) (bool, error) { return true, read() }

func (g FakeReplica) OwnedPartitions() []placement.PartitionID {
	_, owned := g.Core.Machine.Owned()
	return owned
}

func (g FakeReplica) Fence(_ context.Context, collections, counts []placement.CollectionID) (txn.FenceResponse, []shardgroup.CollectionCount, error) {
	core := g.Core
	core.Mu.Lock()
	defer core.Mu.Unlock()
	if core.Leader != g.self {
		return txn.FenceResponse{}, nil, &shardgroup.NotLeaderError{Group: core.ID, Leader: core.Leader}
	}
	token, _, _ := core.memory.Fence(time.Now().Add(time.Minute), collections)
	h := core.undecided(collections)
	h.Term, h.Token = 3, token
	kept := make([]shardgroup.CollectionCount, len(counts))
	for i, c := range counts {
		kept[i].Bound = core.Machine.Bound(c)
		kept[i].Documents, kept[i].Bytes, _ = core.Machine.Count(c)
	}
	return h, kept, nil
}

func (g FakeReplica) CloseAndRelease(_ context.Context, term, token uint64, p fsm.CloseTimestamp) error {
	core := g.Core
	core.Mu.Lock()
	ok := core.Leader == g.self && core.memory.CloseAndRelease(term, token, time.Now(), p.To)
	core.clock.Observe(p.To)
	core.unfenced.Broadcast()
	core.Mu.Unlock()
	if !ok {
		return shardgroup.ErrFenceBroken
	}
	rs, err := core.Propose(g.self, fsm.Command{CloseTimestamp: &p})
	if err == nil && rs[0].Wire.Error != nil {
		err = rs[0].Wire.Error
	}
	return err
}

func (g FakeReplica) ReleaseFence(term, token uint64) {
	g.Core.Mu.Lock()
	defer g.Core.Mu.Unlock()
	g.Core.memory.Release(term, token)
	g.Core.unfenced.Broadcast()
}

func (g FakeReplica) ProposeTxn(ctx context.Context, c fsm.Command, _ hlc.Timestamp, _ bool) (fsm.Result, error) {
	defer g.Core.Locks.unlock(c.Txn.ID)
	return g.Propose(ctx, c)
}

// StartTxn calls done before it returns, like a group that rejects a command at once.
func (g FakeReplica) StartTxn(c fsm.Command, done func(fsm.Result, error)) bool {
	done(g.ProposeTxn(context.Background(), c, 0, false))
	return true
}

func (g FakeReplica) ProposeDeferred(c fsm.Command, done func(fsm.Result, error)) bool {
	return g.StartTxn(c, done)
}

func (g FakeReplica) AwaitWrite(context.Context, *fsm.Command) {}

func (g FakeReplica) Lock(ctx context.Context, id txn.ID, _ hlc.Timestamp, k fsm.ReadKey, _ time.Duration, _ bool) error {
	if err := g.confirm(); err != nil || g.Core.Locks == nil {
		return err
	}
	return g.Core.Locks.lock(ctx, id, k)
}

func (g FakeReplica) Unlock(id txn.ID) { g.Core.Locks.unlock(id) }

func (g FakeReplica) TransferLocks(_, _ txn.ID) {}

func (g FakeReplica) PessimisticLocks() []shardgroup.PessimisticLock { return nil }

func (g FakeReplica) Waits() []shardgroup.Waiting { return nil }

func (g FakeReplica) BeginCheck(_ context.Context, k fsm.Mark) (uint64, error) {
	if _, err := g.Core.Propose(g.self, fsm.Command{Mark: &k}); err != nil {
		return 0, err
	}
	g.Core.Mu.Lock()
	defer g.Core.Mu.Unlock()
	return g.Core.marks[k.ID].index, nil
}

func (g FakeReplica) CheckResult(_ context.Context, id [16]byte, index uint64) (*fsm.Findings, error) {
	k, f, err := g.Core.findings(id)
	if err == nil && f.Index != index {
		return nil, fmt.Errorf("a question for index %d, the mark is at %d", index, f.Index)
	}
	if err == nil && g.Core.Look != nil {
		return g.Core.Look(g.self, k, f)
	}
	return f, err
}

func (g FakeReplica) LocalSnapshot(at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, bool) {
	if at > g.Resolved() || !g.Core.Machine.IsResolved(at, &f) {
		return nil, false
	}
	return g.Core.Machine.Read(at, f), true
}

func (g FakeReplica) ResolvedNow(context.Context) (shardgroup.Resolved, error) {
	return shardgroup.Resolved{Time: g.Core.clock.Now()}, g.confirm()
}

func (g FakeReplica) NoteResolved(resolved shardgroup.Resolved) {
	g.Core.resolved.Store(uint64(resolved.Time))
}

func (g FakeReplica) Resolved() hlc.Timestamp { return hlc.Timestamp(g.Core.resolved.Load()) }
