package router

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
)

// What a client may do is decided once, by the node that it is connected to. Nodes that a request
// is forwarded to trust that node.
//
//	client ── login ──► its node: caller ── allowed? ──► the router, here or on other nodes
//	                                                 └──► pipelines: a client of this node, as the same user
//
// While the cluster has no users, everybody may do everything.

// caller is who is at the other end of a client's connection. Requests of one connection run side
// by side.
type caller struct {
	certified string // the client that its certificate names; empty: none

	mu    sync.Mutex
	login *Login   // guarded by mu; nil: none has begun
	who   Identity // guarded by mu; empty: nobody has logged in
	node  bool     // guarded by mu; a node has, for the user; without one for itself

	by     audit.By // guarded by mu; the last answer of Router.by
	byUser string   // guarded by mu; its user

	// allowed are the last requests of one collection that were allowed, reads and writes: most
	// requests of a connection are like the one before. Stored with mu held.
	allowed [2]atomic.Pointer[allowed]
}

// allowed says that a caller had a right on a collection and all of its documents, in one state of the
// cluster.
type allowed struct {
	view   *placement.View
	rights api.Rights
	on     string
}

func (c *caller) lately(rights api.Rights) *atomic.Pointer[allowed] {
	if rights == api.RightWrite {
		return &c.allowed[1]
	}
	return &c.allowed[0]
}

// remember keeps that a user was allowed something, if the caller is still that user. A token can end
// at any time.
func (c *caller) remember(u *placement.User, a *allowed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now, _ := c.userLocked(a.view); now == u && c.who.Claims.Until == 0 {
		c.lately(a.rights).Store(a)
	}
}

// isLocked says who is at the other end from now on, and whether a node vouches for that.
func (c *caller) isLocked(who Identity, node bool) {
	c.who, c.node = who, node
	for i := range c.allowed {
		c.allowed[i].Store(nil)
	}
}

// NewCaller is what a node keeps with a connection (wire.ConnInfo.Identity). certified is the client
// that the connection's certificate names, if there is one: a user of that name need not log in.
func NewCaller(certified string) any { return &caller{certified: certified} }

func callerOf(conn *wire.ConnInfo) (*caller, bool) {
	if conn == nil {
		return nil, false
	}
	c, ok := conn.Identity.(*caller)
	return c, ok
}

// user is who is at the other end; nil: nobody has logged in.
func (c *caller) user(v *placement.View) (u *placement.User, itself bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.userLocked(v)
}

func (c *caller) userLocked(v *placement.View) (u *placement.User, itself bool) {
	if c.node && c.who.User == "" {
		return nil, true
	}
	if u := c.who.In(v); u != nil {
		return u, false
	}
	return (&Identity{User: c.certified}).In(v), false
}

// need is what a request needs on a collection; empty: on the cluster. One of the rights is enough.
type need struct {
	rights api.Rights
	on     string
}

// keepsRecords says that a node has sent a request for its user which may keep session records.
// Queries are not among them: stages of pipelines come from users.
func (c *caller) keepsRecords(req api.Message) bool {
	switch req.(type) {
	case *api.GetRequest, *api.CommitRequest:
		return c.isNode()
	}
	return false
}

// isNode reports whether the connection is a node's own client.
func (c *caller) isNode() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node
}

// needs lists what a request needs, after api.NeedOf, which has every kind of request.
func needs(kind api.Kind, req api.Message) (all []need, known bool) {
	n, known := api.NeedOf(kind)
	switch n.Scope {
	case api.OnCluster:
		if q, ok := req.(*api.RunningRequest); ok && q.Cancel != "" {
			n.Rights = api.RightOperate
		}
		if q, ok := req.(*api.HoldRequest); ok && q.Seconds == 0 {
			return nil, known // it ends a lease of this user
		}
		return []need{{n.Rights, ""}}, known
	case api.OfUsers, api.OfAnybody:
		return nil, known
	}
	switch q := req.(type) {
	case *api.WatchRequest:
		if q.Hold != (api.RequestID{}) && q.Seconds > passingHold { // it keeps history in all collections
			all = append(all, need{api.RightRead, ""})
		}
		return append(all, need{n.Rights, q.Collection}), known // without a collection: everything may be read
	case *api.CommitRequest:
		for i := range q.Collections {
			c := &q.Collections[i]
			if len(c.Reads)+len(c.Ranges)+len(c.Searches) > 0 {
				all = append(all, need{api.RightRead, c.Name})
			}
			if len(c.Writes) > 0 {
				all = append(all, need{api.RightWrite, c.Name})
			}
		}
		return all, known
	case *api.CreateCollectionRequest:
		if q.Implicit { // a first write
			return []need{{api.RightWrite, q.Name}}, known
		}
		return []need{{n.Rights, q.Name}}, known
	}
	on, ok := collectionOf(req)
	all = []need{{n.Rights, on}}
	if restores(req) {
		all = append(all, need{api.RightManage, on}) // it sets fields that the database keeps
	}
	if answersWritten(req) {
		all = append(all, need{api.RightRead, on})
	}
	return all, known && ok
}

