package engine

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// TestUniqueAtWrite compares random transactions with a map: a write fails exactly if it would make two
// documents hold one value, and a transaction whose writes have passed commits.
func TestUniqueAtWrite(t *testing.T) {
	c := routertest.NewFakeCluster(t, 3, 4)
	s, ctx := nodeSession(c), t.Context()
	c.Put("n1", "c", "d0", routertest.M{"k": 0})
	c.CreateUnique(t, "c", routertest.By("k"))
	stored := map[string]int{"d0": 0}
	rng := rand.New(rand.NewPCG(1, 2))
	duplicates, commits := 0, 0
	for round := range 150 {
		tx, model := s.Begin(session.Options{CheckUnique: true, From: c.Clock.Now()}), maps.Clone(stored)
		want := api.CodeOK
		for step := 0; step < 4 && want == api.CodeOK; step++ {
			id, k := fmt.Sprint("d", rng.IntN(4)), rng.IntN(7)
			set := routertest.Value(t, fmt.Sprintf(`{"$set":{"k":%d}}`, k))
			_, exists := model[id]
			model[id] = k
			var err error
			switch how := rng.IntN(4); {
			case how == 0 && exists:
				delete(model, id)
				_, err = tx.Write(ctx, "c", api.WriteItem{Op: api.OpDelete, ID: id})
			case how == 1:
				_, err = tx.Write(ctx, "c", api.WriteItem{Op: api.OpUpsert, ID: id, Body: set})
			case how == 2:
				filter := routertest.Value(t, fmt.Sprintf(`{"_id":%q}`, id))
				_, err = tx.WriteWhere(ctx, &session.FilterWrite{Query: api.FindRequest{Collection: "c", Filter: filter, Update: set, Upsert: true}})
			default:
				_, err = tx.Write(ctx, "c", api.WriteItem{Op: api.OpPut, ID: id, Body: routertest.Body(t, routertest.M{"k": k})})
			}
			if len(slices.Compact(slices.Sorted(maps.Values(model)))) < len(model) {
				want, duplicates = api.CodeDuplicateValue, duplicates+1
			}
			if api.CodeOf(err) != want {
				t.Fatalf("round %d, step %d: from %v to %v: %v, but the model says %s", round, step, stored, model, err, want)
			}
		}
		switch _, err := tx.Commit(ctx); {
		case err == nil && want == api.CodeOK:
			stored, commits = model, commits+1
		case api.CodeOf(err) == api.CodeTxnConflict: // with the locks of the previous commit
		case api.CodeOf(err) != want:
			t.Fatalf("round %d: commit: %v, want %s", round, err, want)
		}
	}
	if duplicates < 20 || commits < 5 {
		t.Errorf("%d of 150 transactions had a duplicate, and %d committed", duplicates, commits)
	}

	// A statement reports its first duplicate.
	var items []api.WriteItem
	for i, k := range []int{100, 101, 100, 101} {
		items = append(items, api.WriteItem{Op: api.OpInsert, ID: fmt.Sprint("new", i), Body: routertest.Body(t, routertest.M{"k": k})})
	}
	n, err := s.Begin(session.Options{CheckUnique: true}).Write(ctx, "c", items...)
	if want := "c/new2: k 100 is held by new0 (unique index k_1)"; n != 2 || fmt.Sprint(err) != want {
		t.Errorf("item %d: %v, want %s", n, err, want)
	}
}
