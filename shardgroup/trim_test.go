package shardgroup

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// A node's log stays within its budget whichever of its groups is written: a quiet group is flushed and truncated
// too. A follower that has missed more than the log retains gets a snapshot, and keeps the budget as well.
func TestLogBytes(t *testing.T) {
	const room = 8 << 20
	c := seeded(t, 3, 2, func(_ placement.NodeID, cfg *Config) { cfg.LogBytes = room })
	small, large := raw(t, map[string]any{"v": 1}), raw(t, map[string]any{"pad": strings.Repeat("p", 20<<10)})
	for i := range 2 * maxAppendEntries {
		c.must(2, write(api.OpPut, fmt.Sprintf("quiet-%d", i), small))
	}
	quiet := c.leader(2).raft.LastIndex()
	c.must(1, write(api.OpPut, "a", small))
	c.equal(1)
	c.equal(2)
	away := c.stop("n3")
	missed := c.leader(1).raft.LastIndex()
	bounded := func(id placement.NodeID) {
		t.Helper()
		h := c.node(id).host
		c.wait("the log of "+string(id)+" to be trimmed", func() bool { return h.logs.Used() <= room })
	}
	put := func(documents int) {
		for i := range documents {
			c.must(1, write(api.OpPut, fmt.Sprintf("d-%d", i%100), large))
		}
	}
	for range 2 {
		put(400)
		bounded("n1")
		bounded("n2")
	}
	// Freed segments are reused. Only a few are kept for that, so the test writes one segment between two trims:
	// how many a burst writes depends on the speed of the machine.
	h := c.node("n1").host
	before := h.LogMetrics()
	for range 20 {
		put(40)
		c.wait("the log of n1 to be trimmed", func() bool {
			h.trimOnce()
			return h.logs.Used() <= room
		})
	}
	after := h.LogMetrics()
	if begun, reused := after.Switches-before.Switches, after.Reused-before.Reused; begun < 15 || reused < begun-2 {
		t.Errorf("%d segments were begun when the log had its size, %d of them reused", begun, reused)
	}
	bounded("n2")
	for _, id := range []placement.NodeID{"n1", "n2"} {
		for g, past := range map[placement.GroupID]uint64{1: missed, 2: quiet - 2*maxAppendEntries} {
			logs := c.group(id, g).logs
			first, _ := logs.FirstIndex()
			last, _ := logs.LastIndex()
			if first <= past || first > last {
				t.Errorf("%s: the log of %s is %d to %d, it should begin above %d", id, g, first, last, past)
			}
		}
		// Entries within the budget are kept for lagging followers.
		if kept := c.node(id).host.LogMetrics().LiveBytes; kept < room/2 {
			t.Errorf("%s keeps only %d bytes of log", id, kept)
		}
	}
	c.restart(away)
	c.equal(1)
	c.equal(2)
	c.wait("n3 to have a snapshot of what it missed", func() bool { return c.group("n3", 1).snaps.marker().index > missed })
	bounded("n3")
}

