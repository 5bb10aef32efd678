package links

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

const (
	// maxWait bounds how long a pull waits for a change.
	maxWait = 5 * time.Second
	// confirmEvery is the longest interval at which a source stores the position of a target.
	confirmEvery = 30 * time.Second
	// A reply ends after the commit that reaches one of these. A backlog needs a round trip for each.
	pageDocs, pageBytes = 4000, 4 << 20
	defaultAbsence      = 7 * 24 * time.Hour
	// commitShift divides the number of a change's transaction. The upper bits count the page's commits of states
	// from 1, and the lower ones are stateRecord.Transaction. In a snapshot and from release 0.3.0, the upper are 0.
	commitShift = 16
)

func maxAbsence(link *placement.Link) time.Duration {
	return cmp.Or(time.Duration(link.Spec.MaxAbsenceSeconds)*time.Second, defaultAbsence)
}

func confirmInterval(link *placement.Link) time.Duration {
	return min(maxAbsence(link)/4, confirmEvery)
}

// elapsed returns the time from one timestamp to another, or 0.
func elapsed(from, to uint64) time.Duration {
	return max(hlc.Timestamp(to).Time().Sub(hlc.Timestamp(from).Time()), 0)
}

func (p *peerRecord) isAway(link *placement.Link, now uint64) bool {
	return p.Contact != 0 && elapsed(p.Contact, now) > maxAbsence(link)+confirmInterval(link)
}

func (s *Service) pull(ctx context.Context, user *engine.Session, req *api.PullRequest) (*api.PullReply, error) {
	if req.Action == api.PullOpen || req.Action == api.PullClose { // they change the catalog
		ctx = s.e.Auth.WithActor(ctx, user.Principal(), api.KindLinks)
	}
	v, e := s.e.ReadyView()
	switch {
	case e != nil:
		return nil, e
	case req.Protocol != api.LinkProtocol || req.Action > api.PullModule:
		return nil, api.Refuse(api.CodeLinkConnection, "the target uses version %d of the link protocol, and the source version %d (upgrade the older cluster)", req.Protocol, api.LinkProtocol)
	case req.Cluster == v.ClusterID:
		return nil, api.Refuse(api.CodeLinkRejected, "a cluster cannot be linked to itself (give the address of another cluster)")
	case req.Source != "" && req.Source != v.ClusterID:
		return nil, api.Refuse(api.CodeLinkConnection, "the address belongs to cluster %s, and the link's source is cluster %.100s", v.ClusterID, req.Source)
	case req.Action == api.PullCheck || req.Action == api.PullOpen:
		return s.open(ctx, user, req)
	}
	link := outgoing(&v.Links, req)
	if link == nil {
		v, err := s.refresh(ctx)
		if err != nil {
			return nil, err
		}
		if link = outgoing(&v.Links, req); link == nil {
			return nil, api.Refuse(api.CodeLinkNotFound, "the source has no link %.100q to this cluster (drop the link)", req.Link)
		}
	}
	if err := mayReplicate(user, &link.Spec); err != nil {
		return nil, err
	}
	if req.Action == api.PullClose {
		return &api.PullReply{}, s.close(ctx, req)
	}
	serve := s.changes
	switch isExact := req.Action != api.PullChanges; {
	case isExact != link.Spec.Exact:
		return nil, rejected(link, "its ends differ, because its creation or conversion was interrupted (repeat the command)")
	case isExact:
		serve = s.serveStandby
	}
	reply, err := serve(ctx, user, link, req)
	return reply, cmp.Or(mayReplicate(user, &link.Spec), err) // the request has waited
}

func outgoing(all *placement.Links, req *api.PullRequest) *placement.Link {
	for i := range all.All {
		if l := &all.All[i]; l.Outgoing && l.Exists() && l.Name == req.Link && l.Cluster == req.Cluster {
			return l
		}
	}
	return nil
}

