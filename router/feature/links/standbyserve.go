package links

import (
	"bytes"
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

// standbySender builds the reply to one pull of an exact standby.
type standbySender struct {
	*sender
	user *engine.Session
	req  *api.PullRequest
}

func (s *Service) serveStandby(ctx context.Context, user *engine.Session, link *placement.Link, req *api.PullRequest) (*api.PullReply, error) {
	var peer peerRecord
	if _, err := s.load(ctx, linkPrefix(link)+"peer", &peer); err != nil {
		return nil, err
	}
	w := &standbySender{&sender{Service: s, link: link, reply: new(api.PullReply)}, user, req}
	if req.Action == api.PullBegin {
		return w.reply, w.beginCopy(ctx, peer)
	}
	err := w.send(ctx, peer)
	switch router.CodeOf(err) {
	case api.CodeHistoryExpired, api.CodeBadCursor, api.CodeCollectionNotFound:
		s.e.Log.Warn("the standby of a link has to copy everything again", "link", link.Name, "cause", err)
		return &api.PullReply{Resync: true}, nil
	}
	return w.reply, err
}

// beginCopy chooses a position, and retains the history from there on.
func (w *standbySender) beginCopy(ctx context.Context, peer peerRecord) (err error) {
	if err := w.describePromotion(ctx, w.link.Cluster, w.reply); err != nil {
		return err
	}
	at := w.reply.PromotedAt
	if !w.req.Joins || at == 0 || w.confirm(ctx, peer, at) != nil {
		if at, err = w.snapshot(ctx); err != nil {
			return err
		}
		err = w.confirm(ctx, peer, at)
	}
	w.reply.Position.Time = at
	return err
}

func (w *standbySender) send(ctx context.Context, peer peerRecord) error {
	from := w.req.Position
	if from.Time == 0 {
		return api.Refuse(api.CodeBadRequest, "the pull has no position")
	}
	if elapsed(peer.Contact, w.now()) >= confirmInterval(w.link) {
		peer.Passed = min(from.Time, w.now())
		if err := w.confirm(ctx, peer, peer.Passed); err != nil {
			return err
		}
	}
	switch w.req.Action {
	case api.PullModule:
		return w.sendModule(ctx)
	case api.PullCopy:
		return w.sendCopy(ctx)
	}
	if len(w.req.Digest) == 0 {
		if err := w.noteReturn(ctx, w.link.Cluster); err != nil {
			return err
		}
	}
	if err := w.awaitChange(ctx); err != nil {
		return err
	}
	now, v, e := w.e.Feeds.CloseCatalog(ctx)
	if e != nil {
		return e
	}
	period, err := w.catalogAt(v, from.Time, w.link.Spec.Users)
	if err != nil {
		return err
	}
	w.reply.Catalog = v.Catalog
	if !bytes.Equal(period.digest[:], w.req.Digest) {
		w.reply.StandbyCatalog, w.reply.Created = compress(period.encoded), createdAt(v, from.Time)
		return nil
	}
	return w.sendChanges(ctx, period, uint64(now))
}

// awaitChange waits for a change, unless one is known.
func (w *standbySender) awaitChange(ctx context.Context) error {
	v, from := w.view(), w.req.Position
	wait := min(time.Duration(w.req.WaitMillis)*time.Millisecond, maxWait, confirmInterval(w.link))
	if wait == 0 || len(from.Token) > 0 || v.Catalog != w.req.Catalog {
		return nil
	}
	period, err := w.catalogAt(v, from.Time, w.link.Spec.Users)
	if err != nil {
		return err
	}
	if period.to < uint64(hlc.Timestamp(w.now()).Add(wait)) {
		wait = elapsed(w.now(), period.to)
	}
	w.e.Feeds.AwaitIDs(ctx, v, period.numbers, hlc.Timestamp(from.Time), wait)
	return nil
}

// sendChanges sends the next changes of documents, up to the next change of the catalog.
func (w *standbySender) sendChanges(ctx context.Context, period *catalogPeriod, now uint64) error {
	from := w.req.Position
	req := &api.ChangesRequest{From: from.Token, After: from.Time, To: min(now, period.to), MaxChanges: pageDocs, MaxBytes: pageBytes}
	page, e := w.e.Feeds.ReadIDs(ctx, period.numbers, req)
	if e != nil {
		return e
	}
	through, e := feed.TokenTime(w.view(), page.Until)
	if e != nil {
		return e
	}
	w.reply.Position = api.PullPosition{Time: uint64(through)}
	if page.More {
		w.reply.Position.Token = page.Until
	}
	w.reply.Through, w.reply.More = min(uint64(through), period.to-1), page.More || period.to <= now
	if mutant.On(mutant.StandbyAppliedEarly) {
		w.reply.Through = now
	}
	if len(page.Docs) == 0 {
		return nil
	}
	w.reply.LagMillis = uint64(elapsed(page.Docs[0].UpdatedAt, w.now()).Milliseconds())
	w.reply.Batch = compress(api.Append(nil, &api.StandbyBatch{Docs: page.Docs, Collections: page.Collections}))
	return recordReads(w.Service, w.user, api.KindPull, page.Collections, func(number uint32) string { return period.names[number] })
}

// sendCopy sends the next documents of one collection's snapshot.
func (w *standbySender) sendCopy(ctx context.Context) error {
	at := w.req.Position.Time
	v, err := w.refresh(ctx)
	if err != nil {
		return err
	}
	period, err := w.catalogAt(v, at, w.link.Spec.Users)
	if err != nil {
		return err
	}
	name := period.names[w.req.Number]
	if name == "" {
		return api.Refuse(api.CodeCollectionNotFound, "there was no collection %d at the standby's position", w.req.Number)
	}
	if err := w.sendScan(ctx, api.ScanRequest{Collection: name, AtTime: at, Dropped: true, AnyOrder: true}); err != nil {
		return err
	}
	w.reply.LagMillis = uint64(elapsed(at, w.now()).Milliseconds())
	return recordReads(w.Service, w.user, api.KindPull, []string{name}, func(name string) string { return name })
}

// sendModule sends nothing of a module that was removed meanwhile.
func (w *standbySender) sendModule(ctx context.Context) error {
	v, err := w.refresh(ctx)
	if err != nil {
		return err
	}
	for _, p := range v.Plugins {
		for _, release := range releasesOf(&p.PluginInfo) {
			if release.ModulePrefix() == w.req.Module {
				return w.sendScan(ctx, api.ScanRequest{Collection: api.PluginRecords, Prefix: w.req.Module})
			}
		}
	}
	return nil
}

func (w *standbySender) sendScan(ctx context.Context, req api.ScanRequest) error {
	req.Cursor, req.Limit, req.MaxBytes = w.req.Position.Cursor, pageDocs, pageBytes
	page, e := w.node.ScanPage(ctx, req)
	if e != nil {
		return e
	}
	w.reply.Position = api.PullPosition{Time: w.req.Position.Time, Cursor: page.Cursor}
	w.reply.Batch = compress(api.Append(nil, &api.StandbyBatch{Docs: page.Docs}))
	return nil
}
