package node

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// TestLargestDocuments writes documents of the largest size in every way there is.
func TestLargestDocuments(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes its time")
	}
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	if _, err := db.CreateCollection(ctx, "keyed", client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"key"}}}}); err != nil {
		t.Fatal(err)
	}
	large := strings.Repeat("x", api.MaxDocumentBytes-200)
	full := client.D{"key": "k", "large": large}
	for _, name := range []string{"free", "keyed"} {
		c := db.Collection(name)
		for _, w := range []struct {
			way string
			do  func(id string) error
		}{
			{"put", func(id string) error { _, err := c.Put(ctx, id, full); return err }},
			{"insert", func(id string) error { _, err := c.Insert(ctx, id, full); return err }},
			{"upsert", func(id string) error { _, err := c.Upsert(ctx, id, client.Set("large", large)); return err }},
			{"update", func(id string) error {
				if _, err := c.Put(ctx, id, client.D{"n": 1}); err != nil {
					return err
				}
				_, err := c.Update(ctx, id, client.Set("large", large), client.ReturnDoc())
				return err
			}},
			{"restore", func(id string) error {
				r, err := c.Put(ctx, id, full)
				if err == nil {
					_, err = c.Delete(ctx, id)
				}
				if err == nil {
					_, err = c.Restore(ctx, id, r.Version)
				}
				return err
			}},
			{"bulk", func(id string) error {
				b := db.Bulk()
				b.Put(c, id, full)
				b.Put(c, id+"-beside", client.D{"large": large})
				_, err := b.Do(ctx)
				_, gone := c.Delete(ctx, id+"-beside")
				return errors.Join(err, gone)
			}},
			{"transaction", func(id string) error {
				return db.Transact(ctx, func(tx *client.Tx) error {
					if err := tx.Collection("others").Put("o", client.D{"n": 1}); err != nil {
						return err
					}
					return tx.Collection(name).Put(id, full)
				})
			}},
		} {
			t.Run(name+"/"+w.way, func(t *testing.T) {
				if err := w.do(w.way); err != nil {
					t.Fatal(err)
				}
				got, err := c.Get(ctx, w.way)
				if err != nil {
					t.Fatal(err)
				}
				var body struct {
					Large string `idb:"large"`
				}
				if err := got.Decode(&body); err != nil || body.Large != large {
					t.Errorf("%d bytes came back, %v", len(body.Large), err)
				}
				if _, err := c.Delete(ctx, w.way); err != nil { // frees the unique value
					t.Fatal(err)
				}
			})
		}
		_, err := c.Put(ctx, "more", client.D{"large": large + strings.Repeat("x", 200)})
		if !errors.Is(err, client.ErrTooLarge) || !strings.Contains(err.Error(), "more") {
			t.Errorf("a document above the limit: %v", err)
		}
	}
}

// TestTypedIDs goes through every request that names documents, with IDs of every kind.
func TestTypedIDs(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	c := db.Collection("things")
	printed := []string{
		"word", ":5", ":-2.5", ":true", `:{"$oid":"507f1f77bcf86cd799439011"}`, `:{"$uuid":"3f2504e0-4f89-41d3-9a0c-0305e82c3301"}`,
		`:{"$date":"2026-12-21T10:00:00Z"}`, `:{"tenant":7,"no":"a"}`,
	}
	var ids []string
	for _, p := range printed {
		id, err := doc.ParseID(p)
		if err != nil {
			t.Fatalf("%s: %v", p, err)
		}
		ids = append(ids, id)
	}
	for i, id := range ids {
		t.Run(printed[i], func(t *testing.T) { typedID(ctx, t, db, id) })
	}
	docs, err := c.GetMany(ctx, ids)
	if err != nil {
		t.Fatal(err)
	}
	for i, got := range docs {
		if got == nil || got.ID != ids[i] {
			t.Errorf("%s is not among many", printed[i])
		}
	}
	seen := map[string]bool{}
	for got, err := range c.Scan(ctx, client.PageSize(2)) {
		if err != nil {
			t.Fatal(err)
		}
		seen[got.ID] = true
	}
	for i, id := range ids {
		if !seen[id] {
			t.Errorf("a scan does not find %s", printed[i])
		}
	}
}

func typedID(ctx context.Context, t *testing.T, db *client.DB, id string) {
	c := db.Collection("things")
	first, err := c.Insert(ctx, id, client.D{"n": 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Insert(ctx, id, client.D{"n": 1}); !errors.Is(err, client.ErrAlreadyExists) || !strings.Contains(err.Error(), doc.FormatID(id)) {
		t.Errorf("a second insert: %v", err)
	}
	if _, err := c.Update(ctx, id, client.Inc("n", 1)); err != nil {
		t.Fatal(err)
	}
	if err := db.Transact(ctx, func(tx *client.Tx) error {
		if _, err := tx.Collection("things").Get(ctx, id); err != nil {
			return err
		}
		return tx.Collection("things").Update(id, client.Inc("n", 1))
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Delete(ctx, id); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Restore(ctx, id, first.Version); err != nil {
		t.Fatal(err)
	}
	versions := 0
	for v, err := range c.History(ctx, id) {
		if err != nil || v.ID != id {
			t.Fatalf("its history: %+v, %v", v, err)
		}
		versions++
	}
	if versions != 5 {
		t.Errorf("its history has %d versions", versions)
	}
	var body struct {
		N int `idb:"n"`
	}
	if err := c.GetInto(ctx, id, &body); err != nil || body.N != 1 {
		t.Errorf("restored it is %+v, %v", body, err)
	}
}
