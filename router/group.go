package router

import (
	"context"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Groups are the shard groups of this node.
type Groups interface {
	// Group returns this node's replica, or false if it has none.
	Group(id placement.GroupID) (Group, bool)
}

// Group is one replica of one shard group. It returns the errors of packages shardgroup and fsm.
type Group interface {
	// Leader returns the leader that this replica last learned of.
	Leader() (node placement.NodeID, term uint64, known bool)

	// Propose and ProposeMany return when this replica has applied the commands.
	Propose(ctx context.Context, c fsm.Command) (fsm.Result, error)
	ProposeMany(ctx context.Context, cs []fsm.Command) []shardgroup.Outcome

	// Snapshot opens a read of documents, now or at a timestamp. BeginSnapshot does the nonblocking part and
	// returns the blocking part. Join queues a read without a goroutine: the callback receives all reads of
	// one batch and must not block. Join returns false unless this replica serves as leader.
	Snapshot(ctx context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error)
	BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error)
	Join(read any, serve shardgroup.JoinCallback) bool

	// Vote is what a follower sends along with a read. BeginVotedSnapshot is BeginSnapshot for such a read.
	Vote() shardgroup.Vote
	BeginVotedSnapshot(v shardgroup.Vote, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error)

	// LocalSnapshot reads this replica, leader or not, at a timestamp up to Resolved. It returns false if data
	// may be missing. NoteResolved stores at this replica what ResolvedNow returned at the leader.
	LocalSnapshot(at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, bool)
	Resolved() hlc.Timestamp
	ResolvedNow(ctx context.Context) (shardgroup.Resolved, error)
	NoteResolved(resolved shardgroup.Resolved)

	// OptimisticRead reads this replica without blocking. BeginReadSetValidation validates it at the leader.
	OptimisticRead(f fsm.Footprint) *fsm.OptimisticRead
	BeginReadSetValidation(s *fsm.ReadSet, batch *shardgroup.ConfirmationBatch) func(context.Context) (bool, error)
	// BeginValidation precedes optimistic reads of this replica alone.
	BeginValidation() shardgroup.Validation

	// ReadWhole runs read and reports whether it saw all partitions that the newest map assigns to the group.
	ReadWhole(read func() error) (whole bool, err error)
	// OwnedPartitions returns the partitions that this replica owns, in order. They must not be modified.
	OwnedPartitions() []placement.PartitionID

	// ReadClock returns the group clock and the undecided transactions that write to the collections (nil: any).
	// Verify validates a transaction's read set. Decision returns the outcome that a coordinator partition has
	// stored. All three confirm leadership first.
	ReadClock(ctx context.Context, collections []placement.CollectionID) (txn.FenceResponse, error)
	Verify(ctx context.Context, parts []fsm.PartitionPart, epoch placement.Epoch) (*txn.Conflict, error)
	Decision(ctx context.Context, coordinator placement.PartitionID, epoch placement.Epoch, id txn.ID) (txn.Response, error)

	// BeginCheck makes every replica checksum its rows at one log index. CheckResult returns this replica's result.
	BeginCheck(ctx context.Context, k fsm.Mark) (index uint64, err error)
	CheckResult(ctx context.Context, id [16]byte, index uint64) (*fsm.Findings, error)

	// ProposeTxn waits for conflicting locks, then proposes a transaction's command. AwaitWrite only waits.
	ProposeTxn(ctx context.Context, c fsm.Command, born hlc.Timestamp, free bool) (fsm.Result, error)
	// StartTxn is an asynchronous ProposeTxn: done is called once and must not block. ProposeDeferred batches a
	// command that no caller waits for. If they cannot start the command now, they return false and do not call done.
	StartTxn(c fsm.Command, done func(fsm.Result, error)) bool
	ProposeDeferred(c fsm.Command, done func(fsm.Result, error)) bool
	AwaitWrite(ctx context.Context, c *fsm.Command)
	// Lock and Unlock manage pessimistic locks. TransferLocks moves them to another transaction.
	Lock(ctx context.Context, id txn.ID, born hlc.Timestamp, k fsm.ReadKey, ttl time.Duration, free bool) error
	Unlock(id txn.ID)
	TransferLocks(from, to txn.ID)

	// Fence, CloseAndRelease and ReleaseFence are the group's steps in a consistent snapshot.
	Fence(
		ctx context.Context, collections, counts []placement.CollectionID,
	) (txn.FenceResponse, []shardgroup.CollectionCount, error)
	CloseAndRelease(ctx context.Context, term, token uint64, p fsm.CloseTimestamp) error
	ReleaseFence(term, token uint64)

	// Changes reads changes in commit order.
	Changes(ctx context.Context, q *fsm.ChangesQuery) (*fsm.ChangesPage, error)
	// Stored reads this replica's versions and results, whatever the horizons.
	Stored(q *fsm.StoredQuery) (*fsm.StoredPage, error)
	// NotifyChanged signals wake when there may be changes after a timestamp.
	NotifyChanged(collections []placement.CollectionID, after hlc.Timestamp, wake chan<- struct{}) (forget func())

	// Transactions lists transactions for diagnostics.
	Transactions() Transactions

	// IndexProgress returns the progress of an index build at this replica.
	IndexProgress(c placement.CollectionID, id placement.IndexID) (fsm.IndexProgress, error)

	// AuditRecords reads this replica's audit log.
	AuditRecords(from uint64, maxBytes int) (*fsm.AuditPage, error)

	// ClockAgo returns the group's clock of at least age ago, in elapsed time, or 0.
	ClockAgo(age time.Duration) hlc.Timestamp
}

