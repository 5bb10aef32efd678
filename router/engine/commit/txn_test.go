package commit

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// A write's condition may fail only because the transaction has read an outdated document in another partition.
func TestStaleReadPrecedesFailedCondition(t *testing.T) {
	for _, groups := range []int{1, 4} {
		c := NewFakeCluster(t, 2, groups)
		old := c.Put("n1", "users", "read", M{"n": 1}).Time
		current := c.Put("n1", "users", "read", M{"n": 2}).Time
		users, _ := c.Places.View().Collection("users")
		for i := range 8 {
			for at, want := range map[uint64]api.Code{old: api.CodeTxnConflict, current: api.CodeNotFound} {
				_, e := Component[*Committer](c.Nodes["n1"].Router).Commit(t.Context(), &api.CommitRequest{
					ID: c.RequestID(), Attempt: uint32(1 + i%orderedFrom),
					Collections: []api.TxnCollection{{
						Name: "users", Number: uint32(users.ID), Reads: []api.TxnRead{{ID: "read", At: at}},
						Writes: []api.WriteItem{{Op: api.OpDelete, ID: fmt.Sprint("missing", i)}},
					}},
				})
				if e == nil || e.Code != want {
					t.Errorf("%d groups, document %d: %v, want code %d", groups, i, e, want)
				}
			}
		}
	}
}
