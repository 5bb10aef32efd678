package feed

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/txn/hlc"
)

// A watch request returns the changes of documents and of the catalog after its resume token. It takes them
// from the node's hub if that has them, and otherwise reads them as the hub does:
//
//	to = now ──► close the journal at to ──► read the groups up to to ──► mergePages ──► events

const (
	// maxWatch bounds how long a request waits for a change.
	maxWatch = time.Minute
	// watchRound bounds one long poll to a node. After it the leaders are located again.
	watchRound = 2 * time.Second
	// leaseRenewal is the longest interval between renewals of an active feed's history lease.
	leaseRenewal = 100 * time.Second
	// coalesceDelay is the pause between a signal and the next read, because changes arrive in bursts.
	coalesceDelay = 5 * time.Millisecond
	// journalLead is how far in the future the journal is closed, so that one log entry serves many reads. A
	// catalog change waits for the end of that interval. The lead therefore shrinks, down to zero, right after
	// a change, which others tend to follow, and when the clock is already ahead.
	journalLead = 250 * time.Millisecond

	// maxIdle is how old the position of a waiting feed may get. A feed without changes advances too, or
	// the history would expire at its position.
	maxIdle = 30 * time.Second

	defaultWatchEvents = 1000
	maxWatchEvents     = 10_000
)

// watch is the state of one watch request.
type watch struct {
	holder fsm.LeaseHolder // of its history lease

	r      *Reader
	req    *api.WatchRequest
	scope  feedScope
	subj   router.Subject
	limits batchLimits
	selection
	viewer Viewer
	held   hlc.Timestamp // when the history lease was renewed
	cost   api.Cost
}

func (r *Reader) newWatch(req *api.WatchRequest, viewer Viewer) *watch {
	return &watch{
		r: r, req: req, viewer: viewer, scope: feedScope{Collection: req.Collection, Database: req.Database},
		subj: router.Subject{Collection: cmp.Or(req.Collection, "the feed")}, held: hlc.Timestamp(req.Held),
		selection: selection{noBody: req.NoBody, noBefore: !req.Before},
		limits: batchLimits{
			Events: min(cmp.Or(int(req.MaxEvents), defaultWatchEvents), maxWatchEvents),
			Bytes:  min(cmp.Or(int(req.MaxBytes), defaultChangeBytes), maxChangeBytes), Most: maxChangeBytes,
		},
	}
}

// Watch serves KindWatch. It returns only what the viewer may read.
func (r *Reader) Watch(ctx context.Context, req *api.WatchRequest, viewer Viewer) (*Page, *api.Error) {
	return r.WatchByID(ctx, req, 0, viewer, fsm.LeaseHolder{})
}

// WatchByID is Watch for the documents of one collection, also after a rename. An ID of 0 selects by name.
func (r *Reader) WatchByID(
	ctx context.Context, req *api.WatchRequest, id placement.CollectionID, viewer Viewer, holder fsm.LeaseHolder,
) (*Page, *api.Error) {
	w := r.newWatch(req, viewer)
	w.holder = holder
	if id != 0 {
		w.scope = feedScope{ID: id}
	}
	return w.page(ctx)
}

func (w *watch) page(ctx context.Context) (*Page, *api.Error) {
	start, req := time.Now(), w.req
	if e := w.check(); e != nil {
		return nil, e
	}
	from, e := w.begin(ctx)
	if e != nil {
		return nil, e
	}
	if e := w.hold(ctx, from); e != nil {
		return nil, e
	}
	page := &Page{WatchPage: api.WatchPage{From: req.From, Held: uint64(w.held)}}
	if len(page.From) == 0 {
		page.From = w.token(from)
	}
	end := start.Add(min(time.Duration(req.WaitMillis)*time.Millisecond, maxWatch))
	for {
		var b eventBatch
		if b, page.More, e = w.next(ctx, from, end); e != nil {
			return nil, e
		}
		if err := headroom.Await(ctx, b.Size()); err != nil { // a page is copied as a whole, like one document
			return nil, w.r.ToReadError(err, w.subj)
		}
		from = b.Until
		for i := range b.Events {
			page.Events, page.Provenance = append(page.Events, w.event(&b.Events[i])), append(page.Provenance, b.Events[i].Provenance)
		}
		if len(b.Events) > 0 || !time.Now().Before(end) || ctx.Err() != nil {
			break
		}
	}
	page.Until, page.Time = w.token(from), uint64(readUpTo(from))
	page.Cost = w.cost
	page.Cost.WaitMicros, page.Cost.ReadVersion = router.Micros(start), page.Time
	return page, nil
}

