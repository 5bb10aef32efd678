package route

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// identity is the login of all connections between two calls of SetLogin.
//
// Invariant: every open connection belongs to the current identity, and a request uses only one identity.
// Request IDs are scoped by user, so a retry as another user could apply twice.
type identity struct {
	login func(context.Context, *wire.Conn) error // nil: anonymous
	conns map[*wire.Conn]bool                     // guarded by Cluster.mu

	accepted  atomic.Bool               // by some node
	rejection atomic.Pointer[api.Error] // of the last login, if waiting cannot help
}

// errLoginChanged ends a dial that SetLogin has overtaken.
var errLoginChanged = errors.New("the client's user changed")

// SetLogin replaces Options.Login, and closes all connections. Requests in flight fail.
func (c *Cluster) SetLogin(login func(context.Context, *wire.Conn) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.identity.Load(); old != nil {
		for conn := range old.conns {
			_ = conn.Close()
		}
	}
	c.identity.Store(&identity{login: login, conns: map[*wire.Conn]bool{}})
}

// logIn gives a new connection the current identity.
func (c *Cluster) logIn(ctx context.Context, conn *wire.Conn) error {
	who := c.identity.Load()
	if who.login != nil {
		if err := who.login(ctx, conn); err != nil {
			// A node that is starting may reject a valid login, so requests outlast other rejections.
			e, ok := errors.AsType[*api.Error](err)
			if ok && e.Code == api.CodeNotLoggedIn && (!who.accepted.Load() || e.Message == api.TokenExpired) {
				who.rejection.Store(e)
			}
			return err
		}
	}
	who.accepted.Store(true)
	who.rejection.Store(nil)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.identity.Load() != who {
		return errLoginChanged
	}
	maps.DeleteFunc(who.conns, func(old *wire.Conn, _ bool) bool { return old.Err() != nil })
	who.conns[conn] = true
	return nil
}

// rejection returns an *api.Error if no node is reachable because the login fails, and otherwise nil.
func (c *Cluster) rejection() error {
	if e := c.identity.Load().rejection.Load(); e != nil && !c.reachable() {
		return e
	}
	return nil
}

// rejected ends a request with an error of its login. That does not determine the outcome of a lost attempt.
func (t *requestState) rejected(e *api.Error) error {
	t.rejection, t.err = e, nil
	if t.lost {
		return errUnknown
	}
	return errFinal
}
