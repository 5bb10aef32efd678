package shardgroup

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/impossibledb/idb/client/api"
)

// The power fails at points throughout the removal of a replica. After the next start the replica is complete or
// gone, and its successor is empty.
func TestClearCrash(t *testing.T) {
	const documents = 60
	for _, rebuild := range []bool{false, true} {
		t.Run(fmt.Sprintf("rebuild=%v", rebuild), func(t *testing.T) {
			mem := vfs.NewCrashableMem()
			var mu sync.Mutex
			armed := false
			var crashes []vfs.FS
			rng := rand.New(rand.NewPCG(1, 2))
			fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				mu.Lock()
				defer mu.Unlock()
				if armed && len(crashes) < 40 && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
					crashes = append(crashes, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
				}
				return nil
			}))
			arm := func(now bool) {
				mu.Lock()
				defer mu.Unlock()
				armed = now
			}
			spec := GroupSpec{ID: 1, Members: []Member{{Node: "n1"}}}
			stable := newMemStable()
			h, stop := lone(t, fs, stable, nil)
			g, err := h.StartGroup(spec)
			if err != nil {
				t.Fatal(err)
			}
			eventually(t, "a leader", g.IsLeader)
			if _, err := g.Propose(ctxFor(t, 5*time.Second), own()); err != nil {
				t.Fatal(err)
			}
			for i := range documents {
				if _, err := g.Propose(ctxFor(t, 5*time.Second), write(api.OpPut, fmt.Sprintf("d%d", i), raw(t, map[string]any{"v": i}))); err != nil {
					t.Fatal(err)
				}
			}
			arm(true)
			if rebuild {
				spec.Generation = 1
				_, err = h.Rebuild(spec)
			} else {
				err = h.Discard(1)
			}
			arm(false)
			if err != nil {
				t.Fatal(err)
			}
			stop()
			gone := 0
			for i, fs := range crashes {
				h, stop := lone(t, fs, stable.clone(), nil)
				if err := h.Recover(); err != nil {
					t.Fatalf("after crash %d a part of the replica is left: %v", i, err)
				}
				if g, ok := h.Group(1); !ok {
					gone++
				} else {
					whole := g.Generation() == 0
					if whole { // the log has more than the state
						eventually(t, "a leader", g.IsLeader)
					} else {
						gone++
					}
					if n, _, err := g.Machine().Count(1); err != nil || whole != (n == documents) || !whole && n > 0 {
						t.Fatalf("after crash %d a part of the replica is left: %d documents of %d, generation %d, %v", i, n, documents, g.Generation(), err)
					}
				}
				stop()
			}
			if gone == 0 || gone == len(crashes) {
				t.Errorf("%d crashes, after %d of them the replica is gone: the test did not reach both sides", len(crashes), gone)
			}
		})
	}
}
