// Package tasks has the jobs of shard group leaders: partition moves, TTL deletes, index builds, checks of
// references and the sorting of time series. Package jobs runs them.
package tasks

import (
	"context"
	"iter"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/mutate"
)

// Options are what the jobs need from higher layers.
type Options struct {
	TimeOfDay TimeOfDay // nil: documents never expire
	DropIndex func(ctx context.Context, collection, name string) *api.Error
	SetPolicy func(ctx context.Context, collection string, change api.PolicyChange) *api.Error
}

// Tasks is the state that the jobs of a node share.
type Tasks struct {
	*router.Router
	Options
	commits  *commit.Committer
	writes   *mutate.Writer
	throttle *jobs.Throttle

	turns   chan struct{} // turn.node
	carried sync.Map      // the numbers of the moves that this node is copying

	moveCall  *router.LeaderCall[*moveRequest, moveResponse]
	drainCall *router.LeaderCall[*drainRequest, struct{}]
}

// New registers the jobs and their peer requests.
func New(r *router.Router, runner *jobs.Runner, commits *commit.Committer, writes *mutate.Writer, o Options) *Tasks {
	t := &Tasks{Router: r, Options: o, commits: commits, writes: writes, throttle: runner.Throttle, turns: make(chan struct{}, 1)}
	t.moveCall = router.NewLeaderCall(r, api.KindGroupMove, t.serveMove)
	t.drainCall = router.NewLeaderCall(r, api.KindGroupDrain, serveDrain)
	runner.Register("reference", t.ReferenceJobs)
	runner.Register("timeseries", t.SeriesJobs)
	runner.Register("index", t.IndexJobs)
	runner.Register(spreadKind, t.spreadJobs)
	runner.Register("move", t.moveJobs)
	if o.TimeOfDay != nil {
		runner.Register("ttl", t.ttlJobs)
	}
	return t
}

// indexJobs lists a job for each index in service that wanted selects.
func indexJobs(of iter.Seq[*placement.Collection], wanted func(*placement.Index) bool, job func(*placement.Collection, *placement.Index) jobs.Job) (all []jobs.Job) {
	for c := range of {
		for j := range c.Indexes {
			if x := &c.Indexes[j]; wanted(x) && !x.Dropped && x.Failed == "" && !c.Dropping() {
				all = append(all, job(c, x))
			}
		}
	}
	return all
}
