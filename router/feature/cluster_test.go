package feature_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/routertest"
)

// jobCluster has the collection "items", whose documents are {n: 0}.
type jobCluster struct {
	*routertest.FakeCluster
	t       *testing.T
	engines []*engine.Engine
}

func newJobCluster(t *testing.T, docs int) *jobCluster {
	c := &jobCluster{FakeCluster: routertest.NewFakeCluster(t, 2, 3), t: t}
	for _, id := range c.Ids {
		e := routertest.Component[*engine.Engine](c.Nodes[id].Router)
		c.engines = append(c.engines, e)
	}
	for _, g := range c.Groups {
		g.Locks = new(routertest.FakeLocks)
	}
	req := api.WriteRequest{Collection: "items"}
	for i := range docs {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: routertest.Body(t, routertest.M{"n": 0})})
	}
	if _, err := c.Write("n1", &req); err != nil {
		t.Fatal(err)
	}
	return c
}

// runJobs runs the jobs of a node until the test ends.
func (c *jobCluster) runJobs(node int) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { c.engines[node].Jobs.Run(ctx) })
	c.t.Cleanup(func() { cancel(); wg.Wait() })
}

// attempt runs one attempt of a job on a node.
func (c *jobCluster) attempt(node int, entry *placement.Job) (err error) {
	runner := c.engines[node].Jobs
	ctx, run := runner.Attach(c.t.Context(), api.JobInfo{Kind: "attempt"})
	defer run.End()
	runner.Each(func(_ string, job jobs.Job) {
		if job.Spec().ID == entry.ID {
			_, _, err = job.Step(ctx, run, nil)
		}
	})
	return err
}

func (c *jobCluster) submit(sub api.JobSubmission) *placement.Job {
	c.t.Helper()
	if _, e := c.engines[0].NewSession(nil).SubmitJob(c.t.Context(), &sub); e != nil {
		c.t.Fatal(e)
	}
	return c.Places.View().Job(sub.ID)
}

func (c *jobCluster) await(id, state string) *api.JobInfo {
	c.t.Helper()
	info, e := c.engines[1].NewSession(nil).AwaitJob(c.t.Context(), id)
	if e != nil || info.State != state {
		c.t.Fatalf("job %s: %+v, %v; want the state %s", id, info, e, state)
	}
	return info
}

// bodies returns the documents of a collection as JSON, by ID.
func (c *jobCluster) bodies(collection string, at uint64) map[string]string {
	c.t.Helper()
	docs, _, err := c.Scan("n2", &api.ScanRequest{Collection: collection, AtTime: at})
	if err != nil {
		c.t.Fatal(err)
	}
	all := map[string]string{}
	for _, d := range docs {
		all[d.ID] = doc.Raw(d.Body).String()
	}
	return all
}

func (c *jobCluster) checkVisitedOnce(except string) {
	c.t.Helper()
	docs, _, err := c.Scan("n2", &api.ScanRequest{Collection: "items"})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, d := range docs {
		field, _ := doc.Field(d.Body, "n")
		if n, _ := field.Int(); (n == 1) == (d.ID == except) {
			c.t.Fatalf("%s was visited %d times", d.ID, n)
		}
	}
}