func mayReplicate(user *engine.Session, spec *api.LinkSpec) error {
	if spec.Users {
		if err := user.Require(api.RightUsers, ""); err != nil {
			return err
		}
	}
	if spec.All || len(spec.Collections) == 0 {
		return user.Require(api.RightReplicate, "")
	}
	for _, c := range spec.Collections {
		if err := user.Require(api.RightReplicate, c.Name); err != nil {
			return err
		}
	}
	return nil
}

// open validates a link at its source, and for PullOpen registers it.
func (s *Service) open(ctx context.Context, user *engine.Session, req *api.PullRequest) (*api.PullReply, error) {
	link := placement.Link{Name: req.Link, Outgoing: true, Cluster: req.Cluster, Spec: req.Spec}
	link.Spec.Source = api.LinkSource{}
	if err := cmp.Or(mayReplicate(user, &link.Spec), checkName("cluster ID", req.Cluster), checkLink(s.view(), &link)); err != nil {
		return nil, err
	}
	ctx, cancel := s.e.WithDeadline(ctx)
	defer cancel()
	before, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	link.Spec.Exact = link.Spec.Exact && before.Level >= placement.Level5 && coversEverything(&link.Spec)
	link.Spec.Users = link.Spec.Users && link.Spec.Exact
	if replaced := outgoing(&before.Links, req); replaced != nil {
		if err := mayReplicate(user, &replaced.Spec); err != nil {
			return nil, err
		}
	}
	v, err := s.add(ctx, link, req.Action == api.PullCheck)
	if err != nil {
		return nil, err
	}
	reply := &api.PullReply{Cluster: v.ClusterID, ClusterName: v.Links.Name, Exact: link.Spec.Exact}
	if req.Action == api.PullCheck {
		others := before.Links // an interrupted attempt may have left this link
		others.All = slices.DeleteFunc(slices.Clone(others.All), func(l placement.Link) bool { return l.Cluster == req.Cluster })
		reply.Clusters = mentionedClusters(&others)
		reply.Restored, err = s.restoredCollection(ctx, before, &link.Spec)
		err = cmp.Or(err, s.describePromotion(ctx, req.Cluster, reply))
	} else {
		reply.Through, err = s.snapshot(ctx)
	}
	return reply, err
}

func (s *Service) close(ctx context.Context, req *api.PullRequest) error {
	var closed *placement.Link
	_, err := s.update(ctx, "drop link", req.Link, func(all *placement.Links) error {
		if closed = outgoing(all, req); closed != nil {
			closed.State = placement.LinkDropped
		}
		return nil
	})
	if err != nil || closed == nil {
		return err
	}
	return cmp.Or(s.changeLease(ctx, closed, 0, 0), s.deleteRecords(ctx, linkPrefix(closed)))
}

// changeLease retains the changes of the states for a target, or those of all collections for an exact standby.
func (s *Service) changeLease(ctx context.Context, link *placement.Link, at uint64, keep time.Duration) error {
	id := fsm.LeaseID{Reader: link.ID.Random}
	if !link.Spec.Exact {
		_, states, e := s.e.LookupCollection(ctx, api.LinkStates)
		if e != nil {
			return e
		}
		id.Collection = states.ID
	}
	return s.e.LeaseEverywhere(ctx, "", fsm.Lease{ID: id, At: hlc.Timestamp(at), Seconds: uint32(keep / time.Second), Owner: "link " + link.Name})
}

// sender builds the reply to one pull.
type sender struct {
	*Service
	link    *placement.Link
	reply   *api.PullReply
	batch   api.PullBatch
	filters map[string]*query.Filter
}

