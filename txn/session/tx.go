package session

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits of a transaction. Its read set and its writes must fit in one commit request.
const (
	MaxDocuments = 100_000        // that it writes
	MaxItems     = api.MaxTxItems // reads, ranges and writes
	MaxBytes     = 18 << 20       // unless the backend is a Large one
	maxOps       = 1000           // on one document; consecutive puts count once

	DefaultTimeout = 30 * time.Second
)

// Options configure a transaction. The zero value is a read-write transaction.
type Options struct {
	// ReadOnly rejects writes and takes no locks.
	ReadOnly bool
	// At reads at a timestamp in the past, where nothing conflicts. It implies ReadOnly.
	At hlc.Timestamp
	// From reads at a timestamp and permits writes. The commit validates the reads as usual.
	From hlc.Timestamp
	// Latest makes the first read wait for a timestamp after every acknowledged write. It is for callers that
	// cannot validate their reads when they give up, as Transact does.
	Latest bool
	// Timeout is how long the transaction may last. Zero means DefaultTimeout.
	Timeout time.Duration
	// Priority makes the transaction older by so many seconds. An older transaction gets a lock first.
	Priority int
	// Born is the age of an earlier transaction (Tx.Born), which this one inherits.
	Born hlc.Timestamp
	// ID is the transaction's ID, for Begin. Zero means a new one.
	ID api.RequestID
	// Attempt counts from 1 for a caller of Begin that retries by itself. Later attempts avoid conflicts better.
	Attempt uint32
	// Label identifies the transaction in its change events.
	Label string
	// CheckUnique reports a duplicate unique value at the write, which fails the transaction.
	CheckUnique bool
	// BlindInserts saves the read before an insert into a collection with unique values. If both the ID and a
	// value are taken, the commit may then report either.
	BlindInserts bool
	// Pin is the collection of an operation that takes several transactions.
	Pin Pin
}

// Tx is a transaction. It reads at one timestamp and sees its own writes, which it buffers until Commit.
// One goroutine at a time uses it. The documents that it returns are shared and must not be modified.
type Tx struct {
	backend  Backend
	opts     Options
	id       api.RequestID
	born     hlc.Timestamp
	attempt  uint32
	deadline time.Time
	latest   bool // readAt is after every write that was acknowledged before the transaction began
	autoLock bool // contended documents are locked before they are read

	mu       sync.Mutex
	done     bool
	inDoubt  bool          // the outcome of Commit is unknown; only Commit may follow
	failed   error         // not nil: the transaction cannot commit
	readAt   hlc.Timestamp // 0: not chosen yet
	hasRead  bool          // something was read at readAt
	snapshot bool          // readAt is a consistent snapshot, so the reads need no validation
	byClock  bool          // readAt is from the local clock, and may be before acknowledged writes
	narrow   bool          // a query's result is strictly serializable only if the commit validates it
	lockedAt time.Time     // when the first document was locked
	lockRead hlc.Timestamp // the earliest timestamp at which a lock has read; 0: none has

	collections orderedMap[*collection] // in order of first use
	coordinator *collection             // the first one written, which has the coordinator partition
	cursors     []*Cursor               // open ones
	writeCount  uint32                  // orders the change events
	paged       pagedQueries
	items       int
	documents   int // that count against MaxDocuments
	bytes       int

	request api.CommitRequest // as sent; it has no collections before
	result  api.CommitReply
}

// collection is what a transaction has read, written and locked in one collection.
type collection struct {
	name     string
	binding  Binding
	reads    orderedMap[*api.Document] // nil: the document did not exist
	ranges   []api.TxnRange
	searches []api.TxnSearch
	joined   int // how many searches the last join has left; see searches.go
	writes   orderedMap[*pendingDoc]
	claims   map[string]string // by unique value, the written document that holds it; see unique.go
	locked   []string          // an empty ID is the whole collection
	missing  bool              // a read found no collection
	found    bool              // it existed during the transaction, even if the read set has nothing of it
	// indexes serve the queries on writes, by path. changed lists the writes in order, once there is one.
	indexes map[string]*ownIndex
	changed []*pendingDoc

	// recreates says that a document was deleted and written again.
	recreates bool
	// unsettled has the documents that were read under a lock and not yet at the read timestamp, each with
	// the time up to which it is known to be unchanged. See lock.go.
	unsettled map[string]hlc.Timestamp
}

