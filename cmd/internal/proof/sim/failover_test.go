package sim

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
)

// TestFailoverTime: every group accepts writes again within a few election timeouts of a leader's death.
func TestFailoverTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := NewCluster(ClusterOptions{Log: testLog(t), Shards: 3})
		defer c.Close()
		if err := c.Form(ctx); err != nil {
			t.Fatal(err, c.Notes())
		}
		db, err := c.Dial(ctx, "c1")
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		writeAll := func() {
			for i := range 20 {
				if _, err := db.Collection("things").Put(ctx, fmt.Sprint(i), client.D{"n": i}); err != nil {
					t.Fatal(err)
				}
			}
		}
		writeAll()
		killed := time.Now()
		for _, n := range c.Nodes {
			if n.Leads(1) {
				n.Kill()
				break
			}
		}
		writeAll()
		took := time.Since(killed)
		t.Logf("the writes took %v", took)
		if took > 5*time.Second {
			t.Error("want at most 5s")
		}
	})
}
