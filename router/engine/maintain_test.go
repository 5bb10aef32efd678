package engine

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// newViewCluster has a view of the sum of n in items, and returns its job without running it.
func newViewCluster(t *testing.T) (*jobCluster, *viewJob) {
	c := newJobCluster(t, 3)
	view := api.View{On: "items", Pipeline: routertest.Value(t, `[{"$group":{"_id":"all","sum":{"$sum":"$n"}}}]`)}
	if _, e := c.engines[0].NewSession(nil).Alter(t.Context(), &api.AlterRequest{Name: "sums", Action: api.AlterMaterialize, View: view}); e != nil {
		t.Fatal(e)
	}
	return c, c.engines[0].viewJobs(c.Places.View())[0].(*viewJob)
}

func TestReplacedViewRunnerCommitsNothing(t *testing.T) {
	c, job := newViewCluster(t)
	view, _ := c.Places.View().Collection("sums")
	var writers []*viewWriter
	for range 2 {
		w, err := job.open(t.Context(), view)
		if err == nil {
			err = w.add(t.Context(), nil, &api.Document{ID: "d", Body: routertest.Body(t, routertest.M{"n": 5})}, viewCheckpoint{})
		}
		if err != nil {
			t.Fatal(err)
		}
		writers = append(writers, w)
	}
	first, second := writers[0].commit(t.Context(), viewCheckpoint{Time: 1}), writers[1].commit(t.Context(), viewCheckpoint{Time: 1})
	if first != nil || router.CodeOf(second) != api.CodeTxnConflict {
		t.Errorf("two runners committed one batch: %v, %v", first, second)
	}
	c.checkBodies("sums", map[string]string{"all": `{"sum":5}`})
}

// A view holds its source's history while its job is away, and is rebuilt if that lease is lost.
func TestViewHistory(t *testing.T) {
	c, job := newViewCluster(t)
	source, _ := c.Places.View().Collection("items")
	// catchUp changes the source while the job is stopped, runs the job, and returns the view's number.
	catchUp := func(n int) placement.CollectionID {
		c.Put("n1", "items", "d0", routertest.M{"n": -1})
		c.Put("n1", "items", "d0", routertest.M{"n": n})
		c.Forget(source.ID)
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { c.engines[0].Jobs.Run(ctx) })
		defer wg.Wait()
		defer stop()
		routertest.Until(t, "the view is current", func() bool {
			c.ReconcileIndexes(t)
			reply, e := c.engines[1].NewSession(nil).Views(ctx, &api.ViewsRequest{Name: "sums"})
			return e == nil && reply.Views[0].State == api.ViewCurrent
		})
		c.checkBodies("sums", map[string]string{"all": fmt.Sprintf(`{"sum":%d}`, n)})
		view, _ := c.Places.View().Collection("sums")
		return view.ID
	}
	built := catchUp(1)
	if catchUp(2) != built {
		t.Error("the view was rebuilt in spite of its lease")
	}
	lease, err := job.keepHistory(t.Context(), source, hlc.Timestamp(c.now()))
	if err != nil {
		t.Fatal(err)
	}
	lease.Release()
	if catchUp(3) == built {
		t.Error("the view was not rebuilt without its history")
	}
}