// restores reports whether a request writes documents with the creation time that a backup has.
func restores(req api.Message) bool {
	q, ok := req.(*api.WriteRequest)
	return ok && slices.ContainsFunc(q.Items, func(it api.WriteItem) bool { return it.RestoreCreatedAt != 0 })
}

// answersWritten says that a request that needs the right to write is answered with documents, and so needs
// the right to read them too.
func answersWritten(req api.Message) bool {
	switch q := req.(type) {
	case *api.LockRequest:
		return true
	case *api.WriteRequest:
		return slices.ContainsFunc(q.Items, func(it api.WriteItem) bool { return it.ReturnDoc })
	}
	return false
}

// collectionOf is the collection that a request is for. Empty: all of them.
func collectionOf(req api.Message) (name string, ok bool) {
	switch q := req.(type) {
	case *api.WriteRequest:
		return q.Collection, true
	case *api.GetRequest:
		return q.Collection, true
	case *api.ScanRequest:
		return q.Collection, true
	case *api.CountRequest:
		return q.Collection, true
	case *api.FindRequest:
		return q.Collection, true
	case *api.HistoryRequest:
		return q.Collection, true
	case *api.ChangesRequest:
		return q.Collection, true
	case *api.IndexesRequest:
		return q.Collection, true
	case *api.EvaluateRequest:
		return q.Collection, true
	case *api.LockRequest:
		return q.Collection, true
	case *api.DropCollectionRequest:
		return q.Name, true
	case *api.CreateIndexRequest:
		return q.Collection, true
	case *api.ChangeIndexRequest:
		return q.Collection, true
	}
	return "", false
}

// open says that everybody may send requests of a kind, also who has not logged in.
func open(kind api.Kind) bool {
	n, _ := api.NeedOf(kind)
	return n.Scope == api.OfAnybody
}

// allow refuses a request that its caller has not the rights for. A query by a caller who has them on
// some of the documents is made one for these.
func (r *Router) allow(conn *wire.ConnInfo, kind api.Kind, req api.Message) *api.Error {
	if conn == nil || open(kind) {
		return nil
	}
	v := r.opts.Placement.View()
	if len(v.Users) == 0 {
		return nil
	}
	c, ok := callerOf(conn)
	if !ok {
		return errNotLoggedIn
	}
	on, simple := collectionOf(req)
	simple = simple && !answersWritten(req) && !restores(req) // it needs one right
	want, _ := api.NeedOf(kind)
	if last := c.lately(want.Rights).Load(); simple && last != nil && last.view == v && last.rights == want.Rights && last.on == on {
		return nil
	}
	u, itself := c.user(v)
	if itself {
		return nil
	}
	if u == nil {
		return errNotLoggedIn
	}
	if own, ok := req.(*api.AccessRequest); ok && (own.Change == api.AccessList || own.Change == api.AccessSetPassword && own.User.Name == u.Name) {
		return nil // the list has only the own user
	}
	all, known := needs(kind, req)
	if !known {
		return refuse(api.CodeNotAllowed, "permission denied: requests of kind %d are internal", kind)
	}
	for _, n := range all {
		of, _, entries := unique.Named(n.on) // the entries of unique values are the collection's
		if v.Allowed(u, n.rights, of) {
			if simple {
				c.remember(u, &allowed{v, n.rights, strings.Clone(n.on)})
			}
			continue
		}
		if n.on == api.SessionRecords && c.keepsRecords(req) {
			continue
		}
		if prefixes := v.Prefixes(u, n.rights, of); len(prefixes) > 0 && !entries {
			if e := confine(req, n, prefixes); e != nil {
				return e
			}
			continue
		}
		return Denial(u.Name, n.rights, n.on)
	}
	return nil
}

// Denial is the error for a user who has none of some permissions on a collection, or on the cluster if
// the name is empty.
func Denial(user string, rights api.Rights, on string) *api.Error {
	return refuse(api.CodeNotAllowed, "permission denied: user %s lacks the %s permission on %s (grant it with idb role grant)",
		user, strings.ReplaceAll(rights.String(), ",", " or "), cmp.Or(on, "the cluster"))
}

var errNotLoggedIn = refuse(api.CodeNotLoggedIn, "authentication required: log in as a user (CLI: IDB_USER and IDB_PASSWORD_FILE; programs: user@ in the address, or WithUser)")

// allowSettings denies a shorter retention of the audit log to a user who lacks the audit permission.
func (r *Router) allowSettings(ctx context.Context, conn *wire.ConnInfo, next *api.Settings) *api.Error {
	return r.allowChange(ctx, conn, api.RightAudit, "shortening the retention of the audit log", func(v *placement.View) bool {
		size, age := v.Settings.AuditLimits()
		return next.AuditBytes != 0 && next.AuditBytes < size || next.AuditSeconds != 0 && next.AuditSeconds < uint64(age/time.Second)
	})
}

