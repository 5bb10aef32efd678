package views

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
)

// viewPoll is how often a request that waits for a view looks at it.
const viewPoll = 20 * time.Millisecond

// Definition is the body of api.PolicyMaterialized.
type Definition struct {
	On       string  `json:"on"`
	Pipeline doc.Raw `json:"pipeline"`
	// User maintains the view. Empty is the cluster itself, which had no users when the view was created.
	User   string   `json:"user"`
	Token  bool     `json:"token"`  // the user is one of an identity provider
	Groups []string `json:"groups"` // of that user's token
	// Rebuilt is the timestamp of the last request to rebuild it.
	Rebuilt uint64 `json:"rebuilt"`
	// Simple says that the view was given the simple collation.
	Simple bool `json:"simple,omitempty"`
	// NeedsBytes says that it was not, and may compare strings, so its source cannot have a default collation.
	// A definition from 0.3.0 has neither field.
	NeedsBytes bool `json:"needsBytes,omitempty"`
	// Renamed is the name to which the source was renamed, while no collection has the name On. It needs cluster level 5.
	Renamed string `json:"renamed,omitempty"`
}

// Source returns the name of the collection that the view follows now.
func (d *Definition) Source(v *placement.View) string {
	if _, exists := v.Collection(d.On); exists || d.Renamed == "" {
		return d.On
	}
	return d.Renamed
}

// setUser makes the view run with a session's permissions.
func (d *Definition) setUser(ctx context.Context, s *engine.Session) {
	who, _ := auth.UserOf(s.Engine().Auth.WithUser(auth.Itself(ctx), s.Principal()))
	d.User, d.Token, d.Groups = who.User, who.Claims.Until != 0, who.Claims.Groups
}

func (d *Definition) principal() *auth.Principal {
	if d.User == "" {
		return nil
	}
	who := auth.Identity{User: d.User}
	if d.Token {
		who.Claims = api.Claims{Groups: d.Groups, Until: 1} // PrincipalOf lifts the expiry
	}
	return auth.PrincipalOf(auth.As(context.Background(), who))
}

// equals reports whether a view has this source and this pipeline.
func (d *Definition) equals(view *api.View) bool {
	return d.On == view.On && d.Pipeline.Equal(view.Pipeline)
}

// comparesText reports whether a collation may change a pipeline's result. Later checks reject an invalid one.
func comparesText(steps doc.Raw) bool {
	p, err := pipeline.ParseIncremental(steps)
	return err == nil && p.ComparesText
}

// IsMaterialized reports whether a name is that of a materialized view.
func IsMaterialized(v *placement.View, name string) bool {
	c, exists := v.Collection(name)
	return exists && c.Policy(api.PolicyMaterialized) != nil
}

// DefinitionOf returns the definition of a materialized view, and the zero value for another collection.
func DefinitionOf(c *placement.Collection) (d Definition) {
	if p := c.Policy(api.PolicyMaterialized); p != nil {
		_ = doc.Raw(p.Body).Decode(&d) // validated when it was set
	}
	return d
}

// materialize serves AlterMaterialize and AlterRebuildView. The view then runs as the session's user.
func materialize(ctx context.Context, s *engine.Session, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	v, e := s.Engine().CurrentView(ctx, req.Name)
	if e != nil {
		return nil, e
	}
	view, change := req.View, *req
	change.Action, change.Policy = api.AlterCreate, api.PolicyChange{Kind: api.PolicyMaterialized}
	var d Definition
	if c, exists := v.Collection(req.Name); exists {
		d = DefinitionOf(c)
	}
	if req.Action == api.AlterRebuildView {
		if d.On == "" {
			return nil, notMaterialized(req.Name)
		}
		if view.On == "" && len(view.Pipeline) == 0 {
			view.On, view.Pipeline = d.On, d.Pipeline
			ctx = placement.WithPayer(ctx, "") // a user above a quota can still repair the view
		}
		change.Action, d.Rebuilt = api.AlterSetPolicy, max(req.RequestID.Time, d.Rebuilt+1)
	}
	simple := collation.Simple.Equal(view.Collation)
	if len(view.Collation) > 0 && !simple || len(req.Options.Unique) > 0 {
		return nil, api.Refuse(api.CodeBadRequest, "%s: a materialized view has no collation and no unique fields", req.Name)
	}
	if e := engine.CheckView(req.Name, &view); e != nil {
		return nil, e
	}
	if simple || !d.equals(&view) {
		d.Simple = simple
		d.NeedsBytes = !simple && comparesText(view.Pipeline)
	}
	if d.On != view.On {
		d.Renamed = ""
	}
	d.On, d.Pipeline = view.On, view.Pipeline
	d.setUser(ctx, s)
	if _, e := sourceOf(s.Engine(), v, req.Name, &d); e != nil {
		return nil, e
	}
	var err error
	if change.Policy.Body, err = doc.Form2.Marshal(&d); err != nil {
		return nil, api.Refuse(api.CodeBadQuery, "%s: %v", req.Name, err)
	}
	return s.AlterPolicy(ctx, &change)
}

