package shardgroup

import (
	"errors"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn/hlc"
)

// writing proposes a write in the background.
func writing(t *testing.T, g *Group, id string) chan Outcome {
	done := make(chan Outcome, 1)
	go func() {
		r, err := g.Propose(ctxFor(t, 10*time.Second), write(api.OpPut, id, raw(t, map[string]int{"n": 1})))
		done <- Outcome{r, err}
	}()
	return done
}

func fenced(g *Group) (n int) {
	g.writer.step(func(s *leader.Scheduler) { n = s.Fenced() })
	return n
}

func TestFence(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	defer c.close()
	g := c.leader(1)
	c.must(1, write(api.OpPut, "before", raw(t, map[string]int{"n": 1})))

	f, kept, err := g.Fence(ctxFor(t, 5*time.Second), []placement.CollectionID{1}, []placement.CollectionID{1})
	if err != nil {
		t.Fatal(err)
	}
	if f.Clock != g.Machine().Clock() || kept[0].Documents != 1 {
		t.Fatalf("fenced at %d with %d documents, the machine is at %d with 1", f.Clock, kept[0].Documents, g.Machine().Clock())
	}
	done := writing(t, g, "during")
	eventually(t, "the write is kept back", func() bool { return fenced(g) == 1 })
	// What the fence is not about goes on.
	other := write(api.OpPut, "elsewhere", raw(t, map[string]int{"n": 1}))
	other.Write.Collection = 2
	if _, err := g.Propose(ctxFor(t, 5*time.Second), other); err != nil {
		t.Fatal(err)
	}
	select {
	case o := <-done:
		t.Fatalf("a fenced write ended: %+v", o)
	default:
	}
	at := g.host.cfg.Clock.Now().Add(time.Hour) // far beyond what a clock would assign
	if err := g.CloseAndRelease(ctxFor(t, 5*time.Second), f.Term, f.Token, fsm.CloseTimestamp{To: at, Epoch: 1, Partitions: []placement.PartitionID{0}}); err != nil {
		t.Fatal(err)
	}
	if got := g.Machine().Ceiling(); got < at {
		t.Fatalf("the ceiling is at %d, promised was %d", got, at)
	}
	o := <-done
	if o.Err != nil || o.Result.Wire.Time <= uint64(at) {
		t.Fatalf("fenced until a promise at %d, the write has time %d, %v", at, o.Result.Wire.Time, o.Err)
	}
	if err := g.CloseAndRelease(ctxFor(t, 5*time.Second), f.Term, f.Token, fsm.CloseTimestamp{To: at + 1, Epoch: 1}); !errors.Is(err, ErrFenceBroken) {
		t.Fatalf("one fence, two promises: %v", err)
	}

	f, _, err = g.Fence(ctxFor(t, 5*time.Second), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	var stale *fsm.Error
	err = g.CloseAndRelease(ctxFor(t, 5*time.Second), f.Term, f.Token, fsm.CloseTimestamp{To: at + 1<<30, Epoch: 1, Partitions: []placement.PartitionID{0, 5}})
	if !errors.As(err, &stale) || stale.Code != api.CodeStaleEpoch {
		t.Fatalf("a promise for a partition that is not owned: %v", err)
	}
}

// TestFenceEnds checks that an unreleased fence expires, and that new fences are rejected once a write has been
// fenced for long.
func TestFenceEnds(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	defer c.close()
	g := c.leader(1)
	f, _, err := g.Fence(ctxFor(t, 5*time.Second), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	done := writing(t, g, "a")
	eventually(t, "the write is kept back", func() bool { return fenced(g) == 1 })
	if _, _, err := g.Fence(ctxFor(t, 5*time.Second), nil, nil); err != nil {
		t.Fatalf("fences exclude each other: %v", err)
	}
	refused := false
	for fenced(g) == 1 {
		_, _, err := g.Fence(ctxFor(t, 5*time.Second), nil, nil)
		refused = refused || errors.Is(err, ErrFenceRejected)
	}
	if o := <-done; o.Err != nil {
		t.Fatal(o.Err)
	}
	if !refused {
		t.Fatal("fences were begun beside a write that had waited for half a second")
	}
	if err := g.CloseAndRelease(ctxFor(t, 5*time.Second), f.Term, f.Token, fsm.CloseTimestamp{To: 1}); !errors.Is(err,
		ErrFenceBroken) {
		t.Fatalf("promised by a fence that was over: %v", err)
	}
	f, _, err = g.Fence(ctxFor(t, 5*time.Second), nil, nil)
	if err != nil {
		t.Fatalf("the write is done, and still no fence: %v", err)
	}
	done = writing(t, g, "b")
	eventually(t, "the write is kept back", func() bool { return fenced(g) == 1 })
	g.ReleaseFence(f.Term, f.Token)
	if o := <-done; o.Err != nil {
		t.Fatal(o.Err)
	}
}

func TestFenceEndsWithLeadership(t *testing.T) {
	c := seeded(t, 3, 1, nil)
	defer c.close()
	g := c.leader(1)
	f, _, err := g.Fence(ctxFor(t, 5*time.Second), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.TransferLeadership(ctxFor(t, 5*time.Second), ""); err != nil {
		t.Fatal(err)
	}
	next := c.leader(1, g.host.cfg.NodeID)
	for _, at := range []*Group{g, next} {
		if err := at.CloseAndRelease(ctxFor(t, 5*time.Second), f.Term, f.Token,
			fsm.CloseTimestamp{To: 1, Epoch: 1}); err == nil {
			t.Fatalf("promised at %s by a fence of an earlier term", at.host.cfg.NodeID)
		}
	}
	if o := <-writing(t, next, "a"); o.Err != nil {
		t.Fatal(o.Err)
	}
}

// Clocks stay near the wall clock however often the leader changes, although each leader starts above its
// predecessor's ceiling. A wrong clock may have pushed them ahead earlier.
func TestNewLeadersStayNearTheWall(t *testing.T) {
	for _, before := range []time.Duration{0, hlc.Tolerance + time.Second} {
		c := seeded(t, 3, 1, nil)
		nodes := []placement.NodeID{"n1", "n2", "n3"}
		c.leadBy(1, "n1").host.cfg.Clock.Observe(hlc.FromTime(time.Now().Add(before)))
		c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"n": -1})))
		for i := range 12 {
			g := c.leadBy(1, nodes[i%len(nodes)])
			c.wait("a read at a time", func() bool {
				clock := g.host.cfg.Clock
				return g.readAt(ctxFor(t, time.Second), clock.Now(), nil) == nil
			})
			c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"n": i})))
		}
		if ahead := time.Until(c.leader(1).host.cfg.Clock.Last().Time()); ahead > before+2*ceilingLead {
			t.Errorf("after 12 leaders the clock is ahead by %v, before by %v", ahead, before)
		}
	}
}
