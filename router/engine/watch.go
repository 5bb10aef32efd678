package engine

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/feed"
)

// WatchByID is Watch with the provenance of each event, for the collection with an ID unless that is 0. The request
// has the collection's current name.
func (s *Session) WatchByID(ctx context.Context, req *api.WatchRequest, id placement.CollectionID) (*feed.Page, *api.Error) {
	r, caller := s.e, s.caller
	return run(ctx, s, api.KindWatch, req, func(ctx context.Context, req *api.WatchRequest) (*feed.Page, *api.Error) {
		q := *req
		q.Hold = r.Auth.ScopeOf(caller).LeaseID(req.Hold)
		page, e := r.Feeds.WatchByID(ctx, &q, id, r.viewer(caller), auth.LeaseHolder(caller, r.Opts.Placement.View()))
		// The user may have lost the permission while the request waited.
		if e = cmp.Or(r.Auth.Authorize(caller, api.KindWatch, req), e); e != nil {
			return nil, e
		}
		page.Cost = r.feedCost(caller, req.Collection, page.Cost)
		return page, nil
	})
}

// changesFor serves KindChanges in the same way.
func (r *Engine) changesFor(ctx context.Context, caller *auth.Principal, req *api.ChangesRequest) (*api.ChangesPage, *api.Error) {
	page, e := r.Feeds.Changes(ctx, req, r.viewer(caller))
	if e = cmp.Or(r.Auth.Authorize(caller, api.KindChanges, req), e); e != nil {
		return nil, e
	}
	page.Cost = r.feedCost(caller, req.Collection, page.Cost)
	return page, nil
}

func (r *Engine) viewer(caller *auth.Principal) feed.Viewer {
	return func() *access.Subject { return r.Auth.ScopeOf(caller).Subject() }
}

func (r *Engine) feedCost(caller *auth.Principal, collection string, c api.Cost) api.Cost {
	if r.Auth.ScopeOf(caller).Rules(collection).LimitsReads() {
		return auth.RedactCost(c)
	}
	return c
}

// holdFor serves KindHold for the connection's user.
func (r *Engine) holdFor(ctx context.Context, caller *auth.Principal, req *api.HoldRequest) (*api.HoldReply, *api.Error) {
	s := r.Auth.ScopeOf(caller)
	own := *req
	own.Hold = s.LeaseID(req.Hold)
	if req.Seconds == 0 && own.Hold != req.Hold && s.Has(api.RightOperate, "") {
		for _, id := range r.leasesOfOthers(ctx, req.Hold, own.Hold) {
			if _, e := r.Feeds.Hold(ctx, &api.HoldRequest{Hold: id}, fsm.LeaseHolder{}); e != nil {
				return nil, e
			}
		}
	}
	return r.Feeds.Hold(ctx, &own, auth.LeaseHolder(caller, r.Opts.Placement.View()))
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
