package node

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client"
)

// TestTransactionReads: what transactions read is as of one moment and proved, also where a document
// is missing, beside the loop over a query, and after a loop that was left.
func TestTransactionReads(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	put := func(c, id string, n int) {
		if _, err := db.Collection(c).Put(ctx, id, client.D{"n": n}); err != nil {
			t.Fatal(err)
		}
	}

	// One of them deletes the document. The others find it gone, and have nothing to write.
	put("jobs", "j", 1)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			err := db.Transact(ctx, func(tx *client.Tx) error {
				_, err := tx.Collection("jobs").Get(ctx, "j")
				if errors.Is(err, client.ErrNotFound) {
					return nil
				}
				return errors.Join(err, tx.Collection("jobs").Delete("j"))
			})
			if err != nil {
				t.Errorf("take a job that may be gone: %v", err)
			}
		})
	}
	all.Wait()

	put("a", "x", 1)
	put("b", "x", 1)
	write := sync.OnceValue(func() error {
		return db.Transact(ctx, func(o *client.Tx) error {
			return errors.Join(o.Collection("a").Put("x", client.D{"n": 2}), o.Collection("b").Put("x", client.D{"n": 2}))
		})
	})
	err := db.Transact(ctx, func(tx *client.Tx) error {
		for one, err := range tx.Collection("a").Find(ctx, client.D{"_id": "x"}) {
			if err != nil {
				return err
			}
			n, _ := one.Get("n")
			if err := write(); err != nil {
				return err
			}
			other, err := tx.Collection("b").Get(ctx, "x")
			if err != nil {
				return err
			}
			if m, _ := other.Get("n"); fmt.Sprint(m) != fmt.Sprint(n) {
				t.Errorf("a transaction reads %v, and then %v of another document that always has the same", n, m)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}

	// Reads of 1 KiB each and one write leave no room for the range of a query.
	ids := make([]string, 18<<10-1)
	for i := range ids {
		ids[i] = fmt.Sprintf("%01008d", i)
	}
	tx := db.Begin()
	for some := range slices.Chunk(ids, 5000) {
		if _, err := tx.Collection("a").GetMany(ctx, some); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Collection("b").Put(ids[0][:980], client.D{"n": 1}); err != nil {
		t.Fatal(err)
	}
	for range tx.Collection("a").Find(ctx, client.D{"n": 2}) {
		break
	}
	if _, err := tx.Commit(ctx); err == nil {
		t.Error("a transaction commits that has read more than it can prove")
	}
}
