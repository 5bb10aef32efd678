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
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/exec"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Sizes of an answer with changes, all groups together.
const (
	defaultChanges     = 10_000
	defaultChangeBytes = 4 << 20
	maxChangeBytes     = 12 << 20 // one answer is one frame, with room for a large document
	// maxEventBytes is what one change may have with the document as it was before.
	maxEventBytes = api.MaxFrameBytes - 2<<20
)

// Changes serves KindChanges. Every group gives its next changes; what all of them
// have reached is the answer, in order. What one group has given beyond that is
// asked for again.
func (r *Reader) Changes(ctx context.Context, req *api.ChangesRequest) (*api.ChangesPage, *api.Error) {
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
		page, e := r.changesOnce(ctx, req, from)
		if e == nil {
			page.Cost.WaitMicros = router.Micros(start)
			return page, nil
		}
		if e.Code == api.CodeCollectionNotFound && req.Number != 0 {
			return nil, e
		}
		if e.Code == api.CodeCollectionNotFound && req.Collection != "" {
			if _, _, gone := r.ReadableCollection(ctx, req.Collection); gone != nil {
				return nil, gone // this is no matter of an old map
			}
		}
		if !r.RefreshStale(ctx, e, false, &p) {
			return nil, e
		}
	}
}

func (r *Reader) changesOnce(ctx context.Context, req *api.ChangesRequest, from fsm.ChangePosition) (*api.ChangesPage, *api.Error) {
	subj := router.Subject{Collection: cmp.Or(req.Collection, "changes")}
	v, e := r.ReadyView()
	if e != nil {
		return nil, e
	}
	q := fsm.ChangesQuery{Epoch: v.Epoch, From: from, To: hlc.Timestamp(req.To), NoBody: req.NoBody}
	if req.Number != 0 {
		if v, e = r.everNamed(ctx, v, req.Collection, req.Number); e != nil {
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
	// Each group gives its likely share and a little more: it looks at as many changes as it
	// is asked for, and what the others have not reached is asked for again.
	q.Limit, q.MaxBytes = min(limit, limit/len(groups)+limit/(4*len(groups))+8), max(most/len(groups), 1)
	pages, e := r.groupChanges(ctx, v, &changesQuestion{ChangesQuery: q}, subj)
	switch {
	case e == nil:
		return mergeChanges(v, pages, req, q, limit), nil
	case e.Code == api.CodeHistoryExpired:
		return nil, api.Refuse(e.Code, "%s: some changes after %s are not known: %s (read the documents by a scan, and go on after its time)", subj, from.Time.Time().Format(time.RFC3339Nano), e.Message)
	}
	return nil, e
}

// everNamed returns a view in which the collection with this ID has this name, or had it until it was
// dropped. Permissions were checked for the name.
func (r *Reader) everNamed(ctx context.Context, v *placement.View, name string, id uint32) (*placement.View, *api.Error) {
	named := func(v *placement.View) bool {
		if c, ok := v.CollectionByID(placement.CollectionID(id)); ok {
			return c.Name == name
		}
		return slices.ContainsFunc(v.Journal.Changes, func(c api.CatalogChange) bool { return c.Collection.ID == id && c.Collection.Name == name })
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

// groupChanges asks every group for its next changes.
func (r *Reader) groupChanges(ctx context.Context, v *placement.View, q *changesQuestion, subj router.Subject) ([]*fsm.ChangesPage, *api.Error) {
	pages := make([]*fsm.ChangesPage, len(v.Groups))
	errs := make([]*api.Error, len(v.Groups))
	r.Parallel(len(v.Groups), func(i int) {
		id, one := v.Groups[i].ID, *q
		one.Partitions = v.PartitionsOf(id)
		errs[i] = r.OnLeader(ctx, v, id, false, subj,
			func(ctx context.Context, g router.Group) (err error) {
				pages[i], err = changesHere(ctx, g, &one)
				return err
			},
			func(ctx context.Context, node placement.NodeID) (err error) {
				pages[i], err = r.askChanges(ctx, node, id, &one)
				return err
			})
	})
	for _, e := range errs {
		if e != nil {
			return nil, e
		}
	}
	return pages, nil
}

// changesQuestion is what a group is asked for. A feed's filter is evaluated where the documents are.
type changesQuestion struct {
	fsm.ChangesQuery
	match  []byte        // only documents that match, or did before; empty: all
	filter *query.Filter // the same; nil: it is to be read
	idOnly bool          // with a filter: the documents themselves are not wanted,
	newest bool          // nor as they were before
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

// changesHere reads the changes of a group that this node leads.
func changesHere(ctx context.Context, g router.Group, q *changesQuestion) (*fsm.ChangesPage, error) {
	page, err := g.Changes(ctx, &q.ChangesQuery)
	if err == nil && len(q.match) > 0 {
		page, err = matching(ctx, page, q)
	}
	if err != nil {
		return nil, err
	}
	for i := range page.Changes {
		if c := &page.Changes[i]; len(c.Document.Body)+len(c.Before.Body) > maxEventBytes {
			c.Before.Body = nil // its version stays, which says that there was one
		}
	}
	return page, nil
}

// matching leaves the changes of documents that match, or did before.
func matching(ctx context.Context, page *fsm.ChangesPage, q *changesQuestion) (*fsm.ChangesPage, error) {
	filter, err := q.filter, error(nil)
	if filter == nil {
		var e *api.Error
		if filter, e = parseFeedFilter(q.match, q.To); e != nil {
			return nil, e
		}
	}
	kept := page.Changes[:0]
	for _, c := range page.Changes {
		matches := false
		for _, d := range [...]*api.Document{&c.Document, &c.Before} {
			if matches || d.Version == 0 || d.Deleted {
				continue
			}
			if matches, _, err = filter.MatchContext(ctx, d.Body, scan.MetaOf(d)); ctx.Err() != nil {
				return nil, ctx.Err()
			} else if err != nil {
				return nil, api.Refuse(api.CodeQueryFailed, "%s: the feed's filter: %v", doc.FormatID(d.ID), err)
			}
		}
		if !matches {
			continue
		}
		if q.newest {
			c.Before = api.Document{}
		}
		if q.idOnly {
			c.Document.Body, c.Before.Body = nil, nil
		}
		kept = append(kept, c)
	}
	clear(page.Changes[len(kept):])
	page.Changes = kept
	return page, nil
}

// mergeChanges puts together what groups have given.
func mergeChanges(v *placement.View, pages []*fsm.ChangesPage, req *api.ChangesRequest, q fsm.ChangesQuery, limit int) *api.ChangesPage {
	end := fsm.AfterChanges(q.To)
	if end.Compare(&q.From) < 0 {
		end = q.From
	}
	until := end
	out := &api.ChangesPage{From: req.From, To: uint64(q.To), Cost: api.Cost{Groups: uint32(len(pages)), ReadVersion: uint64(q.To)}}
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
	// Every group gives at least one change, however large.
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
		out.Docs = append(out.Docs, c.Document)
		out.Collections = append(out.Collections, uint32(c.Collection))
		out.Cost.Bytes += uint64(len(c.Document.Body))
	}
	out.Cost.Docs = uint64(len(all))
	out.Until, out.More = encodeToken(v, until), until != end
	return out
}

// A place in the order of changes, as clients have it:
//
//	| version u8 = 1 | time u64 | partition u32 | collection u32 | ID |
//
// The bytes of later places are larger.
const placeVersion = 1

func encodePlace(p fsm.ChangePosition) []byte {
	b := binary.BigEndian.AppendUint64([]byte{placeVersion}, uint64(p.Time))
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, uint32(p.Partition)), uint32(p.Collection))
	return append(b, p.ID...)
}

func decodePlace(b []byte) (p fsm.ChangePosition, e *api.Error) {
	bad := func(why string) (fsm.ChangePosition, *api.Error) {
		return p, api.Refuse(api.CodeBadCursor, "the place in the order of changes %s (begin after a time)", why)
	}
	d := field.Reader{B: b}
	version := d.U8()
	p = fsm.ChangePosition{Time: hlc.Timestamp(d.U64()), Partition: placement.PartitionID(d.U32()), Collection: placement.CollectionID(d.U32())}
	switch {
	case version > placeVersion:
		return bad("was made by a newer server")
	case version == 0 || d.Err() != nil || len(d.B) > api.MaxIDBytes || len(d.B) > 0 && doc.CheckID(string(d.B)) != nil:
		return bad("was not made by this cluster")
	}
	p.ID = string(d.B)
	return p, nil
}

// askChanges asks another node's group. The request is
//
//	version u8 = 1 | group, epoch, collection uvarint | place length uvarint, place | to u64 | limit, bytes uvarint |
//	no body, before, ID only, newest only u8 | n uvarint | partition uvarint ... | some u8, n uvarint | collection uvarint ... | filter length uvarint, filter
//
// and the answer
//
//	version u8 = 1 | more u8 | place length uvarint, place | rows uvarint | n uvarint | that many:
//	partition, collection uvarint | ID | that version, the version before
//
// where a version is | version uvarint | created, updated u64 | deleted u8 | body |
func (r *Reader) askChanges(ctx context.Context, node placement.NodeID, id placement.GroupID, q *changesQuestion) (*fsm.ChangesPage, error) {
	b := []byte{router.PeerVersion}
	for _, n := range []uint64{uint64(id), uint64(q.Epoch), uint64(q.Collection)} {
		b = binary.AppendUvarint(b, n)
	}
	b = binary.BigEndian.AppendUint64(field.AppendBytes(b, encodePlace(q.From)), uint64(q.To))
	b = append(binary.AppendUvarint(binary.AppendUvarint(b, uint64(q.Limit)), uint64(q.MaxBytes)), router.BoolByte(q.NoBody), router.BoolByte(q.Before), router.BoolByte(q.idOnly), router.BoolByte(q.newest))
	b = binary.AppendUvarint(b, uint64(len(q.Partitions)))
	for _, p := range q.Partitions {
		b = binary.AppendUvarint(b, uint64(p))
	}
	b = binary.AppendUvarint(append(b, router.BoolByte(q.Of != nil)), uint64(len(q.Of)))
	for _, c := range q.Of {
		b = binary.AppendUvarint(b, uint64(c))
	}
	b = field.AppendBytes(b, q.match)
	answer, err := r.Call(ctx, node, api.KindGroupChanges, b, q.Limit/8)
	if err != nil {
		return nil, err
	}
	page, err := decodeChanges(answer, &q.ChangesQuery)
	if err != nil {
		return nil, api.Refuse(api.CodeInternal, "node %s: the answer with changes is damaged: %v", node, err)
	}
	return page, nil
}

// serveChanges serves KindGroupChanges.
func (r *Reader) serveChanges(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	id := placement.GroupID(d.Uvarint32())
	q := &changesQuestion{ChangesQuery: fsm.ChangesQuery{Epoch: placement.Epoch(d.Uvarint()), Collection: placement.CollectionID(d.Uvarint32())}}
	readPlace(&d, &q.From)
	q.To, q.Limit, q.MaxBytes = d.Time(), int(min(d.Uvarint(), api.MaxItems)), int(min(d.Uvarint(), maxChangeBytes))
	q.NoBody, q.Before, q.idOnly, q.newest = d.U8() == 1, d.U8() == 1, d.U8() == 1, d.U8() == 1
	q.Partitions = make([]placement.PartitionID, d.Count(1, placement.MaxPartitions)) // never nil, which would mean all
	for i := range q.Partitions {
		q.Partitions[i] = placement.PartitionID(d.Uvarint32())
	}
	if some, of := d.U8() == 1, make([]placement.CollectionID, d.Count(1, len(d.B))); some {
		for i := range of {
			of[i] = placement.CollectionID(d.Uvarint32())
		}
		q.Of = of
	}
	q.match = d.Bytes(len(d.B))
	return r.AtLeader(id, router.Malformed(d.End(), "question for changes"), func(g router.Group) ([]byte, error) {
		page, err := changesHere(ctx, g, q)
		if err != nil {
			return nil, err
		}
		size := 64 + api.MaxIDBytes
		for i := range page.Changes {
			size += 96 + len(page.Changes[i].ID) + len(page.Changes[i].Document.Body) + len(page.Changes[i].Before.Body)
		}
		return appendChanges(append(make([]byte, 0, size), router.PeerVersion), page), nil
	})
}

func readPlace(d *txn.Reader, p *fsm.ChangePosition) {
	at, e := decodePlace(d.Bytes(32 + api.MaxIDBytes))
	if *p = at; e != nil {
		d.Fail(e)
	}
}

func appendChanges(b []byte, page *fsm.ChangesPage) []byte {
	b = field.AppendBytes(append(b, router.BoolByte(page.More)), encodePlace(page.Until))
	b = binary.AppendUvarint(binary.AppendUvarint(b, page.Rows), uint64(len(page.Changes)))
	for i := range page.Changes {
		c := &page.Changes[i]
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.Partition)), uint64(c.Collection))
		b = field.AppendBytes(b, c.ID)
		for _, d := range [...]*api.Document{&c.Document, &c.Before} {
			b = binary.AppendUvarint(b, d.Version)
			b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, d.CreatedAt), d.UpdatedAt)
			b = field.AppendBytes(append(b, router.BoolByte(d.Deleted)), d.Body)
		}
	}
	return b
}

