package commit

import (
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/engine/auth"
)

func TestLockOwners(t *testing.T) {
	var o lockOwners
	o.init()
	first, second := auth.NewPrincipal(&wire.ConnInfo{Remote: "first"}, ""), auth.NewPrincipal(&wire.ConnInfo{Remote: "second"}, "")
	id := func(n uint64) api.RequestID { return api.RequestID{Time: n} }
	lock := func(c *auth.Principal, n uint64, document string) {
		o.locks(c, &api.LockRequest{ID: id(n), Collection: "users", Document: document}, time.Minute)
	}
	lock(first, 1, "a")
	lock(first, 1, "a") // again, for longer
	lock(first, 2, "b")
	lock(first, 3, "c")
	lock(second, 2, "d") // came back over another connection
	o.forget(id(3))      // has committed
	for _, c := range []struct {
		caller *auth.Principal
		want   string // transactions and how many documents each has
	}{{first, "[1:1]"}, {first, "[]"}, {second, "[2:2]"}} {
		got := []string{}
		for _, req := range o.take(c.caller) {
			got = append(got, fmt.Sprintf("%d:%d", req.ID.Time, len(req.Collections[0].Reads)))
		}
		if fmt.Sprint(got) != c.want || o.has(c.caller) {
			t.Errorf("%s: %v, want %s", c.caller.Address(), got, c.want)
		}
	}

	// Who commits at another node is forgotten when the locks have expired.
	for n := range uint64(10 * minSweep) {
		o.locks(first, &api.LockRequest{ID: id(n), Collection: "users", Document: "a"}, -time.Second)
	}
	if len(o.txns) > 2*minSweep || len(o.conns[first]) != len(o.txns) || o.count.Load() != int64(len(o.txns)) {
		t.Errorf("%d transactions are remembered, %d of the connection", len(o.txns), len(o.conns[first]))
	}
}
