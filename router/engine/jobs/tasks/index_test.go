package tasks

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

func TestUniqueIndexOnDocuments(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	FillItems(t, c, 500)
	put := func(id, json string) api.Code {
		res := c.One("n2", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, json)})
		if res.Error == nil {
			return api.CodeOK
		}
		return res.Error.Code
	}
	put("x1", `{"u":[1,2]}`)
	put("x2", `{"u":2}`)
	if x := c.CreateUnique(t, "items", api.IndexSpec{Fields: By("u").Fields, Sparse: true}); !strings.Contains(x.Failed, "x1") || !strings.Contains(x.Failed, "x2") || !strings.HasPrefix(x.Failed, "u ") {
		t.Fatalf("two documents have one value: it failed with %q", x.Failed)
	}
	if put("x3", `{"u":2}`) != api.CodeOK {
		t.Error("an index that failed holds a write")
	}
	put("x2", `{"u":3}`)
	put("x3", `{}`)
	x := c.CreateUnique(t, "items", api.IndexSpec{Fields: By("u").Fields, Sparse: true})
	if n := c.Held(t, "items", x); x.Failed != "" || n != 3 {
		t.Fatalf("%d values are held, failed: %q", n, x.Failed)
	}
	for _, tc := range []struct {
		id, json string
		want     api.Code
	}{
		{"x3", `{"u":1}`, api.CodeDuplicateValue}, {"x3", `{"u":[7,3]}`, api.CodeDuplicateValue}, {"x3", `{"u":4}`, api.CodeOK},
		{"x1", `{"u":[2,9]}`, api.CodeOK}, {"x4", `{"u":1}`, api.CodeOK}, {"x5", `{}`, api.CodeOK}, {"x6", `{}`, api.CodeOK}, {"x6", `{"u":null}`, api.CodeOK},
		{"x5", `{"u":null}`, api.CodeDuplicateValue},
	} {
		if got := put(tc.id, tc.json); got != tc.want {
			t.Errorf("%s becomes %s: %d, want %d", tc.id, tc.json, got, tc.want)
		}
	}
	c.Held(t, "items", x)
	res := c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "x9", Body: Value(t, `{"u":9}`)})
	if res.Error == nil || res.Error.Message != "items/x9: u 9 is held by x1 (unique index u_1)" {
		t.Errorf("a duplicate says %v", res.Error)
	}
	if err := c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "u_1", Change: api.DropIndex}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	c.ReconcileIndexes(t)
	if put("x9", `{"u":9}`) != api.CodeOK {
		t.Error("a dropped index holds a write")
	}
	for _, core := range c.Groups {
		for _, s := range core.Machine.Stats().Collections {
			if unique.IsEntries(s.Collection) && s.Rows > 0 {
				t.Errorf("a dropped index leaves %d rows in %s", s.Rows, core.ID)
			}
		}
	}
}

// TestUniqueIndexUnderWrites builds a unique index while documents change. It fails with two
// documents that have one value, or no two have from then on.
func TestUniqueIndexUnderWrites(t *testing.T) {
	failed, built := 0, 0
	for seed := range uint64(8) {
		c := NewFakeCluster(t, 3, 3)
		values := 40 << (seed % 3 * 8) // few are sure to make duplicates, many to make none
		write := func(r *rand.Rand) {
			item := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", r.IntN(60)), Body: Value(t, fmt.Sprintf(`{"u":%d}`, r.IntN(values)))}
			switch r.IntN(5) {
			case 0:
				item.Op, item.Body = api.OpDelete, nil
			case 1:
				item.Op, item.Body = api.OpUpdate, Value(t, `{"$inc":{"u":1}}`)
			}
			reply, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{item}})
			if err != nil {
				t.Error(err)
				return
			}
			if e := reply.Results[0].Error; e != nil && e.Code != api.CodeDuplicateValue && e.Code != api.CodeNotFound {
				t.Errorf("seed %d: %v", seed, e)
			}
		}
		c.Put("n1", "items", "first", M{"u": -1})
		first := rand.New(rand.NewPCG(seed, 1))
		for range 80 {
			write(first)
		}
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for n := range uint64(3) {
			writers.Go(func() {
				for r := rand.New(rand.NewPCG(seed, 2+n)); ctx.Err() == nil; {
					write(r)
				}
			})
		}
		x := c.CreateUnique(t, "items", By("u"))
		for range 50 {
			write(first)
		}
		stop()
		writers.Wait()
		if x.Failed != "" {
			failed++
			continue
		}
		built++
		c.Held(t, "items", x)
	}
	if t.Logf("%d indexes were built, %d failed", built, failed); built == 0 || failed == 0 {
		t.Error("the test does not look at both")
	}
}

