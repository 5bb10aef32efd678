package exec

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestGroupsFromEntries: groups are made of what an index stores. Only documents are looked up of
// which it stores nothing, because they are too long; and if these are too many for one request, the
// groups are the same.
func TestGroupsFromEntries(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	req := &api.WriteRequest{Collection: "items"}
	long := strings.Repeat("x", 5000)
	for i := range 60 {
		text := "short"
		if i%10 == 0 {
			text = long
		}
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: Value(t, fmt.Sprintf(`{"n":%d,"shop":"s%d","text":%q,"more":%q}`, i, i%3, text, long))})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	spec := By("shop")
	spec.Include = []string{"n", "text"}
	c.CreateIndex(t, "items", spec)

	want := InOrder(Value(t, `[{"_id":"s0","sum":570,"long":2},{"_id":"s1","sum":590,"long":2},{"_id":"s2","sum":610,"long":2}]`))
	ask := api.FindRequest{Collection: "items", Want: api.WantGroups, Explain: true, Group: Value(t, `{"_id":"$shop","sum":{"$sum":"$n"},"long":{"$sum":{"$cond":[{"$gt":["$text","w"]},1,0]}}}`)}
	for _, most := range []int{100, 1} {
		for _, node := range c.Nodes {
			node.Router.Opts.FindDocs = most
		}
		_, _, uses, got := c.Read(t, &ask)
		if got != want {
			t.Errorf("with %d documents at a time: %s, want %s", most, got, want)
		}
		docs := uint64(0)
		for _, u := range uses {
			if docs += u.Docs; !strings.Contains(u.How, "index only") {
				t.Errorf("group %d: %s", u.Group, u.How)
			}
		}
		if docs != 6 {
			t.Errorf("with %d documents at a time: %d were looked up, want 6", most, docs)
		}
	}

	// An ID is as its writer wrote it, which only the document tells, or what is stored of it.
	id, err := doc.IDOf(doc.AppendFloat(nil, 1))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write("n1", &api.WriteRequest{Collection: "typed", Items: []api.WriteItem{{Op: api.OpPut, ID: id, Body: Value(t, `{"_id":1.0,"shop":"s1"}`)}}}); err != nil {
		t.Fatal(err)
	}
	for _, include := range [][]string{nil, {"n"}} {
		spec := By("shop")
		spec.Name, spec.Include = fmt.Sprint("by", len(include)), include
		c.CreateIndex(t, "typed", spec)
		_, _, uses, got := c.Read(t, &api.FindRequest{Collection: "typed", Want: api.WantGroups, Explain: true, Hint: spec.Name, Filter: Value(t, `{"shop":"s1"}`), Group: Value(t, `{"_id":"$_id"}`)})
		if got != `{"_id":1.0}` {
			t.Errorf("the ID is told as %s: %+v", got, uses)
		}
	}

	// A transaction's own documents stand in for those that are stored.
	ask.Own = []api.Document{{ID: "d1", Body: Value(t, `{"n":1001,"shop":"s1","text":"short"}`)}, {ID: "d2"}}
	want = InOrder(Value(t, `[{"_id":"s0","sum":570,"long":2},{"_id":"s1","sum":1590,"long":2},{"_id":"s2","sum":608,"long":2}]`))
	if _, _, _, got := c.Read(t, &ask); got != want {
		t.Errorf("with own documents: %s, want %s", got, want)
	}
}

// A request ends inside a partition that has very many documents, and the next one goes on there.
func TestGroupsInsidePartitions(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	FillItems(t, c, 600)
	ask := api.FindRequest{Collection: "items", Want: api.WantGroups, Group: Value(t, `{"_id":null,"n":{"$count":{}},"sum":{"$sum":"$n"}}`)}
	_, _, _, want := c.Read(t, &ask)
	for _, node := range c.Nodes {
		node.Router.Opts.FindDocs = 1
	}
	if _, _, _, got := c.Read(t, &ask); got != want || !strings.Contains(got, `"n":600`) {
		t.Errorf("%s, with many documents at a time %s", got, want)
	}
}

