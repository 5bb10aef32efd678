package router

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

// What is recorded, and where:
//
//	writes of a document    by the command itself: api.WriteRequest.By, txn.Part.By
//	refused writes          events.go, by the node that the client asked: there is no version that tells of them
//	reads                   here, in the document's group (else the collection's), before they are answered
//	administration          by the placement command: audit.With in the request's context
//	logins and refusals     events.go
//
// Only the node that a client is connected to knows who asks.

// by is who sends requests over a connection; empty: another node, or this one for itself.
func (r *Router) by(conn *wire.ConnInfo) audit.By {
	c, ok := callerOf(conn)
	if conn == nil || !ok {
		return ""
	}
	user := ""
	u, itself := c.user(r.opts.Placement.View())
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
		c.by = audit.NewBy(user, hostOf(conn.Remote), "idb")
		// A node's own client says for whom it was made.
		if _, via, ok := strings.Cut(conn.Hello.Client, viaMark); ok && (c.node || user == "" && sameHost(conn)) {
			protocol, address, _ := strings.Cut(via, " ")
			c.by = audit.NewBy(user, address, protocol)
		}
	}
	return c.by
}

// viaMark stands in a node's own client's name before the protocol and the address of who asks it.
const viaMark = " via "

// Via says in a context by which protocol and from where somebody asks this node's own client.
func Via(ctx context.Context, protocol, address string) context.Context {
	return context.WithValue(ctx, viaKey{}, viaMark+protocol+" "+hostOf(address))
}

type viaKey struct{}

// ViaOf is what the name of this node's own client has to end with, for what the context says.
func ViaOf(ctx context.Context) string {
	via, _ := ctx.Value(viaKey{}).(string)
	return via
}

func sameHost(conn *wire.ConnInfo) bool {
	return conn.Conn != nil && conn.Conn.LocalAddr() != nil && hostOf(conn.Conn.LocalAddr().String()) == hostOf(conn.Remote)
}

// signed notes in a request's context who asks, for requests whose record depends on it.
func (r *Router) signed(ctx context.Context, conn *wire.ConnInfo, kind api.Kind) context.Context {
	if conn == nil || !kind.Mutates() || kind == api.KindWrite || kind == api.KindCommit && !r.opts.Placement.View().Audits() {
		return ctx
	}
	return audit.With(ctx, r.by(conn), r.auditTime())
}

// auditTime is the time of an audit record. A node has no agreed time of day before it belongs to a cluster
// and just after a restart, so it uses its wall clock then.
func (r *Router) auditTime() uint64 {
	select {
	case <-r.opts.Settled:
	default:
		if r.opts.Settled != nil {
			return uint64(hlc.FromTime(time.Now()))
		}
	}
	return uint64(r.opts.Clock.Now())
}

// by is who writes, if the collection's writes are recorded. A request between nodes says it.
func (b *batch) by() audit.By {
	switch {
	case b.coll.Audit.Audited&api.AuditWrites == 0:
		return ""
	case b.conn == nil:
		return audit.By(b.req.By)
	}
	return b.r.by(b.conn)
}

// looked is what a request reads of one collection.
type looked struct {
	collection string
	ids        []string // empty: it may be any
	detail     string
}

// looksAt says what a request reads; empty collection: no documents.
func looksAt(req api.Message) (l looked) {
	switch q := req.(type) {
	case *api.GetRequest:
		return looked{q.Collection, q.IDs, ""}
	case *api.HistoryRequest:
		return looked{q.Collection, []string{q.ID}, ""}
	case *api.EvaluateRequest:
		return looked{q.Collection, nil, ""}
	case *api.LockRequest:
		return looked{q.Collection, []string{q.Document}, ""}
	case *api.ScanRequest:
		return looked{q.Collection, nil, "prefix " + q.Prefix}
	case *api.CountRequest:
		return looked{q.Collection, nil, "prefix " + q.Prefix}
	case *api.FindRequest:
		return looked{q.Collection, nil, query.Shape(q.Filter)}
	case *api.WatchRequest:
		return looked{q.Collection, nil, ""}
	case *api.WriteRequest:
		for i := range q.Items {
			if q.Items[i].ReturnDoc {
				l.collection, l.ids = q.Collection, append(l.ids, q.Items[i].ID)
			}
		}
	}
	return l
}

