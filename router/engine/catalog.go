package engine

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// collectionInfo serves KindCollection with a linearizable lookup. This node may have missed a drop, so it
// always queries the placement leader.
func (r *Engine) collectionInfo(ctx context.Context, req *api.CollectionRequest) (*api.CollectionInfo, *api.Error) {
	if e := router.CheckName(req.Name); e != nil {
		return nil, e
	}
	v, e := r.CurrentView(ctx, req.Name)
	if e != nil {
		return nil, e
	}
	c, ok := v.Collection(req.Name)
	if !ok {
		return nil, placement.NotFound(v, req.Name)
	}
	return new(c.InfoForWriters()), nil
}

// settings serves KindSettings.
func (r *Engine) settings(ctx context.Context, caller *auth.Principal, req *api.SettingsRequest) (*api.Settings, *api.Error) {
	if req.Settings.OpenPorts == api.OpenPortsRefused && caller.Unencrypted() {
		return nil, api.Refuse(api.CodeNotTrusted, "this setting would reject the current connection, which does not use TLS (set IDB_TLS_CA to the cluster's CA certificate first)")
	}
	if e := r.Auth.AllowSettings(ctx, caller, &req.Settings); e != nil {
		return nil, e
	}
	if e := r.Auth.CheckLimits(ctx, req.Settings.Limits); e != nil {
		return nil, e
	}
	c := placement.Command{SetSettings: &placement.SetSettings{Request: req.RequestID, Settings: req.Settings}}
	if _, e := r.ProposeCatalog(ctx, router.Subject{}, req.RequestID, router.FixedCommand(c)); e != nil {
		return nil, e
	}
	v := r.Opts.Placement.View()
	if req.Settings.AuditAll == api.AuditAllOn {
		if e := r.awaitAuditAll(ctx, v.NextCollection); e != nil {
			return nil, e
		}
	}
	now := v.Settings
	return &now, nil
}

// awaitAuditAll waits until all shard groups record the writes of the collections up to an ID.
func (r *Engine) awaitAuditAll(ctx context.Context, last placement.CollectionID) *api.Error {
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	_, err := r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		for c := range v.Collections.Unsettled() {
			if c.ID <= last && len(c.Unheard) > 0 && len(c.Pending) == 0 {
				return false
			}
		}
		return true
	})
	if err != nil {
		return api.Refuse(api.CodeOutcomeUnknown, "the setting is committed, but not every shard group confirmed it in time (repeat the request to wait for the rest)")
	}
	return nil
}

// scheduleBackups serves KindCopies.
func (r *Engine) scheduleBackups(ctx context.Context, caller *auth.Principal, req *api.CopiesRequest) (*api.CopiesInfo, *api.Error) {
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

// placeLeaders serves KindLeaders. It plans the preferred leaders from this node's view, and plans again if
// the groups changed meanwhile.
func (r *Engine) placeLeaders(ctx context.Context, req *api.LeadersRequest) (*api.Topology, *api.Error) {
	if !req.Leaders.Known() {
		return nil, api.Refuse(api.CodeBadRequest, "leaders: the place %s is not known here: 0 is spread, 1 is together, 2 is auto (upgrade the server for others)", req.Leaders)
	}
	// The command repeats the leader region, which another node may just have changed.
	if v := r.Opts.Placement.View(); !req.SetRegion && v.Level >= placement.Level4 {
		if _, err := r.Opts.Placement.Refresh(ctx); err != nil {
			return nil, r.ToReadError(err, router.Subject{})
		}
	}
	if req.Region != "" {
		inRegion := func(n placement.Node) bool { return n.Region == req.Region }
		if !req.SetRegion {
			return nil, api.Refuse(api.CodeBadRequest, "leaders: a Region requires SetRegion")
		}
		if !slices.ContainsFunc(r.Opts.Placement.View().Usable(), inRegion) {
			return nil, api.Refuse(api.CodeBadClusterRequest, "leaders: no node that can hold replicas is in the region %.100q (see idb cluster status, and idb node --region)", req.Region)
		}
	}
	_, e := r.ProposeCatalog(ctx, router.Subject{}, req.RequestID, func() placement.Command {
		v := r.Opts.Placement.View()
		set := &placement.SetLeaders{Request: req.RequestID, Leaders: req.Leaders, Region: v.LeaderRegion}
		if req.SetRegion {
			set.Region = req.Region
		}
		set.Preferred = placement.PlanLeaders(v.Electable(v.Groups, set.Region), set.Leaders)
		return placement.Command{SetLeaders: set}
	})
	if e != nil {
		return nil, e
	}
	v := r.Opts.Placement.View()
	t := v.Topology()
	r.FillLeaders(v, &t)
	return &t, nil
}

// maxTopologyWait bounds a long poll for a topology change.
const maxTopologyWait = time.Minute

// topology serves KindTopology. It fails before cluster init.
func (r *Engine) topology(ctx context.Context, _ *auth.Principal, req *api.TopologyRequest) (*api.Topology, *api.Error) {
	v := r.Opts.Placement.View()
	if req.Fresh {
		var e *api.Error
		if v, e = r.CurrentView(ctx, "the catalog"); e != nil {
			return nil, e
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
	topology := v.Topology
	if req.Fresh { // clients list the collections with it
		topology = v.FullTopology
	}
	t := topology()
	r.FillLeaders(v, &t)
	return &t, nil
}
