package exec

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/running"
)

// Sizes of a find.
const (
	// defaultFindDocs and defaultFindBytes end an answer that was asked for without
	// limits; the cursor goes on.
	defaultFindDocs  = 100_000
	defaultFindBytes = 8 << 20
	// maxSorted is how many bytes of documents may be sorted without a Limit. Every
	// answer reads the collection once, so that a large sort would never end.
	maxSorted = 256 << 20
	// maxDistinct is how much memory the groups of one answer may take, and the distinct values that a shard
	// group sends at a time. maxListed is how many bytes all distinct values may have, as in MongoDB.
	maxDistinct = 8 << 20
	maxListed   = 16 << 20
	// skipDocs and skipBytes are how many documents are left out at a time. They are
	// known by their places only.
	skipDocs  = 100_000
	skipBytes = 16 << 20
	// findMemory is what the parts of all groups may hold together on their way.
	findMemory = 4 << 20
	// maxLookups is how many documents one group is asked for by ID at a time.
	maxLookups = 1000
)

// finding is one find request on its way. It reads what a scan reads (the groups, a
// timestamp, leases on history), but has the groups look for what is wanted.
type finding struct {
	scanning
	want  *api.FindRequest
	terms terms
	query uint64 // a hash of all that a cursor must be repeated with
	past  place  // only documents behind it are wanted
	cost  api.Cost

	own    []api.Document                 // the reader's, in order of their IDs
	except map[placement.GroupID][]string // whose place they take, in the same order
	named  []string                       // the IDs that the filter names; nil: none

	indexes allowedIndexes
	uses    []api.IndexUse
	plan    string // how a group has found documents, for people
	byIndex bool
	run     *running.Query // as people see it
	spent   uint64         // what the groups have cost, in microseconds by the planner's reckoning
}

// Find serves KindFind. Pages but the last go to send; the last is returned.
func (r *Executor) Find(ctx context.Context, caller *auth.Principal, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
	start := time.Now()
	if page := r.smallFind(ctx, req, start); page != nil { // it ends too soon to be listed as running
		return r.sendFound(req, page, send)
	}
	ctx, cancel := inTime(ctx)
	defer cancel()
	run := r.begin(caller, req, cancel)
	defer run.End()
	page, e := r.findFor(ctx, caller, run, req, start, send)
	if e != nil && run.Ended() {
		return nil, Canceled(run)
	}
	return page, e
}

func (r *Executor) findFor(ctx context.Context, caller *auth.Principal, run *running.Query, req *api.FindRequest, start time.Time, send router.Send) (*api.FindPage, *api.Error) {
	var p router.Backoff
	for asked := false; ; {
		f := &finding{want: req, run: run}
		f.r, f.start = r, start
		e := f.prepare(ctx)
		if !asked && r.lacksIndex(ctx, f.view, e) {
			asked = true
			continue
		}
		if e != nil {
			return nil, e
		}
		if len(req.Cursor) > 0 {
			run.Resume(f.place(caller))
		}
		page, e := f.answer(ctx)
		if e == nil {
			r.answered(req, f, page, nil)
			f.pause(caller, page)
			return r.sendFound(req, page, send)
		}
		if !asked && r.lacksIndex(ctx, f.view, e) {
			asked = true
			continue
		}
		// As for a scan: the name may stand for another collection than this node
		// knew, and the moment may have passed a short retention.
		late := e.Code == api.CodeHistoryExpired && len(req.Cursor) == 0 && req.AtTime == 0
		if !r.RefreshStale(ctx, e, false, &p) && !(late && p.Wait(ctx, r.Opts.Patience)) {
			r.answered(req, f, nil, e)
			return nil, e
		}
	}
}

// lacksIndex says that a query was refused for want of an index, and that this node did not know
// all indexes. Another node may have said already that one is complete.
func (r *Executor) lacksIndex(ctx context.Context, v *placement.View, e *api.Error) bool {
	if e == nil || e.Code != api.CodeIndexNeeded && e.Code != api.CodeIndexNotFound {
		return false
	}
	now, err := r.Opts.Placement.Refresh(ctx)
	return err == nil && now.Catalog != v.Catalog
}

