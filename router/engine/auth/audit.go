package auth

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// Only the gateway knows the user of a request. Audit records are written as follows:
//
//	document writes     by the command itself: api.WriteRequest.By, txn.Part.By
//	rejected writes     events.go, by the gateway, because no version records them
//	reads               here, before the response, in the document's group (else the collection's)
//	administration      by the placement command: audit.With in the request's context
//	logins and denials  events.go

// Actor returns the caller's audit identity. It is empty for another node, and for this node itself.
func (r *Authorizer) Actor(caller *Principal) audit.By {
	c := caller
	if c == nil {
		return ""
	}
	user := ""
	u, itself := c.user(r.Opts.Placement.View())
	if itself {
		return ""
	}
	if u != nil {
		user = u.Name
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.by == "" || c.byUser != user {
		c.byUser = user
		from := c.origin
		if c.conn != nil {
			from = origin{"idb", hostOf(c.conn.Remote)}
			// A node's internal client names the origin of its user.
			if _, via, ok := strings.Cut(c.conn.Hello.Client, viaMark); ok && (c.node || user == "" && sameHost(c.conn)) {
				from.protocol, from.address, _ = strings.Cut(via, " ")
			}
		}
		c.by = audit.NewBy(user, from.address, from.protocol)
	}
	return c.by
}

// viaMark precedes the user's protocol and address in the name of a node's internal client.
const viaMark = " via "

// Via records in a context the protocol and address of the user for whom this node acts.
func Via(ctx context.Context, protocol, address string) context.Context {
	return context.WithValue(ctx, viaKey{}, origin{protocol, hostOf(address)})
}

type viaKey struct{}

// origin is the protocol and the address by which a user is connected.
type origin struct{ protocol, address string }

// ViaOf returns the name suffix of an internal client for the origin in a context.
func ViaOf(ctx context.Context) string {
	from, ok := ctx.Value(viaKey{}).(origin)
	if !ok {
		return ""
	}
	return viaMark + from.protocol + " " + from.address
}

func sameHost(conn *wire.ConnInfo) bool {
	return conn.Conn != nil && conn.Conn.LocalAddr() != nil && hostOf(conn.Conn.LocalAddr().String()) == hostOf(conn.Remote)
}

// WithActor records the caller in the context of a request whose audit record or quotas need it.
func (r *Authorizer) WithActor(ctx context.Context, caller *Principal, kind api.Kind) context.Context {
	if caller == nil || !kind.Mutates() || kind == api.KindWrite || kind == api.KindCommit && !r.Opts.Placement.View().Audits() {
		return ctx
	}
	return audit.With(r.WithQuotas(ctx, caller), r.Actor(caller), r.auditTime())
}

// auditTime is the time of an audit record. A node has no agreed time of day before it belongs to a cluster
// and just after a restart, so it uses its wall clock then.
func (r *Authorizer) auditTime() uint64 {
	select {
	case <-r.Opts.Settled:
	default:
		if r.Opts.Settled != nil {
			return uint64(hlc.FromTime(time.Now()))
		}
	}
	return uint64(r.Opts.Clock.Now())
}

// readAccess is what a request reads of one collection.
type readAccess struct {
	collection string
	ids        []string // empty: any document
	detail     string
}

// readsOf returns what a request reads. The collection is empty if it reads no documents.
func readsOf(req api.Message) (l readAccess) {
	switch q := req.(type) {
	case *api.GetRequest:
		return readAccess{q.Collection, q.IDs, ""}
	case *api.HistoryRequest:
		return readAccess{q.Collection, []string{q.ID}, ""}
	case *api.EvaluateRequest:
		return readAccess{q.Collection, nil, ""}
	case *api.LockRequest:
		return readAccess{q.Collection, []string{q.Document}, ""}
	case *api.ScanRequest:
		return readAccess{q.Collection, nil, "prefix " + q.Prefix}
	case *api.CountRequest:
		return readAccess{q.Collection, nil, "prefix " + q.Prefix}
	case *api.FindRequest:
		return readAccess{q.Collection, nil, query.Shape(q.Filter)}
	case *api.WatchRequest:
		return readAccess{q.Collection, nil, ""}
	case *api.WriteRequest:
		for i := range q.Items {
			if q.Items[i].ReturnDoc {
				l.collection, l.ids = q.Collection, append(l.ids, q.Items[i].ID)
			}
		}
	}
	return l
}

// auditedBefore returns a collection with audited reads that has had a name, if the request may read the past.
func auditedBefore(v *placement.View, name string, req api.Message) *placement.Collection {
	past := false
	switch q := req.(type) {
	case *api.GetRequest:
		past = q.AtTime != 0
	case *api.ScanRequest:
		past = q.AtTime != 0 || len(q.Cursor) > 0
	case *api.FindRequest:
		past = q.AtTime != 0 || len(q.Cursor) > 0
	case *api.WatchRequest:
		past = true
	}
	for i := 0; past && i < len(v.Journal.Changes); i++ {
		if x := &v.Journal.Changes[i]; x.From == name {
			if c, _ := v.CollectionByID(placement.CollectionID(x.Collection.ID)); c.Audit.Audited&api.AuditReads != 0 {
				return &c
			}
		}
	}
	return nil
}

// RecordRead records a client's read of an audited collection. The read fails if it cannot be recorded.
func (r *Authorizer) RecordRead(caller *Principal, kind api.Kind, req api.Message) *api.Error {
	if caller == nil {
		return nil
	}
	v := r.Opts.Placement.View()
	if !v.Audits() {
		return nil
	}
	if q, ok := req.(*api.ChangesRequest); ok {
		req = &api.WatchRequest{Collection: q.Collection} // it reads the same data
	}
	if q, ok := req.(*api.WatchRequest); ok && q.Collection == "" { // several collections
		for c := range v.Collections.Audited() {
			if c.Audit.Audited&api.AuditReads != 0 && router.InDatabase(q.Database, c.Name) {
				if e := r.RecordRead(caller, kind, &api.WatchRequest{Collection: c.Name}); e != nil {
					return e
				}
			}
		}
		return nil
	}
	l := readsOf(req)
	name, _, entries := unique.Named(l.collection)
	if entries { // their IDs contain document values
		l.ids, l.detail = nil, "entries of unique values"
	}
	c, ok := v.Collection(name)
	if former := auditedBefore(v, name, req); former != nil {
		c, ok = former, true
	}
	if !ok && v.Settings.Audits(name) && router.CheckName(name) == nil { // this node may not know of it yet
		c, ok = &placement.Collection{Name: name, Audit: placement.AuditOf{Audited: api.AuditReads}}, true
	}
	if !ok || c.Audit.Audited&api.AuditReads == 0 {
		return nil
	}
	by := r.Actor(caller)
	if by == "" {
		return nil // an internal read
	}
	rec := audit.Record{Kind: audit.Read, By: by, Action: kind.String(), Collection: name, Detail: audit.Clean(l.detail, 1000)}
	groups := map[placement.GroupID][]audit.Record{}
	if len(l.ids) == 0 {
		groups[v.Owner(router.PartitionOf(v, c, ""))] = []audit.Record{rec}
	}
	for _, id := range l.ids {
		if router.CheckID(l.collection, id) != nil {
			continue // it is rejected later
		}
		g := v.Owner(router.PartitionOf(v, c, id))
		rec.ID = id
		groups[g] = append(groups[g], rec)
	}
	ctx, cancel := context.WithTimeout(r.Background, r.Opts.RetryTimeout)
	defer cancel()
	for g, records := range groups {
		for some := range slices.Chunk(records, fsm.MaxCommands) {
			if e := r.propose(ctx, v, g, fsm.Command{Audit: &fsm.Audit{Records: some}}); e != nil {
				return api.Refuse(api.CodeUnavailable, "%s: the collection's reads are audited, and recording this one failed: %s (retry)", l.collection, e.Message)
			}
		}
	}
	return nil
}

// propose applies a command in a shard group, at least once.
func (r *Authorizer) propose(ctx context.Context, v *placement.View, id placement.GroupID, c fsm.Command) *api.Error {
	var p router.Backoff
	for {
		_, e := r.auditCall.Do(ctx, v, router.Subject{}, &auditRequest{id, []fsm.Command{c}})
		if e == nil || !e.Code.Unknown() && !router.IsTransient(e.Code) || !p.Wait(ctx, r.Opts.RetryTimeout) {
			return e
		}
	}
}

// auditRequest has a group's leader log one command with audit records.
type auditRequest struct {
	group    placement.GroupID
	commands []fsm.Command
}

func (q *auditRequest) GroupID() placement.GroupID { return q.group }

func (q *auditRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Commands(c, &q.commands, func(x fsm.Command) bool { return x.Audit != nil })
	if len(q.commands) != 1 {
		c.Reject("%d commands", len(q.commands))
	}
}

func auditLocal(ctx context.Context, g router.Group, q *auditRequest) (*struct{}, error) {
	_, err := g.Propose(ctx, q.commands[0])
	return nil, err
}

const auditPage = 1 << 20

// Audit serves KindAudit from the leader of the group that stores the chain.
func (r *Authorizer) Audit(ctx context.Context, req *api.AuditRequest) (*api.AuditPage, *api.Error) {
	v, e := r.ReadyView()
	if e != nil {
		return nil, e
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	most := auditPage
	if req.MaxBytes > 0 {
		most = min(most, int(req.MaxBytes))
	}
	page := new(api.AuditPage)
	request := func(ctx context.Context, node placement.NodeID) error {
		sub := *req
		sub.Direct = true
		body, err := r.Call(ctx, node, api.KindAudit, api.Append(nil, &sub), 0)
		if err == nil {
			err = api.Decode(body, page)
		}
		return err
	}
	if req.Group == 0 {
		return r.auditPlacement(ctx, v, req, most, page, request)
	}
	if _, ok := v.Group(placement.GroupID(req.Group)); !ok {
		if placement.GroupID(req.Group) <= v.NextGroup {
			var none audit.Head // a group without records may be removed after the caller listed it
			return &api.AuditPage{KeptHash: none.Hash[:], LastHash: none.Hash[:]}, nil
		}
		return nil, api.Refuse(api.CodeBadRequest, "there is no shard group g%d", req.Group)
	}
	e = r.OnLeader(ctx, v, placement.GroupID(req.Group), req.Direct, router.Subject{}, func(ctx context.Context, g router.Group) error {
		if _, err := g.ReadClock(ctx, nil); err != nil { // confirms leadership and that the log is applied
			return err
		}
		p, err := g.AuditRecords(req.From, most)
		if err == nil {
			page = &api.AuditPage{Kept: p.Kept.Number, KeptHash: p.Kept.Hash[:], Last: p.Head.Number, LastHash: p.Head.Hash[:], Bytes: p.Bytes, Records: p.Records}
		}
		return err
	}, request)
	if e != nil {
		return nil, e
	}
	return page, nil
}

// auditPlacement reads the placement group's audit log from this node, or else from another member.
func (r *Authorizer) auditPlacement(ctx context.Context, v *placement.View, req *api.AuditRequest, most int, page *api.AuditPage, request func(context.Context, placement.NodeID) error) (*api.AuditPage, *api.Error) {
	var p router.Backoff
	for {
		local, err := r.Opts.Placement.Audit(ctx, req.From, most)
		if err == nil {
			return local, nil
		}
		for _, node := range v.Serving() {
			if req.Direct || node == r.Opts.Self {
				continue
			}
			if err = request(ctx, node); err == nil {
				return page, nil
			}
		}
		if req.Direct || !p.Wait(ctx, r.Opts.RetryTimeout) {
			return nil, r.ToReadError(err, router.Subject{Collection: "the audit log"})
		}
	}
}

// SetAudit serves KindSetAudit. It returns when every shard group has applied the setting.
func (r *Authorizer) SetAudit(ctx context.Context, req *api.SetAuditRequest) (*api.CollectionInfo, *api.Error) {
	if e := router.CheckName(req.Collection); e != nil {
		return nil, e
	}
	s := router.Subject{Collection: req.Collection}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	c := placement.Command{SetAudit: &placement.SetAudit{Request: req.RequestID, Collection: req.Collection, Audit: req.Audited}}
	result, e := r.ProposeCatalog(ctx, s, req.RequestID, router.FixedCommand(c))
	if e != nil {
		return nil, e
	}
	left := 0
	_, err := r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		c, ok := v.CollectionByID(placement.CollectionID(result.Collection.ID))
		left = len(c.Unheard)
		return !ok || left == 0
	})
	if err != nil {
		return nil, api.Refuse(api.CodeOutcomeUnknown, "%s: the change is committed, but %s did not confirm it in time (repeat it to wait for the rest)", s, router.Plural(left, "shard group"))
	}
	info := result.Collection
	info.Audited = req.Audited
	return &info, nil
}

