package views

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
)

// The job of a materialized view runs at the placement group's leader:
//
//	build: scan the source at a snapshot into a temporary clone ─► rename that to the view
//	follow: read the source's changes ─► commit the rows and the checkpoint together ─► …
//
// The checkpoint and the exact sums of the groups are in a state collection, which is named after the number
// of the view's collection. Every commit validates the checkpoint's version, so a batch commits once and a
// replaced runner commits nothing. A view without a checkpoint, as after a restore, is built again.

const (
	viewStatePrefix  = api.TemporaryPrefix + "view."
	viewCheckpointID = "checkpoint"
	checkpointFormat = 1

	// viewLeaseSeconds is how long the source's history outlives the job's runner.
	viewLeaseSeconds = 1800
	// viewSaveEvery is how often an idle view stores its position, so that its history lease advances.
	viewSaveEvery = 10 * time.Minute
	// viewRest is the pause of a view that has caught up, in which changes collect for one commit.
	viewRest       = 20 * time.Millisecond
	viewPageEvents = 500
)

// errViewChanged ends an attempt whose view or source is no longer the same in the catalog.
var errViewChanged = api.Refuse(api.CodeUnavailable, "the view or its source has changed")

// viewCheckpoint is how far a view's collection has got.
type viewCheckpoint struct {
	Format int    `json:"format"`
	Basis  string `json:"basis"` // see basisOf
	Time   uint64 `json:"time"`  // the view has all changes up to it
	Token  []byte `json:"token"` // where the feed goes on; empty: after Time
	Error  string `json:"error"` // why it cannot go on with this basis

	Failure viewFailure `json:"failure"` // with Error
}

func (c *viewCheckpoint) position() follow.Position {
	return follow.Position{Time: c.Time, Token: c.Token}
}

// StateName returns the name of the collection with a view's checkpoint and the sums of its groups.
func StateName(view placement.CollectionID) string { return fmt.Sprint(viewStatePrefix, view) }

// loadViewCheckpoint returns a view's checkpoint and the timestamp of its version, or zeros.
func loadViewCheckpoint(ctx context.Context, r *engine.Engine, view *placement.Collection) (c viewCheckpoint, storedAt uint64, err error) {
	d, err := r.Own().Document(ctx, StateName(view.ID), viewCheckpointID)
	switch {
	case router.CodeOf(err) == api.CodeCollectionNotFound:
		return c, 0, nil
	case d == nil:
		return c, 0, err
	case doc.Raw(d.Body).Decode(&c) != nil || c.Format != checkpointFormat:
		c = viewCheckpoint{} // the view can be built again
	}
	return c, d.UpdatedAt, nil
}

// viewJob is the job of one materialized view, as long as its basis stays the same.
type viewJob struct {
	e           *engine.Engine
	name, basis string
	definition  Definition
	released    bool // the lease has ended since the last failure
}

// Blocked returns the views that have no job, because their source or a permission is missing.
func Blocked(r *engine.Engine, v *placement.View) (names []string) {
	for c := range v.Collections.Materialized() {
		d := DefinitionOf(c)
		if _, e := sourceOf(r, v, c.Name, &d); e != nil && !c.Replica {
			names = append(names, c.Name)
		}
	}
	return names
}

// viewJobs lists the views that have a source, and whose user may read it.
func viewJobs(r *engine.Engine, v *placement.View) (all []jobs.Job) {
	for c := range v.Collections.Materialized() {
		d := DefinitionOf(c)
		if source, e := sourceOf(r, v, c.Name, &d); e == nil {
			all = append(all, &viewJob{e: r, name: c.Name, basis: basisOf(c, source), definition: d})
		}
	}
	return all
}

func (j *viewJob) Spec() jobs.Spec {
	return jobs.Spec{ID: "view-" + j.name, Collection: j.name, Description: "maintain the materialized view", Groups: jobs.Cluster, Revision: j.basis}
}

func (j *viewJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "%s: the job ends with its materialized view (idb view drop)", j.name)
}

// current returns the view and its source, unless the catalog no longer calls for this job.
func (j *viewJob) current() (view, source *placement.Collection, err error) {
	v := j.e.Opts.Placement.View()
	source, blocked := sourceOf(j.e, v, j.name, &j.definition)
	view, _ = v.Collection(j.name)
	if blocked != nil || !IsMaterialized(v, j.name) || view.Replica || basisOf(view, source) != j.basis {
		return nil, nil, errViewChanged
	}
	return view, source, nil
}

