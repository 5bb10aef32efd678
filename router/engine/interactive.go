package engine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

const (
	// InteractiveTimeout is how long an interactive transaction may last.
	InteractiveTimeout = time.Minute
	// maxInteractives is how many transactions a node holds, with those that have ended lately.
	maxInteractives = 10_000
	// outcomeRetention is how long a node remembers the outcome of a transaction.
	outcomeRetention = 5 * time.Minute
)

type interactiveState int

const (
	stateOpen interactiveState = iota
	stateCommitting
	stateCommitted
	stateAborted
)

// Interactive is the latest transaction of a client's session. A node holds it between requests, on whichever
// connection they arrive. BeginInteractive and ResumeInteractive acquire it for one request, until Release.
//
// The commit writes a session record beside the first document that was written. The ID of the record is the
// recovery token, with which another node finds out the outcome:
//
//	the record exists  ─► it says committed, or aborted
//	it does not        ─► that node writes one that says aborted, and a later commit fails on the record's guard
type Interactive struct {
	ID    OperationID
	Began time.Time

	memory    *memory.Pool
	strict    bool   // it reads a consistent snapshot, which needs no validation
	firstRead string // see BeginInteractive
	uncount   func() // ends its share of the user's quota

	// busy is a mutex for the fields below, whose holder may wait for other nodes. The simulator's clock
	// advances while a goroutine waits for a channel, and not while one waits for a sync.Mutex.
	busy      chan struct{}
	tx        *session.Tx // nil: it has ended
	views     txViews
	state     interactiveState
	record    string        // the ID of the session record; empty: nothing was written yet
	timestamp hlc.Timestamp // of the commit
	bytes     int64         // charged to memory
}

func (t *Interactive) lock()   { t.busy <- struct{}{} }
func (t *Interactive) unlock() { <-t.busy }

func (t *Interactive) tryLock() bool { return router.TrySend(t.busy) }

// IsIdle reports whether the transaction is open, and waits for its client's next statement.
func (t *Interactive) IsIdle() bool {
	if !t.tryLock() {
		return false
	}
	defer t.unlock()
	return t.state == stateOpen
}

// Tx returns the transaction, for reads. Writes go through BatchOptions.Tx.
func (t *Interactive) Tx() *session.Tx { return t.tx }

// RecoveryToken returns the argument for CommitInteractive. It is empty until the first write.
func (t *Interactive) RecoveryToken() string { return t.record }

// Release ends a request. The transaction is aborted if the request has failed, or if the node has no memory
// for it; the next request reports that.
func (t *Interactive) Release(ctx context.Context, failed bool) {
	defer t.unlock()
	if _, bytes := t.tx.Size(); failed || !t.resize(bytes) {
		t.end(context.WithoutCancel(ctx), stateAborted)
	}
}

// resize charges what the transaction holds, and reports whether that fits. The caller has acquired it.
func (t *Interactive) resize(bytes int) bool {
	more := int64(bytes) - t.bytes
	if more <= 0 {
		t.memory.Release(-more)
	} else if !t.memory.Try(more) {
		return false
	}
	t.bytes += more
	return true
}

// end notes the outcome, unless there is one, and frees what the transaction holds. The caller has acquired it.
func (t *Interactive) end(ctx context.Context, state interactiveState) {
	if t.tx != nil {
		t.tx.Rollback(ctx) // it has no effect after a commit
		t.state, t.tx, t.views = state, nil, txViews{}
		t.uncount()
	}
	t.resize(0)
}

// locateRecord puts the session record beside the first document that is written, or where a node finds it
// without a recovery token.
func (t *Interactive) locateRecord(ctx context.Context, s *Session, collection, id string) (err error) {
	if t.record != "" {
		return nil
	}
	if t.ID.NoToken && !mutant.On(mutant.CommitNeedsToken) {
		id = ""
	}
	if t.record, err = s.recordID(ctx, &t.ID, collection, id, "txn"); err != nil {
		return err
	}
	return s.awaitRecord(ctx, t.record, id == "")
}

// interactives are the transactions that a node holds.
type interactives struct {
	readers readerHistory

	mu sync.Mutex
	of map[string]*Interactive // guarded by mu; by OperationID.Key
}

func (ts *interactives) latest(key string) *Interactive {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.of[key]
}

