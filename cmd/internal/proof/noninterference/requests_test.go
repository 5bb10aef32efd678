package noninterference

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// action is a kind of random request, or a few requests that belong together.
type action struct {
	name   string
	weight int
	writes bool // to the collection of the trial
	run    func(*trial)
}

var actions = []action{
	{"get", 6, false, (*trial).get},
	{"scan", 4, false, (*trial).scan},
	{"count", 6, false, (*trial).count},
	{"find", 20, false, (*trial).find},
	{"distinct", 4, false, (*trial).distinct},
	{"explain", 3, false, (*trial).explain},
	{"pipeline", 12, false, func(x *trial) { x.aggregate(x.source(), x.pipeline()) }},
	{"text", 4, false, func(x *trial) { x.aggregate(x.name, x.textSearch()) }},
	{"vector", 3, false, func(x *trial) { x.aggregate(x.name, x.vectorSearch()) }},
	{"geo", 3, false, (*trial).geo},
	{"history", 4, false, (*trial).history},
	{"feed", 4, false, (*trial).feed},
	{"live", 3, false, (*trial).liveQuery},
	{"write", 9, true, (*trial).writeByID},
	{"write by filter", 4, true, func(x *trial) { x.writeWhere(api.RequestID{}) }},
	{"undelete", 2, true, (*trial).undelete},
	{"statement", 4, true, (*trial).statement},
	{"client transaction", 2, true, (*trial).clientTransaction},
	{"session transaction", 2, true, (*trial).sessionTransaction},
}

// trial is one action in one world. Its dice roll the same numbers in both.
type trial struct {
	*world
	dice
	session *engine.Session
	name    string // of the collection

	requests int
	sent     []api.Message
	observed bytes.Buffer
	found    bool // a response has a document, a value or a successful write
}

func (x *trial) raw(text string) []byte { return Value(x.t, text) }

// source is the collection, or sometimes the view.
func (x *trial) source() string { return x.pick(x.name, x.name, x.name, x.name, x.name, "view") }

// past returns a recent timestamp that stands for the same step in both worlds.
func (x *trial) past() uint64 { return x.marks[max(0, len(x.marks)-1-x.IntN(12))] }

func (x *trial) nowOrPast() uint64 {
	if at := x.past(); x.oneIn(6) {
		return at
	}
	return 0
}

// exchange sends a request as the native protocol does, and returns the parts of the response.
func (x *trial) exchange(kind api.Kind, req api.Message) (parts []api.Message, e *api.Error) {
	x.requests, x.sent = x.requests+1, append(x.sent, req)
	op, _ := x.engines[0].Operation(kind)
	own := op.NewRequest()
	if err := api.Decode(api.Append(nil, req), own); err != nil {
		x.t.Fatal(err)
	}
	last, e := op.Run(x.t.Context(), x.session, own, func(part api.Message) error {
		parts = append(parts, clone(x.t, part))
		return nil
	})
	if e != nil {
		return nil, e
	}
	return append(parts, last), nil
}

// send observes the response to a request, and returns its last part, or nil after an error.
func send[Reply any](x *trial, kind api.Kind, req api.Message) *Reply {
	parts, e := x.exchange(kind, req)
	if e != nil {
		x.observe(e)
		return nil
	}
	x.observe(parts)
	reply, _ := any(parts[len(parts)-1]).(*Reply)
	return reply
}

func (x *trial) get() {
	req := &api.GetRequest{Collection: x.name, IDs: []string{x.anyID()}, NoBody: x.oneIn(8), AtTime: x.nowOrPast()}
	for range x.IntN(3) {
		req.IDs = append(req.IDs, x.anyID())
	}
	if x.oneIn(8) {
		req.MaxBytes = 400
	}
	send[api.GetReply](x, api.KindGet, req)
}

// maxPages bounds how far a trial follows a cursor.
const maxPages = 3

func (x *trial) scan() {
	req := api.ScanRequest{
		Collection: x.name, Prefix: x.pick("", "", "", "a", "b", "c0"), Limit: uint32(x.IntN(9)), NoBody: x.oneIn(3), Reverse: x.oneIn(3), AnyOrder: x.oneIn(6), AtTime: x.nowOrPast(),
	}
	if x.oneIn(6) {
		req.MaxBytes = 900
	}
	for range maxPages {
		page := send[api.ScanPage](x, api.KindScan, new(req))
		if page == nil || len(page.Cursor) == 0 {
			return
		}
		req.Cursor = page.Cursor
	}
}

