package feed

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/txn/hlc"
)

// Size limits of a response with changes, for all groups together.
const (
	defaultChanges     = 10_000
	defaultChangeBytes = 4 << 20
	maxChangeBytes     = 12 << 20 // a response is one frame, which must also fit a large document
	// maxEventBytes bounds one change, including its pre-image.
	maxEventBytes = api.MaxFrameBytes - 2<<20
)

// Changes serves KindChanges. It merges the next changes of every group, up to the position that all have
// reached. Changes after that position are read again by the next request.
func (r *Reader) Changes(ctx context.Context, req *api.ChangesRequest, viewer Viewer) (*api.ChangesPage, *api.Error) {
	start := time.Now()
	from := fsm.AfterChanges(hlc.Timestamp(req.After))
	if len(req.From) > 0 {
		v, e := r.ReadyView()
		if e == nil {
			from, e = decodeToken(v, req.From)
		}
		if e != nil {
			return nil, e
		}
	}
	var p router.Backoff
	for {
		page, e := r.changesOnce(ctx, req, from, viewer)
		if e == nil {
			page.Cost.WaitMicros = router.Micros(start)
			return page, nil
		}
		if e.Code == api.CodeCollectionNotFound && req.Number != 0 {
			return nil, e
		}
		if e.Code == api.CodeCollectionNotFound && req.Collection != "" {
			if _, _, gone := r.ReadableCollection(ctx, req.Collection); gone != nil {
				return nil, gone // not caused by a stale map
			}
		}
		if !r.RefreshStale(ctx, e, false, &p) {
			return nil, e
		}
	}
}

func (r *Reader) changesOnce(ctx context.Context, req *api.ChangesRequest, from fsm.ChangePosition, viewer Viewer) (*api.ChangesPage, *api.Error) {
	subj := router.Subject{Collection: cmp.Or(req.Collection, "changes")}
	v, e := r.ReadyView()
	if e != nil {
		return nil, e
	}
	q := fsm.ChangesQuery{Epoch: v.Epoch, From: from, To: hlc.Timestamp(req.To), NoBody: req.NoBody}
	if req.Collection != "" && v.Level >= placement.Level4 { // groups serve changes whatever name and policy the gateway knows
		var err error
		if v, err = r.Opts.Placement.Refresh(ctx); err != nil {
			return nil, r.ToReadError(err, subj)
		}
	}
	if req.Number != 0 {
		if v, e = r.everNamed(ctx, v, req); e != nil {
			return nil, e
		}
		q.Epoch, q.Collection = v.Epoch, placement.CollectionID(req.Number)
	} else if req.Collection != "" {
		var c *placement.Collection
		if v, c, e = r.ReadableCollection(ctx, req.Collection); e != nil {
			return nil, e
		}
		q.Epoch, q.Collection = v.Epoch, c.ID
	}
	if router.IsVault(v, q.Collection) && !req.NoBody {
		return nil, api.Refuse(api.CodeKeyVault, "%s is a key vault, which does not support reading changes", subj)
	}
	groups := router.GroupIDs(v)
	if req.To == 0 {
		run, e := r.commits.Snapshot(ctx, v, groups, q.Collection, false)
		if e != nil {
			return nil, e
		}
		q.To = run.At
	} else if e := r.reads.CheckTime(ctx, v, req.To, subj); e != nil {
		return nil, e
	}
	limit := min(cmp.Or(int(req.MaxChanges), defaultChanges), api.MaxItems)
	most := min(cmp.Or(int(req.MaxBytes), defaultChangeBytes), maxChangeBytes)
	// Request slightly more than each group's expected share. A group examines as many changes as requested,
	// and any surplus is read again.
	q.Limit, q.MaxBytes = min(limit, limit/len(groups)+limit/(4*len(groups))+8), max(most/len(groups), 1)
	page, e := r.visibleChanges(ctx, v, req, q, limit, r.visibility(viewer, req.Collection))
	if e != nil && e.Code == api.CodeHistoryExpired {
		return nil, api.Refuse(e.Code, "%s: some changes after %s are not known: %s (read the documents by a scan, and go on after its time)", subj, from.Time.Time().Format(time.RFC3339Nano), e.Message)
	}
	return page, e
}

