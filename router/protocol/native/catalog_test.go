package native

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestRefusalHasTheTime: a refused client learns how late it is, and what is
// shared between refusals stays as it is.
func TestRefusalHasTheTime(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	r := c.Nodes["n1"].Router
	shared := api.Refuse(api.CodeTxnConflict, "a: is held")
	before := uint64(r.Opts.Clock.Now())
	if e := Component[*Server](r).wireError(shared); e.Now <= before || e.Code != shared.Code || e.Message != shared.Message || shared.Now != 0 {
		t.Errorf("%+v of %+v", e, shared)
	}
}
