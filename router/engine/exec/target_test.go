package exec

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// byValue says whether a query was answered by a global index's entries by value.
func byValue(uses []api.IndexUse) bool {
	return slices.ContainsFunc(uses, func(u api.IndexUse) bool { return strings.Contains(u.How, "by value") })
}

// TestGlobalIndex holds queries that a global index may serve against a loop over the documents,
// while documents change.
func TestGlobalIndex(t *testing.T) {
	served := 0
	for i, spec := range []api.IndexSpec{
		By("n"), By("city", "-n"), By("tags", "n"), By("-in.a", "n"), By("-n", "tags", "city"),
		{Fields: By("in.a", "n").Fields, Sparse: true}, {Fields: By("n").Fields, Partial: romeOnly}, {Fields: By("city", "n").Fields, Collation: anyCase},
	} {
		c := NewFakeCluster(t, 3, 4)
		r := anything{rand.New(rand.NewPCG(*indexSeed, uint64(i)))}
		stored := map[string]doc.Raw{}
		put := func() {
			id := fmt.Sprintf("%c%02d", 'a'+r.IntN(3), r.IntN(30))
			item := api.WriteItem{Op: api.OpDelete, ID: id}
			if _, there := stored[id]; !there || r.IntN(4) > 0 {
				item.Op, item.Body = api.OpPut, Value(t, r.document())
			}
			if res := c.One("n2", "items", item); res.Error != nil {
				t.Fatal(res.Error)
			}
			if stored[id] = item.Body; item.Body == nil {
				delete(stored, id)
			}
		}
		for range 80 {
			put()
		}
		x := c.CreateByValue(t, "items", Global(spec))
		for range 150 {
			put()
			q := api.FindRequest{Collection: "items", Filter: Value(t, r.filter(0)), Explain: true, NoCursor: true, Limit: uint64(r.IntN(2) * r.IntN(9))}
			q.Sort = Value(t, r.of("", `{"n":1}`, `{"city":-1,"n":1}`, `{"tags":1}`))
			if len(spec.Collation) > 0 {
				q.Collation = anyCase
			}
			want, _ := naive(t, &q, stored)
			docs, last, err := c.Find(t.Context(), "n1", &q)
			if err != nil {
				t.Fatal(err)
			}
			if got := IdsOf(docs); !slices.Equal(got, want) {
				t.Fatalf("index %s, seed %d: %s sorted by %s, limit %d: %v, want %v\n%+v", x.Spec.Name, *indexSeed,
					doc.Form2.AppendJSON(nil, q.Filter), doc.Form2.AppendJSON(nil, q.Sort), q.Limit, got, want, last.Uses)
			}
			if byValue(last.Uses) {
				served++
			}
		}
		c.Held(t, "items", x)
	}
	if t.Logf("entries by value served %d queries", served); served < 50 {
		t.Error("too few: the test does not look at what it should")
	}
}

// TestGlobalIndexAsksOneGroup: a query for one value asks the group that has its entries, and those
// of the documents.
func TestGlobalIndexAsksOneGroup(t *testing.T) {
	c := NewFakeCluster(t, 3, 8)
	for n := range 60 {
		c.Put("n1", "items", fmt.Sprint("d", n), M{"n": n, "city": "Rome"})
	}
	x := c.CreateByValue(t, "items", Global(By("n", "city")))
	c.Held(t, "items", x) // the entries are resolved then
	for _, tc := range []struct {
		filter, hint string
		docs         int
		groups       uint32
		global       bool
	}{
		{`{"n":17}`, "", 1, 2, true}, {`{"n":-1}`, "", 0, 1, true}, {`{"n":17,"city":{"$gt":""}}`, "", 1, 2, true}, {`{"n":{"$in":[17,18]}}`, "", 2, 4, true},
		{`{"n":17}`, x.Spec.Name, 1, 2, true}, {`{"n":17}`, noIndex, 1, 8, false}, {`{"n":{"$lt":3}}`, "", 3, 8, false}, {`{"n":null}`, "", 0, 8, false},
	} {
		docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, tc.filter), Hint: tc.hint, Explain: true, NoCursor: true})
		if err != nil {
			t.Fatal(err)
		}
		if len(docs) != tc.docs || last.Cost.Groups > tc.groups || byValue(last.Uses) != tc.global {
			t.Errorf("%s, hint %q: %d documents of %d groups, want %d of at most %d: %+v", tc.filter, tc.hint, len(docs), last.Cost.Groups, tc.docs, tc.groups, last.Uses)
		}
		if tc.global && last.Uses[0].Index != x.Spec.Name {
			t.Errorf("%s does not name the index: %+v", tc.filter, last.Uses)
		}
	}
}