// visibleChanges reads a page whose resume token names no hidden document. It reads on while a commit has had
// only hidden changes.
func (r *Reader) visibleChanges(ctx context.Context, v *placement.View, req *api.ChangesRequest, q fsm.ChangesQuery, limit int, sees *visibility) (*api.ChangesPage, *api.Error) {
	subj, from := router.Subject{Collection: cmp.Or(req.Collection, "changes")}, q.From
	limited := q.Collection != 0 && sees.limits(q.Collection)
	if limited {
		q.NoBody, q.Before = false, true
	}
	omits := sees.limits
	if q.Collection == 0 && v.Level >= placement.Level4 {
		latest, err := r.Opts.Placement.Refresh(ctx) // it knows every key vault with a change up to q.To
		if err != nil {
			return nil, r.ToReadError(err, subj)
		}
		omits = func(c placement.CollectionID) bool { return sees.limits(c) || router.IsVault(latest, c) }
	}
	for {
		pages, e := r.groupChanges(ctx, v, &changesRequest{ChangesQuery: q}, subj)
		if e != nil {
			return nil, e
		}
		for _, p := range pages {
			var err error
			if !limited { // a reader of all collections can be restricted only in dropped ones
				p.Changes = slices.DeleteFunc(p.Changes, func(c fsm.Change) bool { return omits(c.Collection) })
			} else if p.Changes, err = sees.selectChanges(ctx, p.Changes, &selection{noBody: req.NoBody, noBefore: true}); err != nil {
				return nil, r.ToReadError(err, subj)
			}
		}
		page, last, until := mergeChanges(v, pages, req, q, limit)
		if until.Whole() || !page.More || !sees.limits(until.Collection) {
			return page, nil
		}
		if len(page.Docs) == 0 {
			last = fsm.AfterChanges(until.Time - 1)
		}
		if last.Compare(&from) > 0 {
			page.Until = encodeToken(v, last)
			return page, nil
		}
		q.From = until
	}
}

// everNamed returns a view in which the collection with this ID has this name, or had it until it was
// dropped, or until the end of the requested changes. Permissions were checked for the name.
func (r *Reader) everNamed(ctx context.Context, v *placement.View, req *api.ChangesRequest) (*placement.View, *api.Error) {
	name, id := req.Collection, req.Number
	named := func(v *placement.View) bool {
		now, exists := v.CollectionByID(placement.CollectionID(id))
		if exists && now.Name == name {
			return true
		}
		return slices.ContainsFunc(v.Journal.Changes, func(c api.CatalogChange) bool {
			return c.Collection.ID == id && (c.From == name && req.To != 0 && req.To <= c.Time || !exists && c.Collection.Name == name && c.What == api.CatalogGone)
		})
	}
	if named(v) {
		return v, nil
	}
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{Collection: name})
	}
	if !named(v) {
		return nil, api.Refuse(api.CodeCollectionNotFound, "%s: there is no collection of this name with the ID %d", router.Subject{Collection: name}, id)
	}
	return v, nil
}

// groupChanges reads the next changes of every group.
func (r *Reader) groupChanges(ctx context.Context, v *placement.View, q *changesRequest, subj router.Subject) ([]*fsm.ChangesPage, *api.Error) {
	pages := make([]*fsm.ChangesPage, len(v.Groups))
	errs := make([]*api.Error, len(v.Groups))
	charged := r.Memory.Pages.GrantPage(int64(q.MaxBytes * len(v.Groups)))
	defer r.Memory.Pages.Release(charged)
	r.Parallel(len(v.Groups), func(i int) {
		one := *q
		one.MaxBytes = max(int(charged)/len(v.Groups), 1)
		one.group, one.Partitions = v.Groups[i].ID, v.PartitionsOf(v.Groups[i].ID)
		read := func() (*changesResponse, *api.Error) { return r.changes.Do(ctx, v, subj, &one) }
		page, e := headroom.Read(ctx, read, largestChange)
		pages[i], errs[i] = (*fsm.ChangesPage)(page), e
	})
	if e := cmp.Or(errs...); e != nil {
		return nil, e
	}
	return pages, nil
}

// selection is a subscriber's filter and projection.
type selection struct {
	filter   *query.Filter // only documents that match, or did before the change; nil: all
	noBody   bool
	noBefore bool
}

// apply reports whether a change passes the filter, and removes what the subscriber did not request.
func (s *selection) apply(ctx context.Context, c *fsm.Change) (matches bool, err error) {
	matches = s.filter == nil
	for _, d := range [...]*api.Document{&c.Document, &c.Before} {
		if matches || d.Version == 0 || d.Deleted {
			continue
		}
		if matches = len(d.Body) == 0; matches { // it was erased, and may have matched
			continue
		}
		if matches, _, err = s.filter.MatchContext(ctx, d.Body, scan.MetaOf(d)); ctx.Err() != nil {
			return false, ctx.Err()
		} else if err != nil {
			return false, api.Refuse(api.CodeQueryFailed, "%s: the feed's filter: %v", doc.FormatID(d.ID), err)
		}
	}
	if s.noBefore {
		c.Before = api.Document{}
	}
	if s.noBody {
		c.Document.Body, c.Before.Body = nil, nil
	}
	if len(c.Document.Body)+len(c.Before.Body) > maxEventBytes {
		c.Before.Body = nil // the version still shows that there was a pre-image
	}
	return matches, nil
}

