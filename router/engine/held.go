package engine

import (
	"cmp"
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/session"
)

// Limits of the transactions that a node holds for session messages.
const (
	maxHeldPerSession = 1000
	maxHeldPerNode    = 10_000
	maxHeldBytes      = 64 << 20 // of one: its requests, and the documents that it has read by ID
	maxHeldTime       = 5 * time.Minute
	maxHeldIdle       = 30 * time.Second
)

// heldSet has the held transactions of a session.
type heldSet struct {
	mu     sync.Mutex
	byID   map[api.RequestID]*heldTx // guarded by mu
	closed bool                      // guarded by mu
}

// heldTx is a transaction that stays open between the requests of a connection.
type heldTx struct {
	s        *Session
	tx       *session.Tx
	idle     time.Duration
	deadline time.Time
	expiry   *time.Timer // runs between requests
	uncount  func()      // ends its share of the user's quota

	turn  chan struct{} // full while a request uses the transaction; guards the fields below
	ended bool
	bytes int64
	views txViews
	token []byte // nil: nothing was written
}

// transactionID derives the cluster's ID of a transaction from the client's secret and its user. The ID
// appears in other clients' errors, but does not let them use the transaction or abort it.
func (s *Session) transactionID(ctx context.Context, secret api.RequestID) api.RequestID {
	who, _ := auth.UserOf(s.e.Auth.WithUser(ctx, s.caller))
	if mutant.On(mutant.SessionOfAnyUser) {
		who.User = ""
	}
	sum := sha256.Sum256(append(secret.Random[:], who.User...))
	return api.RequestID{Time: secret.Time, Random: [16]byte(sum[:16])}
}

// hold begins a transaction and registers it. The caller calls release.
func (s *Session) hold(o session.Options, idle time.Duration) (_ *heldTx, e *api.Error) {
	uncount, e := s.e.Auth.AdmitTransaction(s.caller)
	if e != nil {
		return nil, e
	}
	defer func() {
		if e != nil {
			uncount()
		}
	}()
	set := &s.held
	set.mu.Lock()
	defer set.mu.Unlock()
	switch {
	case set.closed:
		return nil, api.Refuse(api.CodeTxnAborted, "the connection has ended")
	case len(set.byID) >= maxHeldPerSession:
		return nil, api.Refuse(api.CodeTooManyRequests, "the connection has %d open transactions, which is the limit (commit or roll back some)", maxHeldPerSession)
	case s.e.held.Add(1) > maxHeldPerNode:
		s.e.held.Add(-1)
		return nil, api.Refuse(api.CodeOverloaded, "node %s has %d open transactions, which is the limit (back off, then retry)", s.e.Opts.Self, maxHeldPerNode)
	case set.byID == nil:
		set.byID = map[api.RequestID]*heldTx{}
	}
	t := &heldTx{s: s, idle: idle, deadline: time.Now().Add(o.Timeout), uncount: uncount, turn: make(chan struct{}, 1)}
	t.tx = session.Begin(&backend{s: s, held: t}, o)
	t.views = txViews{s: s, before: s.e.Opts.Placement.View()}
	t.turn <- struct{}{}
	t.expiry = time.AfterFunc(maxHeldTime, t.expire)
	set.byID[o.ID] = t
	return t, nil
}

// acquire waits until no other request uses a transaction. It returns nil if the session does not hold it.
// The caller calls release.
func (s *Session) acquire(ctx context.Context, id api.RequestID) (*heldTx, *api.Error) {
	s.held.mu.Lock()
	t := s.held.byID[id]
	s.held.mu.Unlock()
	if t == nil {
		return nil, nil
	}
	select {
	case t.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, api.Refuse(api.CodeOutcomeUnknown, "transaction %s: an earlier request of it is still running", id)
	}
	if t.ended {
		<-t.turn
		return nil, nil
	}
	t.expiry.Stop()
	return t, nil
}

// release ends a request's use of the transaction, and restarts the idle timer.
func (t *heldTx) release() {
	set := &t.s.held
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.closed {
		t.forgetLocked()
	} else if !t.ended {
		t.expiry.Reset(min(t.idle, time.Until(t.deadline)))
	}
	<-t.turn
}

// expire rolls back an idle transaction. A request that has got ahead of it restarts the timer.
func (t *heldTx) expire() {
	select {
	case t.turn <- struct{}{}:
		t.end(context.Background())
		<-t.turn
	default:
	}
}

// end rolls the transaction back unless it has committed, and forgets it.
func (t *heldTx) end(ctx context.Context) {
	t.tx.Rollback(ctx)
	t.s.held.mu.Lock()
	defer t.s.held.mu.Unlock()
	t.forgetLocked()
}

func (t *heldTx) forgetLocked() {
	if !t.ended {
		t.ended = true
		t.expiry.Stop()
		delete(t.s.held.byID, t.tx.ID())
		t.s.e.held.Add(-1)
		t.uncount()
		t.s.e.Memory.Transactions.Release(t.bytes)
	}
}

// close forgets all transactions; one that is in use, when its request ends. The committer releases their locks.
func (set *heldSet) close() {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.closed = true
	for _, t := range set.byID {
		select {
		case t.turn <- struct{}{}:
			t.forgetLocked()
			<-t.turn
		default:
		}
	}
}

// charge counts memory that the transaction keeps until it ends. A nil transaction has no limit.
func (t *heldTx) charge(bytes int) error {
	if t == nil {
		return nil
	}
	n := int64(bytes)
	if t.bytes+n > maxHeldBytes {
		return api.Refuse(api.CodeFrameTooLarge, "the transaction would keep more than %d MiB in the node's memory (split it)", maxHeldBytes>>20)
	}
	if !t.s.e.Memory.Transactions.Try(n) {
		return api.Refuse(api.CodeTxnAborted, "open transactions use all the memory that node %s has for them (back off, then run the transaction again)", t.s.e.Opts.Self)
	}
	t.bytes += n
	return nil
}

// detach copies a request out of its frame, because the transaction keeps parts of it, and charges the copy.
func (t *heldTx) detach(req api.Message) error {
	body := api.Append(nil, req)
	return cmp.Or(t.charge(len(body)), api.Decode(body, req))
}
