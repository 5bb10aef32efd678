package placement

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// indexed is a machine with three groups and the collection c.
func indexed(t *testing.T) (m *Machine, apply func(Command) *Result) {
	t.Helper()
	m = NewMachine()
	index := uint64(0)
	apply = func(c Command) *Result {
		t.Helper()
		index++
		data := c.Encode()
		back, err := DecodeCommand(data)
		if err != nil || !reflect.DeepEqual(back, c) {
			t.Fatalf("%+v came back as %+v, %v", c, back, err)
		}
		r, err := m.Apply(index, data)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	n := Node{ID: "n1", Incarnation: "i", Level: LatestLevel}
	groups := []Group{{ID: 1, Replicas: []NodeID{"n1"}, Preferred: "n1"}, {ID: 2, Replicas: []NodeID{"n1"}, Preferred: "n1"}, {ID: 5, Replicas: []NodeID{"n1"}, Preferred: "n1"}}
	apply(Command{InitCluster: &InitCluster{ClusterID: "c", Members: []NodeID{"n1"}, Nodes: []Node{n}, Groups: groups, Owners: []GroupID{1, 2, 5}}})
	apply(Command{CreateCollection: &CreateCollection{Request: asked(1), Name: "c", Time: 3}})
	return m, apply
}

func asked(n uint64) api.RequestID { return api.RequestID{Time: n, Random: [16]byte{1}} }

func byField(path string) api.IndexSpec {
	return api.IndexSpec{Name: path + "_1", Fields: []api.IndexField{{Path: path}}}
}

// TestIndexLife follows an index from its creation until groups have built it, and to its end.
func TestIndexLife(t *testing.T) {
	m, apply := indexed(t)
	create := Command{CreateIndex: &CreateIndex{Request: asked(2), Collection: "c", Spec: byField("a"), Time: 9}}
	if r := apply(create); r.Code != api.CodeOK {
		t.Fatalf("%+v", r)
	}
	at := first(m.View()).IndexesAt
	steps := func(have map[CollectionID]IndexSet) []IndexStep {
		replica := Replica{Leading: true, Owned: 1, Level: LatestLevel, Preferred: "n1", Indexes: func(c CollectionID) IndexSet { return have[c] }}
		return Reconcile(m.View(), Observed{Self: "n1", Replicas: map[GroupID]Replica{2: replica}}).Indexes
	}
	if s := steps(nil); len(s) != 1 || !s[0].Set || s[0].At != at || len(s[0].Indexes) != 1 {
		t.Fatalf("a group that knows no index: %+v", s)
	}
	if s := steps(map[CollectionID]IndexSet{1: {At: at}}); len(s) != 0 {
		t.Errorf("a group that builds it: %+v", s)
	}
	if s := steps(map[CollectionID]IndexSet{1: {At: at, Built: []IndexID{1}}}); len(s) != 1 || s[0].Set || !slices.Equal(s[0].Built, []IndexID{1}) {
		t.Errorf("a group that has built it: %+v", s)
	}
	for _, g := range []GroupID{2, 2, 1, 5} {
		if x, _ := first(m.View()).Index("a_1"); x.Usable() {
			t.Errorf("it is used before g%d has built it: %+v", g, x)
		}
		apply(Command{IndexBuilt: &IndexBuilt{Collection: 1, Index: 1, Group: g}})
	}
	x, ok := first(m.View()).Index("a_1")
	if !ok || !x.Usable() || first(m.View()).IndexesAt != at {
		t.Errorf("all have built it: %+v", x)
	}
	apply(Command{HideIndex: &HideIndex{Request: asked(3), Collection: "c", Name: "a_1", Hidden: true}})
	if x, _ = first(m.View()).Index("a_1"); x.Usable() {
		t.Error("a hidden index is used")
	}

	snapshot, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	copied := NewMachine()
	if err := copied.Restore(snapshot); err != nil || string(encodeState(copied.View().State)) != string(encodeState(m.View().State)) {
		t.Errorf("a snapshot has %+v, %v; want %+v", copied.View().State, err, m.View().State)
	}

	apply(Command{DropIndex: &DropIndex{Request: asked(4), Collection: "c", Name: "a_1"}})
	if apply(create); len(first(m.View()).Indexes) != 0 {
		t.Error("a late attempt of the request that created it makes it anew")
	}
	if s := steps(map[CollectionID]IndexSet{1: {At: at, Built: []IndexID{1}}}); len(s) != 1 || !s[0].Set || len(s[0].Indexes) != 0 {
		t.Errorf("a group that still has it: %+v", s)
	}
	create.CreateIndex.Request = asked(5)
	if apply(create); first(m.View()).Indexes[0].ID != 2 {
		t.Errorf("a number is used again: %+v", first(m.View()).Indexes)
	}
}

func TestIndexRefused(t *testing.T) {
	_, apply := indexed(t)
	n := uint64(10)
	create := func(s api.IndexSpec) *Result {
		n++
		return apply(Command{CreateIndex: &CreateIndex{Request: asked(n), Collection: "c", Spec: s}})
	}
	for i := range api.MaxIndexes {
		if r := create(byField("f" + strings.Repeat("x", i))); r.Code != api.CodeOK {
			t.Fatal(r)
		}
	}
	other := byField("f")
	other.Sparse = true
	same := byField("f")
	same.Name = "same"
	for want, r := range map[string]*Result{
		"64 indexes, which is the limit": create(byField("more")),
		"there is another index f_1":     create(other),
		"is the same under another name": create(same),
		"there is no index zz":           apply(Command{DropIndex: &DropIndex{Request: asked(2), Collection: "c", Name: "zz"}}),
		"there is no index long":         apply(Command{DropIndex: &DropIndex{Request: asked(4), Collection: "c", Name: "long" + strings.Repeat("x", 1<<20)}}),
		"collection d does not exist":    apply(Command{HideIndex: &HideIndex{Request: asked(3), Collection: "d", Name: "zz"}}),
	} {
		if r.Code == api.CodeOK || !strings.Contains(r.Message, want) || len(r.Message) > maxMessageBytes { // it is remembered
			t.Errorf("%d %.200s, want %q", r.Code, r.Message, want)
		}
	}
}

// TestGlobalIndexLife: writes keep a global index from the moment at which every group knows it until
// every group has removed it.
func TestGlobalIndexLife(t *testing.T) {
	m, apply := indexed(t)
	global := byField("a")
	global.Global = true
	create := func(n uint64) {
		t.Helper()
		if r := apply(Command{CreateIndex: &CreateIndex{Request: asked(n), Collection: "c", Spec: global}}); r.Code != api.CodeOK {
			t.Fatal(r)
		}
	}
	heard := func(id IndexID) {
		for _, g := range m.View().Groups {
			apply(Command{IndexHeard: &IndexHeard{Collection: 1, Index: id, Group: g.ID, At: first(m.View()).IndexesAt}})
		}
	}
	create(2)
	epoch := m.View().Epoch
	if heard(1); m.View().Epoch != epoch+1 {
		t.Errorf("the epoch is %d when all groups know the index, want %d", m.View().Epoch, epoch+1)
	}
	for _, g := range m.View().Groups {
		apply(Command{IndexBuilt: &IndexBuilt{Collection: 1, Index: 1, Group: g.ID}})
	}
	if x, ok := first(m.View()).Index("a_1"); !ok || !x.Usable() || !x.HasValueEntries() {
		t.Fatalf("a complete index: %+v", x)
	}
	apply(Command{DropIndex: &DropIndex{Request: asked(3), Collection: "c", Name: "a_1"}})
	snapshot, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	copied := NewMachine()
	if err := copied.Restore(snapshot); err != nil {
		t.Fatal(err)
	}
	c := first(copied.View())
	if x := &c.Indexes[0]; x.Usable() || !x.HasValueEntries() || !x.Dropped || len(x.Unheard) != 3 {
		t.Errorf("a dropped index: %+v", x)
	}
	if x, ok := c.Index("a_1"); ok {
		t.Errorf("it is still found by its name: %+v", x)
	}
	replica := Replica{Leading: true, Owned: 1, Level: LatestLevel, Preferred: "n1", Indexes: func(CollectionID) IndexSet { return IndexSet{} }}
	steps := Reconcile(copied.View(), Observed{Self: "n1", Replicas: map[GroupID]Replica{2: replica}}).Indexes
	if len(steps) != 1 || len(steps[0].Indexes) != 0 || steps[0].Epoch != epoch+2 { // the drop is fenced
		t.Errorf("a group is to remove the index, and to refuse writes of before it: %+v", steps)
	}
	create(4)
	if heard(1); len(first(m.View()).Indexes) != 1 || first(m.View()).Indexes[0].ID != 2 {
		t.Errorf("all groups have removed it, and another has its name: %+v", first(m.View()).Indexes)
	}
}

// TestStateIsBounded: released nodes get the state in one frame, so nothing makes it larger than that.
func TestStateIsBounded(t *testing.T) {
	m, apply := indexed(t)
	full := *m.View().State
	full.Level = Level4
	filler := Index{ID: 1, Spec: byField(strings.Repeat("x", 100))}
	each := (&Collection{Indexes: []Index{filler}}).size() - new(Collection).size()
	full.put(&Collection{ID: 2, Name: "full", Indexes: slices.Repeat([]Index{filler}, (maxStateBytes-20_000)/each)})
	full.NextCollection, full.NextIndex = 2, 1
	m.publish(&full)
	n := uint64(100)
	next := func() api.RequestID { n++; return asked(n) }
	long := func(i int) string { return fmt.Sprint("f", i, strings.Repeat("y", 900)) }
	var refused *Result
	for i := 0; i < 50 && refused == nil; i++ {
		spec := byField(long(i))
		spec.Name = fmt.Sprint("i", i)
		if r := apply(Command{CreateIndex: &CreateIndex{Request: next(), Collection: "c", Spec: spec}}); r.Code != api.CodeOK {
			refused = r
		}
	}
	if refused == nil || refused.Code != api.CodeTooManyItems || !strings.Contains(refused.Message, "first drop") {
		t.Fatalf("an index beyond the limit: %+v", refused)
	}
	if size, encoded := m.View().size(), len(encodeState(m.View().State)); size > maxStateBytes || size < maxStateBytes-10_000 || encoded > size || encoded < size*4/5 {
		t.Errorf("the state is taken for %d bytes, and has %d", size, encoded)
	}
	wide := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{strings.Repeat("z", 1000)}}}}
	if r := apply(Command{CreateCollection: &CreateCollection{Request: next(), Name: "more", Options: wide}}); r.Code != api.CodeTooManyItems {
		t.Errorf("a collection beyond the limit: %+v", r)
	}
	if _, ok := m.View().Collection("more"); ok {
		t.Error("it was created nevertheless")
	}
	if r := apply(Command{DropIndex: &DropIndex{Request: next(), Collection: "c", Name: "i0"}}); r.Code != api.CodeOK {
		t.Errorf("an index cannot be dropped: %+v", r)
	}
	spec := byField("small")
	if r := apply(Command{CreateIndex: &CreateIndex{Request: next(), Collection: "c", Spec: spec}}); r.Code != api.CodeOK {
		t.Errorf("after that there is no room: %+v", r)
	}
}
