package commit

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
)

func FuzzSnapshotRequest(f *testing.F) {
	FuzzPeerMessage(f, map[string]*snapshotRequest{
		"010003000207ac0200":                   {step: clockStep, group: 3, collections: []placement.CollectionID{7, 300}, counts: []placement.CollectionID{}},
		"01010301000107":                       {step: txn.FenceWrites, group: 3, all: true, collections: []placement.CollectionID{}, counts: []placement.CollectionID{7}},
		"010303040511223344556677880902008e02": {step: txn.CloseTimestamp, group: 3, term: 4, token: 5, promise: fsm.CloseTimestamp{To: 0x1122334455667788, Epoch: 9, Partitions: []placement.PartitionID{0, 270}}},
		"0104030405":                           {step: txn.ReleaseFence, group: 3, term: 4, token: 5},
	})
}

func FuzzSnapshotResponse(f *testing.F) {
	const released = "0104050000000000000006010000000000000008000000000000000000000000000000008e0201ac02f0a204"
	fence, release := &snapshotRequest{step: txn.FenceWrites, counts: []placement.CollectionID{7}}, &snapshotRequest{step: txn.ReleaseFence}
	a := &snapshotResponse{fence, txn.FenceResponse{Term: 4, Token: 5, Clock: 6, Undecided: []txn.UnresolvedTxn{{ID: txn.ID{Time: 8}, CoordinatorPartition: 270}}}, []shardgroup.CollectionCount{{Documents: 300, Bytes: 70_000}}}
	CheckPeerMessage(f, a, released, func() *snapshotResponse { return &snapshotResponse{request: fence} })
	CheckPeerMessage(f, &snapshotResponse{request: release}, "01", func() *snapshotResponse { return &snapshotResponse{request: release} })
	body, _ := router.Encode(a)
	if router.Decode(body, &snapshotResponse{request: &snapshotRequest{step: txn.FenceWrites}}) == nil {
		f.Error("a count that was not requested is accepted")
	}
	f.Add(body)
	f.Fuzz(func(t *testing.T, b []byte) {
		a := &snapshotResponse{request: fence}
		if router.Decode(b, a) != nil {
			return
		}
		if again, _ := router.Encode(a); !bytes.Equal(again, b) {
			t.Fatalf("%x is encoded again as %x", b, again)
		}
	})
}

// TestCutsAreShared: those who come while a cut is under way share the next.
func TestCutsAreShared(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i := range 30 {
		c.Put("n1", "things", fmt.Sprint("d", i), map[string]int{"n": i})
	}
	gate := make(chan struct{})
	reached := make(chan struct{}, 100)
	c.Mu.Lock()
	clear(c.Calls)
	c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind == api.KindGroupCut {
			reached <- struct{}{}
			<-gate
		}
		return nil
	}
	c.Mu.Unlock()
	const scans = 20
	var all sync.WaitGroup
	scan := func() {
		docs, page, err := c.Scan("n1", &api.ScanRequest{Collection: "things"})
		if err != nil || len(docs) != 30 || page.Time == 0 {
			t.Errorf("%d documents, %v", len(docs), err)
		}
	}
	all.Go(scan)
	<-reached // the first cut has begun
	for range scans {
		all.Go(scan)
	}
	r := c.Nodes["n1"].Router
	for waiting := false; !waiting; time.Sleep(time.Millisecond) {
		Component[*Committer](r).snapshots.mu.Lock()
		for _, queue := range Component[*Committer](r).snapshots.queues {
			waiting = queue.next != nil
		}
		Component[*Committer](r).snapshots.mu.Unlock()
	}
	time.Sleep(20 * time.Millisecond) // the others join; one that comes later only makes a third cut
	close(gate)
	all.Wait()
	c.Mu.Lock()
	calls := c.Calls[api.KindGroupCut]
	c.Mu.Unlock()
	// Two of three groups are led elsewhere; a cut is a fence and a promise.
	if calls > 4*2*2 {
		t.Fatalf("%d scans took %d messages of cuts", scans+1, calls)
	}
	Component[*Committer](r).snapshots.mu.Lock()
	defer Component[*Committer](r).snapshots.mu.Unlock()
	if len(Component[*Committer](r).snapshots.queues) != 0 {
		t.Fatal("a lane that nobody waits in is kept")
	}
}

