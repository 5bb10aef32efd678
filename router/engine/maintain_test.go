package engine

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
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
	if first != nil || codeOf(second) != api.CodeTxnConflict {
		t.Errorf("two runners committed one batch: %v, %v", first, second)
	}
	c.checkBodies("sums", map[string]string{"all": `{"sum":5}`})
}