func decodeChanges(b []byte, q *fsm.ChangesQuery) (*fsm.ChangesPage, error) {
	d := router.ReadPeer(b)
	page := &fsm.ChangesPage{From: q.From, More: d.U8() == 1}
	readPlace(&d, &page.Until)
	page.Rows = d.Uvarint()
	n := d.Count(1+1+1+2*(1+8+8+1+1), api.MaxItems)
	for range n {
		c := fsm.Change{ChangePosition: fsm.ChangePosition{Partition: placement.PartitionID(d.Uvarint32()), Collection: placement.CollectionID(d.Uvarint32())}}
		c.ID = d.Text(api.MaxIDBytes)
		for _, to := range [...]*api.Document{&c.Document, &c.Before} {
			*to = api.Document{Version: d.Uvarint(), CreatedAt: d.U64(), UpdatedAt: d.U64(), Deleted: d.U8() == 1}
			if to.Version != 0 {
				to.ID = c.ID
			}
			if to.Body = d.Bytes(len(d.B)); len(to.Body) == 0 {
				to.Body = nil
			}
		}
		c.Time = hlc.Timestamp(c.Document.UpdatedAt)
		page.Changes = append(page.Changes, c)
	}
	return page, d.End()
}

// maxHold is how long a hold lasts at most without a renewal: a copy may be made once
// a week, and find the changes since the last one.
const maxHold = 10 * 24 * 3600

