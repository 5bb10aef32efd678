package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// mark has the leader begin a check, and retries across leader changes.
func (c *cluster) mark(g placement.GroupID, k fsm.Mark) (id [16]byte, index uint64) {
	c.t.Helper()
	c.wait("a mark", func() bool {
		for i := range k.ID {
			k.ID[i] = byte(rand.Uint32())
		}
		var err error
		index, err = c.leader(g).BeginCheck(ctxFor(c.t, 5*time.Second), k)
		return err == nil
	})
	return k.ID, index
}

// Replicas under constant writes get the same result in every check, even while one of them stops and restarts.
func TestMarksUnderLoad(t *testing.T) {
	check := noLeaks(t)
	c := seeded(t, 3, 2, func(_ placement.NodeID, cfg *Config) { cfg.SnapshotBytes, cfg.TrailingEntries = 64<<10, 64 })
	body := raw(t, map[string]any{"text": "some text that takes a little room"})
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				g := placement.GroupID(1 + w%2)
				for _, id := range c.order {
					if gr := c.group(id, g); gr != nil && gr.IsLeader() {
						ctx, cancel := context.WithTimeout(context.Background(), time.Second)
						_, _ = gr.Propose(ctx, write(api.OpPut, fmt.Sprintf("d%d-%d", w, i%50), body)) // of no interest here
						cancel()
					}
				}
			}
		}()
	}
	compared := 0
	compare := func(nodes ...placement.NodeID) {
		for _, s := range c.specs {
			id, index := c.mark(s.ID, fsm.Mark{State: true, To: 100})
			var first *fsm.Findings
			for _, n := range nodes {
				f, err := c.group(n, s.ID).CheckResult(ctxFor(t, 10*time.Second), id, index)
				if errors.Is(err, ErrNoCheckResult) {
					continue // it was sent a snapshot beyond
				}
				if err != nil {
					t.Fatalf("%s on %s: %v", s.ID, n, err)
				}
				if f.Index != index || f.FaultsFound != 0 {
					t.Errorf("%s on %s, marked at %d: found at %d %+v", s.ID, n, index, f.Index, f.Faults)
				}
				if first == nil {
					first = f
				} else if compared++; !reflect.DeepEqual(first, f) {
					t.Fatalf("%s on %s found\n%+v\nothers\n%+v", s.ID, n, f, first)
				}
			}
		}
	}
	for range 10 {
		compare("n1", "n2", "n3")
	}
	away := c.stop("n3")
	compare("n1", "n2")
	c.restart(away)
	for range 5 {
		compare("n1", "n2", "n3")
	}
	close(stop)
	wg.Wait()
	if compared < 2*2*10 {
		t.Errorf("%d comparisons", compared)
	}
	c.close()
	check()
}

// A check that a replica has passed without a result fails. One that it has not reached yet is waited for.
func TestFindingsOfPassedMarks(t *testing.T) {
	c := seeded(t, 3, 1, nil)
	id, index := c.mark(1, fsm.Mark{State: true})
	var other [16]byte
	for _, n := range c.order {
		if _, err := c.group(n, 1).CheckResult(ctxFor(t, 10*time.Second), id, index); err != nil {
			t.Errorf("%s: %v", n, err)
		}
		if _,
			err := c.group(n, 1).CheckResult(ctxFor(t, 10*time.Second), other, index); !errors.Is(err, ErrNoCheckResult) {
			t.Errorf("%s: %v", n, err)
		}
		if _, err := c.group(n, 1).CheckResult(ctxFor(t, 10*time.Millisecond), other, index+1000); !errors.Is(err, ErrTimeout) {
			t.Errorf("%s: %v", n, err)
		}
	}
	// After a restart a node replays the check's entry, which has no waiter.
	n := c.restart(c.stop("n3"))
	c.equal(1)
	g, _ := n.host.Group(1)
	if _, err := g.CheckResult(ctxFor(t, 10*time.Second), id, index); !errors.Is(err, ErrNoCheckResult) {
		t.Error(err)
	}
	// Many marks at once: the oldest give way, nothing stays pinned.
	for range 3 * maxQueuedChecks {
		c.mark(1, fsm.Mark{State: true, To: 100, RateKiB: 1})
	}
	id, index = c.mark(1, fsm.Mark{State: true})
	if _, err := c.leader(1).CheckResult(ctxFor(t, 10*time.Second), id, index); err != nil {
		t.Error(err)
	}
}

