package mongo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// A transaction of a MongoDB client is one of package client, which its node holds between the
// commands. The commit leaves a session record beside the first document that was written. Every
// answer within the transaction has a recovery token with that record's ID, so another node can find
// out what became of the commit:
//
//	the record is there   ─► it says committed, or aborted
//	there is none         ─► the node writes one that says aborted, and the commit fails if it
//	                         comes later: it does not replace a record of its own number

const (
	// transactionLifetime is how long a transaction may take, as long as MongoDB's.
	transactionLifetime = time.Minute
	// maxTransactions is how many transactions a node holds, with those that have ended lately.
	maxTransactions = 10_000
	// endedKept is how long a node knows by heart what became of a transaction.
	endedKept = 5 * time.Minute
)

// transactionState is what became of a transaction.
type transactionState int

const (
	txnOpen transactionState = iota
	txnCommitting
	txnCommitted
	txnAborted
)

// transaction is the latest one of a session.
type transaction struct {
	number  int64
	began   time.Time
	user    string
	session doc.Raw // its ID, as the driver gave it
	strict  bool    // what it reads is of one instant, and needs no proof
	// overtaken: it has only read, and something of it has changed before the commit. The session's next one is strict.
	overtaken atomic.Bool

	mu      turn       // one command at a time uses what follows
	tx      *client.Tx // nil: it has ended
	state   transactionState
	record  string // the ID of the session record; empty: nothing was written yet
	sources []*txnFound
	bytes   int64 // that tx holds; guarded by transactions.mu
}

// turn is a mutex whose holder may wait for other nodes. The simulator's clock goes on while a goroutine
// waits for a turn, and stands still while one waits for a sync.Mutex.
type turn chan struct{}

func newTurn() turn    { return make(turn, 1) }
func (t turn) Lock()   { t <- struct{}{} }
func (t turn) Unlock() { <-t }

func (t turn) TryLock() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

// transactions are those that this node holds, by session.
type transactions struct {
	room int64 // bytes of all

	mu    sync.Mutex
	of    map[string]*transaction // guarded by mu
	bytes int64                   // guarded by mu
}

// begin makes a session's next transaction. One before it that is open is rolled back.
func (ts *transactions) begin(ctx context.Context, db *client.DB, c *call, reads bool) (*transaction, error) {
	opts := []client.TxOption{client.TxTimeout(transactionLifetime)}
	key, number := c.session.key, c.session.number
	ts.mu.Lock()
	last := ts.of[key]
	ts.mu.Unlock()
	byClock := mutant.On(mutant.SnapshotByClock)
	strict := reads && (last != nil && last.overtaken.Load() || byClock)
	// Writes read too: their responses say what matched.
	if !byClock && (reads || !mutant.On(mutant.FirstWriteByClock)) {
		now := db.LatestNow
		if strict {
			now = db.StrictNow
		}
		at, err := now(ctx)
		if err != nil {
			return nil, err
		}
		opts = append(opts, client.TxFrom(at))
	}
	ts.mu.Lock()
	old := ts.of[key]
	switch {
	case old != nil && old.number > number:
		ts.mu.Unlock()
		return nil, refuse(codeTransactionTooOld, "Cannot start transaction %d on session because a newer transaction %d has already started", number, old.number)
	case old != nil && old.number == number:
		ts.mu.Unlock()
		return nil, refuse(codeConflictingOperation, "Given transaction number %d does not match any in-progress transactions that may be started; it has begun already", number)
	case old == nil && ts.fullLocked() || ts.bytes > ts.room:
		ts.mu.Unlock()
		return nil, &Error{Code: codeOverloaded, Text: "this node holds too many transactions (commit or abort some)", Labels: []string{labelTransient}}
	}
	t := &transaction{number: number, began: time.Now(), user: c.conn.who.User, session: slices.Clone(fieldOf(c.get("lsid"), "id")), strict: strict, mu: newTurn(), tx: db.Begin(opts...)}
	ts.of[key] = t
	ts.mu.Unlock()
	if old != nil {
		old.mu.Lock()
		ts.end(ctx, old, txnAborted)
		old.mu.Unlock()
	}
	return t, nil
}

