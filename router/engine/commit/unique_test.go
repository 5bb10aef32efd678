package commit

import (
	"strconv"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

// A document that a transaction found missing can exist while the entry of its value is prepared, and be gone when the
// reads are validated. The transaction's write of that document is no duplicate.
func TestOwnValueIsConflict(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	options := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"u"}}}}
	create := &api.CreateCollectionRequest{Name: "items", Options: options}
	if err := c.Serve("n1", api.KindCreateCollection, create, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	c.Put("n1", "items", "doc", M{"u": 1})

	// The two partitions are left as the commit would see them, one before the delete and one after it.
	v := c.Places.View()
	items, _ := v.Collection("items")
	home := router.PartitionOf(v, items, "doc")
	remove := api.WriteItem{RequestID: c.RequestID(), Op: api.OpDelete, ID: "doc"}
	write := &fsm.Write{Partition: home, Epoch: v.Epoch, Collection: items.ID, Item: remove}
	if _, err := c.Groups[v.Owner(home)].Propose("n1", fsm.Command{Write: write}); err != nil {
		t.Fatal(err)
	}

	for id, want := range map[string]api.Code{"doc": api.CodeTxnConflict, "other": api.CodeDuplicateValue} {
		req := &api.CommitRequest{ID: c.RequestID(), TimeoutMillis: 10_000, Collections: []api.TxnCollection{{
			Name: "items", Number: uint32(items.ID), Reads: []api.TxnRead{{ID: id}},
			Writes: []api.WriteItem{{Op: api.OpPut, ID: id, Body: Body(t, M{"u": 1})}},
		}}}
		_, e := Component[*Committer](c.Nodes["n1"].Router).Commit(t.Context(), req)
		if e == nil || e.Code != want {
			t.Errorf("the put of %s: %v, want %v", id, e, want)
		}
	}
}

// An insert needs no read, and a user who may only write cannot make one. Running it again would change nothing, so its
// own value is no conflict.
func TestOwnValueOfBlindInsert(t *testing.T) {
	c := NewFakeCluster(t, 3, 8)
	options := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"u"}}}}
	create := &api.CreateCollectionRequest{Name: "items", Options: options}
	if err := c.Serve("n1", api.KindCreateCollection, create, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	items, _ := c.Places.View().Collection("items")
	seen := map[api.Code]bool{}
	for n := range 16 {
		id := strconv.Itoa(n)
		c.Put("n1", "items", id, M{"u": n})
		req := &api.CommitRequest{ID: c.RequestID(), TimeoutMillis: 10_000, Collections: []api.TxnCollection{{
			Name: "items", Number: uint32(items.ID),
			Writes: []api.WriteItem{{Op: api.OpInsert, ID: id, Body: Body(t, M{"u": n})}},
		}}}
		_, e := Component[*Committer](c.Nodes["n1"].Router).Commit(t.Context(), req)
		if e == nil || e.Code != api.CodeAlreadyExists && e.Code != api.CodeDuplicateValue {
			t.Fatalf("the second insert of %s: %v", id, e)
		}
		seen[e.Code] = true
	}
	if !seen[api.CodeDuplicateValue] {
		t.Error("no commit has met the value before the ID")
	}
}
