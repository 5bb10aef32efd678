package views

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

type viewCluster struct {
	*routertest.FakeCluster
	t       *testing.T
	engines []*engine.Engine
}

// newViewCluster has a view of the sum of n in items, and returns its job without running it.
func newViewCluster(t *testing.T) (*viewCluster, *viewJob) {
	c := &viewCluster{FakeCluster: routertest.NewFakeCluster(t, 2, 3), t: t}
	for _, id := range c.Ids {
		c.engines = append(c.engines, routertest.Component[*engine.Engine](c.Nodes[id].Router))
	}
	for _, g := range c.Groups {
		g.Locks = new(routertest.FakeLocks)
	}
	for i := range 3 {
		c.Put("n1", "items", fmt.Sprint("d", i), routertest.M{"n": 0})
	}
	view := api.View{On: "items", Pipeline: routertest.Value(t, `[{"$group":{"_id":"all","sum":{"$sum":"$n"}}}]`)}
	if _, e := c.engines[0].NewSession(nil).Alter(t.Context(), &api.AlterRequest{Name: "sums", Action: api.AlterMaterialize, View: view}); e != nil {
		t.Fatal(e)
	}
	return c, viewJobs(c.engines[0], c.Places.View())[0].(*viewJob)
}

func (c *viewCluster) checkSum(want int) {
	c.t.Helper()
	docs, _, err := c.Scan("n2", &api.ScanRequest{Collection: "sums"})
	if err != nil || len(docs) != 1 || docs[0].ID != "all" || doc.Raw(docs[0].Body).String() != fmt.Sprintf(`{"sum":%d}`, want) {
		c.t.Errorf("the view has %v, %v; want the sum %d", docs, err, want)
	}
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
	c.checkSum(5)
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
			reply, e := engine.Do[*api.ViewsReply](ctx, c.engines[1].NewSession(nil), api.KindViews, &api.ViewsRequest{Name: "sums"})
			return e == nil && reply.Views[0].State == api.ViewCurrent
		})
		c.checkSum(n)
		view, _ := c.Places.View().Collection("sums")
		return view.ID
	}
	built := catchUp(1)
	if catchUp(2) != built {
		t.Error("the view was rebuilt in spite of its lease")
	}
	if err := job.lease(source).Place(t.Context(), source.ID, 0, 0); err != nil {
		t.Fatal(err)
	}
	if catchUp(3) == built {
		t.Error("the view was not rebuilt without its history")
	}
}

func TestViewWithoutSourceIsBlocked(t *testing.T) {
	c, _ := newViewCluster(t)
	e := c.engines[0]
	before := Blocked(e, c.Places.View())
	if _, err := e.NewSession(nil).Alter(t.Context(), &api.AlterRequest{Name: "items", Action: api.AlterDrop}); err != nil {
		t.Fatal(err)
	}
	if after := Blocked(e, c.Places.View()); len(before) != 0 || fmt.Sprint(after) != "[sums]" {
		t.Errorf("%v before the drop, and %v after it", before, after)
	}
}

func TestRebuildAboveQuota(t *testing.T) {
	c, _ := newViewCluster(t)
	c.Place(placement.Command{SetSettings: &placement.SetSettings{Request: c.RequestID(), Settings: api.Settings{Quotas: api.UserQuotas{CatalogBytes: 1}}}})
	rebuild := func(view api.View) api.Code {
		req := &api.AlterRequest{Name: "sums", Action: api.AlterRebuildView, View: view, RequestID: c.RequestID()}
		_, e := c.engines[0].NewSession(nil).Alter(placement.WithPayer(t.Context(), "ada"), req)
		return router.CodeOf(router.AsError(e))
	}
	larger := api.View{On: "items", Pipeline: routertest.Value(t, `[{"$group":{"_id":"all","sum":{"$sum":"$n"},"count":{"$sum":1}}}]`)}
	if same, other := rebuild(api.View{}), rebuild(larger); same != api.CodeOK || other != api.CodeQuotaExceeded {
		t.Errorf("with the same definition: %v; with a larger one: %v", same, other)
	}
}

func TestFailedViewReleasesItsLease(t *testing.T) {
	c, job := newViewCluster(t)
	view, source, _ := job.current()
	w, err := job.open(t.Context(), view)
	if err == nil {
		lasting := viewFailure{Since: 1, NotBefore: 1 << 62}
		err = w.commit(t.Context(), viewCheckpoint{Basis: job.basis, Error: "a division by zero", Failure: lasting})
	}
	if err == nil {
		err = job.lease(source).Place(t.Context(), source.ID, uint64(c.engines[0].Opts.Clock.Now()), viewLeaseSeconds)
	}
	if live, _ := c.Leases(); err != nil || live == 0 {
		t.Fatalf("%d leases, %v", live, err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { c.engines[0].Jobs.Run(ctx) })
	routertest.Until(t, "the view is a problem", func() bool { return len(c.engines[0].Jobs.Problems()) > 0 })
	if live, _ := c.Leases(); live != 0 {
		t.Errorf("%d leases are left", live)
	}
}
