package node

import (
	"errors"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/router/catalog"
)

// TestIndexVersions: an index keeps the rules of its version, also after a restart, and the current
// version can be built beside it.
func TestIndexVersions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startDev(t, dir, 1)
	items := dial(t, d).Collection("items")
	create := func(x client.Index) {
		t.Helper()
		if _, err := items.CreateIndex(t.Context(), x); err != nil {
			t.Fatal(err)
		}
		if err := items.AwaitIndex(t.Context(), x.Name); err != nil {
			t.Fatal(err)
		}
	}
	put := func(id string, pairs ...client.D) error {
		_, err := items.Put(t.Context(), id, client.D{"l": pairs})
		return err
	}
	if err := put("a", client.D{"a": 1, "b": 1}, client.D{"a": 2, "b": 2}); err != nil {
		t.Fatal(err)
	}
	fields := []string{"l.a", "l.b"}
	create(client.Index{Name: "old", Fields: fields, Unique: true, Version: 1})
	create(client.Index{Name: "old", Fields: fields, Unique: true}) // as an application does at each start
	create(client.Index{Name: "new", Fields: fields, Unique: true})
	escaped := []string{".-a", "-b:hashed.", "$_updatedAt", "-_id"}
	create(client.Index{Name: "escaped", Fields: escaped})
	stopDev(t, d)

	d = startDev(t, dir, 1)
	defer stopDev(t, d)
	items = dial(t, d).Collection("items")
	all, err := items.Indexes(t.Context())
	if err != nil || len(all) != 3 || all[0].Version != 1 || all[1].Version != 2 || !slices.Equal(all[2].Fields, escaped) {
		t.Fatalf("%+v, %v", all, err)
	}
	if err := put("b", client.D{"a": 1, "b": 2}); !errors.Is(err, client.ErrDuplicate) {
		t.Errorf("version 1 has all combinations, and a write of one gives %v", err)
	}
	if err := items.DropIndex(t.Context(), "old"); err != nil {
		t.Fatal(err)
	}
	if err := put("b", client.D{"a": 1, "b": 2}); err != nil {
		t.Error(err)
	}
	if err := put("c", client.D{"a": 2, "b": 2}); !errors.Is(err, client.ErrDuplicate) {
		t.Errorf("a duplicate pair gives %v", err)
	}
}

// TestUnbuiltIndexes: definitions that an earlier release stored without an index are found, and
// createIndexes builds those that it can.
func TestUnbuiltIndexes(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ask := dial(t, d), mongoClient(t, d.MongoAddrs()[0])
	const compound = `{"v":2,"key":{"a":1,"_id":1},"name":"compound"}`
	mongoAnswers(t, ask, []answer{{`{"createIndexes":"c","indexes":[{"key":{"b":1},"name":"b"},{"key":{"at":"2dsphere"},"name":"geo"}]}`, `"ok":1.0`}})
	for name, definition := range map[string]string{"compound": compound, "text": `{"v":2,"key":{"t":"text"},"name":"text","unique":true}`} {
		if _, err := db.Collection(catalog.StoredIndexes).Put(t.Context(), "shop.c/"+name, client.D{"definition": definition}); err != nil {
			t.Fatal(err)
		}
	}
	check := func(want ...string) {
		t.Helper()
		all, err := db.Collection("shop.c").Indexes(t.Context())
		var got []string
		for _, x := range all {
			if x.Unbuilt {
				got = append(got, x.Name)
			}
		}
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q, %v; want %q", got, err, want)
		}
	}
	check("compound", "text")
	mongoAnswers(t, ask, []answer{{`{"createIndexes":"c","indexes":[` + compound + `]}`, `"ok":1.0`}})
	check("text")
}