// next returns the events after a position, and waits for them until end. more says that others may follow at once.
func (w *watch) next(ctx context.Context, from fsm.ChangePosition, end time.Time) (b eventBatch, more bool, e *api.Error) {
	var fresh hlc.Timestamp // how far the result has to reach even without a change
	switch now := w.r.Opts.Clock.Now(); {
	case w.req.WaitMillis > 0:
		if from.Time < now.Add(-maxIdle) {
			fresh = now.Add(-maxIdle)
		}
	case len(w.req.From) == 0 && w.req.After == 0: // it starts now, and has nothing to read yet
	case w.req.Held != 0:
		fresh = now
	default: // a feed that resumes learns from the shard groups whether its history is retained
		return w.readOwn(ctx, from)
	}
	shared, e := w.r.follow(ctx, w.scope, from, fresh, end)
	if e != nil {
		return b, false, e
	}
	if shared == nil {
		return w.readOwn(ctx, from)
	}
	return w.selectFrom(ctx, shared, from)
}

// selectFrom takes the subscriber's events from the shared ones.
func (w *watch) selectFrom(ctx context.Context, shared *buffered, from fsm.ChangePosition) (b eventBatch, more bool, e *api.Error) {
	head, size := fsm.AfterChanges(shared.head), 0
	if b.Until = head; head.Compare(&from) < 0 {
		return eventBatch{Until: from}, false, nil
	}
	sees := w.r.visibility(w.viewer, w.req.Collection)
batches:
	for _, batch := range shared.batches {
		first := sort.Search(len(batch.Events), func(i int) bool { return batch.Events[i].Compare(&from) > 0 })
		for _, event := range batch.Events[first:] {
			if n := len(b.Events); n > 0 && event.Time != b.Events[n-1].Time && (n >= w.limits.Events || size >= w.limits.Bytes) {
				b.Until = fsm.AfterChanges(b.Events[n-1].Time)
				break batches
			}
			keep, err := event.Catalog != nil, error(nil)
			rules, e := sees.complete(ctx, event.Collection)
			if e != nil {
				return b, false, e
			}
			if !keep && !sees.purged(event.Collection) && reveal(rules, &event.Change) {
				w.cost.Docs++
				if keep, err = w.apply(ctx, &event.Change); err != nil {
					return b, false, w.r.ToReadError(err, w.subj)
				}
			}
			if keep {
				b.Events, size = append(b.Events, event), size+event.size()
			}
		}
	}
	b.limit(w.limits)
	b.markCommits()
	return b, shared.behind || b.Until != head, nil
}

func (w *watch) check() *api.Error {
	if w.req.Collection != "" {
		if e := cmp.Or(router.CheckName(w.req.Collection), router.RejectVault(w.r.Opts.Placement.View(), w.req.Collection, "change feeds")); e != nil {
			return e
		}
		if w.req.Database != "" {
			return api.Refuse(api.CodeBadRequest, "a change feed watches a collection or a database, not both")
		}
	}
	if len(w.req.Owner) > exec.MaxReader {
		return api.Refuse(api.CodeBadRequest, "the owner of a hold has at most %d bytes", exec.MaxReader)
	}
	if w.req.Hold != (api.RequestID{}) && (w.req.Seconds == 0 || w.req.Seconds > maxHold) {
		return api.Refuse(api.CodeBadRequest, "a feed holds its history for 1 to %d seconds, not %d", maxHold, w.req.Seconds)
	}
	if len(w.req.Filter) == 0 {
		return nil
	}
	f, e := parseFeedFilter(w.req.Filter, w.r.Opts.Clock.Now())
	w.filter = f
	return e
}