// add makes a transaction the latest of its session, and returns the one before, or nil.
func (ts *interactives) add(t *Interactive) (*Interactive, error) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	old := ts.of[t.ID.Key]
	if old == nil && len(ts.of) >= maxInteractives { // session records have the outcome of those that have ended
		maps.DeleteFunc(ts.of, func(_ string, t *Interactive) bool {
			if !t.tryLock() {
				return false
			}
			defer t.unlock()
			return t.tx == nil
		})
	}
	switch {
	case old != nil && old.ID.Number > t.ID.Number:
		return nil, t.ID.tooOld(old.ID.Number)
	case old != nil && old.ID.Number == t.ID.Number:
		return nil, sessionError(mongoInProgress, "Given transaction number %d does not match any in-progress transactions that may be started; it has begun already", t.ID.Number)
	case old == nil && len(ts.of) >= maxInteractives:
		return nil, api.Refuse(api.CodeOverloaded, "this node holds too many transactions (commit or abort some)")
	case ts.of == nil:
		ts.of = map[string]*Interactive{}
	}
	ts.of[t.ID.Key] = t
	return old, nil
}

// acquire locks a transaction. It returns nil if this node does not know it.
func (ts *interactives) acquire(id OperationID) (*Interactive, error) {
	t := ts.latest(id.Key)
	switch {
	case t == nil || t.ID.Number < id.Number:
		return nil, nil
	case t.ID.Number > id.Number:
		return nil, id.tooOld(t.ID.Number)
	}
	t.lock()
	return t, nil
}

func (id *OperationID) aborted() error {
	return api.Refuse(api.CodeTxnAborted, "Given transaction number %d does not match any in-progress transactions.", id.Number)
}

// BeginInteractive begins and acquires a session's next transaction, and aborts the one before. firstRead
// describes the first request without its values, and is empty if that is a write. label is session.Options.Label.
func (s *Session) BeginInteractive(ctx context.Context, id OperationID, firstRead string, label []byte) (*Interactive, error) {
	ts := &s.e.interactives
	id.Session = slices.Clone(id.Session)
	t := &Interactive{ID: id, firstRead: firstRead, memory: s.e.Memory.Transactions, busy: make(chan struct{}, 1)}
	t.views = txViews{s: s, before: s.e.Opts.Placement.View()}
	reads, byClock := firstRead != "", mutant.On(mutant.SnapshotByClock)
	t.strict = reads && (ts.readers.mayOnlyRead(firstRead) || byClock)
	options := session.Options{Timeout: InteractiveTimeout, CheckUnique: true, Label: string(label)}
	// Writes read too: their results say what matched.
	if !byClock && (reads || !mutant.On(mutant.FirstWriteByClock)) {
		var err error
		if options.From, err = s.ReadTimestamp(ctx, t.strict); err != nil {
			return nil, err
		}
	}
	uncount, e := s.e.Auth.AdmitTransaction(s.caller)
	if e != nil {
		return nil, e
	}
	t.Began, t.tx, t.uncount = time.Now(), s.Begin(options), uncount
	t.lock()
	old, err := ts.add(t)
	if err != nil {
		uncount()
		return nil, err
	}
	if old != nil {
		old.lock()
		old.end(ctx, stateAborted)
		old.unlock()
	}
	return t, nil
}

// ResumeInteractive acquires an open transaction.
func (s *Session) ResumeInteractive(id OperationID) (*Interactive, error) {
	t, err := s.e.interactives.acquire(id)
	switch {
	case err != nil:
		return nil, err
	case t == nil:
		return nil, id.aborted()
	case t.state == stateOpen:
		return t, nil
	}
	defer t.unlock()
	if t.state == stateAborted {
		return nil, id.aborted()
	}
	return nil, sessionError(mongoCommitted, "Transaction %d has been committed.", id.Number)
}

// CommitInteractive commits a transaction, and returns the timestamp of its writes, or 0. After
// api.CodeOutcomeUnknown it may be called again, with the recovery token also on another node. After any other
// error the transaction has no effect.
func (s *Session) CommitInteractive(ctx context.Context, id OperationID, token string) (hlc.Timestamp, error) {
	t, err := s.e.interactives.acquire(id)
	if err != nil {
		return 0, err
	}
	if t == nil {
		return s.recoverOutcome(ctx, id, token)
	}
	defer t.unlock()
	if t.state == stateOpen && t.firstRead != "" {
		s.e.interactives.readers.record(t.firstRead, t.record != "")
	}
	switch {
	case t.state == stateAborted:
		return 0, id.aborted()
	case t.state == stateCommitted, t.record == "" && t.strict:
		t.end(ctx, stateCommitted)
		return t.timestamp, nil
	case t.state == stateOpen && t.record != "" && !mutant.On(mutant.EndUnrecorded):
		if err := outcomeRecord(t.record, id, true).write(ctx, t.tx, id.guard(0), s.e.Opts.Clock.Now()); err != nil {
			t.end(ctx, stateAborted)
			return 0, err
		}
	}
	if t.state == stateOpen {
		if err := t.views.validate(ctx); err != nil {
			t.end(ctx, stateAborted)
			return 0, err
		}
	}
	t.state = stateCommitting
	written := t.tx.Written()
	reply, err := t.tx.Commit(context.WithoutCancel(ctx)) // a client that disconnects may ask again
	switch code := router.CodeOf(err); {
	case err == nil:
		if written > 1 { // more than the record
			t.timestamp = hlc.Timestamp(reply.Time)
		}
		s.e.records.committed(t.record, reply)
		t.end(ctx, stateCommitted)
	case code == api.CodeUpdateFailed: // the guard: another node has recorded an abort
		err = id.aborted()
		fallthrough
	case !code.Unknown():
		t.end(ctx, stateAborted)
	}
	return t.timestamp, err
}