// Begin starts a transaction, which Commit or Rollback ends. It does no I/O.
func Begin(b Backend, o Options) *Tx {
	o.Timeout = cmp.Or(max(o.Timeout, 0), DefaultTimeout)
	o.ReadOnly = o.ReadOnly || o.At != 0
	tx := &Tx{backend: b, opts: o, id: o.ID, born: o.Born, attempt: max(o.Attempt, 1), readAt: max(o.At, o.From), deadline: time.Now().Add(o.Timeout)}
	if tx.id == (api.RequestID{}) {
		tx.id = b.NewRequestID()
	}
	if tx.born == 0 {
		tx.born = hlc.Timestamp(tx.id.Time).Add(-time.Duration(o.Priority) * time.Second)
	}
	return tx
}

// ID identifies the transaction in the cluster.
func (tx *Tx) ID() api.RequestID { return tx.id }

// Born is the transaction's age in a competition for locks.
func (tx *Tx) Born() hlc.Timestamp { return tx.born }

// Timestamp is the read timestamp. It is 0 before the first read.
func (tx *Tx) Timestamp() hlc.Timestamp {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.readAt
}

// Size returns how much of MaxItems and MaxBytes the transaction uses.
func (tx *Tx) Size() (items, bytes int) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.items, tx.bytes
}

// Written returns the number of documents that the transaction writes or deletes.
func (tx *Tx) Written() (n int) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for c := range tx.collections.values() {
		n += c.writes.len()
	}
	return n
}

// Fresh reports whether the transaction has read nothing, so that the cluster chooses the timestamp of its
// first query. A retry is not fresh if it begins by locking documents.
func (tx *Tx) Fresh() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for c := range tx.collections.values() {
		if c.reads.len() > 0 {
			return false
		}
	}
	return tx.readAt == 0
}

// NeedsValidation reports whether a query's result is strictly serializable only after a commit, even if
// nothing is written.
func (tx *Tx) NeedsValidation() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.narrow
}

// Create creates a collection if it is missing, so that queries in it see the transaction's own writes.
// The collection remains after a rollback.
func (tx *Tx) Create(ctx context.Context, name string) error {
	if tx.opts.Pin.holds(name) {
		return nil
	}
	b := Binding{Name: name, Creates: true, First: tx.id}
	if err := b.Bind(ctx, tx.backend); err != nil {
		return tx.backend.Error(Op{Name: "create collection", Collection: name}, nil, err)
	}
	return nil
}

func (tx *Tx) collectionLocked(name string) *collection {
	c, ok := tx.collections.get(name)
	if !ok {
		c = &collection{name: name, binding: Binding{Name: name, First: tx.id}}
		tx.collections.add(name, c)
	}
	return c
}

// op describes an operation on the collection, or on one of its documents.
func (c *collection) op(name, id string) Op { return Op{Name: name, Collection: c.name, ID: id} }

// activeLocked rejects an operation of a transaction that has ended or timed out.
func (tx *Tx) activeLocked(op Op) error {
	switch {
	case tx.done || tx.inDoubt:
		return tx.backend.Error(op, api.Refuse(api.CodeBadRequest, "%s: the transaction was already committed or rolled back", op), ErrDone)
	case time.Now().After(tx.deadline):
		return reject(tx.backend, api.CodeTxnAborted, op, "the transaction exceeded its timeout of %s (retry it, or raise TxTimeout)", tx.opts.Timeout)
	}
	return nil
}

func (tx *Tx) writableLocked(op Op) error {
	err := tx.activeLocked(op)
	if err == nil && tx.opts.ReadOnly {
		return reject(tx.backend, api.CodeBadRequest, op, "the transaction is read-only")
	}
	return err
}

// growLocked counts items and bytes against the limits. What it rejects is not part of the transaction.
func (tx *Tx) growLocked(op Op, items, bytes int) error {
	switch most := tx.maxBytes(); {
	case tx.items+items > MaxItems:
		return reject(tx.backend, api.CodeTooManyItems, op, "the transaction has reached the limit of %d documents and ranges (split it)", MaxItems)
	case tx.bytes+bytes > most:
		return reject(tx.backend, api.CodeFrameTooLarge, op, "the transaction would have %d bytes, and the limit is %d (split it)", tx.bytes+bytes, most)
	}
	tx.items += items
	tx.bytes += bytes
	return nil
}

// Large is a Backend whose commit need not fit into one frame.
type Large interface{ MaxTransactionBytes() int }

func (tx *Tx) maxBytes() int {
	if b, ok := tx.backend.(Large); ok {
		return b.MaxTransactionBytes()
	}
	return MaxBytes
}

// HasRead reports whether the transaction has read a collection whose name passes a test.
func (tx *Tx) HasRead(test func(name string) bool) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for c := range tx.collections.values() {
		if c.hasReads() && test(c.name) {
			return true
		}
	}
	return false
}
