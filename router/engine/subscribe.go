package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/feed"
)

// subscriptionLease is for how many seconds the history of an abandoned subscription is retained.
const subscriptionLease = 300

// Subscription is a change feed with its history lease.
type Subscription struct {
	*feed.Subscription
	session *Session
	lease   api.HoldRequest
}

// Subscribe starts a feed that delivers the changes of a transaction in statement order. Of the request it
// takes the scope, the start, the filter and the projection. Permissions are checked for each page.
func (s *Session) Subscribe(ctx context.Context, req api.WatchRequest) (*Subscription, *api.Error) {
	req.Hold, req.Seconds = s.e.NewRequestID(), subscriptionLease
	req.Owner = "a change stream on " + string(s.e.Opts.Self)
	sub, e := feed.Subscribe(ctx, req, s.watch)
	if e != nil {
		return nil, e
	}
	return &Subscription{sub, s, api.HoldRequest{Hold: req.Hold, Owner: req.Owner}}, nil
}

// Close ends the history lease. If that fails, the lease expires.
func (s *Subscription) Close(ctx context.Context) { _, _ = s.session.Hold(ctx, &s.lease) }

func (s *Session) watch(ctx context.Context, req *api.WatchRequest) (*feed.Page, *api.Error) {
	return s.WatchByID(ctx, req, 0)
}
