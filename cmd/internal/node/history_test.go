package node

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

func TestMetricHistoryFile(t *testing.T) {
	t.Parallel()
	root, key := t.TempDir(), newMasterKey(t)
	path := filepath.Join(root, "n1", fileMetrics)
	const marker = 424242
	// session starts the node, checks whether an earlier sample is there, and records one.
	session := func(kept bool, then func(*Node)) {
		t.Helper()
		d, err := StartDev(t.Context(), DevConfig{Dir: root, Shards: 1, Node: Config{MasterKey: key}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer stopDev(t, d)
		n, db := d.nodes[0], dial(t, d)
		marked := func() bool {
			nodes, err := db.MetricHistory(t.Context(), false)
			if err != nil {
				t.Fatal(err)
			}
			return slices.ContainsFunc(nodes[0].Samples, func(s api.MetricSample) bool { return s.Requests == marker })
		}
		if marked() != kept {
			t.Fatalf("the history was kept: %t", !kept)
		}
		routertest.Until(t, "a sample", func() bool {
			n.history.record(api.NodeLoad{}, api.NodeLoad{Requests: marker}, time.Second)
			return marked()
		})
		then(n)
	}
	session(false, func(*Node) {})
	if data, err := os.ReadFile(path); err != nil || !bytes.HasPrefix(data, []byte("IDBCRYPT")) {
		t.Fatalf("the file is not encrypted: %v", err)
	}
	session(true, func(n *Node) {
		if err := n.rewrites.Rotate(t.Context(), "rotation"); err != nil {
			t.Error(err)
		}
	})
	if err := os.Truncate(path, 60); err != nil {
		t.Fatal(err)
	}
	session(false, func(n *Node) {
		if err := os.MkdirAll(filepath.Join(path+".tmp", "obstacle"), 0o700); err != nil {
			t.Fatal(err)
		}
		if n.history.save(t.Context()) == nil || n.Ready() != nil {
			t.Errorf("an unwritable file: ready: %v", n.Ready())
		}
	})
}

// The Go client's gets take the fast path. Only a user who may read everything sees the field.
func TestInsightPermissions(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	ctx, tasks := t.Context(), s.admin.Collection("tasks")
	for i := range 40 {
		s.put("tasks", fmt.Sprint("t", 10+i), client.D{"owner": "bob"})
	}
	text := func(db *client.DB) string {
		report, err := db.Insights(ctx, "tasks")
		s.must(err)
		return fmt.Sprint(report.Insights, report.Notes)
	}
	routertest.Until(t, "an N+1 pattern", func() bool {
		for d, err := range tasks.Find(ctx, nil) {
			s.must(err)
			_, err = tasks.Get(ctx, d.ID)
			s.must(err)
		}
		time.Sleep(50 * time.Millisecond)
		return slices.ContainsFunc(s.Nodes(), func(n *Node) bool {
			return strings.Contains(fmt.Sprint(n.engine.Observer.Snapshot().Counts), "_id _id")
		})
	})
	for range 10 {
		for _, err := range tasks.Find(ctx, nil, client.Skip(5000)) {
			s.must(err)
		}
	}
	monitor, read := client.Grant{Rights: api.RightMonitor, On: "*"}, client.Grant{Rights: api.RightRead, On: "tasks"}
	member := s.user("member", monitor, read)
	if got := text(member); !strings.Contains(got, api.InsightDeepPaging) {
		t.Errorf("a reader: %s", got)
	}
	_, err := tasks.SetAccessPolicy(ctx, client.D{"roles": client.D{"member": client.D{"read": client.D{"owner": "$$user.id"}}}})
	s.must(err)
	for _, db := range []*client.DB{s.user("watcher", monitor), member} {
		routertest.Until(t, "no insights", func() bool { return strings.HasPrefix(text(db), "[] [The documents and queries of 1 collection") })
	}
}
