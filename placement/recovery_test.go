package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// Some nodes are lost for ever. Groups that have no majority go on with one replica,
// the others without those nodes; with new nodes every group has its replicas again,
// none of them on a lost node, and the lost nodes leave the cluster.
func TestRecoveredClusterHeals(t *testing.T) {
seeds:
	for seed := range 300 {
		rng := rand.New(rand.NewPCG(uint64(seed), 2))
		nodes := 3 + rng.IntN(4)
		w := newWorld(t, nodes, 1+rng.IntN(5), 3)
		if rng.IntN(2) == 0 { // a replica was to begin anew, and may be the one that is left
			g := w.m.View().Groups[0]
			if err := w.arrange(w.m.View().PlanRebuild(g.Replicas[rng.IntN(3)], []GroupID{g.ID})); err != nil {
				t.Fatal(err)
			}
		}
		w.lost = map[NodeID]bool{}
		for range 1 + rng.IntN(3) {
			w.lost[NodeID(fmt.Sprintf("n%d", 1+rng.IntN(nodes)))] = true
		}
		c := &Recovery{ID: "r1", Time: 5}
		for n := range w.lost {
			c.Lost = append(c.Lost, LostNode{n, string(n) + "-1"})
		}
		v := w.m.View()
		for _, g := range append([]GroupID{0}, idsOf(v.Groups)...) {
			left := slices.DeleteFunc(slices.Clone(w.confs[g]), func(s Server) bool { return w.lost[s.Node] })
			if 2*len(left) > len(w.confs[g]) {
				continue
			}
			if len(left) == 0 {
				continue seeds // nothing is left to go on with
			}
			one := left[rng.IntN(len(left))]
			w.confs[g] = []Server{one}
			c.Groups = append(c.Groups, RecoveredGroup{ID: g, Node: one.Node, Index: 7})
		}
		given := w.m.View().NextCollection
		for range 2 { // every node that took part says so
			if err := w.apply(Command{Recover: c}).Err(); err != nil {
				t.Fatal(err)
			}
		}
		v = w.m.View()
		if v.Level != LatestLevel || v.NextCollection != given+recoveryIDGap {
			t.Fatalf("seed %d: the last number of a collection was %d and is %d", seed, given, v.NextCollection)
		}
		if len(v.Recoveries) != 1 || len(v.Usable()) != nodes-len(w.lost) {
			t.Fatalf("seed %d: %d recoveries, %d usable nodes", seed, len(v.Recoveries), len(v.Usable()))
		}
		if back, err := decodeState(encodeState(v.State)); err != nil || !slices.Equal(encodeState(back), encodeState(v.State)) {
			t.Fatalf("the state comes back as %+v, %v", back, err)
		}
		// The one replica with the data may not be thrown away.
		for _, g := range c.Groups {
			if g.ID == 0 || v.ReplicaState(g.ID, g.Node).Joining {
				continue
			}
			if err := w.arrange(v.PlanRebuild(g.Node, []GroupID{g.ID})); err == nil || !strings.Contains(err.Error(), "without a majority") {
				t.Fatalf("seed %d: the last replica of %s may begin empty: %v", seed, g.ID, err)
			}
		}
		for range rng.IntN(20) {
			w.step(rng)
		}
		for i := range w.lost {
			fresh := testNode("x"+string(i), 1)
			w.await(fresh)
		}
		v = w.m.View()
		plan, err := v.PlanSpread(v.Waiting, v.Drained, v.Removed)
		if err != nil {
			t.Fatal(err)
		}
		if err := w.arrange(plan); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		w.settle(rng)
		v = w.m.View()
		for _, g := range v.Groups {
			if len(g.Replicas) != 3 {
				t.Errorf("seed %d: %s has replicas on %v", seed, g.ID, g.Replicas)
			}
		}
		for n := range w.lost {
			if _, there := v.Node(n); there {
				t.Errorf("seed %d: %s is still in the cluster", seed, n)
			}
			if v.RecoveredWithout(n, string(n)+"-1") == nil {
				t.Errorf("seed %d: %s could come back", seed, n)
			}
		}
		if t.Failed() {
			return
		}
	}
}

// A lost node comes back under its name with an empty disk.
func TestLostNodeReplacedByItself(t *testing.T) {
	w := newWorld(t, 3, 2, 3)
	w.lost = map[NodeID]bool{"n2": true, "n3": true}
	c := &Recovery{ID: "r1", Lost: []LostNode{{"n2", "n2-1"}, {"n3", "n3-1"}}}
	for g := range GroupID(3) {
		w.confs[g] = w.confs[g][:1]
		c.Groups = append(c.Groups, RecoveredGroup{ID: g, Node: "n1"})
	}
	if err := w.apply(Command{Recover: c}).Err(); err != nil {
		t.Fatal(err)
	}
	for _, n := range ids("n2 n3") {
		w.await(testNode(string(n), 2))
		delete(w.lost, n)
		waiting, _ := w.m.View().WaitingNode(n)
		if err := w.arrange(w.m.View().PlanReplace(n, waiting)); err != nil {
			t.Fatal(err)
		}
		for range 200 {
			w.step(rand.New(rand.NewPCG(1, 1)))
		}
	}
	w.settle(rand.New(rand.NewPCG(1, 1)))
	if len(w.m.View().Usable()) != 3 {
		t.Errorf("usable: %v", w.m.View().Usable())
	}
}

