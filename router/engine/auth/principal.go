package auth

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

// Principal is the identity for which requests run. It is safe for concurrent use. A nil Principal is
// another node, which has already checked the permissions of its own client.
type Principal struct {
	conn      *wire.ConnInfo // nil: the requests come from this process
	origin    origin         // where the user is connected, if conn is nil
	certified string         // the user that the client certificate names; empty: none
	delegated bool           // this process acts for who, even if who is anonymous

	assumed *placement.User // in place of a login; see Assume

	loggingIn chan struct{} // full while a login request runs; nil if conn is nil
	login     *Login        // guarded by loggingIn; nil: none has begun

	// mu is never held during a wait: the server's watchdog needs it, and new connections wait for the watchdog.
	mu   sync.Mutex
	who  Identity // guarded by mu; empty: not logged in
	node bool     // guarded by mu; a node acts for who, or for itself if who is empty

	by     audit.By // guarded by mu; the last result of Actor
	byUser string   // guarded by mu; its user

	// allowed caches the last successful checks of a read and of a write. Stored with mu held.
	allowed [2]atomic.Pointer[allowed]
}

// NewPrincipal returns the principal of a connection of the native protocol. certified is the user that
// the client certificate names, if any; that user need not log in.
func NewPrincipal(conn *wire.ConnInfo, certified string) *Principal {
	return &Principal{conn: conn, certified: certified, loggingIn: make(chan struct{}, 1)}
}

// PrincipalOf returns the principal that a context names (As, Via), or this node if it names none. The
// protocol has authenticated the user, and checks the login again before each request. So cursors and
// transactions of the principal survive the renewal of a token.
func PrincipalOf(ctx context.Context) *Principal {
	who, itself := UserOf(ctx)
	from, _ := ctx.Value(viaKey{}).(origin)
	return &Principal{origin: from, delegated: !itself, node: true, who: Identity{User: who.User, Claims: who.Unexpiring().Claims}}
}

// LoggedIn returns the principal of a user whom a protocol has authenticated. It has no permissions once
// that login has ended.
func LoggedIn(who Identity, protocol, address string) *Principal {
	return &Principal{origin: origin{protocol, hostOf(address)}, who: who}
}

// Client is the name of the client program, or of its protocol.
func (c *Principal) Client() string {
	if c.conn == nil {
		return c.origin.protocol
	}
	return c.conn.Hello.Client
}

// Address is the client's network address.
func (c *Principal) Address() string {
	if c.conn == nil {
		return c.origin.address
	}
	return c.conn.Remote
}

// Unencrypted reports whether the client has a connection of the native protocol without TLS.
func (c *Principal) Unencrypted() bool {
	return c != nil && c.conn != nil && c.conn.Conn != nil && !certs.Private(c.conn.Conn)
}

// allowed caches a successful permission check on a whole collection, for one view.
type allowed struct {
	view   *placement.View
	rights api.Rights
	on     string
}

func (c *Principal) cacheFor(rights api.Rights) *atomic.Pointer[allowed] {
	if rights == api.RightWrite {
		return &c.allowed[1]
	}
	return &c.allowed[0]
}

// remember caches a check if the caller is still user u. Logins that expire are not cached.
func (c *Principal) remember(u *placement.User, a *allowed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now, _ := c.userLocked(a.view); now == u && c.who.Claims.Until == 0 && expiry(u) == 0 {
		c.cacheFor(a.rights).Store(a)
	}
}

// setIdentity replaces the identity. node means that a node has authenticated it.
func (c *Principal) setIdentity(who Identity, node bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.who, c.node = who, node
	for i := range c.allowed {
		c.allowed[i].Store(nil)
	}
}

// user returns the caller's user, or nil if it is not logged in.
func (c *Principal) user(v *placement.View) (u *placement.User, itself bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.userLocked(v)
}

func (c *Principal) userLocked(v *placement.View) (u *placement.User, itself bool) {
	if c.assumed != nil {
		return c.assumed, false
	}
	if c.node && c.who.User == "" && !c.delegated {
		return nil, true
	}
	if c.who.User != "" { // a login that has ended must not gain the permissions of the certificate
		return c.who.In(v), false
	}
	return (&Identity{User: c.certified}).In(v), false
}

// loginError says why the caller has no user.
func (c *Principal) loginError(v *placement.View) *api.Error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.who.hasExpired(v) {
		return errExpired
	}
	return errNotLoggedIn
}

// keepsRecords reports whether a request, sent by a node for its user, may access session records. Queries may
// not, because users supply pipeline stages.
func (c *Principal) keepsRecords(req api.Message) bool {
	switch req.(type) {
	case *api.GetRequest, *api.CommitRequest:
		return c.IsNode()
	}
	return false
}

// IsNode reports whether the caller is a node's internal client.
func (c *Principal) IsNode() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node
}

// As records in a context the user for whom this node acts.
func As(ctx context.Context, who Identity) context.Context {
	return context.WithValue(ctx, userKey{}, who)
}

// Itself records in a context that this node acts for itself. It overrides As.
func Itself(ctx context.Context) context.Context { return context.WithValue(ctx, userKey{}, nil) }

type userKey struct{}

// UserOf returns the user in a context. all is true if there is none and the node acts for itself.
func UserOf(ctx context.Context) (who Identity, all bool) {
	who, ok := ctx.Value(userKey{}).(Identity)
	return who, !ok
}

// WithUser names the caller of a request in its context.
func (r *Authorizer) WithUser(ctx context.Context, caller *Principal) context.Context {
	if caller == nil {
		return ctx
	}
	c := caller
	v := r.Opts.Placement.View()
	u, itself := c.user(v)
	if by := r.Actor(caller); by != "" {
		ctx = Via(ctx, by.Protocol(), by.Address())
	}
	switch {
	case itself:
		return ctx
	case u == nil:
		return As(ctx, Identity{})
	}
	who := Identity{User: u.Name}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.who.User == u.Name {
		who = c.who
	}
	return As(ctx, who)
}

// NameOf describes the caller for diagnostics.
func NameOf(caller *Principal) string {
	if caller == nil {
		return "another node"
	}
	return strings.TrimSpace(caller.Client() + " at " + caller.Address())
}
