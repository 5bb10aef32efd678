package views

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// recoveryPoll is how often a failed view looks for a correction.
	recoveryPoll = time.Second
	// A build that has failed on no single document is repeated after retryFactor times its duration, and after
	// minRetry at the earliest.
	retryFactor = 10
	minRetry    = 5 * time.Second
)

// viewFailure says when a failed view is built again. With the zero value that is at once.
type viewFailure struct {
	// Document is the ID of the source document that has caused it. The view waits for a version after Since.
	// Without one, it waits for any change of the source after Since, and until NotBefore.
	Document  []byte `json:"document,omitempty"`
	Since     uint64 `json:"since,omitempty"`
	NotBefore uint64 `json:"notBefore,omitempty"`
}

// newFailure describes a failure on a document, or with nil on another cause. began is 0 unless a build has failed.
func (j *viewJob) newFailure(on *api.Document, began hlc.Timestamp) viewFailure {
	switch now := j.e.Opts.Clock.Now(); {
	case on != nil:
		return viewFailure{Document: []byte(on.ID), Since: on.UpdatedAt}
	case began != 0:
		rest := max(minRetry, retryFactor*now.Time().Sub(began.Time()))
		return viewFailure{Since: uint64(began), NotBefore: uint64(now.Add(rest))}
	}
	return viewFailure{}
}

// mayBeCorrected reports whether the cause of a failure may be gone.
func (f viewFailure) mayBeCorrected(ctx context.Context, e *engine.Engine, source *placement.Collection) (bool, error) {
	node := e.NewSession(nil)
	switch {
	case f.Since == 0:
		return true, nil
	case len(f.Document) > 0:
		d, err := node.Document(ctx, source.Name, string(f.Document))
		return err == nil && (d == nil || d.UpdatedAt != f.Since), err
	case uint64(e.Opts.Clock.Now()) < f.NotBefore:
		return false, nil
	}
	_, lag, err := follow.Lag(ctx, readerOf(node, source), follow.Position{Time: f.Since}, e.Opts.Clock)
	if router.CodeOf(err) == api.CodeHistoryExpired {
		return true, nil
	}
	return lag > 0, err
}

// readerOf reads the changes of a source.
func readerOf(s *engine.Session, source *placement.Collection) follow.Reader {
	return func(ctx context.Context, req api.WatchRequest) (*feed.Page, error) {
		req.Collection = source.Name
		page, err := engine.RetryRead(ctx, func() (*feed.Page, *api.Error) { return s.WatchByID(ctx, &req, 0) })
		return &page, err
	}
}

// renameJob stores the name to which a view's source was renamed, because the journal forgets it.
type renameJob struct {
	e       *engine.Engine
	view    *placement.Collection
	renamed string
}

// renameJobs lists the views whose Definition.Renamed is outdated.
func renameJobs(r *engine.Engine, v *placement.View) (all []jobs.Job) {
	for c := range v.Collections.Materialized() {
		d := DefinitionOf(c)
		if renamed := renamedSource(v, &d); renamed != d.Renamed && v.Level >= placement.Level5 && !api.IsTemporary(c.Name) {
			all = append(all, &renameJob{r, c, renamed})
		}
	}
	return all
}

// renamedSource returns what Definition.Renamed has to be.
func renamedSource(v *placement.View, d *Definition) string {
	if _, exists := v.Collection(d.On); exists {
		return ""
	}
	name, changes := d.Source(v), v.Journal.Changes
	if _, exists := v.Collection(name); exists {
		return name
	}
	for i := len(changes) - 1; i >= 0; i-- {
		x := &changes[i]
		if x.From != name && x.Collection.Name != name {
			continue
		}
		c, exists := v.CollectionByID(placement.CollectionID(x.Collection.ID))
		if x.What == api.CatalogAltered && x.From == name && exists && !c.Dropping() && c.Name != d.On {
			return c.Name
		}
		break
	}
	return d.Renamed
}

func (j *renameJob) Spec() jobs.Spec {
	name := j.view.Name
	return jobs.Spec{ID: "view-source-" + name, Collection: name, Description: "follow the renamed source", Groups: jobs.Cluster, Revision: j.renamed}
}

func (j *renameJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "%s: the job ends by itself", j.view.Name)
}

func (j *renameJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	d := DefinitionOf(j.view)
	d.Renamed = j.renamed
	body, err := doc.Form2.Marshal(&d)
	if err != nil {
		return nil, false, err
	}
	id := j.e.NewRequestID()
	change := api.PolicyChange{Kind: api.PolicyMaterialized, Body: body, Conditional: true, IfVersion: j.view.Policy(api.PolicyMaterialized).Version}
	set := &placement.SetPolicy{Request: id, Collection: j.view.Name, Change: change, Time: id.Time}
	run.AwaitChange(api.JobIdle, recoveryPoll) // the change ends the job
	return nil, false, router.Propose(ctx, j.e.Opts.Placement, placement.Command{SetPolicy: set})
}