func (x *trial) count() {
	if x.oneIn(3) {
		send[api.CountReply](x, api.KindCount, &api.CountRequest{Collection: x.source(), Prefix: x.pick("", "", "a", "b")})
		return
	}
	req := x.query()
	req.Want = api.WantCount
	send[api.FindPage](x, api.KindFind, &req)
}

// query returns a filter, and how to find its documents.
func (x *trial) query() api.FindRequest {
	req := api.FindRequest{Collection: x.source(), Filter: x.raw(x.filter()), Foreign: x.oneIn(2), AtTime: x.nowOrPast(), RequireIndex: x.oneIn(20)}
	if req.Collection == "main" && x.oneIn(5) {
		req.Hint = x.pick(hints...)
	}
	if x.oneIn(40) && x.withholdsCosts() {
		req.MaxCost = uint64(1 + x.IntN(100))
	}
	return req
}

func (x *trial) documentQuery() api.FindRequest {
	req := x.query()
	req.Limit, req.NoCursor, req.Bare, req.Narrow = uint64(x.IntN(7)), x.oneIn(2), x.oneIn(2), x.oneIn(10)
	if x.oneIn(2) {
		req.Sort = x.raw(x.sort())
	}
	if x.oneIn(2) {
		req.Fields = x.raw(x.projection())
	}
	if x.oneIn(5) {
		req.Skip = uint64(x.IntN(4))
	}
	return req
}

func (x *trial) find() {
	req := x.documentQuery()
	if x.oneIn(4) {
		req.Limit, req.MaxDocs = 0, uint32(2+x.IntN(5))
	} else if x.oneIn(10) {
		req.Limit, req.MaxBytes = 0, 900
	}
	if _, e := x.exchange(api.KindFind, new(req)); e != nil && e.Code == api.CodeQueryFailed && req.Hint == "" && req.Collection != "view" {
		x.observe(e.Code)
		req.Hint, req.RequireIndex = api.Natural, false // which document fails first depends on the plan, a listed channel
	}
	for range maxPages {
		page := send[api.FindPage](x, api.KindFind, new(req))
		if page == nil || len(page.Cursor) == 0 || req.Limit > 0 {
			return
		}
		req.Cursor = page.Cursor
	}
}

func (x *trial) distinct() {
	req := x.query()
	req.Want, req.Field = api.WantDistinct, x.path()
	send[api.FindPage](x, api.KindFind, &req)
}

func (x *trial) explain() {
	if !x.withholdsCosts() {
		x.find()
		return
	}
	if x.oneIn(2) {
		send[api.AggregatePage](x, api.KindAggregate, &api.AggregateRequest{Collection: x.source(), Pipeline: x.raw(x.pipeline()), Foreign: true, Explain: true})
		return
	}
	req := x.documentQuery()
	req.Explain, req.PlanOnly = true, x.oneIn(3)
	send[api.FindPage](x, api.KindFind, &req)
}

func (x *trial) aggregate(collection, pipeline string) {
	send[api.AggregatePage](x, api.KindAggregate, &api.AggregateRequest{Collection: collection, Pipeline: x.raw(pipeline), Foreign: true})
}

func (x *trial) geo() {
	if x.oneIn(2) {
		x.aggregate(x.name, x.geoSearch())
		return
	}
	filter := fmt.Sprintf(`{%q: {"$near": {"$geometry": %s, "$maxDistance": 200000}}}`, x.pick("loc", "loc", "loc", "home"), x.point())
	send[api.FindPage](x, api.KindFind, &api.FindRequest{Collection: x.name, Filter: x.raw(filter), Limit: 3, Fields: x.raw(`{"loc": 1, "home": 1}`)})
}

// history ignores versions that differ only in concealed fields, which are as visible as version numbers.
func (x *trial) history() {
	parts, e := x.exchange(api.KindHistory, &api.HistoryRequest{Collection: x.name, ID: x.anyID()})
	if e != nil {
		x.observe(e)
		return
	}
	reply := parts[0].(*api.HistoryReply)
	reply.Versions = slices.CompactFunc(reply.Versions, func(a, b api.Document) bool { return bytes.Equal(a.Body, b.Body) })
	x.observe(reply)
}

// feed reads the events since a recent step. Where a page ends may depend on hidden changes, so it joins the pages.
func (x *trial) feed() {
	req := api.WatchRequest{Collection: x.name, After: x.past(), Before: x.oneIn(2), NoBody: x.oneIn(6), MaxEvents: uint32(x.IntN(4))}
	if x.oneIn(3) {
		req.Filter = x.raw(x.filter())
	}
	if x.oneIn(4) {
		send[api.ChangesPage](x, api.KindChanges, &api.ChangesRequest{Collection: x.name, After: max(req.After, x.filled), NoBody: req.NoBody})
		return
	}
	for more := true; more; {
		parts, e := x.exchange(api.KindWatch, new(req))
		if e != nil {
			x.observe(e)
			break
		}
		page := parts[0].(*api.WatchPage)
		for _, event := range page.Events {
			x.observe(event)
			x.observe(event.Inserts(req.Before))
		}
		x.checkOpaque(page.Until)
		req.From, more = page.Until, page.More
	}
	x.requests = 1
}