// TestCutGroupGone: a group without a leader holds up the others for no longer
// than it takes to find that out, and the cut is made when it has one again.
func TestCutGroupGone(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i := range 30 {
		c.Put("n1", "things", fmt.Sprint("d", i), map[string]int{"n": i})
	}
	core := c.Groups[2]
	was := core.Leading()
	core.SetLeader("")
	done := make(chan error, 1)
	go func() {
		_, _, err := c.Scan("n1", &api.ScanRequest{Collection: "things"})
		done <- err
	}()
	for i := range 5 {
		if r := c.One("n2", "things", api.WriteItem{Op: api.OpPut, ID: idIn(c, 1, i), Body: Body(t, map[string]int{"n": 1})}); r.Error != nil {
			t.Fatalf("a write to another group: %v", r.Error)
		}
	}
	core.SetLeader(was)
	if err := <-done; err != nil {
		t.Fatal(err)
	}

	core.SetLeader("")
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_, err := c.Nodes["n1"].Router.Serve(ctx, api.KindCount, api.Append(nil, &api.CountRequest{Collection: "things"}), nil)
	if code := CodeOf(err); code != api.CodeTimeout && code != api.CodeUnavailable && code != api.CodeNotLeader {
		t.Fatalf("a count without one of the groups: %v", err)
	}
	core.SetLeader(was)
}

// TestGroupRetired: a request by a map from before a group was taken away begins again, and does
// not wait for the group's leader.
func TestGroupRetired(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	r := c.Nodes["n1"].Router
	old := *c.Places.View().State
	old.Epoch--
	old.Groups = append(slices.Clone(old.Groups), placement.Group{ID: 9, Replicas: []placement.NodeID{"n1"}})
	gone := func(context.Context, placement.NodeID) error {
		return &shardgroup.NotLeaderError{Group: 9}
	}
	e := r.OnLeader(t.Context(), placement.NewView(&old), 9, false, router.Subject{}, nil, gone)
	if e == nil || e.Code != api.CodeStaleEpoch {
		t.Errorf("a group that is gone: %v", e)
	}
}

// idIn is the n-th ID of a document in a group.
func idIn(c *FakeCluster, g placement.GroupID, n int) string {
	v := c.Places.View()
	coll, _ := v.Collection("things")
	for i := 0; ; i++ {
		id := fmt.Sprint("x", i)
		if v.Owner(router.PartitionOf(v, coll, id)) == g {
			if n--; n < 0 {
				return id
			}
		}
	}
}

// A commit returns before it is resolved, so its timestamp can be above the clock of a participant.
func TestReadTimestampOfOneGroupCoversUnresolvedCommit(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := NewFakeCluster(t, 3, 3)
		c.Put("n1", "things", "first", map[string]int{"n": 1})
		view := c.Places.View()
		things, _ := view.Collection("things")
		committer := Component[*Committer](c.Nodes["n1"].Router)
		latency := map[placement.NodeID]time.Duration{"n2": time.Millisecond, "n3": 2 * time.Millisecond}
		c.Mu.Lock()
		c.Intercept = func(_, to placement.NodeID, kind api.Kind) error {
			if kind == api.KindGroupTxn {
				time.Sleep(latency[to])
			}
			return nil
		}
		c.Mu.Unlock()
		for read := range c.Groups {
			written := api.TxnCollection{Name: "things", Number: uint32(things.ID)}
			for group := range c.Groups {
				item := api.WriteItem{Op: api.OpPut, ID: idIn(c, group, 0), Body: Body(t, map[string]int{"n": 2})}
				written.Writes = append(written.Writes, item)
			}
			reply, e := committer.Commit(t.Context(), &api.CommitRequest{
				ID: c.RequestID(), Attempt: 1, Collections: []api.TxnCollection{written},
			})
			if e != nil {
				t.Fatal(e)
			}
			at, e := committer.ReadTimestamp(t.Context(), view, []placement.GroupID{read}, things.ID, router.Subject{})
			if e != nil || uint64(at) < reply.Time {
				t.Errorf("%s reads at %d, after a commit at %d: %v", read, at, reply.Time, e)
			}
			Until(t, "the commit is resolved", func() bool {
				for _, group := range c.Groups {
					if group.Machine.LocksHeld() > 0 {
						return false
					}
				}
				return true
			})
		}
	})
}

