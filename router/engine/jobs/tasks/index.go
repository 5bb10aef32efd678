package tasks

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A unique or global index on a collection that has documents is built in two steps. First every group
// makes its own index, as for any other kind (shardgroup/indexes.go). Then each group's leader
// gives the values of the documents their entries, here.
//
// Writes keep the index in full when all groups know it (placement.Index.Unheard, fsm: outdated). So
// a leader needs to look at each document once. It takes some in order of their IDs, and commits
// their entries in a transaction that demands that they are still the same.
//
//	the group knows the index ─► what was prepared before is resolved ─► documents, some at a time ─► IndexBuilt
//	                                                                       └─► another document has the value ─► IndexFailed
//
// A new leader repeats the steps after the last stored checkpoint. It finds the entries of those documents
// to be their own.

const (
	// buildPoll is how often a build reports its progress, and checks on what no change of the catalog announces.
	buildPoll = 100 * time.Millisecond
	// buildSaveEvery is long enough that most builds store no checkpoint.
	buildSaveEvery = 10 * time.Second

	// Limits of one step.
	claimDocuments = 200
	claimBytes     = 1 << 20
	claimValues    = 5000 // a document has up to index.MaxValues more
)

// indexJob is an index that some group has not built. The group steps the build of its local index through
// its own log, and the job only reports that progress. The checkpoint of the second phase is
//
//	| version u8 = 1 | documents done uvarint | the last one's ID |
type indexJob struct {
	r *Tasks
	v *placement.View
	c *placement.Collection
	x *placement.Index
}

// IndexJobs lists the index builds.
func (r *Tasks) IndexJobs(v *placement.View) []jobs.Job {
	return indexJobs(v.Collections.Unsettled(), func(x *placement.Index) bool { return len(x.Building) > 0 },
		func(c *placement.Collection, x *placement.Index) jobs.Job { return indexJob{r, v, c, x} })
}

func (j indexJob) Spec() jobs.Spec {
	spec := jobs.Spec{
		ID: fmt.Sprint("index-", j.x.ID), Collection: j.c.Name, Description: "build index " + j.x.Spec.Name,
		Groups: router.GroupIDs(j.v), Revision: fmt.Sprint(max(j.x.CreatedAt, j.x.GlobalAt)), Rest: 1,
	}
	if j.x.HasValueEntries() {
		spec.SaveEvery = buildSaveEvery
	}
	return spec
}

func (j indexJob) Step(ctx context.Context, run *jobs.Run, checkpoint []byte) (next []byte, done bool, err error) {
	g, _, err := j.r.replica(run.Group)
	if err != nil {
		return nil, false, err
	}
	local, err := g.IndexProgress(j.c.ID, j.x.ID)
	switch {
	case fsm.ErrNoIndex(err):
		run.AwaitChange(api.JobWaiting, buildPoll)
	case err != nil:
		return nil, false, err
	case !slices.Contains(j.x.Building, run.Group):
		run.Progress(local.Documents, local.Documents)
		run.Wait(api.JobIdle, time.Second)
	case !j.x.HasValueEntries():
		run.Progress(local.Done, local.Documents)
		run.Wait(api.JobRunning, buildPoll)
	case !local.Built || len(j.x.Unheard) > 0 || local.Epoch < j.x.Epoch: // until all writes maintain the entries
		run.Progress(local.Done/2, local.Documents) // each phase counts half
		run.AwaitChange(api.JobRunning, buildPoll)
	default:
		b := &uniqueBuild{r: j.r, g: g, group: run.Group, c: j.c, x: j.x}
		return b.step(ctx, run, checkpoint, local.Documents)
	}
	return checkpoint, false, nil
}

func (j indexJob) Cancel(ctx context.Context, _ *api.JobInfo) (string, error) {
	if j.x.Converting {
		local := &placement.SetGlobal{Request: j.r.NewRequestID(), Collection: j.c.Name, Name: j.x.Spec.Name}
		err := router.Propose(ctx, j.r.Opts.Placement, placement.Command{SetGlobal: local})
		return fmt.Sprintf("index %s of %s stays local", j.x.Spec.Name, j.c.Name), err
	}
	if e := j.r.DropIndex(ctx, j.c.Name, j.x.Spec.Name); e != nil {
		return "", e
	}
	return fmt.Sprintf("index %s of %s was dropped", j.x.Spec.Name, j.c.Name), nil
}

