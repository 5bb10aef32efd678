package commit

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// several is a commit request over many groups.
func several(c *FakeCluster) *api.CommitRequest {
	users, _ := c.Places.View().Collection("users")
	req := &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{{Name: "users", Number: uint32(users.ID)}}}
	for _, id := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		req.Collections[0].Writes = append(req.Collections[0].Writes, api.WriteItem{Op: api.OpPut, ID: id, Body: Body(c.T, M{"v": id})})
	}
	return req
}

// A driver goes on when commands are refused or their answers lost, wherever the
// groups are led: what comes of them comes while others are being sent.
func TestDriverGoesOn(t *testing.T) {
	for _, tc := range []struct {
		name    string
		disturb func(core *FakeGroup)
	}{
		{"refused", func(core *FakeGroup) {
			core.Fail = []error{shardgroup.ErrOverloaded, &shardgroup.NotLeaderError{Group: core.ID}, shardgroup.ErrOutcomeUnknown}
		}},
		{"answers lost", func(core *FakeGroup) { core.Lose = 3 }},
	} {
		for _, node := range []placement.NodeID{"n1", "n2"} {
			t.Run(tc.name+" at "+string(node), func(t *testing.T) {
				c := NewFakeCluster(t, 2, 3)
				c.Put("n1", "users", "a", M{})
				for _, core := range c.Groups {
					core.SetLeader("n1")
				}
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				r := c.Nodes[node].Router
				if _, e := Component[*Committer](r).Commit(ctx, several(c)); e != nil {
					t.Fatal(e)
				}
				Until(t, "the first to end", func() bool { return Component[*Committer](r).TxnStats().Running == 0 })
				Component[*Committer](r).txns.mu.Lock()
				Component[*Committer](r).txns.ticks.Stop() // as it has when it fires and finds no drivers
				Component[*Committer](r).txns.mu.Unlock()

				req := several(c)
				for _, core := range c.Groups {
					core.Mu.Lock()
					tc.disturb(core)
					core.Mu.Unlock()
				}
				reply, e := Component[*Committer](r).Commit(ctx, req)
				if e != nil || reply.Time == 0 || reply.Cost.Groups < 2 {
					t.Fatalf("commit: %+v %v", reply, e)
				}
				Until(t, "it to be settled everywhere", func() bool {
					held := 0
					for _, core := range c.Groups {
						held += core.Machine.LocksHeld() + len(core.Machine.Unfinished(hlc.Max))
					}
					return held == 0 && Component[*Committer](r).TxnStats().Running == 0
				})
			})
		}
	}
}

// A transaction may touch more partitions of a group on another node, and bring more bytes, than one
// request takes.
func TestDriverManyPartitions(t *testing.T) { InVirtualTime(t, testDriverManyPartitions) }

func testDriverManyPartitions(t *testing.T) {
	c := NewSizedCluster(t, 2, 2, 1, 2503)
	c.Put("n1", "users", "a", M{})
	v := c.Places.View()
	users, _ := v.Collection("users")
	for i, core := range []*FakeGroup{c.Groups[1], c.Groups[2]} {
		core.SetLeader(c.Ids[i])
	}
	req := &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{{Name: "users", Number: uint32(users.ID)}}}
	seen := map[placement.PartitionID]bool{}
	value := Body(t, M{"text": strings.Repeat("x", 5000)})
	for i := 0; len(seen) < 2400; i++ {
		id := strconv.Itoa(i)
		if p := router.PartitionOf(v, users, id); !seen[p] {
			seen[p] = true
			req.Collections[0].Writes = append(req.Collections[0].Writes, api.WriteItem{Op: api.OpPut, ID: id, Body: value})
		}
	}
	reply, e := Component[*Committer](c.Nodes["n1"].Router).Commit(t.Context(), req)
	if e != nil || reply.Time == 0 || reply.Cost.Groups != 2 {
		t.Fatalf("commit: %+v %v", reply, e)
	}
	Until(t, "it to be settled everywhere", func() bool {
		return c.Groups[1].Machine.LocksHeld()+c.Groups[2].Machine.LocksHeld() == 0
	})
}

// What a transaction has read and writes in one group may be more than one command takes. Then the
// group's partitions prepare one by one.
func TestCommitTooLongForOneCommand(t *testing.T) {
	for _, level := range []placement.Level{placement.Level4, placement.LatestLevel} {
		InVirtualTime(t, func(t *testing.T) { testCommitTooLongForOneCommand(t, level) })
	}
}

