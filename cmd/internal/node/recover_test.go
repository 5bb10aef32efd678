package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
)

// An administrator looks at the data of a node that runs as another user. The node can open it
// afterwards: everything is still its own.
func TestStoppedStaysWithItsOwner(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root (make test-all PARTS=long-node)")
	}
	const user = 12345
	real, dir := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(real, dir); err != nil {
		t.Fatal(err)
	}
	stopDev(t, startDev(t, dir, 1))
	each := func(do func(path string) error) {
		t.Helper()
		if err := filepath.WalkDir(real, func(path string, _ os.DirEntry, err error) error { return errors.Join(err, do(path)) }); err != nil {
			t.Fatal(err)
		}
	}
	each(func(path string) error { return os.Lchown(path, user, user) })
	n1, err := (Config{DataDir: filepath.Join(dir, "n1")}).OpenStopped()
	if err != nil {
		t.Fatal(err)
	}
	if err := n1.Close(); err != nil {
		t.Fatal(err)
	}
	each(func(path string) error {
		info, err := os.Lstat(path)
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != user {
			t.Errorf("%s belongs to the administrator", path)
		}
		return err
	})
}

// Two of three nodes are lost for ever. The third takes every group over, has all that it
// had, and writes on. Copies of the lost directories are refused when they come back, also
// together, where they would be a majority.
func TestRecoverAlone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	at := func(id string) string { return filepath.Join(dir, id) }
	d := startDev(t, dir, 3)
	db := dial(t, d)
	for i := range 50 {
		if _, err := db.Collection("users").Put(t.Context(), fmt.Sprint("u", i), client.D{"n": i}); err != nil {
			t.Fatal(err)
		}
	}
	db.Close()
	awaitSame(t, d) // what n1 lacks would be lost
	stopDev(t, d)

	n1, err := (Config{DataDir: at("n1")}).OpenStopped()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (Config{DataDir: at("n1")}).OpenStopped(); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("a directory that is in use: %v", err)
	}
	report, err := n1.Report()
	if err != nil {
		t.Fatal(err)
	}
	plan, err := admin.PlanRecovery([]*admin.Report{report}, []placement.NodeID{"n2", "n3"})
	if err != nil || len(plan.Groups) != 4 {
		t.Fatalf("%+v, %v", plan, err)
	}
	for _, g := range plan.Groups {
		if !g.Whole || g.Index == 0 || g.Written.IsZero() || len(g.Members) != 3 {
			t.Errorf("%+v", g)
		}
	}
	why := plan.Recovery(time.Now())
	why.Groups[0].Index = 1 // of the placement group: as if the node had heard of more than it has
	if err := n1.TakeOver(plan.KeptBy("n1"), why); err != nil {
		t.Fatal(err)
	}
	if s, err := placement.Cached(vfs.OS(), filepath.Join(at("n1"), fileTopology)); err != nil || s == nil || s.Applied != 0 {
		t.Errorf("the node starts with what the placement group has lost: %+v, %v", s, err)
	}
	if again, err := n1.Report(); err != nil || len(again.Replicas[1].Members) != 1 {
		t.Errorf("afterwards: %+v, %v", again, err)
	}
	if err := n1.Close(); err != nil {
		t.Fatal(err)
	}

	const free = "127.0.0.1:0"
	start := func(id string, peers map[string]string) (*Node, error) {
		return Start(t.Context(), Config{ID: id, DataDir: at(id), ClientAddr: free, PeerAddr: free, HTTPAddr: free, Peers: peers}, nil)
	}
	left, err := start("n1", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = left.Close() }()
	db, err = client.Dial(t.Context(), left.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if n, err := db.Collection("users").Count(t.Context()); err != nil || n != 50 {
		t.Fatalf("%d documents are left, %v", n, err)
	}
	if _, err := db.Collection("users").Put(t.Context(), "new", client.D{"n": 1}); err != nil {
		t.Fatal(err)
	}
	if v, err := left.places.WaitFor(t.Context(), func(v *placement.View) bool { return len(v.Recoveries) > 0 }); err != nil || !v.Lost("n2") || !v.Lost("n3") || v.Lost("n1") {
		t.Errorf("the cluster knows %+v, %v", v.Recoveries, err)
	}

	// Both at once: they know each other's addresses, and that of n1.
	errs := make(chan error, 2)
	for _, id := range []string{"n2", "n3"} {
		go func() {
			n, err := start(id, map[string]string{"n1": left.info().PeerAddr})
			if err == nil {
				_ = n.Close()
			}
			errs <- err
		}()
	}
	for range 2 {
		if err := <-errs; err == nil || !strings.Contains(err.Error(), "was declared lost on") {
			t.Errorf("a lost node comes back: %v", err)
		}
	}
	if _, err := os.Stat(at("n2")); err != nil {
		t.Error(err)
	}
}

// awaitSame waits until all replicas of the shard groups have applied the same.
func awaitSame(t *testing.T, d *Dev) {
	t.Helper()
	for late := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		same := true
		for _, g := range d.nodes[0].places.View().Groups {
			var least, most uint64
			for i, n := range d.nodes {
				r, ok := n.host.Group(g.ID)
				if !ok {
					t.Fatalf("%s runs no replica of %s", n.ID(), g.ID)
				}
				applied := r.Machine().Applied()
				if most = max(most, applied); i == 0 || applied < least {
					least = applied
				}
			}
			same = same && least == most
		}
		if same {
			return
		}
		if time.Now().After(late) {
			t.Fatal("the replicas do not come to the same entry")
		}
	}
}