// allowSchedule denies new unencrypted backups to a user who may not read all documents. Encrypted backups
// disclose nothing: nodes encrypt only for the key in their own backup-key-file.
func (r *Router) allowSchedule(ctx context.Context, conn *wire.ConnInfo, next *api.CopySchedule) *api.Error {
	return r.allowChange(ctx, conn, api.RightRead, "scheduling unencrypted backups", func(v *placement.View) bool {
		now := &v.Copies.Schedule
		return next.Destination != "" && next.Key == "" && (next.Destination != now.Destination || now.Key != "")
	})
}

// allowChange requires one more permission on the cluster if a change is sensitive in the newest state.
func (r *Router) allowChange(ctx context.Context, conn *wire.ConnInfo, right api.Rights, what string, sensitive func(*placement.View) bool) *api.Error {
	s := r.scopeOf(conn)
	switch {
	case s.has(right, ""):
		return nil
	case s.user == nil:
		return errNotLoggedIn
	}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	v, err := r.opts.Placement.Refresh(ctx)
	if err != nil {
		return r.wireReadError(err, subject{})
	}
	if sensitive(v) {
		return refuse(api.CodeNotAllowed, "permission denied: %s needs the %s permission on the cluster, which user %s lacks (grant it with idb role grant)", what, right, s.user.Name)
	}
	return nil
}

// As says in a context for whom this node does something as its own client.
func As(ctx context.Context, who Identity) context.Context {
	return context.WithValue(ctx, userKey{}, who)
}

// Itself says in a context that this node acts for itself, whomever the context has named.
func Itself(ctx context.Context) context.Context { return context.WithValue(ctx, userKey{}, nil) }

type userKey struct{}

// UserOf is the user that a context names; all: it names none, and the node acts for itself.
func UserOf(ctx context.Context) (who Identity, all bool) {
	who, ok := ctx.Value(userKey{}).(Identity)
	return who, !ok
}

// Stranger says that nobody has logged in on a connection, and that somebody could.
func (r *Router) Stranger(conn *wire.ConnInfo) bool {
	return r.allow(conn, api.KindClusterStatus, nil) != nil
}

// asCaller names the caller of a request in its context.
func (r *Router) asCaller(ctx context.Context, conn *wire.ConnInfo) context.Context {
	if conn == nil {
		return ctx
	}
	c, ok := callerOf(conn)
	if !ok {
		return As(ctx, Identity{})
	}
	v := r.opts.Placement.View()
	u, itself := c.user(v)
	if v.Audits() {
		by := r.by(conn)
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

// newNodeLogin makes a password for nodes.
func newNodeLogin() (placement.NodeLogin, error) {
	password := rand.Text()
	credentials, err := login.Credentials(api.NodeUser, password)
	return placement.NodeLogin{Password: password, Credentials: credentials}, err
}

// access serves KindAccess. Who may not administer users sees only what is about the own one.
func (r *Router) access(ctx context.Context, conn *wire.ConnInfo, req *api.AccessRequest) (*api.AccessReply, *api.Error) {
	if req.Change != api.AccessList && req.Change != api.AccessExport {
		for _, name := range []string{req.User.Name, req.Role.Name, req.Provider.Name} { // the cluster remembers them with its answer
			if len(name) > placement.MaxAccessName {
				return nil, refuse(api.CodeBadRequest, "invalid name %.40q…: the name of a user, role or provider has at most %d bytes", name, placement.MaxAccessName)
			}
		}
		nodes, err := newNodeLogin()
		if err != nil {
			return nil, r.wireError(err, subject{})
		}
		c := placement.Command{SetAccess: &placement.SetAccess{AccessRequest: *req, Nodes: nodes}}
		if _, e := r.decide(ctx, subject{}, req.RequestID, only(c)); e != nil {
			return nil, e
		}
	}
	if _, e := r.ready(); e != nil {
		return nil, e
	}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	v, err := r.opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.wireReadError(err, subject{})
	}
	if c, ok := callerOf(conn); ok && len(v.Users) > 0 {
		if u, itself := c.user(v); u != nil && !v.Allowed(u, api.RightUsers, "") {
			return v.AccessOf(u), nil
		} else if u == nil && !itself {
			return &api.AccessReply{}, nil // the change has ended the login: of a new password, or of the first user
		}
	}
	reply := &api.AccessReply{Roles: v.Roles, Providers: v.Providers}
	if req.Change == api.AccessExport {
		reply.Revisions = v.Revisions(0, true)
	}
	for i := range v.Users {
		reply.Users = append(reply.Users, v.Users[i].User)
		if req.Change == api.AccessExport {
			reply.Credentials = append(reply.Credentials, v.Users[i].Credentials)
		}
	}
	return reply, nil
}
