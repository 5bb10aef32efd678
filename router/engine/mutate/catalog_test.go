package mutate

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestLateAttempts: two attempts of one request arrive at different routers, the
// second long after the first was answered and others have used the name since.
func TestLateAttempts(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	count := func() uint64 {
		t.Helper()
		var n api.CountReply
		if err := c.Serve("n2", api.KindCount, &api.CountRequest{Collection: "users"}, &n); err != nil {
			t.Fatal(err)
		}
		return n.Count
	}
	anew := func(separator string) uint32 {
		t.Helper()
		var info api.CollectionInfo
		if err := c.Serve("n2", api.KindDropCollection, &api.DropCollectionRequest{Name: "users"}, &info); err != nil {
			t.Fatal(err)
		}
		err := c.Serve("n2", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "users", Options: api.CollectionOptions{Separator: separator}}, &info)
		if err != nil {
			t.Fatal(err)
		}
		return info.ID
	}

	// The creation by a first write.
	first := api.CreateCollectionRequest{Name: "users", RequestID: c.RequestID(), Implicit: true}
	var made, late api.CollectionInfo
	if err := c.Serve("n1", api.KindCreateCollection, &first, &made); err != nil {
		t.Fatal(err)
	}
	drop := api.DropCollectionRequest{Name: "users", RequestID: c.RequestID()}
	if err := c.Serve("n2", api.KindDropCollection, &drop, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	if err := c.Serve("n3", api.KindCreateCollection, &first, &late); err != nil || late.ID != made.ID {
		t.Errorf("the late creation is answered %+v, %v, the first was %+v", late, err, made)
	}
	if err := c.Serve("n3", api.KindCollection, &api.CollectionRequest{Name: "users"}, new(api.CollectionInfo)); CodeOf(err) != api.CodeCollectionNotFound {
		t.Errorf("a late creation has brought a dropped collection back: %v", err)
	}

	// A drop, after the name was made anew.
	var again api.CollectionInfo
	if err := c.Serve("n2", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "users"}, &again); err != nil {
		t.Fatal(err)
	}
	if err := c.Serve("n3", api.KindDropCollection, &drop, new(api.CollectionInfo)); err != nil {
		t.Errorf("a late drop: %v", err)
	}
	if err := c.Serve("n1", api.KindCollection, &api.CollectionRequest{Name: "users"}, &late); err != nil || late.ID != again.ID {
		t.Errorf("after a late drop there is %+v, %v; %d was made anew", late, err, again.ID)
	}

	// A write, and what its number was is dropped: by a router that knows, by one
	// that learns it from the machine, and by one that forwards.
	for _, separator := range []string{"/", "-", ""} {
		write := api.WriteRequest{Collection: "users", Number: late.ID, Items: []api.WriteItem{
			{Op: api.OpPut, ID: "a-b/c", Body: Body(t, M{"x": 1}), RequestID: c.RequestID()},
		}}
		if reply, err := c.Write("n1", &write); err != nil || reply.Results[0].Error != nil {
			t.Fatalf("%+v, %v", reply, err)
		}
		stale := c.Nodes["n3"].Router.Opts.Placement.View()
		late.ID = anew(separator)
		for _, node := range c.Ids {
			if reply, err := c.Write(node, &write); CodeOf(err) != api.CodeCollectionNotFound {
				t.Errorf("a late write at %s: %+v, %v", node, reply, err)
			}
		}
		coll, _ := stale.Collection("users")
		b := batch{r: Component[*Writer](c.Nodes["n3"].Router), req: &write, view: stale, coll: coll, results: make([]api.WriteResult, 1)}
		b.unordered(t.Context(), []int{0})
		if e := b.results[0].Error; coll == nil || e != nil && e.Code != api.CodeCollectionNotFound || e == nil && !b.results[0].Duplicate {
			t.Errorf("a late write by an old view: %+v %v", b.results[0], e)
		}
		if n := count(); n != 0 {
			t.Errorf("a late write came to the collection that was made anew: %d documents", n)
		}
	}
}