// begin returns the request's start position. A feed that starts now has every write acknowledged after the
// response, and none acknowledged before the request.
func (w *watch) begin(ctx context.Context) (from fsm.ChangePosition, e *api.Error) {
	if len(w.req.From) > 0 {
		v, e := w.r.ReadyView()
		if e != nil {
			return from, e
		}
		from, e = decodeToken(v, w.req.From)
		if e != nil {
			return from, e
		}
		return from, w.r.reads.CheckTime(ctx, v, uint64(from.Time), w.subj)
	}
	var p router.Backoff
	for {
		v, e := w.r.ReadyView()
		if e != nil {
			return from, e
		}
		if w.req.After != 0 {
			return fsm.AfterChanges(hlc.Timestamp(w.req.After)), w.r.reads.CheckTime(ctx, v, w.req.After, w.subj)
		}
		run, e := w.r.commits.SnapshotFrom(ctx, v, router.GroupIDs(v), 0, false, w.r.Opts.Clock.Now())
		if e == nil { // later catalog changes get later timestamps
			_, e = w.r.closeJournal(ctx, run.At)
		}
		if e == nil {
			return fsm.AfterChanges(run.At), nil
		}
		if !w.r.RefreshStale(ctx, e, false, &p) {
			return from, e
		}
	}
}

func (w *watch) token(p fsm.ChangePosition) []byte {
	return encodeToken(w.r.Opts.Placement.View(), p)
}

// hold places the feed's history lease, and renews it after a third of its duration or leaseRenewal.
func (w *watch) hold(ctx context.Context, from fsm.ChangePosition) *api.Error {
	now := w.r.Opts.Clock.Now()
	keep := time.Duration(w.req.Seconds) * time.Second
	if age := now.Time().Sub(w.held.Time()); w.req.Hold == (api.RequestID{}) || w.held != 0 && age >= 0 && age < min(keep/3, leaseRenewal) {
		return nil
	}
	v, e := w.r.ReadyView()
	if e != nil {
		return e
	}
	read := readUpTo(from)
	at := read
	if len(w.req.Done) > 0 {
		done, e := decodeToken(v, w.req.Done)
		if e != nil {
			return e
		}
		// An idle feed advances while its consumer has only the token of the last event. Bound the lag, or the
		// history would grow without limit.
		at = min(read, max(readUpTo(done), read.Add(-keep)))
	}
	lease := func(at hlc.Timestamp) *api.Error {
		return w.r.LeaseAll(ctx, v, fsm.Command{Lease: &fsm.Lease{
			ID: fsm.LeaseID{Reader: w.req.Hold.Random}, At: max(at, 1), Seconds: w.req.Seconds, Quota: w.req.Quota, Owner: cmp.Or(w.req.Owner, "a feed"),
			Holder: w.holder,
		}})
	}
	if e = lease(at); e != nil && e.Code == api.CodeHistoryExpired && at < read {
		e = lease(read) // the lease was lost, but the feed can continue
	}
	switch {
	case e == nil:
		w.held = now
	case e.Code == api.CodeHistoryExpired:
		return w.expired(from, e)
	case w.req.Must:
		return e
	}
	return nil
}

// readUpTo returns the latest timestamp whose changes are all at or before a position.
func readUpTo(position fsm.ChangePosition) hlc.Timestamp {
	if position.Whole() {
		return position.Time
	}
	return position.Time - 1
}

// expired returns the error for a feed whose history is no longer retained.
func (w *watch) expired(from fsm.ChangePosition, e *api.Error) *api.Error {
	return api.Refuse(api.CodeHistoryExpired, "%s: the changes after %s are no longer retained: %s (scan the documents, then start a feed after the scan's time)",
		w.subj, from.Time.Time().Format(time.RFC3339Nano), e.Message)
}

