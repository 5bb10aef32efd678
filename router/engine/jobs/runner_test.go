package jobs_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	. "github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
	"github.com/impossibledb/idb/txn/session"
)

func runnerOf(c *FakeCluster, node placement.NodeID) *jobs.Runner {
	return Component[*jobs.Runner](c.Nodes[node].Router)
}

// run runs the jobs of all nodes until stop is called.
func run(t *testing.T, c *FakeCluster) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var runners sync.WaitGroup
	for id := range c.Nodes {
		runners.Go(func() { runnerOf(c, id).Run(ctx) })
	}
	return func() { cancel(); runners.Wait() }
}

func request(c *FakeCluster, cancel string) (reply api.JobsReply, err error) {
	err = c.Serve("n1", api.KindJobs, &api.JobsRequest{Cancel: cancel}, &reply)
	return reply, err
}

// funcJob is a job that cannot be canceled.
type funcJob struct {
	spec jobs.Spec
	step func(context.Context) error
}

func (j funcJob) Spec() jobs.Spec { return j.spec }
func (j funcJob) Step(ctx context.Context, _ *jobs.Run, _ []byte) ([]byte, bool, error) {
	return nil, false, j.step(ctx)
}
func (funcJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", errors.ErrUnsupported
}

func TestIdleRunnerDoesNotWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 2)
		var listed atomic.Int32
		runnerOf(c, "n1").Register("none", func(*placement.View) []jobs.Job { listed.Add(1); return nil })
		defer run(t, c)()
		time.Sleep(time.Second)
		before := listed.Load()
		if time.Sleep(time.Minute); before == 0 || listed.Load() != before {
			t.Errorf("jobs were listed %d times at the start, and %d times in an idle minute", before, listed.Load()-before)
		}
	})
}

// TestTasksFollowLeaders: a group runs one task of a queue at a time, at its leader. A failing step is
// retried less and less often, and the list shows its error.
func TestTasksFollowLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, 1)
		var failures atomic.Int32
		stall := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		group := []placement.GroupID{1}
		for id := range c.Nodes {
			runnerOf(c, id).Register("test", func(*placement.View) []jobs.Job {
				return []jobs.Job{
					funcJob{jobs.Spec{ID: "first", Queue: "q", Groups: group}, stall},
					funcJob{jobs.Spec{ID: "second", Queue: "q", Groups: group}, stall},
					funcJob{jobs.Spec{ID: "broken", Groups: group}, func(context.Context) error { failures.Add(1); return errors.New("no disk") }},
				}
			})
		}
		defer run(t, c)()
		for _, leader := range []placement.NodeID{"n2", "n1"} {
			c.Groups[1].SetLeader(leader)
			for id := range c.Nodes {
				runnerOf(c, id).Wake()
			}
			time.Sleep(10 * time.Second)
			synctest.Wait()
			reply, err := request(c, "")
			var got strings.Builder
			for _, j := range reply.Jobs {
				fmt.Fprint(&got, j.ID, " ", j.State)
				for _, task := range j.Tasks {
					fmt.Fprint(&got, " ", task.Node, task.Error)
				}
				got.WriteString("; ")
			}
			if want := fmt.Sprintf("first running %s; second waiting; broken retrying %[1]sno disk; ", leader); got.String() != want || err != nil {
				t.Errorf("got %q, want %q (%v)", &got, want, err)
			}
			if n := failures.Swap(0); n < 10 || n > 20 {
				t.Errorf("%d attempts in 10 seconds", n)
			}
		}
	})
}

