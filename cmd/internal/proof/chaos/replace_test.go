package chaos

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/check"
)

// TestOperationsReplace replaces, adds, drains and removes nodes
// while clients write. No write fails, and all
// replicas are equal in the end.
func TestOperationsReplace(t *testing.T) {
	c := start(t, Options{Shards: 2})
	ctx := within(t, 5*time.Minute)
	db := dial(t, c)
	writing, stop := context.WithCancel(ctx)
	defer stop()
	var writers sync.WaitGroup
	var written, failed atomic.Int64
	for w := range 4 {
		writers.Go(func() {
			for i := 0; writing.Err() == nil; i++ {
				one, cancel := context.WithTimeout(ctx, 30*time.Second)
				_, err := db.Collection("users").Put(one, fmt.Sprintf("w%d-%d", w, i%500), client.D{"n": i})
				cancel()
				if err != nil {
					failed.Add(1)
					t.Errorf("a write failed: %v", err)
					return
				}
				written.Add(1)
			}
		})
	}
	lines := []string{ // idb node starts that node with an empty directory and --join
		"idb node --id n3", "idb cluster replace n3 --wait 1h",
		"idb node --id n4", "idb cluster replace n2 --with n4 --wait 1h",
		"idb node --id n5", "idb cluster add n5 --wait 1h",
		"idb cluster drain n1 --wait 1h", "idb cluster add n1 --wait 1h",
		"idb cluster remove n5 --wait 1h",
	}
	nodes := map[string]*Node{}
	for _, n := range c.Nodes {
		nodes[n.ID] = n
	}
	for _, line := range lines {
		words := strings.Fields(line)
		t.Log(line)
		if words[1] != "node" {
			if out, err := c.Command(ctx, words[1:]...); err != nil {
				t.Fatalf("%s: %v\n%s\n%s", line, err, out, c.LogTails(20))
			}
			continue
		}
		id := words[3]
		n := nodes[id]
		if n != nil {
			if err := c.Lose(n); err != nil {
				t.Fatal(err)
			}
		} else {
			var err error
			if n, err = c.Add(); err != nil {
				t.Fatal(err)
			}
			if nodes[id] = n; n.ID != id {
				t.Fatalf("the next node is %s, want %s", n.ID, id)
			}
		}
		if err := c.AwaitJoining(ctx, n); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	writers.Wait()
	t.Logf("%d writes, %d failed", written.Load(), failed.Load())
	report, err := check.Run(ctx, db, check.Options{RateKiB: 1 << 20})
	if err != nil || report.Verdict() != check.Equal {
		t.Errorf("the replicas in the end: %+v, %v", report, err)
	}
	status, err := c.Command(ctx, "cluster", "status", "--wait", "60s")
	if err != nil || strings.Contains(status, "Problems") || strings.Contains(status, "n2 ") || strings.Contains(status, "n5 ") {
		t.Errorf("%v\n%s", err, status)
	}
}
