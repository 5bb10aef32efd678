package mongo

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/jobs/tasks"
	"github.com/impossibledb/idb/router/routertest"
)

const (
	seriesOption = `{"timeField":"at","metaField":"m"}`
	someTime     = `"at":{"$date":"2026-01-01T00:00:00Z"}`
)

// sortSeries runs the jobs of time series to their end, and returns how many steps they took.
func sortSeries(t *testing.T, c *routertest.FakeCluster) (steps int) {
	t.Helper()
	var checkpoint []byte
	for ; steps < 100; steps++ {
		c.ReconcileIndexes(t)
		all := routertest.Component[*tasks.Tasks](c.Nodes["n1"].Router).SeriesJobs(c.Places.View())
		if len(all) == 0 {
			return steps
		}
		var err error
		if checkpoint, _, err = all[0].Step(t.Context(), &jobs.Run{}, checkpoint); err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("the job does not end")
	return steps
}

// oldSeries creates d.s as the released version did, and stores one source in two orders.
func oldSeries(t *testing.T, c *routertest.FakeCluster) *talker {
	session := routertest.Component[*engine.Engine](c.Nodes["n1"].Router).NewSession(nil)
	policies := []api.PolicyChange{{Kind: api.PolicyTimeSeries, Body: routertest.Value(t, seriesOption)}}
	if _, e := session.Create(t.Context(), &api.AlterRequest{Name: "d.s", Action: api.AlterCreate, RequestID: c.RequestID()}, policies); e != nil {
		t.Fatal(e)
	}
	k := talkTo(t, c, "n1")
	documents := strings.Repeat(`{`+someTime+`,"m":{"b":1,"a":[{"y":1,"x":2}]}},`, 1200) + `{` + someTime + `,"m":{"a":[{"x":2,"y":1}],"b":1}}`
	k.steps(
		step{`{"insert":"s","documents":[` + documents + `]}`, `"n":1201`},
		step{`{"count":"s","query":{"m":{"b":1,"a":[{"y":1,"x":2}]}}}`, `"n":1200`},
	)
	return k
}

func TestSeriesStaysBelowLevel5(t *testing.T) {
	c := routertest.NewClusterAtLevel(t, 1, 1, placement.Level4)
	oldSeries(t, c)
	if steps := sortSeries(t, c); steps != 0 {
		t.Errorf("a job took %d steps", steps)
	}
}

func TestSeriesSortsItsMetaField(t *testing.T) {
	c := routertest.NewFakeCluster(t, 2, 2)
	k := oldSeries(t, c)
	sortSeries(t, c)
	count := func(filter string) string { return `{"count":"s","query":` + filter + `}` }
	k.steps(
		step{`{"aggregate":"s","pipeline":[{"$group":{"_id":"$m","n":{"$sum":1}}}],"cursor":{}}`, `[{"_id":{"a":[{"x":2,"y":1}],"b":1},"n":1201}]`},
		step{count(`{"m":{"b":1,"a":[{"y":1,"x":2}]}}`), `"n":1201`},
		step{count(`{"m":{"a":[{"x":2,"y":1}],"b":1}}`), `"n":1201`},
		step{count(`{"$or":[{"z":1},{"m.a":{"$in":[5,{"y":1,"x":2}],"$exists":true}}]}`), `"n":1201`},
		step{count(`{"m.a":{"$ne":{"y":1,"x":2}}}`), `"n":0`},
		step{count(`{"m.a":{"$not":{"$eq":{"y":1,"x":2}}}}`), `"n":0`},
		step{`{"listCollections":1}`, `!` + placement.MetaOrderOption},

		step{`{"insert":"s","documents":[{"_id":1,` + someTime + `,"m":{"d":1,"c":1},"v":{"d":1,"c":1}}]}`, `"n":1`},
		step{`{"find":"s","filter":{"_id":1}}`, `"m":{"c":1,"d":1},"v":{"d":1,"c":1}`},
		step{`{"update":"s","updates":[{"q":{"m":{"d":1,"c":1}},"u":{"$set":{"m.a":1}}}]}`, `"nModified":1`},
		step{`{"find":"s","filter":{"_id":1}}`, `"m":{"a":1,"c":1,"d":1}`},
		step{`{"update":"s","updates":[{"q":{"_id":2,"m":{"f":1,"e":1}},"u":{"$set":{` + someTime + `}},"upsert":true}]}`, `"upserted"`},
		step{`{"find":"s","filter":{"_id":2}}`, `"m":{"e":1,"f":1}`},
	)
	for _, selection := range []string{`"q":{"_id":2}`, `"q":{"m.e":1},"multi":true`} {
		update := func(u string) string { return `{"update":"s","updates":[{` + selection + `,"u":` + u + `}]}` }
		k.steps(
			step{update(`{"$addToSet":{"m.tags":{"v":1,"k":1}}}`), `"nModified":1`},
			step{update(`{"$addToSet":{"m.tags":{"v":1,"k":1}}}`), `"nModified":0`},
			step{update(`{"$pullAll":{"m.tags":[{"v":1,"k":1}]}}`), `"nModified":1`},
		)
	}

	c.One("n2", "d.s", api.WriteItem{Op: api.OpPut, ID: "native", Body: routertest.Value(t, `{`+someTime+`,"m":{"h":1,"g":1}}`)})
	k.steps(step{`{"find":"s","filter":{"_id":"native"}}`, `"m":{"g":1,"h":1}`})
	ids, _, _ := c.All(t, &api.FindRequest{Collection: "d.s", Filter: routertest.Value(t, `{"m":{"h":1,"g":1}}`)})
	if len(ids) != 1 {
		t.Errorf("a native find returns %q", ids)
	}
}
