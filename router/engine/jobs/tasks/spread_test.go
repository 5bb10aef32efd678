package tasks

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// largeTenant is a cluster in which tenant 1 has nearly all documents.
type largeTenant struct {
	*FakeCluster
	t     *testing.T
	times map[string]int // of that tenant's documents; all differ
	last  int
}

func newLargeTenant(t *testing.T) *largeTenant {
	c := &largeTenant{FakeCluster: NewSizedCluster(t, 3, 16, 1, 271), t: t, times: map[string]int{}}
	for n := range 200 {
		c.put(fmt.Sprint(n), 1+n/195)
	}
	c.CreateByValue(t, "items", Global(By("t", "at")))
	return c
}

func (c *largeTenant) put(id string, tenant int) {
	c.last++
	c.Put("n2", "items", id, M{"t": tenant, "at": c.last})
	delete(c.times, id)
	if tenant == 1 {
		c.times[id] = c.last
	}
}

func (c *largeTenant) index() *placement.Index {
	items, _ := c.Places.View().Collection("items")
	return &items.Indexes[0]
}

// watch runs the watch of each group once.
func (c *largeTenant) watch() {
	for id, g := range c.Groups {
		r := Component[*Tasks](c.Nodes[g.Leading()].Router)
		r.Opts.BucketEntries = 30
		if _, _, err := (spreadWatch{r, c.Places.View()}).Step(c.t.Context(), &jobs.Run{Group: id}, nil); err != nil {
			c.t.Fatal(err)
		}
	}
}

// job returns that of the current phase, or nil.
func (c *largeTenant) job() jobs.Job {
	if all := Component[*Tasks](c.Nodes["n1"].Router).spreadJobs(c.Places.View()); len(all) > 1 {
		return all[1]
	}
	return nil
}

func (c *largeTenant) checkLatest(at uint64, times map[string]int) *api.FindPage {
	c.t.Helper()
	want := slices.SortedFunc(maps.Keys(times), func(a, b string) int { return times[b] - times[a] })[:5]
	q := api.FindRequest{Collection: "items", Filter: Value(c.t, `{"t":1}`), Sort: Value(c.t, `{"at":-1}`), Limit: 5, Narrow: true, AtTime: at}
	docs, page, err := c.Find(c.t.Context(), "n3", &q)
	if err != nil || !slices.Equal(IdsOf(docs), want) {
		c.t.Fatalf("%v: found %v, want %v: %v", c.index().Spread, IdsOf(docs), want, err)
	}
	if !unique.IsEntries(placement.CollectionID(page.Searches[0].Index)) {
		c.t.Fatalf("%v: the query is not targeted", c.index().Spread)
	}
	return page
}

// Queries and entries are right after every step of a spread, while documents enter and leave the value.
func TestSpreadUnderWrites(t *testing.T) {
	c := newLargeTenant(t)
	first, firstTimes := c.checkLatest(0, c.times), maps.Clone(c.times)
	r := rand.New(rand.NewPCG(1, 2))
	for c.watch(); c.job() != nil; c.watch() {
		var checkpoint []byte
		for done := false; !done; c.ReconcileIndexes(t) {
			for range 6 {
				c.put(fmt.Sprint(r.IntN(220)), 1+r.IntN(10)/9)
			}
			c.Held(t, "items", c.index())
			c.checkLatest(0, c.times)
			c.checkLatest(first.Time, firstTimes)
			count := api.FindRequest{Collection: "items", Filter: Value(t, `{"t":1}`), Want: api.WantCount, NoCursor: true}
			_, page, err := c.Find(t.Context(), "n3", &count)
			if err != nil || int(page.Count) != len(c.times) {
				t.Fatalf("%+v, want %d documents: %v", page, len(c.times), err)
			}
			if checkpoint, done, err = c.job().Step(t.Context(), new(jobs.Run), checkpoint); err != nil {
				t.Fatal(err)
			}
		}
	}
	x := c.index()
	if len(x.Spread) != 1 || x.Spread[0].Buckets != 16 {
		t.Errorf("the spread values are %v", x.Spread)
	}
	for _, g := range c.Groups {
		if n, _, _ := g.Machine.Count(unique.IndexEntries(x.ID)); int(n) > len(c.times)/2 {
			t.Errorf("%s has %d of %d entries", g.ID, n, len(c.times))
		}
	}
	for id := range c.times {
		c.put(id, 2)
	}
	c.Held(t, "items", x)
}

// A transaction that has read one bucket would miss the writes to the others.
func TestSpreadFailsEarlierSearches(t *testing.T) {
	c := newLargeTenant(t)
	items, _ := c.Places.View().Collection("items")
	commit := func(page *api.FindPage) api.Code {
		of := api.TxnCollection{Name: "items", Number: uint32(items.ID), Searches: page.Searches}
		of.Writes = []api.WriteItem{{Op: api.OpInsert, ID: fmt.Sprint(c.RequestID()), Body: doc.EmptyMap()}}
		return CodeOf(c.Serve("n2", api.KindCommit, &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{of}}, new(api.CommitReply)))
	}
	earlier := c.checkLatest(0, c.times)
	g := c.Groups[router.GroupIDs(c.Places.View())[0]]
	seen := fsm.ReadSet{Since: g.Machine.Applied(), Collection: unique.IndexEntries(c.index().ID)}
	c.watch()
	c.ReconcileIndexes(t)
	if before, after := commit(earlier), commit(c.checkLatest(0, c.times)); before != api.CodeTxnConflict || after != api.CodeOK {
		t.Errorf("a search before the spread ends with code %d, and one after it with %d", before, after)
	}
	if unchanged, _ := g.Machine.ValidateReadSet(&seen); unchanged {
		t.Error("an optimistic read from before the spread is valid")
	}
}

// A phase waits for a transaction that only holds a read lock, and rejects entries that were routed before it.
func TestSpreadAwaitsPrepared(t *testing.T) {
	c := newLargeTenant(t)
	v, entries := c.Places.View(), unique.IndexEntries(c.index().ID)
	g := c.Groups[v.Owner(0)]
	propose := func(x fsm.Txn) txn.State {
		x.Epoch = v.Epoch
		results, err := g.Propose(g.Leading(), fsm.Command{Txn: &x})
		if err != nil {
			t.Fatal(err)
		}
		return results[0].Txn.State
	}
	reader := txn.ID(c.RequestID())
	propose(fsm.Txn{ID: reader, Prepare: &fsm.Prepare{CoordinatorPartition: 1, Deadline: hlc.Max, Part: txn.Part{Reads: []txn.Read{{Collection: entries, ID: "a"}}}}})
	c.watch()
	c.ReconcileIndexes(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*buildPoll+time.Millisecond)
	defer cancel()
	if next, _, _ := c.job().Step(ctx, new(jobs.Run), nil); next != nil {
		t.Error("the spread has not waited")
	}
	propose(fsm.Txn{ID: reader, Resolve: &fsm.Resolve{}})
	if next, _, err := c.job().Step(t.Context(), new(jobs.Run), nil); next == nil {
		t.Error("the spread still waits:", err)
	}
	put := txn.Write{Collection: entries, ID: "a", Ops: []txn.Op{{Op: api.OpPut, Body: unique.Body("a")}}}
	if vote := propose(fsm.Txn{ID: txn.ID(c.RequestID()), Prepare: &fsm.Prepare{CoordinatorPartition: 1, Part: txn.Part{Writes: []txn.Write{put}}}}); vote != txn.VotedNo {
		t.Errorf("an entry of the previous phase is %v", vote)
	}
}