// fullLocked says that there is no room for another session. Transactions that have ended make room:
// their session records tell what became of them.
func (ts *transactions) fullLocked() bool {
	if len(ts.of) < maxTransactions {
		return false
	}
	for key, t := range ts.of {
		if !t.mu.TryLock() {
			continue // it is in use
		}
		if t.tx == nil {
			ts.forgetLocked(key, t)
		}
		t.mu.Unlock()
	}
	return len(ts.of) >= maxTransactions
}

// forgetLocked forgets a transaction that no command uses.
func (ts *transactions) forgetLocked(key string, t *transaction) {
	if ts.of[key] == t {
		delete(ts.of, key)
	}
	ts.bytes, t.bytes = ts.bytes-t.bytes, 0
}

// find gives a session's transaction; nil: this node does not know it.
func (ts *transactions) find(key string, number int64) (*transaction, error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t := ts.of[key]
	if t != nil && t.number > number {
		return nil, refuse(codeTransactionTooOld, "Transaction %d is older than the session's latest, %d", number, t.number)
	}
	if t != nil && t.number < number {
		t = nil
	}
	return t, nil
}

// grow notes how much a transaction holds. fits: there is room for it.
func (ts *transactions) grow(t *transaction, bytes int) (fits bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	more := int64(bytes) - t.bytes
	ts.bytes += more
	t.bytes = int64(bytes)
	return more <= 0 || ts.bytes <= ts.room
}

// end notes what became of a transaction, and lets go of what it holds. Its mutex is held.
func (ts *transactions) end(ctx context.Context, t *transaction, state transactionState) {
	t.closeSources()
	if t.tx != nil && state == txnAborted {
		t.tx.Rollback(ctx)
	}
	if t.tx != nil {
		t.state, t.tx = state, nil
	}
	ts.grow(t, 0)
}

// expire rolls back what has taken too long, and forgets what has ended.
func (ts *transactions) expire(ctx context.Context, now time.Time) {
	ts.mu.Lock()
	late := map[string]*transaction{}
	for key, t := range ts.of {
		if now.Sub(t.began) > transactionLifetime {
			late[key] = t
		}
	}
	ts.mu.Unlock()
	for key, t := range late {
		if !t.mu.TryLock() {
			continue // it is in use, and may grow
		}
		if t.state != txnCommitting {
			ts.end(ctx, t, txnAborted)
		}
		if now.Sub(t.began) > transactionLifetime+endedKept {
			ts.mu.Lock()
			ts.forgetLocked(key, t)
			ts.mu.Unlock()
		}
		t.mu.Unlock()
	}
}

// drop rolls back the transaction of a session that ends.
func (ts *transactions) drop(ctx context.Context, key string) {
	ts.mu.Lock()
	t := ts.of[key]
	ts.mu.Unlock()
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state == txnOpen {
		ts.end(ctx, t, txnAborted)
	}
}

// len is how many transactions are held, with those that have ended lately.
func (ts *transactions) len() int {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return len(ts.of)
}

// list has the sessions with a transaction as $listSessions does.
func (ts *transactions) list(user string) (out []any) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.of {
		if t.user == user {
			out = append(out, doc.Ordered{{Name: doc.FieldID, Value: doc.Ordered{{Name: "id", Value: t.session}}}, {Name: "lastUse", Value: t.began}})
		}
	}
	return out
}

// places has the commit leave its record beside the first document that is written.
func (t *transaction) places(ctx context.Context, c *call, collection, id string) error {
	if t.record != "" {
		return nil
	}
	place, err := c.s.records.place(ctx, c.session.key, collection, id)
	if err == nil {
		t.record = fmt.Sprintf("%s/%s/txn", place, c.session.key)
	}
	return err
}