// liveSet is the user's set of live queries, which stays open between trials.
type liveSet struct {
	id, queries uint64
	results     [4][]api.Document // by the query's ID, modulo 4
}

func (s *liveSet) apply(u *api.LiveUpdate) {
	docs := &s.results[u.Query%4]
	if u.Reset || u.Error != nil {
		*docs = nil
	}
	for _, p := range u.Patches {
		if p.Op != api.LiveEnter {
			*docs = slices.Delete(*docs, int(p.From), int(p.From)+1)
		}
		if p.Op != api.LiveLeave {
			*docs = slices.Insert(*docs, int(p.To), p.Doc)
		}
	}
}

// liveQuery replaces the oldest of four queries, and observes the results of all. It does not compare patches, because
// a result that is read again has one for each new version number.
func (x *trial) liveQuery() {
	find := api.FindRequest{Collection: x.name, Filter: x.raw(x.filter())}
	if x.oneIn(4) {
		find.Want, find.Group = api.WantGroups, x.raw(fmt.Sprintf(`{"_id": "$%s", "sum": {"$sum": "$%s"}}`, x.pick("team", "email", "secret"), x.pick("n", "secret", "level")))
	} else if x.oneIn(2) {
		find.Sort, find.Limit, find.Fields = x.raw(x.sort()), uint64(1+x.IntN(4)), x.raw(x.pick("", x.projection()))
	}
	x.live.queries++
	x.session = x.users[0]
	parts, e := x.exchange(api.KindLive, &api.LiveRequest{
		Set: x.live.id, Remove: []uint64{x.live.queries - 4}, Add: []api.LiveQuery{{ID: x.live.queries, Find: find}}, MinTime: x.marks[len(x.marks)-1],
	})
	x.must(e)
	for _, part := range parts {
		page := part.(*api.LivePage)
		x.live.id = page.Set
		for _, u := range page.Updates {
			if x.live.apply(&u); u.Error != nil {
				x.observe(u)
			}
		}
	}
	for _, docs := range x.live.results {
		x.observe(docs)
	}
}

// item is a write by ID. One that can create a document avoids the IDs of hidden ones.
func (x *trial) item() api.WriteItem {
	switch x.IntN(10) {
	case 0:
		return api.WriteItem{Op: api.OpInsert, ID: x.userID(), Body: x.raw(x.newDocument())}
	case 1, 2:
		return api.WriteItem{Op: api.OpPut, ID: x.userID(), Body: x.raw(x.newDocument())}
	case 3:
		return api.WriteItem{Op: api.OpPut, ID: x.anyID(), Body: x.raw(x.newDocument()), Cond: api.CondPresent}
	case 4:
		return api.WriteItem{Op: api.OpUpsert, ID: x.userID(), Body: x.raw(x.update())}
	}
	return api.WriteItem{Op: api.OpUpdate, ID: x.anyID(), Body: x.raw(x.update()), FullLanguage: x.oneIn(2)}
}

func (x *trial) number() uint32 {
	c, _ := x.Places.View().Collection(x.name)
	return uint32(c.ID)
}

func (x *trial) writeByID() {
	item := x.item()
	if x.oneIn(12) {
		item = api.WriteItem{Op: api.OpDelete, ID: x.anyID()}
	}
	item.RequestID, item.ReturnDoc = x.RequestID(), item.Op != api.OpDelete && x.oneIn(2)
	send[api.WriteReply](x, api.KindWrite, &api.WriteRequest{Collection: x.name, Number: x.number(), Items: []api.WriteItem{item}})
}

// undelete deletes a document, and restores its last version.
func (x *trial) undelete() {
	id := x.userID()
	reply := send[api.GetReply](x, api.KindGet, &api.GetRequest{Collection: x.name, IDs: []string{id}})
	if reply == nil || reply.Results[0].Error != nil {
		return
	}
	for _, item := range []api.WriteItem{{Op: api.OpDelete}, {Op: api.OpRestore, RestoreVersion: reply.Results[0].Doc.Version, ReturnDoc: true}} {
		item.ID, item.RequestID = id, x.RequestID()
		send[api.WriteReply](x, api.KindWrite, &api.WriteRequest{Collection: x.name, Number: x.number(), Items: []api.WriteItem{item}})
	}
}