// readGuarded is readOwn for a goroutine that no request waits on directly.
func (w *watch) readGuarded(ctx context.Context, from fsm.ChangePosition) (b eventBatch, more bool, e *api.Error) {
	defer func() {
		if p := recover(); p != nil {
			e = w.r.Panicked("the shared read of a feed", p)
		}
	}()
	return w.readOwn(ctx, from)
}

// readOwn reads the events after a position from the shard groups, which evaluate the filter.
func (w *watch) readOwn(ctx context.Context, from fsm.ChangePosition) (b eventBatch, more bool, e *api.Error) {
	var p router.Backoff
	for {
		to := max(w.r.Opts.Clock.Now(), from.Time)
		v, e := w.r.closeJournal(ctx, to)
		if e == nil {
			b, e = w.read(ctx, v, from, to)
		}
		if e == nil {
			return b, b.Until != fsm.AfterChanges(to), nil
		}
		if e.Code == api.CodeHistoryExpired {
			return b, false, w.expired(from, e)
		}
		if !w.r.RefreshStale(ctx, e, false, &p) {
			return b, false, e
		}
	}
}

func (w *watch) read(ctx context.Context, v *placement.View, from fsm.ChangePosition, to hlc.Timestamp) (eventBatch, *api.Error) {
	followed := w.scope.Follow(v, from.Time)
	if !followed.Whole {
		return eventBatch{}, api.Refuse(api.CodeHistoryExpired, "collections were created and dropped since, of which the catalog remembers only the last thousand")
	}
	catalog := w.scope.Catalog(v, from, to)
	pages, e := w.pages(ctx, v, &followed, from, to, w.limits.Events, w.limits.Bytes)
	if e != nil {
		return eventBatch{}, e
	}
	b := mergePages(pages, catalog, from, fsm.AfterChanges(to), w.limits)
	// Each group returns only its share, so the last commit may be incomplete. Read the rest of it.
	for b.Split {
		rest, e := w.rest(ctx, v, &followed, b.Until)
		if e != nil {
			return eventBatch{}, e
		}
		if n := len(b.Events); n > 0 && len(rest.Events) > 0 {
			b.Events[n-1].More = true
			if n+len(rest.Events) > maxWatchEvents || b.Size()+rest.Size() > w.limits.Most {
				b.Until = b.Events[n-1].ChangePosition // it may have named a hidden document
				break
			}
		}
		b.Events = append(b.Events, rest.Events...)
		b.Until, b.Split = rest.Until, rest.Split
	}
	for i := range b.Events {
		b.Events[i].Name = followed.Name(&b.Events[i].Change)
	}
	return b, nil
}

// rest reads the changes after a position that have the same timestamp.
func (w *watch) rest(ctx context.Context, v *placement.View, of *followedSet, from fsm.ChangePosition) (eventBatch, *api.Error) {
	limits := batchLimits{Events: maxWatchEvents, Bytes: defaultChangeBytes, Most: defaultChangeBytes}
	pages, e := w.pages(ctx, v, of, from, from.Time, defaultWatchEvents, defaultChangeBytes)
	if e != nil {
		return eventBatch{}, e
	}
	return mergePages(pages, nil, from, fsm.AfterChanges(from.Time), limits), nil
}