// closeSources ends the queries that cursors have not used up: the commit depends on what was read.
func (t *transaction) closeSources() {
	for _, s := range t.sources {
		s.lose()
	}
	t.sources = nil
}

// inTransaction are the commands that a transaction may have.
var inTransaction = map[string]bool{
	"aggregate": true, "bulkWrite": true, "create": true, "createIndexes": true, "delete": true, "distinct": true, "find": true,
	"findAndModify": true, "findandmodify": true, "getMore": true, "insert": true, "killCursors": true, "update": true,
	"commitTransaction": true, "abortTransaction": true,
}

func noTransaction(number int64) error {
	return &Error{Code: codeNoTransaction, Text: fmt.Sprintf("Given transaction number %d does not match any in-progress transactions.", number), Labels: []string{labelTransient}}
}

// join has the command run in its transaction, and gives what ends that. Errors end the transaction.
func (c *call) join(ctx context.Context, name string, reads bool) (leave func(error), err error) {
	leave = func(error) {}
	if !c.has("autocommit") || name == "commitTransaction" || name == "abortTransaction" {
		return leave, nil
	}
	if !inTransaction[name] {
		return leave, refuse(codeNotInTransaction, "Cannot run '%s' in a multi-document transaction.", name)
	}
	if c.has("writeConcern") {
		return leave, refuse(codeInvalidOptions, "writeConcern is not allowed within a multi-statement transaction")
	}
	db, err := c.connect(ctx)
	if err != nil {
		return leave, err
	}
	var t *transaction
	if c.flag("startTransaction") {
		t, err = c.s.transactions.begin(ctx, db, c, reads)
	} else if c.has("readConcern") {
		err = refuse(codeInvalidOptions, "Only the first command in a transaction may specify a readConcern")
	} else {
		t, err = c.s.transactions.find(c.session.key, c.session.number)
	}
	if err != nil {
		return leave, err
	}
	if t == nil {
		return leave, noTransaction(c.session.number)
	}
	t.mu.Lock()
	switch t.state {
	case txnCommitting, txnCommitted:
		t.mu.Unlock()
		return leave, refuse(codeTransactionCommitted, "Transaction %d has been committed.", t.number)
	case txnAborted:
		t.mu.Unlock()
		return leave, noTransaction(t.number)
	}
	c.session.txn = t
	return func(failed error) {
		if failed != nil || c.session.failed {
			c.s.transactions.end(context.WithoutCancel(ctx), t, txnAborted)
		} else if t.tx != nil {
			if _, _, bytes, _ := t.tx.Size(); !c.s.transactions.grow(t, bytes) {
				c.s.transactions.end(context.WithoutCancel(ctx), t, txnAborted) // the next command learns it
			}
		}
		t.mu.Unlock()
	}, nil
}

// token writes the recovery token, which drivers send with the commit.
func (c *call) token(r *reply) {
	if t := c.session.txn; t != nil {
		r.document("recoveryToken")
		if t.record != "" {
			r.string("record", t.record)
		}
		r.end()
	}
}

func init() {
	register("commitTransaction", command{writes: true, admin: true, fields: shapes{"commitTransaction": anything, "recoveryToken": object}, run: runCommit})
	register("abortTransaction", command{writes: true, admin: true, fields: shapes{"abortTransaction": anything, "recoveryToken": object}, run: runAbort})
}

func (c *call) checkEnds() error {
	if !c.has("autocommit") || c.has("startTransaction") {
		return refuse(codeInvalidOptions, "%s must be run within a transaction", c.list[0].name)
	}
	return nil
}

