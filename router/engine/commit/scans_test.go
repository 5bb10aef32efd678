package commit

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// scanning is a commit request that has scanned the users, and writes one.
func scanning(c *FakeCluster) *api.CommitRequest {
	req := several(c)
	users := &req.Collections[0]
	users.Writes = users.Writes[:1]
	users.Ranges = []api.TxnRange{{At: uint64(c.Clock.Now())}}
	return req
}

// A scan has one participant in each shard group, and conflicts with an insert into any partition.
func TestScanCostsOneParticipantPerGroup(t *testing.T) {
	c := NewSizedCluster(t, 2, 3, 1, placement.DefaultPartitions)
	c.Put("n1", "users", "a", M{})
	r := Component[*Committer](c.Nodes["n1"].Router)
	entries := func() (n uint64) {
		Until(t, "the coordinators to end", func() bool { return r.TxnStats().Running == 0 })
		for _, g := range c.Groups {
			n += g.Machine.Applied()
		}
		return n
	}
	before := entries()
	if _, e := r.Commit(t.Context(), scanning(c)); e != nil {
		t.Fatal(e)
	}
	if n := entries() - before; n != 6 {
		t.Errorf("%d log entries, want two Prepares, two Resolves, Decide and Forget", n)
	}
	for i := range 20 {
		req := scanning(c)
		req.Collections[0].Writes = req.Collections[0].Writes[:i%2]
		c.Put("n1", "users", fmt.Sprint(i), M{})
		if _, e := r.Commit(t.Context(), req); e == nil || e.Code != api.CodeTxnConflict {
			t.Errorf("after the insert of %d: %v", i, e)
		}
		entries()
	}
}

// Under another map, an earlier attempt may have prepared a participant without the scan's range.
func TestScanIgnoresEarlierVotes(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	c.Put("n1", "users", "a", M{})
	r, req, v := Component[*Committer](c.Nodes["n1"].Router), scanning(c), c.Places.View()
	users, _ := v.Collection("users")
	home := router.PartitionOf(v, users, "a")
	other := v.PartitionsOf(3 - v.Owner(home))[0]
	if _, err := r.Step(t.Context(), &fsm.Txn{ID: txn.ID(req.ID), Partition: other, Prepare: &fsm.Prepare{CoordinatorPartition: home, Deadline: hlc.Max}}); err != nil {
		t.Fatal(err)
	}
	if _, e := r.Commit(t.Context(), req); e == nil || e.Code != api.CodeTxnAborted {
		t.Errorf("with the vote of another attempt: %v", e)
	}
}

// Many scans are rejected before their copies take memory.
func TestManyScans(t *testing.T) {
	x := &Transaction{}
	for i := range 5000 {
		x.addRange(everyPartition, txn.Range{Prefix: fmt.Sprintf("%0100d", i)})
	}
	for _, test := range []struct {
		level  placement.Level
		groups int
		fits   bool
	}{{placement.Level4, 8, false}, {placement.Level5, 8, true}, {placement.Level5, 1000, false}} {
		s := &placement.State{Level: test.level, Groups: make([]placement.Group, test.groups), Owners: make([]placement.GroupID, 1021)}
		if e := x.checkScans(&placement.View{State: s}); (e == nil) != test.fits {
			t.Errorf("%+v: %v", test, e)
		}
	}
}

// Any participant may take the last step, which must leave room for the positions of the inserts.
func TestScanParticipantsReservePositions(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	v := c.Places.View()
	x := Component[*Committer](c.Nodes["n1"].Router).NewTransaction(0, v.Epoch, 0)
	x.Part(0).Writes = make([]txn.Write, 2)
	x.addRange(everyPartition, txn.Range{Collection: 1})
	if e := x.orderInserts(t.Context(), []insertion{{part: x.Part(0)}, {part: x.Part(0), write: 1}}); e != nil {
		t.Fatal(e)
	}
	for p, part := range x.withScans(v) {
		if part.Order.Inserts != 2 {
			t.Errorf("partition %d reserves %d positions", p, part.Order.Inserts)
		}
	}
}

func TestCommitRejectsManyScans(t *testing.T) {
	c := NewSizedCluster(t, 1, 80, 1, placement.DefaultPartitions)
	c.Put("n1", "users", "a", M{})
	r, req := Component[*Committer](c.Nodes["n1"].Router), scanning(c)
	users := &req.Collections[0]
	users.Writes = nil
	for i := range 7000 {
		users.Ranges = append(users.Ranges, api.TxnRange{Prefix: fmt.Sprintf("%01000d", i), At: uint64(c.Clock.Now())})
	}
	if _, e := r.Commit(t.Context(), req); e == nil || e.Code != api.CodeTooManyItems {
		t.Errorf("7,000 long ranges in each of 80 groups: %v", e)
	}
	users.Ranges = users.Ranges[:10]
	if _, e := r.Commit(t.Context(), req); e != nil {
		t.Errorf("10 ranges in each of 80 groups: %v", e)
	}
}