// While a snapshot is sent, and for a while after, the log is kept from its end
// on, however long it gets, up to twice the bound.
func TestLogHeldForSnapshot(t *testing.T) {
	const room = 4 << 20
	c := seeded(t, 1, 1, func(_ placement.NodeID, cfg *Config) { cfg.LogBytes, cfg.SnapshotEntries = room, 20 })
	large := raw(t, map[string]any{"pad": strings.Repeat("p", 20<<10)})
	n := 0
	put := func() {
		n++
		c.must(1, write(api.OpPut, fmt.Sprintf("d-%d", n%50), large))
	}
	g := c.leader(1)
	for range 30 {
		put()
	}
	c.wait("a marker", func() bool { return g.snaps.marker().index > 0 })
	list, err := g.snaps.List()
	if err != nil || len(list) != 1 {
		t.Fatalf("snapshots: %v %v", list, err)
	}
	meta, rd, err := g.snaps.Open(list[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer rd.Close() // or the node could not close
	h := c.node("n1").host
	for h.logs.Used() < room+room/2 {
		put()
	}
	marker := g.snaps.marker().index
	c.wait("another marker", func() bool { put(); h.trimOnce(); return g.snaps.marker().index > marker })
	if first, _ := g.logs.FirstIndex(); first > meta.Index {
		t.Errorf("the log begins at %d, a snapshot up to %d is being sent", first, meta.Index)
	}
	c.wait("the snapshot to be given up", func() bool {
		put()
		first, _ := g.logs.FirstIndex()
		return first > meta.Index
	})
	if err := rd.Close(); err != nil {
		t.Fatal(err)
	}
	// Space is freed some time after the truncation.
	c.wait("the log to take no more than twice its bound", func() bool { h.trimOnce(); return h.logs.Used() <= 2*room })
}

// Beside much data the log is held for longer than up to twice its bound: else a follower that is
// sent all of the data would never have them while clients write.
func TestLogHeldForLargeSnapshot(t *testing.T) {
	const room = 2 << 20
	c := seeded(t, 1, 1, func(_ placement.NodeID, cfg *Config) { cfg.LogBytes, cfg.SnapshotEntries = room, 20 })
	g, h := c.leader(1), c.node("n1").host
	random, source := make([]byte, 100<<10), rand.NewChaCha8([32]byte{})
	n := 0
	put := func() {
		n++
		_, _ = source.Read(random) // never fails
		c.must(1, write(api.OpPut, fmt.Sprintf("d-%d", n), raw(t, map[string]any{"pad": base64.StdEncoding.EncodeToString(random)})))
	}
	c.wait("much data", func() bool {
		put()
		m, err := h.state.Metrics()
		if err != nil {
			t.Fatal(err)
		}
		return m.DiskBytes > 6*room && g.snaps.marker().index > 0
	})
	// The marker may be far behind the writes. What follows it counts towards the log's upper limit.
	c.wait("a recent marker", func() bool { h.trimOnce(); return h.logs.Used() <= 2*room })
	list, err := g.snaps.List()
	if err != nil {
		t.Fatal(err)
	}
	meta, rd, err := g.snaps.Open(list[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer rd.Close()
	c.wait("a log of four times its bound", func() bool { put(); return h.logs.Used() >= 4*room })
	c.wait("a later marker", func() bool { h.trimOnce(); return g.snaps.marker().index > meta.Index })
	h.trimOnce()
	if first, _ := g.logs.FirstIndex(); first > meta.Index {
		t.Errorf("the log begins at %d, a snapshot up to %d is being sent", first, meta.Index)
	}
}

// A responsive but lagging follower finds its entries in the log, even when the log is over budget.
func TestLogHeldForSlowFollower(t *testing.T) {
	const room = 4 << 20
	c := seeded(t, 3, 1, func(_ placement.NodeID, cfg *Config) {
		cfg.LogBytes, cfg.SnapshotEntries, cfg.SpaceInterval = room, 20, time.Hour
	})
	l := c.leader(1)
	slow := c.group(c.order[0], 1)
	if slow == l {
		slow = c.group(c.order[1], 1)
	}
	slow.trans.RejectEntries(errors.New("slow"))
	large := raw(t, map[string]any{"pad": strings.Repeat("p", 20<<10)})
	for i := 0; l.host.logs.Used() < room+room/2; i++ {
		c.must(1, write(api.OpPut, fmt.Sprintf("d-%d", i%50), large))
	}
	had := slow.raft.LastIndex()
	c.wait("a later marker", func() bool { l.host.trimOnce(); return l.snaps.marker().index > had })
	l.host.trimOnce()
	if first, _ := l.logs.FirstIndex(); first > had {
		t.Errorf("the log begins at %d, a follower is at %d", first, had)
	}
	slow.trans.RejectEntries(nil)
	c.equal(1)
}

// Groups whose snapshots are due are flushed together, despite concurrent writes. A group whose snapshot fails does
// not block the others.
func TestOneFlushForAll(t *testing.T) {
	const groups = 6
	c := seeded(t, 1, groups, nil)
	h := c.node("n1").host
	flushes := func() int64 {
		m, err := h.state.Metrics()
		if err != nil {
			t.Fatal(err)
		}
		return m.Flushes
	}
	small := raw(t, map[string]any{"v": 1})
	var all []*Group
	for id := placement.GroupID(1); id <= groups; id++ {
		c.must(id, write(api.OpPut, "a", small))
		all = append(all, c.leader(id))
	}
	all[0].halted.Store(&HaltError{Err: errors.New("broken for the test")})
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			default:
				c.must(placement.GroupID(2+n%(groups-1)), write(api.OpPut, "b", small))
			}
		}
	}()
	defer func() { close(stop); <-stopped }()
	for range 5 {
		before, marked := flushes(), all[1].snaps.marker().index
		c.wait("writes to go on", func() bool { return all[1].machine.Applied() > marked })
		h.takeSnapshots(all)
		if n := flushes() - before; n != 1 {
			t.Errorf("%d flushes for %d groups", n, groups)
		}
		for _, g := range all[1:] {
			if g.snaps.marker().index == 0 {
				t.Errorf("%s has no marker", g.id)
			}
		}
	}
}
