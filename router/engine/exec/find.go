package exec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// findExecution holds the state of one find. Like a scan, it has shard groups, a read timestamp and history leases.
type findExecution struct {
	scanExecution
	want   *api.FindRequest
	query  scan.Query
	access scan.Access
	hash   uint64         // of what a cursor must be repeated with
	named  []string       // the only IDs that the filter admits; nil: any
	own    []api.Document // that the reader's transaction has written, in ID order

	natural  bool          // it is in insertion order; see order.go
	tailFrom hlc.Timestamp // the position of a tail's cursor

	nowMillis int64  // $$NOW; 0: it is the timestamp. See now.go.
	cursorID  string // empty: it has no cursor yet, or one from below cluster level 5

	rankIndex *placement.Index // of a ranked find; nil: it has no results

	optimistic *optimisticRead // nil: the find reads a snapshot
	running    *running.Query  // nil: it is not listed
	progress
}

// progress is what one attempt at a find has done.
type progress struct {
	sunk uint64        // see WithSink
	past scan.Position // the last document that was skipped or returned
	more bool          // documents may follow it

	target   *target // nil: it reads all groups that may have documents
	fetching bool    // the pass looks up documents that an earlier one has found

	cost    api.Cost
	spent   uint64 // microseconds at the shards, by the planner's model
	uses    []api.IndexUse
	plan    string // of one group, for the query log
	byIndex bool
	plans   []string // the index names of each different plan
	matched uint64   // documents
	learned bool     // a group has used a learned plan
}

// findAtSnapshot executes a find at one timestamp, and starts over if the catalog was out of date.
func (r *Executor) findAtSnapshot(
	ctx context.Context, caller *auth.Principal, lookups *lookupReads, run *running.Query, req *api.FindRequest, start time.Time, shrink int,
) (*api.FindPage, *api.Error) {
	var backoff router.Backoff
	for refreshed := false; ; {
		f := r.newFind(caller, lookups, req, start)
		f.running, f.shrink = run, shrink
		var page *api.FindPage
		e := f.prepare(ctx, true)
		if e == nil {
			e = f.fixTimestamp(ctx)
		}
		if e == nil && !req.Narrow { // see checkReadTime
			e = r.awaitTime(ctx, hlc.Timestamp(req.AtTime), router.Subject{Collection: req.Collection})
		}
		if e == nil {
			e = f.parse(f.fixNow(ctx))
		}
		prepared := e == nil
		if prepared {
			f.applyOrder()
			if len(req.Cursor) > 0 && !req.Tail {
				run.Resume(f.position(caller))
			}
			f.past.ID = cmp.Or(f.from.after, req.After, f.past.ID)
			var err error
			if page, err = f.execute(ctx); err == nil {
				r.recordQuery(req, f, page, nil)
				f.pause(caller, page)
				f.withhold(page)
				return page, nil
			}
			if errors.As(err, &e) && e == errSortItself {
				r.recordQuery(req, f, &api.FindPage{Cost: f.cost}, nil)
				return nil, api.Refuse(e.Code, "%s: %s", req.Collection, e.Message)
			}
			e = r.ToReadError(err, router.Subject{Collection: req.Collection})
		}
		if !refreshed && (r.lacksIndex(ctx, f.view, e) || prepared && f.precedesIndex(e)) {
			refreshed = true
			continue
		}
		if !prepared && e.Code == api.CodeStaleEpoch && f.mayRestart(ctx, e, &backoff) {
			continue
		}
		if !prepared {
			return nil, e
		}
		if !f.mayRestart(ctx, e, &backoff) {
			r.recordQuery(req, f, nil, e)
			return nil, e
		}
	}
}

// lacksIndex reports whether a query failed for want of an index, and this node's catalog was out of date.
func (r *Executor) lacksIndex(ctx context.Context, v *placement.View, e *api.Error) bool {
	if e == nil || e.Code != api.CodeIndexNeeded && e.Code != api.CodeIndexNotFound {
		return false
	}
	now, err := r.Opts.Placement.Refresh(ctx)
	return err == nil && now.Catalog != v.Catalog
}