func notMaterialized(name string) *api.Error {
	return api.Refuse(api.CodeCollectionNotFound, "there is no materialized view %s (see idb view list)", name)
}

// checkMaterializedPolicy validates a policy of the kind api.PolicyMaterialized. A restore sets the policy directly,
// perhaps without the view's source.
func checkMaterializedPolicy(ctx context.Context, s *engine.Session, v *placement.View, name string, body doc.Raw) *api.Error {
	var d Definition
	if err := engine.DecodeArgs(body, &d); len(body) == 0 || err != nil || d.Pipeline.Kind() != doc.KindArray || router.CheckName(d.On) != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the definition of a materialized view is invalid, or cannot be removed (use idb view create and idb view drop)", name)
	}
	if d.Renamed != "" && v.Level < placement.Level5 {
		return api.Refuse(api.CodeUnsupported, "%s: a materialized view whose source was renamed needs cluster level 5 (idb cluster finalize)", name)
	}
	if _, err := pipeline.ParseIncremental(d.Pipeline); err != nil {
		return pipeline.APIError(ctx, name, err)
	}
	var own Definition
	own.setUser(ctx, s)
	if (d.User != own.User || d.Token != own.Token || !slices.Equal(d.Groups, own.Groups)) && s.Require(api.RightUsers, "") != nil {
		return api.Refuse(api.CodeNotAllowed, "permission denied: the materialized view %s would run as another user, which needs the users permission (create it with idb view create)", name)
	}
	c, exists := v.Collection(name)
	switch {
	case !exists:
		return nil
	case c.Policy(api.PolicyStreams) != nil || len(c.Options.Unique) > 0:
		return api.Refuse(api.CodeCollectionExists, "collection %s exists, and cannot become a materialized view", name)
	}
	return s.Engine().CheckIndexes(c, api.PolicyMaterialized)
}

// sourceOf returns the collection that a view follows, or why the view cannot be maintained at present.
func sourceOf(r *engine.Engine, v *placement.View, name string, d *Definition) (*placement.Collection, *api.Error) {
	on := d.Source(v)
	if scope := r.Auth.ScopeOf(d.principal()); scope.Restricted(on) {
		return nil, scope.Denial(api.RightRead, on)
	} else if !scope.Has(api.RightRead, on) {
		return nil, auth.Denial(d.User, api.RightRead, on)
	}
	source, exists := v.Collection(on)
	switch {
	case engine.IsSystem(on) || !exists && v.ViewNamed(on) != nil:
		return nil, api.Refuse(api.CodeBadCollection, "%s: the source of a materialized view cannot be a system collection or an ordinary view", name)
	case !exists:
		return nil, placement.NotFound(v, on)
	case d.NeedsBytes && source.Policy(api.PolicyCollation) != nil:
		return nil, api.Refuse(api.CodeBadRequest, "%s: the pipeline may compare strings, which a materialized view "+
			"does by their bytes, and %s has a default collation "+
			`(give the view the collation {"locale":"simple"} to accept that)`, name, on)
	}
	if e := router.RejectVault(v, on, "materialized views"); e != nil {
		return nil, e
	}
	for c, depth := source, 1; exists; depth++ {
		if c.Name == name || depth > engine.MaxViews {
			return nil, api.Refuse(api.CodeBadCollection, "%s: the view depends on itself, or on more than %d views", name, engine.MaxViews)
		}
		next := DefinitionOf(c)
		c, exists = v.Collection(next.Source(v))
	}
	return source, nil
}

// basisOf identifies the definition and the source from which a view is built. A change of it is a rebuild.
func basisOf(view, source *placement.Collection) string {
	p := view.Policy(api.PolicyMaterialized)
	return fmt.Sprint(p.Version, p.Time, source.ID, source.NamedAt)
}