// TestUniqueIndexInTransactions: documents swap their values, and what was not read is refused.
func TestUniqueIndexInTransactions(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i, id := range []string{"a", "b", "c"} {
		c.Put("n1", "items", id, M{"u": i})
	}
	x := c.CreateUnique(t, "items", By("u"))
	coll, _ := c.Places.View().Collection("items")
	commit := func(read bool, bodies map[string]string) api.Code {
		tc := api.TxnCollection{Name: "items", Number: uint32(coll.ID)}
		docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items"})
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range docs {
			if json, ok := bodies[d.ID]; ok {
				if read {
					tc.Reads = append(tc.Reads, api.TxnRead{ID: d.ID, At: d.UpdatedAt})
				}
				tc.Writes = append(tc.Writes, api.WriteItem{Op: api.OpPut, ID: d.ID, Body: Value(t, json)})
			}
		}
		id := c.RequestID()
		err = c.Serve("n2", api.KindCommit, &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{tc}}, new(api.CommitReply))
		return CodeOf(err)
	}
	for _, tc := range []struct {
		read   bool
		bodies map[string]string
		want   api.Code
	}{
		{true, map[string]string{"a": `{"u":1}`, "b": `{"u":0}`}, api.CodeOK},
		{true, map[string]string{"a": `{"u":2}`}, api.CodeDuplicateValue},
		{true, map[string]string{"a": `{"u":7}`, "b": `{"u":7}`}, api.CodeDuplicateValue},
		{false, map[string]string{"a": `{"u":8}`}, api.CodeTxnConflict},
	} {
		got := commit(tc.read, tc.bodies)
		for try := 0; tc.read && got == api.CodeTxnConflict && try < 100; try++ { // with what the one before leaves behind
			got = commit(tc.read, tc.bodies)
		}
		if got != tc.want {
			t.Errorf("%v: %d, want %d", tc.bodies, got, tc.want)
		}
	}
	if n := c.Held(t, "items", x); n != 3 {
		t.Errorf("%d values are held", n)
	}
}

// A transaction changes a document that was written before the collection's history begins.
func TestUniqueIndexOnOldDocument(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	at := c.Put("n1", "items", "old", M{"u": -1}).Time
	x := c.CreateUnique(t, "items", By("u"))
	for i := range 30 { // in every group
		c.Put("n1", "items", fmt.Sprint(i), M{"u": i})
	}
	coll, _ := c.Places.View().Collection("items")
	c.Forget(coll.ID)
	id := c.RequestID()
	err := c.Serve("n2", api.KindCommit, &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{{
		Name: "items", Number: uint32(coll.ID), Reads: []api.TxnRead{{ID: "old", At: at}}, Writes: []api.WriteItem{{Op: api.OpPut, ID: "old", Body: Body(t, M{"u": -2})}},
	}}}, new(api.CommitReply))
	if err != nil {
		t.Errorf("nobody has changed the document: %v", err)
	}
	if n := c.Held(t, "items", x); n != 31 {
		t.Errorf("%d values are held", n)
	}
}

// A commit is sent again, because its answer was lost, and meanwhile the collection has got a unique
// index. The answer is that of the first attempt, and nothing stays locked.
func TestCommitOlderThanIndex(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for _, tc := range []struct {
		name  string
		read  bool
		ahead time.Duration // of the client's clock: the ID looks younger than the index
	}{{"unread", false, 0}, {"read", true, 0}, {"ahead", true, time.Minute}} {
		t.Run(tc.name, func(t *testing.T) {
			at := c.Put("n1", tc.name, "a", M{"u": 1}).Time
			coll, _ := c.Places.View().Collection(tc.name)
			parts := api.TxnCollection{Name: tc.name, Number: uint32(coll.ID), Writes: []api.WriteItem{
				{Op: api.OpPut, ID: "a", Body: Value(t, `{"u":[10,11,12,13,14,15,16,17]}`)},
			}}
			if tc.read {
				parts.Reads = []api.TxnRead{{ID: "a", At: at}}
			}
			id := c.RequestID()
			id.Time = uint64(hlc.Timestamp(id.Time).Add(tc.ahead))
			req := &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{parts}}
			var first, again api.CommitReply
			if err := c.Serve("n1", api.KindCommit, req, &first); err != nil {
				t.Fatal(err)
			}
			x := c.CreateUnique(t, tc.name, By("u"))
			c.Put("n1", tc.name, "a", M{"u": 2})
			for i := range 4 { // others have half the values now
				c.Put("n1", tc.name, fmt.Sprint("b", i), M{"u": 10 + i})
			}
			if tc.ahead > 0 {
				v := c.Places.View()
				home := c.Groups[v.Owner(router.PartitionOf(v, coll, "a"))]
				home.Mu.Lock()
				home.Fail = slices.Repeat([]error{shardgroup.ErrOutcomeUnknown}, 15) // the other groups answer first
				home.Mu.Unlock()
			}
			if err := c.Serve("n2", api.KindCommit, req, &again); err != nil || !again.Duplicate || again.Time != first.Time {
				t.Errorf("committed at %d; sent again: %+v %v", first.Time, again, err)
			}
			for _, core := range c.Groups {
				Until(t, "locks to be released", func() bool { return core.Machine.LocksHeld() == 0 })
			}
			c.Held(t, tc.name, x)
		})
	}
}

