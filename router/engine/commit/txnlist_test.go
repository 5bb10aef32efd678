package commit

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// A listing waits only briefly for groups without a leader, and for all of them at once.
func TestListWithoutLeaders(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := NewFakeCluster(t, 3, 4)
		for _, g := range c.Groups {
			g.Mu.Lock()
			g.Leader = ""
			g.Mu.Unlock()
		}
		began := time.Now()
		list, e := Component[*Committer](c.Nodes["n1"].Router).ListTxns(t.Context(), &api.TxnListRequest{})
		if e != nil || len(list.Missing) != len(c.Groups) {
			t.Fatalf("%+v, %v", list, e)
		}
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the listing took %v", took)
		}
	})
}
