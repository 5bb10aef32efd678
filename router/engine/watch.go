package engine

import (
	"context"
	"encoding/hex"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/feed"
)

// watchFor serves KindWatch, without the changes of documents that the client may not read. If the
// client's permissions change while the request waits, it reads the same changes again.
func (r *Engine) watchFor(ctx context.Context, caller *auth.Principal, req *api.WatchRequest) (*feed.Page, *api.Error) {
	return r.watchByID(ctx, caller, req, 0)
}

// watchByID is watchFor for the collection with an ID, if that is not 0. The request has its current name.
func (r *Engine) watchByID(ctx context.Context, caller *auth.Principal, req *api.WatchRequest, id placement.CollectionID) (*feed.Page, *api.Error) {
	within, e := r.Auth.ReadablePrefixes(caller, req.Collection, "")
	if e != nil {
		return nil, e
	}
	q := *req
	q.Hold = r.Auth.ScopeOf(caller).LeaseID(req.Hold)
	for {
		if q.Filter = req.Filter; within != nil && len(req.Filter) > 0 {
			q.Filter = auth.OnlyIDs(req.Filter, within)
		}
		page, e := r.Feeds.WatchByID(ctx, &q, id, within)
		now, denied := r.Auth.ReadablePrefixes(caller, req.Collection, "")
		switch {
		case denied != nil:
			return nil, denied
		case !slices.Equal(now, within):
			if within = now; e == nil {
				q.From, q.WaitMillis = page.From, 0
			}
		case e != nil || within == nil:
			return page, e
		default:
			page.Until, page.Cost = feed.RedactToken(page.Until, within), auth.RedactCost(page.Cost)
			return page, nil
		}
	}
}

// changesFor serves KindChanges in the same way.
func (r *Engine) changesFor(ctx context.Context, caller *auth.Principal, req *api.ChangesRequest) (*api.ChangesPage, *api.Error) {
	page, e := r.Feeds.Changes(ctx, req)
	if e != nil {
		return nil, e
	}
	within, e := r.Auth.ReadablePrefixes(caller, req.Collection, "")
	if e != nil || within == nil {
		return page, e
	}
	docs, collections := page.Docs, page.Collections
	page.Docs, page.Collections = nil, nil
	page.Until, page.Cost = feed.RedactToken(page.Until, within), auth.RedactCost(page.Cost)
	for i := range docs {
		if auth.BeginsWithOne(docs[i].ID, within) {
			page.Docs, page.Collections = append(page.Docs, docs[i]), append(page.Collections, collections[i])
		}
	}
	return page, nil
}

// holdFor serves KindHold for the connection's user.
func (r *Engine) holdFor(ctx context.Context, caller *auth.Principal, req *api.HoldRequest) (*api.HoldReply, *api.Error) {
	s := r.Auth.ScopeOf(caller)
	own := *req
	own.Hold = s.LeaseID(req.Hold)
	if req.Seconds == 0 && own.Hold != req.Hold && s.Has(api.RightOperate, "") {
		for _, id := range r.leasesOfOthers(ctx, req.Hold, own.Hold) {
			if _, e := r.Feeds.Hold(ctx, &api.HoldRequest{Hold: id}); e != nil {
				return nil, e
			}
		}
	}
	return r.Feeds.Hold(ctx, &own)
}

// leasesOfOthers returns the leases that an operator ends besides the operator's own: the one that was
// placed without a user and, for a consumer name that the operator does not use, those of all users.
func (r *Engine) leasesOfOthers(ctx context.Context, requested, own api.RequestID) []api.RequestID {
	ids := []api.RequestID{requested}
	if requested.Time != 1 { // not a consumer's: the ID is random
		return ids
	}
	for _, n := range r.Admin.ClusterStatus(ctx).Nodes {
		for _, g := range n.Status.Groups {
			for _, l := range g.Leases {
				id := requested
				reader, _ := hex.DecodeString(l.Reader)
				copy(id.Random[:], reader)
				if id == own {
					return nil
				}
				if [auth.LeaseIDKept]byte(id.Random[:]) == [auth.LeaseIDKept]byte(requested.Random[:]) && !slices.Contains(ids, id) {
					ids = append(ids, id)
				}
			}
		}
	}
	return ids
}
