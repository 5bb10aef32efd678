package engine

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// Alter changes the catalog, and returns when the shard groups have the change. It does not wait for the
// build of an index. A request without a RequestID gets a new one.
func (s *Session) Alter(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	if req.RequestID == (api.RequestID{}) {
		req.RequestID = s.e.NewRequestID()
	}
	if req.Action == api.AlterSetPolicy || req.Policy.Kind != "" {
		return run(ctx, s, api.KindAlter, req, s.AlterPolicy)
	}
	if do := s.e.alters[req.Action]; do != nil {
		return run(ctx, s, api.KindAlter, req, func(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
			return do(ctx, s, req)
		})
	}
	return run(ctx, s, api.KindAlter, req, s.e.alter)
}

// clone requires the permission to add the references that the new collection gets.
func clone(ctx context.Context, s *Session, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	v, e := s.e.CurrentView(ctx, req.To)
	if e != nil {
		return nil, e
	}
	if source, ok := v.Collection(req.To); ok {
		for _, r := range source.References() {
			if r.To == source.Name {
				continue
			}
			if e := s.Authorize(api.KindAlter, &api.AlterRequest{Name: r.To, Action: api.AlterSetPolicy}); e != nil {
				return nil, e
			}
		}
	}
	return s.e.alter(ctx, req)
}

