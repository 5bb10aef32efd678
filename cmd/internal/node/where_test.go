package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
)

func find(t *testing.T, c *client.Collection, filter any, opts ...client.ReadOption) (got []string) {
	t.Helper()
	for d, err := range c.Find(t.Context(), filter, opts...) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, fmt.Sprintf("%s %s", d.ID, d.Body().JSON()))
	}
	return got
}

// Writes by a filter do what they say, and say what they did.
func TestWhere(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	users := db.Collection("users")
	for i := range 40 {
		if _, err := users.Put(t.Context(), fmt.Sprintf("u%02d", i), client.D{"n": i, "city": []string{"Oslo", "Rome"}[i%2], "tags": []int{i, 100}}); err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	expect := func(what string, got client.Changed, err error, matched, modified uint64) {
		t.Helper()
		if err != nil || got.Matched != matched || got.Modified != modified || (got.Timestamp != 0) != (modified > 0) {
			t.Errorf("%s: %+v, %v; want %d matched, %d modified", what, got, err, matched, modified)
		}
	}
	got, err := users.UpdateWhere(ctx, client.D{"city": "Oslo", "n": client.D{"$lt": 10}}, client.Set("land", "NO"))
	expect("update", got, err, 5, 5)
	got, err = users.UpdateWhere(ctx, client.D{"city": "Oslo"}, client.Set("land", "NO"))
	expect("update of what is so in part", got, err, 20, 15)
	got, err = users.UpdateWhere(ctx, client.D{"land": "NO"}, client.Set("land", "NO"))
	expect("update of what is so", got, err, 20, 0)
	got, err = users.UpdateWhere(ctx, client.D{"city": "Rome"}, client.Inc("n", 100), client.Limit(3))
	expect("update of three", got, err, 3, 3)
	got, err = users.UpdateWhere(ctx, client.D{"city": "Rome"}, client.Set("last", true), client.Sort("-n"), client.Limit(1))
	expect("update of the greatest", got, err, 1, 1)
	if got := find(t, users, client.D{"last": true}, client.Fields("n")); fmt.Sprint(got) != `[u05 {"n":105}]` {
		t.Errorf("the greatest: %v", got)
	}
	got, err = users.UpdateWhere(ctx, client.D{"_id": "u00"}, []client.D{{"$set": client.D{"sum": client.D{"$sum": "$tags"}}}})
	expect("pipeline", got, err, 1, 1)
	got, err = users.UpdateWhere(ctx, client.D{"tags": 7}, client.Set("tags.$", 700))
	expect("positional", got, err, 1, 1)
	got, err = users.UpdateWhere(ctx, client.D{"_id": "u08"}, client.Set("tags.$[big]", 0), client.ArrayFilters(client.D{"big": client.D{"$gte": 100}}))
	expect("array filters", got, err, 1, 1)
	if got := find(t, users, client.D{"_id": client.D{"$in": []string{"u00", "u07", "u08"}}}, client.Fields("tags", "sum")); fmt.Sprint(got) != `[u00 {"tags":[0,100],"sum":100} u07 {"tags":[700,100]} u08 {"tags":[8,0]}]` {
		t.Errorf("arrays: %v", got)
	}
	got, err = users.UpdateWhere(ctx, client.D{"city": "Bern"}, client.Set("n", 1), client.Upserting(""))
	if err != nil || got.Matched != 0 || got.UpsertedID == "" {
		t.Errorf("upsert: %+v, %v", got, err)
	}
	got, err = users.UpdateWhere(ctx, client.D{"city": "Bern"}, client.Set("n", 2), client.Upserting(""))
	expect("second upsert", got, err, 1, 1)
	got, err = db.Collection("fresh").UpdateWhere(ctx, client.D{"_id": "a"}, client.Set("n", 2), client.Upserting(""))
	if err != nil || got.UpsertedID != "a" {
		t.Errorf("upsert into a new collection: %+v, %v", got, err)
	}
	got, err = users.DeleteWhere(ctx, client.D{"city": "Bern"})
	expect("delete", got, err, 1, 1)
	got, err = users.DeleteWhere(ctx, client.D{"city": "Bern"})
	expect("delete of nothing", got, err, 0, 0)

	before, did, err := users.FindAndUpdate(ctx, client.D{"city": "Rome"}, client.Set("n", -1), client.Sort("-n"), client.Fields("n"))
	if err != nil || did.Modified != 1 || before.ID != "u05" || string(before.Body().JSON()) != `{"n":105}` {
		t.Errorf("find and update: %v, %+v, %v", before, did, err)
	}
	after, _, err := users.FindAndUpdate(ctx, client.D{"_id": "u05"}, client.Inc("n", 5), client.ReturnNew(), client.Fields("n"))
	if err != nil || string(after.Body().JSON()) != `{"n":4}` {
		t.Errorf("find and update, new: %v, %v", after, err)
	}
	if none, did, err := users.FindAndUpdate(ctx, client.D{"city": "Bern"}, client.Inc("n", 5)); none != nil || did.Matched != 0 || err != nil {
		t.Errorf("find and update of nothing: %v, %+v, %v", none, did, err)
	}
	gone, err := users.FindAndDelete(ctx, client.D{"city": "Rome"}, client.Sort("n"), client.Fields("city"))
	if err != nil || gone == nil || gone.ID != "u05" {
		t.Errorf("find and delete: %v, %v", gone, err)
	}
	if _, err := users.UpdateWhere(ctx, client.D{"n": client.D{"$gtt": 1}}, client.Inc("n", 1)); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("a filter that does not parse: %v", err)
	}
	if _, err := users.UpdateWhere(ctx, nil, client.Inc("city", 1)); !errors.Is(err, client.ErrQueryFailed) {
		t.Errorf("an update that does not fit: %v", err)
	}
}

