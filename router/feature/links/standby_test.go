package links

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

var everything = api.LinkSpec{All: true, Standby: true}

func (c *cluster) catchUp(source *cluster) {
	c.t.Helper()
	now := source.do(api.LinksRequest{}).Time
	c.await("the standby has caught up", func() bool { return c.status(source).Applied >= now })
}

func (c *cluster) number(name string) placement.CollectionID {
	c.t.Helper()
	found, exists := c.view().Collection(name)
	if !exists {
		c.t.Fatalf("%s has no collection %s", c.name, name)
	}
	return found.ID
}

// aside lists what a cluster has kept aside, as "COLLECTION/ID BYTES".
func (c *cluster) aside(source *cluster) (all []string) {
	c.t.Helper()
	for req := (api.LinksRequest{Action: api.LinksParked, Name: source.name}); ; {
		page := c.do(req)
		for _, p := range page.Parked {
			all = append(all, fmt.Sprint(p.Collection, "/", p.Document, " ", len(p.Body)))
		}
		if req.After = page.Next; req.After == "" {
			return all
		}
	}
}

func TestExactStandbyIsReadOnly(t *testing.T) {
	inWorld(t, "main spare other", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare, other := c[0], c[1], c[2]
		main.write(`items/a {"key":1}`, `system.migrations/head {}`)
		main.must(main.alter(uniqueIndex("items", "key")))
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		spare.has("system.migrations", `head {}`)
		spare.must(spare.alter(uniqueIndex("items", "key"))) // it exists
		for _, req := range []api.AlterRequest{
			uniqueIndex("items", "other"),
			{Name: "items", Action: api.AlterDrop},
			{Name: "own", Action: api.AlterCreate},
			{Name: "recent", Action: api.AlterCreateView, View: api.View{On: "items"}},
			{Name: "items", Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: "key_1"}}},
		} {
			spare.fails(spare.alter(req), api.CodeWriteRejected, "standby")
		}
		spare.fails(spare.transact(`items/a`), api.CodeWriteRejected, "standby")
		spare.fails(spare.transact(`system.migrations/head`), api.CodeWriteRejected, "standby")
		spare.fails(spare.try(spare.request(other, api.LinkSpec{Collections: []api.LinkCollection{{Name: "c"}}})), api.CodeLinkRejected, "no other source")
		main.fails(main.try(main.request(spare, everything)), api.CodeLinkRejected, "promote it first")
		if states := main.bodies(api.LinkStates); len(states) > 0 {
			t.Errorf("the primary has merge states: %v", states)
		}
		restored := placement.NewMachine()
		snapshot, _ := spare.Places.Snapshot()
		spare.must(restored.Restore(snapshot))
		if records, _ := restored.View().Collection(api.MigrationRecords); !records.Replica {
			t.Error("the catalog's snapshot has lost the standby")
		}
	})
}

// A standby stores and reports the options of a collection in the same form as its primary.
func TestStandbyHasEqualOptions(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		inOrder := api.CollectionOptions{Order: api.OrderByInsertion}
		main.must(main.alter(api.AlterRequest{Name: "ordered", Action: api.AlterCreate, Options: inOrder}))
		main.write(`plain/a {"key":1}`, `indexed/a {"key":1}`, `ordered/a {"key":1}`)
		main.must(main.alter(uniqueIndex("indexed", "key")))
		main.must(main.alter(uniqueIndex("ordered", "key")))
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		for _, name := range []string{"plain", "indexed", "ordered"} {
			want, _ := main.view().Collection(name)
			got, _ := spare.view().Collection(name)
			if !reflect.DeepEqual(got.Options, want.Options) {
				t.Errorf("%s has the options %+v, and at the primary %+v", name, got.Options, want.Options)
			}
		}
	})
}

