package fsm

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Entry is one committed entry of the group's log.
type Entry struct {
	Index uint64
	Term  uint64
	Data  []byte // encoded by AppendEntry; empty entries only advance the index
}

// Command is one operation in a log entry. Exactly one of the pointers is set. AppendEntry packs up to MaxCommands of
// them.
type Command struct {
	// Time is assigned by the leader (hlc); Apply uses max(Time, clock+1) for
	// commands that write, so no two effects of a group share a timestamp.
	Time hlc.Timestamp

	Write          *Write
	Own            *Own
	Ceiling        *Ceiling
	Horizon        *Horizon
	TimeMarker     *TimeMarker
	Collect        *Collect
	Drop           *Drop
	Digest         *Digest
	Mark           *Mark
	CloseTimestamp *CloseTimestamp
	Txn            *Txn
	Raise          *Raise

	Lease    *Lease
	EndLease *EndLease

	SetIndexes *SetIndexes
	BuildIndex *BuildIndex

	Move      *Move
	Audit     *Audit
	TrimAudit *TrimAudit
	Erase     *Erase
}

// Raise raises the group's cluster level, which determines how later commands are applied. It never lowers the level.
type Raise struct{ To placement.Level }

// Write changes one document, exactly once.
//
// A client that loses a response cannot tell whether its write was applied, so it retries under the same request ID,
// possibly at another leader. Several attempts may reach the log, in any order. Apply deduplicates them:
//  1. It rejects a write whose request ID is below the request horizon with api.CodeOutcomeExpired. The result of an
//     earlier attempt may have been deleted.
//  2. If a result is stored under the request ID, it returns that result, marked as a duplicate.
//  3. Otherwise it evaluates the write, and stores the result in the same batch as the effect.
//
// A rejection that depends on the document, such as a version conflict, is stored too. Otherwise a delayed attempt
// could succeed after the client has seen the failure. Transient rejections (a stale epoch, a lock, the memory
// budget) are not stored, so that a retry can succeed. Neither are those that every attempt gets again, such as that
// of a malformed write.
//
// Invariants:
//   - At most one attempt of a request has an effect.
//   - A stored result stays until the request horizon passes its ID, and the horizon never decreases.
//   - Results belong to the document's partition and move with it, so deduplication survives a partition move.
//
// Request extends this to a write that needs a transaction.
type Write struct {
	Partition  placement.PartitionID
	Epoch      placement.Epoch
	Collection placement.CollectionID
	// MaxBytes is the leader's limit for the resulting body. It is part of the command because Apply must not depend
	// on a replica's settings. 0 means the default of the cluster level.
	MaxBytes uint32
	Item     api.WriteItem // ID, operation, body, conditions, request ID
	// By identifies the user for the audit record. It is empty if the write is not audited, or is the cluster's own.
	By audit.By
	// Paths is Item.Paths from cluster level 4 on. The log carries only this field, so a proposer below that
	// level cannot write an entry that older builds reject.
	Paths string
	// Evaluated says that the leader has computed the item from the version with the timestamp Base, or from a
	// missing document if that is 0. If the document has changed since, the result is api.CodeTxnConflict, which is
	// not recorded under the request ID. From cluster level 4 on.
	Evaluated bool
	Base      hlc.Timestamp
}

// Own assigns partitions to the group, from an epoch on. It is the group's first command. A group owns nothing until
// it has applied one.
type Own struct {
	Epoch      placement.Epoch
	Partitions []placement.PartitionID
}

// Ceiling raises the replicated upper bound of the timestamps that the leader may close. See CloseTimestamp.
type Ceiling struct{ To hlc.Timestamp }