func parseFeedFilter(raw []byte, now hlc.Timestamp) (*query.Filter, *api.Error) {
	err := doc.Check(raw, doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()})
	var f *query.Filter
	if err == nil {
		f, err = query.ParseFilter(raw, query.Options{Now: now.Time()})
	}
	if err != nil {
		e := api.Refuse(api.CodeBadQuery, "the feed's filter: %v", err)
		e.Mongo = exec.MongoCode(err)
		return nil, e
	}
	return f, nil
}

func largestChange(page *changesResponse) (bytes int) {
	for i := range page.Changes {
		bytes = max(bytes, len(page.Changes[i].Document.Body), len(page.Changes[i].Before.Body))
	}
	return bytes
}

// localChanges reads the changes of a group that this node leads.
func localChanges(ctx context.Context, g router.Group, q *changesRequest) (*changesResponse, error) {
	if q.filter == nil && len(q.match) > 0 {
		var e *api.Error
		if q.filter, e = parseFeedFilter(q.match, q.To); e != nil {
			return nil, e
		}
	}
	admitted := q.ChangesQuery
	admitted.Admit = func(bytes int) error { return headroom.Admit(ctx, bytes) }
	page, err := g.Changes(ctx, &admitted)
	if err != nil {
		return nil, err
	}
	var everything visibility // the gateway applies access policies
	kept, err := everything.selectChanges(ctx, page.Changes, &q.selection)
	if err != nil {
		return nil, err
	}
	clear(page.Changes[len(kept):])
	page.Changes = kept
	return (*changesResponse)(page), nil
}

// mergeChanges merges the groups' pages in position order. It also returns the positions of the last change and
// of the page's end.
func mergeChanges(v *placement.View, pages []*fsm.ChangesPage, req *api.ChangesRequest, q fsm.ChangesQuery, limit int) (out *api.ChangesPage, last, until fsm.ChangePosition) {
	end := fsm.AfterChanges(q.To)
	if end.Compare(&q.From) < 0 {
		end = q.From
	}
	until = end
	out = &api.ChangesPage{From: req.From, To: uint64(q.To), Cost: api.Cost{Groups: uint32(len(pages)), ReadVersion: uint64(q.To)}}
	var all []fsm.Change
	for _, p := range pages {
		if p.Until.Compare(&until) < 0 && !mutant.On(mutant.ChangesUntilLast) {
			until = p.Until
		}
		out.Cost.Keys += p.Rows
		all = append(all, p.Changes...)
	}
	slices.SortFunc(all, func(a, b fsm.Change) int { return a.Compare(&b.ChangePosition) })
	all = slices.DeleteFunc(all, func(c fsm.Change) bool { return c.Compare(&until) > 0 })
	// Every group returns at least one change, however large.
	n, size := 0, 0
	for ; n < min(len(all), limit); n++ {
		size += len(all[n].ID) + len(all[n].Document.Body)
		if n > 0 && size > maxChangeBytes {
			break
		}
	}
	if n < len(all) {
		all = all[:n]
		until = all[n-1].ChangePosition
	}
	for _, c := range all {
		out.Docs, last = append(out.Docs, c.Document), c.ChangePosition
		out.Collections = append(out.Collections, uint32(c.Collection))
		out.Cost.Bytes += uint64(len(c.Document.Body))
	}
	out.Cost.Docs = uint64(len(all))
	out.Until, out.More = encodeToken(v, until), until != end
	return out, last, until
}

// The encoding of a position in the order of changes:
//
//	| version u8 = 1 | time u64 | partition u32 | collection u32 | ID |
//
// Encoded positions sort bytewise.
const positionVersion = 1

func encodePosition(p fsm.ChangePosition) []byte {
	b := binary.BigEndian.AppendUint64([]byte{positionVersion}, uint64(p.Time))
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, uint32(p.Partition)), uint32(p.Collection))
	return append(b, p.ID...)
}

func decodePosition(b []byte) (p fsm.ChangePosition, e *api.Error) {
	bad := func(why string) (fsm.ChangePosition, *api.Error) {
		return p, api.Refuse(api.CodeBadCursor, "the place in the order of changes %s (begin after a time)", why)
	}
	d := field.Reader{B: b}
	version := d.U8()
	p = fsm.ChangePosition{Time: hlc.Timestamp(d.U64()), Partition: placement.PartitionID(d.U32()), Collection: placement.CollectionID(d.U32())}
	switch {
	case version > positionVersion:
		return bad("was made by a newer server")
	case version == 0 || d.Err() != nil || p.Partition == rankMark || len(d.B) > api.MaxIDBytes || len(d.B) > 0 && doc.CheckID(string(d.B)) != nil:
		return bad("was not made by this cluster")
	}
	p.ID = string(d.B)
	return p, nil
}

