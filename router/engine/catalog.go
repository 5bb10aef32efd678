package engine

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/auth"
)

// collectionInfo serves KindCollection: what the name stands for at a moment
// after the question. A node that knows the name may have missed that it was
// dropped, so the placement leader is always asked.
func (r *Engine) collectionInfo(ctx context.Context, req *api.CollectionRequest) (*api.CollectionInfo, *api.Error) {
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	if e := router.CheckName(req.Name); e != nil {
		return nil, e
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{Collection: req.Name})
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
func (r *Engine) createCollection(ctx context.Context, req *api.CreateCollectionRequest) (*api.CollectionInfo, *api.Error) {
	if e := router.CheckName(req.Name); e != nil {
		return nil, e
	}
	s := router.Subject{Collection: req.Name}
	if err := placement.CheckCollectionOptions(req.Options, placement.LatestLevel); err != nil {
		return nil, api.Refuse(api.CodeBadCollection, "%s: %v", s, err)
	}
	result, e := r.ProposeCatalog(ctx, s, req.RequestID, router.FixedCommand(placement.Command{CreateCollection: &placement.CreateCollection{
		Request: req.RequestID, Name: req.Name, Options: req.Options, Time: uint64(r.Opts.Clock.Now()), Implicit: req.Implicit,
	}}))
	if e != nil {
		return nil, e
	}
	return &result.Collection, nil
}

// dropCollection serves KindDropCollection. It answers when no group serves
// the collection any more; then the name can be used again.
func (r *Engine) dropCollection(ctx context.Context, req *api.DropCollectionRequest) (*api.CollectionInfo, *api.Error) {
	if e := router.CheckName(req.Name); e != nil {
		return nil, e
	}
	s := router.Subject{Collection: req.Name}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	result, e := r.ProposeCatalog(ctx, s, req.RequestID, router.FixedCommand(placement.Command{DropCollection: &placement.DropCollection{Request: req.RequestID, Name: req.Name}}))
	if result != nil && result.Code == api.CodeCollectionNotFound {
		return nil, placement.NotFound(r.Opts.Placement.View(), req.Name)
	}
	if e != nil {
		return nil, e
	}
	v, err := r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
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
		return nil, api.Refuse(api.CodeOutcomeUnknown, "%s: the drop is committed, but %s did not confirm it in time (repeat the request to wait for the rest)", s, router.Plural(left, "shard group"))
	}
	info.Dropping = false
	return &info, nil
}

// settings serves KindSettings.
func (r *Engine) settings(ctx context.Context, caller *auth.Principal, req *api.SettingsRequest) (*api.Settings, *api.Error) {
	if req.Settings.OpenPorts == api.OpenPortsRefused && caller.Unencrypted() {
		return nil, api.Refuse(api.CodeNotTrusted, "this setting would reject the current connection, which does not use TLS (set IDB_TLS_CA to the cluster's CA certificate first)")
	}
	if e := r.Auth.AllowSettings(ctx, caller, &req.Settings); e != nil {
		return nil, e
	}
	c := placement.Command{SetSettings: &placement.SetSettings{Request: req.RequestID, Settings: req.Settings}}
	if _, e := r.ProposeCatalog(ctx, router.Subject{}, req.RequestID, router.FixedCommand(c)); e != nil {
		return nil, e
	}
	now := r.Opts.Placement.View().Settings
	return &now, nil
}

// copies serves KindCopies.
func (r *Engine) copies(ctx context.Context, caller *auth.Principal, req *api.CopiesRequest) (*api.CopiesInfo, *api.Error) {
	if e := r.Auth.AllowSchedule(ctx, caller, &req.Schedule); e != nil {
		return nil, e
	}
	c := placement.Command{SetCopies: &placement.SetCopies{Request: req.RequestID, Schedule: req.Schedule}}
	if _, e := r.ProposeCatalog(ctx, router.Subject{}, req.RequestID, router.FixedCommand(c)); e != nil {
		return nil, e
	}
	now := r.Opts.Placement.View().Copies
	return &now, nil
}

// placeLeaders serves KindLeaders. The preferred leaders are planned here, for
// the groups as this node sees them; if they changed meanwhile, it plans again.
func (r *Engine) placeLeaders(ctx context.Context, req *api.LeadersRequest) (*api.Topology, *api.Error) {
	if !req.Leaders.Known() {
		return nil, api.Refuse(api.CodeBadRequest, "leaders: the place %s is not known here: 0 is spread, 1 is together, 2 is auto (upgrade the server for others)", req.Leaders)
	}
	_, e := r.ProposeCatalog(ctx, router.Subject{}, req.RequestID, func() placement.Command {
		return placement.Command{SetLeaders: &placement.SetLeaders{
			Request: req.RequestID, Leaders: req.Leaders, Preferred: placement.PlanLeaders(r.Opts.Placement.View().Groups, req.Leaders),
		}}
	})
	if e != nil {
		return nil, e
	}
	v := r.Opts.Placement.View()
	t := v.Topology()
	r.FillLeaders(v, &t)
	return &t, nil
}

// maxTopologyWait bounds how long a request for news is held.
const maxTopologyWait = time.Minute

// topology serves KindTopology. There is none before cluster init.
func (r *Engine) topology(ctx context.Context, req *api.TopologyRequest) (*api.Topology, *api.Error) {
	v := r.Opts.Placement.View()
	if req.Fresh {
		if _, e := r.ReadyView(); e != nil {
			return nil, e
		}
		var err error
		if v, err = r.Opts.Placement.Refresh(ctx); err != nil {
			return nil, r.ToReadError(err, router.Subject{Collection: "the catalog"})
		}
	}
	if wait := min(time.Duration(req.WaitMillis)*time.Millisecond, maxTopologyWait); wait > 0 {
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		v, _ = r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
			return v.Newer(placement.Epoch(req.HaveEpoch), req.HaveCatalog)
		})
	}
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	t := v.Topology()
	r.FillLeaders(v, &t)
	return &t, nil
}
