package commit

import (
	"context"
	"time"

	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
)

// A consistent snapshot fails if a partition changes its group meanwhile. The moves of several nodes can follow each
// other so closely that none succeeds. Every leader notices a failed snapshot, because it takes part in it. All
// nodes then leave the same part of each period free of handovers. Their clocks matter only for progress.
const (
	quietPeriod = 3 * time.Second
	quietTime   = time.Second
)

// serveSnapshotStep is snapshotLocal that notes failures.
func (r *Committer) serveSnapshotStep(ctx context.Context, g router.Group, q *snapshotRequest) (*snapshotResponse, error) {
	a, err := snapshotLocal(ctx, g, q)
	if q.step == txn.ReleaseFence || q.step != clockStep && err != nil {
		r.snapshotFailed.Store(new(time.Now()))
	}
	return a, err
}

// SnapshotsNeedQuiet reports whether this node should postpone the handover of a partition.
func (r *Committer) SnapshotsNeedQuiet() bool {
	failed := r.snapshotFailed.Load()
	if failed == nil || time.Since(*failed) > quietTime {
		return false
	}
	return time.Duration(r.Opts.Clock.Now().Time().UnixNano())%quietPeriod < quietTime
}