// TestGlobalIndexUnderWrites: while global indexes come and go, every writer finds its own documents by
// the values that it has just given them, and by no others.
func TestGlobalIndexUnderWrites(t *testing.T) {
	var served atomic.Int64
	for seed := range uint64(4) {
		c := NewFakeCluster(t, 3, 4)
		c.Put("n1", "items", "first", M{"v": -1})
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for n := range 4 {
			writers.Go(func() {
				r := rand.New(rand.NewPCG(seed, uint64(n)))
				mine := map[string]int{}
				node := c.Ids[n%len(c.Ids)]
				for ctx.Err() == nil && !t.Failed() {
					id, v := fmt.Sprint("w", n, "-", r.IntN(6)), r.IntN(5)
					item := api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, fmt.Sprintf(`{"v":%d}`, v))}
					if mine[id] = v; r.IntN(5) == 0 {
						item.Op, item.Body = api.OpDelete, nil
						delete(mine, id)
					}
					reply, err := c.Write(node, &api.WriteRequest{Collection: "items", Items: []api.WriteItem{item}})
					if err == nil && reply.Results[0].Error != nil && reply.Results[0].Error.Code != api.CodeNotFound {
						err = reply.Results[0].Error
					}
					if err != nil {
						t.Errorf("seed %d: %v", seed, err)
						return
					}
					docs, last, err := c.Find(ctx, node, &api.FindRequest{Collection: "items", Filter: Value(t, fmt.Sprintf(`{"v":%d}`, v)), NoCursor: true, Explain: true})
					if ctx.Err() != nil {
						return
					}
					if err != nil {
						t.Errorf("seed %d: %v", seed, err)
						return
					}
					var got, want []string
					for _, d := range docs {
						if strings.HasPrefix(d.ID, fmt.Sprint("w", n)) {
							got = append(got, d.ID)
						}
					}
					for id, has := range mine {
						if has == v {
							want = append(want, id)
						}
					}
					if slices.Sort(want); !slices.Equal(got, want) {
						t.Errorf("seed %d: v is %d in %v, and found in %v: %+v", seed, v, want, got, last.Uses)
					}
					if byValue(last.Uses) {
						served.Add(1)
					}
				}
			})
		}
		for range 3 {
			x := c.CreateByValue(t, "items", Global(By("v")))
			late := time.After(time.Minute)
			for end, again := served.Load()+20, time.Tick(time.Millisecond); served.Load() < end && !t.Failed(); {
				select {
				case <-again:
				case <-late:
					t.Error("the entries by value do not serve")
				}
			}
			if err := c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: x.Spec.Name, Change: api.DropIndex}, new(api.IndexInfo)); err != nil {
				t.Fatal(err)
			}
			c.ReconcileIndexes(t)
		}
		x := c.CreateByValue(t, "items", Global(By("v")))
		stop()
		writers.Wait()
		c.Held(t, "items", x)
	}
}

