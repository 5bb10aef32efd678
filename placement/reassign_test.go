package placement

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// After a recovery the map follows the rows: of every group the newest state of the partition may be
// missing, and of the placement group too.
func TestReassign(t *testing.T) {
	part, fenced := func(n uint64) Holding { return Holding{HeldPartial, n} }, func(n uint64) Holding { return Holding{HeldFenced, n} }
	arrived, owned := func(n uint64) Holding { return Holding{HeldArrived, n} }, func(n uint64) Holding { return Holding{HeldOwned, n} }
	none := Holding{}
	const fits, lost = 0, 99
	for name, c := range map[string]struct {
		owner GroupID    // by the map
		phase MovePhase  // of move 5 from g1 to g2; 0: there is none
		held  [3]Holding // by g1, g2 and g3
		want  GroupID    // who gets the partition
	}{
		"at rest":                                        {1, 0, [3]Holding{owned(3), none, none}, fits},
		"on its way":                                     {1, MoveCopying, [3]Holding{owned(3), part(5), none}, fits},
		"fenced":                                         {1, MoveCopying, [3]Holding{fenced(5), arrived(5), none}, fits},
		"about to be activated":                          {2, MoveCommitted, [3]Holding{part(5), arrived(5), none}, fits},
		"aborted":                                        {1, MoveAborted, [3]Holding{owned(5), part(5), none}, fits},
		"the map has not heard of the end":               {1, MoveCopying, [3]Holding{none, owned(5), none}, 2},
		"the map has not heard of the move":              {1, 0, [3]Holding{none, owned(5), none}, 2},
		"nor of the one after it":                        {1, 0, [3]Holding{fenced(5), fenced(6), arrived(6)}, 3},
		"the target has lost its end":                    {2, MoveCommitted, [3]Holding{fenced(5), part(5), none}, 1},
		"the target has lost everything":                 {2, 0, [3]Holding{fenced(5), none, none}, 1},
		"the target has lost the activation":             {2, 0, [3]Holding{none, arrived(5), none}, fits}, // no matter of the map
		"the source has not heard of its fence":          {2, MoveCommitted, [3]Holding{owned(3), owned(5), none}, 2},
		"the source owns it, and the target begins":      {2, MoveCommitted, [3]Holding{owned(3), part(5), none}, 1},
		"the source owns it, and the target could too":   {2, MoveCommitted, [3]Holding{owned(3), arrived(5), none}, 2},
		"the map knows an owner who has served it since": {1, 0, [3]Holding{owned(3), arrived(5), none}, fits},
		"nobody has all of it":                           {2, MoveCommitted, [3]Holding{part(5), part(5), none}, lost},
	} {
		w := newWorld(t, 3, 3, 3)
		s := *w.m.View().State
		s.Recoveries = []Recovery{{ID: "r"}}
		s.Owners = []GroupID{c.owner}
		s.NextMove = 5
		if c.phase != 0 {
			s.Moves = []Move{{Number: 5, From: 1, To: 2, Phase: c.phase}}
		}
		held := map[GroupID]*Holdings{}
		for i, x := range c.held {
			held[GroupID(i+1)] = &Holdings{Epoch: 1, LastMove: x.Number, Partitions: map[PartitionID]Holding{0: x}}
		}
		plan, gone := s.PlanReassign(held)
		got := GroupID(fits)
		if len(gone) > 0 {
			got = lost
		} else if plan != nil && len(plan.Owners) > 0 {
			got = plan.Owners[0].To
		}
		if got != c.want {
			t.Errorf("%s: the partition goes to %d, want %d", name, got, c.want)
		}
		if plan == nil {
			continue
		}
		before := s
		if err := s.reassign(plan).Err(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if got != lost && got != fits && (s.Owners[0] != got || s.MoveOf(0) != nil) || s.Epoch <= before.Epoch || s.NextMove <= plan.Last {
			t.Errorf("%s: the state is %+v", name, s)
		}
		if s.reassign(plan).Err() == nil {
			t.Errorf("%s: a plan for an older state is carried out", name)
		}
	}
}

// A partition that falls to a shard group that is to go moves on, and the command survives its bytes.
func TestReassignToEndingGroup(t *testing.T) {
	w := newWorld(t, 3, 3, 3)
	if err := w.apply(Command{Reassign: &Reassign{}}).Err(); err == nil {
		t.Error("partitions are reassigned without a recovery")
	}
	if err := w.apply(Command{Recover: &Recovery{ID: "r", Lost: []LostNode{{"n3", "n3-1"}}}}).Err(); err != nil {
		t.Fatal(err)
	}
	w.resize(2, "n1", "n2")
	v := w.m.View()
	plan := &Reassign{Catalog: v.Catalog, Epoch: v.Epoch + 3, Last: v.NextMove + 7, Owners: []MoveOrder{{0, 3}}}
	if err := w.apply(Command{Reassign: plan}).Err(); err != nil {
		t.Fatal(err)
	}
	v = w.m.View()
	if m := v.MoveOf(0); v.Owners[0] != 3 || m == nil || m.From != 3 || slices.Contains(v.Ending, m.To) || m.Number <= plan.Last || v.Epoch <= plan.Epoch {
		t.Errorf("owners %v, moves %+v, epoch %d", v.Owners, v.Moves, v.Epoch)
	}
}

// The state has lost that a new group was given its first partition. The group has audit records of it, and
// does not go before it has said that they are gone.
func TestReassignToNewGroup(t *testing.T) {
	w := newWorld(t, 1, 2, 1)
	must := func(c Command) {
		t.Helper()
		if err := w.apply(c).Err(); err != nil {
			t.Fatal(err)
		}
	}
	resize := func(shards int) {
		t.Helper()
		plan, err := w.m.View().PlanResize(shards, nil)
		if err != nil {
			t.Fatal(err)
		}
		w.request++
		plan.Request = api.RequestID{Time: w.request}
		must(Command{SetGroups: plan})
	}
	end := func() {
		t.Helper()
		for _, m := range w.m.View().Moves {
			must(Command{EndMove: &EndMove{Number: m.Number, Commit: true}})
			must(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.From}})
			must(Command{MoveDone: &MoveDone{Number: m.Number, Group: m.To}})
		}
	}
	resize(3)
	must(Command{Recover: &Recovery{ID: "r1", Lost: []LostNode{{"n9", "i"}}}})
	v := w.m.View()
	plan := &Reassign{Catalog: v.Catalog, Epoch: v.Epoch, Last: v.NextMove}
	for _, m := range v.Moves {
		plan.Owners = append(plan.Owners, MoveOrder{m.Partition, m.To})
	}
	must(Command{Reassign: plan})
	resize(2)
	end()
	if _, there := w.m.View().Group(3); !there || !w.m.View().Empty(3) {
		t.Fatalf("the group goes with its records: %+v", w.m.View().Groups)
	}
	must(Command{ReleaseGroup: &ReleaseGroup{Group: 3}})
	if _, there := w.m.View().Group(3); there {
		t.Error("the group stays when nothing is left")
	}
}
