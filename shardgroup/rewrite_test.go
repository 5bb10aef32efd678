package shardgroup

import (
	"bytes"
	"crypto/rand"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/placement"
)

func filesWith(dir, text string) (names []string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if b, _ := os.ReadFile(path); bytes.Contains(b, []byte(text)) {
			names = append(names, filepath.Base(path))
		}
		return nil
	})
	return names
}

// The placement group's entries and snapshots are encrypted, vanish from the free pages when they are truncated, and
// reach nodes with other keys or none.
func TestRewritePlacement(t *testing.T) {
	keys := map[placement.NodeID]*crypt.Keyring{"n1": crypt.NewKeyring(), "n2": crypt.NewKeyring()}
	c := newCluster(t, 3, 0, func(id placement.NodeID, cfg *Config) { cfg.Keys = keys[id] })
	defer c.close()
	var members []Member
	for _, id := range c.order {
		members = append(members, Member{Node: id, Incarnation: "1"})
	}
	start := func(id placement.NodeID) {
		if _, err := c.node(id).host.StartPlacement(members, &lines{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range c.order {
		start(id)
	}
	// rewrite commits a line, and has the running nodes truncate it from their logs.
	rewrite := func(line string, running ...placement.NodeID) {
		var b Barrier
		c.wait("a barrier", func() bool {
			for _, id := range running {
				if _, err := c.node(id).host.Placement().Propose(ctxFor(t, 5*time.Second), []byte(line)); err == nil {
					b, _ = c.node(id).host.Barrier(ctxFor(t, 5*time.Second))
				}
			}
			return len(b) > 0
		})
		for _, id := range running {
			if err := c.node(id).host.AwaitBarrier(ctxFor(t, time.Minute), b); err != nil {
				t.Fatal(err)
			}
		}
		for _, id := range running {
			n, want := c.node(id), ""
			if keys[id] != nil {
				keys[id].Add(keys[id].Active()+1, []byte(rand.Text()+"123456"))
			} else if want = "state.bin"; len(filesWith(n.dir, line)) == 0 {
				t.Fatalf("the search finds nothing on %s", id)
			}
			if err := n.host.Rewrite(ctxFor(t, time.Minute), b); err != nil {
				t.Fatal(err)
			}
			u, err := n.host.Usage()
			if got := strings.Join(filesWith(n.dir, line), " "); got != want || err != nil || u.Except(keys[id].Active()) != 0 {
				t.Fatalf("%s has the line in %q, want %q; usage %v, %v", id, got, want, u, err)
			}
		}
	}
	for away, running := range map[placement.NodeID][]placement.NodeID{"n3": {"n1", "n2"}, "n1": {"n2", "n3"}} {
		gone, line := c.stop(away), rand.Text()
		rewrite(line, running...)
		c.start(gone.id, gone.dir)
		start(away)
		c.wait("a snapshot", func() bool { return strings.Contains(c.node(away).host.Placement().machine.(*lines).String(), line) })
		if found := filesWith(gone.dir, line); (len(found) == 0) != (keys[away] != nil) {
			t.Errorf("%s has the received snapshot in %v", away, found)
		}
	}

	// A node that has left keeps only its votes.
	last := rand.Text()
	rewrite(last, c.order...)
	h := c.node("n3").host
	if err := h.LeavePlacement(); err != nil {
		t.Fatal(err)
	}
	if err := h.Rewrite(ctxFor(t, time.Minute), nil); err != nil || filesWith(h.cfg.Dir, last) != nil {
		t.Errorf("after leaving: %v, the line is in %v", err, filesWith(h.cfg.Dir, last))
	}
}