// RecordDenial records that a request was denied. An empty detail stands for the required permission. An
// internal client usually does not know its user's address, so its denial is skipped: the user's request fails
// too, and is recorded instead. Only the dashboard relies on the internal client's record.
func (r *Authorizer) RecordDenial(caller *Principal, kind api.Kind, req api.Message, rejection *api.Error, detail string) {
	rec := audit.Record{Kind: audit.Refusal, By: r.Actor(caller), Action: kind.String(), Code: rejection.Code, Detail: detail}
	if caller != nil && caller.IsNode() && (rec.By.Protocol() != "http" || kind == api.KindHold) || r.RecordedAsWrite(rejection.Message) {
		return
	}
	if q, ok := req.(*api.AggregateRequest); ok {
		rec.Collection = q.Collection
	} else if all, _ := requirements(r.kinds[kind].Need, req); len(all) > 0 {
		rec.Collection, rec.Detail = all[0].on, cmp.Or(detail, all[0].rights.String())
	}
	r.RecordEvent(rec)
}

// RecordRejectedWrite records a rejected write to an audited collection. It skips errors that the client retries.
func (r *Authorizer) RecordRejectedWrite(caller *Principal, collection, id, action string, rejection *api.Error) {
	switch {
	case caller == nil, rejection.Code >= api.CodeNotLeader, rejection.Code == api.CodeTxnConflict, rejection.Code == api.CodeTxnAborted, rejection.Code == api.CodeNotAttempted:
		return
	}
	c, ok := r.Opts.Placement.View().Collection(collection)
	if !ok || c.Audit.Audited&api.AuditWrites == 0 {
		return
	}
	if router.CheckID(collection, id) != nil {
		id = audit.Clean(id, api.MaxIDBytes)
	}
	if by := r.Actor(caller); by != "" {
		r.RecordEvent(audit.Record{Kind: audit.Write, By: by, Action: action, Collection: collection, ID: id, Code: rejection.Code})
	}
}

