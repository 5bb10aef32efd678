package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// shifted has two shard groups take the steps of a partition's move up to one of them, of which the
// placement group knows nothing: as after a recovery that has lost its last entries.
func shifted(ctx context.Context, n *Node, p placement.PartitionID, from, to placement.GroupID, until string) error {
	const number = 7
	machine := func(id placement.GroupID) *fsm.Machine { g, _ := n.host.Group(id); return g.Machine() }
	step := func(id placement.GroupID, m fsm.Move) error {
		m.Partition, m.Number = p, number
		g, _ := n.host.Group(id)
		r, err := g.Propose(ctx, fsm.Command{Move: &m})
		if e := r.Wire.Error; err == nil && e != nil {
			err = fmt.Errorf("refused with code %d: %s", e.Code, r.Detail)
		}
		return err
	}
	out, err := machine(from).ExportPartition(p)
	if err != nil {
		return err
	}
	defer out.Close()
	if err := step(to, fsm.Move{Begin: &fsm.MoveBegin{From: from}}); err != nil {
		return err
	}
	if err := step(from, fsm.Move{Fence: &fsm.MoveFence{To: to}}); err != nil || until == "fence" {
		return err
	}
	seq, sum := uint64(0), uint64(0)
	for {
		rows, err := out.Next(1 << 20)
		if err != nil {
			return err
		}
		if rows != nil {
			seq, sum = seq+1, fsm.MoveSum(sum, rows)
			if err := step(to, fsm.Move{Rows: &fsm.MoveRows{Seq: seq, Rows: rows}}); err != nil {
				return err
			}
		}
		if lag, walked := out.Lag(); walked && lag == 0 {
			break
		}
	}
	state, err := machine(from).MoveState(p)
	if err != nil {
		return err
	}
	if err := step(to, fsm.Move{Finish: &fsm.MoveFinish{Seq: seq, Sum: sum, State: state}}); err != nil || until == "finish" {
		return err
	}
	if err := step(to, fsm.Move{Activate: &fsm.MoveActivate{Epoch: n.places.View().Epoch + 5}}); err != nil || until == "activate" {
		return err
	}
	if until == "unfence" { // both own it
		return step(from, fsm.Move{Unfence: &fsm.MoveUnfence{}})
	}
	for {
		if err := step(from, fsm.Move{Discard: &fsm.MoveDiscard{Left: true, Documents: 1000, Bytes: 1 << 20}}); err != nil {
			return err
		}
		if phase, _ := machine(from).Moving(p); phase == fsm.MoveOver {
			return nil
		}
	}
}

// After a recovery every partition has one owner again, whatever the map and the groups know of its last
// move, and no document is lost.
func TestReassignAfterRecovery(t *testing.T) {
	t.Parallel()
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 1, Shards: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	db, n := dial(t, d), d.nodes[0]
	c := db.Collection("docs")
	v := n.places.View()
	ids := map[placement.PartitionID]string{} // a document in each partition
	for i := 0; len(ids) < int(v.Partitions()); i++ {
		id := fmt.Sprint(i)
		p := placement.PartitionID(api.Partition("docs", "", id, v.Partitions()))
		if ids[p] == "" {
			ids[p] = id
			if _, err := c.Put(ctx, id, client.D{"n": i}); err != nil {
				t.Fatal(err)
			}
		}
	}
	owned := v.PartitionsOf(1)
	for i, until := range []string{"fence", "finish", "activate", "unfence", "discard"} {
		if err := shifted(ctx, n, owned[i], 1, 2, until); err != nil {
			t.Fatalf("%s: %v", until, err)
		}
	}
	short, stop := context.WithTimeout(ctx, 300*time.Millisecond)
	if _, err := c.Get(short, ids[owned[4]]); err == nil {
		t.Error("a partition is served that the map gives to another group")
	}
	stop()

	lost := []placement.LostNode{{ID: "n9", Incarnation: "1"}}
	if _, err := n.places.Propose(ctx, placement.Command{Recover: &placement.Recovery{ID: "r", Lost: lost}}); err != nil {
		t.Fatal(err)
	}
	for p, id := range ids {
		if _, err := c.Update(ctx, id, client.D{"$inc": client.D{"n": 1}}); err != nil {
			t.Errorf("partition %d: %v", p, err)
		}
	}
	for agree := false; !agree; {
		agree = true
		v := n.places.View()
		for _, g := range v.Groups {
			replica, _ := n.host.Group(g.ID)
			for p, x := range replica.Machine().Holdings().Partitions {
				agree = agree && x.Held == placement.HeldOwned && v.Owners[p] == g.ID
			}
		}
		if !agree && !pauseFor(ctx, 5*time.Millisecond) {
			t.Fatal("groups still have partitions that the map gives to others")
		}
	}
	// They move as ever.
	if _, err := db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActMove, Partitions: []uint32{uint32(owned[0]), uint32(owned[3]), uint32(owned[4])}, Group: 3}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.places.WaitFor(ctx, func(v *placement.View) bool {
		return len(v.Moves) == 0 && v.Owners[owned[0]] == 3 && v.Owners[owned[3]] == 3 && v.Owners[owned[4]] == 3
	}); err != nil {
		t.Fatal(err)
	}
	if count, err := c.Count(ctx); err != nil || count != uint64(len(ids)) {
		t.Errorf("%d documents of %d, %v", count, len(ids), err)
	}
}
