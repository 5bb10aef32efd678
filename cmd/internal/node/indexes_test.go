package node

import (
	"errors"
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client"
)

// TestIndexSurvives: an index is built beside writes, nodes are stopped while that is under way
// and started again, and then it serves queries with all that was written.
func TestIndexSurvives(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startDev(t, dir, 3)
	db := dial(t, d)
	items := db.Collection("items")
	put := func(from, to int) {
		bulk := db.Bulk()
		for i := from; i < to; i++ {
			bulk.Put(items, fmt.Sprintf("i%05d", i), client.D{"n": i % 100, "city": fmt.Sprint("c", i%7)})
		}
		if _, err := bulk.Do(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	put(0, 5000)
	info, err := items.CreateIndex(t.Context(), client.Index{Fields: []string{"city", "-n"}})
	if err != nil || info.Name != "city_1_n_-1" {
		t.Fatalf("%+v, %v", info, err)
	}
	put(5000, 6000) // beside the build
	stopDev(t, d)

	d = startDev(t, dir, 3)
	defer stopDev(t, d)
	db = dial(t, d)
	items = db.Collection("items")
	if err := items.AwaitIndex(t.Context(), info.Name); err != nil {
		t.Fatal(err)
	}
	put(5990, 6010)
	rome := client.D{"city": "c3", "n": 3}
	var uses []client.IndexUse
	found := 0
	for _, err := range items.Find(t.Context(), rome, client.RequireIndex(), client.ExplainTo(&uses)) {
		if err != nil {
			t.Fatal(err)
		}
		found++
	}
	want := 0
	for i := range 6010 {
		if i%7 == 3 && i%100 == 3 {
			want++
		}
	}
	looked := uint64(0)
	for _, u := range uses {
		looked += u.Docs
	}
	if found != want || looked != uint64(want) {
		t.Errorf("%d documents by looking at %d, want %d: %+v", found, looked, want, uses)
	}
	if n, err := items.CountWhere(t.Context(), rome); err != nil || n != uint64(want) {
		t.Errorf("%d are counted, %v; want %d", n, err, want)
	}
	for _, err := range items.Find(t.Context(), client.D{"n": 3}, client.RequireIndex()) {
		if !errors.Is(err, client.ErrIndexNeeded) {
			t.Errorf("a query that no index serves: %v", err)
		}
	}
	if err := items.DropIndex(t.Context(), info.Name); err != nil {
		t.Fatal(err)
	}
	if err := items.DropIndex(t.Context(), info.Name); !errors.Is(err, client.ErrIndexNotFound) {
		t.Errorf("it is dropped again: %v", err)
	}
}
