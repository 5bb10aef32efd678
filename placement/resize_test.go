package placement

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// resize changes the number of groups, and has the partitions move.
func (w *world) resize(shards int, up ...NodeID) *SetGroups {
	w.t.Helper()
	running := map[NodeID]bool{}
	for _, n := range up {
		running[n] = true
	}
	plan, err := w.m.View().PlanResize(shards, running)
	if err != nil {
		w.t.Fatal(err)
	}
	w.request++
	plan.Request = api.RequestID{Time: w.request}
	if err := w.apply(Command{SetGroups: plan}).Err(); err != nil {
		w.t.Fatal(err)
	}
	for _, r := range w.m.View().Replicas {
		w.apply(Command{Settle: &Settle{Group: r.Group, Node: r.Node, Generation: r.Generation, Joined: true}})
	}
	for _, m := range w.m.View().Moves {
		if err := w.apply(Command{EndMove: &EndMove{Number: m.Number, Commit: true}}).Err(); err != nil {
			w.t.Fatal(err)
		}
		w.apply(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.From}})
		w.apply(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.To}})
	}
	return plan
}

// A group that is to go stays until its leader says that nothing is left, and nothing waits for it.
func TestResize(t *testing.T) {
	w := newWorld(t, 3, 3, 3)
	w.resize(2, "n1", "n2", "n3")
	v := w.m.View()
	if !slices.Equal(v.Ending, []GroupID{3}) || !v.Empty(3) || len(v.Groups) != 3 {
		t.Fatalf("groups %v, of which %v are to go", v.Groups, v.Ending)
	}
	release := func(audited bool) []GroupID {
		v := w.m.View()
		g, _ := v.Group(3)
		return Reconcile(v, Observed{Self: "n1", Replicas: map[GroupID]Replica{3: {Leading: true, Owned: 1, Level: v.Level, Preferred: g.Preferred, Audited: audited}}}).Release
	}
	if got := release(true); got != nil {
		t.Errorf("a group with audit records is released: %v", got)
	}
	if got := release(false); !slices.Equal(got, []GroupID{3}) {
		t.Errorf("released are %v", got)
	}
	// The new group starts on a node that is up.
	plan := w.resize(3, "n3")
	if len(plan.New) != 1 || plan.New[0].ID != 4 || plan.New[0].Preferred != "n3" || slices.ContainsFunc(plan.Moves, func(o MoveOrder) bool { return o.To != 4 }) {
		t.Errorf("the plan is %+v", plan)
	}
	w.apply(Command{ReleaseGroup: &ReleaseGroup{Group: 1}}) // it is not to go
	w.apply(Command{ReleaseGroup: &ReleaseGroup{Group: 3}})
	if v := w.m.View(); len(v.Ending) != 0 || !slices.Equal(idsOf(v.Groups), []GroupID{1, 2, 4}) {
		t.Errorf("groups %v, of which %v are to go", idsOf(v.Groups), v.Ending)
	}
}

// A new group whose first replica goes before others vote is given up: that one may never have
// begun, and the others are built from it. Its partitions stay where they are.
func TestResizeFirstReplicaGoes(t *testing.T) {
	for _, vote := range []bool{false, true} {
		w := newWorld(t, 4, 1, 3)
		plan, err := w.m.View().PlanResize(2, map[NodeID]bool{"n1": true, "n2": true, "n3": true, "n4": true})
		if err != nil {
			t.Fatal(err)
		}
		w.request++
		plan.Request = api.RequestID{Time: w.request}
		if err := w.apply(Command{SetGroups: plan}).Err(); err != nil {
			t.Fatal(err)
		}
		if vote {
			for _, r := range w.m.View().Replicas {
				w.apply(Command{Settle: &Settle{Group: r.Group, Node: r.Node, Generation: r.Generation, Joined: true}})
			}
		}
		first := plan.New[0].Preferred
		remove, err := w.m.View().PlanSpread(nil, []NodeID{first}, []NodeID{first})
		if err != nil {
			t.Fatal(err)
		}
		if err := w.arrange(remove); err != nil {
			t.Fatal(err)
		}
		v := w.m.View()
		if goes := slices.Contains(v.Ending, 2); goes == vote {
			t.Errorf("the others vote: %v; the new group goes: %v", vote, goes)
		}
		if vote {
			continue
		}
		for _, m := range v.Moves {
			if m.Phase != MoveAborted {
				t.Errorf("partition %d still moves to the group: %+v", m.Partition, m)
			}
			w.apply(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.From}})
		}
		if v := w.m.View(); !slices.Equal(idsOf(v.Groups), []GroupID{1}) || slices.ContainsFunc(v.Owners, func(g GroupID) bool { return g != 1 }) {
			t.Errorf("groups %v, owners %v", idsOf(v.Groups), v.Owners)
		}
	}
}

