package txn

import (
	"encoding/hex"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Bounds of one transaction.
const (
	// MaxItems is how many documents, ranges and unique values it may read and write. That is enough to read
	// and write 100,000 documents, and to change a unique value of each.
	MaxItems = api.MaxTxItems
	// MaxBytes is what it may write and name, in all its partitions together.
	MaxBytes = 64 << 20
	// OldMaxItems and oldMaxBytes apply below cluster level 4.
	OldMaxItems = 10_000
	oldMaxBytes = 18 << 20
	// MaxParticipants is how many partitions it may touch.
	MaxParticipants = 1 << 16
	// MaxOps is how many operations on one document it may hold.
	MaxOps = 1_000
)

// Limits returns MaxItems and MaxBytes at a cluster level.
func Limits(at placement.Level) (items, bytes int) {
	if at >= placement.Level4 {
		return MaxItems, MaxBytes
	}
	return OldMaxItems, oldMaxBytes
}

// ID names a transaction for ever. It is the request ID of its commit, so that
// a commit that is sent again takes part in the same transaction.
type ID api.RequestID

// String is short enough for a sentence and long enough to be one of a kind.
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

// Read is a document that was read: At is its version's timestamp, 0 if there
// was none.
type Read struct {
	Collection placement.CollectionID
	ID         string
	At         hlc.Timestamp
}

// Exists, as the At of a Read, requires a document in any version. It needs cluster level 4.
const Exists = hlc.Max

// Range is a part of a collection that was read at At: the documents whose IDs
// begin with Prefix and lie between From and To, both included; an empty From
// or To is no bound.
type Range struct {
	Collection placement.CollectionID
	Prefix     string
	From, To   string
	At         hlc.Timestamp

	// Index, if it is not 0: the range is not of IDs, but of the keys that documents of the
	// whole group have in this index, from From up to, and without, To. Traits are those of
	// the index's documents when it was searched.
	Index  placement.IndexID
	Traits uint8

	// Group, unless it is zero, extends a range of IDs to all partitions of the participant's shard group. It needs
	// cluster level 5.
	Group Share

	// Filter, unless it is empty, narrows a range of IDs to the documents that satisfy it before or after a write.
	// It has the language of a partial index of version 2, and needs cluster level 5.
	Filter string
}

// MaxFilterBytes bounds Range.Filter.
const MaxFilterBytes = 4 << 10

// Share identifies the partitions that one placement map gives to a shard group.
type Share struct {
	Epoch      placement.Epoch
	Partitions uint32 // how many
}

// IsGroupWide reports whether a range of IDs lies in all partitions of a shard group.
func (r Range) IsGroupWide() bool { return r.Group.Partitions != 0 }

// Contains says whether a document of the range's collection lies in it.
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

// Write is what is done to one document, one operation after the other.
// Together they make one version.
type Write struct {
	Collection placement.CollectionID
	ID         string
	MaxBytes   uint32 // largest body; 0: the default
	Ops        []Op
	// Lead is how far the creation timestamp precedes the commit timestamp, if the write creates the document.
	// It is below the Order.Inserts of its part, or 0.
	Lead uint32
}

// Order gives a transaction's inserts their positions in collections with insertion order. A position is a
// creation timestamp: the inserts get the last Inserts timestamps up to the commit timestamp. Every participant
// skips that many, so all positions lie above its clock, and above every snapshot that lacks the transaction.
type Order struct {
	Inserts uint32        // 0: there are none; otherwise it needs cluster level 4
	After   hlc.Timestamp // all positions are above it
}

// Part is what a transaction asks of one partition.
type Part struct {
	// By is who asked for it, where that is recorded (client/audit); empty: nobody needs to know.
	By     audit.By
	Label  string // api.CommitRequest.Label; from cluster level 4 on
	Order  Order  // the same in all parts
	Reads  []Read
	Ranges []Range
	Writes []Write
}

// State is what is known of a transaction at one place.
type State uint8

const (
	None      State = iota // no record; of an Ask: undecided
	Prepared               // a participant's yes; At is the prepare timestamp
	Refused                // a participant's no, for ever
	Done                   // a participant has resolved it
	Committed              // at home; At is the commit timestamp
	Aborted                // at home, for ever
	Expired                // older than what is remembered: it was not committed here, and will not be
	Staged                 // home has prepared, and all participants decide; At is home's prepare timestamp
)

var stateNames = [...]string{"undecided", "prepared", "refused", "done", "committed", "aborted", "expired", "staged"}

func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("state %d", uint8(s))
}

// Conflict is why a transaction was refused.
type Conflict struct {
	Code       api.Code
	Collection placement.CollectionID
	ID         string // of the document, or the prefix of a range
	Range      bool
	Version    uint64 // that the document has, where one is known
	Rival      ID     // who holds it; zero: nobody, it was changed
	Detail     string
}

// Answer is what a machine says to a command of a transaction.
type Answer struct {
	State State
	// At is the prepare timestamp of Prepared and Staged, the commit timestamp of
	// Committed.
	At hlc.Timestamp
	// Participants, of Staged: if all of them have prepared, it is committed.
	Participants []placement.PartitionID
	// Duplicate: the answer was given before.
	Duplicate bool
	// Conflict is why Refused or Aborted, if it is known here.
	Conflict *Conflict
	// Write is the answer to the request that the transaction carries out, as
	// package fsm keeps it; nil: there is none. Then State says what became of
	// this transaction, and Write of the request, by whichever transaction.
	Write []byte
}

// Decided says that the answer is a decision of home.
func (a Answer) Decided() bool {
	return a.State == Committed || a.State == Aborted || a.State == Expired
}
