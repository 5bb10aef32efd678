package commit

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/auth"
)

// lockGrace is how long the locks of a client outlive its connection. A client
// whose connection was only interrupted is back within it and goes on with its
// transaction; others wait for the documents of one that is gone as long.
const lockGrace = 500 * time.Millisecond

// lockOwners knows over which client connections transactions have locked
// documents up front through this node, wherever the leaders are, and lets go
// when the connection has ended and the client has not come back.
//
// A transaction belongs to the connection that it used last to lock something.
// A client with several connections may lose one and the locks with it: that
// costs no more than a lock that expires, because the commit validates.
type lockOwners struct {
	count atomic.Int64 // txns, so that most commits need no more

	mu    sync.Mutex
	txns  map[api.RequestID]*ownedLocks                  // guarded by mu
	conns map[*auth.Principal]map[api.RequestID]struct{} // guarded by mu; the same, by connection
	sweep int                                            // guarded by mu; how many txns there are when those that have expired are dropped
	bg    sync.WaitGroup                                 // one for each connection that has ended with locks, for lockGrace
}

// ownedLocks is what a transaction has asked to lock.
type ownedLocks struct {
	caller    *auth.Principal
	expires   time.Time // of the last lock; a commit at another node is not seen here
	documents map[router.Subject]struct{}
}

func (o *lockOwners) init() {
	o.txns = map[api.RequestID]*ownedLocks{}
	o.conns = map[*auth.Principal]map[api.RequestID]struct{}{}
}

// minSweep is the least number of transactions that is worth a look for those
// whose locks have expired.
const minSweep = 1024

// locks notes a request for a lock before it is carried out: the lock may be
// taken although the client is gone before the answer.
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

// forget drops a transaction that has committed or let go.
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

// has says that transactions have locks over a connection.
func (o *lockOwners) has(caller *auth.Principal) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.conns[caller]) > 0
}

// take gives what is to be let go of for a connection, and forgets it.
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

// Disconnect lets go of what was locked over a client's connection that has ended,
// unless its transaction locks more over another one soon.
func (r *Committer) Disconnect(caller *auth.Principal) {
	o := &r.owners
	if !o.has(caller) {
		return
	}
	o.bg.Go(func() {
		wait := time.NewTimer(lockGrace)
		defer wait.Stop()
		select {
		case <-wait.C:
		case <-r.txns.ctx.Done(): // this node stops; the locks expire
			return
		}
		for _, req := range o.take(caller) {
			ctx, cancel := context.WithTimeout(r.txns.ctx, r.Opts.AttemptTimeout)
			r.Unlock(ctx, req)
			cancel()
		}
	})
}