// recordRead records what a request of a client reads, if its collection is audited. What cannot be
// recorded is refused.
func (r *Router) recordRead(conn *wire.ConnInfo, kind api.Kind, req api.Message) *api.Error {
	if conn == nil {
		return nil
	}
	v := r.opts.Placement.View()
	if !v.Audits() {
		return nil
	}
	if q, ok := req.(*api.ChangesRequest); ok {
		req = &api.WatchRequest{Collection: q.Collection} // which reads the same
	}
	if q, ok := req.(*api.WatchRequest); ok && q.Collection == "" { // of several
		scope := feed.Scope{Database: q.Database}
		for i := range v.Collections {
			if name := v.Collections[i].Name; v.Collections[i].Audit.Audited&api.AuditReads != 0 && scope.Has(name) {
				if e := r.recordRead(conn, kind, &api.WatchRequest{Collection: name}); e != nil {
					return e
				}
			}
		}
		return nil
	}
	l := looksAt(req)
	name, _, entries := unique.Named(l.collection)
	if entries { // their IDs have documents' values
		l.ids, l.detail = nil, "entries of unique values"
	}
	c, ok := v.Collection(name)
	if !ok || c.Audit.Audited&api.AuditReads == 0 {
		return nil
	}
	by := r.by(conn)
	if by == "" {
		return nil // this node reads for itself
	}
	rec := audit.Record{Kind: audit.Read, By: by, Action: kind.String(), Collection: name, Detail: audit.Clean(l.detail, 1000)}
	groups := map[placement.GroupID][]audit.Record{}
	if len(l.ids) == 0 {
		groups[v.Owner(partitionOf(v, c, ""))] = []audit.Record{rec}
	}
	for _, id := range l.ids {
		if checkID(l.collection, id) != nil {
			continue // it will be refused
		}
		g := v.Owner(partitionOf(v, c, id))
		rec.ID = id
		groups[g] = append(groups[g], rec)
	}
	ctx, cancel := context.WithTimeout(r.txns.ctx, r.opts.Patience)
	defer cancel()
	for g, records := range groups {
		for len(records) > 0 {
			n := min(len(records), fsm.MaxCommands)
			if e := r.propose(ctx, v, g, fsm.Command{Audit: &fsm.Audit{Records: records[:n]}}); e != nil {
				return refuse(api.CodeUnavailable, "%s: the collection's reads are audited, and recording this one failed: %s (retry)", l.collection, e.Message)
			}
			records = records[n:]
		}
	}
	return nil
}

// propose has a group's leader carry out a command, at least once.
func (r *Router) propose(ctx context.Context, v *placement.View, id placement.GroupID, c fsm.Command) *api.Error {
	var p patience
	for {
		e := r.onLeader(ctx, v, id, false, subject{},
			func(ctx context.Context, g Group) error {
				_, err := g.Propose(ctx, c)
				return err
			},
			func(ctx context.Context, node placement.NodeID) error {
				body, err := fsm.AppendEntry(binary.AppendUvarint([]byte{peerVersion}, uint64(id)), []fsm.Command{c})
				if err == nil {
					_, err = r.call(ctx, node, api.KindGroupCommand, body, 0)
				}
				return err
			})
		if e == nil || !e.Code.Unknown() && !passing(e.Code) || !p.wait(ctx, r.opts.Patience) {
			return e
		}
	}
}

// serveCommand serves KindGroupCommand.
func (r *Router) serveCommand(ctx context.Context, body []byte) ([]byte, error) {
	d := readPeer(body)
	id := placement.GroupID(d.Uvarint32())
	commands, err := fsm.DecodeEntry(d.B)
	if err == nil && (len(commands) != 1 || commands[0].Audit == nil) {
		err = errors.New("it is no record of reads")
	}
	return r.atLeader(id, malformed(errors.Join(d.Err(), err), "command"), func(g Group) ([]byte, error) {
		_, err := g.Propose(ctx, commands[0])
		return nil, err
	})
}

