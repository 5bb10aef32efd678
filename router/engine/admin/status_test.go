package admin

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// A status is there within its time whoever is down or silent, and says who.
func TestClusterStatus(t *testing.T) { InVirtualTime(t, testClusterStatus) }

func testClusterStatus(t *testing.T) {
	c := NewFakeCluster(t, 4, 4)
	c.Down["n2"] = true
	block := make(chan struct{})
	defer close(block)
	c.Mu.Lock()
	c.Intercept = func(_, to placement.NodeID, _ api.Kind) error {
		if to == "n3" {
			select {
			case <-block:
			case <-time.After(150 * time.Millisecond): // the call's own deadline
			}
			return context.DeadlineExceeded
		}
		return nil
	}
	c.Mu.Unlock()
	start := time.Now()
	var status api.ClusterStatus
	if err := c.Serve("n1", api.KindClusterStatus, nil, &status); err != nil {
		t.Fatal(err)
	}
	if d := time.Since(start); d > time.Second {
		t.Errorf("it took %v", d)
	}
	want := map[string]string{"n1": "", "n2": "connection refused", "n3": "no answer within", "n4": ""}
	if len(status.Nodes) != len(want) {
		t.Fatalf("%d nodes", len(status.Nodes))
	}
	for _, n := range status.Nodes {
		if w := want[n.ID]; w == "" && (n.Error != "" || n.Status.Node.ID != n.ID) || !strings.Contains(n.Error, w) {
			t.Errorf("%s: error %q, status of %q", n.ID, n.Error, n.Status.Node.ID)
		}
	}
	for _, g := range status.Topology.Groups {
		if g.Leader != string(c.Groups[placement.GroupID(g.ID)].Leading()) || g.Term != 3 {
			t.Errorf("group %d: leader %q in term %d", g.ID, g.Leader, g.Term)
		}
	}
}
