package placement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// world is a placement machine, the Raft configurations of its groups, and the
// replicas that nodes run.
type world struct {
	t       testing.TB
	m       *Machine
	index   uint64
	request uint64
	confs   map[GroupID][]Server
	runs    map[ReplicaID]uint64 // generations
	whole   map[ReplicaID]bool   // the replica has everything
	lost    map[NodeID]bool      // nodes that are gone for ever
}

func (w *world) apply(c Command) *Result {
	w.t.Helper()
	w.index++
	data := c.Encode()
	again, err := DecodeCommand(data)
	if err != nil || !reflect.DeepEqual(again, c) && !slices.Equal(again.Encode(), data) {
		w.t.Fatalf("%+v comes back as %+v, %v", c, again, err)
	}
	r, err := w.m.Apply(w.index, data)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

func (w *world) arrange(c *Arrange) error {
	w.t.Helper()
	w.request++
	c.Request = api.RequestID{Time: w.request}
	err := w.apply(Command{Arrange: c}).Err()
	state := w.m.View().State
	if back, err := decodeState(encodeState(state)); err != nil || !slices.Equal(encodeState(back), encodeState(state)) {
		w.t.Fatalf("the state comes back as %+v, %v", back, err)
	}
	return err
}

func testNode(id string, life int) Node {
	return Node{ID: NodeID(id), PeerAddr: id + ":1", Incarnation: fmt.Sprintf("%s-%d", id, life), Level: LatestLevel}
}

// newWorld is a cluster of some nodes, n1 and so on.
func newWorld(t testing.TB, nodes, shards, replicas int) *world {
	w := &world{t: t, m: NewMachine(), confs: map[GroupID][]Server{}, runs: map[ReplicaID]uint64{}, whole: map[ReplicaID]bool{}}
	var all []Node
	for i := range nodes {
		all = append(all, testNode(fmt.Sprintf("n%d", i+1), 1))
	}
	groups, err := PlanGroups(all, shards, replicas, api.LeadersSpread)
	if err != nil {
		t.Fatal(err)
	}
	owners := make([]GroupID, 7)
	for i := range owners {
		owners[i] = GroupID(i%shards + 1)
	}
	if r := w.apply(Command{InitCluster: &InitCluster{ClusterID: "c", Members: PlanMembers(all), Nodes: all, Groups: groups, Owners: owners}}); r.Err() != nil {
		t.Fatal(r.Err())
	}
	for _, g := range append([]GroupID{0}, idsOf(groups)...) {
		for _, n := range w.m.View().ReplicasOf(g) {
			w.confs[g] = append(w.confs[g], Server{Node: n, Incarnation: string(n) + "-1", Voter: true})
			w.runs[ReplicaID{g, n}], w.whole[ReplicaID{g, n}] = 0, true
		}
	}
	return w
}

func (w *world) await(n Node) {
	w.t.Helper()
	if err := w.apply(Command{Await: &Await{Node: n}}).Err(); err != nil {
		w.t.Fatal(err)
	}
}

// node has one node begin a replica of a group, or throw one away; false: none has to.
func (w *world) node(v *View, g GroupID) bool {
	w.t.Helper()
	for _, n := range slices.Sorted(maps.Keys(w.nodes(v, g))) {
		id := ReplicaID{g, n}
		generation, runs := w.runs[id]
		var begins, goes bool
		if g == 0 { // the node keeps its replica's store
			r := v.ReplicaState(g, n)
			begins = slices.Contains(v.Members, n) && r.Joining && !r.Leaving && generation != r.Generation
		} else {
			o := Observed{Self: n, Replicas: map[GroupID]Replica{}}
			if runs {
				o.Replicas[g] = Replica{Generation: generation}
			}
			steps := Reconcile(v, o)
			begins = slices.ContainsFunc(steps.Build, func(r ReplicaState) bool { return r.Group == g })
			goes = slices.Contains(steps.Discard, g)
		}
		if !begins && !goes {
			continue
		}
		if slices.ContainsFunc(w.confs[g], func(s Server) bool { return s.Node == n }) {
			w.t.Fatalf("%s on %s is thrown away and is in the configuration %v", g, n, w.confs[g])
		}
		delete(w.runs, id)
		if begins {
			w.runs[id] = v.ReplicaState(g, n).Generation
		}
		w.whole[id] = false
		return true
	}
	return false
}

// nodes are those that run a replica of a group or should.
func (w *world) nodes(v *View, g GroupID) map[NodeID]bool {
	all := map[NodeID]bool{}
	for _, n := range v.ReplicasOf(g) {
		all[n] = !w.lost[n]
	}
	for id := range w.runs {
		if id.Group == g {
			all[id.Node] = !w.lost[id.Node]
		}
	}
	maps.DeleteFunc(all, func(_ NodeID, lives bool) bool { return !lives })
	return all
}

// step has one node or one leader do what the state says; false: nothing is left.
func (w *world) step(rng *rand.Rand) bool {
	w.t.Helper()
	v := w.m.View()
	ids := append([]GroupID{0}, idsOf(v.Groups)...)
	rng.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	for _, g := range ids {
		if w.node(v, g) {
			return true
		}
		voters := slices.DeleteFunc(slices.Clone(w.confs[g]), func(s Server) bool { return !s.Voter || w.lost[s.Node] })
		leader := voters[rng.IntN(len(voters))].Node
		building := map[NodeID]BuildProgress{}
		for n, generation := range v.Builds(g) {
			if id := (ReplicaID{g, n}); w.runs[id] == generation {
				building[n] = Started
				if w.whole[id] {
					building[n] = Complete
				}
			}
		}
		c := v.NextChange(g, leader, w.confs[g], building)
		at := slices.IndexFunc(w.confs[g], func(s Server) bool { return s.Node == c.Server.Node })
		conf := slices.Clone(w.confs[g])
		switch c.Action {
		case Nothing:
			for _, n := range slices.Sorted(maps.Keys(building)) { // the leader's entries arrive
				if id := (ReplicaID{g, n}); !w.whole[id] && slices.ContainsFunc(conf, func(s Server) bool { return s.Node == n }) {
					w.whole[id] = true
					return true
				}
			}
			continue
		case TransferLeadership:
			if len(voters) == 1 {
				w.t.Fatalf("%s is to hand over, and there is nobody: %v", g, conf)
			}
			return true // another one leads the next time, perhaps
		case Remove:
			if r := v.ReplicaState(g, c.Server.Node); !r.Joining && len(v.Builds(g)) > 0 {
				w.t.Fatalf("%s loses %s, and those that come do not vote yet: %v", g, c.Server.Node, v.Builds(g))
			}
			conf = slices.Delete(conf, at, at+1)
		case AddLearner:
			if at >= 0 {
				w.t.Fatalf("%s has %s twice", g, c.Server.Node)
			}
			conf = append(conf, c.Server)
		case Promote:
			if !w.whole[ReplicaID{g, c.Server.Node}] {
				w.t.Fatalf("%s gives %s a vote, which lacks entries", g, c.Server.Node)
			}
			conf[at].Voter = true
		case Report:
			if err := w.apply(Command{Settle: &c.Settle}).Err(); err != nil {
				w.t.Fatal(err)
			}
		}
		w.confs[g] = conf
		for _, s := range conf {
			if _, member := w.m.View().Node(s.Node); !member {
				w.t.Fatalf("%s has left the cluster and is in the configuration of %s: %v", s.Node, g, conf)
			}
		}
		if !slices.ContainsFunc(conf, func(s Server) bool { return s.Voter && w.whole[ReplicaID{g, s.Node}] }) {
			w.t.Fatalf("%s has no voter with all entries: %v", g, conf)
		}
		return true
	}
	return false
}

// settle steps until nothing is left, and compares the configurations with what
// is wanted.
func (w *world) settle(rng *rand.Rand) {
	w.t.Helper()
	for steps := 0; w.step(rng); steps++ {
		if steps > 10_000 {
			w.t.Fatalf("it does not end: %+v", w.m.View().Replicas)
		}
	}
	v := w.m.View()
	for _, g := range append([]GroupID{0}, idsOf(v.Groups)...) {
		var have []string
		for _, s := range w.confs[g] {
			if !s.Voter {
				w.t.Errorf("%s has learner %v in the end", g, s)
			}
			have = append(have, string(s.Node)+" "+s.Incarnation)
		}
		var want []string
		for _, n := range v.ReplicasOf(g) {
			info, _ := v.Node(n)
			want = append(want, string(n)+" "+info.Incarnation)
		}
		slices.Sort(have)
		if !slices.Equal(have, want) {
			w.t.Errorf("%s has members %v, want %v", g, have, want)
		}
	}
	for _, r := range v.Replicas {
		if r.Joining || r.Leaving {
			w.t.Errorf("%+v is left", r)
		}
	}
	for _, n := range v.Drained {
		if v.hasReplicaOn(n) {
			w.t.Errorf("%s is drained and has replicas", n)
		}
	}
}

func ids(names string) (out []NodeID) {
	for _, n := range strings.Fields(names) {
		out = append(out, NodeID(n))
	}
	return out
}

// Whatever an operator requests, in any order, replicas reach their nodes, and every group always has a voter with
// all entries.
func TestMembersConverge(t *testing.T) {
	runs := 300
	if testing.Short() {
		runs = 30
	}
	for seed := range runs {
		rng := rand.New(rand.NewPCG(uint64(seed), 1))
		nodes := 1 + rng.IntN(5)
		w := newWorld(t, nodes, 1+rng.IntN(3), 1+rng.IntN(min(nodes, 3)))
		lives := map[NodeID]int{}
		for range 12 {
			v := w.m.View()
			some := v.Nodes[rng.IntN(len(v.Nodes))]
			var plan *Arrange
			var err error
			switch rng.IntN(6) {
			case 0:
				g := v.Groups[rng.IntN(len(v.Groups))]
				plan = v.PlanRebuild(g.Replicas[rng.IntN(len(g.Replicas))], []GroupID{g.ID})
			case 1: // lost its disk
				lives[some.ID]++
				w.await(testNode(string(some.ID), 1+lives[some.ID]))
				waiting, _ := w.m.View().WaitingNode(some.ID)
				plan = w.m.View().PlanReplace(some.ID, waiting)
			case 2:
				fresh := testNode(fmt.Sprintf("n%d", 10+rng.IntN(90)), 1)
				if _, known := v.Node(fresh.ID); known {
					continue
				}
				w.await(fresh)
				plan = w.m.View().PlanReplace(some.ID, fresh)
			case 3:
				fresh := testNode(fmt.Sprintf("n%d", 10+rng.IntN(90)), 1)
				if _, known := v.Node(fresh.ID); known || len(v.Nodes) > 8 {
					continue
				}
				w.await(fresh)
				plan, err = w.m.View().PlanSpread([]Node{fresh}, v.Drained, v.Removed)
			case 4, 5:
				drained, removed := insert(v.Drained, some.ID), v.Removed
				if rng.IntN(2) == 0 {
					removed = insert(removed, some.ID)
				}
				plan, err = v.PlanSpread(nil, drained, removed)
			}
			if err != nil {
				continue // nothing would be left
			}
			refused := w.arrange(plan)
			if refused != nil && !strings.Contains(refused.Error(), "majority") {
				t.Fatalf("seed %d: %+v: %v", seed, plan, refused)
			}
			for range rng.IntN(20) { // the next request may come in the middle
				w.step(rng)
			}
		}
		w.settle(rng)
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// The placement group moves to an empty node. Until that is a voter, other nodes must poll the leaving member.
func TestServing(t *testing.T) {
	w := newWorld(t, 1, 1, 1)
	w.await(testNode("n2", 1))
	v := w.m.View()
	plan, err := v.PlanSpread(v.Waiting, ids("n1"), nil)
	if err == nil {
		err = w.arrange(plan)
	}
	if err != nil {
		t.Fatal(err)
	}
	if v = w.m.View(); !slices.Equal(v.Members, ids("n2")) || !slices.Equal(v.Serving(), ids("n1 n2")) {
		t.Errorf("members %v, to ask %v", v.Members, v.Serving())
	}
	w.settle(rand.New(rand.NewPCG(1, 1)))
	if v = w.m.View(); !slices.Equal(v.Serving(), ids("n2")) {
		t.Errorf("in the end, to ask %v", v.Serving())
	}
}

func TestPlanSpread(t *testing.T) {
	w := newWorld(t, 1, 2, 1)
	w.await(testNode("n2", 1))
	w.await(testNode("n3", 1))
	v := w.m.View()
	plan, err := v.PlanSpread(v.Waiting, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range plan.Groups {
		if !slices.Equal(g.Replicas, ids("n1 n2 n3")) {
			t.Errorf("one node that grows to three has %s on %v", g.ID, g.Replicas)
		}
	}
	if !slices.Equal(plan.Members, ids("n1 n2 n3")) {
		t.Errorf("placement members %v", plan.Members)
	}
	if _, err := v.PlanSpread(nil, ids("n1"), nil); err == nil {
		t.Error("the last node can be drained")
	}
	// One replica each, by choice: that stays.
	w = newWorld(t, 3, 3, 1)
	w.await(testNode("n4", 1))
	v = w.m.View()
	if plan, err = v.PlanSpread(v.Waiting, nil, nil); err != nil {
		t.Fatal(err)
	}
	for _, g := range plan.Groups {
		if len(g.Replicas) != 1 {
			t.Errorf("%s has %v", g.ID, g.Replicas)
		}
	}
	// A fourth node takes its share of the replicas.
	w = newWorld(t, 3, 8, 3)
	w.await(testNode("n4", 1))
	v = w.m.View()
	if plan, err = v.PlanSpread(v.Waiting, nil, nil); err != nil {
		t.Fatal(err)
	}
	held := map[NodeID]int{}
	for _, g := range plan.Groups {
		for _, n := range g.Replicas {
			held[n]++
		}
	}
	if len(held) != 4 || held["n4"] != 6 {
		t.Errorf("replicas by node: %v", held)
	}
}

func TestArrangeRefused(t *testing.T) {
	w := newWorld(t, 3, 1, 3)
	v := w.m.View()
	both := v.PlanRebuild("n1", []GroupID{1})
	both.Rebuild = append(both.Rebuild, ReplicaID{1, "n2"})
	if err := w.arrange(both); err == nil || !strings.Contains(err.Error(), "g1 has 3 replicas that vote, and 2 of them would begin empty") {
		t.Errorf("two of three: %v", err)
	}
	if err := w.arrange(v.PlanRebuild("n1", []GroupID{1})); err != nil {
		t.Fatal(err)
	}
	if err := w.arrange(v.PlanRebuild("n2", []GroupID{1})); err == nil || !strings.Contains(err.Error(), "retry") {
		t.Errorf("a plan for an older map: %v", err)
	}
	if err := w.arrange(w.m.View().PlanRebuild("n2", []GroupID{1})); err == nil || !strings.Contains(err.Error(), "majority") {
		t.Errorf("a second one while the first is built: %v", err)
	}
	first := w.m.View().ReplicaState(1, "n1")
	w.settle(rand.New(rand.NewPCG(1, 1)))
	// Again, and then a report about the first time comes late.
	if err := w.arrange(w.m.View().PlanRebuild("n1", []GroupID{1})); err != nil {
		t.Fatal(err)
	}
	w.apply(Command{Settle: &Settle{Group: 1, Node: "n1", Generation: first.Generation}})
	if r := w.m.View().ReplicaState(1, "n1"); !r.Leaving {
		t.Error("a late report counts for the next generation: the node would throw a voter away")
	}
	// While the operator looked, another node of that name came to wait.
	w.await(testNode("n4", 1))
	seen := w.m.View().Waiting
	w.await(testNode("n4", 2))
	other, err := w.m.View().PlanSpread(seen, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.arrange(other); err == nil || !strings.Contains(err.Error(), "retry") {
		t.Errorf("a plan admits a node that nobody saw: %v", err)
	}
	stranger := w.m.View().PlanRebuild("", nil)
	stranger.Groups = slices.Clone(stranger.Groups)
	stranger.Groups[0].Replicas = ids("n1 n2 n9")
	if err := w.arrange(stranger); err == nil || !strings.Contains(err.Error(), "no node of the cluster") {
		t.Errorf("a replica on a stranger: %v", err)
	}
	old := testNode("n7", 1)
	old.Level = Level1
	if err := w.apply(Command{Await: &Await{Node: old}}).Err(); err == nil || !strings.Contains(err.Error(), "cluster levels up to 1") {
		t.Errorf("a node of an older version: %v", err)
	}
}

func TestNodeLimitDependsOnTheLevel(t *testing.T) {
	for level, limit := range map[Level]int{Level4: 256, Level5: 1024} {
		s := &State{Level: level, Nodes: []Node{{ID: "first"}}}
		var last *Result
		for i := range limit {
			last = s.await(Node{ID: NodeID(fmt.Sprint("n", i)), Incarnation: "1", PeerAddr: "peer", Level: LatestLevel})
		}
		if len(s.Waiting) != limit-1 || last.Code != api.CodeBadClusterRequest {
			t.Errorf("level %d: %d nodes wait, and the last one got %v", level, len(s.Waiting), last.Code)
		}
	}
}
