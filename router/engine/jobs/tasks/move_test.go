package tasks

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	. "github.com/impossibledb/idb/router/routertest"
)

// A partition is fenced when few bytes are left to send, however few documents they are of.
func TestFenceWaitsForBytes(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	n := c.Nodes["n1"]
	c.Put("n1", "users", "there", M{})
	v := c.Places.View()
	users, _ := v.Collection("users")
	goes := router.PartitionOf(v, users, "there")
	from := v.Owner(goes)
	c.Groups[from].SetLeader("n1")
	c.Groups[3-from].SetLeader("n2")
	steps, fenced := 0, 0
	c.Mu.Lock()
	c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind != api.KindGroupMove {
			return nil
		}
		if phase, _ := c.Groups[from].Machine.Moving(goes); phase == fsm.MoveFenced {
			fenced++
		}
		if steps++; steps > 1 {
			return nil
		}
		for i, written := 0, 0; written < 100; i++ {
			if id := fmt.Sprint(i); router.PartitionOf(v, users, id) == goes {
				c.Put("n1", "users", id, M{"text": strings.Repeat("x", 30_000)})
				written++
			}
		}
		return nil
	}
	c.Mu.Unlock()
	ctx, cancel := context.WithCancel(t.Context())
	var bg sync.WaitGroup
	defer bg.Wait()
	defer cancel()
	bg.Go(func() { Component[*jobs.Runner](n.Router).Run(ctx) })
	bg.Go(func() { Component[*jobs.Runner](c.Nodes["n2"].Router).Run(ctx) })
	c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: goes, To: 3 - from}}}})
	if _, err := n.Places.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(goes) != from && len(v.Moves) == 0 }); err != nil {
		t.Fatal(err)
	}
	cancel()
	bg.Wait()
	if steps < 10 || fenced > 2 { // the last rows with the end, and the new owner's beginning
		t.Errorf("%d of %d requests were sent while nobody served the partition", fenced, steps)
	}
}

// slowTarget takes longer for each step of a move than an idle cluster may take for a handover.
type slowTarget struct{ *FakeHost }

func (s slowTarget) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if kind == api.KindGroupMove && !router.Pause(ctx, moveTimeout+100*time.Millisecond) {
		return nil, ctx.Err()
	}
	return s.FakeHost.Call(ctx, to, kind, body)
}

// Overload is a reason to add shard groups, so it must not abort their moves.
func TestMoveWithSlowCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewFakeCluster(t, 2, 2)
		from := c.Places.View().Owner(0)
		c.Groups[from].SetLeader("n1")
		c.Groups[3-from].SetLeader("n2")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		c.Nodes["n1"].Router.Opts.Peers = slowTarget{c.Nodes["n1"]}
		c.Nodes["n1"].Router.Opts.AttemptTimeout = 2 * time.Second // a real node's
		var bg sync.WaitGroup
		defer bg.Wait()
		defer cancel()
		for _, n := range c.Nodes {
			bg.Go(func() { Component[*jobs.Runner](n.Router).Run(ctx) })
		}
		c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: 0, To: 3 - from}}}})
		if _, err := c.Nodes["n1"].Places.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(0) != from }); err != nil {
			t.Errorf("the partition does not move: %+v", c.Places.View().MoveOf(0))
		}
	})
}

// The moves of a node take turns: each waits for the step of another and for the rest after it.
// A step that hangs keeps the others waiting for longestTurn.
func TestMovesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := make(chan struct{}, 1)
		for step, want := range map[time.Duration]time.Duration{10 * time.Millisecond: (1 + moveRest) * 10 * time.Millisecond, time.Minute: longestTurn} {
			first, second := turn{node: node}, turn{node: node}
			first.take(t.Context())
			var bg sync.WaitGroup
			bg.Go(func() {
				router.Pause(t.Context(), step)
				first.rest(t.Context())
			})
			began := time.Now()
			if second.take(t.Context()); time.Since(began) != want {
				t.Errorf("beside a step of %v a move waited %v, want %v", step, time.Since(began), want)
			}
			second.give()
			bg.Wait()
		}
	})
}