func (x *trial) writeWhere(transaction api.RequestID) *api.SessionWriteReply {
	where := &api.WriteWhere{Query: api.FindRequest{Filter: x.raw(x.filter()), Limit: uint64(1 + x.IntN(3))}, Delete: x.oneIn(10)}
	if !where.Delete {
		where.Query.Update = x.raw(x.update())
	}
	if x.oneIn(2) {
		where.Query.Sort, where.Query.Limit, where.Return = x.raw(x.sort()), 1, uint8(1+x.IntN(2))
	}
	return send[api.SessionWriteReply](x, api.KindSessionWrite, &api.SessionWriteRequest{Transaction: transaction, Collection: x.name, Where: where})
}

// statement is a write of the MongoDB port.
func (x *trial) statement() {
	st := engine.Statement{Collection: x.name, Update: x.raw(x.pick(x.update(), x.update(), x.newDocument())), Return: session.Return(x.IntN(3))}
	switch x.IntN(4) {
	case 0:
		st.Filter, st.Upsert = x.raw(fmt.Sprintf(`{"_id": %q}`, x.userID())), true
	case 1:
		st.Filter = x.raw(fmt.Sprintf(`{"_id": %q}`, x.anyID()))
	default:
		st.Filter, st.Sort = x.raw(x.filter()), x.raw(x.pick(x.sort(), x.sort(), ""))
	}
	x.requests, x.sent = x.requests+1, append(x.sent, &api.FindRequest{Collection: st.Collection, Filter: st.Filter, Sort: st.Sort, Update: st.Update, Upsert: st.Upsert})
	results, err := x.session.Execute(x.t.Context(), engine.BatchOptions{}, []engine.Statement{st})
	x.observe(results)
	x.observe(err)
}

// clientTransaction reads, and sends what it has read with the commit, as the Go client does.
func (x *trial) clientTransaction() {
	ids := []string{x.anyID(), x.anyID()}
	part := api.TxnCollection{Name: x.name, Number: x.number(), Writes: []api.WriteItem{x.item(), x.item()}[:1+x.IntN(2)]}
	reply := send[api.GetReply](x, api.KindGet, &api.GetRequest{Collection: x.name, IDs: ids})
	if reply == nil {
		return
	}
	for i, id := range slices.Compact(ids) {
		part.Reads = append(part.Reads, api.TxnRead{ID: id, At: reply.Results[i].Doc.UpdatedAt})
	}
	id := x.RequestID()
	send[api.CommitReply](x, api.KindCommit, &api.CommitRequest{ID: id, Born: id.Time, Attempt: 1, Collections: []api.TxnCollection{part}})
}

func (x *trial) sessionTransaction() {
	begun := send[api.SessionBeginReply](x, api.KindSessionBegin, &api.SessionBeginRequest{})
	if begun == nil {
		return
	}
	tx := begun.Transaction
	send[api.GetResult](x, api.KindSessionGet, &api.SessionGetRequest{Transaction: tx, Collection: x.name, ID: x.anyID(), ForUpdate: x.oneIn(2)})
	var written *api.SessionWriteReply
	if x.oneIn(2) {
		written = x.writeWhere(tx)
	} else {
		written = send[api.SessionWriteReply](x, api.KindSessionWrite, &api.SessionWriteRequest{Transaction: tx, Collection: x.name, Items: []api.WriteItem{x.item()}})
	}
	if written == nil { // the error has ended the transaction
		return
	}
	query := api.FindRequest{Collection: x.name, Filter: x.raw(x.filter()), Sort: x.raw(x.sort()), Fields: x.raw(x.projection()), Limit: 4}
	send[api.FindPage](x, api.KindSessionQuery, &api.SessionQueryRequest{Transaction: tx, Query: query})
	stages := x.raw(`[{"$sort":{"_id":1}},{"$project":{"_createdAt":0,"_updatedAt":0}}]`)
	pipeline := api.AggregateRequest{Collection: x.name, Pipeline: stages}
	send[api.AggregatePage](x, api.KindSessionAggregate, &api.SessionAggregateRequest{Transaction: tx, Query: pipeline})
	kept := &api.SessionAggregateRequest{Query: pipeline, Sources: []api.PipelineSource{{Collection: x.name}}}
	send[api.AggregatePage](x, api.KindSessionAggregate, kept)
	send[api.CommitReply](x, api.KindSessionCommit, &api.SessionEndRequest{Transaction: tx, Token: written.Token})
}