// ClockAgo returns a timestamp that was current at least age ago, in elapsed time, or 0 if no local replica
// knows one. Data that a guarantee needs for some time must expire by it: the clock may have jumped.
func (r *Router) ClockAgo(age time.Duration) hlc.Timestamp {
	var latest hlc.Timestamp // the clock of an idle group stands still
	for _, id := range GroupIDs(r.Opts.Placement.View()) {
		if g, ok := r.Opts.Groups.Group(id); ok {
			latest = max(latest, g.ClockAgo(age))
		}
	}
	return latest
}

// Transactions lists a replica's transactions and their waiters. It does not confirm leadership.
type Transactions interface {
	Holders() []fsm.Holder
	Unfinished(at hlc.Timestamp) []fsm.Unfinished
	LockedDocuments(p placement.PartitionID, id txn.ID, most int) []fsm.LockedDocument
	TxnTraces(time uint64, random []byte) ([]fsm.TxnTrace, error)
	PessimisticLocks() []shardgroup.PessimisticLock
	Waits() []shardgroup.Waiting
}

type hostGroups struct{ host *shardgroup.Host }

// FromHost adapts a Host to Groups.
func FromHost(h *shardgroup.Host) Groups { return hostGroups{h} }

func (h hostGroups) Group(id placement.GroupID) (Group, bool) {
	g, ok := h.host.Group(id)
	if !ok {
		return nil, false
	}
	return hostGroup{g}, true
}

// hostGroup adapts a shardgroup.Group to Group.
type hostGroup struct{ *shardgroup.Group }

func (g hostGroup) IndexProgress(c placement.CollectionID, id placement.IndexID) (fsm.IndexProgress, error) {
	return g.Machine().IndexProgress(c, id)
}

func (g hostGroup) AuditRecords(from uint64, maxBytes int) (*fsm.AuditPage, error) {
	return g.Machine().AuditRecords(from, maxBytes)
}

func (g hostGroup) Stored(q *fsm.StoredQuery) (*fsm.StoredPage, error) { return g.Machine().Stored(q) }

func (g hostGroup) Transactions() Transactions {
	return struct {
		*fsm.Machine
		*shardgroup.Group
	}{g.Machine(), g.Group}
}