func runCommit(ctx context.Context, c *call, _ *reply) error {
	if err := c.checkEnds(); err != nil {
		return err
	}
	t, err := c.s.transactions.find(c.session.key, c.session.number)
	if err != nil {
		return err
	}
	if t == nil {
		return c.recoverCommit(ctx)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch t.state {
	case txnCommitted:
		return nil
	case txnAborted:
		return noTransaction(t.number)
	}
	if t.state == txnOpen && t.record == "" && t.strict {
		// It has read one snapshot, which needs no proof.
		c.s.transactions.end(ctx, t, txnAborted)
		t.state = txnCommitted
		return nil
	}
	if t.state == txnOpen {
		t.closeSources()
		if t.record != "" && !mutant.On(mutant.EndUnrecorded) {
			r := endOf(t.number, true)
			if err := r.write(t.tx, t.record, false, time.Now()); err != nil {
				c.s.transactions.end(ctx, t, txnAborted)
				return err
			}
		}
	}
	t.state = txnCommitting
	_, err = t.tx.Commit(context.WithoutCancel(ctx)) // a client that leaves may ask again
	t.overtaken.Store(err != nil && t.record == "")
	switch {
	case err == nil:
		c.s.transactions.end(ctx, t, txnCommitted)
		return nil
	case errors.Is(err, client.ErrOutcomeUnknown):
		return err // the driver asks again
	}
	c.s.transactions.end(ctx, t, txnAborted)
	if errors.Is(err, client.ErrUpdateFailed) { // another node was asked to recover it
		return noTransaction(t.number)
	}
	if e := *wordOf(err); e.isPassing() { // nothing was done
		e.Labels = []string{labelTransient}
		return &e
	}
	return c.duplicatedIn(ctx, err)
}

// inDoubt is the error of a question that has found out nothing, so that the driver asks again.
func inDoubt(err error) error {
	if !wordOf(err).isPassing() {
		return err
	}
	return &client.Error{Code: api.CodeOutcomeUnknown, Message: "what became of the commit is not known yet: " + err.Error()}
}

// endOf is the record of a transaction's end.
func endOf(number int64, committed bool) record {
	end, _ := doc.Form2.Marshal(doc.Ordered{{Name: "i", Value: 0}, {Name: "committed", Value: committed}}) // a number and a bool
	return record{guard: number<<statementBits + 1, txn: number, done: []doc.Raw{end}}
}

// recoverCommit finds out what became of a commit that another node may have begun. If nothing did,
// nothing will.
func (c *call) recoverCommit(ctx context.Context) error {
	token, _ := doc.Field(c.get("recoveryToken"), "record")
	id, _ := token.Str()
	if !ofSession(id, c.session.key) {
		return noTransaction(c.session.number)
	}
	db, err := c.connect(ctx)
	if err != nil {
		return inDoubt(err)
	}
	committed := false
	err = db.Transact(ctx, func(tx *client.Tx) error {
		was, err := readRecord(ctx, tx, id)
		if err != nil {
			return err
		}
		if was.txn > c.session.number {
			return refuse(codeTransactionTooOld, "Transaction %d is older than the session's latest, %d", c.session.number, was.txn)
		}
		if was.txn == c.session.number && len(was.done) > 0 {
			yes, _ := doc.Field(was.done[0], "committed")
			committed = truth(yes)
			return errKnown
		}
		if mutant.On(mutant.CommitLeftOpen) {
			return nil
		}
		r := endOf(c.session.number, false)
		return r.write(tx, id, true, db.Now().Time())
	})
	if err != nil && !errors.Is(err, errKnown) {
		return inDoubt(err)
	}
	if committed {
		return nil
	}
	return noTransaction(c.session.number)
}

func runAbort(ctx context.Context, c *call, _ *reply) error {
	if err := c.checkEnds(); err != nil {
		return err
	}
	t, err := c.s.transactions.find(c.session.key, c.session.number)
	if err != nil {
		return err
	}
	if t == nil {
		return noTransaction(c.session.number)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch t.state {
	case txnCommitting, txnCommitted:
		return refuse(codeTransactionCommitted, "Transaction %d has been committed.", t.number)
	case txnAborted:
		return noTransaction(t.number)
	}
	c.s.transactions.end(ctx, t, txnAborted)
	return nil
}