// TestUniqueBuildResumes: the next leader goes on after the stored checkpoint, and the index is complete.
func TestUniqueBuildResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, 2)
		const docs = 3000
		fill(t, c, docs)
		c.Groups[1].SetLeader("n1")
		c.Groups[2].SetLeader("n2")
		c.CreateIndex(t, "items", api.IndexSpec{Fields: By("n").Fields, Unique: true})
		for _, n := range c.Nodes {
			// A call that times out can leave a transaction to the leaders' recovery, which this cluster lacks.
			n.Router.Opts.AttemptTimeout = 2 * time.Second
		}
		c.Mu.Lock()
		c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
			if kind == api.KindGroupTxn {
				time.Sleep(time.Second) // the build outlasts the time between checkpoints
			}
			return nil
		}
		c.Mu.Unlock()
		stop := run(t, c)
		for stored := 0; stored < 2; time.Sleep(100 * time.Millisecond) {
			records, _, _ := c.Scan("n1", &api.ScanRequest{Collection: api.SessionRecords})
			stored = len(records)
			if reply, _ := request(c, ""); len(reply.Jobs) == 0 {
				t.Fatal("the build has ended without storing its checkpoints")
			}
		}
		stop()
		c.Groups[1].SetLeader("n2")
		c.Groups[2].SetLeader("n1")
		defer run(t, c)()
		for resumed := time.Now(); ; {
			reply, err := request(c, "")
			if err != nil {
				t.Fatal(err)
			}
			if len(reply.Jobs) == 0 {
				break
			}
			if time.Since(resumed) > 10*time.Minute {
				t.Fatalf("the build does not end: %+v", reply.Jobs[0])
			}
			for _, task := range reply.Jobs[0].Tasks { // the local index counts half
				if task.Done != 0 && task.Done <= (task.Total+200)/2 {
					t.Fatalf("the build has started again: %+v", task)
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
		items, _ := c.Places.View().Collection("items")
		if n := c.Held(t, "items", &items.Indexes[0]); n != docs || !items.Indexes[0].Usable() {
			t.Errorf("%d entries for %d documents: %+v", n, docs, items.Indexes[0])
		}
	})
}

func fill(t *testing.T, c *FakeCluster, docs int) {
	req := &api.WriteRequest{Collection: "items"}
	for i := range docs {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Value(t, fmt.Sprintf(`{"n":%d}`, i))})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
}

// TestCancel: canceling has the effect that the manual states for each kind.
func TestCancel(t *testing.T) {
	c := newCluster(t, 2, 2)
	fill(t, c, 100)
	only := func(t *testing.T) string {
		reply, err := request(c, "")
		if err != nil || len(reply.Jobs) != 1 {
			t.Fatalf("%+v, %v", reply, err)
		}
		return reply.Jobs[0].ID
	}
	t.Run("an unfinished index is dropped", func(t *testing.T) {
		c.CreateIndex(t, "items", api.IndexSpec{Fields: By("n").Fields, Unique: true})
		_, err := request(c, only(t))
		if items, _ := c.Places.View().Collection("items"); err != nil || len(items.Indexes) != 0 {
			t.Errorf("%+v, %v", items.Indexes, err)
		}
		c.ReconcileIndexes(t)
	})
	t.Run("a batched write reports exactly what it wrote", func(t *testing.T) {
		c.Groups[1].SetLeader("n1")
		c.Groups[2].SetLeader("n1")
		commits := 0
		c.Mu.Lock()
		c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
			if kind == api.KindGroupTxn || kind == api.KindCommit {
				c.Mu.Lock()
				commits++
				third := commits == 3
				c.Mu.Unlock()
				if third { // in the middle of a commit
					_, err := request(c, only(t))
					return err
				}
			}
			return nil
		}
		c.Mu.Unlock()
		w := &session.FilterWrite{Batched: true, Query: api.FindRequest{Collection: "items", Filter: Value(t, `{}`), Update: Value(t, `{"$set":{"seen":true}}`), MaxDocs: 10}}
		done, err := Component[*engine.Engine](c.Nodes["n2"].Router).NewSession(nil).WriteWhere(t.Context(), w)
		_, written, _ := c.All(t, &api.FindRequest{Collection: "items", Want: api.WantCount, Filter: Value(t, `{"seen":true}`)})
		if CodeOf(err) != api.CodeQueryEnded || written == 0 || written == 100 || done.Modified != written ||
			!strings.Contains(err.Error(), fmt.Sprintf("partly done: %d documents", written)) {
			t.Errorf("%d documents were written; the result has %d, %v", written, done.Modified, err)
		}
	})
	t.Run("a move is aborted unless it is committed", func(t *testing.T) {
		from := c.Places.View().Owner(0)
		start := func() {
			c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: 0, To: 3 - from}}}})
		}
		start()
		if _, err := request(c, "move-0"); err != nil {
			t.Fatal(err)
		}
		stop := run(t, c)
		Until(t, "the move is settled", func() bool { return len(c.Places.View().Moves) == 0 })
		if stop(); c.Places.View().Owner(0) != from {
			t.Error("the partition has moved")
		}
		start()
		c.Place(placement.Command{EndMove: &placement.EndMove{Number: c.Places.View().MoveOf(0).Number, Commit: true}})
		if _, err := request(c, "move-0"); CodeOf(err) != api.CodeBadRequest {
			t.Errorf("a committed move: %v", err)
		}
	})
}

func newCluster(t *testing.T, nodes, shards int) *FakeCluster {
	c := NewFakeCluster(t, nodes, shards)
	for _, n := range c.Nodes {
		t.Cleanup(n.Router.Close)
	}
	return c
}

func TestPanicFailsOnlyTheStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		var steps atomic.Int32
		step := func(context.Context) error {
			steps.Add(1)
			panic("too many columns")
		}
		runnerOf(c, "n1").Register("test", func(*placement.View) []jobs.Job {
			return []jobs.Job{funcJob{jobs.Spec{ID: "broken", Groups: []placement.GroupID{1}}, step}}
		})
		defer run(t, c)()
		time.Sleep(90 * time.Second)
		reply, err := request(c, "")
		if err != nil || len(reply.Jobs) != 1 || reply.Jobs[0].State != api.JobRetrying {
			t.Fatalf("%+v (%v)", reply, err)
		}
		if got := reply.Jobs[0].Tasks[0].Error; !strings.Contains(got, "too many columns") || steps.Load() != 2 {
			t.Errorf("after %d steps: %q", steps.Load(), got)
		}
	})
}

func TestFailingJobIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		var failing, following atomic.Bool
		step := func(ctx context.Context) error {
			time.Sleep(time.Second)
			if following.Load() {
				<-ctx.Done()
			}
			if failing.Load() {
				return errors.New("a secret")
			}
			return nil
		}
		runner := runnerOf(c, "n1")
		runner.Register("test", func(*placement.View) []jobs.Job {
			return []jobs.Job{funcJob{jobs.Spec{ID: "test-1", Groups: []placement.GroupID{1}}, step}}
		})
		defer run(t, c)()
		for _, phase := range []struct {
			fails, follows bool
			lasts          time.Duration
			want           string
		}{
			{fails: true, lasts: 20 * time.Second},
			{fails: true, lasts: 20 * time.Second, want: "job test-1 has been failing for"},
			{lasts: 5 * time.Second},
			{fails: true, lasts: time.Hour, want: "job test-1 has been failing for"},
			{follows: true, lasts: 3 * time.Minute},
		} {
			failing.Store(phase.fails)
			following.Store(phase.follows)
			time.Sleep(phase.lasts)
			got := strings.Join(runner.Problems(), "; ")
			if !strings.HasPrefix(got, phase.want) || (got == "") != (phase.want == "") || strings.Contains(got, "secret") {
				t.Errorf("%+v: %q", phase, got)
			}
		}
	})
}

func TestJobStopsIfItAlwaysFails(t *testing.T) {
	for name, fail := range map[string]func() error{
		"panic":     func() error { panic("a defect") },
		"rejection": func() error { return api.Refuse(api.CodeNotAllowed, "permission denied") },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 1)
			var steps atomic.Int32
			var fixed atomic.Bool
			step := func(ctx context.Context) error {
				steps.Add(1)
				if !fixed.Load() {
					return fail()
				}
				time.Sleep(time.Second)
				return nil
			}
			runner := runnerOf(c, "n1")
			runner.Register("test", func(*placement.View) []jobs.Job {
				return []jobs.Job{funcJob{jobs.Spec{ID: "broken", Groups: []placement.GroupID{1}}, step}}
			})
			defer run(t, c)()
			time.Sleep(10 * time.Minute)
			steps.Store(0)
			time.Sleep(30 * time.Minute)
			if problems := runner.Problems(); steps.Load() != 0 || !slices.Equal(problems, []string{"job broken has stopped with an error"}) {
				t.Errorf("%s: %d more steps; %q", name, steps.Load(), problems)
			}
			fixed.Store(true)
			c.Put("n1", "new", "a", M{}) // changes the catalog
			time.Sleep(2 * time.Minute)
			if problems := runner.Problems(); steps.Load() == 0 || len(problems) > 0 {
				t.Errorf("%s, after a remedy: %d steps; %q", name, steps.Load(), problems)
			}
		})
	}
}

// partJob retries within its step.
type partJob struct{ funcJob }

func (partJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	run.Failed("the destination")
	<-ctx.Done()
	return nil, false, ctx.Err()
}

func TestFailingPartIsListedAsRetrying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		runnerOf(c, "n1").Register("test", func(*placement.View) []jobs.Job {
			return []jobs.Job{partJob{funcJob{spec: jobs.Spec{ID: "sink", Groups: []placement.GroupID{1}}}}}
		})
		defer run(t, c)()
		time.Sleep(time.Second)
		if reply, err := request(c, ""); err != nil || len(reply.Jobs) != 1 || reply.Jobs[0].State != api.JobRetrying {
			t.Errorf("%+v (%v)", reply, err)
		}
	})
}
