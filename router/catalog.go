package router

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

// bounded gives a request without a deadline the router's patience.
func (r *Router) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, r.opts.Patience)
}

// decide has the placement group change the catalog. It tries again while that group cannot say;
// command is made for each attempt. With a refusal comes the group's answer, if there is one.
func (r *Router) decide(ctx context.Context, s subject, id api.RequestID, command func() placement.Command) (*placement.Result, *api.Error) {
	if _, e := r.ready(); e != nil {
		return nil, e
	}
	if e := checkRequestID(id, s); e != nil {
		return nil, e
	}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	var p patience
	for {
		result, err := r.opts.Placement.Propose(ctx, command())
		if err == nil {
			err = result.Err()
		}
		if err == nil {
			return result, nil
		}
		if result == nil || result.Code != api.CodeUnavailable || !p.wait(ctx, r.opts.Patience) {
			return result, r.wireError(err, s)
		}
	}
}

// only makes the same command for each attempt.
func only(c placement.Command) func() placement.Command {
	return func() placement.Command { return c }
}

// checkNumber refuses what does not say which collection it is for.
func checkNumber(name string, number uint32) *api.Error {
	if number == 0 {
		return refuse(api.CodeBadRequest, "%s: the request does not have the collection's number (ask for the collection by its name, or create it, then send the number with every attempt)", subject{collection: name})
	}
	return nil
}

func checkRequestID(id api.RequestID, s subject) *api.Error {
	if id == (api.RequestID{}) {
		return refuse(api.CodeBadRequest, "%s: the request has no request ID (make a fresh one for each request, the same for its retries)", s)
	}
	return nil
}

// collectionInfo serves KindCollection: what the name stands for at a moment
// after the question. A node that knows the name may have missed that it was
// dropped, so the placement leader is always asked.
func (r *Router) collectionInfo(ctx context.Context, req *api.CollectionRequest) (*api.CollectionInfo, *api.Error) {
	if _, e := r.ready(); e != nil {
		return nil, e
	}
	if e := checkName(req.Name); e != nil {
		return nil, e
	}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	v, err := r.opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.wireReadError(err, subject{collection: req.Name})
	}
	c, ok := v.Collection(req.Name)
	if !ok {
		return nil, placement.NotFound(v, req.Name)
	}
	info := c.Info()
	return &info, nil
}

// createCollection serves KindCreateCollection. While the name is still being
// dropped it waits: the same request is done then.
func (r *Router) createCollection(ctx context.Context, req *api.CreateCollectionRequest) (*api.CollectionInfo, *api.Error) {
	if e := checkName(req.Name); e != nil {
		return nil, e
	}
	s := subject{collection: req.Name}
	if err := placement.CheckCollectionOptions(req.Options, placement.LatestLevel); err != nil {
		return nil, refuse(api.CodeBadCollection, "%s: %v", s, err)
	}
	result, e := r.decide(ctx, s, req.RequestID, only(placement.Command{CreateCollection: &placement.CreateCollection{
		Request: req.RequestID, Name: req.Name, Options: req.Options, Time: uint64(r.opts.Clock.Now()), Implicit: req.Implicit,
	}}))
	if e != nil {
		return nil, e
	}
	return &result.Collection, nil
}

// dropCollection serves KindDropCollection. It answers when no group serves
// the collection any more; then the name can be used again.
func (r *Router) dropCollection(ctx context.Context, req *api.DropCollectionRequest) (*api.CollectionInfo, *api.Error) {
	if e := checkName(req.Name); e != nil {
		return nil, e
	}
	s := subject{collection: req.Name}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	result, e := r.decide(ctx, s, req.RequestID, only(placement.Command{DropCollection: &placement.DropCollection{Request: req.RequestID, Name: req.Name}}))
	if result != nil && result.Code == api.CodeCollectionNotFound {
		return nil, placement.NotFound(r.opts.Placement.View(), req.Name)
	}
	if e != nil {
		return nil, e
	}
	v, err := r.opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		_, there := v.CollectionByID(placement.CollectionID(result.Collection.ID))
		return !there
	})
	info := result.Collection
	if err != nil {
		// The drop is decided and will be done; only the waiting ended. Say
		// for whom.
		left := 0
		if c, ok := v.CollectionByID(placement.CollectionID(info.ID)); ok {
			left = len(c.Pending)
		}
		return nil, refuse(api.CodeOutcomeUnknown, "%s: the drop is committed, but %s did not confirm it in time (repeat the request to wait for the rest)", s, plural(left, "shard group"))
	}
	info.Dropping = false
	return &info, nil
}

