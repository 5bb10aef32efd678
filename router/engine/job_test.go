package engine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// jobCluster has the collection "items", whose documents are {n: 0}, and the job "count", which
// increments n in each.
type jobCluster struct {
	*routertest.FakeCluster
	t       *testing.T
	engines []*Engine
	kind    JobKind
	// before runs at the start of each batch, and its error is the batch's. It is set before a job runs.
	before   func(*Batch) error
	rejected func(context.Context, *Batch, *api.Error) error
	// independent is Visit.Independent.
	independent bool
}

func newJobCluster(t *testing.T, docs int) *jobCluster {
	return jobClusterOn(t, routertest.NewFakeCluster(t, 2, 3), docs)
}

func jobClusterOn(t *testing.T, cluster *routertest.FakeCluster, docs int) *jobCluster {
	c := &jobCluster{FakeCluster: cluster, t: t, before: func(*Batch) error { return nil }}
	c.kind = JobKind{
		Name: "count",
		Check: func(_ context.Context, s *Session, _ doc.Raw) (string, string, error) {
			return "items", "count", s.Require(api.RightWrite, "items")
		},
		Run: func(ctx context.Context, j *Job) error {
			return j.Visit(ctx, Visit{Collection: "items", Filter: j.Args, Batch: c.increment, Rejected: c.rejected, Independent: c.independent})
		},
	}
	for _, id := range c.Ids {
		e := routertest.Component[*Engine](c.Nodes[id].Router)
		if err := e.addJob(c.kind); err != nil {
			t.Fatal(err)
		}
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

func (c *jobCluster) increment(ctx context.Context, b *Batch) error {
	if err := c.before(b); err != nil {
		return err
	}
	for _, d := range b.Docs {
		if _, err := b.Tx.Write(ctx, "items", api.WriteItem{Op: api.OpUpdate, ID: d.ID, Body: routertest.Value(c.t, `{"$inc":{"n":1}}`)}); err != nil {
			return err
		}
	}
	b.Add("changed", uint64(len(b.Docs)))
	return nil
}

// runJobs runs the jobs of a node until the test ends.
func (c *jobCluster) runJobs(node int) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { c.engines[node].Jobs.Run(ctx) })
	c.t.Cleanup(func() { cancel(); wg.Wait() })
}