// describeViews describes one materialized view, or all that the principal may read or manage.
func describeViews(ctx context.Context, s *engine.Session, req *api.ViewsRequest) (*api.ViewsReply, error) {
	scope := s.Engine().Auth.ScopeOf(s.Principal())
	if req.Name != "" && !scope.SeesDefinitions(req.Name) {
		return nil, auth.Denial(scope.User(), api.RightRead|api.RightManage, req.Name)
	}
	v, e := s.Engine().CurrentView(ctx, req.Name)
	if e != nil {
		return nil, e
	}
	names := []string{req.Name}
	deadline := engine.PollDeadline(ctx, req.WaitMillis)
	if req.Name == "" {
		names, deadline = nil, time.Now()
		for c := range v.Collections.Materialized() {
			if scope.SeesDefinitions(c.Name) {
				names = append(names, c.Name)
			}
		}
		slices.Sort(names)
	}
	reply := new(api.ViewsReply)
	if len(names) == 0 {
		return reply, nil
	}
	now, e := s.Engine().SnapshotNow(ctx)
	if e != nil {
		return nil, e
	}
	for _, name := range names {
		info, err := awaitView(ctx, s, name, now, deadline)
		if req.Name == "" && router.CodeOf(err) == api.CodeCollectionNotFound {
			continue
		}
		if err != nil {
			return nil, err
		}
		reply.Views = append(reply.Views, info)
	}
	return reply, nil
}

// awaitView describes a view when it has all changes up to a timestamp, or has failed, or at the deadline.
func awaitView(ctx context.Context, s *engine.Session, name string, now hlc.Timestamp, deadline time.Time) (api.MaterializedView, error) {
	for pause := viewPoll; ; pause = min(2*pause, 25*viewPoll) {
		info, err := describeView(ctx, s, name, now)
		if err != nil || info.State != api.ViewBuilding && info.State != api.ViewBehind || time.Until(deadline) <= 0 {
			return info, err
		}
		router.Pause(ctx, min(pause, time.Until(deadline)))
	}
}

// describeView computes the lag from the checkpoint and the source's changes after it, so an idle view writes
// nothing to stay current.
func describeView(ctx context.Context, s *engine.Session, name string, now hlc.Timestamp) (info api.MaterializedView, err error) {
	v := s.Engine().Opts.Placement.View()
	if !IsMaterialized(v, name) {
		return info, notMaterialized(name)
	}
	view, _ := v.Collection(name)
	d := DefinitionOf(view)
	checkpoint, _, err := loadViewCheckpoint(ctx, s.Engine(), view)
	if err != nil {
		return info, err
	}
	info = api.MaterializedView{View: api.View{Name: name, On: d.Source(v), Pipeline: d.Pipeline}, User: d.User, State: api.ViewBuilding, Time: checkpoint.Time}
	if d.Simple {
		info.View.Collation = collation.Simple
	}
	source, blocked := sourceOf(s.Engine(), v, name, &d)
	switch {
	case view.Replica:
		info.State, info.Time = api.ViewReplicated, 0
		return info, nil
	case v.Level >= placement.Level5 && renamedSource(v, &d) != d.Renamed: // a renameJob is about to rebuild it
		return info, nil
	case blocked != nil:
		info.State, info.Error = api.ViewFailed, blocked.Message
		return info, nil
	case checkpoint.Basis != basisOf(view, source):
		return info, nil
	case checkpoint.Error != "":
		if failure := checkpoint.Failure; len(failure.Document) > 0 {
			if corrected, err := failure.mayBeCorrected(ctx, s.Engine(), source); corrected || err != nil {
				return info, err
			}
		}
		info.State, info.Error = api.ViewFailed, checkpoint.Error
		if s.Require(api.RightRead, source.Name) != nil {
			info.Error = "the details require the read permission on " + source.Name
		}
		return info, nil
	}
	read := readerOf(s.Engine().NewSession(nil), source)
	reached, lag, err := follow.Lag(ctx, read, checkpoint.position(), s.Engine().Opts.Clock)
	if router.CodeOf(err) == api.CodeHistoryExpired {
		return info, nil // the job rebuilds it
	}
	info.State, info.Time, info.LagMillis = api.ViewCurrent, reached, uint64(lag.Milliseconds())
	if info.Time < uint64(now) {
		info.State = api.ViewBehind
	}
	return info, err
}