// uniqueBuild builds a unique or global index in one group.
type uniqueBuild struct {
	r     *Tasks
	g     router.Group
	group placement.GroupID
	c     *placement.Collection
	x     *placement.Index
}

// claimed is a document whose values are to have their entries.
type claimed struct {
	id   string
	at   hlc.Timestamp
	body doc.Raw
	held []unique.Claim
}

// step gives the values of the next documents their entries.
func (b *uniqueBuild) step(ctx context.Context, run *jobs.Run, checkpoint []byte, total uint64) (next []byte, done bool, err error) {
	if len(checkpoint) < 2 || checkpoint[0] != 1 {
		return []byte{1, 0}, false, awaitPrepared(ctx, b.g, b.c.ID) // they may not know the index
	}
	before, n := binary.Uvarint(checkpoint[1:])
	if n <= 0 {
		return nil, false, nil // damaged: the build starts again
	}
	set := unique.SetOf(&placement.Collection{ID: b.c.ID, Name: b.c.Name, Indexes: []placement.Index{*b.x}})
	var batch claimBatch
	whole, err := b.g.ReadWhole(func() (err error) {
		batch, err = b.next(ctx, set, string(checkpoint[1+n:]))
		return err
	})
	if err != nil || !whole { // a partition was about to move, and comes back while this index is built
		run.Wait(api.JobWaiting, buildPoll)
		return checkpoint, false, err
	}
	if mutant.On(mutant.UniqueUnread) {
		batch = claimBatch{}
	}
	why, err := b.claim(ctx, set, batch.docs)
	switch {
	case err != nil:
		return nil, false, err
	case why != "" || !batch.more:
		return nil, true, router.Propose(ctx, b.r.Opts.Placement, b.outcome(why))
	}
	run.Progress(min((total+before+batch.read)/2, total), total)
	return append(binary.AppendUvarint([]byte{1}, before+batch.read), batch.last...), false, nil
}

// outcome returns the command that ends the group's build, which has failed for a reason unless that is empty.
func (b *uniqueBuild) outcome(why string) placement.Command {
	switch {
	case b.x.Converting:
		if why != "" { // the catalog keeps no reason for an index that still works
			b.r.Log.Warn("an index cannot become global", "collection", b.c.Name, "index", b.x.Spec.Name, "reason", why)
		}
		return placement.Command{Converted: &placement.Converted{Collection: b.c.ID, Index: b.x.ID, Group: b.group, GlobalAt: b.x.GlobalAt, Failed: why != ""}}
	case why != "":
		return placement.Command{IndexFailed: &placement.IndexFailed{Collection: b.c.ID, Index: b.x.ID, Reason: why}}
	}
	return placement.Command{IndexBuilt: &placement.IndexBuilt{Collection: b.c.ID, Index: b.x.ID, Group: b.group}}
}

// claimBatch is the documents of one step.
type claimBatch struct {
	docs []claimed // those that have values
	read uint64
	last string
	more bool
}

// next reads the documents after an ID.
func (b *uniqueBuild) next(ctx context.Context, set *unique.Set, after string) (batch claimBatch, err error) {
	s, err := b.g.Snapshot(ctx, 0, fsm.Footprint{Ranges: []fsm.Range{{Collection: b.c.ID, Expected: claimDocuments}}})
	if err != nil {
		return batch, err
	}
	defer s.Close()
	size, values := 0, 0
	err = s.Iterate(0, after, false, func(d api.Document) bool {
		if batch.more = batch.read >= claimDocuments || size >= claimBytes || values >= claimValues; batch.more {
			return false
		}
		batch.read++
		size += len(d.Body)
		batch.last = d.ID
		if held, matters := valuesOf(set, &d); matters {
			batch.docs = append(batch.docs, claimed{d.ID, hlc.Timestamp(d.UpdatedAt), bytes.Clone(d.Body), held})
			size += 64 * len(held)
			values += len(held)
		}
		return true
	})
	return batch, err
}