func TestIndexesOfAStandby(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		create := func(at *cluster, name, field string) {
			spec := routertest.By(field)
			if spec.Name = name; field == "place" {
				spec.Kind = index.Sphere
			}
			at.must(at.alter(api.AlterRequest{Name: "items", Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec}}))
			_, e := at.node.AwaitIndex(t.Context(), "items", name)
			at.must(e)
		}
		drop := func(at *cluster, name string) *api.Error {
			return at.alter(api.AlterRequest{Name: "items", Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: name}}})
		}
		expect := func(want string) {
			t.Helper()
			spare.catchUp(main)
			restored := placement.NewMachine()
			snapshot, _ := spare.Places.Snapshot()
			spare.must(restored.Restore(snapshot))
			items, _ := restored.View().Collection("items")
			var got []string
			for _, x := range items.IndexInfos() {
				got = append(got, fmt.Sprint(x.Spec.Name, ":", items.HasOwnIndex(x.Spec.Name)))
			}
			if slices.Sort(got); strings.Join(got, " ") != want {
				t.Errorf("the standby has the indexes %v, want %s", got, want)
			}
		}
		main.write(`items/a {"n":1}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		create(spare, "both", "b")
		create(spare, "report", "r")
		create(spare, "dropped", "d")
		spare.must(drop(spare, "dropped"))
		create(main, "other", "o")
		expect("both:true other:false report:true")

		create(main, "both", "b")
		expect("both:false other:false report:true")
		spare.fails(drop(spare, "both"), api.CodeWriteRejected, "standby")
		main.must(drop(main, "both"))
		create(spare, "stays", "s")
		create(main, "same", "r")
		expect("other:false same:false stays:true")

		create(spare, "near", "place")
		main.write(`items/misfit {"place":"here"}`)
		expect("other:false same:false")
		spare.has("items", `a {"n":1}`, `misfit {"place":"here"}`)
	})
}

func TestSwitchoverCopiesNothing(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		c[0].write(`items/a {"n":0}`)
		c[1].pullFrom(c[0], everything)
		c[1].catchUp(c[0])
		numbers := []placement.CollectionID{c[0].number("items"), c[1].number("items")}
		for i := range 3 {
			primary, standby := c[i%2], c[1-i%2]
			primary.do(api.LinksRequest{Action: api.LinksDemote})
			standby.catchUp(primary)
			standby.do(api.LinksRequest{Action: api.LinksPromote})
			standby.write(`items/a {"$inc":{"n":1}}`)
			primary.pullFrom(standby, everything)
			primary.catchUp(standby)
			primary.has("items", fmt.Sprintf(`a {"n":%d}`, i+1))
			if kept := primary.aside(standby); len(kept) > 0 || primary.number("items") != numbers[i%2] {
				t.Errorf("switchover %d: %s has kept %v aside, or was copied", i, primary.name, kept)
			}
			if peers := primary.do(api.LinksRequest{}).Peers; len(peers) > 0 || standby.status(primary).State != api.LinkPromoted {
				t.Errorf("the link has not ended: %+v, %+v", peers, standby.status(primary))
			}
			// Only the new link retains history. A forgotten lease would expire, and be reported as lost history.
			if live, _ := standby.Leases(); live != len(standby.Groups) {
				t.Errorf("switchover %d: %d leases in %d groups", i, live, len(standby.Groups))
			}
		}
	})
}

var dropItems = api.AlterRequest{Name: "items", Action: api.AlterDrop}

// beginSlowly begins a drop or rename, which the shard groups confirm after two seconds.
func beginSlowly(main *cluster, change api.AlterRequest) {
	main.Mu.Lock()
	main.AutoDrops = false
	main.Mu.Unlock()
	main.slow.Store(true)
	time.AfterFunc(2*time.Second, func() {
		main.Mu.Lock()
		defer main.Mu.Unlock()
		main.FinishNamesLocked()
	})
	go main.alter(change)
	main.await("the change has begun", main.isChanging)
}

func (c *cluster) isChanging() bool {
	return slices.ContainsFunc(slices.Collect(c.view().Collections.Unsettled()), changesLater)
}

func TestFormerPrimaryFinishesItsChanges(t *testing.T) {
	for name, change := range map[string]api.AlterRequest{"items": dropItems, "things": {Name: "items", Action: api.AlterRename, To: "things"}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
				main, spare := c[0], c[1]
				main.write(`items/a {}`)
				spare.pullFrom(main, everything)
				spare.catchUp(main)
				spare.do(api.LinksRequest{Action: api.LinksPromote})
				beginSlowly(main, change)
				short, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				create := main.request(spare, everything)
				if _, e := main.Links(short, main.node, &create); e == nil || e.Code != api.CodeOutcomeUnknown {
					t.Errorf("a request that ends before the change returns %v", e)
				}
				main.pullFrom(spare, everything)
				if main.isChanging() {
					t.Error("the standby is still changing a collection on its own")
				}
				main.Mu.Lock()
				main.AutoDrops = true
				main.Mu.Unlock()
				main.catchUp(spare)
				main.has("items", `a {}`)
				if kept := main.aside(spare); !slices.Equal(kept, []string{name + "/ 0"}) {
					t.Errorf("it has kept aside %q instead of the change", kept)
				}
			})
		})
	}
}

// A drop ends when its shard groups have confirmed it, and not before the time of its request.
func TestSwitchoverIncludesLateChangesOfTheCatalog(t *testing.T) {
	for name, begin := range map[string]func(*cluster){
		"unconfirmed": func(main *cluster) { beginSlowly(main, dropItems) },
		"dated ahead": func(main *cluster) {
			id := main.e.NewRequestID()
			id.Time = uint64(hlc.Timestamp(id.Time).Add(5 * time.Second))
			main.must(main.alter(api.AlterRequest{Name: "items", Action: api.AlterDrop, RequestID: id}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
				main, spare := c[0], c[1]
				main.write(`items/a {}`)
				spare.pullFrom(main, everything)
				spare.catchUp(main)
				begin(main)
				fence := main.do(api.LinksRequest{Action: api.LinksDemote}).Time
				spare.await("it has the last write", func() bool { return spare.status(main).Applied >= fence })
				spare.do(api.LinksRequest{Action: api.LinksPromote})
				spare.has("items")
			})
		})
	}
}

func TestSwitchoverIncludesAUniqueIndexThatIsBeingBuilt(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`items/a {"key":1}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		main.stop()
		main.must(main.alter(uniqueIndex("items", "key")))
		_ = main.try(api.LinksRequest{Action: api.LinksDemote})
		items, _ := main.view().Collection("items")
		main.Mu.Lock()
		for _, g := range items.Unheard {
			main.ConfirmLocked(items.ID, g)
		}
		main.Mu.Unlock()
		main.fails(main.try(api.LinksRequest{Action: api.LinksDemote}), api.CodeOutcomeUnknown, "repeat")
		main.start()
		main.do(api.LinksRequest{Action: api.LinksDemote})
		spare.catchUp(main)
		spare.do(api.LinksRequest{Action: api.LinksPromote})
		spare.fails(spare.transact(`items/b {"key":1}`), api.CodeDuplicateValue, "key")
	})
}