// attempt runs one attempt of a job on a node.
func (c *jobCluster) attempt(node int, entry *placement.Job) error {
	e := c.engines[node]
	ctx, run := e.Jobs.Attach(c.t.Context(), api.JobInfo{Kind: "attempt"})
	defer run.End()
	_, _, err := submittedJob{e, e.jobKinds[entry.Kind], entry}.Step(ctx, run, nil)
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

var countAll = api.JobSubmission{ID: "j", Kind: "count", Args: doc.EmptyMap()}

func TestStaleRunnerCommitsNothing(t *testing.T) {
	const docs = 6 * VisitDocs
	for takeover := 1; takeover <= 6; takeover++ { // with the checkpoint at home, about to move, and away
		c := jobClusterOn(t, routertest.NewSizedCluster(t, 2, 2, 1, 2), docs)
		entry, batches := c.submit(countAll), 0
		c.before = func(*Batch) error {
			if batches++; batches == takeover { // another node takes over, and finishes
				for c.attempt(1, entry) != nil {
				}
			}
			return nil
		}
		for c.attempt(0, entry) != nil {
		}
		c.checkVisitedOnce("")
		if info := c.await("j", api.JobSucceeded); info.Value("changed") != docs || info.Done != docs {
			t.Errorf("result: %+v", info)
		}
		if records := c.bodies(api.SessionRecords, 0); len(records) != 0 {
			t.Errorf("records are left: %v", records)
		}
	}
}

func TestBatchesCommitInOneGroup(t *testing.T) {
	const partitions = 3
	c := jobClusterOn(t, routertest.NewSizedCluster(t, 2, partitions, 1, partitions), 16*VisitDocs)
	var batches []*Batch
	c.before = func(b *Batch) error {
		batches = append(batches, b)
		return nil
	}
	if err := c.attempt(0, c.submit(countAll)); err != nil {
		t.Fatal(err)
	}
	c.checkVisitedOnce("")
	distributed := slices.DeleteFunc(batches, func(b *Batch) bool { return b.Tx.Result().Cost.Groups == 1 })
	if len(distributed) > partitions+1 { // at each end of a partition
		t.Errorf("%d batches needed two-phase commit", len(distributed))
	}
}

func TestCheckpointStaysForOlderNodes(t *testing.T) {
	c := jobClusterOn(t, routertest.NewClusterAtLevel(t, 2, 3, placement.Level4), 4*VisitDocs)
	c.before = func(*Batch) error {
		if records := c.bodies(api.SessionRecords, 0); len(records) != 1 || !strings.Contains(fmt.Sprint(records), `"format":1`) {
			t.Errorf("records: %v", records)
		}
		return nil
	}
	if err := c.attempt(0, c.submit(countAll)); err != nil {
		t.Fatal(err)
	}
}

func TestJobUnderForegroundWrites(t *testing.T) {
	c := newJobCluster(t, 300)
	var conflicts atomic.Int32
	c.before = func(b *Batch) error {
		if d := b.Docs[0]; conflicts.Add(1) <= 9 { // until the batch has one document
			c.One("n2", "items", api.WriteItem{Op: api.OpUpdate, ID: d.ID, Body: routertest.Value(t, `{"$inc":{"other":1}}`)})
		} else if conflicts.Load()%5 == 0 {
			return api.Refuse(api.CodeUnavailable, "the attempt ends")
		}
		return nil
	}
	c.runJobs(0)
	c.submit(countAll)
	if info := c.await("j", api.JobSucceeded); info.Value("changed") != 300 {
		t.Errorf("result: %+v", info)
	}
	c.checkVisitedOnce("")
	if all := fmt.Sprint(c.bodies("items", 0)); !strings.Contains(all, `"other":9`) {
		t.Error("foreground writes were lost")
	}
}

func TestIndependentBatchesShareATimestamp(t *testing.T) {
	const docs = 8 * VisitDocs
	c := newJobCluster(t, docs)
	c.independent = true
	var times []hlc.Timestamp
	c.before = func(b *Batch) error {
		if times = append(times, b.Tx.Timestamp()); len(times) != 2 {
			return nil
		}
		for i := range docs { // the third batch has the timestamp of the second, and reads outdated versions
			if id := fmt.Sprint("d", i); !slices.ContainsFunc(b.Docs, func(d api.Document) bool { return d.ID == id }) {
				c.One("n2", "items", api.WriteItem{Op: api.OpUpdate, ID: id, Body: routertest.Value(t, `{"$inc":{"other":1}}`)})
			}
		}
		return nil
	}
	if err := c.attempt(0, c.submit(countAll)); err != nil {
		t.Fatal(err)
	}
	c.checkVisitedOnce("")
	if n := strings.Count(fmt.Sprint(c.bodies("items", 0)), `"other":1`); n != docs-VisitDocs {
		t.Errorf("%d documents have the foreground's write", n)
	}
	if distinct := len(slices.Compact(slices.Clone(times))); distinct == len(times) {
		t.Errorf("%d batches have as many timestamps", distinct)
	}
}

func TestJobFailsAndResumes(t *testing.T) {
	c := newJobCluster(t, 300)
	c.Put("n1", "items", "d7", routertest.M{"n": "text"})
	c.runJobs(0)
	c.submit(countAll)
	if info := c.await("j", api.JobFailed); info.Code != api.CodeUpdateFailed || !strings.Contains(info.Error, "items/d7") {
		t.Fatalf("result: %+v", info)
	}
	c.submit(countAll)
	c.await("j", api.JobFailed)
	c.Put("n1", "items", "d7", routertest.M{"n": 0})
	c.submit(api.JobSubmission{ID: "j", Resume: true})
	if info := c.await("j", api.JobSucceeded); info.Value("changed") != 300 {
		t.Errorf("result: %+v", info)
	}
	c.checkVisitedOnce("")
}

func TestJobSkipsRejectedDocument(t *testing.T) {
	c := newJobCluster(t, 100)
	c.rejected = func(_ context.Context, b *Batch, cause *api.Error) error {
		b.Skip(b.Docs[0].ID, cause.Message)
		return nil
	}
	c.Put("n1", "items", "d7", routertest.M{"n": "text"})
	c.runJobs(0)
	c.submit(countAll)
	if info := c.await("j", api.JobSucceeded); info.Value("changed") != 99 || len(info.Skipped) != 1 || info.Skipped[0].ID != "d7" {
		t.Errorf("result: %+v", info)
	}
	c.checkVisitedOnce("d7")
}

func TestCancelSubmittedJob(t *testing.T) {
	c := newJobCluster(t, 600)
	entry, batches := c.submit(countAll), 0
	c.before = func(*Batch) error {
		if batches++; batches == 2 {
			if _, e := c.engines[1].jobs(t.Context(), nil, &api.JobsRequest{Cancel: "j"}); e != nil {
				t.Error(e)
			}
			for c.attempt(1, entry) != nil {
			}
		}
		return nil
	}
	for c.attempt(0, entry) != nil {
	}
	info := c.await("j", api.JobCanceled)
	if changed := strings.Count(fmt.Sprint(c.bodies("items", 0)), `"n":1`); changed == 0 || changed == 600 || info.Value("changed") != uint64(changed) {
		t.Errorf("%d documents were changed; result: %+v", changed, info)
	}
}

func TestSubmissionIsChecked(t *testing.T) {
	c := newJobCluster(t, 1)
	c.submit(countAll)
	for _, tc := range []struct {
		sub  api.JobSubmission
		want api.Code
	}{
		{api.JobSubmission{ID: "j", Kind: "count", Args: routertest.Value(t, `{"n":1}`)}, api.CodeJobExists},
		{api.JobSubmission{ID: "k", Resume: true}, api.CodeJobNotFound},
		{api.JobSubmission{ID: "k", Kind: "other", Args: doc.EmptyMap()}, api.CodeUnsupported},
		{api.JobSubmission{ID: "k", Kind: "count", Args: []byte{0xc1}}, api.CodeBadRequest},
		{api.JobSubmission{ID: "a b", Kind: "count", Args: doc.EmptyMap()}, api.CodeBadRequest},
		{api.JobSubmission{ID: "index-1", Kind: "count", Args: doc.EmptyMap()}, api.CodeBadRequest},
	} {
		if _, e := c.engines[0].NewSession(nil).SubmitJob(t.Context(), &tc.sub); e == nil || e.Code != tc.want {
			t.Errorf("%+v: %v, want code %d", tc.sub, e, tc.want)
		}
	}
	old := routertest.Component[*Engine](routertest.NewClusterAtLevel(t, 1, 1, placement.Level3).Nodes["n1"].Router)
	if _, e := old.NewSession(nil).SubmitJob(t.Context(), &countAll); e == nil || !strings.Contains(e.Message, "finalize") {
		t.Errorf("below level 4: %v", e)
	}
}
