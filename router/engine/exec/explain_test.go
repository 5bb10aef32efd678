package exec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/shapes"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestExplain: a query tells by which steps it was answered, what each promised and gave, and
// why the other plans were not taken.
func TestExplain(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	FillItems(t, c, 300)
	c.CreateIndex(t, "items", By("city"))
	c.CreateIndex(t, "items", By("tags"))
	q := api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Rome"}`), Sort: Value(t, `{"n":1}`), Explain: true}
	ids, _, uses := c.All(t, &q)
	u := uses[0]
	var steps []string
	for _, s := range u.Steps {
		steps = append(steps, fmt.Sprintf("%d %s%s: %d", s.Depth, s.Index, s.What, s.Rows))
	}
	want := []string{"0 match the filter, sort: 75", "1 fetch documents: 75", "2 city_1city = ? (1 range): 75"}
	if len(ids) != 75 || u.Index != "city_1" || u.Cost == 0 || u.Micros == 0 || u.Bytes == 0 || !slices.Equal(steps, want) {
		t.Errorf("%d documents by %+v, with the steps %q, want %q", len(ids), u, steps, want)
	}
	for _, s := range u.Steps {
		if s.Expected < 60 || s.Expected > 90 {
			t.Errorf("the step %s promised %d rows, it has %d: there are statistics", s.What, s.Expected, s.Rows)
		}
	}
	whys := map[string]string{}
	for _, o := range u.Others {
		whys[o.Index] = o.Why
	}
	if !strings.Contains(whys[""], "times as much") || whys["tags_1"] != "the filter has no condition on tags" {
		t.Errorf("why others lost: %q", whys)
	}
	c.Put("n1", "empty", "only", M{"n": 1})
	c.CreateIndex(t, "empty", api.IndexSpec{Fields: By("city").Fields, Sparse: true})
	for want, first := range map[api.Want]string{api.WantDocuments: "match the filter", api.WantCount: "count entries"} {
		q := api.FindRequest{Collection: "empty", Want: want, Filter: Value(t, `{"city":"Zurich"}`), Explain: true}
		_, _, uses := c.All(t, &q)
		if got := uses[0].Steps[0].What; got != first {
			t.Errorf("a query that finds nothing ends with the step %q, want %q", got, first)
		}
	}
}

// TestMaxCost: a query that would cost too much is refused before it begins, and one that turns
// out to cost too much ends; both name cost and plan.
func TestMaxCost(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 400)
	q := api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Rome"}`), MaxCost: 300}
	ask := func() error { _, _, err := c.Find(t.Context(), "n1", &q); return err }
	if err := ask(); CodeOf(err) != api.CodeCostExceeded || !strings.HasPrefix(err.Error(), "items: the query would cost") || !strings.Contains(err.Error(), "(collection scan), and the limit is 300µs") {
		t.Errorf("a collection scan: %v", err)
	}
	q.MaxCost = 3000
	if err := ask(); err != nil {
		t.Errorf("a look at all documents, with leave: %v", err)
	}
	c.CreateIndex(t, "items", By("n"))
	for _, node := range c.Nodes {
		node.Router.Opts.AnyPlan = 1 // whose promise is not looked at
	}
	q.Filter, q.MaxCost = Value(t, `{"n":{"$gte":0}}`), 500
	if err := ask(); CodeOf(err) != api.CodeCostExceeded || !strings.HasPrefix(err.Error(), "items: the query") || !strings.Contains(err.Error(), "the limit is 500µs") {
		t.Errorf("a query that reads on: %v", err)
	}
}

// TestQueryShapes: every node remembers which queries it has answered, without their values, and
// no more than it has room for.
func TestQueryShapes(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 100)
	Component[*Executor](c.Nodes["n1"].Router).queries.slow = time.Nanosecond
	find := func(node placement.NodeID, filter string) {
		if _, _, err := c.Find(t.Context(), node, &api.FindRequest{Collection: "items", Filter: Value(t, filter), Limit: 3}); err != nil {
			t.Fatal(err)
		}
	}
	find("n1", `{"city":"Rome"}`)
	find("n1", `{"city":"Secret"}`)
	find("n2", `{"city":"Oslo"}`)
	list := func() map[string]api.NodeQueries {
		var reply api.QueriesReply
		if err := c.Serve("n3", api.KindQueries, &api.QueriesRequest{}, &reply); err != nil {
			t.Fatal(err)
		}
		nodes := map[string]api.NodeQueries{}
		for _, n := range reply.Nodes {
			nodes[n.Node] = n
		}
		return nodes
	}
	nodes := list()
	if len(nodes) != 3 || len(nodes["n1"].Queries) != 1 || len(nodes["n3"].Queries) != 0 {
		t.Fatalf("%+v", nodes)
	}
	q := nodes["n1"].Queries[0]
	if q.Shape != `{"city":?} limit ?` || q.Calls != 2 || q.Found != 3 || q.Docs < 100 || q.Plan != "collection scan" || q.What != "find" || q.MaxMicros > q.Micros {
		t.Errorf("%+v", q)
	}
	if s := Component[*Executor](c.Nodes["n1"].Router).QueryStats(); s.Slow != 2 || s.Plans["scan"] != 2 || s.Found != 3 {
		t.Errorf("%+v", s)
	}
	r := c.Nodes["n2"].Router
	for i := range shapes.MaxShapes + 10 {
		Component[*Executor](r).recordQuery(&api.FindRequest{Collection: "items", Filter: Value(t, fmt.Sprintf(`{"f%d":1}`, i))}, &findExecution{}, nil, nil)
	}
	if n := list()["n2"]; len(n.Queries) != shapes.MaxShapes || n.Queries[0].Shape != fmt.Sprintf(`{"f%d":?}`, shapes.MaxShapes+9) {
		t.Errorf("%d shapes, the first is %s", len(n.Queries), n.Queries[0].Shape)
	}
	c.Down["n2"] = true
	if n := list()["n2"]; n.Error == "" {
		t.Error("a node that is down told its queries")
	}
}

// TestFilterNamesPrefix: a filter that says how IDs begin asks only the group that has them.
func TestFilterNamesPrefix(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "cities", Options: api.CollectionOptions{Separator: "/"}}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"IS/1", "IS/2", "NZ/1", "NZ/2", "US/1"} {
		if res := c.Put("n1", "cities", id, map[string]any{"n": 1}); res.Error != nil {
			t.Fatal(res.Error)
		}
	}
	for filter, want := range map[string]int{`{"_id":{"$regex":"^NZ/"}}`: 2, `{"_id":{"$gte":"IS/2","$lt":"IS/9"},"n":1}`: 1} {
		ids, _, uses := c.All(t, &api.FindRequest{Collection: "cities", Filter: Value(t, filter), Explain: true})
		if len(ids) != want || len(uses) != 1 || !strings.Contains(uses[0].How, "prefix") {
			t.Errorf("%s: %v, of %+v", filter, ids, uses)
		}
	}
}