func TestFormerPrimaryKeepsItsWritesAside(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`items/a {"n":1}`, `items/b {"n":1}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		w.cut.Store(true)
		largest := int(main.e.MaxDocument())
		main.write(`items/a {"n":2}`, `items/b`, `items/large {"t":"`+strings.Repeat("x", largest-6)+`"}`, `new/c {}`)
		spare.do(api.LinksRequest{Action: api.LinksPromote})
		spare.write(`items/a {"m":3}`)
		w.cut.Store(false)
		main.pullFrom(spare, everything)
		main.catchUp(spare)
		for _, each := range c {
			each.has("items", `a {"m":3}`, `b {"n":1}`)
			each.has("new")
		}
		want := []string{"items/a 4", "items/b 0", fmt.Sprint("items/large ", largest), "new/ 0", "new/c 1"}
		if got := main.aside(spare); !slices.Equal(got, want) || main.status(spare).Parked != uint64(len(want)) {
			t.Errorf("kept aside: %v, want %v", got, want)
		}
		main.fails(main.try(api.LinksRequest{Action: api.LinksRetry, Name: "spare"}), api.CodeLinkRejected, "never applies")
		main.do(api.LinksRequest{Action: api.LinksDrop, Name: "spare"})
		if got := main.aside(spare); len(got) != len(want) {
			t.Errorf("after the drop of the link: %v", got)
		}
		main.do(api.LinksRequest{Action: api.LinksDiscard, Name: "spare"})
		if got := main.aside(spare); len(got) > 0 {
			t.Errorf("after the discard: %v", got)
		}
	})
}

func TestExactLinkIsCreatedAgain(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`items/a {}`, `items/b {}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		spare.do(api.LinksRequest{Action: api.LinksPromote})
		main.pullFrom(spare, everything)
		spare.write(`items/c {}`)
		main.catchUp(spare)

		main.do(api.LinksRequest{Action: api.LinksDrop, Name: "spare"})
		spare.write(`items/a`)
		main.pullFrom(spare, everything)
		main.catchUp(spare)
		main.has("items", `b {}`, `c {}`)
		if link := main.status(spare); !link.Spec.Exact || link.Parked > 0 {
			t.Errorf("a copy that was never writable has the link %+v, and keeps %v aside", link, main.aside(spare))
		}

		main.do(api.LinksRequest{Action: api.LinksDrop, Name: "spare"})
		main.do(api.LinksRequest{Action: api.LinksPromote})
		main.write(`items/own {}`)
		main.pullFrom(spare, everything)
		main.catchUp(spare)
		main.has("items", `b {}`, `c {}`, `own {}`)
		if link := main.status(spare); link.Spec.Exact || !strings.Contains(fmt.Sprint(link.Warnings), "reseed") {
			t.Errorf("a cluster that was writable has the link %+v", link)
		}
	})
}

