package links

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/session"
)

// returnTime is how long a promoted cluster retains its history, whatever its retention is. A former primary that
// returns meanwhile needs no copy.
const returnTime = 10 * time.Minute

// promotionRecord is api.PromotionRecord.
type promotionRecord struct {
	Verified bool `json:"verified"`
}

// promote makes the cluster writable.
func (s *Service) promote(ctx context.Context, v *placement.View) error {
	if link := v.Links.Primary(); link != nil {
		return s.promoteExact(ctx, link.Name)
	}
	follows := func(l placement.Link) bool { return l.Spec.Standby && !l.Outgoing }
	if v.Links.Standby && !v.Links.IsFrozen() && slices.ContainsFunc(v.Links.All, follows) {
		if err := s.notePromotion(ctx, v); err != nil {
			return err
		}
	}
	return s.setStandby(ctx, "promote cluster", false)
}

// notePromotion records that the documents may have had migrations that the records lack, and passes the timestamps
// of the sources. The positions of events are timestamps.
func (s *Service) notePromotion(ctx context.Context, v *placement.View) error {
	_, e := s.node.Alter(ctx, &api.AlterRequest{Name: api.MigrationRecords, Action: api.AlterCreate})
	if e != nil && e.Code != api.CodeCollectionExists {
		return e
	}
	err := s.node.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		_, err := tx.Write(ctx, api.MigrationRecords, writeOf(api.PromotionRecord, encode(&promotionRecord{})))
		return err
	})
	if err != nil {
		return err
	}
	p, _, err := s.loadProgress(ctx)
	if err != nil {
		return err
	}
	latest := uint64(0)
	for i := range v.Links.All {
		if link := &v.Links.All[i]; link.Spec.Standby && !link.Outgoing {
			pull := p.Pulls[linkPrefix(link)]
			latest = max(latest, pull.Applied, pull.Position.Time)
		}
	}
	_, err = s.passTime(ctx, latest)
	return err
}

// promoteExact stops an exact link, lets its job record the position, and only then accepts writes.
func (s *Service) promoteExact(ctx context.Context, name string) error {
	var link *placement.Link
	v, err := s.update(ctx, "begin promotion", name, func(all *placement.Links) error {
		if link = all.Primary(); link == nil {
			return api.Refuse(api.CodeUnavailable, "the links have changed meanwhile (repeat the request)")
		}
		link.State = placement.LinkPromoting
		return nil
	})
	if err != nil {
		return err
	}
	err = await(ctx, func() (bool, error) {
		p, _, err := s.loadProgress(ctx)
		return p.Version >= v.Links.Version && p.Pulls[linkPrefix(link)].PromotedAt != 0, err
	})
	if ctx.Err() != nil {
		return api.Refuse(api.CodeOutcomeUnknown, "the promotion has begun, and waits for a shard group or for the build of a unique index (repeat the request)")
	} else if err != nil {
		return err
	}
	_, err = s.update(ctx, "promote cluster", "", func(all *placement.Links) error {
		switch link := all.Primary(); {
		case link == nil && !all.Standby: // by another request
		case link == nil || all.Version != v.Links.Version:
			return api.Refuse(api.CodeUnavailable, "the links have changed meanwhile (repeat the request)")
		default:
			link.State, all.Standby = placement.LinkPromoted, false
		}
		return nil
	})
	return err
}

// preparePromotion stores the timestamp at which this cluster is still a prefix of its source. Everything that follows
// it, including the record of the promotion, reaches a former primary as a change.
func (f *standby) preparePromotion(ctx context.Context) error {
	if err := f.awaitCatalog(ctx); err != nil {
		return err
	}
	for c := range f.view().Collections.Prefixed("") { // a duplicate would fail the build, and end the constraint
		if err := f.awaitBuilds(ctx, c.ID, func(spec *api.IndexSpec) bool { return spec.Unique && !isStaged(c) }); err != nil {
			return err
		}
	}
	at, err := f.passTime(ctx, max(f.stored.Has, f.stored.Position.Time))
	if err != nil {
		return err
	}
	_ = f.changeLease(ctx, f.link, at, returnTime) // without it, the former primary may need a copy
	records, exists := f.view().Collection(api.MigrationRecords)
	if !exists {
		if _, err := f.mirror(ctx, &placement.Mirror{Create: &api.CollectionInfo{Name: api.MigrationRecords}}); err != nil {
			return err
		}
		return errRestarts
	}
	record := promotionRecord{Verified: true}
	stored, err := f.db.Get(ctx, records.Name, []string{api.PromotionRecord}, 0)
	if err == nil && stored[0] != nil {
		err = decode(stored[0], &record) // the source may have lacked records itself
	}
	if err != nil {
		return err
	}
	return f.commitDocuments(ctx, nil, func(b *batch) {
		writes := []api.WriteItem{writeOf(api.PromotionRecord, encode(&record))}
		b.documents = append(b.documents, api.TxnCollection{Name: records.Name, Number: uint32(records.ID), Writes: writes})
		f.update(b, func(s *pullProgress) { s.PromotedAt = at })
	})
}