// valuesOf returns the values of a document, and whether it has any or too many.
func valuesOf(set *unique.Set, d *api.Document) (held []unique.Claim, matters bool) {
	held = set.Values(d.ID, d.Body)
	return held, len(held) > 0 || set.Check(d.ID, d.Body, placement.LatestLevel) != ""
}

var errBusyDocuments = errors.New("others write the documents all the time")

// claim gives the values of documents their entries. why says that the index cannot be.
func (b *uniqueBuild) claim(ctx context.Context, set *unique.Set, docs []claimed) (why string, err error) {
	var p router.Backoff
	for all := docs; len(all) > 0; {
		docs := all[:fitting(all)]
		holder := map[unique.Claim]*claimed{}
		v := b.r.Opts.Placement.View()
		t := b.r.commits.NewTransaction(router.PartitionOf(v, b.c, docs[0].id), v.Epoch, 0)
		var twice *claimed
		var value unique.Claim
		for i := range docs {
			d := &docs[i]
			if no := set.Check(d.id, d.body, v.Level); no != "" {
				return router.ShowID(d.id) + ": " + no, nil
			}
			part := t.Part(router.PartitionOf(v, b.c, d.id))
			part.Reads = append(part.Reads, txn.Read{Collection: b.c.ID, ID: d.id, At: d.at})
			for _, h := range d.held {
				if holder[h] != nil {
					twice, value = d, h
					continue
				}
				holder[h] = d
				t.AddEntry(v, b.c, h, commit.TakeOp(set, &h, d.id))
			}
		}
		other := ""
		if twice != nil {
			other = holder[value].id
		} else {
			a, e := t.Run(ctx)
			switch {
			case e != nil && e.Code != api.CodeTxnConflict:
				return "", e
			case e == nil && a.State == txn.Committed:
				all = all[len(docs):]
				continue
			case e == nil && a.Conflict != nil && a.Conflict.Code == api.CodeDuplicateValue:
				value = unique.Claim{Collection: a.Conflict.Collection, Entry: a.Conflict.ID}
				twice, other = holder[value], a.Conflict.Detail
			}
		}
		if twice != nil && t.Verify(ctx) == nil { // they are as they were read
			return fmt.Sprintf("%s is held by %s and by %s", set.Text(value.Constraint, twice.body), router.ShowID(other), router.ShowID(twice.id)), nil
		}
		if !p.Wait(ctx, b.r.Opts.RetryTimeout) {
			return "", cmp.Or(ctx.Err(), errBusyDocuments) // the step is repeated
		}
		if all, err = b.again(ctx, set, all); err != nil {
			return "", err
		}
	}
	return "", nil
}

// fitting is how many documents go into one transaction with all of their values. Those that were read
// anew may have many more than next saw.
func fitting(docs []claimed) int {
	values := 0
	for i := range docs {
		if values >= claimValues {
			return i
		}
		values += len(docs[i].held)
	}
	return len(docs)
}

// again reads the documents anew: others have written some.
func (b *uniqueBuild) again(ctx context.Context, set *unique.Set, docs []claimed) (now []claimed, err error) {
	v := b.r.Opts.Placement.View()
	var f fsm.Footprint
	for i := range docs {
		f.Documents = append(f.Documents, fsm.ReadKey{Partition: router.PartitionOf(v, b.c, docs[i].id), Epoch: v.Epoch, Collection: b.c.ID, ID: docs[i].id})
	}
	s, err := b.g.Snapshot(ctx, 0, f)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	for _, k := range f.Documents {
		d, err := s.Get(k, 0)
		if scan.IsAbsent(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if held, matters := valuesOf(set, &d); matters {
			now = append(now, claimed{d.ID, hlc.Timestamp(d.UpdatedAt), bytes.Clone(d.Body), held})
		}
	}
	return now, nil
}
