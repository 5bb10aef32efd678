package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// change executes one step at the group's current leader.
func (c *cluster) change(id placement.GroupID, act placement.Action, n placement.NodeID) {
	c.t.Helper()
	var last error
	c.wait(fmt.Sprintf("step %d for %s in %s (%v)", act, n, id, last), func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
		defer cancel()
		l := c.leader(id)
		conf, err := l.Configuration(ctx)
		if err == nil {
			err = l.ChangeMembers(ctx, placement.Change{Action: act, Server: placement.Server{Node: n, Incarnation: "1"}}, conf.Index)
		}
		last = err
		return err == nil
	})
}

// build has a node make a replica anew and waits until it has everything.
func (c *cluster) build(id placement.GroupID, n placement.NodeID, generation uint64) *Group {
	c.t.Helper()
	g, err := c.node(n).host.Rebuild(GroupSpec{ID: id, Generation: generation, Members: []Member{{Node: n, Incarnation: "1"}}})
	if err != nil {
		c.t.Fatal(err)
	}
	c.change(id, placement.AddLearner, n)
	c.wait(fmt.Sprintf("%s to have all of %s", n, id), func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
		defer cancel()
		b, err := c.node(n).host.Building(ctx, id, generation, c.leader(id).raft.CommitIndex())
		return err == nil && b == placement.Complete
	})
	return g
}

// A replica is thrown away and built anew from the others, twice, through restarts,
// while the group goes on.
func TestRebuild(t *testing.T) {
	for _, snapshots := range []bool{false, true} {
		t.Run(fmt.Sprintf("snapshots=%v", snapshots), func(t *testing.T) {
			c := newCluster(t, 3, 2, func(_ placement.NodeID, cfg *Config) {
				if snapshots {
					cfg.SnapshotEntries, cfg.TrailingEntries = 10, 1
				}
			})
			c.must(1, own())
			put := func(from, to int) {
				for i := from; i < to; i++ {
					c.must(1, write(api.OpPut, fmt.Sprintf("d%d", i), raw(t, map[string]any{"v": i})))
				}
			}
			put(0, 100)
			var follower placement.NodeID
			for _, n := range c.order {
				if g, _ := c.node(n).host.Group(1); !g.IsLeader() {
					follower = n
				}
			}
			for round := uint64(1); round <= 2; round++ {
				c.change(1, placement.Remove, follower)
				if b, err := c.node(follower).host.Building(t.Context(), 1, round, 0); err != nil || b != placement.Absent {
					t.Fatalf("the former replica passes for the one to build: %d, %v", b, err)
				}
				put(100, 120)
				g := c.build(1, follower, round)
				c.change(1, placement.Promote, follower)
				put(120, 140)
				c.wait("the new replica to follow", func() bool { n, _, _ := g.Machine().Count(1); return n == 140 })
				c.restart(c.stop(follower))
				again, ok := c.node(follower).host.Group(1)
				if !ok || again.Generation() != round || again.building.Load() {
					t.Fatalf("after a restart: %v, generation %d", ok, again.Generation())
				}
				if n, _, err := again.Machine().Count(1); err != nil || n != 140 {
					t.Errorf("after a restart it has %d documents, %v", n, err)
				}
			}
			if _, err := c.node(follower).host.Rebuild(GroupSpec{ID: 1, Generation: 2, Members: []Member{{Node: follower, Incarnation: "1"}}}); !errors.Is(err, ErrExists) {
				t.Errorf("the same generation again: %v", err)
			}
			// It goes for good.
			c.change(1, placement.Remove, follower)
			if err := c.node(follower).host.Discard(1); err != nil {
				t.Fatal(err)
			}
			if err := c.node(follower).host.Discard(1); err != nil {
				t.Errorf("discarding twice: %v", err)
			}
			c.restart(c.stop(follower))
			if _, ok := c.node(follower).host.Group(1); ok {
				t.Error("a replica that was thrown away is there after a restart")
			}
			if _, ok := c.node(follower).host.Group(2); !ok {
				t.Error("the other group's replica is gone too")
			}
		})
	}
}

