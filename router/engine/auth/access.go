package auth

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
)

// Authorizer checks permissions and writes the audit log. The gateway (the node that a client is connected to) authorizes
// requests, and other nodes trust what it forwards. While the cluster has no users, everything is allowed.
type Authorizer struct {
	*router.Router
	logins *Logins
	events events
	usages usages
	kinds  [256]kindRule // does not change once the node serves

	auditCall *router.LeaderCall[*auditRequest, struct{}]
}

// shortLeaseSeconds is the longest history lease that a feed gets with the read permission on only its
// collection.
const shortLeaseSeconds = 600

// Registries is the collection of the plugin registries that the cluster trusts. Changing it needs the
// operate permission, because nodes connect to its locations, and its keys vouch for code.
const Registries = "system.registries"

// NewAuthorizer returns the authorizer of a node. If logins is nil, no user can log in.
func NewAuthorizer(r *router.Router, logins *Logins) *Authorizer {
	a := &Authorizer{Router: r, logins: logins}
	a.events.send, a.events.now = a.sendEvents, func() uint64 { return uint64(r.Opts.Clock.Now()) }
	a.events.settled, a.events.direct = r.Opts.Settled, make(chan struct{}, 1)
	if logins != nil {
		logins.record = a.RecordEvent
		logins.refresh = func(ctx context.Context) {
			ctx, cancel := r.WithDeadline(ctx)
			defer cancel()
			_, _ = r.Opts.Placement.Refresh(ctx) // without a quorum the old view decides
		}
	}
	a.auditCall = router.NewLeaderCall(r, api.KindGroupCommand, auditLocal)
	return a
}

// kindRule says who may send requests of a kind. With the zero value, no user may.
type kindRule struct {
	api.Need
	// policyAware means that it applies access policies. Otherwise it is denied to a user whom a policy
	// restricts in a collection on which it needs a permission.
	policyAware bool
}

// Declare says who may send requests of a kind. Call it before the node serves.
func (r *Authorizer) Declare(kind api.Kind, need api.Need, policyAware bool) {
	r.kinds[kind] = kindRule{need, policyAware}
}

// OfCollection is a request of a feature that needs a permission on one collection.
type OfCollection interface{ CollectionName() string }

// NamesCollections reports whether the authorizer can find the collections of a request.
func NamesCollections(req api.Message) bool {
	_, known := requirements(api.Need{Scope: api.OnCollection}, req)
	return known
}

// requirement is a set of permissions on a collection (empty: on the cluster). Any one of them is sufficient.
type requirement struct {
	rights api.Rights
	on     string
}

// requirements lists the permissions that a request needs. It refines the need of the request's kind.
func requirements(n api.Need, req api.Message) (all []requirement, known bool) {
	known = n.Scope != 0
	switch n.Scope {
	case api.OnCluster:
		if q, ok := req.(*api.RunningRequest); ok && q.Cancel != "" {
			n.Rights = api.RightOperate
		}
		if q, ok := req.(*api.HoldRequest); ok && q.Seconds == 0 {
			return nil, known // it releases the user's own lease
		}
		return []requirement{{n.Rights, ""}}, known
	case api.OfUsers, api.OfAnybody:
		return nil, known
	}
	switch q := req.(type) {
	case *api.WatchRequest:
		if q.Hold != (api.RequestID{}) && q.Seconds > shortLeaseSeconds { // the lease retains history in all collections
			all = append(all, requirement{api.RightRead, ""})
		}
		return append(all, requirement{n.Rights, q.Collection}), known // no collection: read permission on the cluster
	case *api.CommitRequest:
		for i := range q.Collections {
			c := &q.Collections[i]
			if len(c.Reads)+len(c.Ranges)+len(c.Searches) > 0 {
				all = append(all, requirement{api.RightRead, c.Name})
			}
			if len(c.Writes) > 0 {
				all = append(all, requirement{api.RightWrite, c.Name})
			}
			if bypasses(c.Writes) {
				all = append(all, requirement{api.RightManage, c.Name})
			}
		}
		return all, known
	case *api.CreateCollectionRequest:
		if q.Implicit { // caused by the first write
			return []requirement{{api.RightWrite, q.Name}}, known
		}
		return []requirement{{n.Rights, q.Name}}, known
	case *api.AlterRequest:
		if q.Action == api.AlterCreateImplicitly {
			n.Rights = api.RightWrite
		}
		return append([]requirement{{n.Rights, q.Name}}, renameRequirements(q)...), known
	}
	on, ok := collectionOf(req)
	all = []requirement{{n.Rights, on}}
	if needsManage(req) {
		all = append(all, requirement{api.RightManage, on})
	}
	if returnsDocuments(req) {
		all = append(all, requirement{api.RightRead, on})
	}
	return all, known && ok
}

