package chaos

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/placement"
)

// before is the idb command of the build before this one; scripts/rolling.sh builds it.
var before = flag.String("before", "", "the idb command of the build before this one, for TestRollingUpgrade")

// TestRollingUpgrade restarts the nodes of a cluster under load, one after the other, with
// this build, then with the one before it, and with this one again. If this build has a new
// cluster level, it ends the upgrade, after which a node with the older build is refused. Every
// operation of the clients has an answer, and the answers are true.
func TestRollingUpgrade(t *testing.T) {
	if *before == "" {
		t.Skip("needs -before (make test-all PARTS=rolling)")
	}
	current := *command
	*command = *before
	c := start(t, Options{})
	*command = current
	ctx := within(t, 9*time.Minute) // a busy machine takes half of that
	load, err := StartLoad(ctx, c.URL(), LoadOptions{
		Workloads: releasedWorkloads(t, c), Seed: choices(t).Uint64(),
		Pace: 5 * time.Millisecond, Patient: true, Patience: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	progress := func(operations int) {
		t.Helper()
		if err := load.Progress(ctx, operations); err != nil {
			t.Fatal(err)
		}
	}
	idb := func(want string, fails bool, args ...string) {
		t.Helper()
		out, err := c.Command(ctx, args...)
		if err != nil {
			out += err.Error()
		}
		if (err != nil) != fails || !strings.Contains(out, want) {
			t.Fatalf("idb %s says %s, want %q", strings.Join(args, " "), out, want)
		}
	}
	restart := func(n *Node, binary string) {
		t.Helper()
		if err := n.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		c.Use(binary)
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		if err := n.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}
		c.Use(current)
		idb("", false, "cluster", "status", "--check", "--wait", "60s")
		progress(100)
	}

	db := dial(t, c)
	formed, err := db.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	raisesLevel := formed.Topology.Level < uint32(placement.LatestLevel)

	progress(300)
	for _, way := range []string{current, *before, current} {
		for i, n := range c.Nodes {
			restart(n, way)
			if i == 0 && way == current && raisesLevel {
				idb("n2, n3: still running an older version", true, "cluster", "finalize")
			}
		}
	}
	if raisesLevel {
		idb("idb cluster finalize enables", false, "cluster", "status")
		if formed.Topology.Level < uint32(placement.Level4) {
			idb("", false, "put", "items", "a", "{}")
			idb("idb cluster finalize", true, "index", "create", "items", "n", "--where", `{"n":{"$in":[1,2]}}`)
		}
		idb("the cluster is at level", false, "cluster", "finalize")
		for {
			status, err := db.Status(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if status.Topology.Level == uint32(placement.LatestLevel) {
				break
			}
			progress(10)
		}
		progress(300)

		// There is no way back any more.
		late := c.Nodes[1]
		if err := late.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		c.Use(*before)
		if err := late.Start(); err != nil {
			t.Fatal(err)
		}
		for {
			if running, err := late.Running(); !running {
				// It meets the new level, or first an index that was created at that level.
				if err == nil || !strings.Contains(err.Error(), "cluster level") && !strings.Contains(err.Error(), "written by a newer version") {
					t.Fatalf("a node with an older build ended and did not say why: %v", err)
				}
				t.Log(late.LogTail(2))
				break
			}
			progress(10)
		}
		late.Kill()
		c.Use(current)
		if err := c.Heal(ctx); err != nil {
			t.Fatal(err)
		}
		progress(300)
	}
	load.Stop()
	for name, n := range load.Counts() {
		if n.Unknown != 0 {
			t.Errorf("%s: %d operations had no answer, %d had", name, n.Unknown, n.Answered)
		}
	}
	for _, w := range load.Workloads() {
		for _, s := range w.Recorder().Timeline() {
			if s.Outcome == history.Unknown {
				t.Logf("%s, from %v to %v: %s", s.Name, s.Call, s.Return, s.Reason)
			}
		}
	}
	report, err := load.Judge(ctx, t.ArtifactDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(report)
}