func TestCopySchedule(t *testing.T) {
	w := newWorld(t, 1, 1, 1)
	set := func(s api.CopySchedule) error {
		w.request++
		return w.apply(Command{SetCopies: &SetCopies{Request: api.RequestID{Time: w.request << 16}, Schedule: s}}).Err()
	}
	for _, x := range []struct {
		s    api.CopySchedule
		says string
	}{
		{api.CopySchedule{Destination: "/backup", EverySeconds: 0}, "choose 1 second to 7 days"},
		{api.CopySchedule{Destination: "/backup", EverySeconds: 1 << 40}, "choose 1 second to 7 days"},
		{api.CopySchedule{Destination: "/backup", EverySeconds: 60, FullSeconds: 30}, "neither may be less"},
		{api.CopySchedule{Destination: "/backup", EverySeconds: 60, KeepSeconds: 30}, "neither may be less"},
		{api.CopySchedule{Destination: "s3://key:secret@copies/shop", EverySeconds: 60}, "keys do not belong there"},
		{api.CopySchedule{Destination: "/backup", EverySeconds: 60}, ""},
	} {
		if err := set(x.s); (err == nil) != (x.says == "") || err != nil && !strings.Contains(err.Error(), x.says) {
			t.Errorf("%+v: %v, want %q", x.s, err, x.says)
		}
	}
	w.apply(Command{Copied: &Copied{Destination: "/backup", Node: "n1", Time: 10, Failure: "no room"}})
	w.apply(Command{Copied: &Copied{Destination: "/elsewhere", Node: "n1", Time: 11, At: 11}}) // of an earlier schedule
	if c := w.m.View().Copies; c.Failure != "no room" || c.FailedAt != 10 || c.LastAt != 0 || c.SetAt == 0 {
		t.Errorf("after a failure: %+v", c)
	}
	w.apply(Command{Copied: &Copied{Destination: "/backup", Node: "n1", Time: 12, At: 12}})
	if c := w.m.View().Copies; c.Failure != "" || c.LastAt != 12 {
		t.Errorf("after a copy: %+v", c)
	}
	if back, err := decodeState(encodeState(w.m.View().State)); err != nil || back.Copies != w.m.View().Copies {
		t.Errorf("the state comes back as %+v, %v", back, err)
	}
	if err := set(api.CopySchedule{}); err != nil || w.m.View().Copies.Schedule.Destination != "" {
		t.Errorf("the end: %v, %+v", err, w.m.View().Copies)
	}
}

// The placement group's replica that is left has missed changes of indexes that shard groups have heard
// of. They learn all indexes again, and those that are made from now on.
func TestIndexesAfterRecovery(t *testing.T) {
	m, apply := indexed(t)
	apply(Command{CreateIndex: &CreateIndex{Request: asked(2), Collection: "c", Spec: byField("a"), Time: 9}})
	heard := IndexSet{At: first(m.View()).IndexesAt + 40} // of the changes that are lost
	told := func() []IndexStep {
		replica := Replica{Leading: true, Owned: 1, Level: LatestLevel, Preferred: "n1", Indexes: func(CollectionID) IndexSet { return heard }}
		return Reconcile(m.View(), Observed{Self: "n1", Replicas: map[GroupID]Replica{2: replica}}).Indexes
	}
	apply(Command{Recover: &Recovery{ID: "r1", Groups: []RecoveredGroup{{Node: "n1", Index: 2}}, Lost: []LostNode{{"n2", "i"}}}})
	steps := told()
	if len(steps) != 1 || !steps[0].Set || len(steps[0].Indexes) != 1 {
		t.Fatalf("a group that has heard of lost indexes is to do %+v", steps)
	}
	heard.At = steps[0].At
	apply(Command{CreateIndex: &CreateIndex{Request: asked(3), Collection: "c", Spec: byField("b"), Time: 10}})
	if steps = told(); len(steps) != 1 || !steps[0].Set || len(steps[0].Indexes) != 2 {
		t.Errorf("a new index: a group is to do %+v", steps)
	}
}

// Nodes may run a shard group that the placement group has lost. A new one is another group, and the old
// replicas go when it comes.
func TestGroupsAfterRecovery(t *testing.T) {
	w := newWorld(t, 3, 2, 1)
	const old = GroupID(3)
	w.apply(Command{Recover: &Recovery{ID: "r1", Lost: []LostNode{{"n9", "i"}}}})
	discarded := func() bool {
		o := Observed{Self: "n1", Replicas: map[GroupID]Replica{old: {}}}
		return slices.Contains(Reconcile(w.m.View(), o).Discard, old)
	}
	if discarded() {
		t.Error("the replica of a group that the state has lost is thrown away at once")
	}
	plan, err := w.m.View().PlanResize(3, nil)
	if err != nil || len(plan.New) != 1 || plan.New[0].ID == old {
		t.Fatalf("the new group: %+v, %v", plan, err)
	}
	w.request++
	plan.Request = api.RequestID{Time: w.request}
	if err := w.apply(Command{SetGroups: plan}).Err(); err != nil || !discarded() {
		t.Errorf("%v; the old replica goes: %v", err, discarded())
	}
}