// Hold serves KindHold.
func (r *Reader) Hold(ctx context.Context, req *api.HoldRequest) (*api.HoldReply, *api.Error) {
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
		return &api.HoldReply{}, r.leaseAll(ctx, v, fsm.Command{EndLease: &fsm.EndLease{ID: id, Why: fsm.LeaseDone}})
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
			// As of now: the catalog may have changed since the last write.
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
		if e := r.leaseAll(ctx, v, fsm.Command{Lease: &fsm.Lease{ID: id, At: at, Seconds: req.Seconds, Owner: cmp.Or(req.Owner, "a copy")}}); e != nil {
			return nil, e
		}
		after, err := r.Opts.Placement.Refresh(ctx)
		if err != nil {
			return nil, r.ToReadError(err, subj)
		}
		// If nothing happened to the catalog meanwhile, it is as of the snapshot.
		if req.At != 0 || after.Catalog == before.Catalog || try == catalogTries {
			v = after
			break
		}
		before = after
	}
	reply := &api.HoldReply{Time: uint64(at), Settings: v.Settings, CatalogFrom: v.Journal.From}
	for _, c := range v.Collections {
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

// catalogTries is how often a hold looks for a moment at which the catalog does not
// change. After that a collection may be missing that was dropped just then.
const catalogTries = 10

// leaseAll places, renews or ends a lease in every group. A group may come meanwhile and be given a
// partition, and another one may go.
func (r *Reader) leaseAll(ctx context.Context, v *placement.View, c fsm.Command) *api.Error {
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
		r.Parallel(len(errs), func(i int) {
			id := left[i]
			errs[i] = r.OnLeader(ctx, v, id, false, router.Subject{},
				func(ctx context.Context, g router.Group) error { return exec.LeaseHere(ctx, g, c) },
				func(ctx context.Context, node placement.NodeID) error { return r.reads.AskLease(ctx, node, id, c) })
		})
		v = r.Opts.Placement.View()
		for i, e := range errs {
			if _, there := v.Group(left[i]); e != nil && there {
				return api.Refuse(e.Code, "the history of %s is not held: %s", left[i], e.Message)
			}
			done[left[i]] = true
		}
	}
}