// A refused request waits for the move of its own partition while that is not committed, and for no other.
func TestRequestWaitsForItsMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewFakeCluster(t, 1, 2)
		r, v := c.Nodes["n1"].Router, c.Places.View()
		c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{
			{Partition: 0, To: 3 - v.Owner(0)}, {Partition: 1, To: 3 - v.Owner(1)},
		}}})
		commit := func(p placement.PartitionID, after time.Duration) {
			time.AfterFunc(after, func() {
				c.Place(placement.Command{EndMove: &placement.EndMove{Number: c.Places.View().MoveOf(p).Number, Commit: true}})
			})
		}
		waits := func(what string, p placement.PartitionID, want time.Duration) {
			t.Helper()
			began := time.Now()
			if err := r.AwaitMoves(t.Context(), []placement.PartitionID{p}); err != nil || time.Since(began) != want {
				t.Errorf("%s: the request waited %v, want %v: %v", what, time.Since(began), want, err)
			}
		}
		waits("the partition stays", 2, 0)
		waits("its move does not end", 0, router.MoveGap)
		commit(1, time.Millisecond)
		commit(0, 5*time.Millisecond)
		waits("another move ends first", 0, 5*time.Millisecond)
		waits("its move is committed", 0, 0)
	})
}

// The target's node has the new map when the partition is activated there, although its replica
// of the placement group has not heard of the commit.
func TestTargetLearnsTheMap(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	to := 3 - c.Places.View().Owner(0)
	c.Groups[to].SetLeader("n2")
	c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: 0, To: to}}}})
	behind := placement.NewMachine()
	state, err := c.Places.Snapshot()
	if err == nil {
		err = behind.Restore(state)
	}
	if err != nil {
		t.Fatal(err)
	}
	target := c.Nodes["n2"]
	o := target.Router.Opts
	o.Placement = placement.NewService(placement.Options{Self: "n2", Peers: target})
	defer o.Placement.Close()
	o.Placement.StartMember(FakeLog{C: c, ID: "n2"}, behind)
	target.Router = NewFakeNode(o)

	c.Place(placement.Command{EndMove: &placement.EndMove{Number: c.Places.View().MoveOf(0).Number, Commit: true}})
	source := carrier{r: Component[*Tasks](c.Nodes["n1"].Router), m: c.Places.View().MoveOf(0)}
	_ = source.send(t.Context(), &fsm.Move{Activate: &fsm.MoveActivate{Epoch: source.m.Epoch}}) // the group refuses: it has got no rows
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := o.Placement.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(0) == to }); err != nil {
		t.Errorf("the target's node has the old map: %v", err)
	}
}