// TestTransactionAboveTheLimit has small updates whose documents exceed any transaction together.
func TestTransactionAboveTheLimit(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		const size = 60_000
		updates := []string{`small/a {"$set":{"n":1}}`}
		for i := range txn.MaxBytes/size + 1 {
			main.write(fmt.Sprintf(`large/%d {"t":"%s"}`, i, strings.Repeat("x", size)))
			updates = append(updates, fmt.Sprintf(`large/%d {"$set":{"n":1}}`, i))
		}
		main.write(`small/a {}`, `other/a {}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		large, other := spare.number("large"), spare.number("other")
		main.must(main.transact(updates...))
		main.write(`small/b {}`)
		spare.catchUp(main)
		spare.has("small", `a {"n":1}`, `b {}`)
		if !maps.Equal(spare.bodies("large"), main.bodies("large")) || spare.number("large") == large || spare.number("other") != other {
			t.Error("the standby has not copied exactly the collections of the transaction")
		}
	})
}

func TestStandbyFollowsABacklogOfNames(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`a/1 {"key":1}`, `b/2 {}`)
		main.must(main.alter(uniqueIndex("a", "key")))
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		a := spare.number("a")
		spare.do(api.LinksRequest{Action: api.LinksPause, Name: "main"})
		main.must(main.alter(api.AlterRequest{Name: "a", Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: "key_1"}}}))
		main.write(`a/3 {"key":1}`, `gone/x {}`)
		main.must(main.alter(api.AlterRequest{Name: "a", Action: api.AlterRename, To: "b", Rename: api.RenameSwap}))
		main.must(main.alter(api.AlterRequest{Name: "a", Action: api.AlterDrop}))
		main.must(main.alter(api.AlterRequest{Name: "gone", Action: api.AlterDrop}))
		main.must(main.alter(api.AlterRequest{Name: "gone", Action: api.AlterPurge}))
		main.write(`a/4 {}`)
		main.must(main.alter(api.AlterRequest{Name: "a", Action: api.AlterUndrop, To: "c"}))
		spare.do(api.LinksRequest{Action: api.LinksResume, Name: "main"})
		spare.catchUp(main)
		spare.has("a", `4 {}`)
		spare.has("b", `1 {"key":1}`, `3 {"key":1}`)
		spare.has("c", `2 {}`)
		spare.has("gone")
		if link := spare.status(main); spare.number("b") != a || link.Resyncs > 0 {
			t.Errorf("the standby has copied a renamed collection: %+v", link)
		}
	})
}

func TestReseedConvertsAMergingStandby(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`items/a {}`)
		spare.write(`own/x {}`)
		withUsers := everything
		withUsers.Users = true
		spare.fails(spare.try(spare.request(main, withUsers)), api.CodeLinkRejected, "exact standby")
		spare.pullFrom(main, everything)
		w.settle()
		spare.pullFrom(main, everything) // as for a new password
		if spare.has("own", `x {}`); spare.status(main).Spec.Exact {
			t.Fatal("a cluster with documents of its own has become an exact standby")
		}
		for i := range 2 {
			before := spare.number("items")
			spare.do(api.LinksRequest{Action: api.LinksReseed, Name: "main"})
			main.write(fmt.Sprintf(`items/b {"n":%d}`, i))
			spare.catchUp(main)
			spare.has("own")
			spare.has("items", `a {}`, fmt.Sprintf(`b {"n":%d}`, i))
			if link := spare.status(main); !link.Spec.Exact || link.Parked > 0 || spare.number("items") == before {
				t.Errorf("after reseed %d: %+v", i, link)
			}
		}
		if peers := main.do(api.LinksRequest{}).Peers; len(peers) != 1 || !coverageOf(&main.view().Links).isEmpty() {
			t.Errorf("the primary still merges: %+v", peers)
		}
	})
}

// TestResynchronizationIsInvisible lets the catalog forget what an absent standby lacks.
func TestResynchronizationIsInvisible(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`a/1 {"n":1}`, `b/1 {"n":1}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		spare.do(api.LinksRequest{Action: api.LinksPause, Name: "main"})
		main.must(main.transact(`a/1 {"n":2}`, `b/1 {"n":2}`))
		for i := range 40 {
			view := api.View{On: "a", Pipeline: routertest.Value(t, fmt.Sprintf(`[{"$match":{"n":"%d%s"}}]`, i, strings.Repeat("x", 20_000)))}
			main.must(main.alter(api.AlterRequest{Name: "v", Action: api.AlterReplaceView, View: view}))
		}
		spare.do(api.LinksRequest{Action: api.LinksResume, Name: "main"})
		for end := time.Now().Add(time.Minute); spare.bodies("a")["1"] != `{"n":2}` && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if spare.bodies("b")["1"] == `{"n":2}` {
				spare.has("a", `1 {"n":2}`)
			}
		}
		spare.has("b", `1 {"n":2}`)
		if link := spare.status(main); link.Resyncs != 1 {
			t.Errorf("the link: %+v", link)
		}
	})
}

