package placement

import (
	"fmt"
	"math"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// journalled is a machine whose nodes read a level, and a function that applies
// commands to it.
func journalled(t *testing.T, level Level) (*Machine, func(Command)) {
	m, index := NewMachine(), uint64(0)
	apply := func(c Command) {
		t.Helper()
		index++
		if r, err := m.Apply(index, c.Encode()); err != nil || r.Code != api.CodeOK {
			t.Fatalf("%+v: %+v, %v", c, r, err)
		}
	}
	apply(Command{InitCluster: &InitCluster{ClusterID: "c", Members: []NodeID{"n1"}, Nodes: []Node{{ID: "n1", Level: level}}, Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}, Preferred: "n1"}}, Owners: []GroupID{1}}})
	return m, apply
}

// What happens to the catalog is noted with growing times, whatever the proposers'
// clocks say, and is in snapshots.
func TestJournal(t *testing.T) {
	m, apply := journalled(t, Level2)
	request := func(time uint64) api.RequestID { return api.RequestID{Time: time} }
	apply(Command{CreateCollection: &CreateCollection{Request: request(10), Name: "users", Time: 100}})
	apply(Command{CreateCollection: &CreateCollection{Request: request(11), Name: "users", Time: 110}}) // it exists
	apply(Command{SetSettings: &SetSettings{Request: request(50), Settings: api.Settings{RetentionSeconds: 7}}})
	apply(Command{DropCollection: &DropCollection{Request: request(200), Name: "users"}})
	j := m.View().Journal
	text := ""
	for _, c := range j.Changes {
		text += fmt.Sprint(c.Time, c.What, c.Collection.Name, c.Settings.RetentionSeconds, " ")
	}
	if want := "100 1users0 101 47 200 2users0 "; text != want || j.From != 0 {
		t.Errorf("the journal from %d on is %q, want %q", j.From, text, want)
	}
	if since := j.Since(100); len(since) != 2 || len(j.Since(200)) != 0 {
		t.Errorf("since 100: %+v", since)
	}
	snapshot, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	other := NewMachine()
	if err := other.Restore(snapshot); err != nil || !reflect.DeepEqual(other.View().Journal, j) {
		t.Errorf("restored is %+v, %v", other.View().Journal, err)
	}
	for n := range uint64(maxJournal) {
		apply(Command{SetSettings: &SetSettings{Request: request(1000 + n), Settings: api.Settings{RetentionSeconds: 10 + n}}})
	}
	if j := m.View().Journal; len(j.Changes) != maxJournal || j.From != 200 {
		t.Errorf("%d changes after %d", len(j.Changes), j.From)
	}
}

// Behind a time at which the journal was closed nothing is noted any more. A dropped collection ends after
// the last change that any group has of it.
func TestJournalClosed(t *testing.T) {
	m, apply := journalled(t, Level2)
	request := func(time uint64) api.RequestID { return api.RequestID{Time: time} }
	apply(Command{CreateCollection: &CreateCollection{Request: request(10), Name: "users", Time: 100}})
	catalog := m.View().Catalog
	apply(Command{CloseJournal: &CloseJournal{To: 500}})
	apply(Command{CloseJournal: &CloseJournal{To: 300}})
	if v := m.View(); v.Journal.Closed != 500 || v.Catalog != catalog {
		t.Errorf("closed at %d, catalog %d after %d", v.Journal.Closed, v.Catalog, catalog)
	}
	apply(Command{DropCollection: &DropCollection{Request: request(200), Name: "users"}})
	apply(Command{FinishDrop: &FinishDrop{Collection: 1, Group: 1, Time: 700}})
	text := ""
	for _, c := range m.View().Journal.Changes {
		text += fmt.Sprint(c.Time, c.What, " ")
	}
	if want := "100 1 501 2 701 5 "; text != want {
		t.Errorf("the journal is %q, want %q", text, want)
	}
	snapshot, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if other := NewMachine(); other.Restore(snapshot) != nil || other.View().Journal.Closed != m.View().Journal.Closed {
		t.Errorf("restored is %+v", other.View().Journal)
	}
	if !m.View().Journal.Covers(1) {
		t.Error("it has forgotten something")
	}
}

// A cluster of the first release has no journal. It begins after the upgrade.
func TestJournalBegins(t *testing.T) {
	m, apply := journalled(t, Level1)
	apply(Command{CreateCollection: &CreateCollection{Request: api.RequestID{Time: 1}, Name: "old", Time: 100}})
	if j := m.View().Journal; j.From != 0 || len(j.Changes) != 0 {
		t.Errorf("at level 1: %+v", j)
	}
	apply(Command{UpsertNode: &UpsertNode{Node: Node{ID: "n1", Level: Level2}}})
	apply(Command{Raise: &Raise{To: Level2}})
	if j := m.View().Journal; j.From != math.MaxUint64 {
		t.Errorf("after the upgrade: %+v", j)
	}
	apply(Command{CreateCollection: &CreateCollection{Request: api.RequestID{Time: 2}, Name: "new", Time: 300}})
	if j := m.View().Journal; j.From != 299 || len(j.Changes) != 1 || j.Changes[0].Time != 300 {
		t.Errorf("after the first change: %+v", j)
	}
}