// outcomeRecord is the session record of a transaction.
func outcomeRecord(record string, id OperationID, committed bool) *sessionRecord {
	outcome, _ := doc.Form2.Marshal(doc.Ordered{{Name: "i", Value: 0}, {Name: "committed", Value: committed}}) // a number and a bool
	return &sessionRecord{id: record, guard: id.guard(0), number: id.Number, results: []doc.Raw{outcome}}
}

// recoverOutcome finds out whether another node has committed a transaction. If not, it never will.
func (s *Session) recoverOutcome(ctx context.Context, id OperationID, token string) (at hlc.Timestamp, err error) {
	if token == "" && id.NoToken {
		if token, err = s.recordID(ctx, &id, "", "", "txn"); err != nil {
			return 0, api.Refuse(api.CodeOutcomeUnknown, "the outcome of the commit is not known yet: %v", err)
		}
	}
	if prefix, rest, _ := strings.Cut(token, "/"); prefix == "" || rest != id.Key+"/txn" {
		return 0, id.aborted()
	}
	err = s.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		stored, err := readRecord(ctx, tx, token)
		switch {
		case err != nil:
			return err
		case stored.number > id.Number:
			return id.tooOld(stored.number)
		case stored.number == id.Number && len(stored.results) > 0:
			outcome, _ := doc.Field(stored.results[0], "committed")
			if committed, _ := outcome.Bool(); committed {
				at = stored.updated
			}
			return errRollback
		case mutant.On(mutant.CommitLeftOpen):
			return nil
		}
		return outcomeRecord(token, id, false).write(ctx, tx, 0, s.e.Opts.Clock.Now())
	})
	switch {
	case clientMayRetry(err) || router.CodeOf(err) == api.CodeTxnAborted:
		return 0, api.Refuse(api.CodeOutcomeUnknown, "the outcome of the commit is not known yet: %v", err)
	case err != nil && !errors.Is(err, errRollback):
		return 0, err
	case at == 0:
		return 0, id.aborted()
	}
	return at, nil
}

// EndSession aborts the open transaction of a client's session, if there is one.
func (s *Session) EndSession(ctx context.Context, key string) {
	if t := s.e.interactives.latest(key); t != nil {
		t.lock()
		defer t.unlock()
		if t.state == stateOpen {
			t.end(ctx, stateAborted)
		}
	}
}

// Interactives returns the transactions of all users on this node, with those that have ended lately.
func (r *Engine) Interactives() []*Interactive { return r.interactives.all() }

func (ts *interactives) all() []*Interactive {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.Collect(maps.Values(ts.of))
}

// ExpireInteractives aborts the transactions that have exceeded InteractiveTimeout, and forgets old outcomes.
func (r *Engine) ExpireInteractives(ctx context.Context, now time.Time) {
	ts := &r.interactives
	for _, t := range ts.all() {
		age := now.Sub(t.Began)
		if age <= InteractiveTimeout || !t.tryLock() {
			continue
		}
		if t.state != stateCommitting {
			t.end(ctx, stateAborted)
		}
		if age > InteractiveTimeout+outcomeRetention {
			t.resize(0)
			ts.mu.Lock()
			if ts.of[t.ID.Key] == t {
				delete(ts.of, t.ID.Key)
			}
			ts.mu.Unlock()
		}
		t.unlock()
	}
}

// ReadTimestamp returns a timestamp at which reads see every write that was acknowledged before the call. If
// strict, it is a consistent snapshot, which delays writers for a moment. Otherwise reads at it need validation.
func (s *Session) ReadTimestamp(ctx context.Context, strict bool) (hlc.Timestamp, error) {
	if strict {
		return session.StrictNow(ctx, &backend{s: s})
	}
	return session.LatestNow(ctx, &backend{s: s})
}