// settings serves KindSettings.
func (r *Router) settings(ctx context.Context, conn *wire.ConnInfo, req *api.SettingsRequest) (*api.Settings, *api.Error) {
	if req.Settings.OpenPorts == api.OpenPortsRefused && conn != nil && conn.Conn != nil && !certs.Private(conn.Conn) {
		return nil, refuse(api.CodeNotTrusted, "this setting would reject the current connection, which does not use TLS (set IDB_TLS_CA to the cluster's CA certificate first)")
	}
	if e := r.allowSettings(ctx, conn, &req.Settings); e != nil {
		return nil, e
	}
	c := placement.Command{SetSettings: &placement.SetSettings{Request: req.RequestID, Settings: req.Settings}}
	if _, e := r.decide(ctx, subject{}, req.RequestID, only(c)); e != nil {
		return nil, e
	}
	now := r.opts.Placement.View().Settings
	return &now, nil
}

// copies serves KindCopies.
func (r *Router) copies(ctx context.Context, conn *wire.ConnInfo, req *api.CopiesRequest) (*api.CopiesInfo, *api.Error) {
	if e := r.allowSchedule(ctx, conn, &req.Schedule); e != nil {
		return nil, e
	}
	c := placement.Command{SetCopies: &placement.SetCopies{Request: req.RequestID, Schedule: req.Schedule}}
	if _, e := r.decide(ctx, subject{}, req.RequestID, only(c)); e != nil {
		return nil, e
	}
	now := r.opts.Placement.View().Copies
	return &now, nil
}

// placeLeaders serves KindLeaders. The preferred leaders are planned here, for
// the groups as this node sees them; if they changed meanwhile, it plans again.
func (r *Router) placeLeaders(ctx context.Context, req *api.LeadersRequest) (*api.Topology, *api.Error) {
	if !req.Leaders.Known() {
		return nil, refuse(api.CodeBadRequest, "leaders: the place %s is not known here: 0 is spread, 1 is together, 2 is auto (upgrade the server for others)", req.Leaders)
	}
	_, e := r.decide(ctx, subject{}, req.RequestID, func() placement.Command {
		return placement.Command{SetLeaders: &placement.SetLeaders{
			Request: req.RequestID, Leaders: req.Leaders, Preferred: placement.PlanLeaders(r.opts.Placement.View().Groups, req.Leaders),
		}}
	})
	if e != nil {
		return nil, e
	}
	v := r.opts.Placement.View()
	t := v.Topology()
	r.fillLeaders(v, &t)
	return &t, nil
}

// maxTopologyWait bounds how long a request for news is held.
const maxTopologyWait = time.Minute

// topology serves KindTopology. There is none before cluster init.
func (r *Router) topology(ctx context.Context, req *api.TopologyRequest) (*api.Topology, *api.Error) {
	v := r.opts.Placement.View()
	if req.Fresh {
		if _, e := r.ready(); e != nil {
			return nil, e
		}
		var err error
		if v, err = r.opts.Placement.Refresh(ctx); err != nil {
			return nil, r.wireReadError(err, subject{collection: "the catalog"})
		}
	}
	if wait := min(time.Duration(req.WaitMillis)*time.Millisecond, maxTopologyWait); wait > 0 {
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		v, _ = r.opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
			return v.Newer(placement.Epoch(req.HaveEpoch), req.HaveCatalog)
		})
	}
	if _, e := r.ready(); e != nil {
		return nil, e
	}
	t := v.Topology()
	r.fillLeaders(v, &t)
	return &t, nil
}

// fillLeaders adds what this node knows of leaders.
func (r *Router) fillLeaders(v *placement.View, t *api.Topology) {
	for i := range t.Groups {
		id := placement.GroupID(t.Groups[i].ID)
		if g, ok := r.opts.Groups.Group(id); ok {
			if leader, term, known := g.Leader(); known {
				t.Groups[i].Leader, t.Groups[i].Term = string(leader), term
			}
			continue
		}
		r.mu.RLock()
		t.Groups[i].Leader = string(r.leaders[id])
		r.mu.RUnlock()
	}
}