// A row that one replica's engine was given behind its back shows in its sums.
func TestMarkShowsDifference(t *testing.T) {
	c := seeded(t, 3, 1, nil)
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 1})))
	c.equal(1)
	g := c.group("n2", 1)
	b := g.Machine().Engine().NewBatch(0)
	key := mvcc.AppendTime(mvcc.AppendDocument(nil, 1, 0, 1, "zzz"), 1)
	err := b.Set(key, mvcc.AppendRow(nil, &mvcc.Row{Version: 1, Created: 1, Body: raw(t, map[string]any{})}))
	if err = errors.Join(err, b.Commit(0), b.Close()); err != nil {
		t.Fatal(err)
	}
	id, index := c.mark(1, fsm.Mark{State: true, To: 1})
	found := map[placement.NodeID]*fsm.Findings{}
	for _, n := range c.order {
		if found[n], err = c.group(n, 1).CheckResult(ctxFor(t, 10*time.Second), id, index); err != nil {
			t.Fatal(err)
		}
	}
	sum := func(n placement.NodeID, i int) uint64 { return found[n].Partitions[i].Sum }
	if sum("n1", 0) != sum("n2", 0) || sum("n1", 1) == sum("n2", 1) || sum("n1", 1) != sum("n3", 1) {
		t.Error("the planted row does not show, or not where it is")
	}
}

// A check that is polled has no time limit. One that is not polled ends.
func TestLongSurvey(t *testing.T) {
	usual := checkIdleTimeout
	t.Cleanup(func() { checkIdleTimeout = usual }) // when the cluster is closed
	checkIdleTimeout = time.Second
	c := seeded(t, 1, 1, nil)
	body := raw(t, map[string]any{"text": strings.Repeat("x", 64<<10)})
	for i := range 16 {
		c.must(1, write(api.OpPut, fmt.Sprint(i), body))
	}
	k := fsm.Mark{State: true, To: 100, RateKiB: 300}
	id, index := c.mark(1, k)
	began := time.Now()
	_, err := c.leader(1).CheckResult(ctxFor(t, 50*time.Millisecond), id, index)
	for errors.Is(err, ErrTimeout) {
		_, err = c.leader(1).CheckResult(ctxFor(t, 50*time.Millisecond), id, index)
	}
	if took := time.Since(began); err != nil || took < 2*checkIdleTimeout {
		t.Errorf("%v after %v", err, took)
	}
	id, _ = c.mark(1, k)
	s := c.leader(1).host.checker
	s.mu.Lock()
	v := s.known[checkKey{1, id}]
	s.mu.Unlock()
	if <-v.done; !errors.Is(v.err, ErrNoCheckResult) {
		t.Errorf("nobody asks, and it ended with %v", v.err)
	}
}

// A check is logged twice if its first response is lost. The result for one entry is not returned for the other.
func TestMarkLoggedTwice(t *testing.T) {
	c := seeded(t, 1, 1, func(placement.NodeID, *Config) {})
	id, first := c.mark(1, fsm.Mark{State: true})
	g := c.leader(1)
	if _, err := g.BeginCheck(ctxFor(t, 5*time.Second), fsm.Mark{ID: id, State: true}); err != nil {
		t.Fatal(err)
	}
	if f, err := g.CheckResult(ctxFor(t, 10*time.Second), id, first); err != nil || f.Index != first {
		t.Errorf("findings of entry %d: %+v, %v", first, f, err)
	}
	second := g.Machine().Applied()
	if f, err := g.CheckResult(ctxFor(t, 10*time.Second), id, second); !errors.Is(err, ErrNoCheckResult) {
		t.Errorf("findings of entry %d: %+v, %v", second, f, err)
	}
}
