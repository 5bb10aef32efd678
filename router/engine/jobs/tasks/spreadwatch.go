package tasks

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// spreadWatch finds the values of global indexes that need more buckets. A bucket is too large if it has more
// entries than router.Options.BucketEntries, and than a quarter of the collection's documents in its group.
//
// The counters show which partitions may have such a bucket. The checkpoint is a scannedSizes, so that a partition
// with only small buckets is scanned again when it has grown by a quarter.
type spreadWatch struct {
	r *Tasks
	v *placement.View
}

// scannedSizes has the entries that partitions had at their last scan, by index and partition.
type scannedSizes map[string]uint64

// spreadEvery is how often a leader reads the counters. Each index adds spreadEach, which bounds the idle cost.
const (
	spreadEvery = 2 * time.Second
	spreadEach  = 10 * time.Millisecond
)

func (j spreadWatch) Spec() jobs.Spec {
	return jobs.Spec{ID: spreadKind, Description: "find large values in global indexes", Groups: router.GroupIDs(j.v)}
}

func (spreadWatch) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "the job runs as long as a global index exists")
}

func (j spreadWatch) Step(ctx context.Context, run *jobs.Run, checkpoint []byte) (next []byte, _ bool, err error) {
	scanned := scannedSizes{}
	_ = json.Unmarshal(checkpoint, &scanned) // the first one is empty
	wait := spreadEvery
	for c := range j.v.Collections.WithBuckets() {
		for i := range c.Indexes {
			if !c.Indexes[i].CanSpread() {
				continue
			}
			wait += spreadEach
			if err := j.examine(ctx, run.Group, c, &c.Indexes[i], scanned); err != nil {
				return nil, false, err
			}
		}
	}
	run.Wait(api.JobIdle, time.Until(time.Now().Add(wait).Truncate(spreadEvery))) // all tasks of a node wake together
	next, err = json.Marshal(scanned)
	return next, false, err
}

// examine begins the spread of one value, if the group has a bucket of the index that is too large.
func (j spreadWatch) examine(ctx context.Context, id placement.GroupID, c *placement.Collection, x *placement.Index, scanned scannedSizes) error {
	g, machine, err := j.r.replica(id)
	if err != nil {
		return err
	}
	documents, _, err := machine.Count(c.ID)
	if err != nil {
		return err
	}
	most := max(j.r.Opts.BucketEntries, documents/4)
	sizes := machine.PartitionsAbove(unique.IndexEntries(x.ID), most)
	for _, p := range slices.Sorted(maps.Keys(sizes)) {
		key := fmt.Sprint(x.ID, "/", x.GlobalAt, "/", p)
		if last := scanned[key]; sizes[p] <= last+last/4 {
			scanned[key] = min(last, sizes[p])
			continue
		}
		value, err := j.findLarge(ctx, g, x, p, most)
		if err != nil {
			return err
		}
		if value != nil {
			return j.r.advanceSpread(ctx, c, x, *value)
		}
		scanned[key] = sizes[p]
	}
	return nil
}

// findLarge returns a value that has more than most entries in one bucket of a partition, and can have more buckets.
func (j spreadWatch) findLarge(
	ctx context.Context, g router.Group, x *placement.Index, p placement.PartitionID, most uint64,
) (large *placement.SpreadValue, err error) {
	entries := fsm.Range{Collection: unique.IndexEntries(x.ID), Partitions: []placement.PartitionID{p}, Epoch: j.v.Epoch}
	s, err := g.Snapshot(ctx, 0, fsm.Footprint{Ranges: []fsm.Range{entries}})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	current, size := "", uint64(0)
	err = s.Iterate(0, "", false, func(d api.Document) bool {
		bucket, _, _ := strings.Cut(d.ID, unique.Separator)
		if bucket != current {
			current, size = bucket, 0
		}
		size++
		if size != most+1 {
			return ctx.Err() == nil
		}
		if value := x.SpreadOf(unique.ValueOf(d.ID)); int(value.Buckets) < min(len(j.v.Groups), placement.MaxBuckets) {
			large = &value
		}
		return large == nil
	})
	return large, err
}