func TestCountAtACut(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i := range 30 {
		c.Put("n1", "things", fmt.Sprint("d", i), map[string]int{"n": i})
	}
	for _, node := range c.Ids {
		var reply api.CountReply
		if err := c.Serve(node, api.KindCount, &api.CountRequest{Collection: "things"}, &reply); err != nil || reply.Count != 30 || reply.Bytes == 0 || reply.Cost.ReadVersion == 0 {
			t.Fatalf("%s: %+v, %v", node, reply, err)
		}
		if err := c.Serve(node, api.KindCount, &api.CountRequest{Collection: "things", Prefix: "d1"}, &reply); err != nil || reply.Count != 11 || reply.Bytes != 0 {
			t.Fatalf("%s: %+v, %v", node, reply, err)
		}
	}
}

// TestCountsInFullCut: a cut counts a limited number of collections. Who asks for another one waits for
// the next cut.
func TestCountsInFullCut(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	FillItems(t, c, 30)
	r := c.Nodes["n1"].Router
	v := r.Opts.Placement.View()
	full := &snapshotRun{view: v, groups: router.GroupIDs(v), done: make(chan struct{})}
	for i := range maxSnapshotCollections {
		full.counts = append(full.counts, placement.CollectionID(1000+i))
	}
	name, queue := fmt.Sprint(v.Epoch, full.groups), &snapshotQueue{busy: true, next: full}
	Component[*Committer](r).snapshots.queues[name] = queue
	type answer struct {
		reply api.CountReply
		err   error
	}
	answered := make(chan answer)
	go func() {
		var a answer
		a.err = c.Serve("n1", api.KindCount, &api.CountRequest{Collection: "items"}, &a.reply)
		answered <- a
	}()
	for joined := false; !joined; time.Sleep(time.Millisecond) {
		Component[*Committer](r).snapshots.mu.Lock()
		joined = len(full.colls) > 0
		Component[*Committer](r).snapshots.mu.Unlock()
	}
	Component[*Committer](r).runSnapshots(t.Context(), name, queue)
	if a := <-answered; a.err != nil || a.reply.Count != 30 || a.reply.Bytes == 0 {
		t.Errorf("%+v, %v", a.reply, a.err)
	}
}

// crowded is a group with many prepared transactions, each in many partitions.
type crowded struct {
	router.Group
	transactions, partitions int
}

func (g crowded) Fence(context.Context, []placement.CollectionID, []placement.CollectionID) (f txn.FenceResponse, _ []shardgroup.CollectionCount, _ error) {
	for range g.partitions {
		for i := range g.transactions {
			f.Undecided = append(f.Undecided, txn.UnresolvedTxn{ID: txn.ID{Time: uint64(i)}})
		}
	}
	return f, nil, nil
}

// The answer of a group with many transactions can be read.
func TestFenceOfManyTransactions(t *testing.T) {
	for _, tc := range []struct{ transactions, partitions, want int }{{300, 90, 300}, {txn.MaxUndecided + 500, 1, txn.MaxUndecided + 1}} {
		q := &snapshotRequest{step: txn.FenceWrites}
		a, err := snapshotLocal(t.Context(), crowded{nil, tc.transactions, tc.partitions}, q)
		if err == nil {
			body, _ := router.Encode(a)
			a = &snapshotResponse{request: q}
			err = router.Decode(body, a)
		}
		if n := len(a.fenced.Undecided); err != nil || n != tc.want {
			t.Errorf("%d transactions in %d partitions are told as %d: %v", tc.transactions, tc.partitions, n, err)
		}
	}
}