func (s *Service) changes(ctx context.Context, user *engine.Session, link *placement.Link, req *api.PullRequest) (*api.PullReply, error) {
	var peer peerRecord
	if _, err := s.load(ctx, linkPrefix(link)+"peer", &peer); err != nil {
		return nil, err
	}
	from := req.Position
	w := &sender{Service: s, link: link, reply: new(api.PullReply), filters: map[string]*query.Filter{}}
	w.reply.Resync = from.Time != 0 && len(from.Cursor) == 0 && peer.isAway(link, s.now())
	var err error
	if from.Time != 0 && !w.reply.Resync {
		err = w.resume(ctx, peer, req)
		w.reply.Resync = router.CodeOf(err) == api.CodeHistoryExpired || router.CodeOf(err) == api.CodeBadCursor
	}
	if from.Time == 0 || w.reply.Resync {
		err = w.begin(ctx, peer)
	}
	if err != nil {
		return nil, err
	}
	// Read after the page, so that it has every document that is missing up to reply.Through.
	p, _, err := s.loadProgress(ctx)
	if err != nil {
		return nil, err
	}
	w.reply.Oversize = p.Oversize > 0
	if err := recordReads(s, user, api.KindPull, w.batch.Changes, func(c api.PullChange) string { return c.Collection }); err != nil {
		return nil, err
	}
	if len(w.batch.Changes) > 0 {
		w.reply.Batch = compress(api.Append(nil, &w.batch))
	}
	v := s.view()
	if req.Catalog == 0 { // another node may have sent later definitions than this one has
		if v, err = s.refresh(ctx); err != nil {
			return nil, err
		}
	}
	w.reply.Cluster, w.reply.ClusterName, w.reply.Catalog = v.ClusterID, v.Links.Name, v.Catalog
	if v.Catalog > req.Catalog {
		w.reply.Definitions, w.reply.Warnings = describe(w.e.CopyRules(), v, link)
	}
	return w.reply, nil
}

// begin starts a snapshot.
func (w *sender) begin(ctx context.Context, peer peerRecord) error {
	at, err := w.snapshot(ctx)
	if err == nil {
		err = w.confirm(ctx, peer, at)
	}
	if err != nil {
		return err
	}
	return w.scan(ctx, api.PullPosition{Time: at})
}

func (w *sender) resume(ctx context.Context, peer peerRecord, req *api.PullRequest) error {
	from := req.Position
	if elapsed(peer.Contact, w.now()) >= confirmInterval(w.link) {
		if len(from.Cursor) == 0 {
			peer.Passed = min(from.Time, w.now())
		}
		if err := w.confirm(ctx, peer, from.Time); err != nil {
			return err
		}
	}
	if len(from.Cursor) > 0 {
		return w.scan(ctx, from)
	}
	return w.follow(ctx, from, req.Catalog, min(time.Duration(req.WaitMillis)*time.Millisecond, maxWait, confirmInterval(w.link)))
}

// confirm moves the target's history lease, and stores its record.
func (w *sender) confirm(ctx context.Context, peer peerRecord, at uint64) error {
	if err := w.changeLease(ctx, w.link, at, maxAbsence(w.link)+confirmEvery); err != nil {
		return err
	}
	peer.Contact = w.now()
	return w.node.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		_, err := tx.Write(ctx, api.LinkRecords, writeOf(linkPrefix(w.link)+"peer", encode(&peer)))
		return err
	})
}

// scan sends the next states of a snapshot, including the tombstones.
func (w *sender) scan(ctx context.Context, from api.PullPosition) error {
	docs, cursor, err := w.scanPage(ctx, api.ScanRequest{Collection: api.LinkStates, AtTime: from.Time, Cursor: from.Cursor, AnyOrder: true})
	if err != nil {
		return err
	}
	w.reply.Position = api.PullPosition{Time: from.Time, Cursor: cursor}
	w.reply.LagMillis = uint64(elapsed(from.Time, w.now()).Milliseconds())
	for i := range docs {
		var record stateRecord
		if err := decode(&docs[i], &record); err != nil {
			return err
		}
		if err := w.add(ctx, docs[i].ID, &record, uint32(i)); err != nil {
			return err
		}
	}
	return nil
}

