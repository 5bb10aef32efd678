// Package link connects routertest to the engine. Tests import it for its side effect.
package link

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/feature"
	"github.com/impossibledb/idb/router/protocol/native"
	"github.com/impossibledb/idb/router/routertest"
)

func init() {
	routertest.NewFakeNode = func(o router.Options) *routertest.FakeNode {
		e := engine.New(engine.Options{Router: o, Features: feature.All(feature.Options{}), Jobs: jobs.Options{LeadsCluster: func() bool { return true }}})
		server := native.NewServer(e)
		return &routertest.FakeNode{
			Router: e.Router, Serve: server.Serve, Close: e.Close, BuildUnique: func(ctx context.Context, v *placement.View) { buildIndexes(ctx, e, v) },
			Coordinators: func() int { return e.Commits.TxnStats().Running },
			Components:   []any{e, e.Auth, e.Commits, e.Reads, e.Writes, e.Feeds, e.Jobs, e.Tasks, e.Admin, server},
		}
	}
}

// buildIndexes steps the index builds of the groups that a node leads, until each is done or has to wait.
func buildIndexes(ctx context.Context, e *engine.Engine, v *placement.View) {
	for _, job := range e.Tasks.IndexJobs(v) {
		for _, id := range job.Spec().Groups {
			if _, notLeader := e.LocalLeader(id); notLeader != nil {
				continue
			}
			for checkpoint := []byte(nil); ; {
				next, done, err := job.Step(ctx, &jobs.Run{Group: id}, checkpoint)
				if done || err != nil || bytes.Equal(next, checkpoint) {
					break
				}
				checkpoint = next
			}
		}
	}
}