// returnRecord says that the former primary has returned after a promotion, and follows this cluster.
type returnRecord struct {
	PromotedAt uint64 `json:"promotedAt"`
}

func (s *Service) hasReturned(ctx context.Context, link *placement.Link, p pullProgress) (bool, error) {
	var record returnRecord
	_, err := s.load(ctx, linkPrefix(link)+"returned", &record)
	return record.PromotedAt == p.PromotedAt, err
}

// openPromotion returns the link and its progress if this cluster was promoted from a standby of another one, which
// has not returned yet.
func (s *Service) openPromotion(ctx context.Context, v *placement.View, cluster string) (*placement.Link, pullProgress, error) {
	for i := range v.Links.All {
		link := &v.Links.All[i]
		if link.State != placement.LinkPromoted || link.Outgoing || link.Cluster != cluster {
			continue
		}
		p, _, err := s.loadProgress(ctx)
		if err != nil {
			return nil, pullProgress{}, err
		}
		pull := p.Pulls[linkPrefix(link)]
		if returned, err := s.hasReturned(ctx, link, pull); err != nil || pull.Has != 0 && !returned {
			return link, pull, err
		}
	}
	return nil, pullProgress{}, nil
}

// describePromotion tells a former primary what this cluster had of its writes when it was promoted.
func (s *Service) describePromotion(ctx context.Context, cluster string, reply *api.PullReply) error {
	v, err := s.refresh(ctx)
	if err != nil {
		return err
	}
	_, pull, err := s.openPromotion(ctx, v, cluster)
	reply.Received, reply.PromotedAt = pull.Has, pull.PromotedAt
	return err
}

// noteReturn ends an open promotion. The former primary's later changes are this cluster's, not its own.
func (s *Service) noteReturn(ctx context.Context, cluster string) error {
	link, pull, err := s.openPromotion(ctx, s.view(), cluster)
	if link == nil || err != nil {
		return err
	}
	err = s.node.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		_, err := tx.Write(ctx, api.LinkRecords, writeOf(linkPrefix(link)+"returned", encode(&returnRecord{pull.PromotedAt})))
		return err
	})
	if err == nil {
		// The former primary has its own lease by now. After an error, the one for its return expires.
		_ = s.changeLease(ctx, link, 0, 0)
	}
	return err
}

// join begins the link. The writes that the source lacks are kept aside first. Without any, a former primary has
// exactly what its successor had at the promotion, and continues from there.
func (f *standby) join(ctx context.Context) error {
	reply, err := f.pull(ctx, &api.PullRequest{Action: api.PullBegin, Joins: true})
	if err != nil {
		return err
	}
	if err := f.awaitCatalog(ctx); err != nil { // no more writes
		return err
	}
	since, hasOwn := max(reply.Received, f.stored.PromotedAt), false
	if f.link.Retries > 0 && f.stored.PromotedAt == 0 { // see create
		since = 0
	} else if hasOwn, err = f.keepAside(ctx, since); err != nil {
		return err
	}
	adopts := since != 0 && since == reply.Received && reply.Position.Time == reply.PromotedAt && (!hasOwn || mutant.On(mutant.StandbyAdoptsOwn))
	err = f.restartAt(ctx, reply.Position.Time, func(s *pullProgress) {
		s.PromotedAt, s.Adopts, s.Has, s.Applied, s.Resyncing = 0, adopts, 0, 0, false
		if adopts {
			s.Has = s.Position.Time
		}
	})
	for i := range f.links.All {
		if link := &f.links.All[i]; err == nil && link.Outgoing && link.State == placement.LinkPromoted {
			_ = f.changeLease(ctx, link, 0, 0) // after an error it expires
		}
	}
	return err
}

// isEmpty reports whether an exact link would replace no document of this cluster.
func (s *Service) isEmpty(ctx context.Context, v *placement.View) (bool, error) {
	for c := range v.Collections.Prefixed("") {
		if !s.mirrors(c) {
			continue
		}
		page, e := s.node.ScanPage(ctx, api.ScanRequest{Collection: c.Name, Limit: 1, NoBody: true, AnyOrder: true})
		if e != nil || len(page.Docs) > 0 {
			return false, router.AsError(e)
		}
	}
	return true, nil
}
