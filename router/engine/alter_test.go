package engine

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	. "github.com/impossibledb/idb/router/routertest"
)

// A node that has not heard of a drop must not enforce the index once the drop is acknowledged.
func TestDropReachesLaggingNode(t *testing.T) { InVirtualTime(t, testDropReachesLaggingNode) }

func testDropReachesLaggingNode(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	c.Put("n1", "items", "first", M{"u": 1})
	c.CreateUnique(t, "items", By("u"))
	late, link := c.Late(t)
	c.GoBy(late)
	c.Mu.Lock()
	c.AutoDrops = false
	c.Mu.Unlock()

	drop := api.AlterRequest{Name: "items", Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: "u_1"}}, RequestID: c.RequestID()}
	c.Timeout = 50 * time.Millisecond
	if err := c.Serve("n1", api.KindAlter, &drop, new(api.Descriptor)); CodeOf(err) != api.CodeOutcomeUnknown {
		t.Fatalf("the drop is acknowledged before any group has it: %v", err)
	}
	c.Timeout = 5 * time.Second
	Until(t, "the drop is committed", func() bool { x, _ := c.Places.View().Collection("items"); return x.Indexes[0].Dropped })
	c.ReconcileIndexes(t)
	if err := c.Serve("n1", api.KindAlter, &drop, new(api.Descriptor)); err != nil {
		t.Fatal(err)
	}
	for _, group := range c.Groups {
		group.SetLeader("n3")
	}
	stale, _ := late.View().Collection("items")
	write := func(item api.WriteItem) bool {
		reply, err := c.Write("n3", &api.WriteRequest{Collection: "items", Number: uint32(stale.ID), Items: []api.WriteItem{item}})
		return err == nil && reply.Results[0].Error == nil
	}
	c.Timeout = 200 * time.Millisecond
	if write(api.WriteItem{Op: api.OpUpdate, ID: "first", Body: Value(t, `{"$set":{"n":1}}`)}) {
		t.Error("a group takes a write that was routed by the older descriptor")
	}
	c.Timeout = 5 * time.Second
	link.Hears.Store(true)
	if !write(api.WriteItem{Op: api.OpPut, ID: "second", Body: Body(t, M{"u": 1})}) {
		t.Error("the dropped index rejects a write")
	}
}

// Below level 4 definitions are the documents that older nodes read. The fold changes no listing.
func TestStoredCatalog(t *testing.T) {
	c := NewClusterAtLevel(t, 3, 2, placement.Level3)
	alter := func(want api.Code, req api.AlterRequest) {
		t.Helper()
		if err := c.Serve("n2", api.KindAlter, &req, new(api.Descriptor)); CodeOf(err) != want {
			t.Fatalf("%+v: %v, want %s", req, err, want)
		}
	}
	index := func(want api.Code, action api.AlterAction, definition string) {
		t.Helper()
		raw, err := doc.FromExtendedJSON([]byte(definition), false)
		if err != nil {
			t.Fatal(err)
		}
		alter(want, api.AlterRequest{Name: "shop.c", Action: action, Index: catalog.Index(raw)})
	}
	listing := func() (text string) {
		reply, e := Component[*Engine](c.Nodes["n3"].Router).NewSession(nil).Describe(context.Background(), &api.DescribeRequest{Indexes: true})
		if e != nil {
			t.Fatal(e)
		}
		for _, d := range reply.Descriptors {
			if text += d.Collection.Name + ":"; d.View != nil {
				text += fmt.Sprint(d.View.On, doc.Raw(d.View.Pipeline))
			}
			for i := range d.Indexes {
				text += fmt.Sprint(catalog.Definition(&d.Indexes[i]), d.Indexes[i].Unbuilt)
			}
		}
		return text
	}
	stored := func(source string) (text string) {
		docs, _, err := c.Scan("n1", &api.ScanRequest{Collection: source})
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range docs {
			text += d.ID + doc.Raw(d.Body).String()
		}
		return text
	}
	alter(api.CodeOK, api.AlterRequest{Name: "shop.c", Action: api.AlterCreate})
	index(api.CodeOK, api.AlterCreateIndex, `{"key":{"t":"text"},"name":"t"}`)
	index(api.CodeOK, api.AlterCreateIndex, `{"key":{"a":1},"name":"a"}`)
	index(api.CodeOK, api.AlterCreateIndex, `{"key":{"a":1},"name":"twin"}`)
	index(api.CodeOK, api.AlterCreateIndex, `{"key":{"b":1},"name":"b"}`)
	index(api.CodeIndexExists, api.AlterCreateIndex, `{"key":{"u":"text"},"name":"t"}`)
	index(api.CodeOK, api.AlterDropIndex, `{"name":"b"}`)
	index(api.CodeOK, api.AlterHideIndex, `{"name":"t","hidden":true}`)
	view := api.AlterRequest{Name: "shop.v", Action: api.AlterCreateView, View: api.View{On: "shop.c", Pipeline: Value(t, `[{"$limit":1}]`)}}
	alter(api.CodeOK, view)
	view.View.Pipeline = nil
	alter(api.CodeCollectionExists, view)
	alter(api.CodeBadCollection, api.AlterRequest{Name: "shop.v", Action: api.AlterCreateImplicitly})
	alter(api.CodeBadCollection, api.AlterRequest{Name: "shop.v", Action: api.AlterCreate})
	alter(api.CodeBadClusterRequest, api.AlterRequest{Name: "shop.c", Action: api.AlterOptions, SetVersions: true})

	const one = `\"key\":{\"a\":{\"$numberInt\":\"1\"}}`
	if got, want := stored(catalog.StoredIndexes)+stored(catalog.StoredViews), `shop.c/a{"definition":"{`+one+`,\"name\":\"a\"}"}`+
		`shop.c/t{"definition":"{\"key\":{\"t\":\"text\"},\"name\":\"t\",\"hidden\":true}"}shop.c/twin{"definition":"{`+one+`,\"name\":\"twin\"}"}`+
		`shop.v{"viewOn":"shop.c","pipeline":[{"$limit":1}]}`; got != want {
		t.Errorf("stored is\n%s, want\n%s", got, want)
	}
	if v := c.Places.View(); len(v.Views) > 0 || slices.Collect(v.Collections.All())[0].Version != 0 || slices.Collect(v.Collections.All())[0].Indexes[0].Definition != nil {
		t.Errorf("the placement group has what older nodes cannot read: %+v", v.State)
	}
	const want = `shop.c:{"key":{"t":"text"},"name":"t","hidden":true} true{"key":{"a":1},"name":"a"} false{"key":{"a":1},"name":"twin"} trueshop.v:shop.c[{"$limit":1}]`
	check := func(when string) {
		t.Helper()
		if got := listing(); got != want {
			t.Errorf("%s:\n%s, want\n%s", when, got, want)
		}
	}
	check("at level 3")
	for _, n := range c.Places.View().Nodes {
		n.Level = placement.Level4
		c.Place(placement.Command{UpsertNode: &placement.UpsertNode{Node: n}})
	}
	c.Place(placement.Command{Raise: &placement.Raise{To: placement.Level4}})
	check("after an interrupted finalize")
	for range 2 {
		if err := c.Serve("n1", api.KindAlter, &api.AlterRequest{Name: "shop.c", Action: api.AlterCreate}, new(api.Descriptor)); err != nil {
			t.Fatal(err)
		}
		check("after the fold")
	}
	for _, source := range []string{catalog.StoredIndexes, catalog.StoredViews} {
		if _, exists := c.Places.View().Collection(source); exists {
			t.Errorf("%s is left", source)
		}
	}
}