// precedesIndex reports whether a new timestamp may give the query its index. A partition can move, while
// the query runs, to a new shard group, which has built its indexes after the query's timestamp.
func (f *findExecution) precedesIndex(e *api.Error) bool {
	lacks := e.Code == api.CodeIndexNeeded || e.Code == api.CodeIndexNotFound
	return lacks && f.want.AtTime == 0 && len(f.want.Cursor) == 0
}

func (r *Executor) newFind(caller *auth.Principal, lookups *lookupReads, req *api.FindRequest, start time.Time) *findExecution {
	f := &findExecution{want: req}
	f.caller, f.lookups = caller, lookups
	f.r, f.start, f.req = r, start, &api.ScanRequest{Collection: req.Collection, Prefix: req.Prefix, AtTime: req.AtTime, Reader: req.Reader}
	f.level, f.bound, f.seen = req.Level, time.Duration(min(req.MaxStale, maxStale))*time.Microsecond, hlc.Timestamp(max(req.Seen, req.NotBefore))
	f.notBefore = req.NotBefore
	return f
}

// prepare checks and parses the request, and finds its shard groups and indexes. With usePrefix,
// an ID prefix in the filter narrows the range to read.
func (f *findExecution) prepare(ctx context.Context, usePrefix bool) *api.Error {
	q := f.want
	if e := cmp.Or(f.checkParts(), f.sortOwn()); e != nil {
		return e
	}
	f.hash, f.partitions = hashOf(q), partitionsOf(ctx, q)
	var c findCursor
	if len(q.Cursor) > 0 && !q.Tail {
		var e *api.Error
		if c, e = decodeFindCursor(q.Cursor); e != nil {
			return e
		}
		if c.query != f.hash && c.query != f.hash^naturalHash {
			return api.Refuse(api.CodeBadCursor, "%s: the cursor is of another query (repeat the filter, sort and projection of the first page)", router.Subject{Collection: q.Collection})
		}
		f.req.Cursor, f.past.Key = c.scan, c.key
		f.cursorID, f.nowMillis = c.id, c.nowMillis
	}
	f.setCollation(router.Collation(nil, q.Collation))
	e := f.parseAndLocate(ctx, usePrefix)
	if e == nil && f.setCollation(router.Collation(f.coll, q.Collation)) {
		e = f.parseAndLocate(ctx, usePrefix)
	}
	if e == nil {
		e = f.matchSeries()
	}
	if e == nil {
		e = f.restrict()
	}
	if e == nil {
		e = f.chooseOrder(c.query)
	}
	if e == nil {
		f.applyOrder()
		f.access, e = f.allowedAccess()
	}
	if e == nil {
		f.filterIndexes(ctx)
		e = f.checkLevel()
	}
	if e == nil {
		e = f.chooseRankIndex(ctx)
	}
	return e
}

// setCollation reports whether the collation has changed. It leaves the caller's request unchanged, because another
// attempt may find another collection.
func (f *findExecution) setCollation(c doc.Raw) (changed bool) {
	if collation.Simple.Equal(c) {
		c = nil
	}
	if bytes.Equal(c, f.want.Collation) {
		return false
	}
	want := *f.want
	want.Collation = c
	f.want, f.req.Prefix = &want, want.Prefix
	return true
}

func (f *findExecution) parseAndLocate(ctx context.Context, usePrefix bool) *api.Error {
	now, _ := f.present(ctx)
	if e := f.parse(now); e != nil {
		return e
	}
	if p := f.query.Filter.IDPrefix(); usePrefix && f.query.Rank == nil && strings.HasPrefix(p, f.want.Prefix) && len(p) <= api.MaxIDBytes {
		f.req.Prefix = p
	}
	return f.locate(ctx)
}