// A replica that lacks what its predecessor had gives no votes: the others could
// elect a leader without an acknowledged write. It keeps its term.
func TestEmptyReplicaDoesNotVote(t *testing.T) {
	c := newCluster(t, 3, 1, nil)
	c.must(1, own())
	l := c.leader(1)
	var follower placement.NodeID
	for _, n := range c.order {
		if n != l.host.cfg.NodeID {
			follower = n
		}
	}
	term := l.raft.CurrentTerm()
	// The other two are a majority, so the follower may not have heard of the election yet.
	eventually(t, "the follower has the term", func() bool { return c.group(follower, 1).raft.CurrentTerm() >= term })
	c.change(1, placement.Remove, follower)
	g, err := c.node(follower).host.Rebuild(GroupSpec{ID: 1, Generation: 1, Members: []Member{{Node: follower, Incarnation: "1"}}})
	if err != nil {
		t.Fatal(err)
	}
	if got := g.raft.CurrentTerm(); got < term {
		t.Errorf("the term went back from %d to %d", term, got)
	}
	ask := func() bool {
		var resp raft.RequestVoteResponse
		err := l.trans.RequestVote(transport.ServerID(follower, "1"), "", &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term + 100, LastLogIndex: 1, LastLogTerm: 1, LeadershipTransfer: true,
		}, &resp)
		if err != nil {
			t.Fatal(err)
		}
		return resp.Granted
	}
	if ask() {
		t.Error("an empty replica gave its vote")
	}
	if err := l.trans.TimeoutNow(transport.ServerID(follower, "1"), "", nil, &raft.TimeoutNowResponse{}); err == nil || !strings.Contains(err.Error(), "being built") {
		t.Errorf("an empty replica was told to lead: %v", err)
	}
}

// A group goes from one voter to three and back. Reads never count learners.
func TestGrowAndShrink(t *testing.T) {
	c := newCluster(t, 3, 0, nil)
	if _, err := c.node("n1").host.StartGroup(GroupSpec{ID: 1, Members: []Member{{Node: "n1", Incarnation: "1"}}}); err != nil {
		t.Fatal(err)
	}
	c.must(1, own())
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 1})))
	looked, err := c.leader(1).Configuration(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range []placement.NodeID{"n2", "n3"} {
		c.build(1, n, 1)
		c.change(1, placement.Promote, n)
	}
	// n1 dies: the others have everything, and elect a leader.
	c.stop("n1")
	c.must(1, write(api.OpPut, "b", raw(t, map[string]any{"v": 1})))
	if n, _, _ := c.leader(1).Machine().Count(1); n != 2 {
		t.Errorf("%d documents after the first voter is gone", n)
	}
	// Members have changed since the leader looked.
	stale := placement.Change{Action: placement.AddLearner, Server: placement.Server{Node: "n9", Incarnation: "1"}}
	if err := c.leader(1).ChangeMembers(t.Context(), stale, looked.Index); err == nil {
		t.Fatal("members change that are not those that were looked at")
	}
	// With one of three down no voter may go: the group would stand still.
	l := c.leader(1)
	other := placement.NodeID("n2")
	if l.host.cfg.NodeID == "n2" {
		other = "n3"
	}
	c.wait("the silence of n1", func() bool { return !l.isCaughtUp(transport.ServerID("n1", "1")) })
	conf, err := l.Configuration(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	err = l.ChangeMembers(ctx, placement.Change{Action: placement.Remove, Server: placement.Server{Node: other, Incarnation: "1"}}, conf.Index)
	if !errors.Is(err, errNoQuorumLeft) {
		t.Fatalf("a removal that leaves no majority: %v", err)
	}
	c.change(1, placement.Remove, "n1")
	c.change(1, placement.Remove, other)
	c.stop(other)
	c.must(1, write(api.OpPut, "c", raw(t, map[string]any{"v": 1})))
}

// n2 is up but rejects entries, and the removal of n3 needs it. While the removal is uncommitted, n3 must not be
// reported as removed: it would delete entries that only n1 and n3 have.
func TestRemovalUnderWay(t *testing.T) {
	// A check of the free space would admit entries again.
	c := newCluster(t, 3, 1, func(id placement.NodeID, cfg *Config) {
		steady(id, cfg)
		cfg.SpaceInterval = time.Hour
	})
	l := c.leadBy(1, "n1")
	c.must(1, own())
	behind := func(yes bool, nodes ...placement.NodeID) {
		for _, n := range nodes {
			if yes {
				c.group(n, 1).trans.RejectEntries(errors.New("not now"))
			} else {
				c.group(n, 1).trans.RejectEntries(nil)
			}
		}
	}
	remove := func() error {
		conf, err := l.Configuration(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		return l.ChangeMembers(ctx, placement.Change{Action: placement.Remove, Server: placement.Server{Node: "n3", Incarnation: "1"}}, conf.Index)
	}
	behind(true, "n2")
	for range maxFollowerLag + 10 {
		c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 1})))
	}
	if err := remove(); !errors.Is(err, errNoQuorumLeft) {
		t.Fatalf("a removal that a member far behind would have to confirm: %v", err)
	}
	behind(false, "n2")
	c.wait("n2 to catch up", func() bool { return l.isCaughtUp(transport.ServerID("n2", "1")) })
	behind(true, "n2", "n3")
	if err := remove(); !errors.Is(err, ErrTimeout) {
		t.Fatalf("a removal that nobody confirms: %v", err)
	}
	if conf, err := l.Configuration(t.Context()); err == nil {
		t.Errorf("a removal that is not committed passes for done: %v", conf.Servers)
	}
	behind(false, "n2", "n3")
	c.wait("the removal", func() bool {
		conf, err := l.Configuration(t.Context())
		return err == nil && len(conf.Servers) == 2
	})
}