// maxHold bounds a history lease between renewals, in seconds. It allows for weekly incremental backups.
const maxHold = 10 * 24 * 3600

// Hold serves KindHold.
func (r *Reader) Hold(ctx context.Context, req *api.HoldRequest, holder fsm.LeaseHolder) (*api.HoldReply, *api.Error) {
	v, e := r.ReadyView()
	subj := router.Subject{}
	switch {
	case e != nil:
		return nil, e
	case req.Hold == api.RequestID{}:
		return nil, api.Refuse(api.CodeBadRequest, "a hold on the history needs a name (make a fresh request ID, and renew the hold under it)")
	case req.Seconds > maxHold:
		return nil, api.Refuse(api.CodeBadRequest, "history is held for %d seconds at most, not %d (renew the hold)", maxHold, req.Seconds)
	case len(req.Owner) > exec.MaxReader:
		return nil, api.Refuse(api.CodeBadRequest, "the owner of a hold has at most %d bytes", exec.MaxReader)
	}
	id := fsm.LeaseID{Reader: req.Hold.Random}
	if req.Seconds == 0 {
		return &api.HoldReply{}, r.LeaseAll(ctx, v, fsm.Command{EndLease: &fsm.EndLease{ID: id, Why: fsm.LeaseDone}})
	}
	if req.At != 0 {
		if e := r.reads.CheckTime(ctx, v, req.At, subj); e != nil {
			return nil, e
		}
	}
	at := hlc.Timestamp(req.At)
	before, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.ToReadError(err, subj)
	}
	var p router.Backoff
	for try := 0; ; try++ {
		if v = before; req.At == 0 {
			groups := router.GroupIDs(v)
			// Use the current time: the catalog may have changed since the last write.
			run, e := r.commits.SnapshotFrom(ctx, v, groups, 0, false, r.Opts.Clock.Now())
			if e != nil && r.RefreshStale(ctx, e, false, &p) {
				before = r.Opts.Placement.View()
				continue
			}
			if e != nil {
				return nil, e
			}
			at = run.At
		}
		lease := fsm.Lease{ID: id, At: at, Seconds: req.Seconds, Owner: cmp.Or(req.Owner, "a copy"), Holder: holder}
		if e := r.LeaseAll(ctx, v, fsm.Command{Lease: &lease}); e != nil {
			return nil, e
		}
		if req.At == 0 && v.Level >= placement.Level4 { // a rename that the catalog lacks must be after the snapshot
			if err := router.Propose(ctx, r.Opts.Placement, placement.Command{CloseJournal: &placement.CloseJournal{To: uint64(at)}}); err != nil {
				return nil, r.ToReadError(err, subj)
			}
		}
		after, err := r.Opts.Placement.Refresh(ctx)
		if err != nil {
			return nil, r.ToReadError(err, subj)
		}
		// An unchanged catalog is consistent with the snapshot.
		if req.At != 0 || after.Catalog == before.Catalog || try == catalogTries {
			v = after
			break
		}
		before = after
	}
	reply := &api.HoldReply{Time: uint64(at), Settings: v.Settings, CatalogFrom: v.Journal.From}
	for c := range v.Collections.All() {
		if !c.Dropping() {
			reply.Collections = append(reply.Collections, c.Info())
		}
	}
	if req.Since != 0 {
		reply.Catalog = v.Journal.Since(req.Since)
	}
	reply.Revisions = v.Revisions(cmp.Or(req.Since, math.MaxUint64), false)
	return reply, nil
}

// catalogTries bounds the attempts to take a snapshot without a concurrent catalog change. After that, a
// concurrently dropped collection may be missing.
const catalogTries = 10

// LeaseAll places, renews or ends a history lease in every group. It allows for groups that are added or
// removed meanwhile.
func (r *Reader) LeaseAll(ctx context.Context, v *placement.View, c fsm.Command) *api.Error {
	if v.Level < placement.Level2 {
		return api.Refuse(api.CodeUnsupported, "history cannot be held before all nodes run this version (see idb cluster status)")
	}
	done := map[placement.GroupID]bool{}
	for {
		left := slices.DeleteFunc(router.GroupIDs(v), func(id placement.GroupID) bool { return done[id] })
		if len(left) == 0 {
			return nil
		}
		errs := make([]*api.Error, len(left))
		r.Parallel(len(errs), func(i int) { errs[i] = r.reads.ChangeLease(ctx, v, left[i], router.Subject{}, c) })
		v = r.Opts.Placement.View()
		for i, e := range errs {
			if _, exists := v.Group(left[i]); e != nil && exists {
				return api.Refuse(e.Code, "the history of %s is not held: %s", left[i], e.Message)
			}
			done[left[i]] = true
		}
	}
}