// pages reads the next changes of every group.
func (w *watch) pages(ctx context.Context, v *placement.View, of *followedSet, from fsm.ChangePosition, to hlc.Timestamp, events, bytes int) ([]*fsm.ChangesPage, *api.Error) {
	if len(of.Names) == 0 {
		return nil, nil
	}
	n := len(v.Groups)
	q := changesRequest{
		ChangesQuery: fsm.ChangesQuery{
			Epoch: v.Epoch, Of: of.IDs(), From: from, To: to, NoBody: w.req.NoBody && w.filter == nil, Before: w.req.Before || w.filter != nil,
			Limit: min(events, events/n+events/(4*n)+8), MaxBytes: max(bytes/n, 1),
		},
		selection: w.selection, match: w.req.Filter,
	}
	sees := w.r.visibility(w.viewer, w.req.Collection)
	limited := slices.ContainsFunc(q.Of, sees.limits)
	if limited { // the subscriber's filter must not see the stored versions
		q.NoBody, q.Before, q.selection, q.match = false, true, selection{}, nil
	}
	pages, e := w.r.groupChanges(ctx, v, &q, w.subj)
	w.cost.Groups = uint32(n)
	for _, p := range pages {
		w.cost.Keys += p.Rows
		w.cost.Docs += uint64(len(p.Changes))
		if of.renames != nil {
			p.Changes = slices.DeleteFunc(p.Changes, func(c fsm.Change) bool { return !w.scope.Has(of.Name(&c)) })
		}
		if limited {
			var err error
			if p.Changes, err = sees.selectChanges(ctx, p.Changes, &w.selection); err != nil {
				return nil, w.r.ToReadError(err, w.subj)
			}
		}
	}
	return pages, e
}

func (w *watch) event(e *Event) api.FeedEvent {
	out := api.FeedEvent{Place: w.token(e.ChangePosition), Time: uint64(e.Time), Partition: uint32(e.Partition), More: e.More}
	if e.Catalog != nil {
		out.What, out.Info, out.From = e.Catalog.What, e.Catalog.Collection, e.Catalog.From
		out.Number, out.Collection = out.Info.ID, out.Info.Name
		return out
	}
	out.Number, out.Collection, out.Doc, out.Was = uint32(e.Collection), e.Name, e.Document, e.Before
	out.Cut = e.Before.Version != 0 && len(e.Before.Body) == 0 && !w.req.NoBody // see selection.apply
	w.cost.Bytes += uint64(len(e.Document.Body) + len(e.Before.Body))
	return out
}

// closeJournal returns a view that has every catalog change up to a timestamp.
func (r *Reader) closeJournal(ctx context.Context, to hlc.Timestamp) (*placement.View, *api.Error) {
	v, e := r.ReadyView()
	if e != nil {
		return nil, e
	}
	if v.Level < placement.Level2 {
		return nil, api.Refuse(api.CodeUnsupported, "change feeds require all nodes to run this version (see idb cluster status)")
	}
	if v.Journal.Closed >= uint64(to) {
		return v, nil
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	quiet := to.Time().Sub(hlc.Timestamp(v.Journal.Latest()).Time())
	lead := max(min(journalLead, quiet)-r.Opts.Clock.Ahead(), 0)
	err := router.Propose(ctx, r.Opts.Placement, placement.Command{CloseJournal: &placement.CloseJournal{To: uint64(to.Add(lead))}})
	if v = r.Opts.Placement.View(); err == nil && v.Journal.Closed < uint64(to) {
		v, err = r.Opts.Placement.Refresh(ctx)
	}
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{Collection: "the feed"})
	}
	return v, nil
}

// await returns when there may be changes after a time, or when ctx ends. All groups are closed at that
// time, so a reader needs no other request before one of them reports a change.
func (r *Reader) await(ctx context.Context, scope feedScope, after hlc.Timestamp) {
	for ctx.Err() == nil {
		v := r.Opts.Placement.View()
		// A change that the catalog already has sends no signal. Its time may be ahead of the clock.
		if known := scope.Catalog(v, fsm.AfterChanges(after), math.MaxUint64); len(known) > 0 {
			router.Pause(ctx, max(hlc.Timestamp(known[0].Time).Time().Sub(r.Opts.Clock.Now().Time()), coalesceDelay))
			return
		}
		followed := scope.Follow(v, after)
		if r.awaitChanged(ctx, v, followed.IDs(), after, watchRound) {
			router.Pause(ctx, coalesceDelay)
			return
		}
	}
}