func (r *Engine) alter(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	v, e := r.ReadyView()
	if e = cmp.Or(router.CheckName(req.Name), e, router.CheckRequestID(req.RequestID, router.Subject{Collection: req.Name})); e != nil {
		return nil, e
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	switch {
	case catalog.IsStored(req.Name):
	case req.Action == api.AlterCreateImplicitly:
		e = r.rejectStoredView(ctx, v, req.Name)
	default:
		v, e = r.catalogToChange(ctx, req.Name)
	}
	if e == nil {
		e = cmp.Or(r.checkReadOnly(v, req), checkReplacement(v, req))
	}
	if e != nil {
		return nil, e
	}
	if req.Action == api.AlterDropView && r.derived(v, req.Name) != "" {
		req = &api.AlterRequest{Name: req.Name, Action: api.AlterDrop, RequestID: req.RequestID}
	}
	if x, ok := catalog.Buildable(&req.Index); ok && v.Level >= placement.Level4 { // from an older backup
		stored := *req
		stored.Index, req = x, &stored
	}
	d, e := r.change(ctx, v, req)
	if c, ok := v.Collection(req.Name); e == nil && ok && req.Options.Capped() && !c.Options.Capped() { // a lower cap waits for a write
		r.evict(ctx, req.Name)
	}
	// MongoDB's definition is kept unbuilt if an equal index has another name, or if the cluster level
	// does not allow the index yet. That is not enough for a unique or TTL index.
	x := &req.Index
	if e != nil && (e.Code == api.CodeIndexExists || e.Code == api.CodeBadClusterRequest) && x.Definition != nil && x.Spec.Version == 0 && !x.Unbuilt && !x.Spec.Unique && !x.Spec.Expires {
		if failed := failedEqual(r.Opts.Placement.View(), req.Name, x.Spec); failed != "" {
			return nil, api.Refuse(api.CodeIndexExists, "%s: index %s is the same under another name, "+
				"and its build has failed (drop it first)", req.Name, failed)
		}
		unbuilt := *req
		unbuilt.Index.Unbuilt = true
		unbuilt.RequestID.Random[0]++
		return r.change(ctx, v, &unbuilt)
	}
	return d, e
}

// failedEqual returns the name of a failed index that differs from spec only by its name, or "".
func failedEqual(v *placement.View, collection string, spec api.IndexSpec) string {
	c, ok := v.Collection(collection)
	if !ok {
		return ""
	}
	for _, x := range c.Indexes {
		spec.Name = x.Spec.Name
		if x.Failed != "" && !x.Dropped && x.Spec.Equal(&spec) {
			return x.Spec.Name
		}
	}
	return ""
}

func (r *Engine) change(ctx context.Context, v *placement.View, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	c := placement.Command{}
	name, id, spec, now := req.Name, req.RequestID, &req.Index.Spec, uint64(r.Opts.Clock.Now())
	if req.Action != api.AlterCreateIndex && len(spec.Name) > api.MaxIndexNameBytes {
		return nil, api.Refuse(api.CodeIndexNotFound, "%s: there is no index %.40q…: its name would be longer than %d bytes", name, spec.Name, api.MaxIndexNameBytes)
	}
	if err := placement.CheckCollectionOptions(req.Options, placement.LatestLevel); err != nil {
		return nil, api.Refuse(api.CodeBadCollection, "%s: %v", name, err)
	}
	if req.Options.Order == api.OrderByID && v.Level < placement.Level4 { // there is no other, and older nodes cannot read it
		req.Options.Order = 0
	}
	indexName := spec.Name
	switch req.Action {
	case api.AlterCreate, api.AlterCreateImplicitly:
		c.CreateCollection = &placement.CreateCollection{Request: id, Name: name, Options: req.Options, Time: now, Implicit: req.Action == api.AlterCreateImplicitly}
	case api.AlterDrop:
		c.DropCollection = &placement.DropCollection{Request: id, Name: name, Retain: isRetained(v, name)}
	case api.AlterRename, api.AlterClone, api.AlterUndrop, api.AlterPurge:
		return r.changeName(ctx, req)
	case api.AlterOptions:
		if req.Options.Separator != "" || len(req.Options.Unique) > 0 {
			return nil, api.Refuse(api.CodeBadCollection, "%s: only the retention, the order and the cap can be changed", name)
		}
		c.SetOptions = &placement.SetOptions{Request: id, Collection: name, Options: req.Options, Retention: req.SetRetention, Versions: req.SetVersions, CappedDocuments: req.SetCappedDocuments}
	case api.AlterCreateIndex, api.AlterReplaceIndex:
		x, err := CheckIndex(WithDefaultCollation(req.Index, v.DefaultCollation(name)), v.Level)
		if err != nil {
			return nil, BadIndex(name, err)
		}
		if req.Action == api.AlterReplaceIndex {
			if e := r.checkFits(ctx, name, &x.Spec); e != nil {
				return nil, e
			}
		}
		indexName = x.Spec.Name
		c.CreateIndex = &placement.CreateIndex{Request: id, Collection: name, Spec: x.Spec, Time: now, Definition: x.Definition, Unbuilt: x.Unbuilt}
		c.CreateIndex.Replace = req.Action == api.AlterReplaceIndex
	case api.AlterDropIndex:
		c.DropIndex = &placement.DropIndex{Request: id, Collection: name, Name: spec.Name}
	case api.AlterHideIndex:
		c.HideIndex = &placement.HideIndex{Request: id, Collection: name, Name: spec.Name, Hidden: spec.Hidden}
	case api.AlterExpireIndex:
		c.ExpireIndex = &placement.ExpireIndex{Request: id, Collection: name, Name: spec.Name, After: spec.ExpireAfter}
	case api.AlterGlobalIndex:
		c.SetGlobal = &placement.SetGlobal{Request: id, Collection: name, Name: spec.Name, Global: spec.Global, Time: now}
	case api.AlterCreateView, api.AlterReplaceView:
		c.SetView = &placement.SetView{Request: id, View: req.View, Replace: req.Action == api.AlterReplaceView}
		if e := CheckView(name, &c.SetView.View); e != nil {
			return nil, e
		}
		if collation.IsTailored(req.View.Collation) && v.Level < placement.Level5 {
			return nil, needsLevel5(name + ": a view with this collation")
		}
		if old := v.ViewNamed(name); old != nil && isRespelled(old.Collation, req.View.Collation) {
			c.SetView.View.Collation = old.Collation
		}
	case api.AlterDropView:
		c.SetView = &placement.SetView{Request: id, View: api.View{Name: name}}
	default:
		return nil, api.Refuse(api.CodeUnsupported, "%s: this server does not know the catalog change %d (upgrade it)", name, req.Action)
	}
	if v.Level < placement.Level4 && req.Action != api.AlterCreateImplicitly && !catalog.IsStored(name) {
		return r.changeStored(ctx, v, req, indexName, c)
	}
	return r.ProposeChange(ctx, req, indexName, c)
}

// checkFits rejects an index that a stored document does not fit, before it replaces one that works. It reads for
// half of the time that the request has left; the build finds what remains.
func (r *Engine) checkFits(ctx context.Context, collection string, spec *api.IndexSpec) *api.Error {
	keys, err := index.New(spec)
	deadline, _ := ctx.Deadline()
	if err != nil || !keys.Checks() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	defer cancel()
	for d, err := range r.NewSession(nil).Backend().Scan(ctx, api.ScanRequest{Collection: collection, AnyOrder: true}) {
		if err != nil {
			break
		}
		if why := keys.Misfit(d.ID, d.Body); why != "" {
			e := api.Refuse(api.CodeBadIndex, "%s: a stored document %s (the index keeps its definition)", collection, why)
			e.Mongo = index.MisfitCode(why)
			return e
		}
	}
	return nil
}

// ProposeChange commits a change, and waits until the shard groups confirm it.
func (r *Engine) ProposeChange(ctx context.Context, req *api.AlterRequest, indexName string, c placement.Command) (*api.Descriptor, *api.Error) {
	result, e := r.ProposeCatalog(ctx, router.Subject{Collection: req.Name}, req.RequestID, router.FixedCommand(c))
	if v := r.Opts.Placement.View(); e != nil && e.Code == api.CodeCollectionNotFound && c.CreateCollection == nil && c.SetView == nil {
		return nil, placement.NotFound(v, req.Name)
	} else if e != nil && e.Code == api.CodeBadCollection && v.ViewNamed(req.Name) != nil {
		e.Mongo = placement.MongoIsView
	}
	if e != nil {
		return nil, e
	}
	left := 0
	v, err := r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		switch now, _ := v.CollectionByID(placement.CollectionID(result.Collection.ID)); {
		case c.DropCollection != nil && now.Retained() && now.Renaming != nil:
			left = len(now.Unheard)
		case c.DropCollection != nil:
			left = len(now.Pending)
		case c.SetView != nil: // until then a lagging node could read the collection that had the name
			left = 0
			if dropped, ok := v.Dropped(req.Name); ok {
				left = len(dropped.Pending) + len(dropped.Unheard)
			}
		case c.CreateCollection != nil, c.CreateIndex != nil, now.Dropping(), mutant.On(mutant.DescriptorUnconfirmed):
			left = 0
		default:
			left = len(now.Unheard)
		}
		return left == 0
	})
	if err != nil {
		what := "change"
		if c.DropCollection != nil {
			what = "drop"
		}
		return nil, api.Refuse(api.CodeOutcomeUnknown, "%s: the %s is committed, but %s did not confirm it in time (repeat the request to wait for the rest)", req.Name, what, router.Plural(left, "shard group"))
	}
	d := changed(v, req.Name, indexName)
	if c.SetView == nil {
		d.Collection, d.Collection.Dropping = result.Collection, false // a retry gets the collection of its first attempt
	}
	return d, nil
}