// n1 starts again with a state that is further than its marker, and n3 needs a snapshot before it can
// confirm n1's first entry. The members have changed in between.
func TestSnapshotNamesMembers(t *testing.T) {
	c := newCluster(t, 3, 1, func(_ placement.NodeID, cfg *Config) { cfg.TrailingEntries = 5 })
	c.must(1, own())
	l := c.leadBy(1, "n1")
	c.equal(1)
	n3 := c.stop("n3")
	for range 10 {
		c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 1})))
	}
	if err := l.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	l.truncate(0, true)
	c.change(1, placement.AddLearner, "n4")
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 2})))
	if err := l.host.state.Flush(); err != nil {
		t.Fatal(err)
	}
	n1 := c.stop("n1")
	c.stop("n2")
	c.restart(n1)
	c.restart(n3)
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 3})))
	if m := c.group("n3", 1).snaps.marker(); m.index == 0 || len(m.conf.Servers) != 4 {
		t.Errorf("the snapshot of entry %d has the members of entry %d: %v", m.index, m.confIndex, m.conf.Servers)
	}
}

// n3 was away while n4 took the place of n2. It comes back when n1 dies, and has never heard of n4.
func TestVoteForStranger(t *testing.T) {
	c := newCluster(t, 4, 0, nil)
	if _, err := c.node("n1").host.StartGroup(GroupSpec{ID: 1, Members: []Member{{Node: "n1", Incarnation: "1"}}}); err != nil {
		t.Fatal(err)
	}
	c.must(1, own())
	for _, n := range []placement.NodeID{"n2", "n3"} {
		c.build(1, n, 1)
		c.change(1, placement.Promote, n)
	}
	away := c.stop("n3")
	c.build(1, "n4", 1)
	c.change(1, placement.Promote, "n4")
	c.change(1, placement.Remove, "n2")
	c.stop("n1")
	c.restart(away)
	if !within(10*time.Second, c.group("n4", 1).IsLeader) {
		t.Error("two of three members run, and nobody leads")
	}
}