// A node that does not lead tells a client by which map it has routed the request.
func TestNotLeaderTellsTheEpoch(t *testing.T) {
	c := NewFakeCluster(t, 2, 1)
	c.Groups[1].SetLeader("n2")
	c.Put("n1", "users", "a", M{})
	epoch := uint64(c.Places.View().Epoch)
	wrote, err := c.Write("n1", &api.WriteRequest{Collection: "users", Direct: true, Items: []api.WriteItem{{Op: api.OpDelete, ID: "a", RequestID: c.RequestID()}}})
	if err != nil {
		t.Fatal(err)
	}
	got, err := c.Get("n1", &api.GetRequest{Collection: "users", Direct: true, IDs: []string{"a"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range []*api.Error{wrote.Results[0].Error, got.Results[0].Error} {
		if e == nil || e.Code != api.CodeNotLeader || e.Epoch != epoch {
			t.Errorf("the refusal is %+v, want NotLeader with epoch %d", e, epoch)
		}
	}
}

// A backlog that shrinks is sent to its end, in however many steps. One that does not is no reason to
// wait for ever.
func TestBacklogEnds(t *testing.T) {
	var b backlog
	steps := 0
	for left := 1 << 30; !b.ends(left); left -= moveBytes / 2 {
		if steps++; left <= moveLag {
			t.Fatalf("with %d bytes left it goes on", left)
		}
	}
	if want := (1<<30 - moveLag) / (moveBytes / 2); steps < want {
		t.Errorf("it ends after %d steps, want %d", steps, want)
	}
	b, steps = backlog{}, 0
	for left := 1 << 20; !b.ends(left + steps%3*moveBytes); {
		if steps++; steps > 2*moveRounds {
			t.Fatal("a backlog that does not shrink has no end")
		}
	}
}

// A query goes on while partitions move, also if it takes longer than the time between two moves.
func TestFindWhilePartitionsMove(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	FillItems(t, c, 900)
	n := c.Nodes["n1"]
	o := n.Router.Opts
	o.FindDocs = 20
	n.Router = NewFakeNode(o)
	v := c.Places.View()
	items, _ := v.Collection("items")
	goes := router.PartitionOf(v, items, "a0000")
	c.Groups[1].SetLeader("n1")
	c.Groups[2].SetLeader("n2")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	var bg sync.WaitGroup
	defer bg.Wait()
	defer cancel()
	for _, n := range c.Nodes {
		bg.Go(func() { Component[*jobs.Runner](n.Router).Run(ctx) })
	}
	asked, moves := 0, 0
	c.Mu.Lock()
	c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind != api.KindGroupFind {
			return nil
		}
		if asked++; asked%4 == 0 {
			moves++
			from := c.Places.View().Owner(goes)
			c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: goes, To: 3 - from}}}})
			_, err := n.Places.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(goes) != from && len(v.Moves) == 0 })
			return err
		}
		return nil
	}
	c.Mu.Unlock()
	for _, q := range []*api.FindRequest{
		{Want: api.WantCount, Filter: Value(t, `{"n":{"$gte":0}}`)},
		{Sort: Value(t, `{"n":1}`), MaxDocs: 1000},
	} {
		q.Collection = "items"
		docs, page, err := c.Find(ctx, "n1", q)
		if err != nil {
			t.Fatal(err)
		}
		if found := max(page.Count, uint64(len(docs))); found != 900 {
			t.Errorf("%d of 900 documents", found)
		}
	}
	if moves < 4 {
		t.Errorf("%d moves: nothing is tested", moves)
	}
}

// A node that has missed a move asks the former owner for a timestamp, whose clock precedes the later writes.
func TestFindWithAMapFromBeforeAMove(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	c.Put("n1", "users", "ada", M{"n": 1})
	v := c.Places.View()
	users, _ := v.Collection("users")
	goes := router.PartitionOf(v, users, "ada")
	from := v.Owner(goes)
	c.Groups[from].SetLeader("n1")
	c.Groups[3-from].SetLeader("n2")
	ofFind, ofScan := c.Lagging(t), c.Lagging(t)
	ctx, cancel := context.WithCancel(t.Context())
	var bg sync.WaitGroup
	defer bg.Wait()
	defer cancel()
	for _, n := range []placement.NodeID{"n1", "n2"} {
		bg.Go(func() { Component[*jobs.Runner](c.Nodes[n].Router).Run(ctx) })
	}
	c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: goes, To: 3 - from}}}})
	if _, err := c.Nodes["n1"].Places.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(goes) != from && len(v.Moves) == 0 }); err != nil {
		t.Fatal(err)
	}
	c.Put("n1", "users", "ada", M{"n": 2})

	c.GoBy(ofFind)
	docs, _, err := c.Find(ctx, "n3", &api.FindRequest{Collection: "users", Filter: Value(t, `{"_id":"ada"}`)})
	if err != nil {
		t.Fatal(err)
	}
	if len(docs) != 1 || docs[0].Version != 2 {
		t.Errorf("found %+v, want the acknowledged version 2", docs)
	}
	c.GoBy(ofScan)
	if docs, _, err = c.Scan("n3", &api.ScanRequest{Collection: "users"}); err != nil || len(docs) != 1 || docs[0].Version != 2 {
		t.Errorf("scanned %+v, %v", docs, err)
	}
}
