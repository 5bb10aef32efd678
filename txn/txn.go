package txn

import (
	"encoding/hex"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits of one transaction.
const (
	// MaxItems is how many documents, ranges and unique values it may read and write. That is enough to read
	// and write 100,000 documents, and to change a unique value of each.
	MaxItems = api.MaxTxItems
	// MaxBytes limits its keys and written documents, summed over all partitions.
	MaxBytes = 64 << 20
	// OldMaxItems and oldMaxBytes apply below cluster level 4.
	OldMaxItems = 10_000
	oldMaxBytes = 18 << 20
	// MaxParticipants is how many partitions it may touch.
	MaxParticipants = 1 << 16
	// MaxOps is how many operations it may apply to one document.
	MaxOps = 1_000
)

// Limits returns MaxItems and MaxBytes at a cluster level.
func Limits(at placement.Level) (items, bytes int) {
	if at >= placement.Level4 {
		return MaxItems, MaxBytes
	}
	return OldMaxItems, oldMaxBytes
}

// ID identifies a transaction. It is the request ID of the commit, so a retried commit takes part in the same
// transaction.
type ID api.RequestID

// String returns a short form for messages, which is unique in practice.
func (id ID) String() string {
	return fmt.Sprintf("%x-%s", id.Time, hex.EncodeToString(id.Random[:6]))
}

// Less orders IDs by time, then by their random part.
func (id ID) Less(o ID) bool {
	if id.Time != o.Time {
		return id.Time < o.Time
	}
	return string(id.Random[:]) < string(o.Random[:])
}

// Read is a document in the read set. At is the timestamp of the version that was read, or 0 if there was none.
type Read struct {
	Collection placement.CollectionID
	ID         string
	At         hlc.Timestamp
}

// Exists, as the At of a Read, requires a document in any version. It needs cluster level 4.
const Exists = hlc.Max

// Range is a part of a collection that was read at At: the documents whose IDs begin with Prefix and lie between From
// and To, inclusive. An empty From or To is unbounded.
type Range struct {
	Collection placement.CollectionID
	Prefix     string
	From, To   string
	At         hlc.Timestamp

	// Index, unless it is 0, makes this a range of the keys in [From, To) that the whole group's documents have in
	// this index. Traits are the index's traits at the time of the scan.
	Index  placement.IndexID
	Traits uint8

	// Group, unless it is zero, extends a range of IDs to all partitions of the participant's shard group. It needs
	// cluster level 5.
	Group GroupPartitions

	// Filter, unless it is empty, narrows a range of IDs to the documents that satisfy it before or after a write.
	// It has the language of a partial index of version 2, and needs cluster level 5.
	Filter string
}

// MaxFilterBytes bounds Range.Filter.
const MaxFilterBytes = 4 << 10

// GroupPartitions identifies the partitions that one placement map assigns to a shard group.
type GroupPartitions struct {
	Epoch      placement.Epoch
	Partitions uint32 // their number
}

// IsGroupWide reports whether a range of IDs lies in all partitions of a shard group.
func (r Range) IsGroupWide() bool { return r.Group.Partitions != 0 }

// Contains reports whether a document of the range's collection lies in the range.
func (r *Range) Contains(id string) bool {
	return r.Index == 0 && len(id) >= len(r.Prefix) && id[:len(r.Prefix)] == r.Prefix && id >= r.From && (r.To == "" || id <= r.To)
}

// Op is one operation on a document.
type Op struct {
	Op        api.WriteOp // not OpRestore
	Cond      uint8
	IfVersion uint64
	Body      []byte

	// As in api.WriteItem, of the last operation on a document; from cluster level 4 on.
	RestoreVersion, RestoreCreatedAt uint64
	// As in api.WriteItem; from cluster level 4 on.
	Paths string
	Order uint32
	// Event marks the insert of a stream's next event, which gets the commit timestamp (api.StampEvent); from
	// cluster level 4 on.
	Event bool
}

// Write is the sequence of operations on one document. Together they produce one version.
type Write struct {
	Collection placement.CollectionID
	ID         string
	MaxBytes   uint32 // largest body; 0: the default
	Ops        []Op
	// CreatedOffset is how far the creation timestamp precedes the commit timestamp, if the write creates the
	// document. It is below the Order.Inserts of its part, or 0.
	CreatedOffset uint32
}

// Order gives a transaction's inserts their positions in collections with insertion order. A position is a
// creation timestamp: the inserts get the last Inserts timestamps up to the commit timestamp. Every participant
// skips that many, so all positions lie above its clock, and above every snapshot that lacks the transaction.
type Order struct {
	Inserts uint32        // 0: there are none; otherwise it needs cluster level 4
	After   hlc.Timestamp // all positions are above it
}

// Part is the reads and writes of a transaction in one partition.
type Part struct {
	// By is the principal for the audit log. It is empty if the transaction is not audited.
	By     audit.By
	Label  string // api.CommitRequest.Label; from cluster level 4 on
	Order  Order  // the same in all parts
	Reads  []Read
	Ranges []Range
	Writes []Write
}

// State is the state of a transaction as one partition knows it.
type State uint8

const (
	None      State = iota // no record; in response to PushTimestamp: undecided
	Prepared               // the participant voted yes; At is the prepare timestamp
	VotedNo                // the participant voted no, which is final
	Done                   // the participant has resolved its intents
	Committed              // at the coordinator partition; At is the commit timestamp
	Aborted                // at the coordinator partition; final
	Expired                // older than the retained records: it did not commit here, and cannot
	Staged                 // the coordinator partition prepared at At; the participants' votes decide
)

var stateNames = [...]string{"undecided", "prepared", "refused", "done", "committed", "aborted", "expired", "staged"}

func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("state %d", uint8(s))
}

// Conflict is the reason for a no vote.
type Conflict struct {
	Code       api.Code
	Collection placement.CollectionID
	ID         string // of the document, or the prefix of a range
	Range      bool
	Version    uint64 // the document's current version, if known
	Holder     ID     // the transaction that holds the lock; zero if the document changed
	Detail     string
}

// Response is a state machine's result for a command of a transaction.
type Response struct {
	State State
	// At is the prepare timestamp of Prepared and Staged, the commit timestamp of
	// Committed.
	At hlc.Timestamp
	// Participants is set for Staged. The transaction is committed if all of them have prepared.
	Participants []placement.PartitionID
	// Duplicate reports that an earlier command got the same response.
	Duplicate bool
	// Conflict is the reason for VotedNo or Aborted, if this partition knows it.
	Conflict *Conflict
	// Write is the stored result of the request that the transaction executes, in the encoding of package fsm, or
	// nil. State is the outcome of this transaction, while Write is that of the request, which another transaction
	// may have executed.
	Write []byte
}

// Decided reports whether the response is a final decision of the coordinator partition.
func (a Response) Decided() bool {
	return a.State == Committed || a.State == Aborted || a.State == Expired
}