// RecordedAsWrite reports whether RecordRejectedWrite has recorded a denial, by its message. Only that of a document
// begins with a collection and an ID.
func (r *Authorizer) RecordedAsWrite(denial string) bool {
	name, _, _ := strings.Cut(denial, "/")
	c, ok := r.Opts.Placement.View().Collection(name)
	return ok && c.Audit.Audited&api.AuditWrites != 0
}

// recordBypass records writes that skip the schema of a collection, whether or not it is audited.
func (r *Authorizer) recordBypass(caller *Principal, collection string, items []api.WriteItem) {
	if caller == nil || !slices.ContainsFunc(items, isPrivileged) {
		return
	}
	// This node may not know of the schema yet, so only a restore depends on it.
	if c, ok := r.Opts.Placement.View().Collection(collection); bypasses(items) || ok && c.Policy(api.PolicySchema) != nil {
		r.RecordEvent(audit.Record{Kind: audit.Admin, By: r.Actor(caller), Action: "bypass validation", Collection: collection})
	}
}

// RecordIntervention records what causes no catalog change: the abort of a transaction or query, and the
// bypass of a schema.
func (r *Authorizer) RecordIntervention(caller *Principal, req api.Message) {
	rec := audit.Record{Kind: audit.Admin}
	switch q := req.(type) {
	case *api.WriteRequest:
		r.recordBypass(caller, q.Collection, q.Items)
	case *api.CommitRequest:
		for i := range q.Collections {
			if c := &q.Collections[i]; bypasses(c.Writes) { // a revert sets creation times, and is validated
				r.recordBypass(caller, c.Name, c.Writes)
			}
		}
	case *api.TxnAbortRequest:
		rec.Action, rec.Detail = "abort transaction", fmt.Sprintf("%x-%x", q.Time, q.Random[:min(len(q.Random), 6)])
	case *api.RunningRequest:
		if q.Cancel != "" {
			rec.Action, rec.Detail = "end query", q.Cancel
		}
	}
	if rec.Action != "" && caller != nil {
		rec.By = r.Actor(caller)
		r.RecordEvent(rec)
	}
}

// Certified records that a user's certificate has opened a connection.
func (r *Authorizer) Certified(user, address string) {
	if _, ok := r.Opts.Placement.View().User(user); ok {
		r.RecordEvent(audit.Record{Kind: audit.Login, By: audit.NewBy(user, hostOf(address), "idb"), Action: "login", Detail: "by certificate"})
	}
}
