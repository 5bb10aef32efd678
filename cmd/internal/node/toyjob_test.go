package node

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/routertest"
)

// toyJob counts for as long as the collection "toy" exists.
type toyJob struct {
	n       *Node
	started *sync.Map // the first count of each node
}

func (j toyJob) list(v *placement.View) []jobs.Job {
	if c, ok := v.Collection("toy"); !ok || c.Dropping() {
		return nil
	}
	return []jobs.Job{j}
}

func (toyJob) Spec() jobs.Spec {
	return jobs.Spec{ID: "toy-1", Collection: "toy", Description: "count", Groups: jobs.Cluster, SaveEvery: time.Nanosecond}
}

func (j toyJob) Step(_ context.Context, run *jobs.Run, checkpoint []byte) ([]byte, bool, error) {
	count, _ := strconv.Atoi(string(checkpoint))
	j.started.LoadOrStore(j.n.ID(), count)
	run.Progress(uint64(count), 0)
	run.Wait(api.JobRunning, 10*time.Millisecond)
	return strconv.AppendInt(nil, int64(count+1), 10), false, nil
}

func (j toyJob) Cancel(ctx context.Context, _ *api.JobInfo) (string, error) {
	if _, e := j.n.engine.NewSession(nil).Alter(ctx, &api.AlterRequest{Action: api.AlterDrop, Name: "toy", RequestID: j.n.engine.NewRequestID()}); e != nil {
		return "", e
	}
	return "dropped", nil
}

// TestToyJob: a kind of job needs one registration to be run once in the cluster, listed, resumed from its
// checkpoint by another node, and canceled.
func TestToyJob(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer func() { _ = d.Shutdown(t.Context()) }()
	db, ctx := dial(t, d), t.Context()
	var started sync.Map
	for _, n := range d.Nodes() {
		n.engine.Jobs.Register("toy", toyJob{n, &started}.list)
	}
	if _, err := db.CreateCollection(ctx, "toy", client.CollectionOptions{}); err != nil {
		t.Fatal(err)
	}
	first := awaitJob(t, db, "toy", func(j client.JobInfo) bool { return j.Done >= 10 && len(j.Tasks) == 1 }).Tasks[0].Node
	started.Clear() // another node may have run the job before an election
	for _, n := range d.Nodes() {
		if n.ID() == first {
			_ = n.Close()
		}
	}
	job := awaitJob(t, db, "toy", func(j client.JobInfo) bool {
		if j.Done == 0 || len(j.Tasks) != 1 || j.Tasks[0].Node == first {
			return false
		}
		_, stepped := started.Load(j.Tasks[0].Node)
		return stepped
	})
	if count, _ := started.Load(job.Tasks[0].Node); count.(int) < 5 {
		t.Errorf("node %s resumed at %d, although %s had counted to 10", job.Tasks[0].Node, count, first)
	}
	routertest.Until(t, "one node to be unreachable", func() bool {
		_, unreachable, _ := db.Jobs(ctx)
		return len(unreachable) == 1
	})
	if effect, err := db.CancelJob(ctx, job.ID); err != nil || effect != "dropped" {
		t.Fatalf("cancel: %q, %v", effect, err)
	}
	routertest.Until(t, "the task ends and its checkpoint is deleted", func() bool {
		list, _, err := db.Jobs(ctx)
		records, err2 := db.Collection(api.SessionRecords).Count(ctx)
		return err == nil && err2 == nil && len(list) == 0 && records == 0
	})
}
