package placement

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/client/api"
)

func first(v *View) *Collection { return slices.Collect(v.Collections.All())[0] }

// sameState compares contents: the shape of a B-tree depends on its history.
func sameState(a, b *State) bool {
	x, y := *a, *b
	x.Collections, y.Collections = Collections{}, Collections{}
	return reflect.DeepEqual(x, y) && reflect.DeepEqual(slices.Collect(a.Collections.All()), slices.Collect(b.Collections.All()))
}

// Through a random history the lists agree with the descriptors, no published state changes, and
// Reconcile finds the same steps with and without Replica.Checked.
func TestCollectionLists(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 36))
	m, apply := indexed(t)
	published := map[*View][]byte{}
	known, checked := map[CollectionID]IndexSet{}, uint64(0)
	for n := range uint64(3000) {
		if n%1000 == 999 {
			apply(Command{Recover: &Recovery{ID: fmt.Sprint(n), Lost: []LostNode{{ID: "n9"}}}})
		}
		before := m.View()
		apply(randomChange(rng, before, n))
		before.Preview(Command{CreateCollection: &CreateCollection{Name: "preview"}})
		v := m.View()
		if n%10 == 0 {
			published[v] = encodeState(v.State)
		}
		size, epoch := 0, Epoch(0)
		var waiting, expiring, audited []*Collection
		for c := range v.Collections.All() {
			size, epoch = size+c.size(), max(epoch, c.lastEpoch())
			waits, expires := len(c.Pending)+len(c.Unheard), false
			for _, x := range c.Indexes {
				waits, expires = waits+len(x.Building)+len(x.Unheard), expires || x.Spec.Expires
				if owner, ok := v.Collections.WithIndex(x.ID); ok != x.Spec.ByValue() || ok && owner != c {
					t.Fatalf("step %d: index %d belongs to %+v", n, x.ID, owner)
				}
			}
			for list, has := range map[*[]*Collection]bool{&waiting: waits > 0, &expiring: expires, &audited: c.Audit.Audited != 0} {
				if has {
					*list = append(*list, c)
				}
			}
		}
		if size != v.size() || epoch != v.fenceEpoch || v.Audits() != (len(audited) > 0) || !slices.Equal(waiting, slices.Collect(v.Collections.Unsettled())) ||
			!slices.Equal(expiring, slices.Collect(v.Collections.Expiring())) || !slices.Equal(audited, slices.Collect(v.Collections.Audited())) {
			t.Fatalf("step %d: the lists differ from the descriptors", n)
		}
		r := &Replica{Level: LatestLevel, Owned: 1, Indexes: func(c CollectionID) IndexSet { return known[c] }}
		all, _ := v.indexSteps(2, r)
		r.Checked = checked
		var steps []IndexStep
		if steps, checked = v.indexSteps(2, r); !reflect.DeepEqual(steps, all) {
			t.Fatalf("step %d: after %d the steps are %+v, want %+v", n, r.Checked, steps, all)
		}
		if len(steps) > 0 && rng.IntN(8) == 0 { // the group lags
			step := steps[rng.IntN(len(steps))]
			known[step.Collection] = IndexSet{At: step.At}
		}
	}
	for v, was := range published {
		if !bytes.Equal(encodeState(v.State), was) {
			t.Fatalf("the state of entry %d has changed", v.Applied)
		}
	}
	if slices.ContainsFunc(m.View().Journal.Changes, func(c api.CatalogChange) bool { return c.Collection.Name == "preview" }) {
		t.Error("a preview is in the journal")
	}
}

// watch returns what a node with the state s makes of the member's response, and the size of that.
func watch(t *testing.T, m *Machine, s *State) (*State, int) {
	t.Helper()
	member := NewService(Options{Self: "n1"})
	defer member.Close()
	member.machine.Store(m)
	sent := 0
	watcher := NewService(Options{Self: "n2", Peers: peerFunc(func(body []byte) ([]byte, error) {
		response, err := member.HandleWait(t.Context(), "n2", body)
		sent = len(response)
		return response, err
	})})
	defer watcher.Close()
	watcher.publish(NewView(s))
	if answered, _ := watcher.poll("n1"); !answered {
		t.Fatal("no response")
	}
	return watcher.View().State, sent
}

type peerFunc func(body []byte) ([]byte, error)

func (f peerFunc) Call(_ context.Context, _ NodeID, _ api.Kind, body []byte) ([]byte, error) {
	return f(body)
}

// A watcher has the member's state however far it was behind, also if its copy came from entries that a
// recovery has lost.
func TestWatcherReplays(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 36))
	m, apply := indexed(t)
	s, n := m.View().State, uint64(0)
	catchUp := func(when string) {
		t.Helper()
		if s, _ = watch(t, m, s); !bytes.Equal(encodeState(s), encodeState(m.View().State)) {
			t.Fatalf("%s, at command %d: the watcher has another state", when, n)
		}
	}
	for round := range 200 {
		changes := uint64(1 + rng.IntN(5))
		if round%50 == 49 {
			changes += minRecent
		}
		for until := m.View().Catalog + changes; m.View().Catalog < until; n++ {
			apply(randomChange(rng, m.View(), n))
		}
		catchUp("in a random history")
	}
	s = s.fork()
	s.put(&Collection{ID: s.NextCollection + 1, Name: "lost"})
	apply(Command{Recover: &Recovery{ID: "r", Lost: []LostNode{{ID: "n9"}}}})
	catchUp("after a recovery")
}