// execute builds the plan, and makes a response of its first batch.
func (f *findExecution) execute(ctx context.Context) (*api.FindPage, error) {
	if err := f.openRank(ctx); err != nil {
		return nil, err
	}
	if err := f.placeOwn(ctx); err != nil {
		return nil, err
	}
	batch, err := f.firstBatch(ctx)
	if err != nil {
		return nil, err
	}
	q := f.want
	page := &api.FindPage{Time: uint64(f.from.time), Shown: f.query.Fields != nil, Uses: f.uses, Cost: f.cost}
	switch q.Want {
	case api.WantCount:
		n, _ := doc.Raw(batch.Docs[0].Body).Int()
		page.Count = min(uint64(n), cmp.Or(q.Limit, uint64(n)))
	case api.WantDistinct, api.WantGroups, api.WantParts:
		page.Count = f.sunk
		size := 0
		for i := range batch.Docs {
			size += len(batch.Docs[i].Body)
		}
		page.Values = slices.Grow(doc.AppendArrayHead(nil, len(batch.Docs)), size)
		for i := range batch.Docs {
			page.Values = append(page.Values, batch.Docs[i].Body...)
		}
	default:
		page.Docs, page.Ranked = batch.Docs, f.query.Rank != nil && f.query.Rank.InOrder || f.natural && len(q.Sort) == 0
	}
	if f.named != nil && len(f.named) <= maxDependencies {
		page.Named, page.IDs = true, f.named
	} else if f.dependsOnMatches() {
		page.Filter = plan.Necessary(f.query.Filter, txn.MaxFilterBytes)
	}
	err = f.finish(ctx, page)
	if err == nil && q.Upsert && f.query.Update != nil && len(q.Cursor) == 0 && len(page.Docs) == 0 && f.past.ID == q.After {
		err = f.upsert(ctx, page)
	}
	page.Cost.Groups, page.Cost.ReadVersion, page.Cost.WaitMicros = uint32(len(f.groups)), page.Time, router.Micros(f.start)
	if f.target != nil {
		f.target.describe(page)
	}
	return page, err
}

// dependsOnMatches reports whether a transaction's commit may validate a scan by its filter. Scores depend on other
// documents too, and under a policy the filter does not apply to the stored ones.
func (f *findExecution) dependsOnMatches() bool {
	return f.want.Narrow && f.optimistic == nil && f.query.Rank == nil && !hides(f.rules) && f.view.Level >= placement.Level5
}

// firstBatch runs the plan in the groups that a unique or global index names, or else in all that may have documents.
func (f *findExecution) firstBatch(ctx context.Context) (Batch, error) {
	if t := f.chooseTarget(ctx); t != nil {
		batch, err := t.run(ctx)
		if !errors.Is(err, errUntargeted) {
			f.target = t
			return batch, err
		}
	}
	batch, err := f.runPlan(ctx)
	readsAll := f.partitions == nil && len(f.groups) == len(f.r.allParts(f.view))
	if err == nil && f.optimistic == nil && f.level != api.LevelStale && readsAll {
		f.r.NoteClosed(f.from.time)
	}
	return batch, err
}

func (f *findExecution) runPlan(ctx context.Context) (batch Batch, err error) {
	root := f.newPlan()
	defer root.Close()
	err = root.Next(ctx, &batch)
	return batch, err
}

// finish gives the page a cursor if documents follow, and ends the history leases otherwise.
func (f *findExecution) finish(ctx context.Context, page *api.FindPage) error {
	// An optimistic find returns no cursor at its limit. Whether it had to fall back depends on hidden data.
	atLimit := f.want.Limit != 0 && uint64(len(page.Docs)) >= f.want.Limit
	switch {
	case f.want.Tail:
		page.Cursor = f.tailCursor()
	case !f.more, atLimit && f.query.Rules != nil && (f.want.Narrow || f.want.NoCursor):
		f.endLeases(ctx)
	case f.optimistic == nil:
		next, e := f.cursorAfter(ctx, f.past.ID)
		if e != nil {
			return e
		}
		if f.cursorID == "" && f.view.Level >= placement.Level5 {
			f.cursorID = running.NewCursorID(string(f.r.Opts.Self))
		}
		page.Cursor = findCursor{query: f.hash, key: f.past.Key, scan: next, id: f.cursorID, nowMillis: f.nowMillis}.encode()
	case !atLimit:
		return errTooLarge
	}
	return nil
}

