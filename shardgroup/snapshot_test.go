package shardgroup

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/placement"
)

// The leaders send the snapshots of all groups at once. A node accepts as many as fit on its disk together, and
// aborts one before it fills the disk.
func TestSnapshotsShareTheDisk(t *testing.T) {
	const reserve = 100 << 20
	var free atomic.Uint64
	free.Store(10 * reserve)
	c := seeded(t, 1, 2, func(_ placement.NodeID, cfg *Config) {
		cfg.DiskReserve, cfg.SpaceInterval = reserve, 5*time.Millisecond
		cfg.FreeSpace = func() (uint64, error) { return free.Load(), nil }
	})
	first, second := c.leader(1).snaps, c.leader(2).snaps
	meta := &raft.InstallSnapshotRequest{LastLogIndex: 99, Size: 6 * reserve}
	one, err := first.ReceiveSnapshot(meta)
	if err != nil {
		t.Fatal(err)
	}
	if two, err := second.ReceiveSnapshot(meta); !errors.Is(err, ErrDiskFull) {
		t.Errorf("a snapshot for which there is no room beside another: %v", err)
		if err == nil {
			two.Release()
		}
	}
	one.Release()
	two, err := second.ReceiveSnapshot(meta)
	if err != nil {
		t.Fatalf("when there is room: %v", err)
	}
	defer two.Release()
	free.Store(reserve / 8)
	c.wait("the disk to be critical", c.node("n1").host.critical.Load)
	if _, err := two.Write(nil); !errors.Is(err, ErrDiskFull) {
		t.Errorf("a snapshot goes on while the disk fills up: %v", err)
	}
}

// A snapshot with a slow flush ends after a newer one, which has truncated the log. The marker stays where the log
// begins.
func TestSnapshotOvertaken(t *testing.T) {
	c := newCluster(t, 1, 1, nil)
	c.must(1, own())
	g := c.leader(1)
	late, err := g.snaps.Create(raft.SnapshotVersionMax, 1, 1, g.spec.configuration(), 1, nil)
	if err == nil {
		err = (&flushSnapshot{g: g, applied: 1}).Persist(late)
	}
	if err == nil {
		err = g.raft.Snapshot().Error()
	}
	if err != nil {
		t.Fatal(err)
	}
	newest := g.snaps.marker().index
	if err := late.Close(); err == nil || !strings.Contains(err.Error(), "overtaken") {
		t.Errorf("the older snapshot ends: %v", err)
	}
	if at := g.snaps.marker().index; at != newest || newest < 2 {
		t.Errorf("the marker went from %d to %d", newest, at)
	}
}