// What a group finds in one partition fits into an answer between nodes. If it is more than a query may
// have, the router says so.
func TestManyValuesInOnePartition(t *testing.T) {
	defer func(was time.Duration) { scan.TimeSlice = was }(scan.TimeSlice)
	scan.TimeSlice = time.Minute
	c := NewFakeCluster(t, 1, 1)
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "items", Options: api.CollectionOptions{Separator: "/"}}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		req := &api.WriteRequest{Collection: "items"}
		for j := range 40 {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("a/", i, "/", j), Body: Body(t, M{"text": fmt.Sprint(i, "/", j, strings.Repeat("x", 60_000))})})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	for _, ask := range []api.FindRequest{
		{Collection: "items", Want: api.WantDistinct, Field: "text"},
		{Collection: "items", Want: api.WantGroups, Group: Value(t, `{"_id":"$text"}`)},
	} {
		q, s := firstShard(t, c, &ask)
		found, err := scan.Run(t.Context(), q, s)
		if err != nil {
			t.Fatal(err)
		}
		if size := len(found.AppendPeer(nil)); size > api.MaxFrameBytes || !found.More {
			t.Errorf("%d wanted: an answer has %d bytes, more to come: %v", ask.Want, size, found.More)
		}
		if _, _, err := c.Find(t.Context(), "n1", &ask); CodeOf(err) != api.CodeQueryTooLarge {
			t.Errorf("%d wanted: %v", ask.Want, err)
		}
	}
}

// TestGroupsThatShrink: what two groups find is large by itself and small together. None of it is missing.
func TestGroupsThatShrink(t *testing.T) {
	defer func(was time.Duration) { scan.TimeSlice = was }(scan.TimeSlice)
	scan.TimeSlice = time.Minute
	c := NewFakeCluster(t, 1, 2)
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "items", Options: api.CollectionOptions{Separator: "/"}}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	v, coll, e := c.Nodes["n1"].Router.LookupCollection(t.Context(), "items")
	if e != nil {
		t.Fatal(e)
	}
	other := "x"
	for v.Owner(router.PartitionOf(v, coll, other+"/")) == v.Owner(router.PartitionOf(v, coll, "a/")) {
		other += "x"
	}
	fill := func(tenant, text string, shops int) {
		for from := 0; from < shops; from += 100 {
			req := &api.WriteRequest{Collection: "items"}
			for i := from; i < from+100; i++ {
				req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(tenant, "/", i), Body: Body(t, M{"shop": i, "text": text})})
			}
			if _, err := c.Write("n1", req); err != nil {
				t.Fatal(err)
			}
		}
	}
	fill("a", strings.Repeat("x", 3900), 4000)
	fill(other, "small", 2200)
	spec := By("shop")
	spec.Include = []string{"text"}
	c.CreateIndex(t, "items", spec)
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Want: api.WantGroups, Group: Value(t, `{"_id":"$shop","text":{"$min":"$text"}}`)})
	if err != nil {
		t.Fatal(err)
	}
	if n := doc.Raw(page.Values).Len(); n != 4000 {
		t.Errorf("%d groups of 4000", n)
	}
}

// TestPartsOfFewPartitions: the documents of some tenants fill several answers, and those of others none.
func TestPartsOfFewPartitions(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "items", Options: api.CollectionOptions{Separator: "/"}}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	v, coll, e := c.Nodes["n1"].Router.LookupCollection(t.Context(), "items")
	if e != nil {
		t.Fatal(e)
	}
	const tenants, each = 6, 60
	text := strings.Repeat("x", 60_000)
	for n, tenant := 0, 0; tenant < tenants; n++ {
		if router.PartitionOf(v, coll, fmt.Sprint(n, "/")) < FakePartitions/2 {
			continue // by then the answer asks for many partitions at a time
		}
		tenant++
		req := &api.WriteRequest{Collection: "items"}
		for i := range each {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(n, "/", i), Body: Body(t, M{"text": text})})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	found, answers := 0, 0
	for cursor, more := []byte(nil), true; more; answers++ {
		_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Want: api.WantParts, Group: Value(t, `{"_id":"$_id","text":{"$min":"$text"}}`), Cursor: cursor})
		if err != nil {
			t.Fatal(err)
		}
		found += doc.Raw(page.Values).Len()
		cursor, more = page.Cursor, len(page.Cursor) > 0
	}
	if found != tenants*each || answers < 2 {
		t.Errorf("%d of %d groups in %d answers", found, tenants*each, answers)
	}
}