// upsert responds with the document to insert if nothing matches.
func (f *findExecution) upsert(ctx context.Context, page *api.FindPage) error {
	id, body, err := f.query.Update.InsertContext(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		code := api.CodeBadQuery
		if failed, ok := errors.AsType[*query.Error](err); ok {
			code = failed.Code
		}
		e := api.Refuse(code, "%s: the update: %v", f.want.Collection, err)
		e.Mongo = MongoCode(err)
		return e
	}
	one := api.Document{Body: body}
	if id != nil {
		if one.ID, err = doc.StoredID(id); err != nil {
			return api.Refuse(api.CodeBadID, "%s: the _id of the document to insert: %v", f.want.Collection, err)
		}
	}
	page.Inserts, page.Docs = true, []api.Document{one}
	return nil
}

// recordPlan notes how a group found its documents, for the query log and for Explain.
func (f *findExecution) recordPlan(group placement.GroupID, res *scan.Result) {
	f.spent += res.Plan.Spent
	i := slices.IndexFunc(f.uses, func(u api.IndexUse) bool { return u.Group == uint32(group) })
	if f.fetching { // the plan remains that of the earlier pass
		f.plan = strings.TrimSuffix(f.plan, plan.IndexOnly)
		if i >= 0 {
			addFetched(&f.uses[i], res)
		}
		return
	}
	f.plan, f.matched = res.Plan.How, f.matched+res.Count
	if res.Plan.Indexes != "" {
		if !slices.Contains(f.plans, res.Plan.Indexes) {
			f.plans = append(f.plans, res.Plan.Indexes)
		}
		f.byIndex, f.plan = true, res.Plan.Indexes+": "+f.plan
	}
	if !f.want.Explain {
		return
	}
	if i < 0 {
		i, f.uses = len(f.uses), append(f.uses, api.IndexUse{})
	}
	u, before := &f.uses[i], f.uses[i]
	if err := api.Decode(res.Plan.Details, u); err != nil { // an older node sends none
		*u = api.IndexUse{}
	}
	u.Group, u.Index, u.How, u.Micros = uint32(group), res.Plan.Indexes, res.Plan.How, before.Micros+u.Micros
	u.Keys, u.Docs, u.Found, u.Bytes = before.Keys+res.Rows, before.Docs+res.Examined, before.Found+res.Count, before.Bytes+res.Bytes
	if before.How == u.How && len(before.Steps) == len(u.Steps) {
		for i := range u.Steps {
			u.Steps[i].Rows += before.Steps[i].Rows
		}
	}
}

// addFetched adds lookups by ID to the plan that has found the IDs.
func addFetched(u *api.IndexUse, res *scan.Result) {
	u.How, u.Keys, u.Docs, u.Bytes = strings.TrimSuffix(u.How, plan.IndexOnly), u.Keys+res.Rows, u.Docs+res.Examined, u.Bytes+res.Bytes
	for i := range u.Steps {
		if s := &u.Steps[i]; s.What == plan.FetchUncovered || s.What == plan.FetchAll {
			s.What, s.Rows = plan.FetchAll, s.Rows+res.Examined
		}
	}
}

// sendFound splits a response into pages. It sends all but the last, which has the other fields.
func (r *Executor) sendFound(req *api.FindRequest, last *api.FindPage, send router.Send) (*api.FindPage, *api.Error) {
	docs, size := last.Docs, 0
	from := 0
	for i := range docs {
		if size += len(docs[i].ID) + len(docs[i].Body) + len(docs[i].Meta) + 32; size < pageBytes && i-from < pageDocs {
			continue
		}
		if i == len(docs)-1 {
			break
		}
		if err := send(&api.FindPage{Docs: docs[from : i+1], Shown: last.Shown, Time: last.Time, Ranked: last.Ranked}); err != nil {
			return nil, r.ToReadError(err, router.Subject{Collection: req.Collection})
		}
		from, size = i+1, 0
	}
	last.Docs = docs[from:]
	return last, nil
}
