package tasks

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// checkDocuments is how many documents one step checks, and how many targets one query counts.
const checkDocuments = 1000

// referenceJob checks the documents that existed before a collection's new references:
//
//	all groups know the references ─► transactions that prepared earlier have ended ─► documents, in batches
//
// From the second step on, no write makes a reference dangle. So each batch may use its own snapshot. The
// checkpoint is
//
//	| version u8 = 1 | documents done uvarint | the last one's ID |
type referenceJob struct {
	r *Tasks
	v *placement.View
	c *placement.Collection
}

// ReferenceJobs lists the checks of new references.
func (r *Tasks) ReferenceJobs(v *placement.View) (all []jobs.Job) {
	for c := range v.Collections.CheckingReferences() {
		all = append(all, referenceJob{r, v, c})
	}
	return all
}

func (j referenceJob) version() uint64 { return j.c.Policy(api.PolicyReferences).Version }

func (j referenceJob) Spec() jobs.Spec {
	return jobs.Spec{
		ID: fmt.Sprint("reference-", j.c.ID), Collection: j.c.Name, Description: "check the documents against new references",
		Groups: jobs.Cluster, Revision: fmt.Sprint(j.version()), Rest: 1, SaveEvery: buildSaveEvery,
	}
}

func (j referenceJob) Step(ctx context.Context, run *jobs.Run, checkpoint []byte) (next []byte, done bool, err error) {
	checking := slices.DeleteFunc(slices.Clone(j.c.References()), func(r reference.Reference) bool { return r.State != reference.Checking })
	if len(checkpoint) < 2 || checkpoint[0] != 1 {
		if drained, err := j.drain(ctx, checking); !drained {
			run.Wait(api.JobWaiting, buildPoll)
			return nil, false, err
		}
		return []byte{1, 0}, false, nil
	}
	checked, n := binary.Uvarint(checkpoint[1:])
	if n <= 0 {
		return nil, false, nil // damaged: the check starts again
	}
	snapshot, e := j.r.commits.SnapshotFrom(ctx, j.r.Opts.Placement.View(), router.GroupIDs(j.v), j.c.ID, true, j.r.Opts.Clock.Now())
	if e != nil {
		return nil, false, e
	}
	req := &api.FindRequest{Collection: j.c.Name, After: string(checkpoint[1+n:]), ByID: true, AtTime: uint64(snapshot.At), MaxDocs: checkDocuments, MaxBytes: claimBytes}
	last := req.After
	targets := make([]map[string]doc.Raw, len(checking))
	for i := range targets {
		targets[i] = map[string]doc.Raw{}
	}
	page, e := j.r.commits.FindEach(ctx, req, func(d *api.Document) {
		checked, last = checked+1, d.ID
		for i := range checking {
			for _, value := range checking[i].Values(d.Body) {
				targets[i][reference.Target(value)] = value
			}
		}
	})
	if e != nil {
		return nil, false, e
	}
	for i := range checking {
		if exist, e := j.exist(ctx, checking[i].To, targets[i], req.AtTime); e != nil {
			return nil, false, e
		} else if !exist {
			return nil, true, j.end(ctx, checking[i].Field)
		}
	}
	if len(page.Cursor) == 0 {
		return nil, true, j.end(ctx, "")
	}
	run.Progress(checked, max(checked, snapshot.Kept[j.c.ID].Documents))
	return append(binary.AppendUvarint([]byte{1}, checked), last...), false, nil
}

// exist reports whether a collection has all the targets, which are values by their IDs.
func (j referenceJob) exist(ctx context.Context, collection string, targets map[string]doc.Raw, at uint64) (bool, *api.Error) {
	if targets[""] != nil {
		return false, nil
	}
	for some := range slices.Chunk(slices.Collect(maps.Values(targets)), checkDocuments) {
		req := &api.FindRequest{Collection: collection, Want: api.WantCount, Filter: reference.In(doc.FieldID, some), AtTime: at, Collation: collation.Simple}
		if page, e := j.r.commits.FindEach(ctx, req, nil); e != nil || page.Count < uint64(len(some)) {
			return false, e
		}
	}
	return true, nil
}

func (j referenceJob) end(ctx context.Context, failed string) error {
	return router.Propose(ctx, j.r.Opts.Placement, placement.Command{ReferencesChecked: &placement.ReferencesChecked{Collection: j.c.ID, Version: j.version(), Failed: failed}})
}

func (j referenceJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	if api.IsTemporary(j.c.Name) {
		return "", api.Refuse(api.CodeBadRequest, "the check is a part of $out or of a branch (cancel that job)")
	}
	return "", api.Refuse(api.CodeBadRequest, "the check runs as long as its reference exists (run idb reference drop %s FIELD)", j.c.Name)
}

// drain reports whether every write that may ignore the references has ended.
func (j referenceJob) drain(ctx context.Context, checking []reference.Reference) (bool, error) {
	v, err := j.r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return false, err
	}
	var collections []placement.CollectionID
	for _, r := range append(checking, reference.Reference{To: j.c.Name}) {
		c, ok := v.Collection(r.To)
		if !ok || len(c.Unheard) > 0 {
			return false, nil
		}
		collections = append(collections, c.ID)
	}
	return j.r.drain(ctx, v, j.c.Name, collections)
}
