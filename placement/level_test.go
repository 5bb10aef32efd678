package placement

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// The cluster level rises from the first release's when the last node has said that it reads
// the next one, by one entry. Later levels wait for an operator. A new cluster begins at the
// newest that its nodes read.
func TestRaise(t *testing.T) {
	m := NewMachine()
	index := uint64(0)
	apply := func(c Command) *Result {
		t.Helper()
		index++
		r, err := m.Apply(index, c.Encode())
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	raise := func() Level { return Reconcile(m.View(), Observed{Self: "a"}).RaiseCluster }
	form := func(id string, nodes ...Node) Command {
		return Command{InitCluster: &InitCluster{ClusterID: id, Members: []NodeID{"a"}, Nodes: nodes,
			Groups: []Group{{ID: 1, Replicas: []NodeID{"a"}, Preferred: "a"}}, Owners: []GroupID{1}}}
	}

	// As an older build formed it.
	apply(form("c", Node{ID: "a", Incarnation: "1"}, Node{ID: "b", Incarnation: "1"}))
	if raise() != 0 {
		t.Fatal("the level is raised though no node reads the next one")
	}
	apply(Command{UpsertNode: &UpsertNode{Node: Node{ID: "a", Incarnation: "1", Level: LatestLevel}}})
	if r := apply(Command{Raise: &Raise{To: Level2}}); raise() != 0 || r.Code != api.CodeBadRequest || !strings.Contains(r.Message, "node b reads cluster levels up to 1") {
		t.Fatalf("with a node that cannot read the next level: step %d, answer %+v", raise(), r)
	}
	apply(Command{UpsertNode: &UpsertNode{Node: Node{ID: "b", Incarnation: "1", Level: LatestLevel}}})
	if raise() != Level2 {
		t.Fatalf("all nodes read the next level, and the step is %d", raise())
	}
	if r := apply(Command{Raise: &Raise{To: Level2}}); r.Err() != nil || m.View().Level != Level2 {
		t.Fatalf("raised to %d: %+v", m.View().Level, r)
	}
	catalog := m.View().Catalog
	if r := apply(Command{Raise: &Raise{To: Level2}}); r.Err() != nil || m.View().Catalog != catalog {
		t.Fatal("a second raise to the same level fails or changes something")
	}
	if raise() != 0 {
		t.Fatal("a level is raised that nodes could come back from")
	}

	// A group that leads is raised before it is given anything.
	for _, c := range []struct {
		have Level
		want string
	}{{Level1, "raise to 2"}, {Level2, "own"}} {
		steps := Reconcile(m.View(), Observed{Self: "a", Replicas: map[GroupID]Replica{1: {Leading: true, Level: c.have, Preferred: "a"}}})
		got := "own"
		if len(steps.Raise) == 1 && steps.Raise[0] == (RaiseStep{Group: 1, To: Level2}) {
			got = "raise to 2"
		}
		if got != c.want || (len(steps.Own) == 1) != (c.want == "own") {
			t.Errorf("a group at level %d: %+v, want %s", c.have, steps, c.want)
		}
	}

	// The level survives a snapshot.
	snapshot, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	other := NewMachine()
	if err := other.Restore(snapshot); err != nil || other.View().Level != Level2 || other.View().Nodes[0].Level != LatestLevel {
		t.Fatalf("restored: level %d, %v", other.View().Level, err)
	}

	m = NewMachine()
	apply(form("d", Node{ID: "a", Incarnation: "1", Level: LatestLevel}))
	if m.View().Level != LatestLevel {
		t.Fatalf("a new cluster has level %d", m.View().Level)
	}
	if _, err := m.Apply(99, Command{Raise: &Raise{To: LatestLevel + 1}}.Encode()); err == nil {
		t.Fatal("a level that this build does not read was passed over")
	}
}

// A unique field may have any name from level 2 on but those that the database
// keeps; before, none that begins with an underscore.
func TestUniqueNames(t *testing.T) {
	deep := strings.Repeat("a.", 63) + "a"
	for _, c := range []struct {
		path          string
		first, second string // part of the rejection
	}{
		{"email", "", ""},
		{"a._id", "", ""},
		{"__v", "begin with '_' or '$'", ""},
		{"_class.name", "begin with '_' or '$'", ""},
		{"_id", "begin with '_' or '$'", "IDs are unique anyway"},
		{"_id.a", "begin with '_' or '$'", "IDs are unique anyway"},
		{"_version", "begin with '_' or '$'", "the database keeps this name"},
		{"_createdAt", "begin with '_' or '$'", "the database keeps this name"},
		{"_updatedAt.a", "begin with '_' or '$'", "the database keeps this name"},
		{"_version2", "begin with '_' or '$'", ""},
		{"$a", "begin with '_' or '$'", "begin with '$'"},
		{deep, "", ""},
		{deep + ".b", "deeper than any document", ""},
		{deep + strings.Repeat(".b", 40), "deeper than any document", "deeper than any document"},
	} {
		for level, want := range map[Level]string{Level1: c.first, Level2: c.second} {
			o := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{c.path}}}}
			err := CheckCollectionOptions(o, level)
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s at level %d: %v, want %q", c.path, level, err, want)
			}
			m := NewMachine()
			if _, err := m.Apply(1, Command{InitCluster: &InitCluster{ClusterID: "c", Members: []NodeID{"a"}, Nodes: []Node{{ID: "a", Incarnation: "1", Level: level}},
				Groups: []Group{{ID: 1, Replicas: []NodeID{"a"}, Preferred: "a"}}, Owners: []GroupID{1}}}.Encode()); err != nil {
				t.Fatal(err)
			}
			r, err := m.Apply(2, Command{CreateCollection: &CreateCollection{Request: api.RequestID{Time: 1, Random: [16]byte{1}}, Name: "c", Options: o}}.Encode())
			if err != nil || !strings.Contains(r.Message, want) || (r.Code == api.CodeOK) != (want == "") {
				t.Errorf("%s at level %d: the machine answers %+v, %v", c.path, level, r, err)
			}
		}
	}
}

// A node waits to join while the cluster level rises above what it reads. It would halt as a member.
func TestOldNodeAdmitted(t *testing.T) {
	w := &world{t: t, m: NewMachine()}
	node := func(id string, level Level) Node {
		n := testNode(id, 1)
		n.Level = level
		return n
	}
	w.apply(Command{InitCluster: &InitCluster{ClusterID: "c", Members: ids("a"), Nodes: []Node{node("a", Level2)}, Groups: []Group{{ID: 1, Replicas: ids("a"), Preferred: "a"}}, Owners: []GroupID{1}}})
	w.await(node("b", Level2))
	for _, c := range []Command{{UpsertNode: &UpsertNode{Node: node("a", Level3)}}, {Raise: &Raise{To: Level3}}} {
		if err := w.apply(c).Err(); err != nil {
			t.Fatal(err)
		}
	}
	admit := func() error {
		v := w.m.View()
		plan, err := v.PlanSpread(v.Waiting, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		return w.arrange(plan)
	}
	if err := admit(); err == nil || !strings.Contains(err.Error(), "node b reads cluster levels up to 2, and the cluster is at 3") {
		t.Errorf("a node of an older build is admitted: %v", err)
	}
	w.await(node("b", Level3))
	if err := admit(); err != nil {
		t.Error(err)
	}
}
