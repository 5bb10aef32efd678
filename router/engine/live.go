package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Live changes the queries of one of the session's live sets, and waits for the set's next delivery. Pages but
// the last go to send; if that is nil, the one page has everything. Patches share their documents with other
// sessions, and must not be changed.
func (s *Session) Live(ctx context.Context, req *api.LiveRequest, send router.Send) (*api.LivePage, *api.Error) {
	if e := s.Authorize(api.KindLive, req); e != nil {
		s.live.Interrupt(&api.LiveInterruptRequest{Set: req.Set, Close: true})
		return nil, e
	}
	if req.Set == 0 || len(req.Add) > 0 { // a rejection would end the set, and the client would add all queries again
		if e := s.e.Auth.Throttle(ctx, s.caller); e != nil {
			s.live.Interrupt(&api.LiveInterruptRequest{Set: req.Set, Close: true})
			return nil, e
		}
	}
	return s.live.Serve(ctx, s.e.Live, liveAccess{s}, req, send)
}

// LiveInterrupt ends the wait of a live set's request, or closes the set.
func (s *Session) LiveInterrupt(_ context.Context, req *api.LiveInterruptRequest) *api.Error {
	if e := s.Authorize(api.KindLiveInterrupt, req); e != nil {
		return e
	}
	s.live.Interrupt(req)
	return nil
}

// liveAccess checks a live query as a find of the session.
type liveAccess struct{ s *Session }

func (a liveAccess) Narrow(req *api.FindRequest) (*access.Rules, *api.Error) {
	if e := a.s.Authorize(api.KindFind, req); e != nil {
		return nil, e
	}
	v := a.s.e.Opts.Placement.View()
	if _, hidden := v.Collection(req.Collection); !hidden && v.ViewNamed(req.Collection) != nil {
		return nil, api.Refuse(api.CodeNotLive, "%s is a view, and a live query needs a collection (query its source, or a materialized view)", req.Collection)
	}
	if e := router.RejectVault(v, req.Collection, "live queries"); e != nil {
		return nil, e
	}
	if rules := a.s.e.Auth.ScopeOf(a.s.caller).Rules(req.Collection); rules.LimitsReads() {
		return rules, nil
	}
	return nil, nil
}

func (a liveAccess) Admit() (func(), *api.Error) { return a.s.e.Auth.AdmitLiveQuery(a.s.caller) }

func (a liveAccess) Version() any {
	type version struct {
		view    *placement.View
		subject string
	}
	return version{a.s.e.Opts.Placement.View(), string(a.s.e.Auth.ScopeOf(a.s.caller).Subject().Encode())}
}

func (a liveAccess) Audit(req *api.FindRequest) *api.Error {
	return a.s.e.Auth.RecordRead(a.s.caller, api.KindFind, req)
}