const auditPage = 1 << 20

// audit serves KindAudit: the leader of the chain's group answers.
func (r *Router) audit(ctx context.Context, req *api.AuditRequest) (*api.AuditPage, *api.Error) {
	v, e := r.ready()
	if e != nil {
		return nil, e
	}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	most := auditPage
	if req.MaxBytes > 0 {
		most = min(most, int(req.MaxBytes))
	}
	page := new(api.AuditPage)
	ask := func(ctx context.Context, node placement.NodeID) error {
		sub := *req
		sub.Direct = true
		body, err := r.call(ctx, node, api.KindAudit, api.Append(nil, &sub), 0)
		if err == nil {
			err = api.Decode(body, page)
		}
		return err
	}
	if req.Group == 0 {
		return r.auditPlacement(ctx, v, req, most, page, ask)
	}
	if _, ok := v.Group(placement.GroupID(req.Group)); !ok {
		if placement.GroupID(req.Group) <= v.NextGroup {
			var none audit.Head // a group goes when it has no records, maybe after its caller has listed it
			return &api.AuditPage{KeptHash: none.Hash[:], LastHash: none.Hash[:]}, nil
		}
		return nil, refuse(api.CodeBadRequest, "there is no shard group g%d", req.Group)
	}
	e = r.onLeader(ctx, v, placement.GroupID(req.Group), req.Direct, subject{}, func(ctx context.Context, g Group) error {
		if _, err := g.Look(ctx, nil); err != nil { // it still leads, and has applied everything
			return err
		}
		p, err := g.AuditRecords(req.From, most)
		if err == nil {
			page = &api.AuditPage{Kept: p.Kept.Number, KeptHash: p.Kept.Hash[:], Last: p.Head.Number, LastHash: p.Head.Hash[:], Bytes: p.Bytes, Records: p.Records}
		}
		return err
	}, ask)
	if e != nil {
		return nil, e
	}
	return page, nil
}

// auditPlacement asks this node, then the other members.
func (r *Router) auditPlacement(ctx context.Context, v *placement.View, req *api.AuditRequest, most int, page *api.AuditPage, ask func(context.Context, placement.NodeID) error) (*api.AuditPage, *api.Error) {
	var p patience
	for {
		here, err := r.opts.Placement.Audit(ctx, req.From, most)
		if err == nil {
			return here, nil
		}
		for _, node := range v.Serving() {
			if req.Direct || node == r.opts.Self {
				continue
			}
			if err = ask(ctx, node); err == nil {
				return page, nil
			}
		}
		if req.Direct || !p.wait(ctx, r.opts.Patience) {
			return nil, r.wireReadError(err, subject{collection: "the audit log"})
		}
	}
}

// setAudit serves KindSetAudit. It answers when every group knows what it has to record.
func (r *Router) setAudit(ctx context.Context, req *api.SetAuditRequest) (*api.CollectionInfo, *api.Error) {
	if e := checkName(req.Collection); e != nil {
		return nil, e
	}
	s := subject{collection: req.Collection}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	c := placement.Command{SetAudit: &placement.SetAudit{Request: req.RequestID, Collection: req.Collection, Audit: req.Audited}}
	result, e := r.decide(ctx, s, req.RequestID, only(c))
	if e != nil {
		return nil, e
	}
	left := 0
	_, err := r.opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		c, ok := v.CollectionByID(placement.CollectionID(result.Collection.ID))
		left = len(c.Audit.Unheard)
		return !ok || left == 0
	})
	if err != nil {
		return nil, refuse(api.CodeOutcomeUnknown, "%s: the change is committed, but %s did not confirm it in time (repeat it to wait for the rest)", s, plural(left, "shard group"))
	}
	info := result.Collection
	info.Audited = req.Audited
	return &info, nil
}

