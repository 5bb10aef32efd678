package client

import (
	"context"
	"time"

	"github.com/impossibledb/idb/txn/session"
)

// Bounds of a transaction: what it reads and writes is kept here until its
// commit, which is one request.
const (
	MaxTxDocuments = session.MaxDocuments // that it writes
	MaxTxItems     = session.MaxItems     // reads, ranges and writes
	MaxTxBytes     = session.MaxBytes
	// DefaultTxTimeout is how long a transaction may last from Begin.
	DefaultTxTimeout = session.DefaultTimeout
)

// TxOption is a wish of a transaction.
type TxOption func(*txConfig)

type txConfig session.Options

func txOptions(opts []TxOption) session.Options {
	if len(opts) == 0 {
		return session.Options{}
	}
	var c txConfig
	for _, o := range opts {
		o(&c)
	}
	return session.Options(c)
}

// ReadOnly promises that nothing is written. Such a transaction takes no lock
// and aborts nobody. It is strict: what it read was all current at one moment
// between its beginning and its end. If that changes before the end it is run
// again by Transact; the third attempt reads where nothing can change.
func ReadOnly() TxOption { return func(c *txConfig) { c.ReadOnly = true } }

// TxAt reads as of a timestamp, as far back as collections keep history. It
// implies ReadOnly, and there is nothing that could conflict.
func TxAt(ts Timestamp) TxOption {
	return func(c *txConfig) { c.ReadOnly, c.At = true, ts }
}

// TxFrom reads as of a timestamp that another answer has told, and may write: the commit finds out
// whether what was read is still the newest.
func TxFrom(ts Timestamp) TxOption { return func(c *txConfig) { c.From = ts } }

// TxTimeout is how long the transaction may last: an idle one gives up what it
// has locked when it is over, and its commit is refused. The default is 30s.
func TxTimeout(d time.Duration) TxOption { return func(c *txConfig) { c.Timeout = d } }

// TxPriority makes the transaction older by so many seconds in the eyes of
// others that wait for the same documents; a negative one makes it younger.
func TxPriority(seconds int) TxOption { return func(c *txConfig) { c.Priority = seconds } }

// TxAsOldAs gives the transaction the age of another one. It then waits for what the other one still
// holds, where a younger one would step back. It is for transactions that follow each other.
//
// Deprecated: Only servers had a use for it.
func TxAsOldAs(other *Tx) TxOption { return func(c *txConfig) { c.Born = other.s.Born() } }

// TxCheckUnique makes a write return ErrDuplicate if another document holds one of its unique values, and
// the transaction then cannot commit. A value that an earlier write has released is free. Each write in a
// collection with unique values then sends a request, under the client's timeout. Without this option only
// the commit checks, so documents may exchange values.
func TxCheckUnique() TxOption { return func(c *txConfig) { c.CheckUnique = true } }

// Tx is a transaction. It reads at one timestamp and sees its own writes, which
// are kept here and sent with Commit: conditions of writes are looked at then.
// Everything takes effect at one instant if all that was read is still the
// newest, or not at all. It may be used by one goroutine at a time.
type Tx struct {
	db *DB
	s  *session.Tx

	views *viewRead // the latest one
}

// Begin starts a transaction that Commit or Rollback ends. Nobody is asked yet.
func (db *DB) Begin(opts ...TxOption) *Tx {
	return &Tx{db: db, s: session.Begin(db.backend(), txOptions(opts))}
}

// Transact runs fn in a transaction and commits it. On a conflict (or because a
// node's clock is far ahead) it is rolled back and fn runs again, after a pause, until ctx ends (or, if ctx has no
// deadline, the client's timeout): fn must not keep anything of an earlier run.
// Documents that were in conflicts lately are locked when fn reads them, as
// GetForUpdate does, so that transactions that want the same take turns.
// An error of fn rolls back and is returned; if what fn read was outdated, fn first
// runs again. ErrOutcomeUnknown is returned only if ctx ended while the commit was
// not decided.
func (db *DB) Transact(ctx context.Context, fn func(tx *Tx) error, opts ...TxOption) error {
	return session.Transact(ctx, db.backend(), txOptions(opts), func(s *session.Tx) error {
		tx := &Tx{db: db, s: s}
		if err := fn(tx); err != nil {
			return err
		}
		return tx.validateViews(ctx)
	})
}

// ID names the transaction, as errors and `idb txn list` show it.
func (tx *Tx) ID() RequestID { return tx.s.ID() }

// Timestamp is what the transaction reads at; 0 before its first read.
func (tx *Tx) Timestamp() Timestamp { return tx.s.Timestamp() }

// Collection is a collection in the transaction.
func (tx *Tx) Collection(name string) *TxCollection { return &TxCollection{tx: tx, name: name} }

// Size is how much the transaction has read and written, and how much it may:
// what would go past it is refused with ErrTooLarge, and the rest may still be
// committed.
func (tx *Tx) Size() (items, maxItems, bytes, maxBytes int) {
	items, bytes = tx.s.Size()
	return items, MaxTxItems, bytes, MaxTxBytes
}

// Written is how many documents the transaction writes or deletes.
func (tx *Tx) Written() (n int) { return tx.s.Written() }

// CommitResult is what a commit did.
type CommitResult struct {
	// Timestamp is the instant of everything written; 0 if nothing was.
	Timestamp Timestamp
	// Duplicate: an earlier attempt of this commit, whose answer was lost, did it.
	Duplicate bool
	Cost      Cost
}

// Commit ends the transaction. ErrTxConflict and ErrTxAborted say that nothing
// was done and that the work may be done again from its beginning; another
// conflict, that a write's condition did not hold. ErrOutcomeUnknown comes only
// when ctx ends while the outcome is not known: Commit may be called again then
// and goes on asking.
func (tx *Tx) Commit(ctx context.Context) (CommitResult, error) {
	if err := tx.validateViews(ctx); err != nil {
		tx.s.Rollback(ctx)
		return CommitResult{}, err
	}
	if _, err := tx.s.Commit(ctx); err != nil {
		return CommitResult{}, err
	}
	return tx.Result(), nil
}

// Result is what the commit did, also where Transact committed; zero before.
func (tx *Tx) Result() CommitResult {
	r := tx.s.Result()
	return CommitResult{Timestamp: Timestamp(r.Time), Duplicate: r.Duplicate, Cost: r.Cost}
}

// Rollback ends the transaction without an effect. After Commit it does nothing.
func (tx *Tx) Rollback(ctx context.Context) { tx.s.Rollback(ctx) }

// Unproved says that what was read is strictly serializable only if the transaction is committed,
// although nothing was written: the commit finds out whether it has changed meanwhile.
//
// Deprecated: Always commit a transaction whose reads must be strictly serializable.
func (tx *Tx) Unproved() bool { return tx.s.NeedsValidation() }

// StrictNow is a time at which reads of any collections see everything that was answered before the
// call, and all of it at one instant. The shard groups agree on it, which holds writers back for a moment.
// It is 0 if the servers are of the first release.
func (db *DB) StrictNow(ctx context.Context) (Timestamp, error) {
	return session.StrictNow(ctx, db.backend())
}

// LatestNow is a time at which reads of any collections see everything that was answered before the
// call. What is answered after it may be of an earlier time, so only a commit shows whether such reads
// are strict. It holds nobody back.
func (db *DB) LatestNow(ctx context.Context) (Timestamp, error) {
	return session.LatestNow(ctx, db.backend())
}
