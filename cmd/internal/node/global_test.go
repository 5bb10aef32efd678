package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/check"
)

// TestGlobalIndex: whatever writes a document keeps the index's entries, and queries for one value
// find what a look at all documents finds.
func TestGlobalIndex(t *testing.T) {
	if testing.Short() {
		t.Skip("router/engine/exec has a quicker test")
	}
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	items := db.Collection("items")
	ctx := t.Context()
	bulk := db.Bulk()
	for i := range 400 {
		bulk.Put(items, fmt.Sprintf("i%03d", i), client.D{"v": i % 50, "n": i})
	}
	if _, err := bulk.Do(ctx); err != nil {
		t.Fatal(err)
	}
	info, err := items.CreateIndex(ctx, client.Index{Fields: []string{"v", "-n"}, Global: true})
	if err != nil || !info.Global {
		t.Fatalf("%+v, %v", info, err)
	}
	r := rand.New(rand.NewPCG(1, 1))
	id := func() string { return fmt.Sprintf("i%03d", r.IntN(420)) }
	change := func() error {
		v := client.Set("v", r.IntN(50))
		switch r.IntN(6) {
		case 0:
			_, err := items.Upsert(ctx, id(), v)
			return err
		case 1:
			_, err := items.UpdateWhere(ctx, client.D{"v": r.IntN(50)}, v)
			return err
		case 2:
			_, err := items.DeleteWhere(ctx, client.D{"_id": id()})
			return err
		case 3:
			b := db.Bulk()
			b.Put(items, "b1", client.D{"v": r.IntN(50)})
			b.Put(items, "b2", client.D{"v": []int{r.IntN(50), r.IntN(50)}})
			_, err := b.Do(ctx)
			return err
		case 4:
			return db.Transact(ctx, func(tx *client.Tx) error {
				tx.Collection("items").Put("t1", client.D{"v": r.IntN(50)})
				tx.Collection("items").Put(id(), client.D{"v": r.IntN(50), "n": -1})
				return nil
			})
		}
		_, err := items.Put(ctx, id(), client.D{"v": r.IntN(50), "n": r.IntN(400)})
		return err
	}
	for range 50 { // beside the build
		if err := change(); err != nil {
			t.Fatal(err)
		}
	}
	if err := items.AwaitIndex(ctx, info.Name); err != nil {
		t.Fatal(err)
	}
	served := 0
	for range 150 {
		if err := change(); err != nil {
			t.Fatal(err)
		}
		filter := client.D{"v": r.IntN(50)}
		if r.IntN(3) == 0 {
			filter["n"] = client.D{"$gte": r.IntN(400)}
		}
		find := func(opts ...client.ReadOption) (ids []string) {
			for doc, err := range items.Find(ctx, filter, opts...) {
				if err != nil {
					t.Fatal(err)
				}
				ids = append(ids, doc.ID)
			}
			return ids
		}
		var uses []client.IndexUse
		got, want := find(client.ExplainTo(&uses)), find(client.Hint("$natural"))
		if !slices.Equal(got, want) {
			t.Fatalf("%v: found %v, want %v: %+v", filter, got, want, uses)
		}
		if slices.ContainsFunc(uses, func(u client.IndexUse) bool { return strings.Contains(u.How, "by value") }) {
			served++
		}
	}
	if t.Logf("entries by value served %d queries", served); served < 75 {
		t.Error("too few")
	}
	found := check.UniqueFields(ctx, db, check.Options{RateKiB: 1 << 20})
	if len(found) != 1 || found[0].Index != info.Name || found[0].Entries < 300 || found[0].Found > 0 || found[0].Error != "" {
		t.Errorf("the check says %+v", found)
	}
	for range 2 { // it may be created again at once
		if err := items.DropIndex(ctx, info.Name); err != nil {
			t.Fatal(err)
		}
		if _, err = items.CreateIndex(ctx, client.Index{Fields: []string{"v", "-n"}, Global: true}); err != nil {
			t.Fatal(err)
		}
	}
	if err := items.AwaitIndex(ctx, info.Name); err != nil {
		t.Fatal(err)
	}
}