// Step builds the view, or follows its source until an error occurs.
func (j *viewJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	if _, e := j.e.CurrentView(ctx, j.name); e != nil {
		return nil, false, e
	}
	view, source, err := j.current()
	if err != nil {
		return nil, false, err
	}
	w, err := j.open(ctx, view)
	if err != nil {
		return nil, false, err
	}
	built := w.checkpoint.Basis == j.basis
	part := "materialized view " + j.name
	if built && w.checkpoint.Error != "" {
		if !j.released {
			_ = j.lease(source).Place(ctx, source.ID, 0, 0) // a rebuild needs no history; after an error the lease expires
			j.released = true
		}
		run.Halted(part)
		if corrected, err := w.checkpoint.Failure.mayBeCorrected(ctx, j.e, source); !corrected {
			run.Wait(api.JobIdle, recoveryPoll)
			return nil, false, err
		}
		built = false
	}
	var began hlc.Timestamp // of the build
	if built {
		run.Succeeded(part)
		err = j.follow(ctx, run, w, source)
	}
	if !built || router.CodeOf(err) == api.CodeHistoryExpired {
		began = j.e.Opts.Clock.Now()
		err = j.build(ctx, run, w, source)
	}
	if err == nil || ctx.Err() != nil {
		return nil, false, err
	}
	failure := pipeline.APIError(ctx, j.name, err)
	if _, _, changed := j.current(); changed != nil || !failsView(failure.Code) {
		return nil, false, err
	}
	w.reset()
	failed := w.checkpoint
	failed.Basis, failed.Error = j.basis, audit.Clean(failure.Message, 2000)
	failed.Failure = j.newFailure(w.failedOn, began)
	j.released = false
	return nil, false, w.commit(ctx, failed)
}

// failsView reports whether an error comes from the data, so that another step would meet it again.
func failsView(code api.Code) bool {
	if router.IsConflict(code) || code == api.CodeCollectionExists { // the view got an index during its build
		return false
	}
	return router.RejectsDocument(code) || code == api.CodeBadID || code == api.CodeNotFound
}

// open returns a writer of the view's collection, or of its temporary clone.
func (j *viewJob) open(ctx context.Context, view *placement.Collection) (w *viewWriter, err error) {
	name := StateName(view.ID)
	if !j.e.HasCollection(name) {
		if err := j.e.Own().EnsureCollection(ctx, name, api.CollectionOptions{}); err != nil {
			return nil, err
		}
	}
	_, state, e := j.e.LookupCollection(ctx, name)
	if e != nil {
		return nil, e
	}
	w = &viewWriter{node: j.e.NewSession(nil).WithOrigin(hook.View).Backend(), view: view, state: state}
	w.reset()
	if w.stages, err = pipeline.ParseIncremental(j.definition.Pipeline); err != nil {
		return nil, err
	}
	w.checkpoint, w.storedAt, err = loadViewCheckpoint(ctx, j.e, view)
	return w, err
}

// build computes the view in a temporary collection, which then takes the place of the old writer's.
func (j *viewJob) build(ctx context.Context, run *jobs.Run, old *viewWriter, source *placement.Collection) error {
	node, view := j.e.NewSession(nil), old.view
	staged, err := node.StageUnchecked(ctx, j.name)
	if err != nil {
		return err
	}
	defer staged.Close(ctx)
	w, err := j.open(ctx, &placement.Collection{ID: placement.CollectionID(staged.Swap().Number), Name: staged.Swap().Name})
	if err != nil {
		return err
	}
	at, e := j.e.SnapshotNow(ctx)
	if e != nil {
		return e
	}
	lease := j.lease(source)
	defer lease.End()
	if err := lease.Keep(ctx, uint64(at)); err != nil {
		return err
	}
	reader := j.e.NewSession(j.definition.principal()).Backend()
	next := viewCheckpoint{Basis: j.basis, Time: uint64(at)}
	run.Progress(0, 0)
	for d, err := range reader.Scan(ctx, api.ScanRequest{Collection: source.Name, AtTime: uint64(at), AnyOrder: true, MaxBytes: engine.VisitBytes}) {
		if err == nil {
			err = w.add(ctx, nil, &d, next)
		}
		if err != nil {
			old.failedOn = w.failedOn
			return err
		}
		if run.Advance(1); run.Done()%engine.VisitDocs == 0 {
			run.Yield(ctx)
		}
	}
	if err := w.commit(ctx, next); err != nil {
		return err
	}
	if _, _, err := j.current(); err != nil { // the scan may have read with fewer permissions
		return err
	}
	rename := &placement.Rename{
		Request: j.e.NewRequestID(), Replace: true, Alike: true,
		Names: []placement.NewName{{From: w.view.Name, To: j.name, Number: w.view.ID, ToNumber: view.ID}},
	}
	if _, err := node.ChangeNames(ctx, j.name, rename.Request, placement.Command{Rename: rename}); err != nil {
		return err
	}
	hasStandby := func(l placement.Link) bool { return l.Outgoing && l.Spec.Exact && l.State == placement.LinkActive }
	if slices.ContainsFunc(j.e.Opts.Placement.View().Links.All, hasStandby) { // it may still have to copy the previous result
		return nil
	}
	// If the purge fails, the previous result is removed when its retention ends.
	_, _ = node.Alter(ctx, &api.AlterRequest{Name: j.name, Action: api.AlterPurge, Number: uint32(view.ID)})
	return nil
}