// Documents remember their versions beyond a deletion, so a condition may hold that the router takes
// for broken. No document is written without its entries.
func TestEntriesAfterDeletion(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	c.Put("n1", "items", "z", M{"u": 1})
	x := c.CreateUnique(t, "items", By("u"))
	gone := c.One("n1", "items", api.WriteItem{Op: api.OpDelete, ID: "z"}).Version
	coll, _ := c.Places.View().Collection("items")
	for _, version := range []uint64{1, gone + 1, 0} { // 0: whichever
		id := c.RequestID()
		err := c.Serve("n1", api.KindCommit, &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{{Name: "items", Number: uint32(coll.ID),
			Reads: []api.TxnRead{{ID: "z"}},
			Writes: []api.WriteItem{
				{Op: api.OpPut, ID: "z", Body: Body(t, M{"u": 2})}, {Op: api.OpPut, ID: "z", Body: Body(t, M{"u": 3}), IfVersion: version},
			},
		}}}, new(api.CommitReply))
		if refused := CodeOf(err) == api.CodeVersionConflict; refused != (version != 0) {
			t.Errorf("put, then put if it is version %d: %v", version, err)
		}
		c.Held(t, "items", x)
	}
}

// A document without an indexed field holds that it lacks it, also if an upsert makes the document
// and does not name the field.
func TestUpsertWithoutUniqueField(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	c.Put("n1", "users", "a", map[string]any{"mail": 1})
	x := c.CreateUnique(t, "users", By("mail"))
	upsert := func(id string) api.Code {
		r := c.One("n2", "users", api.WriteItem{Op: api.OpUpsert, ID: id, Body: Body(t, map[string]any{"$set": map[string]any{"name": id}})})
		if r.Error == nil {
			return api.CodeOK
		}
		return r.Error.Code
	}
	for id, want := range map[string]api.Code{"a": api.CodeOK, "b": api.CodeOK} {
		if code := upsert(id); code != want {
			t.Errorf("%s: %s, want %s", id, code, want)
		}
	}
	if code := upsert("c"); code != api.CodeDuplicateValue {
		t.Errorf("a second document without the field: %s", code)
	}
	if n := c.Held(t, "users", x); n != 2 {
		t.Errorf("%d values are held, want 2", n)
	}
}

// TestBuildBesideGrowingDocuments: documents that got many values since they were read are more than one
// transaction holds.
func TestBuildBesideGrowingDocuments(t *testing.T) {
	c := NewFakeCluster(t, 2, 1)
	const documents = 2*txn.OldMaxItems/index.MaxKeys + 1
	var old []claimed
	for i := range documents {
		var own []string
		for j := range index.MaxKeys {
			own = append(own, fmt.Sprint(i*index.MaxKeys+j))
		}
		id := fmt.Sprintf("d%02d", i)
		if res := c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, `{"u":[`+strings.Join(own, ",")+`]}`)}); res.Error != nil {
			t.Fatal(res.Error)
		}
		old = append(old, claimed{id: id, at: 1, body: Value(t, `{}`)}) // as it was before
	}
	c.CreateIndex(t, "items", api.IndexSpec{Fields: By("u").Fields, Unique: true})
	coll, _ := c.Places.View().Collection("items")
	x := &coll.Indexes[0]
	group := c.Places.View().Groups[0].ID
	core := c.Groups[group]
	r := c.Nodes[core.Leader].Router
	g, _ := r.Opts.Groups.Group(group)
	b := &uniqueBuild{r: Component[*Tasks](r), g: g, group: group, c: coll, x: x}
	set := unique.SetOf(&placement.Collection{ID: coll.ID, Name: coll.Name, Indexes: []placement.Index{*x}})
	before := core.Index
	if why, err := b.claim(t.Context(), set, old); why != "" || err != nil {
		t.Fatalf("%q, %v", why, err)
	}
	if n := core.Index - before; n < documents*index.MaxKeys/claimValues {
		t.Errorf("%d values went into %d transactions", documents*index.MaxKeys, n)
	}
	if n := c.Held(t, "items", x); n != documents*index.MaxKeys {
		t.Errorf("%d values are held", n)
	}
}

// TestBuildGivesUpLoudly: a step of a build that others' writes keep from its end has not been done.
func TestBuildGivesUpLoudly(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	FillItems(t, c, 3)
	c.CreateIndex(t, "items", api.IndexSpec{Fields: By("n").Fields, Unique: true})
	coll, _ := c.Places.View().Collection("items")
	x := &coll.Indexes[0]
	r, group := c.Nodes["n1"].Router, c.Places.View().Groups[0].ID
	r.Opts.RetryTimeout = time.Nanosecond
	g, _ := r.Opts.Groups.Group(group)
	b := &uniqueBuild{r: Component[*Tasks](r), g: g, group: group, c: coll, x: x}
	set := unique.SetOf(&placement.Collection{ID: coll.ID, Name: coll.Name, Indexes: []placement.Index{*x}})
	batch, err := b.next(t.Context(), set, "")
	docs := batch.docs
	if err != nil || len(docs) == 0 {
		t.Fatalf("%d documents, %v", len(docs), err)
	}
	docs[0].at-- // another has written it since
	if why, err := b.claim(t.Context(), set, docs); err == nil {
		t.Errorf("the values have no entries, and it is said that they have (%q)", why)
	}
}
