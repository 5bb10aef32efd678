package engine

import (
	"testing"
	"testing/synctest"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
)

// A transaction that only reads commits beside writers, and those that write stop taking snapshots.
func TestReadOnlyInteractive(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := newJobCluster(t, 1)
		admin := c.engines[0].NewSession(nil)
		ctx, id := t.Context(), OperationID{Key: "k"}
		run := func(firstRead string, writes bool) (snapshot bool, err error) {
			synctest.Wait()
			id.Number++
			tx, err := admin.BeginInteractive(ctx, id, firstRead, nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := tx.Tx().Query(ctx, api.FindRequest{Collection: "items"}); err != nil {
				t.Fatal(err)
			}
			update := Statement{Collection: "items", Filter: routertest.Value(t, `{"_id":"d0"}`), Update: routertest.Value(t, `{"$inc":{"n":1}}`)}
			if !writes {
				c.Put("n1", "items", "concurrent", routertest.M{})
			} else if _, err := admin.Execute(ctx, BatchOptions{Tx: tx}, []Statement{update}); err != nil {
				t.Fatal(err)
			}
			tx.Release(ctx, false)
			_, err = admin.CommitInteractive(ctx, id, "")
			return tx.strict, err
		}
		for i := range 2 * untriedSnapshots {
			if snapshot, err := run("transfer", true); err != nil || snapshot != (i < untriedSnapshots) {
				t.Fatalf("transfer %d: snapshot %t, %v", i, snapshot, err)
			}
			if _, err := run("report", false); err != nil {
				t.Fatalf("report %d: %v", i, err)
			}
		}
		if _, err := run("transfer", false); router.CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("outdated reads without a snapshot: %v", err)
		}
		if _, err := run("transfer", false); err != nil {
			t.Errorf("its retry: %v", err)
		}
	})
}