// A group without partitions may still have audit records of those that it had. So only one that
// never had any is given up with its replicas.
func TestResizeKeepsUsedGroups(t *testing.T) {
	for _, used := range []bool{false, true} {
		w := newWorld(t, 1, 1, 1)
		plan, err := w.m.View().PlanResize(2, map[NodeID]bool{"n1": true})
		if err != nil {
			t.Fatal(err)
		}
		w.request++
		plan.Request = api.RequestID{Time: w.request}
		end := func(commit bool) {
			for _, m := range w.m.View().Moves {
				w.apply(Command{EndMove: &EndMove{Number: m.Number, Commit: commit}})
				w.apply(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.From}})
				w.apply(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.To}})
			}
		}
		if err := w.apply(Command{SetGroups: plan}).Err(); err != nil {
			t.Fatal(err)
		}
		if end(used); used {
			var back []MoveOrder
			for _, o := range plan.Moves {
				back = append(back, MoveOrder{Partition: o.Partition, To: 1})
			}
			w.request++
			if err := w.apply(Command{StartMoves: &StartMoves{Request: api.RequestID{Time: w.request}, Moves: back}}).Err(); err != nil {
				t.Fatal(err)
			}
			end(true)
		}
		v := w.m.View()
		if len(v.Groups) != 2 || !v.Empty(2) {
			t.Fatalf("groups %v, owners %v", idsOf(v.Groups), v.Owners)
		}
		err = w.arrange(v.PlanRebuild("n1", []GroupID{2}))
		if left := len(w.m.View().Groups); used && (left != 2 || err == nil) || !used && (left != 1 || err != nil) {
			t.Errorf("the group had partitions: %v; %d groups are left, %v", used, left, err)
		}
	}
}

// The removal of a group can be the last confirmation of a rename. The changes that this starts list the removed
// group too, and must end without it.
func TestRemovedGroupEndsRename(t *testing.T) {
	for _, replace := range []bool{false, true} {
		w := newWorld(t, 3, 3, 3)
		id := func() api.RequestID {
			w.request++
			return api.RequestID{Time: w.request}
		}
		must := func(c Command) {
			t.Helper()
			if err := w.apply(c).Err(); err != nil {
				t.Fatal(err)
			}
		}
		unsettled := func() []*Collection { return slices.Collect(w.m.View().Collections.Unsettled()) }
		confirm := func(groups ...GroupID) {
			for _, c := range unsettled() {
				for _, g := range groups {
					must(Command{IndexHeard: &IndexHeard{Collection: c.ID, Group: g, At: c.IndexesAt}})
				}
			}
		}
		onBehalf := func(member bool) []Command {
			return Reconcile(w.m.View(), Observed{Self: "n1", Member: member}).Confirm
		}
		for level := w.m.View().Level.orFirst() + 1; level <= LatestLevel; level++ {
			must(Command{Raise: &Raise{To: level}})
		}
		must(Command{CreateCollection: &CreateCollection{Request: id(), Name: "a"}})
		if replace {
			must(Command{CreateCollection: &CreateCollection{Request: id(), Name: "b"}})
		}
		w.resize(2, "n1", "n2", "n3")
		must(Command{Rename: &Rename{Request: id(), Names: []NewName{{From: "a", To: "b"}}, Replace: replace}})
		confirm(1, 2)
		if got := onBehalf(true); got != nil {
			t.Fatalf("confirmations for a group that still exists: %v", got)
		}

		must(Command{ReleaseGroup: &ReleaseGroup{Group: 3}})
		if got := onBehalf(false); got != nil {
			t.Errorf("a node outside the placement group confirms: %v", got)
		}
		for _, c := range onBehalf(true) {
			must(c)
		}
		if len(unsettled()) == 0 {
			t.Fatal("the second phase does not wait for the remaining groups")
		}
		confirm(1, 2)
		for _, c := range unsettled() {
			t.Errorf("replace %v: %s still waits for %v", replace, c.Name, c.Unheard)
		}
	}
}

func TestRemovedGroupIsConfirmedInEveryList(t *testing.T) {
	w := newWorld(t, 3, 3, 3)
	for level := w.m.View().Level.orFirst() + 1; level <= LatestLevel; level++ {
		w.apply(Command{Raise: &Raise{To: level}})
	}
	w.resize(2, "n1", "n2", "n3")
	w.apply(Command{ReleaseGroup: &ReleaseGroup{Group: 3}})
	s := w.m.View().fork()
	s.put(&Collection{ID: 1, Name: "purged", DroppedAt: 1, Pending: []GroupID{1, 3}})
	s.put(&Collection{ID: 2, Name: "released", IndexesAt: 7, Indexes: []Index{{ID: 1, Releasing: true, Unheard: []GroupID{2, 3}}}})
	for _, c := range Reconcile(NewView(s), Observed{Self: "n1", Member: true}).Confirm {
		s.step(c)
	}
	if got := s.Collections.WithID(1).Pending; !slices.Equal(got, []GroupID{1}) {
		t.Errorf("the purge waits for %v", got)
	}
	if got := s.Collections.WithID(2).Indexes[0].Unheard; !slices.Equal(got, []GroupID{2}) {
		t.Errorf("the index waits for %v", got)
	}
}