// renameRequirements lists what a change of names needs beside the manage permission on its Name. Grants stay
// with a name, so moving documents to another one takes the permissions that copying them would.
func renameRequirements(q *api.AlterRequest) []requirement {
	switch {
	case q.Action == api.AlterClone:
		return []requirement{{api.RightRead | api.RightManage, q.To}}
	case q.Action != api.AlterRename && q.Action != api.AlterUndrop, q.To == "", q.To == q.Name:
		return nil
	}
	all := []requirement{{api.RightManage, q.To}, {api.RightRead, q.Name}, {api.RightWrite, q.To}}
	if q.Rename == api.RenameSwap {
		all = append(all, requirement{api.RightRead, q.To}, requirement{api.RightWrite, q.Name})
	}
	return all
}

// onlyInserts reports whether the insert permission can stand for the write permission that a request needs on a
// collection. An insert fails if its ID exists, so it changes no document.
func onlyInserts(req api.Message, collection string) bool {
	changes := func(it api.WriteItem) bool { return it.Op != api.OpInsert }
	switch q := req.(type) {
	case *api.WriteRequest:
		return len(q.Items) > 0 && !slices.ContainsFunc(q.Items, changes)
	case *api.CommitRequest:
		return !slices.ContainsFunc(q.Collections, func(c api.TxnCollection) bool {
			return c.Name == collection && slices.ContainsFunc(c.Writes, changes)
		})
	case *api.UniqueValuesRequest: // it tells no more than the insert would
		return true
	case *api.CreateCollectionRequest:
		return q.Implicit
	case *api.AlterRequest:
		return q.Action == api.AlterCreateImplicitly && q.Name == collection
	}
	return false
}

// needsManage reports whether a request skips the schema, sets the creation time that a backup has, or reads a
// dropped collection.
func needsManage(req api.Message) bool {
	switch q := req.(type) {
	case *api.WriteRequest:
		return slices.ContainsFunc(q.Items, isPrivileged)
	case *api.ScanRequest:
		return q.Dropped
	}
	return false
}

func isPrivileged(it api.WriteItem) bool { return it.BypassValidation || it.RestoreCreatedAt != 0 }

// bypasses reports whether a write skips the collection's schema.
func bypasses(items []api.WriteItem) bool {
	return slices.ContainsFunc(items, func(it api.WriteItem) bool { return it.BypassValidation })
}

// returnsDocuments reports whether a write or lock request returns documents, which needs the read permission.
func returnsDocuments(req api.Message) bool {
	switch q := req.(type) {
	case *api.LockRequest:
		return true
	case *api.WriteRequest:
		return slices.ContainsFunc(q.Items, func(it api.WriteItem) bool { return it.ReturnDoc })
	}
	return false
}

// collectionOf returns the collection of a request. An empty name means all collections.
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
	case *api.IndexAdviceRequest:
		return q.Collection, true
	case *api.EvaluateRequest:
		return q.Collection, true
	case *api.UniqueValuesRequest:
		return q.Collection, true
	case *api.LockRequest:
		return q.Collection, true
	case *api.DropCollectionRequest:
		return q.Name, true
	case *api.CreateIndexRequest:
		return q.Collection, true
	case *api.ChangeIndexRequest:
		return q.Collection, true
	case OfCollection:
		return q.CollectionName(), true
	}
	return "", false
}

