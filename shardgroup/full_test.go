package shardgroup

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// smallDisk is a group of one node, whose disk gets full with a call of fill.
func smallDisk(t *testing.T) (c *cluster, fill func()) {
	t.Helper()
	var free atomic.Uint64
	const reserve = 100 << 20
	free.Store(10 * reserve)
	c = seeded(t, 1, 1, func(_ placement.NodeID, cfg *Config) {
		cfg.DiskReserve, cfg.SpaceInterval = reserve, 5*time.Millisecond
		cfg.FreeSpace = func() (uint64, error) { return free.Load(), nil }
	})
	return c, func() {
		t.Helper()
		free.Store(reserve / 2)
		c.wait("the disk to be full", c.node("n1").host.DiskFull)
	}
}

// A transaction that was prepared comes to its end also when the disk has become full: reads of what
// it is about to write wait for that.
func TestFullDiskEndsTransactions(t *testing.T) {
	c, fill := smallDisk(t)
	l := c.leader(1)
	resolve, second := prepared(t, l, "a"), prepared(t, l, "b")
	fill()
	if _, err := l.Propose(ctxFor(t, time.Second), write(api.OpPut, "c", raw(t, map[string]any{"n": 1}))); !errors.Is(err, ErrDiskFull) {
		t.Errorf("a write: %v", err)
	}
	if res, err := l.ProposeTxn(ctxFor(t, 5*time.Second), fsm.Command{Txn: resolve}, 0, false); err != nil || res.Txn == nil || res.Txn.State != txn.Done {
		t.Errorf("resolve: %+v %v", res, err)
	}
	if err := ended(t, "resolve later", later(t, l, second)); err != nil {
		t.Errorf("resolve later: %v", err)
	}
	if n := l.machine.LocksHeld(); n != 0 {
		t.Errorf("%d transactions are prepared", n)
	}
}

// A full disk does not reject commands that free space.
func TestFullDiskTakesDrops(t *testing.T) {
	c, fill := smallDisk(t)
	h := c.node("n1").host
	p, err := h.StartPlacement([]Member{{Node: "n1", Incarnation: "1"}}, &lines{})
	if err != nil {
		t.Fatal(err)
	}
	c.wait("a placement leader", p.IsLeader)
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"n": 1})))
	fill()
	change := func(x placement.Command) error {
		_, err := p.Propose(ctxFor(t, 5*time.Second), x.Encode())
		return err
	}
	if err := change(placement.Command{CreateCollection: &placement.CreateCollection{Name: "b"}}); api.CodeOf(err) != api.CodeDiskFull {
		t.Errorf("a new collection: %v", err)
	}
	if err := change(placement.Command{DropCollection: &placement.DropCollection{Name: "a"}}); err != nil {
		t.Errorf("a drop: %v", err)
	}
	l := c.leader(1)
	if _, err := l.Propose(ctxFor(t, 5*time.Second), fsm.Command{Drop: &fsm.Drop{Collection: 1}}); err != nil {
		t.Errorf("a drop in the group: %v", err)
	}
	if s := l.machine.Stats(); s.Rows != 0 {
		t.Errorf("%d versions are left", s.Rows)
	}
}

// A partition move also ends on a full disk, because no group serves the partition until then.
func TestFullDiskEndsMoves(t *testing.T) {
	c, fill := smallDisk(t)
	c.must(1, fsm.Command{Raise: &fsm.Raise{To: placement.Level2}})
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"n": 1})))
	c.must(1, fsm.Command{Move: &fsm.Move{Number: 1, Fence: &fsm.MoveFence{To: 2}}})
	l := c.leader(1)
	if _, err := read(t, l.machine, "a", fsm.At{}); err == nil {
		t.Fatal("a partition is fenced and served")
	}
	fill()
	if _, err := l.Propose(ctxFor(t, 5*time.Second), fsm.Command{Move: &fsm.Move{Number: 1, Unfence: &fsm.MoveUnfence{}}}); err != nil {
		t.Error(err)
	}
	if _, err := read(t, l.machine, "a", fsm.At{}); err != nil {
		t.Errorf("the move was given up, and the partition is not served: %v", err)
	}
}

func TestDiskFullSince(t *testing.T) {
	c, fill := smallDisk(t)
	host := c.node("n1").host
	if since := host.DiskFullSince(); since != hlc.Max {
		t.Errorf("a disk with free space is full since %v", since)
	}
	before := host.cfg.Clock.Now()
	fill()
	after := host.cfg.Clock.Now()
	checked := host.fullWhy.Load()
	for range 2 {
		c.wait("another check of the disk", func() bool { return host.fullWhy.Load() != checked })
		checked = host.fullWhy.Load()
	}
	if since := host.DiskFullSince(); since < before || since > after {
		t.Errorf("the disk is full since %v, and was filled between %v and %v", since, before, after)
	}
}
