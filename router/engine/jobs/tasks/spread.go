package tasks

import (
	"bytes"
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	spreadKind = "index-spread"
	// spreadBatch is how many entries a step reads.
	spreadBatch = 500
)

// spreadJob runs one phase of a value's spread (placement/buckets.go). Its checkpoint is nil until the transactions
// of the previous phase have ended, and then
//
//	| bucket u8 | the ID of the last entry read |
type spreadJob struct {
	r     *Tasks
	v     *placement.View
	c     *placement.Collection
	x     *placement.Index
	value placement.SpreadValue
}

func (r *Tasks) spreadJobs(v *placement.View) (all []jobs.Job) {
	for range v.Collections.WithBuckets() {
		if len(v.Groups) > 1 {
			all = append(all, spreadWatch{r, v})
		}
		break
	}
	for c := range v.Collections.Spreading() {
		for i := range c.Indexes {
			if value, ok := c.Indexes[i].Spreading(); ok {
				all = append(all, spreadJob{r, v, c, &c.Indexes[i], value})
			}
		}
	}
	return all
}

func (j spreadJob) Spec() jobs.Spec {
	return jobs.Spec{
		ID: fmt.Sprint(spreadKind, "-", j.x.ID), Collection: j.c.Name, Groups: jobs.Cluster, Revision: fmt.Sprint(j.value), Rest: 1,
		Description: fmt.Sprintf("spread a value of index %s over %d partitions", j.x.Spec.Name, j.value.Buckets),
	}
}

func (j spreadJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "the job ends if the index becomes local (run idb index global %s %s --off)", j.c.Name, j.x.Spec.Name)
}

func (j spreadJob) Step(ctx context.Context, run *jobs.Run, checkpoint []byte) (next []byte, done bool, err error) {
	if checkpoint == nil {
		drained := false
		if len(j.c.Unheard) == 0 {
			drained, err = j.r.drain(ctx, j.v, j.c.Name, nil)
		}
		if !drained && !mutant.On(mutant.SpreadUndrained) {
			run.AwaitChange(api.JobWaiting, buildPoll)
			return nil, false, err
		}
		return []byte{0}, false, nil
	}
	bucket := checkpoint[0]
	if j.value.Phase == placement.SpreadAnnounced || bucket == j.value.Buckets/placement.SpreadFactor {
		err = j.r.advanceSpread(ctx, j.c, j.x, j.value)
		return checkpoint, err == nil, err
	}
	last, err := j.moveBatch(ctx, run, bucket, string(checkpoint[1:]))
	if last == "" {
		return []byte{bucket + 1}, false, err
	}
	return append([]byte{bucket}, last...), false, err
}

func (r *Tasks) advanceSpread(ctx context.Context, c *placement.Collection, x *placement.Index, from placement.SpreadValue) error {
	next := &placement.Spread{Collection: c.ID, Index: x.ID, GlobalAt: x.GlobalAt, From: from}
	return router.Propose(ctx, r.Opts.Placement, placement.Command{Spread: next})
}

// moveBatch moves the next entries of an old bucket, and returns the last one's ID, or "" at the bucket's end.
// After a conflict with a write, it tries fewer.
func (j spreadJob) moveBatch(ctx context.Context, run *jobs.Run, bucket uint8, after string) (last string, err error) {
	req := &api.FindRequest{Collection: unique.Name(j.c.Name, j.x.ID), Prefix: unique.BucketPrefix(j.value.Prefix, bucket), After: after, NoCursor: true}
	for req.Limit = spreadBatch; req.Limit > 0; req.Limit /= 4 {
		var entries []api.Document
		_, e := j.r.commits.FindEach(ctx, req, func(d *api.Document) {
			entries = append(entries, api.Document{ID: d.ID, UpdatedAt: d.UpdatedAt, Body: bytes.Clone(d.Body)})
		})
		if e != nil {
			return "", e
		}
		if len(entries) == 0 {
			return "", nil
		}
		moved, err := j.move(ctx, entries)
		if err != nil {
			return "", err
		}
		if moved {
			run.Advance(uint64(len(entries)))
			return entries[len(entries)-1].ID, nil
		}
	}
	return "", errBusyDocuments
}

// move gives entries of one bucket their new IDs, in a transaction that validates them.
func (j spreadJob) move(ctx context.Context, entries []api.Document) (committed bool, err error) {
	in, from := unique.IndexEntries(j.x.ID), unique.Partition(j.c.Hash(), entries[0].ID, j.v.Partitions())
	t := j.r.commits.NewTransaction(from, j.v.Epoch, 0)
	part := t.Part(from)
	for _, e := range entries {
		to := unique.InBuckets(e.ID, j.value.Buckets)
		if to == e.ID {
			continue
		}
		part.Reads = append(part.Reads, txn.Read{Collection: in, ID: e.ID, At: hlc.Timestamp(e.UpdatedAt)})
		t.AddEntry(j.v, j.c, unique.Claim{Collection: in, Entry: e.ID}, txn.Op{Op: api.OpDelete, Body: e.Body})
		t.AddEntry(j.v, j.c, unique.Claim{Collection: in, Entry: to}, txn.Op{Op: api.OpPut, Body: e.Body})
	}
	if len(part.Reads) == 0 {
		return true, nil
	}
	a, e := t.Run(ctx)
	if e != nil && e.Code != api.CodeTxnConflict {
		return false, e
	}
	return a.State == txn.Committed, nil
}