// changed describes a collection with one of its indexes. An index that is gone has only its name.
func changed(v *placement.View, name, indexName string) *api.Descriptor {
	d := &api.Descriptor{Collection: api.CollectionInfo{Name: name}, View: v.ViewNamed(name)}
	if c, ok := v.Collection(name); ok {
		d = &api.Descriptor{Collection: c.Info(), Version: c.Version}
	}
	if indexName != "" {
		x, _ := indexNamed(v, name, indexName)
		d.Indexes = []api.IndexInfo{x}
	}
	return d
}

// CheckIndex validates an index and gives it its name and version. Until an upgrade is finalized the version
// is 1. A definition that needs a later version keeps it, and the catalog rejects it.
func CheckIndex(x api.IndexInfo, level placement.Level) (api.IndexInfo, error) {
	if x.Spec.IsSearch() {
		if err := catalog.CompleteSearch(&x.Spec); err != nil {
			return x, err
		}
	}
	if x.Definition != nil || x.Unbuilt {
		if err := CheckValue(x.Definition, api.MaxDefinitionBytes); err != nil {
			return x, errors.New("the definition is invalid: " + err.Error())
		}
		serving := catalog.Index(x.Definition).Spec
		switch x.Spec.Name = cmp.Or(x.Spec.Name, serving.Name); {
		case serving.Name == "" || serving.Name != x.Spec.Name || len(catalog.KeyFields(x.Definition)) == 0:
			return x, errors.New("the definition needs a key and the name of the index")
		case x.Unbuilt && (serving.Unique || serving.Expires):
			return x, errors.New("a unique or TTL index cannot be unbuilt")
		case x.Unbuilt:
			x = catalog.Unbuilt(x)
			return x, placement.CheckIndexName(&x.Spec)
		}
	}
	old := x
	if old.Spec.Version = index.Version1; x.Spec.Version == 0 && level < placement.Level4 && placement.CheckIndex(&old.Spec) == nil {
		return old, nil
	}
	if level >= placement.Level5 || index.HasTimes(&x.Spec) {
		x.Spec.Version = cmp.Or(x.Spec.Version, index.Latest(&x.Spec))
	}
	x.Spec.Version = cmp.Or(x.Spec.Version, index.Version)
	return x, placement.CheckIndex(&x.Spec)
}