// CloseTimestamp raises the ceiling to To, for a read of specific partitions at a consistent snapshot.
//
// A read at a timestamp is repeatable only if no later write gets a timestamp at or below it. The leader guarantees
// that by closing the timestamp in memory, but the guarantee must also survive a leader change and a partition move.
// The state machine provides the replicated part, and package shardgroup the rest:
//  1. Before the leader closes a timestamp, it commits a ceiling at or above it, with this command or with Ceiling.
//  2. Apply checks that the group owns every partition at Epoch. Otherwise it rejects the command with
//     api.CodeStaleEpoch, because another group may be writing to the partition.
//  3. The leader assigns only higher timestamps, and waits until the writes with lower ones are applied.
//  4. A new leader assigns timestamps above the ceiling. The target of a move assigns them above the timestamp of
//     MoveFence, which the source's leader chooses above all that it has closed.
//
// Invariant: the ceiling never decreases, and is at or above the clock and every closed timestamp. Apply does not
// force writes above the ceiling; the leader does that through Command.Time.
//
// A transaction that has already prepared can still commit at or below a closed timestamp. A reader must therefore
// resolve the intents that it overlaps (Machine.Intents).
type CloseTimestamp struct {
	To         hlc.Timestamp
	Epoch      placement.Epoch
	Partitions []placement.PartitionID
}

// Horizon raises the request horizon and history horizons; it never lowers them. Request IDs below the request
// horizon are rejected as expired, and their results are deleted. Reads of a collection below its history horizon are
// rejected.
type Horizon struct {
	RequestIDs hlc.Timestamp
	History    []HistoryHorizon
}

// HistoryHorizon is the history horizon of one collection.
type HistoryHorizon struct {
	Collection placement.CollectionID
	At         hlc.Timestamp
}

// Collect garbage-collects versions of documents and of index entries.
//
// Finding garbage needs a scan, which is too slow for Apply, but all replicas must delete the same rows. So the work
// is divided:
//  1. The leader raises a collection's history horizon with Horizon. Apply limits it to the history leases, and reads
//     below it are rejected from then on.
//  2. The leader scans its replica (Machine.FindGarbage, Machine.FindEntryGarbage), and proposes the keys in Collect
//     commands, the oldest versions first.
//  3. Apply checks each key against the state before the entry, and deletes it only if it is garbage. So a stale or
//     repeated command is harmless.
//
// A version is garbage if its successor is at or below the horizon. A tombstone that is the newest version is garbage
// if it is at or below the horizon and no older version is left.
//
// Invariants:
//   - A read at or above the horizon returns the same documents before and after a Collect.
//   - The remaining versions of a document have no gap, because the leader applies one Collect before it proposes the
//     next.
//   - From cluster level 2 on, a version number is not reused after its tombstone is collected
//     (applier.collectedVersion).
type Collect struct {
	Keys [][]byte // storage keys of versions, without the group
}

// Drop removes a collection's documents, history and counts. Later writes to its ID are rejected.
type Drop struct {
	Collection   placement.CollectionID
	IgnoreLeases bool // remove the versions despite history leases, as for a key vault
}

// Digest carries the leader's digest at an earlier index. A replica that had
// another digest there halts.
type Digest struct {
	At    uint64
	Value uint64
}

// Mark starts a ConsistencyCheck. Each replica captures its rows as of the end of the entry, and checksums them in
// the background. The command changes only the digest, and makes its entry a checkpoint.
type Mark struct {
	ID [16]byte // random; identifies the check

	// State selects the rows that belong to no partition, and a search for unowned keys. From and To select the
	// partitions in [From, To).
	State    bool
	From, To placement.PartitionID

	// Bucket is 0 to compute only checksums. A value n also lists the rows of bucket n-1.
	Bucket uint32
	// RateKiB limits the KiB per second that each replica reads. 0 means the replica's default.
	RateKiB uint32
}

// Result is the result of one command. For a Write, Wire is complete except for the message of its Error, which the
// router builds from Code and Version.
type Result struct {
	Wire api.WriteResult
	// Detail gives the reason, for codes that have several.
	Detail string
	// Txn is the response to a Txn. It is nil if Wire.Error is set. The command then had no effect, and may be
	// retried later or at another group.
	Txn *txn.Response
	// Holder is the transaction whose lock blocked a Write (api.CodeLocked).
	Holder txn.ID
	// Clock is the group clock at a Drop, or at a SetIndexes with a bound. After a Drop, no change of the collection
	// is later.
	Clock hlc.Timestamp
}