// Authorize denies a request if the caller lacks a permission. If the permission covers only some documents,
// it narrows a query to those.
func (r *Authorizer) Authorize(caller *Principal, kind api.Kind, req api.Message) *api.Error {
	want := r.kinds[kind]
	if caller == nil || want.Scope == api.OfAnybody {
		return nil
	}
	if changesPluginRecords(req) {
		return api.Refuse(api.CodeNotAllowed, "permission denied: only the cluster writes to %s (use idb plugin)", api.PluginRecords)
	}
	v := r.Opts.Placement.View()
	if len(v.Users) == 0 {
		return nil
	}
	c := caller
	on, simple := collectionOf(req)
	simple = simple && !returnsDocuments(req) && !needsManage(req) // it needs one permission
	if last := c.cacheFor(want.Rights).Load(); simple && last != nil && last.view == v && last.rights == want.Rights && last.on == on {
		return nil
	}
	s := c.scope(v)
	u := s.user
	if s.all {
		return nil
	}
	if u == nil {
		return c.loginError(v)
	}
	if own, ok := req.(*api.AccessRequest); ok && (own.Change == api.AccessList || own.Change == api.AccessSetPassword && own.User.Name == u.Name || asksAboutItself(own, u.Name)) {
		return nil // the list shows only this user
	}
	if q, ok := req.(*api.AccessRequest); ok {
		if decided, e := s.delegated(q); decided {
			return e
		}
	}
	if s.watchesOwnDatabase(req) {
		return nil
	}
	all, known := requirements(want.Need, req)
	if !known {
		return api.Refuse(api.CodeNotAllowed, "permission denied: requests of kind %d are internal", kind)
	}
	for _, n := range all {
		if n.rights == api.RightWrite && catalog.IsStored(n.on) { // its documents are definitions
			n.rights = api.RightManage
		}
		of, _, entries := unique.Named(n.on) // unique index entries belong to their collection
		if n.on == api.SessionRecords && c.keepsRecords(req) {
			continue
		}
		// A changed state would be replicated without validation, and a missing tombstone brings a document back.
		if (placement.IsLinkCollection(of) || of == Registries) && n.rights&api.RightRead == 0 && !v.Allowed(u, api.RightOperate, "") {
			return Denial(u.Name, api.RightOperate, "")
		}
		whole := v.Allowed(u, n.rights, of)
		if !whole && n.rights == api.RightWrite && !entries && onlyInserts(req, n.on) && v.Allowed(u, api.RightInsert, of) {
			whole, simple = true, false // the next request may be another kind of write
		}
		if !whole {
			prefixes := v.Prefixes(u, n.rights, of)
			if len(prefixes) == 0 || entries {
				return cmp.Or(s.denyDatabaseFeed(req), Denial(u.Name, n.rights, n.on))
			}
			if e := confine(req, n, prefixes, v.Level); e != nil {
				return e
			}
		}
		restricted, e := s.checkPolicy(want.policyAware, req, n)
		if e != nil {
			return e
		}
		if simple && whole && !restricted {
			c.remember(u, &allowed{v, n.rights, strings.Clone(n.on)})
		}
	}
	return nil
}

// Denial is the error for a user who has none of some permissions on a collection, or on the cluster if
// the name is empty.
func Denial(user string, rights api.Rights, on string) *api.Error {
	return api.Refuse(api.CodeNotAllowed, "permission denied: user %s lacks the %s permission on %s (grant it with idb role grant)",
		user, strings.ReplaceAll(rights.String(), ",", " or "), cmp.Or(on, "the cluster"))
}

var errNotLoggedIn = api.Refuse(api.CodeNotLoggedIn, "authentication required: log in as a user (CLI: IDB_USER and IDB_PASSWORD_FILE; programs: user@ in the address, or WithUser)")

// AllowSettings denies a shorter retention of the audit log, and a change of AuditAll, to a user who lacks
// the audit permission.
func (r *Authorizer) AllowSettings(ctx context.Context, caller *Principal, next *api.Settings) *api.Error {
	if next.AuditAll != 0 {
		switched := func(v *placement.View) bool {
			return (next.AuditAll == api.AuditAllOn) != (v.Settings.AuditAll == api.AuditAllOn)
		}
		if e := r.allowChange(ctx, caller, api.RightAudit, "changing the auditing of all operations", switched); e != nil {
			return e
		}
	}
	return r.allowChange(ctx, caller, api.RightAudit, "shortening the retention of the audit log", func(v *placement.View) bool {
		size, age := v.Settings.AuditLimits()
		return next.AuditBytes != 0 && next.AuditBytes < size || next.AuditSeconds != 0 && next.AuditSeconds < uint64(age/time.Second)
	})
}

// AllowSchedule denies new unencrypted backups to a user who may not read all documents. Encrypted backups
// disclose nothing: nodes encrypt only for the key in their own backup-key-file.
func (r *Authorizer) AllowSchedule(ctx context.Context, caller *Principal, next *api.CopySchedule) *api.Error {
	return r.allowChange(ctx, caller, api.RightRead, "scheduling unencrypted backups", func(v *placement.View) bool {
		now := &v.Copies.Schedule
		return next.Destination != "" && next.Key == "" && (next.Destination != now.Destination || now.Key != "")
	})
}