// BadIndex is the error of an index whose definition is invalid.
func BadIndex(collection string, why error) *api.Error {
	e := api.Refuse(api.CodeBadIndex, "%s: %v", collection, why)
	e.Mongo = exec.MongoCode(why)
	return e
}

// CheckValue validates an encoded value of a request.
func CheckValue(b []byte, maxBytes int) error {
	return doc.Check(b, doc.Limits{MaxBytes: maxBytes, MaxDepth: doc.Form2.MaxDepth(), Form: doc.Form2})
}

// CheckView validates a view and gives it its name.
func CheckView(name string, v *api.View) *api.Error {
	if v.Name = name; len(v.Pipeline) == 0 {
		v.Pipeline = doc.AppendArrayHead(nil, 0)
	}
	if e := router.CheckName(v.On); e != nil {
		return e
	}
	database, _ := catalog.Namespace(name)
	if other, _ := catalog.Namespace(v.On); other != database {
		return api.Refuse(api.CodeBadCollection, "%s: the source %s is in another database (give the view a name in %s)", name, v.On, other)
	}
	err := CheckValue(v.Pipeline, api.MaxDocumentBytes)
	if err == nil && len(v.Collation) > 0 {
		err = CheckValue(v.Collation, api.MaxPartialBytes)
	}
	if err == nil {
		_, err = collation.New(v.Collation)
	}
	if err != nil {
		return api.Refuse(api.CodeBadQuery, "%s: %v", name, err)
	}
	for it := doc.Raw(v.Pipeline).Iter(); it.Next(); {
		if first := it.Value().Iter(); first.Next() && (string(first.Key()) == "$out" || string(first.Key()) == "$merge") {
			return mongoError(167, "The aggregation stage %s in the pipeline is not allowed in a view", first.Key())
		}
	}
	_, err = pipeline.Parse(v.Pipeline, &pipeline.Env{Query: query.Options{Foreign: true, Now: time.Now(), Collation: v.Collation, Functions: query.Unresolved}, Collection: relativeTo(database)}, v.On)
	if bad, ok := errors.AsType[*query.Error](err); ok {
		return &api.Error{Code: bad.Code, Mongo: uint32(bad.Mongo), Message: bad.Error()}
	} else if err != nil {
		return api.Refuse(api.CodeBadQuery, "%s: %v", name, err)
	}
	return nil
}

// The remaining requests are older forms of AlterRequest.

func (r *Engine) createCollection(ctx context.Context, req *api.CreateCollectionRequest) (*api.CollectionInfo, *api.Error) {
	change := &api.AlterRequest{Name: req.Name, Action: api.AlterCreate, Options: req.Options, RequestID: req.RequestID}
	if req.Implicit {
		change.Action = api.AlterCreateImplicitly
	}
	return collectionOf(r.alter(ctx, change))
}

func (r *Engine) dropCollection(ctx context.Context, req *api.DropCollectionRequest) (*api.CollectionInfo, *api.Error) {
	return collectionOf(r.alter(ctx, &api.AlterRequest{Name: req.Name, Action: api.AlterDrop, RequestID: req.RequestID}))
}

func (r *Engine) createIndex(ctx context.Context, req *api.CreateIndexRequest) (*api.IndexInfo, *api.Error) {
	return indexOf(r.alter(ctx, &api.AlterRequest{Name: req.Collection, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: req.Spec}, RequestID: req.RequestID}))
}

func (r *Engine) changeIndex(ctx context.Context, req *api.ChangeIndexRequest) (*api.IndexInfo, *api.Error) {
	actions := map[api.IndexChange]api.AlterAction{api.DropIndex: api.AlterDropIndex, api.HideIndex: api.AlterHideIndex, api.ShowIndex: api.AlterHideIndex, api.ExpireIndex: api.AlterExpireIndex}
	spec := api.IndexSpec{Name: req.Name, Hidden: req.Change == api.HideIndex, ExpireAfter: req.After}
	return indexOf(r.alter(ctx, &api.AlterRequest{Name: req.Collection, Action: actions[req.Change], Index: api.IndexInfo{Spec: spec}, RequestID: req.RequestID}))
}

func collectionOf(d *api.Descriptor, e *api.Error) (*api.CollectionInfo, *api.Error) {
	if e != nil {
		return nil, e
	}
	return &d.Collection, nil
}

func indexOf(d *api.Descriptor, e *api.Error) (*api.IndexInfo, *api.Error) {
	if e != nil {
		return nil, e
	}
	d.Indexes[0].Definition, d.Indexes[0].Unbuilt = nil, false
	return &d.Indexes[0], nil
}
