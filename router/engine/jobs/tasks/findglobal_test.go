package tasks

import (
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestGlobalIndexExpires: documents expire by a global index too, and their entries go with them.
func TestGlobalIndexExpires(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i, seen := range []string{"2020-01-01", "2020-01-01", "2090-01-01"} {
		c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: Value(t, `{"seen":{"$date":"`+seen+`T00:00:00Z"}}`)})
	}
	spec := Global(By("seen"))
	spec.Expires = true
	x := c.CreateByValue(t, "items", spec)
	if n := c.Held(t, "items", x); n != 3 {
		t.Errorf("%d entries, want 3", n)
	}
	for _, node := range c.Nodes {
		if _, err := Component[*Tasks](node.Router).expire(t.Context(), func() (time.Time, bool) { return time.Now(), true }); err != nil {
			t.Fatal(err)
		}
	}
	if n := c.Held(t, "items", x); n != 1 {
		t.Errorf("%d entries are left, want 1", n)
	}
}
