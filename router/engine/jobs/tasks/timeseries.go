package tasks

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// sortDocuments is how many documents of a time series one step examines.
const sortDocuments = 1000

// seriesJob sorts the metaField in the documents that a time series had before its writes did that: below Level5, or
// before a restore or an import has made it one.
//
//	MetaSorting ─► all groups know it ─► transactions that prepared earlier have ended ─► documents ─► MetaSorted
//
// The checkpoint is
//
//	| version u8 = 1 | the ID of the last document |
type seriesJob struct {
	r *Tasks
	v *placement.View
	c *placement.Collection
}

// SeriesJobs lists the time series whose stored documents may not be sorted.
func (r *Tasks) SeriesJobs(v *placement.View) (all []jobs.Job) {
	if v.Level < placement.Level5 {
		return nil
	}
	for c := range v.Collections.UnsortedSeries() {
		if !c.Replica { // it gets the changes of the cluster that writes it
			all = append(all, seriesJob{r, v, c})
		}
	}
	return all
}

func (j seriesJob) policy() *api.Policy { return j.c.Policy(api.PolicyTimeSeries) }

func (j seriesJob) Spec() jobs.Spec {
	return jobs.Spec{
		ID: fmt.Sprint("timeseries-", j.c.ID), Collection: j.c.Name, Description: "sort the fields of the metaField",
		Groups: jobs.Cluster, Revision: fmt.Sprint(j.policy().Version), Rest: 1, SaveEvery: buildSaveEvery,
	}
}

func (j seriesJob) Step(ctx context.Context, run *jobs.Run, checkpoint []byte) (next []byte, done bool, err error) {
	meta, order := j.c.SeriesMeta()
	if order != placement.MetaSorting {
		return nil, true, j.advance(ctx, placement.MetaSorting) // the next revision continues
	}
	if len(checkpoint) == 0 || checkpoint[0] != 1 {
		drained, err := j.drain(ctx)
		if !drained {
			run.Wait(api.JobWaiting, buildPoll)
			return nil, false, err
		}
		return []byte{1}, false, nil
	}

	last, examined := string(checkpoint[1:]), uint64(0)
	req := &api.FindRequest{Collection: j.c.Name, After: last, ByID: true, MaxDocs: sortDocuments, MaxBytes: claimBytes}
	var items []api.WriteItem
	page, e := j.r.commits.FindEach(ctx, req, func(d *api.Document) {
		last = d.ID
		examined++
		if sorted := series.WithSortedMeta(d.Body, meta); sorted != nil {
			items = append(items, api.WriteItem{Op: api.OpPut, ID: d.ID, Body: sorted, IfVersion: d.Version, RequestID: j.r.NewRequestID()})
		}
	})
	if e != nil {
		return nil, false, e
	}
	if err := j.rewrite(ctx, items); err != nil {
		return nil, false, err
	}
	run.Advance(examined)
	if len(page.Cursor) == 0 {
		return nil, true, j.advance(ctx, placement.MetaSorted)
	}
	return append([]byte{1}, last...), false, nil
}

// drain reports whether every write that may not sort has ended.
func (j seriesJob) drain(ctx context.Context) (bool, error) {
	v, err := j.r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return false, err
	}
	if c, ok := v.CollectionByID(j.c.ID); !ok || len(c.Unheard) > 0 {
		return false, nil
	}
	return j.r.drain(ctx, v, j.c.Name, []placement.CollectionID{j.c.ID})
}

// rewrite stores documents without validators and triggers. One that has changed meanwhile was sorted by that write.
func (j seriesJob) rewrite(ctx context.Context, items []api.WriteItem) error {
	if len(items) == 0 {
		return nil
	}
	ctx = hook.WithWriter(ctx, hook.Writer{Origin: hook.Restore})
	reply, e := j.r.writes.InternalWrite(ctx, &api.WriteRequest{Collection: j.c.Name, Number: uint32(j.c.ID), Items: items})
	if e != nil {
		return e
	}
	for _, result := range reply.Results {
		if e := result.Error; e != nil && e.Code != api.CodeVersionConflict && e.Code != api.CodeNotFound {
			return e
		}
	}
	return nil
}

func (j seriesJob) advance(ctx context.Context, to placement.MetaOrder) error {
	p := j.policy()
	body := catalog.WithOption(p.Body, placement.MetaOrderOption, doc.AppendString(nil, string(to)))
	change := api.PolicyChange{Kind: p.Kind, Body: body, Conditional: true, IfVersion: p.Version}
	return router.AsError(j.r.SetPolicy(ctx, j.c.Name, change))
}

func (j seriesJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "the job cannot be canceled, because %s would keep both orders of fields", j.c.Name)
}