// follow sends the next changes of the states.
func (w *sender) follow(ctx context.Context, from api.PullPosition, catalog uint64, wait time.Duration) error {
	req := &api.WatchRequest{Collection: api.LinkStates, From: from.Token, After: from.Time, MaxEvents: pageDocs, MaxBytes: pageBytes}
	page, e := w.await(ctx, *req, catalog, wait)
	if e == nil && len(page.Events) == 0 {
		// No record says how far the capture is. What it has stored by now is in the next page.
		through, err := w.capturedThrough(ctx)
		if err != nil {
			return err
		}
		if len(page.Until) > 0 {
			req.From = page.Until
		}
		if page, e = w.node.Watch(ctx, req); e == nil && !page.More {
			w.reply.Through = through
		}
	}
	if e != nil {
		return e
	}
	w.reply.Position = api.PullPosition{Time: page.Time, Token: page.Until}
	commit, committed := uint32(0), uint64(0)
	for i := range page.Events {
		event := &page.Events[i]
		if event.What != 0 || event.Doc.Deleted {
			continue
		}
		var record stateRecord
		if err := decode(&event.Doc, &record); err != nil {
			return err
		}
		if !event.More {
			w.reply.Through = max(w.reply.Through, record.Through)
		}
		if record.Unchanged || record.From == w.link.Cluster {
			continue
		}
		if event.Time != committed {
			commit, committed = commit+1, event.Time
		}
		w.reply.LagMillis = max(w.reply.LagMillis, uint64(elapsed(cmp.Or(record.At, event.Time), w.now()).Milliseconds()))
		if err := w.add(ctx, event.Doc.ID, &record, commit<<commitShift|record.Transaction); err != nil {
			return err
		}
	}
	slices.SortStableFunc(w.batch.Changes, func(a, b api.PullChange) int { return cmp.Compare(a.Transaction, b.Transaction) })
	return nil
}

// await waits for changes of the states. A change of the catalog, such as a demotion, ends it with an empty page.
func (w *sender) await(ctx context.Context, req api.WatchRequest, catalog uint64, wait time.Duration) (*api.WatchPage, *api.Error) {
	waiting, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stop()
	watcher.Go(func() {
		_, _ = w.e.Opts.Placement.WaitFor(waiting, func(v *placement.View) bool { return v.Catalog > catalog })
		stop()
	})
	req.WaitMillis = uint32(wait.Milliseconds())
	page, e := w.node.Watch(waiting, &req)
	if waiting.Err() != nil && ctx.Err() == nil {
		return new(api.WatchPage), nil
	}
	return page, e
}

// add adds a state to the batch. Of a document outside the filter it sends only the version vector, by which
// the target removes an earlier version.
func (w *sender) add(ctx context.Context, key string, record *stateRecord, transaction uint32) error {
	settings, covered := w.link.Settings(record.Collection)
	if !covered || len(record.State) == 0 {
		return nil
	}
	change := api.PullChange{Transaction: transaction, Key: key, Collection: record.Collection, Document: string(record.ID), State: record.State}
	if len(settings.Filter) > 0 {
		state, err := merge.Decode(record.State)
		if err != nil {
			return err
		}
		matches, err := w.matches(ctx, settings, change.Document, state)
		if err != nil {
			return err
		}
		if !matches {
			change.Document = ""
			change.State, _ = json.Marshal(state.Clock()) // a map of numbers
		}
	}
	w.batch.Changes = append(w.batch.Changes, change)
	return nil
}

func (w *sender) matches(ctx context.Context, c api.LinkCollection, id string, state merge.State) (bool, error) {
	body := state.Body()
	if body == nil {
		// A tombstone may have the concurrent changes that lost against it.
		for _, conflict := range state.Conflicts() {
			body = conflict.Loser.Value
		}
		if body == nil {
			return true, nil
		}
	}
	if w.filters[c.Name] == nil {
		filter, err := engine.ParseJobFilter(w.view(), c.Name, c.Filter, query.Options{Now: time.Now()})
		if err != nil {
			return false, fmt.Errorf("the filter of %s: %w", c.Name, err)
		}
		w.filters[c.Name] = filter
	}
	// A document on which the filter fails does not match, or it would stop the link.
	matches, _, err := w.filters[c.Name].MatchContext(ctx, body, scan.MetaOf(&api.Document{ID: id}))
	return matches && err == nil, ctx.Err()
}