// awaitChanged waits until a leader or the catalog signals a possible change after a timestamp. An unreachable
// leader counts as a change, so that the next read finds its successor.
func (r *Reader) awaitChanged(ctx context.Context, v *placement.View, of []placement.CollectionID, after hlc.Timestamp, round time.Duration) (changed bool) {
	ctx, cancel := context.WithTimeout(ctx, round+r.Opts.AttemptTimeout)
	defer cancel()
	wake := make(chan struct{}, 1)
	over := time.After(round)
	remote := map[placement.NodeID][]placement.GroupID{}
	lost := false
	for i := range v.Groups {
		id := v.Groups[i].ID
		group, node := r.Locate(v, id, 0)
		switch {
		case group != nil:
			defer group.NotifyChanged(of, after, wake)()
		case node == "":
			lost = true
		default:
			remote[node] = append(remote[node], id)
		}
	}
	failed := make(chan struct{}, 1)
	for node, groups := range remote {
		r.Workers.Run(func() {
			changed, err := r.pollChanged(ctx, node, groups, of, after, round)
			switch {
			case ctx.Err() != nil:
			case err != nil:
				for _, id := range groups {
					r.NoteLeaderError(id, err)
				}
				router.TrySend(failed)
			case changed:
				router.TrySend(wake)
			}
		})
	}
	if lost {
		router.TrySend(failed)
	}
	for {
		news := r.Opts.Placement.Changed()
		if now := r.Opts.Placement.View(); now.Catalog != v.Catalog || now.Epoch != v.Epoch {
			return true
		}
		select {
		case <-wake:
			return true
		case <-failed:
			router.Pause(ctx, min(round, 50*time.Millisecond))
			return true
		case <-news:
		case <-over:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// pollChanged long-polls another node for changes in groups that it leads. The request is
//
//	version u8 = 1 | after u64 | milliseconds uvarint | n uvarint | group uvarint ... | n uvarint | collection uvarint ... |
//
// and the response is
//
//	version u8 = 1 | changed u8 | clock u64 |
func (r *Reader) pollChanged(ctx context.Context, node placement.NodeID, groups []placement.GroupID, of []placement.CollectionID, after hlc.Timestamp, round time.Duration) (bool, error) {
	b := binary.AppendUvarint(binary.BigEndian.AppendUint64([]byte{router.PeerVersion}, uint64(after)), uint64(round.Milliseconds()))
	b = appendIDs(appendIDs(b, groups), of)
	response, err := r.Opts.Peers.Call(ctx, node, api.KindGroupChanged, b)
	if err != nil {
		return false, err
	}
	d := router.ReadPeer(response)
	changed, clock := d.U8() == 1, d.Time()
	if err := d.End(); err != nil {
		return false, api.Refuse(api.CodeInternal, "node %s: the answer about changes is damaged: %v", node, err)
	}
	r.Opts.Clock.Observe(clock)
	return changed, nil
}

// serveChanged serves KindGroupChanged.
func (r *Reader) serveChanged(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	after, round := d.Time(), time.Duration(min(d.Uvarint(), uint64(maxWatch.Milliseconds())))*time.Millisecond
	groups := readIDs[placement.GroupID](&d, placement.MaxPartitions)
	of := readIDs[placement.CollectionID](&d, len(d.B))
	if e := router.Malformed(d.End(), "question whether something has changed"); e != nil {
		return nil, e
	}
	wake := make(chan struct{}, 1)
	for _, id := range groups {
		g, e := r.LocalLeader(id)
		if e != nil {
			return nil, e
		}
		defer g.NotifyChanged(of, after, wake)()
	}
	changed := false
	select {
	case <-wake:
		changed = true
	case <-time.After(round):
	case <-ctx.Done():
	}
	return binary.BigEndian.AppendUint64([]byte{router.PeerVersion, router.BoolByte(changed)}, uint64(r.Opts.Clock.Last())), nil
}
