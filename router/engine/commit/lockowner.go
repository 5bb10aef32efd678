package commit

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// lockGrace is how long a client's locks outlive its connection. A client that reconnects in time continues
// its transaction. If it does not, other transactions wait this long for its documents.
const lockGrace = 500 * time.Millisecond

// lockOwners tracks the client connections that took pessimistic locks through this node, so that the locks can be
// released after a disconnect. A transaction belongs to the connection of its last lock request. A client with several
// connections may lose its locks with one of them. That is as safe as an expired lock, because the commit validates.
type lockOwners struct {
	count atomic.Int64 // len(txns), so that most commits skip mu

	mu    sync.Mutex
	txns  map[api.RequestID]*ownedLocks                  // guarded by mu
	conns map[*auth.Principal]map[api.RequestID]struct{} // guarded by mu; the same, by connection
	sweep int                                            // guarded by mu; len(txns) at which expired entries are dropped
	bg    sync.WaitGroup                                 // one per closed connection with locks, for lockGrace
}

// ownedLocks lists the locks that a transaction has requested.
type ownedLocks struct {
	caller    *auth.Principal
	expires   time.Time // of the last lock; a commit at another node is not seen here
	documents map[router.Subject]struct{}
}

func (o *lockOwners) init() {
	o.txns = map[api.RequestID]*ownedLocks{}
	o.conns = map[*auth.Principal]map[api.RequestID]struct{}{}
}

// minSweep is the smallest number of transactions that triggers a sweep for expired locks.
const minSweep = 1024

// locks records a lock request before it runs, because the client may disconnect before the response.
func (o *lockOwners) locks(caller *auth.Principal, req *api.LockRequest, ttl time.Duration) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.txns) >= max(o.sweep, minSweep) {
		for id, t := range o.txns {
			if now.After(t.expires) {
				o.forgetLocked(id)
			}
		}
		o.sweep = 2 * len(o.txns)
	}
	t := o.txns[req.ID]
	if t == nil {
		t = &ownedLocks{documents: map[router.Subject]struct{}{}}
		o.txns[req.ID] = t
		o.count.Store(int64(len(o.txns)))
	}
	if t.caller != caller {
		o.disownLocked(req.ID, t.caller)
		if o.conns[caller] == nil {
			o.conns[caller] = map[api.RequestID]struct{}{}
		}
		o.conns[caller][req.ID] = struct{}{}
		t.caller = caller
	}
	t.expires = now.Add(ttl)
	t.documents[router.Subject{Collection: strings.Clone(req.Collection), ID: strings.Clone(req.Document)}] = struct{}{}
}

// forget drops a transaction that has committed or unlocked.
func (o *lockOwners) forget(id api.RequestID) {
	if o.count.Load() == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forgetLocked(id)
}

func (o *lockOwners) forgetLocked(id api.RequestID) {
	if t := o.txns[id]; t != nil {
		delete(o.txns, id)
		o.count.Store(int64(len(o.txns)))
		o.disownLocked(id, t.caller)
	}
}

func (o *lockOwners) disownLocked(id api.RequestID, caller *auth.Principal) {
	delete(o.conns[caller], id)
	if len(o.conns[caller]) == 0 {
		delete(o.conns, caller)
	}
}

// client names the client of a transaction that has locked something through this node.
func (o *lockOwners) client(id api.RequestID) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if t := o.txns[id]; t != nil {
		return auth.NameOf(t.caller)
	}
	return ""
}

// has reports whether a connection owns locks.
func (o *lockOwners) has(caller *auth.Principal) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.conns[caller]) > 0
}

// take removes a connection's transactions and returns the requests that unlock them.
func (o *lockOwners) take(caller *auth.Principal) (all []*api.UnlockRequest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.conns[caller] {
		t := o.txns[id]
		req := &api.UnlockRequest{ID: id}
		byName := map[string][]api.TxnRead{}
		for s := range t.documents {
			byName[s.Collection] = append(byName[s.Collection], api.TxnRead{ID: s.ID})
		}
		for name, reads := range byName {
			req.Collections = append(req.Collections, api.TxnCollection{Name: name, Reads: reads})
		}
		all = append(all, req)
		o.forgetLocked(id)
	}
	return all
}

// Disconnect releases the locks of a closed connection after lockGrace, unless their transaction has taken
// another lock on a new connection.
func (r *Committer) Disconnect(caller *auth.Principal) {
	o := &r.owners
	if !o.has(caller) {
		return
	}
	o.bg.Go(func() {
		if !router.Pause(r.txns.ctx, lockGrace) {
			return // shutdown; the locks expire
		}
		for _, req := range o.take(caller) {
			ctx, cancel := context.WithTimeout(r.txns.ctx, r.Opts.AttemptTimeout)
			r.Unlock(ctx, req)
			cancel()
		}
	})
}
