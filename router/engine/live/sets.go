package live

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/router"
)

const (
	maxSets    = 1000   // of a connection
	maxQueries = 10_000 // of a set
	maxWait    = time.Minute
	// maxIdle is how long a set outlives its last request.
	maxIdle = time.Minute
	// setBytes is the charge for a set or a subscription, apart from its query.
	setBytes = 1 << 10
)

// subject names a set in errors.
var subject = router.Subject{Collection: "live queries"}

// Access is a principal's permissions.
type Access interface {
	// Narrow rejects a query, or returns the rules by which the principal sees its documents. Nil rules show
	// everything. It may narrow the query's prefix.
	Narrow(*api.FindRequest) (*access.Rules, *api.Error)
	// Admit counts a query against the principal's limit until done is called, or rejects it.
	Admit() (done func(), e *api.Error)
	// Version returns a comparable value. Narrow has the same results while it stays the same.
	Version() any
	// Audit records that the principal receives a result of a query.
	Audit(*api.FindRequest) *api.Error
}

// Sets are the live sets of one connection. The zero value is ready, and safe for concurrent use.
type Sets struct {
	mu     sync.Mutex
	byID   map[uint64]*set // guarded by mu, as are set.busy and set.expiry
	closed bool            // guarded by mu
}

// Serve serves a request of KindLive. Pages but the last go to send; if that is nil, there is one page.
func (c *Sets) Serve(ctx context.Context, m *Manager, a Access, req *api.LiveRequest, send router.Send) (*api.LivePage, *api.Error) {
	s, e := c.acquire(m, a, req.Set)
	if e != nil {
		return nil, e
	}
	page, e := s.next(ctx, req)
	if e == nil && send != nil {
		var err error
		if page, err = paginate(page, send); err != nil {
			e = m.ToReadError(err, subject)
		}
		s.releasePatches() // the last page is small
	}
	if e != nil && isTransient(e) && !e.Code.Retryable() { // clients resume after this code
		e = api.Refuse(api.CodeUnavailable, "%s", e.Message)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.busy = false; e != nil || c.byID[s.id] == nil {
		c.endLocked(s)
	} else {
		s.expiry.Reset(maxIdle)
	}
	return page, e
}

func errNoSet() *api.Error {
	return api.Refuse(api.CodeLiveSetNotFound, "the live set has ended, or belongs to another connection (open a new set, and resume its queries)")
}

// acquire returns the set for a request, or a new one if id is 0.
func (c *Sets) acquire(m *Manager, a Access, id uint64) (*set, *api.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.byID[id]
	switch {
	case s != nil && s.busy:
		c.endLocked(s)
		return nil, api.Refuse(api.CodeBadRequest, "a live set serves one request at a time (interrupt the waiting one)")
	case s != nil:
		s.busy = true
		return s, nil
	case id != 0 || c.closed:
		return nil, errNoSet()
	case len(c.byID) >= maxSets:
		return nil, api.Refuse(api.CodeTooManyItems, "the connection has %d live sets, which is the limit (add queries to an existing set)", maxSets)
	case !m.Memory.Live.Try(setBytes):
		return nil, errNoMemory(subject.Collection)
	case c.byID == nil:
		c.byID = map[uint64]*set{}
	}
	s = newSet(m, a, 1+rand.Uint64N(1<<53-1)) // exact in JavaScript
	s.busy, c.byID[s.id] = true, s
	s.expiry = time.AfterFunc(maxIdle, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !s.busy && c.byID[s.id] != nil {
			c.endLocked(s)
		}
	})
	return s, nil
}

// Interrupt serves a request of KindLiveInterrupt.
func (c *Sets) Interrupt(req *api.LiveInterruptRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[req.Set]; s != nil && req.Close {
		c.endLocked(s)
	} else if s != nil {
		router.TrySend(s.interrupt)
	}
}

// Close ends all sets.
func (c *Sets) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, s := range c.byID {
		c.endLocked(s)
	}
}

// endLocked ends a set. If it serves a request, Serve calls endLocked again.
func (c *Sets) endLocked(s *set) {
	delete(c.byID, s.id)
	if s.busy {
		router.TrySend(s.interrupt)
		return
	}
	s.expiry.Stop()
	s.close()
}