// findBy makes one optimistic attempt at {v: 1} by an old catalog. It returns nil if that fails.
func findBy(t *testing.T, c *FakeCluster, old *placement.View) (_ *api.FindPage, isTargeted bool) {
	req := &api.FindRequest{Collection: "items", Filter: Value(t, `{"v":1}`), NoCursor: true}
	f := Component[*Executor](c.Nodes["n1"].Router).newFind(nil, nil, req, time.Now())
	f.view = old
	f.coll, _ = old.Collection("items")
	if e := f.parse(time.Now()); e != nil {
		t.Fatal(e)
	}
	var e *api.Error
	if f.access, e = f.allowedAccess(); e != nil {
		t.Fatal(e)
	}
	f.groups = f.holders()
	page, err := f.readValidated(t.Context(), &optimisticRead{})
	return page, err == nil && f.target != nil
}

// TestGlobalIndexEnds: a node that has not heard of a global index's end finds what others write,
// until every group has removed the index.
func TestGlobalIndexEnds(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	c.Put("n1", "items", "a", M{"v": 1})
	c.CreateByValue(t, "items", Global(By("v")))
	old := c.Places.View()
	find := func() *api.FindPage {
		if page, isTargeted := findBy(t, c, old); isTargeted {
			return page
		}
		return nil
	}
	drop := func() error {
		return c.Serve("n2", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "v_1", Change: api.DropIndex}, new(api.IndexInfo))
	}
	if err := drop(); err != nil {
		t.Fatal(err)
	}
	c.Put("n2", "items", "b", M{"v": 1})
	var page *api.FindPage
	for end := time.Now().Add(10 * time.Second); page == nil && time.Now().Before(end); {
		page = find() // none while the write is being resolved
	}
	if page == nil || len(page.Docs) != 2 {
		t.Fatalf("a node that knows the index finds %+v, want a and b", page)
	}
	if err := drop(); CodeOf(err) != api.CodeIndexNotFound {
		t.Errorf("it is dropped again: %v", err)
	}
	var list api.IndexesReply
	if err := c.Serve("n3", api.KindIndexes, &api.IndexesRequest{Collection: "items", Progress: true}, &list); err != nil || len(list.Indexes)+len(list.Groups) > 0 {
		t.Errorf("a dropped index is listed: %+v, %v", list, err)
	}
	c.ReconcileIndexes(t)
	if page := find(); page != nil {
		t.Errorf("the groups have removed the index, and it finds %+v", page)
	}
	if coll, _ := c.Places.View().Collection("items"); len(coll.Indexes) > 0 {
		t.Errorf("the catalog still has %+v", coll.Indexes)
	}
	c.Put("n2", "items", "b", M{"v": 2})
	for _, core := range c.Groups {
		for _, s := range core.Machine.Stats().Collections {
			if unique.IsEntries(s.Collection) && s.Rows > 0 {
				t.Errorf("a dropped index leaves %d rows in %s", s.Rows, core.ID)
			}
		}
	}
}

// TestGlobalIndexLooksAgain: a value goes from one document to another while a query looks at its
// entries and then at the documents. At every instant one of them has it.
func TestGlobalIndexLooksAgain(t *testing.T) { InVirtualTime(t, testGlobalIndexLooksAgain) }

func testGlobalIndexLooksAgain(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	c.Put("n1", "items", "a", M{"v": 1})
	c.Put("n1", "items", "b", M{"v": 2})
	c.Held(t, "items", c.CreateByValue(t, "items", Global(By("v")))) // the entries are resolved then: the first look finds a's
	var looks atomic.Int64
	for _, core := range c.Groups {
		core.Looks = func(second bool) {
			if looks.Add(1) != 2 || second { // after the entries and before a
				return
			}
			c.Put("n1", "items", "b", M{"v": 1})
			c.Put("n1", "items", "a", M{"v": 2})
		}
	}
	docs, _, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Filter: Value(t, `{"v":1}`), NoCursor: true})
	if err != nil || !slices.Equal(IdsOf(docs), []string{"b"}) || looks.Load() < 4 {
		t.Errorf("found %v in %d looks, %v; want b", IdsOf(docs), looks.Load(), err)
	}
}