// Creating a collection with an index and dropping it costs about as much beside 5,000 others as beside 50.
func TestCatalogChangeCost(t *testing.T) {
	m, apply := indexed(t)
	requests, compared, checked := uint64(10), 0, uint64(0)
	change := func(c Command) CollectionID {
		r := apply(c)
		if r.Err() != nil {
			t.Fatal(r.Err())
		}
		replica := Replica{Leading: true, Owned: 1, Level: LatestLevel, Preferred: "n1", Checked: checked, Indexes: func(CollectionID) IndexSet {
			compared++
			return IndexSet{At: m.View().Catalog}
		}}
		checked = Reconcile(m.View(), Observed{Self: "n1", Replicas: map[GroupID]Replica{2: replica}}).Checked[2]
		return CollectionID(r.Collection.ID)
	}
	request := func() api.RequestID { requests++; return asked(requests) }
	create := func() (string, CollectionID) {
		name := fmt.Sprint("tenant", requests)
		id := change(Command{CreateCollection: &CreateCollection{Request: request(), Name: name}})
		change(Command{CreateIndex: &CreateIndex{Request: request(), Collection: name, Spec: byField("a")}})
		for _, g := range m.View().Groups {
			change(Command{IndexBuilt: &IndexBuilt{Collection: id, Index: m.View().NextIndex, Group: g.ID}})
		}
		return name, id
	}
	// The median leaves out the rare growth of a slice, and allocations of other goroutines.
	cost := func(collections int) map[string]int {
		for m.View().Collections.Len() < collections {
			create()
		}
		var allocated []int
		sent := 0
		compared = 0
		for range 11 {
			var before, after runtime.MemStats
			v := m.View()
			runtime.ReadMemStats(&before)
			_ = NotFound(v, fmt.Sprint("tenant", requests)) // as before a first write
			name, id := create()
			change(Command{DropCollection: &DropCollection{Request: request(), Name: name}})
			for _, g := range v.Groups {
				change(Command{FinishDrop: &FinishDrop{Collection: id, Group: g.ID}})
			}
			runtime.ReadMemStats(&after)
			allocated = append(allocated, int(after.TotalAlloc-before.TotalAlloc))
			_, sent = watch(t, m, v.State)
		}
		slices.Sort(allocated)
		return map[string]int{"bytes allocated": allocated[5], "bytes sent to a watcher": sent, "collections compared": compared}
	}
	small, large := cost(50), cost(5000)
	for what := range small {
		if t.Logf("%s: %d and %d", what, small[what], large[what]); large[what] > 2*small[what] {
			t.Errorf("%s: more than twice as many", what)
		}
	}
	if name, _ := create(); m.View().Nearest(name+"x") != name {
		t.Errorf("the nearest name to %sx is %q", name, m.View().Nearest(name+"x"))
	}
}

// After a crash, a node must not start with a state that requires no login.
func TestFirstUserIsCachedAtOnce(t *testing.T) {
	m, _ := indexed(t)
	state := m.View().fork()
	state.put(&Collection{ID: 2, Name: string(make([]byte, cacheRate))})
	synctest.Test(t, func(t *testing.T) {
		fs := pebblevfs.NewMem()
		s := NewService(Options{Self: "n9", FS: fs, Path: "TOPOLOGY"})
		defer s.Close()
		for i, users := range [][]User{nil, {{User: api.User{Name: "root", Roles: []string{"admin"}}}}} {
			next := state.fork()
			next.Applied, next.Users = uint64(i+1), users
			s.publish(NewView(next))
			synctest.Wait()
		}
		if file, err := readCache(fs, "TOPOLOGY"); err != nil || len(file.Users) != 1 {
			t.Errorf("the file lacks the user: %v", err)
		}
	})
}

// A large state is not written at each change. The file gets the last one all the same.
func TestCacheRate(t *testing.T) {
	m, _ := indexed(t)
	state := m.View().fork()
	state.put(&Collection{ID: 2, Name: string(make([]byte, cacheRate))})
	synctest.Test(t, func(t *testing.T) {
		fs := pebblevfs.NewMem()
		s := NewService(Options{Self: "n9", FS: fs, Path: "TOPOLOGY"})
		defer s.Close()
		var cached []uint64
		for applied := range uint64(4) {
			if next := state.fork(); applied < 3 {
				next.Applied = applied + 1
				s.publish(NewView(next))
			} else {
				time.Sleep(2 * time.Second)
			}
			synctest.Wait()
			file, err := readCache(fs, "TOPOLOGY")
			if err != nil {
				t.Fatal(err)
			}
			cached = append(cached, file.Applied)
		}
		if !slices.Equal(cached, []uint64{1, 1, 1, 3}) {
			t.Errorf("the file had the entries %v", cached)
		}
	})
}