func testCommitTooLongForOneCommand(t *testing.T, level placement.Level) {
	c := NewClusterAtLevel(t, 1, 1, level)
	c.Put("n1", "users", "a", M{})
	r := c.Nodes["n1"].Router
	req := several(c)
	users := &req.Collections[0]
	for i := range 2000 {
		users.Ranges = append(users.Ranges, api.TxnRange{Prefix: fmt.Sprintf("%0500d", i), At: uint64(r.Opts.Clock.Now())})
	}
	reply, e := Component[*Committer](r).Commit(t.Context(), req)
	if e != nil || reply.Time == 0 || reply.Cost.Groups != 1 {
		t.Fatalf("commit: %+v %v", reply, e)
	}
	got, err := c.Get("n1", &api.GetRequest{Collection: "users", IDs: []string{"a", "h"}})
	if err != nil || got.Results[0].Doc.UpdatedAt != reply.Time || got.Results[1].Doc.UpdatedAt != reply.Time {
		t.Errorf("the transaction has committed at %d: %+v %v", reply.Time, got, err)
	}

	// The same, if nothing is written and another node leads the group.
	other := NewClusterAtLevel(t, 2, 1, level)
	other.Put("n1", "users", "a", M{})
	other.Groups[1].SetLeader("n1")
	read := &api.CommitRequest{ID: other.RequestID(), Collections: []api.TxnCollection{{Name: "users", Number: users.Number}}}
	for _, x := range users.Ranges {
		x.At = uint64(other.Clock.Now())
		read.Collections[0].Ranges = append(read.Collections[0].Ranges, x)
	}
	if _, e := Component[*Committer](other.Nodes["n2"].Router).Commit(t.Context(), read); e != nil {
		t.Errorf("a transaction that only reads: %v", e)
	}

	// A part of one partition that no command takes is refused at once.
	v := c.Places.View()
	coll, _ := v.Collection("users")
	req = several(c)
	users = &req.Collections[0]
	users.Writes = nil
	for i := 0; len(users.Writes) < 100; i++ {
		if id := strconv.Itoa(i); router.PartitionOf(v, coll, id) == 1 {
			users.Writes = append(users.Writes, api.WriteItem{Op: api.OpPut, ID: id, Body: Body(t, M{"text": strings.Repeat("x", 60_000)})})
		}
	}
	for i := range 9900 {
		id := fmt.Sprintf("%0500d", i)
		users.Ranges = append(users.Ranges, api.TxnRange{Prefix: id, From: id + "a", To: id + "b", At: uint64(r.Opts.Clock.Now())})
	}
	if _, e := Component[*Committer](r).Commit(t.Context(), req); e == nil || e.Code != api.CodeFrameTooLarge {
		t.Errorf("a part that is too long: %v", e)
	}
}

// Close ends drivers that have something left to send, and tells who waits that
// the outcome is not known.
func TestCloseEndsDrivers(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	c.Put("n1", "users", "a", M{})
	req := several(c)
	overload(c)
	r := c.Nodes["n1"].Router
	ended := committing(t, r, req)
	Until(t, "the driver to be at work", func() bool { return Component[*Committer](r).TxnStats().Running == 1 })
	Component[*Committer](r).Close()
	if e := <-ended; e == nil || !e.Code.Unknown() {
		t.Errorf("who waits was told %v", e)
	}
	if n := Component[*Committer](r).TxnStats().Running; n != 0 {
		t.Errorf("%d coordinators are at work after Close", n)
	}
	if _, e := Component[*Committer](r).Commit(t.Context(), several(c)); e == nil || e.Code != api.CodeOverloaded {
		t.Errorf("a closed router answers %v", e)
	}
}