// refused records that a request was denied. An empty detail stands for the permission that it needs.
//
// A node's own client mostly does not know where its user is connected. The request that caused its
// work fails too, and is recorded instead. Only the dashboard leaves the record to this client.
func (r *Router) refused(conn *wire.ConnInfo, kind api.Kind, req api.Message, no *api.Error, detail string) {
	rec := audit.Record{Kind: audit.Refusal, By: r.by(conn), Action: kind.String(), Code: no.Code, Detail: detail}
	if c, ok := callerOf(conn); ok && c.isNode() && (rec.By.Protocol() != "http" || kind == api.KindHold) {
		return
	}
	if q, ok := req.(*api.AggregateRequest); ok {
		rec.Collection = q.Collection
	} else if all, _ := needs(kind, req); len(all) > 0 {
		rec.Collection, rec.Detail = all[0].on, cmp.Or(detail, all[0].rights.String())
	}
	r.event(rec)
}

// refusedWrite records that a write into a collection whose writes are audited was refused. An answer
// after which the client tries again refuses nothing yet.
func (r *Router) refusedWrite(conn *wire.ConnInfo, collection, id, action string, no *api.Error) {
	switch {
	case conn == nil, no.Code >= api.CodeNotLeader, no.Code == api.CodeTxnConflict, no.Code == api.CodeTxnAborted, no.Code == api.CodeNotAttempted:
		return
	}
	c, ok := r.opts.Placement.View().Collection(collection)
	if !ok || c.Audit.Audited&api.AuditWrites == 0 {
		return
	}
	if by := r.by(conn); by != "" {
		r.event(audit.Record{Kind: audit.Write, By: by, Action: action, Collection: collection, ID: audit.Clean(id, api.MaxIDBytes), Code: no.Code})
	}
}

// writeAudited serves KindWrite.
func (r *Router) writeAudited(ctx context.Context, conn *wire.ConnInfo, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	reply, e := r.writeFor(ctx, conn, req)
	if e != nil {
		r.refusedWrite(conn, req.Collection, "", "write", e)
		return nil, e
	}
	for i := range reply.Results {
		no := reply.Results[i].Error
		if no == nil {
			continue
		}
		action := "update"
		switch req.Items[i].Op {
		case api.OpInsert:
			action = "insert"
		case api.OpDelete:
			action = "delete"
		}
		r.refusedWrite(conn, req.Collection, req.Items[i].ID, action, no)
	}
	return reply, nil
}

// commitAudited serves KindCommit. A refusal is of the whole transaction: its first document in each
// collection stands for all.
func (r *Router) commitAudited(ctx context.Context, conn *wire.ConnInfo, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	reply, e := r.commit(ctx, req)
	if e == nil {
		return reply, nil
	}
	for i := range req.Collections {
		if c := &req.Collections[i]; len(c.Writes) > 0 {
			r.refusedWrite(conn, c.Name, c.Writes[0].ID, "transaction", e)
		}
	}
	return nil, e
}

// meddled records what people do to others' work, which changes no catalog.
func (r *Router) meddled(conn *wire.ConnInfo, req api.Message) {
	rec := audit.Record{Kind: audit.Admin}
	switch q := req.(type) {
	case *api.TxnAbortRequest:
		rec.Action, rec.Detail = "abort transaction", fmt.Sprintf("%x-%x", q.Time, q.Random[:min(len(q.Random), 6)])
	case *api.RunningRequest:
		if q.Cancel != "" {
			rec.Action, rec.Detail = "end query", q.Cancel
		}
	}
	if rec.Action != "" && conn != nil {
		rec.By = r.by(conn)
		r.event(rec)
	}
}

// Certified records that a user's certificate has opened a connection.
func (r *Router) Certified(user, address string) {
	if _, ok := r.opts.Placement.View().User(user); ok {
		r.event(audit.Record{Kind: audit.Login, By: audit.NewBy(user, hostOf(address), "idb"), Action: "login", Detail: "by certificate"})
	}
}