// A transaction's queries see what it has written, and it fails if what they answered
// would be another answer now.
func TestQueriesInTransactions(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	shifts := db.Collection("shifts")
	for i := range 10 {
		if _, err := shifts.Put(t.Context(), fmt.Sprint("s", i), client.D{"doctor": fmt.Sprint("d", i), "on": i < 2}); err != nil {
			t.Fatal(err)
		}
	}
	onCall := client.D{"on": true}
	for _, tc := range []struct {
		name     string
		meddle   func() error
		conflict bool
	}{
		{"nobody else", func() error { return nil }, false},
		{"one that never matches", func() error { _, err := shifts.Update(t.Context(), "s7", client.Inc("n", 1)); return err }, false},
		{"a phantom", func() error { _, err := shifts.Put(t.Context(), "s99", client.D{"on": true}); return err }, true},
		{"one that does not match any more", func() error { _, err := shifts.Update(t.Context(), "s1", client.Set("on", false)); return err }, true},
	} {
		tx := db.Begin()
		in := tx.Collection("shifts")
		if err := in.Put("s5", client.D{"on": true, "doctor": "d5"}); err != nil {
			t.Fatal(err)
		}
		n, err := in.CountWhere(t.Context(), onCall)
		if err != nil || n < 3 {
			t.Fatalf("%s: %d on call, %v", tc.name, n, err)
		}
		doctors, err := in.Distinct(t.Context(), "doctor", onCall)
		if err != nil || len(doctors) != 3 {
			t.Errorf("%s: %v, %v", tc.name, doctors, err)
		}
		seen := 0
		for d, err := range in.Find(t.Context(), onCall) {
			if err != nil {
				t.Fatal(err)
			}
			seen++
			if err := in.Update(d.ID, client.Set("on", false)); err != nil {
				t.Fatal(err)
			}
		}
		if left, err := in.CountWhere(t.Context(), onCall); uint64(seen) != n || left != 0 || err != nil {
			t.Errorf("%s: %d of %d were seen, %d are left, %v", tc.name, seen, n, left, err)
		}
		if err := tc.meddle(); err != nil {
			t.Fatal(err)
		}
		if _, err := tx.Commit(t.Context()); errors.Is(err, client.ErrTxConflict) != tc.conflict || err != nil && !tc.conflict {
			t.Errorf("%s: %v", tc.name, err)
		}
		for i := range 2 {
			if _, err := shifts.Put(t.Context(), fmt.Sprint("s", i), client.D{"doctor": fmt.Sprint("d", i), "on": true}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := shifts.DeleteWhere(t.Context(), client.D{"_id": client.D{"$in": []string{"s5", "s99"}}}); err != nil {
			t.Fatal(err)
		}
	}
}

// An update of all documents comes to its end while others never stop writing them, and
// no increment is lost.
func TestWhereAmongWrites(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	counters := db.Collection("counters")
	const documents = 50
	for i := range documents {
		if _, err := counters.Put(t.Context(), fmt.Sprint("c", i), client.D{"n": 0}); err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var written atomic.Int64
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := w; ctx.Err() == nil; i += 4 {
				if _, err := counters.Update(t.Context(), fmt.Sprint("c", i%documents), client.Inc("n", 1)); err != nil {
					t.Error(err)
					return
				}
				written.Add(1)
			}
		})
	}
	const rounds = 5
	for range rounds {
		done, err := counters.UpdateWhere(ctx, client.D{"n": client.D{"$gte": 0}}, client.Inc("n", 1000))
		if err != nil || done.Modified != documents {
			t.Errorf("%+v, %v", done, err)
		}
	}
	stop()
	writers.Wait()
	sum := 0
	for c, err := range client.Find[struct {
		N int `json:"n"`
	}](t.Context(), counters, nil) {
		if err != nil {
			t.Fatal(err)
		}
		sum += c.N
	}
	if want := rounds*documents*1000 + int(written.Load()); sum != want {
		t.Errorf("the counters add up to %d, want %d", sum, want)
	}
}

// TestThousandsByFilter: what names or finds thousands of documents works as what finds a few.
func TestThousandsByFilter(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	items := db.Collection("items")
	const documents = 5100
	b := db.Bulk()
	for i := range documents {
		b.Put(items, fmt.Sprint(i), client.D{"n": i})
	}
	if _, err := b.Do(ctx); err != nil {
		t.Fatal(err)
	}
	if done, err := items.UpdateWhere(ctx, nil, client.Inc("n", 1), client.Limit(documents)); err != nil || done.Modified != documents {
		t.Errorf("a limited update: %+v, %v", done, err)
	}
	ids := make([]string, 10_001)
	for i := range ids {
		ids[i] = fmt.Sprint(i)
	}
	named := client.D{"_id": client.D{"$in": ids}}
	found := 0
	for _, err := range items.Find(ctx, named) {
		if err != nil {
			t.Fatal(err)
		}
		found++
	}
	if found != documents {
		t.Errorf("%d of %d named documents found", found, documents)
	}
	var at client.Timestamp
	if n, err := items.CountWhere(ctx, client.D{"_id": "7"}, client.TimeTo(&at)); err != nil || n != 1 || at == 0 {
		t.Errorf("a count of %d as of %d, %v", n, at, err)
	}
	if done, err := items.DeleteWhere(ctx, named, client.InParts()); err != nil || done.Modified != documents {
		t.Errorf("deleted by ID: %+v, %v", done, err)
	}
}