// Of a driver that Close has ended nothing more is sent, though the answers that
// it was waiting for come: the groups may be closed already.
func TestCloseSilencesDrivers(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	c.Put("n1", "users", "a", M{})
	req := several(c)
	v := c.Places.View()
	users, _ := v.Collection("users")
	home := c.Groups[v.Owner(router.PartitionOf(v, users, "a"))]
	for _, core := range c.Groups {
		core.SetLeader("n2")
	}
	home.SetLeader("n1")
	sent, answer := make(chan struct{}, 2), make(chan struct{})
	c.Mu.Lock()
	c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind == api.KindGroupTxn {
			sent <- struct{}{}
			<-answer
		}
		return nil
	}
	c.Mu.Unlock()
	r := c.Nodes["n1"].Router
	ended := committing(t, r, req)
	for range len(c.Groups) - 1 {
		<-sent // by a goroutine of the driver, which home has answered meanwhile
	}
	Until(t, "home to prepare", func() bool { return home.Machine.LocksHeld() > 0 })
	home.Mu.Lock()
	before := home.Index
	home.Mu.Unlock()

	closed := make(chan struct{})
	go func() { defer close(closed); Component[*Committer](r).Close() }() // joined below
	Until(t, "the driver to be stopped", func() bool { return Component[*Committer](r).TxnStats().Running == 0 })
	if e := <-ended; e == nil || !e.Code.Unknown() {
		t.Errorf("who waits was told %v", e)
	}
	close(answer) // all have prepared: home would be told
	<-closed
	home.Mu.Lock()
	defer home.Mu.Unlock()
	if home.Index != before {
		t.Errorf("%d entries were proposed after the driver had been stopped", home.Index-before)
	}
	if n := Component[*Committer](r).TxnStats().Running; n != 0 {
		t.Errorf("%d coordinators are at work after Close", n)
	}
}

// Close does not wait for a transaction in one group that waits for its turn.
func TestCloseEndsCommitInOneGroup(t *testing.T) { InVirtualTime(t, testCloseEndsCommitInOneGroup) }

func testCloseEndsCommitInOneGroup(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "users", "a", M{})
	req := several(c)
	req.TimeoutMillis = uint32(maxTxnTimeout / time.Millisecond)
	overload(c)
	r := c.Nodes["n1"].Router
	ended := committing(t, r, req)
	Until(t, "it to be at work", func() bool { return Component[*Committer](r).TxnStats().Running == 1 })
	began := time.Now()
	Component[*Committer](r).Close()
	if e := <-ended; e == nil {
		t.Error("who waits was told that it is committed")
	}
	if took := time.Since(began); took > time.Second {
		t.Errorf("Close took %s", took)
	}
}

// overload has every group refuse what is proposed.
func overload(c *FakeCluster) {
	for _, core := range c.Groups {
		core.Mu.Lock()
		core.Fail = Repeat(shardgroup.ErrOverloaded, 1<<16)
		core.Mu.Unlock()
	}
}

// committing commits in a goroutine, which ends with the router if not before.
func committing(t *testing.T, r *FakeNode, req *api.CommitRequest) <-chan *api.Error {
	ended := make(chan *api.Error, 1)
	go func() { // joined by who receives
		_, e := Component[*Committer](r).Commit(t.Context(), req)
		ended <- e
	}()
	return ended
}

// A transaction whose commit was sent and lost may have been committed. If the cluster has forgotten it
// when it is asked again, the outcome is unknown, and the client does not run it anew.
func TestDriverForgotten(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	for _, lost := range []error{nil, shardgroup.ErrOutcomeUnknown} {
		tx := &Transaction{r: Component[*Committer](c.Nodes["n1"].Router), ID: txn.ID(c.RequestID()), Timeout: time.Minute, began: time.Now(), Parts: map[placement.PartitionID]*txn.Part{}}
		tx.Part(0)
		tx.Part(1)
		ended := make(chan txnEnd, 1)
		tx.sent = tx.Parts
		d := newTxnDriver(tx, tx.sent.partitions(), false, ended)
		ms := d.c.Begin()
		m := ms[slices.IndexFunc(ms, func(m txn.Message) bool { return m.To == tx.Coordinator })]
		if lost != nil {
			d.take(inFlight{m: m, s: &step{err: lost}})
		}
		d.take(inFlight{m: m, s: &step{answer: txn.Response{State: txn.Expired}}})
		select {
		case x := <-ended:
			if unknown := x.e != nil && x.e.Code == api.CodeOutcomeUnknown; unknown != (lost != nil) {
				t.Errorf("lost with %v: %+v, %v", lost, x.a, x.e)
			}
		default:
			t.Errorf("lost with %v: no outcome", lost)
		}
		d.stop()
	}
}

// A transaction of the node itself may take as long as a client's.
func TestNewTransactionHasTime(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	x := Component[*Committer](c.Nodes["n1"].Router).NewTransaction(0, 1, 0)
	if x.now().Add(defaultTxnTimeout/2) > x.deadline || x.left() < defaultTxnTimeout/2 {
		t.Errorf("it has %v left", x.left())
	}
}