func TestTailAtAStandby(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.must(main.alter(api.AlterRequest{Name: "log", Action: api.AlterCreate, Options: api.CollectionOptions{Order: api.OrderByInsertion}}))
		spare.pullFrom(main, everything)
		var got []string
		req := api.FindRequest{Collection: "log", Tail: true}
		read := func() {
			page, e := spare.node.Find(t.Context(), new(req), nil)
			spare.must(e)
			for _, d := range page.Docs {
				got = append(got, d.ID)
			}
			req.Cursor = page.Cursor
		}
		for _, id := range []string{"c", "b", "a"} {
			spare.catchUp(main)
			w.cut.Store(true)
			main.write("log/" + id + " {}")
			time.Sleep(time.Second)
			read() // before the document has arrived
			w.cut.Store(false)
		}
		spare.catchUp(main)
		if read(); !slices.Equal(got, []string{"c", "b", "a"}) {
			t.Errorf("the tail has %v", got)
		}
	})
}

func TestStandbyCompletesIndexesFirst(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
		main, spare := c[0], c[1]
		isBuilding := func(name string) bool {
			items, _ := spare.view().Collection("items")
			x, exists := items.Index(name)
			return exists && len(x.Building) > 0
		}
		main.write(`items/a {"key":1}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		spare.slow.Store(true)
		w.cut.Store(true)
		main.must(main.alter(api.AlterRequest{Name: "items", Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: routertest.By("other")}}))
		_, e := main.node.AwaitIndex(t.Context(), "items", "other_1")
		main.must(e)
		main.write(`items/b {"key":2}`)
		w.cut.Store(false)
		spare.await("the write has arrived", func() bool { return len(spare.bodies("items")) == 2 })
		if isBuilding("other_1") {
			t.Error("the standby has a write without an index that was complete before it")
		}

		main.must(main.alter(uniqueIndex("items", "key")))
		spare.await("the build has begun", func() bool { return isBuilding("key_1") })
		spare.await("it is promoted", func() bool { return spare.try(api.LinksRequest{Action: api.LinksPromote}) == nil })
		if isBuilding("key_1") {
			t.Error("the promotion has not waited for a unique index")
		}
		spare.fails(spare.transact(`items/c {"key":1}`), api.CodeDuplicateValue, "key")
	})
}

func TestUnfinishedCopyIsProtected(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`older/a {}`, `notes/a {"owner":"ada"}`)
		policy := api.PolicyChange{Kind: api.PolicyAccess, Body: routertest.Value(t, `{"version":2,"roles":{"read":{"read":{"owner":"$$user.id"}}}}`)}
		main.must(main.alter(api.AlterRequest{Name: "notes", Action: api.AlterSetPolicy, Policy: policy}))
		spare.pullFrom(main, everything)
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			for staged := range spare.view().Collections.Prefixed(placement.StagedPrefix) {
				if staged.Hash() != "notes" || len(spare.bodies(staged.Name)) == 0 {
					continue
				}
				if now, _ := spare.view().CollectionByID(staged.ID); now.Policy(api.PolicyAccess) == nil {
					t.Error("the copy has documents, and no access policy")
				}
				return
			}
		}
		t.Error("the copy was never seen")
	})
}

func TestStandbyFollowsDropAll(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`users/u {}`, `items/a {"user":"u"}`, `stays/a {}`)
		main.cascade("items")
		main.must(main.alter(api.AlterRequest{Name: "recent", Action: api.AlterCreateView, View: api.View{On: "items"}}))
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		all := []api.Descriptor{
			{Collection: api.CollectionInfo{Name: "users"}}, {Collection: api.CollectionInfo{Name: "absent"}},
			{Collection: api.CollectionInfo{Name: "items"}}, {View: &api.View{Name: "recent"}},
		}
		spare.fails(spare.node.DropAll(t.Context(), all[:3]), api.CodeWriteRejected, "standby")
		spare.fails(spare.node.DropAll(t.Context(), all[3:]), api.CodeWriteRejected, "standby")
		main.must(main.node.DropAll(t.Context(), all))
		spare.catchUp(main)
		for _, at := range c {
			_, hasUsers := at.view().Collection("users")
			_, hasItems := at.view().Collection("items")
			if hasUsers || hasItems || at.view().ViewNamed("recent") != nil {
				t.Errorf("%s has kept a part", at.name)
			}
			at.has("stays", `a {}`)
		}
	})
}