// inTime ends a little before a request's deadline, so that the client still hears
// what was waited for.
func inTime(ctx context.Context) (context.Context, context.CancelFunc) {
	end, ok := inTimeEnd(ctx)
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, end)
}

// inTimeEnd is when inTime ends; ok is false if the request has no deadline.
func inTimeEnd(ctx context.Context) (end time.Time, ok bool) {
	end, ok = ctx.Deadline()
	return end.Add(-min(time.Until(end)/10, 250*time.Millisecond)), ok
}

// checkParts refuses a request whose parts do not go together.
func (f *finding) checkParts() *api.Error {
	q := f.want
	subj := router.Subject{Collection: q.Collection}
	switch {
	case q.Want > api.WantParts:
		return api.Refuse(api.CodeUnsupported, "%s: this server does not know what is wanted (%d) of the documents (upgrade it)", subj, q.Want)
	case (q.Want == api.WantCount || q.Want == api.WantDistinct || q.Want == api.WantGroups) && (q.Skip != 0 || q.Limit != 0 || len(q.Cursor) != 0 || len(q.Sort) != 0 || len(q.Fields) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: a count, groups and a list of distinct values have neither sort, projection, skip, limit nor cursor (leave them out)", subj)
	case (q.Want == api.WantDistinct) != (q.Field != ""):
		return api.Refuse(api.CodeBadRequest, "%s: a list of distinct values, and nothing else, is of a field", subj)
	case q.Want == api.WantParts && (q.Skip != 0 || q.Limit != 0 || len(q.Sort) != 0 || len(q.Fields) != 0 || len(q.Own) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: groups in parts have neither sort, projection, skip, limit nor documents of a transaction (leave them out)", subj)
	case (q.Want == api.WantGroups || q.Want == api.WantParts) != (len(q.Group) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: groups, and nothing else, have a $group", subj)
	case (q.Want == api.WantChanged) != (len(q.Update) != 0) || len(q.Update) != 0 && len(q.Fields) != 0:
		return api.Refuse(api.CodeBadRequest, "%s: changed documents, and nothing else, have an update, and no projection", subj)
	case q.After != "" && (len(q.Sort) != 0 || len(q.Cursor) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: only a query without a sort and a cursor begins behind an ID", subj)
	}
	return nil
}

// prepare checks the request, finds the groups, fixes the timestamp and reads the
// query, which is refused before any group hears of it.
func (f *finding) prepare(ctx context.Context) *api.Error {
	q := f.want
	f.query = hashOf(q)
	f.req = &api.ScanRequest{Collection: q.Collection, Prefix: q.Prefix, AtTime: q.AtTime, Reader: q.Reader}
	if e := f.checkParts(); e != nil {
		return e
	}
	if e := f.takeLevel(); e != nil {
		return e
	}
	if e := f.takeOwn(); e != nil {
		return e
	}
	if len(q.Cursor) > 0 {
		c, e := decodeFindCursor(q.Cursor)
		if e != nil {
			return e
		}
		if c.query != f.query {
			return api.Refuse(api.CodeBadCursor, "%s: the cursor is of another query (repeat the filter, sort and projection of the first page)", router.Subject{Collection: q.Collection})
		}
		f.req.Cursor, f.past.key = c.scan, c.key
	}
	// What the query says is checked first: whoever mistyped it need not wait for a leader.
	options := query.Options{Now: f.r.Opts.Clock.Now().Time(), Collation: q.Collation, Let: q.Let, Foreign: q.Foreign}
	if e := f.parse(options); e != nil {
		return e
	}
	if p := f.terms.filter.IDPrefix(); strings.HasPrefix(p, q.Prefix) && len(p) <= api.MaxIDBytes {
		f.req.Prefix = p
	}
	if e := f.scanning.prepare(ctx); e != nil {
		return e
	}
	f.past.id = cmp.Or(f.from.after, q.After)
	f.standIn()
	var e *api.Error
	if f.indexes, e = f.allowed(); e != nil {
		return e
	}
	// All answers of a query have one $$NOW.
	if f.from.time != 0 {
		options.Now = f.from.time.Time()
	}
	return f.parse(options)
}

// parse reads the parts of the query.
func (f *finding) parse(o query.Options) *api.Error {
	q, subj := f.want, router.Subject{Collection: f.want.Collection}
	form := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for _, part := range []struct {
		name string
		raw  []byte
	}{{"filter", q.Filter}, {"sort", q.Sort}, {"projection", q.Fields}, {"collation", q.Collation}, {"variables", q.Let}, {"update", q.Update}, {"array filters", q.ArrayFilters}, {"group", q.Group}} {
		if len(part.raw) == 0 {
			continue
		}
		if err := doc.Check(part.raw, form); err != nil {
			return api.Refuse(api.CodeBadQuery, "%s: the %s is no document: %v", subj, part.name, err)
		}
	}
	bad := func(what string, err error) *api.Error {
		e := api.Refuse(api.CodeBadQuery, "%s: the %s: %v", subj, what, err)
		e.Mongo = MongoCode(err)
		return e
	}
	var err error
	if f.terms.filter, err = query.ParseFilter(q.Filter, o); err != nil {
		return bad("filter", err)
	}
	f.named = auth.WantedIDs(f.terms.filter)
	f.ids = f.named
	if f.named != nil && len(f.own) > 0 { // never nil
		f.ids = slices.DeleteFunc(slices.Clone(f.named), f.isOwn)
	}
	if len(q.Sort) > 0 {
		if f.terms.sort, err = query.ParseSort(q.Sort, o); err != nil {
			return bad("sort", err)
		}
		if f.terms.sort.Empty() {
			f.terms.sort = nil
		}
	}
	if len(q.Fields) > 0 {
		if f.terms.fields, err = query.ParseProjection(q.Fields, o); err != nil {
			return bad("projection", err)
		}
	}
	if len(q.Update) > 0 {
		change := query.UpdateSpec{Update: q.Update, ArrayFilters: q.ArrayFilters}
		if f.terms.update, err = query.ParseUpdate(change, f.terms.filter, o); err != nil {
			return bad("update", err)
		}
	}
	if len(q.Group) > 0 {
		if f.terms.group, err = query.ParseGrouping(q.Group, o); err != nil {
			return bad("group", err)
		}
	}
	if q.Field != "" {
		if f.terms.values, err = query.ParseValues(doc.AppendString(nil, q.Field), o); err != nil {
			return bad("field", err)
		}
	}
	return nil
}

// hashOf tells queries apart that a cursor cannot be shared between.
func hashOf(q *api.FindRequest) uint64 {
	h := xxhash.New()
	for _, part := range [][]byte{q.Filter, q.Sort, q.Fields, q.Collation, q.Let, q.Update, q.ArrayFilters} {
		_, _ = h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		_, _ = h.Write(part)
	}
	if q.Foreign {
		_, _ = h.WriteString("foreign")
	}
	if q.Want == api.WantParts {
		_, _ = h.Write(q.Group)
	}
	return h.Sum64()
}

// answer finds what is wanted.
func (f *finding) answer(ctx context.Context) (*api.FindPage, *api.Error) {
	page := &api.FindPage{Time: uint64(f.from.time), Shown: f.terms.fields != nil}
	var e *api.Error
	switch f.want.Want {
	case api.WantCount:
		var all gathered
		e = f.pass(ctx, &all, false)
		page.Count = all.count
	case api.WantDistinct:
		var all gathered
		e = f.pass(ctx, &all, false)
		page.Values = all.list()
	case api.WantGroups:
		all := gathered{groups: f.terms.group.Begin()}
		if e = f.pass(ctx, &all, false); e == nil {
			page.Values, e = all.results()
		}
	case api.WantParts:
		e = f.parts(ctx, page)
	default:
		e = f.documents(ctx, page)
	}
	if e != nil {
		return nil, e
	}
	f.cost.Groups, f.cost.ReadVersion, f.cost.WaitMicros = uint32(len(f.groups)), uint64(f.from.time), router.Micros(f.start)
	page.Cost, page.Uses = f.cost, f.uses
	if f.named != nil && len(f.named) <= api.MaxItems/2 { // a transaction has no room for more
		page.Named, page.IDs = true, f.named
	}
	return page, nil
}

// documents finds documents, after those that are to be skipped.
func (f *finding) documents(ctx context.Context, page *api.FindPage) *api.Error {
	q := f.want
	for skip := q.Skip; skip > 0 && len(q.Cursor) == 0; {
		some := gathered{most: int(min(skip, skipDocs)), room: skipBytes}
		if e := f.pass(ctx, &some, true); e != nil {
			return e
		}
		if !some.full() {
			f.endLeases(ctx)
			return nil
		}
		f.past = some.last().place
		skip -= uint64(len(some.found))
	}
	all := gathered{most: defaultFindDocs, room: defaultFindBytes}
	if q.MaxDocs != 0 {
		all.most = int(min(q.MaxDocs, defaultFindDocs))
	}
	if q.MaxBytes != 0 {
		all.room = int(min(q.MaxBytes, defaultFindBytes))
	}
	if q.Limit != 0 {
		all.most = int(min(uint64(all.most), q.Limit))
	}
	if e := f.gatherFirst(ctx, &all); e != nil {
		return e
	}
	if e := f.tooMuch(&all); e != nil {
		return e
	}
	more := all.left || !all.byID && all.count > uint64(len(all.found))
	if q.Upsert && all.count == 0 && len(q.Cursor) == 0 {
		f.endLeases(ctx)
		return f.insert(ctx, page)
	}
	found := all.sorted()
	page.Docs = make([]api.Document, len(found))
	for i := range found {
		page.Docs[i] = found[i].doc
	}
	if !more {
		f.endLeases(ctx)
		return nil
	}
	if e := f.keepHistory(ctx); e != nil {
		return e
	}
	last := found[len(found)-1].place
	next := f.from
	next.after, next.made = last.id, f.r.Opts.Clock.Now()
	page.Cursor = findCursor{query: f.query, key: last.key, scan: next.encode()}.encode()
	return nil
}

// insert answers with the document that an upsert makes where nothing matches.
func (f *finding) insert(ctx context.Context, page *api.FindPage) *api.Error {
	id, body, err := f.terms.update.InsertContext(ctx)
	if ctx.Err() != nil {
		return f.r.ToReadError(ctx.Err(), router.Subject{Collection: f.want.Collection})
	}
	if err != nil {
		code := api.CodeBadQuery
		var failed *query.Error
		if errors.As(err, &failed) {
			code = failed.Code
		}
		e := api.Refuse(code, "%s: the update: %v", f.want.Collection, err)
		e.Mongo = MongoCode(err)
		return e
	}
	one := api.Document{Body: body}
	if id != nil {
		if one.ID, err = doc.IDOf(id); err != nil {
			return api.Refuse(api.CodeBadID, "%s: the _id of the document to insert: %v", f.want.Collection, err)
		}
	}
	page.Inserts, page.Docs = true, []api.Document{one}
	return nil
}

// tooMuch refuses a sort that would take an answer, and a pass over the collection,
// for every few of very many documents.
func (f *finding) tooMuch(all *gathered) *api.Error {
	if f.terms.sort == nil || len(f.want.Cursor) > 0 || len(all.found) == 0 {
		return nil
	}
	wanted := all.count
	if f.want.Limit != 0 {
		wanted = min(wanted, f.want.Limit)
	}
	if bytes := wanted * uint64(all.size/len(all.found)); bytes > maxSorted {
		return api.Refuse(api.CodeQueryTooLarge, "%s: the sort is of %d documents with about %d MiB, at most %d MiB can be sorted (give a limit, a narrower filter, or a projection of fewer fields)",
			f.want.Collection, wanted, bytes>>20, maxSorted>>20)
	}
	return nil
}

// lane is how far one group has been looked at.
type lane struct {
	own   bool   // it has the reader's own documents; there is no group
	part  part   // keys: those that are left
	after string // the last ID that was looked at
	done  bool
	found *groupFound // by the last request
	err   *api.Error

	progress
}

// advance says that all documents up to an ID were looked at.
func (l *lane) advance(id string) {
	l.after = id
	for len(l.part.keys) > 0 && l.part.keys[0].ID <= id {
		l.part.keys = l.part.keys[1:]
	}
}

// pass has all groups look at their documents, and gathers what they find. A group
// looks at a part of them at a time, so that no request takes long; the next part
// begins when all groups are through with the last, and knows what was found there.
// places: where the documents are is enough.
func (f *finding) pass(ctx context.Context, all *gathered, places bool) *api.Error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all.byID = f.terms.sort == nil
	open := make([]*lane, len(f.groups))
	for i, p := range f.groups {
		open[i] = &lane{part: p}
		if all.byID {
			open[i].advance(f.past.id)
		}
	}
	if len(f.own) > 0 {
		mine := &lane{own: true}
		if all.byID {
			mine.advance(f.past.id)
		}
		open = append(open, mine)
	}
	ask := f.ask(all, places)
	byKeys := ask.filter // of the requests that name their documents
	if len(f.ids) > maxLookups {
		byKeys = f.terms.filter.WithoutIDs().Append(nil)
	}
	var p router.Backoff
	for {
		open = slices.DeleteFunc(open, func(l *lane) bool {
			passed := all.byID && all.full() && l.after >= all.last().id
			all.left = all.left || passed && !l.done
			return l.done || passed
		})
		if len(open) == 0 {
			return nil
		}
		if ask.until = (place{}); all.full() {
			ask.until = all.last().place
		}
		partitions := 0
		for _, l := range open {
			partitions += len(l.part.partitions)
		}
		if q := f.want; q.MaxCost > 0 {
			ask.allowed.budget = max(1, q.MaxCost-min(q.MaxCost, f.spent))
		}
		f.r.Parallel(len(open), func(i int) {
			l := open[i]
			one := ask
			one.Group, one.in, one.after = l.part.group, f.in(l.part), l.after
			l.ask(&one)
			if all.byID && all.most > 0 && l.part.keys == nil && !l.own {
				one.most = portion(all.missing(), len(l.part.partitions), partitions)
				one.maxBytes = max(minChunk, min(one.maxBytes, f.shareOf(all.room)))
			}
			if l.part.keys != nil {
				one.keys, one.filter = l.part.keys[:min(len(l.part.keys), maxLookups)], byKeys
			}
			if l.own {
				l.found, l.err = f.lookAtOwn(ctx, &one)
				return
			}
			one.except = behind(f.except[l.part.group], l.after)
			if l.found, l.err = f.look(ctx, &one); l.err != nil && !router.IsTransient(l.err.Code) {
				cancel() // the others need not go on
			}
		})
		var e *api.Error
		var moved []*lane
		for _, l := range open {
			if l.err != nil && l.err.Code == api.CodeStaleEpoch {
				moved = append(moved, l)
			} else if l.err != nil && (e == nil || e.Code == api.CodeTimeout) {
				e = l.err
			}
		}
		if e != nil {
			return e
		}
		open = slices.DeleteFunc(open, func(l *lane) bool { return l.err != nil })
		for _, l := range open {
			l.advance(l.found.after)
			if passed := l.found.passed; passed > 0 {
				l.part.partitions = slices.DeleteFunc(slices.Clone(l.part.partitions), func(p placement.PartitionID) bool { return p < passed })
			}
			l.done = !l.found.more && len(l.part.keys) == 0 || mutant.On(mutant.FindEndsEarly)
			f.cost.Keys += l.found.keys
			f.cost.Docs += l.found.looked
			f.cost.Bytes += l.found.bytes
			l.took(l.found, all)
			f.use(uint32(l.part.group), l.found)
			if err := all.merge(l.found); err != nil {
				return f.ofDocument(api.Refuse(api.CodeQueryFailed, "the group: %v", err))
			}
		}
		f.run.Looked(f.cost.Docs)
		if all.size > maxDistinct && f.want.Want == api.WantGroups {
			return api.Refuse(api.CodeQueryTooLarge, "%s: the groups have more than %d MiB (narrow the filter, or group by something coarser)", f.want.Collection, maxDistinct>>20)
		}
		if all.size > 2*maxDistinct && f.want.Want == api.WantParts {
			return api.Refuse(api.CodeQueryTooLarge, "%s: the groups of one partition's documents have more than %d MiB (narrow the filter, or group by something coarser)", f.want.Collection, 2*maxDistinct>>20)
		}
		if e := f.overspent(); e != nil {
			return e
		}
		if all.listed > maxListed {
			e := api.Refuse(api.CodeQueryTooLarge, "%s: the distinct values of %s have more than %d MiB (narrow the filter)", f.want.Collection, f.want.Field, maxListed>>20)
			e.Mongo = 17217
			return e
		}
		if len(moved) == 0 {
			p = router.Backoff{}
			continue
		}
		if moved, e = f.follow(ctx, moved, &p); e != nil {
			return e
		}
		open = append(open, moved...)
	}
}

// follow has lanes go on in the groups that their partitions have moved to. A query that takes longer than
// the time between two moves would begin again and again otherwise.
func (f *finding) follow(ctx context.Context, lanes []*lane, p *router.Backoff) (now []*lane, e *api.Error) {
	e = lanes[0].err
	if !p.Wait(ctx, f.r.Opts.Patience) {
		return nil, e
	}
	if _, err := f.r.NewerView(ctx, f.view.Epoch); err != nil {
		return nil, e
	}
	v, c, no := f.r.ReadableCollection(ctx, f.want.Collection)
	if no != nil || c.ID != f.coll.ID {
		return nil, e
	}
	f.view, f.coll = v, c
	f.groups = f.holders()
	f.standIn()
	for _, l := range lanes {
		of := map[placement.GroupID]*lane{}
		in := func(p placement.PartitionID) *lane {
			g := v.Owner(p)
			if of[g] == nil {
				of[g] = &lane{part: part{group: g}, after: l.after, progress: l.progress}
				now = append(now, of[g])
			}
			return of[g]
		}
		for _, k := range l.part.keys {
			k.Epoch = v.Epoch
			to := in(k.Partition)
			to.part.keys = append(to.part.keys, k)
		}
		for i, p := range l.part.partitions {
			if l.part.keys != nil && of[v.Owner(p)] == nil {
				continue // nothing is left to be looked up there
			}
			to := in(p)
			if i > 0 && len(to.part.partitions) == 0 {
				to.inside = "" // it is of the first partition
			}
			to.part.partitions = append(to.part.partitions, p)
		}
	}
	return now, nil
}

// ask is what every group is asked for.
func (f *finding) ask(all *gathered, places bool) groupFind {
	q := groupFind{want: f.want.Want, past: f.past, docs: f.r.Opts.FindDocs}
	q.at, q.noBody, q.allowed = f.from.time, places, f.indexes
	if q.want == api.WantParts {
		q.want = api.WantGroups
	}
	if mutant.On(mutant.FindTimesDiffer) {
		q.at = 0
	}
	q.maxBytes = max(minChunk, findMemory/len(f.groups))
	q.most = all.most
	parsed := f.terms // for the groups on this node
	if q.terms = &parsed; places {
		parsed.fields = nil
	}
	q.filter = f.terms.filter.Append(nil)
	if f.terms.sort != nil {
		q.sort = f.terms.sort.Append(nil)
	}
	if f.terms.fields != nil && !places {
		q.fields = f.terms.fields.Append(nil)
	}
	if f.terms.values != nil {
		q.values = f.terms.values.Append(nil)
	}
	if f.terms.group != nil {
		q.values = f.terms.group.Append(nil)
	}
	if f.terms.update != nil {
		q.update = f.terms.update.Append(nil)
	}
	return q
}

// look has a group's leader look at a part of its documents.
func (f *finding) look(ctx context.Context, q *groupFind) (found *groupFound, e *api.Error) {
	subj := router.Subject{Collection: f.want.Collection}
	if found, err := f.lookHere(ctx, q); found != nil && err == nil {
		return found, nil
	} // the leader says what is wrong
	begun := time.Now()
	e = f.r.OnLeader(ctx, f.view, q.Group, false, subj,
		func(ctx context.Context, g router.Group) (err error) {
			if found, err = findHere(ctx, g, q); err == nil {
				f.r.countFind(ctx, q, found)
			}
			return err
		},
		func(ctx context.Context, node placement.NodeID) (err error) {
			found, err = f.r.askFind(ctx, node, q, begun)
			return err
		})
	if e == nil {
		return found, nil
	}
	switch e.Code {
	case api.CodeHistoryExpired:
		return nil, f.whyExpired(ctx, q.Group, api.Refuse(e.Code, "it is past the retention window"))
	case api.CodeCollectionNotFound: // groups know collections by number only
		return nil, api.Refuse(e.Code, "collection %s does not exist any more", subj)
	}
	return nil, f.ofDocument(e)
}

// ofDocument adds the collection to an error that names a document.
func (f *finding) ofDocument(e *api.Error) *api.Error {
	if e.Code == api.CodeQueryFailed || e.Code == api.CodeQueryTooLarge {
		named := *e
		named.Message = f.want.Collection + "/" + e.Message
		return &named
	}
	if e.Code == api.CodeCostExceeded {
		return api.Refuse(e.Code, "%s: %s", f.want.Collection, e.Message)
	}
	return e
}

// sendFound cuts an answer into pages. The last one has all but the other documents.
func (r *Executor) sendFound(req *api.FindRequest, last *api.FindPage, send router.Send) (*api.FindPage, *api.Error) {
	docs, size := last.Docs, 0
	from := 0
	for i := range docs {
		if size += len(docs[i].ID) + len(docs[i].Body) + 32; size < pageBytes && i-from < pageDocs {
			continue
		}
		if i == len(docs)-1 {
			break
		}
		if err := send(&api.FindPage{Docs: docs[from : i+1], Shown: last.Shown, Time: last.Time}); err != nil {
			return nil, r.ToReadError(err, router.Subject{Collection: req.Collection})
		}
		from, size = i+1, 0
	}
	last.Docs = docs[from:]
	return last, nil
}

// findCursor says where a find goes on:
//
//	f1 | hash of the query u64 | key length u32, sort key of the last document | a scan's cursor |
//	first 4 bytes of xxhash64 of the above
type findCursor struct {
	query uint64
	key   []byte
	scan  []byte // with the last document's ID
}

const (
	findCursorMark = 0xf1
	findCursorHead = 1 + 8 + 4
)

func (c findCursor) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{findCursorMark}, c.query)
	b = append(binary.BigEndian.AppendUint32(b, uint32(len(c.key))), c.key...)
	b = append(b, c.scan...)
	return binary.BigEndian.AppendUint32(b, uint32(xxhash.Sum64(b)>>32))
}

func decodeFindCursor(b []byte) (c findCursor, e *api.Error) {
	bad := func(why string) (findCursor, *api.Error) {
		return findCursor{}, api.Refuse(api.CodeBadCursor, "the cursor %s (start the query again without one)", why)
	}
	if len(b) < findCursorHead+cursorSum || b[0] != findCursorMark {
		return bad("is not of a find")
	}
	content, sum := b[:len(b)-cursorSum], binary.BigEndian.Uint32(b[len(b)-cursorSum:])
	n := binary.BigEndian.Uint32(b[9:])
	if uint32(xxhash.Sum64(content)>>32) != sum || uint64(n) > uint64(len(content)-findCursorHead) {
		return bad("is damaged")
	}
	c.query, c.key = binary.BigEndian.Uint64(b[1:]), bytes.Clone(content[findCursorHead:findCursorHead+n])
	c.scan = content[findCursorHead+n:]
	return c, nil
}

// queryRefusal is an error of package query about a document.
func queryRefusal(id, what string, err error) error {
	var failed *query.Error
	if !errors.As(err, &failed) {
		return err
	}
	e := api.Refuse(failed.Code, "%s: the %s: %v", router.ShowID(id), what, failed)
	e.Mongo = MongoCode(failed)
	return e
}

// MongoCode is what MongoDB calls an error of package query; 0: nothing.
func MongoCode(err error) uint32 {
	var of *query.Error
	if !errors.As(err, &of) {
		return 0
	}
	return uint32(of.Mongo)
}