// allowChange requires one more permission on the cluster if a change is sensitive in the newest state.
func (r *Authorizer) allowChange(ctx context.Context, caller *Principal, right api.Rights, what string, sensitive func(*placement.View) bool) *api.Error {
	s := r.ScopeOf(caller)
	switch {
	case s.Has(right, ""):
		return nil
	case s.user == nil:
		return errNotLoggedIn
	}
	v, e := r.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	if sensitive(v) {
		return api.Refuse(api.CodeNotAllowed, "permission denied: %s needs the %s permission on the cluster, which user %s lacks (grant it with idb role grant)", what, right, s.user.Name)
	}
	return nil
}

// Stranger reports whether the caller is denied even the cluster status, as before a required login.
func (r *Authorizer) Stranger(caller *Principal) bool {
	return r.Authorize(caller, api.KindClusterStatus, nil) != nil
}

// newNodeLogin generates the password that nodes log in with.
func newNodeLogin() (placement.NodeLogin, error) {
	password := rand.Text()
	credentials, err := login.Credentials(api.NodeUser, password)
	return placement.NodeLogin{Password: password, Credentials: credentials}, err
}

// Access serves KindAccess. A caller without the users permission on the cluster sees only its own user, and the
// users and roles that it administers.
func (r *Authorizer) Access(ctx context.Context, caller *Principal, req *api.AccessRequest) (*api.AccessReply, *api.Error) {
	if req.Change != api.AccessList && req.Change != api.AccessExport {
		for _, name := range []string{req.User.Name, req.Role.Name, req.Provider.Name} { // the cluster stores them with the result
			if len(name) > placement.MaxAccessName {
				return nil, api.Refuse(api.CodeBadRequest, "invalid name %.40q…: the name of a user, role or provider has at most %d bytes", name, placement.MaxAccessName)
			}
		}
		if e := r.reauthorize(ctx, caller, req); e != nil {
			return nil, e
		}
		if v := r.Opts.Placement.View(); v.ClusterID != "" && !v.Ready && len(v.Users) == 0 { // a login would lock cluster init out
			return nil, api.Refuse(api.CodeUnavailable, "the cluster is still being formed (retry, or repeat idb cluster init)")
		}
		nodes, err := newNodeLogin()
		if err != nil {
			return nil, r.ToError(err, router.Subject{})
		}
		c := placement.Command{SetAccess: &placement.SetAccess{AccessRequest: *req, Nodes: nodes}}
		if _, e := r.ProposeCatalog(ctx, router.Subject{}, req.RequestID, router.FixedCommand(c)); e != nil {
			return nil, e
		}
	}
	v, e := r.CurrentView(ctx, "")
	if e != nil {
		return nil, e
	}
	if caller != nil && len(v.Users) > 0 {
		if s := caller.scope(v); s.user != nil && !v.Allowed(s.user, api.RightUsers, "") {
			return s.administered(), nil
		} else if s.user == nil && !s.all {
			return &api.AccessReply{}, nil // a new password or the first user has ended the login
		}
	}
	reply := &api.AccessReply{Roles: v.Roles, Providers: v.Providers, Revoked: v.Revoked}
	if req.Change == api.AccessExport {
		reply.Revisions, reply.Directory = v.Revisions(0, true), v.Directory.Export()
	}
	for i := range v.Users {
		reply.Users = append(reply.Users, v.Users[i].User)
		if key, ok := v.Users[i].Key(); ok {
			reply.Keys = append(reply.Keys, key)
		}
		if req.Change == api.AccessExport {
			reply.Credentials = append(reply.Credentials, v.Users[i].Credentials)
		}
	}
	return reply, nil
}

// RedactStatus removes the hot documents for users who may not list the queries of others. A user whom
// an access policy restricts gets no sizes of shard groups, which count hidden documents.
func (r *Authorizer) RedactStatus(caller *Principal, s *api.NodeStatus) {
	if len(s.Balancer.Hot) > 0 && r.Authorize(caller, api.KindQueries, &api.QueriesRequest{}) != nil {
		s.Balancer.Hot = nil
	}
	if scope := r.ScopeOf(caller); scope.Restricted("") && !scope.Has(api.RightOperate|api.RightMonitor, "") {
		s.Groups = slices.Clone(s.Groups)
		for i := range s.Groups {
			s.Groups[i].Documents, s.Groups[i].Bytes, s.Groups[i].Digest = 0, 0, 0
			leases := slices.Clone(s.Groups[i].Leases)
			for j := range leases {
				leases[j].Versions, leases[j].Bytes = 0, 0
			}
			s.Groups[i].Leases = leases
		}
	}
}
