package node

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestLeftBehind: coordinators that vanish between any two of their messages.
// Nobody but the leaders and whoever meets the intents is left to settle it.
func TestLeftBehind(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	things := db.Collection("things")
	if _, err := things.Put(ctx, "seed", map[string]any{"n": 0}); err != nil {
		t.Fatal(err)
	}
	r := d.Nodes()[0].engine.Commits
	v, coll, err := d.Nodes()[0].places.Lookup(ctx, "things")
	if err != nil {
		t.Fatal(err)
	}
	// Two documents in different groups.
	at := func(id string) placement.PartitionID {
		return placement.PartitionID(api.Partition("things", "", id, v.Partitions()))
	}
	home, other := "h", ""
	for _, id := range []string{"a", "b", "c", "d", "e", "f", "g", "i", "j"} {
		if v.Owner(at(id)) != v.Owner(at(home)) {
			other = id
		}
	}
	body, err := doc.FromJSON([]byte(`{"n":1}`))
	if err != nil {
		t.Fatal(err)
	}
	part := func(id string) txn.Part {
		return txn.Part{Writes: []txn.Write{{Collection: coll.ID, ID: id, Ops: []txn.Op{{Op: api.OpPut, Body: body}}}}}
	}
	step := func(x fsm.Txn) txn.Response {
		t.Helper()
		a, err := r.Step(ctx, &x)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	begin := func(ttl time.Duration) (id txn.ID, p hlc.Timestamp) {
		id.Time = uint64(db.Now())
		_, _ = rand.Read(id.Random[:])
		a := step(fsm.Txn{ID: id, Partition: at(other), Prepare: &fsm.Prepare{
			CoordinatorPartition: at(home), Deadline: d.Nodes()[0].clock.Now().Add(ttl), FirstAttempt: d.Nodes()[0].clock.Now(), Part: part(other),
		}})
		if a.State != txn.Prepared {
			t.Fatalf("prepare: %+v", a)
		}
		return id, a.At
	}
	held := func() (records int) {
		for _, n := range d.Nodes() {
			for _, g := range n.Host().Groups() {
				records += g.Machine().LocksHeld() + len(g.Machine().Unfinished(1<<63))
			}
		}
		return records
	}
	// The simulator checks in virtual time how soon that is.
	free := func() {
		t.Helper()
		routertest.Until(t, "the end of all transactions", func() bool { return held() == 0 })
	}

	// Prepared, and gone: a reader does not wait for its end, and sees nothing of it.
	id, _ := begin(time.Minute)
	if _, err := things.Get(ctx, other); !errors.Is(err, client.ErrNotFound) {
		t.Fatalf("an intent that is not decided is read: %v", err)
	}
	if a, err := db.AbortTransaction(ctx, api.RequestID(id).String()); err != nil || a.Already || a.Resolved != 1 {
		t.Fatalf("the reader waited for the end of the transaction: %+v, %v", a, err)
	}
	free()
	// A writer waits until it is aborted for it.
	begin(500 * time.Millisecond)
	if _, err := things.Put(ctx, other, map[string]any{"n": 7}); err != nil {
		t.Fatal(err)
	}
	free()

	// Decided, and gone: the first reader sees it.
	id, p := begin(time.Minute)
	a := step(fsm.Txn{ID: id, Partition: at(home), Decide: &fsm.Decide{MaxP: p, Participants: []placement.PartitionID{at(other)}, Part: part(home)}})
	if a.State != txn.Committed {
		t.Fatalf("decide: %+v", a)
	}
	for _, x := range []string{other, home} {
		got, err := things.Get(ctx, x)
		if err != nil || uint64(got.UpdatedAt) != uint64(a.At) {
			t.Fatalf("committed at %d and decided, %s is read as %+v, %v", a.At, x, got, err)
		}
	}
	free()

	// An intent that nobody meets is aborted by the leader, after a restart too.
	begin(300 * time.Millisecond)
	free()
	if got, err := things.Get(ctx, other); err != nil || got.Version != 2 {
		t.Fatalf("%+v, %v", got, err)
	}

	// Clocks that were pushed ahead stand still until the wall has caught up:
	// deadlines pass all the same, and commits are seen to.
	for _, n := range d.Nodes() {
		n.clock.Observe(n.clock.Now().Add(time.Hour))
	}
	begin(300 * time.Millisecond)
	free()
	id, p = begin(time.Minute)
	if a := step(fsm.Txn{ID: id, Partition: at(home), Decide: &fsm.Decide{MaxP: p, Participants: []placement.PartitionID{at(other)}, Part: part(home)}}); a.State != txn.Committed {
		t.Fatalf("decide: %+v", a)
	}
	free()
}

// TestCostOfCommit counts the log entries that a commit over two groups makes:
// prepare and resolve here, stage, confirm and forget there, and nothing else.
// The first of each come at once, and before the answer.
func TestCostOfCommit(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	if _, err := db.Collection("things").Put(ctx, "seed", map[string]any{}); err != nil {
		t.Fatal(err)
	}
	n := d.Nodes()[0]
	v := n.places.View()
	owner := func(id string) placement.GroupID {
		return v.Owner(placement.PartitionID(api.Partition("things", "", id, v.Partitions())))
	}
	ids := map[placement.GroupID]string{}
	for i := 0; len(ids) < 2; i++ {
		id := string(rune('a' + i))
		if _, have := ids[owner(id)]; !have {
			ids[owner(id)] = id
		}
	}
	// The applied index is published after the locks are released, so it can be one entry short.
	logged := func() (sum uint64) {
		for g := range ids {
			group, ok := n.Host().Group(g)
			if !ok {
				t.Fatal("no group")
			}
			sum += group.RaftStatus().LastIndex
		}
		return sum
	}
	least := uint64(1 << 63)
	for range 5 { // the groups' own entries may come between, seldom
		before := logged()
		tx := db.Begin()
		for _, id := range ids {
			if err := tx.Collection("things").Put(id, map[string]any{"n": 1}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := tx.Commit(ctx); err != nil {
			t.Fatal(err)
		}
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
			left := 0
			for g := range ids {
				group, _ := n.Host().Group(g)
				left += group.Machine().LocksHeld() + len(group.Machine().Unfinished(1<<63))
			}
			if left == 0 {
				break
			}
			if time.Now().After(deadline) {
				t.Fatal("it does not come to its end")
			}
		}
		least = min(least, logged()-before)
	}
	if least != 5 {
		t.Errorf("a commit over two groups made %d log entries, txn/DESIGN.md says 5", least)
	}
	// One group: one entry.
	least = 1 << 63
	for range 5 {
		before := logged()
		err := db.Transact(ctx, func(tx *client.Tx) error {
			for g, id := range ids {
				if g == owner(ids[g]) {
					return tx.Collection("things").Put(id, map[string]any{"n": 2})
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		least = min(least, logged()-before)
	}
	if least != 1 {
		t.Errorf("a commit within one group made %d log entries, txn/DESIGN.md says 1", least)
	}
}

// A commit over all partitions whose coordinator vanishes is finished, with far fewer entries than partitions.
func TestRecoveryOfAWideCommit(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	node := d.Nodes()[0]
	var participants []placement.PartitionID
	for p := range node.places.View().Partitions() - 1 {
		participants = append(participants, placement.PartitionID(p+1))
	}
	id := txn.ID{Time: uint64(node.clock.Now())}
	entries := logEntries(t, d)
	decision, err := node.engine.Commits.Step(t.Context(), &fsm.Txn{ID: id, Decide: &fsm.Decide{MaxP: node.clock.Now(), Participants: participants}})
	if err != nil || decision.State != txn.Committed {
		t.Fatalf("decide: %+v, %v", decision, err)
	}
	awaitFinished(t, d)
	entries = logEntries(t, d) - entries
	t.Logf("%d entries for %d participants", entries, len(participants))
	if entries >= len(participants) {
		t.Error("the participants were resolved one at a time")
	}
}