// follow applies the source's changes, page by page.
func (j *viewJob) follow(ctx context.Context, run *jobs.Run, w *viewWriter, source *placement.Collection) error {
	lease := j.lease(source)
	defer lease.End()
	if err := lease.Keep(ctx, w.checkpoint.Time); err != nil {
		return err
	}
	reader, next := j.e.NewSession(j.definition.principal()), w.checkpoint
	if mutant.On(mutant.ViewCheckpointLate) {
		next.Time, next.Token = uint64(hlc.Timestamp(next.Time).Add(-time.Second)), nil
	}
	read := func(ctx context.Context, req api.WatchRequest) (*feed.Page, error) {
		req.Collection, req.MaxEvents = source.Name, viewPageEvents
		page, e := reader.WatchByID(ctx, &req, 0)
		if view, _, err := j.current(); err != nil || view.ID != w.view.ID {
			return nil, errViewChanged // the page may be of another collection, or lack documents
		}
		if e != nil {
			return nil, e
		}
		dropPartialCommit(&page.WatchPage)
		return page, nil
	}
	commit := func(ctx context.Context, page *feed.Page) (stored uint64, err error) {
		if err = w.addPage(ctx, &page.WatchPage, next); err == nil {
			next.Time, next.Token = page.Time, page.Until
			err = w.commit(ctx, next)
		}
		if err == nil {
			run.Advance(uint64(len(page.Events)))
		}
		return w.checkpoint.Time, err
	}
	follower := follow.Follower{Read: read, Commit: commit, Lease: lease, Previous: j.e.NewSession(nil), Rest: viewRest, SaveEvery: viewSaveEvery}
	return follower.Run(ctx, next.position())
}

// dropPartialCommit shortens a page that ends within a commit, unless that is its only one. The commit may fit
// in a page of its own.
func dropPartialCommit(page *api.WatchPage) {
	whole := len(page.Events)
	for whole > 0 && page.Events[whole-1].More {
		whole--
	}
	if 0 < whole && whole < len(page.Events) {
		last := &page.Events[whole-1]
		page.Events, page.Until, page.Time, page.More = page.Events[:whole], last.Place, last.Time-1, true
	}
}

// lease is the history lease of the view on its source.
func (j *viewJob) lease(source *placement.Collection) *follow.Lease {
	sum := sha256.Sum256([]byte(viewStatePrefix + j.name + " " + j.basis))
	return &follow.Lease{
		Engine: j.e, Reader: [16]byte(sum[:]), Owner: audit.Clean("view "+j.name, 100),
		Seconds: viewLeaseSeconds, Renewal: viewLeaseSeconds * time.Second / 5,
		Source: func() placement.CollectionID { return source.ID },
		Obsolete: func() bool {
			_, _, err := j.current()
			return err != nil
		},
	}
}

// dropViewStates drops the state collections of views that no longer exist.
func dropViewStates(ctx context.Context, r *engine.Engine) {
	v := r.Opts.Placement.View()
	for c := range v.Collections.Prefixed(viewStatePrefix) {
		var id placement.CollectionID
		_, _ = fmt.Sscan(c.Name[len(viewStatePrefix):], &id) // no view has the number 0
		if view, exists := v.CollectionByID(id); !exists || view.Dropping() {
			drop := &placement.DropCollection{Request: r.NewRequestID(), Name: c.Name}
			_ = router.Propose(ctx, r.Opts.Placement, placement.Command{DropCollection: drop}) // the next call repeats it
		}
	}
}
