package mongo

import (
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// A find by ID that selects fields runs no query, and responds as one.
func TestProjectedGet(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	var reads atomic.Int64
	for _, g := range c.Groups {
		g.Looks = func(bool) { reads.Add(1) }
	}
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
	k := dial(t, addr)
	body := `"a":1,"_version":7,"l":[{"p":1,"q":2},3]}`
	k.ask(`{"insert":"c","documents":[{"_id":"x",` + body + `,{"_id":2.0,` + body + `],"$db":"d"}`)
	for projection, isGet := range map[string]bool{
		`{"a":1}`: true, `{"_id":0}`: true, `{"_id":1}`: true, `{"l.p":true,"_id":false}`: true, `{"l.q":0,"a":0}`: true,
		`{"_version":1}`: true, `{"a":1,"l":0}`: true, `{"l":1,"l.p":1}`: true, `{"":1}`: true,
		`{"b":"$a"}`: false, `{"l":{"$slice":1}}`: false, `{"l.$":1}`: false,
	} {
		for _, id := range []string{`"x"`, `2`, `"missing"`} {
			find := func(filter string) string {
				return k.ask(`{"find":"c","filter":` + filter + `,"projection":` + projection + `,"$db":"d"}`)
			}
			want := find(`{"_id":` + id + `,"a":1}`)
			reads.Store(0)
			if got := find(`{"_id":` + id + `}`); got != want || (reads.Load() == 0) != isGet {
				t.Errorf("%s of %s, after %d steps of queries:\n got %s\nwant %s", projection, id, reads.Load(), got, want)
			}
		}
	}
}
