package exec

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

var longText = strings.Repeat("x", 70)

// tenantDocument has ties, long keys, all kinds of missing values, and a few arrays.
func (r anything) tenantDocument(serial int) string {
	fields := []string{`"t":` + r.of("1", "1", "1", "2", "2.0", `"a"`, `"A"`, "[1,2]", "null"), fmt.Sprintf(`"k":%d`, r.IntN(3))}
	at := fmt.Sprint(r.IntN(60))
	if r.IntN(4) == 0 {
		at = r.of("null", "7.5", `"s"`, `"`+longText+`a"`, `"`+longText+`b"`, "{}", "true")
	}
	if r.IntN(25) == 0 {
		at = r.of("[]", "[1,59]", "[20,21]", `[-5,"z"]`)
	}
	if r.IntN(20) > 0 {
		fields = append(fields, `"at":`+at)
	}
	u := r.of("%d", "%d", `"u%d"`, `[%d,"u%[1]d"]`, `{"x":%d}`, `"`+strings.Repeat("y", 1100)+`%d"`)
	return "{" + strings.Join(append(fields, `"u":`+fmt.Sprintf(u, serial)), ",") + "}"
}

func (r anything) tenantFilter(serials int) string {
	tenant := `"t":` + r.of("1", "1", "2", `"a"`, "3", `{"$in":[1,2]}`, `{"$in":[2,"a",null]}`, `{"$elemMatch":{"$eq":2}}`)
	at := r.of(
		fmt.Sprint(r.IntN(60)), fmt.Sprintf(`{"$lt":%d}`, r.IntN(60)), fmt.Sprintf(`{"$gte":%d}`, r.IntN(60)), `{"$gt":10,"$lte":40}`, `{"$gt":50,"$lt":5}`,
		`{"$in":[3,21,59]}`, `{"$ne":7}`, "null", `{"$gt":"`+longText+`a"}`, `"`+longText+`a"`, `{"$exists":false}`, `{"$type":"string"}`,
	)
	u := fmt.Sprintf(r.of("%d", "%d.0", `"u%d"`, `"U%d"`, `{"x":%d}`, `{"$in":[%d,"u1"]}`, `"`+strings.Repeat("y", 1100)+`%d"`, `[%d,"u%[1]d"]`), r.IntN(serials))
	k := fmt.Sprintf(`"k":%d`, r.IntN(3))
	return "{" + r.of(tenant, tenant, tenant+`,"at":`+at, tenant+`,"at":`+at, tenant+","+k, tenant+","+k+`,"at":`+at, `"u":`+u, `"u":`+u+","+k) + "}"
}

// TestTargetedFinds compares targeted queries with a loop over the documents, in each protocol.
func TestTargetedFinds(t *testing.T) {
	unique := func(s api.IndexSpec) api.IndexSpec { s.Unique = true; return s }
	served := map[string]int{}
	for i, spec := range []api.IndexSpec{
		Global(By("t")), Global(By("t", "at")), Global(By("-t", "-at")), Global(By("t", "k", "-at")), Global(By("t", "at", "k")),
		Global(api.IndexSpec{Fields: By("t", "at").Fields, Collation: anyCase}), Global(api.IndexSpec{Fields: By("t", "at").Fields, Partial: fromJSON(`{"k":1}`)}),
		unique(By("u")), unique(By("k", "-u")), unique(api.IndexSpec{Fields: By("u").Fields, Collation: anyCase}),
	} {
		c := NewFakeCluster(t, 3+3*(i%2), 12) // six nodes read in one round
		r := anything{rand.New(rand.NewPCG(*indexSeed, uint64(i)))}
		stored, serials := map[string]doc.Raw{}, 0
		put := func() {
			id := fmt.Sprint("d", r.IntN(90))
			stored[id] = Value(t, r.tenantDocument(serials))
			serials++
			if res := c.One("n2", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]}); res.Error != nil {
				t.Fatal(res.Error)
			}
		}
		for range 100 {
			put()
		}
		x := c.CreateByValue(t, "items", spec)
		for n := range 2 * indexQueries() {
			if n%10 == 0 {
				put()
			}
			q := api.FindRequest{Collection: "items", Filter: Value(t, r.tenantFilter(serials)), Collation: spec.Collation, Explain: true}
			mode, seen := r.of("validated", "validated", "snapshot", "transaction"), stored
			q.NoCursor, q.Narrow = mode == "validated", mode == "transaction"
			if r.IntN(5) == 0 {
				q.Want, mode = api.WantCount, mode+" count"
			} else {
				q.Sort = Value(t, r.of("", `{"at":1}`, `{"at":-1}`, `{"at":-1}`, `{"k":1,"at":-1}`, `{"at":1,"k":1}`, `{"u":1}`))
				q.Limit, q.Skip = uint64(r.IntN(6)), uint64(r.IntN(2)*r.IntN(5))
			}
			if q.Narrow {
				q.Own = []api.Document{{ID: fmt.Sprint("d", r.IntN(90)), Version: 1, Body: Value(t, r.tenantDocument(-1))}}
				seen = maps.Clone(stored)
				seen[q.Own[0].ID] = q.Own[0].Body
			}
			want, count := naive(t, &q, seen)
			docs, last, err := c.Find(t.Context(), "n1", &q)
			if err != nil {
				t.Fatal(err)
			}
			if got := IdsOf(docs); !slices.Equal(got, want) || last.Count != count {
				t.Fatalf("%s, index %s, seed %d: %.200s sorted by %s, skip %d, limit %d: %v, count %d, want %v, count %d\n%+v", mode, x.Spec.Name, *indexSeed,
					doc.Form2.AppendJSON(nil, q.Filter), doc.Form2.AppendJSON(nil, q.Sort), q.Skip, q.Limit, got, last.Count, want, count, last.Uses)
			}
			if byValue(last.Uses) {
				served[fmt.Sprint(mode, ", unique: ", spec.Unique)]++
			}
		}
		c.Held(t, "items", x)
	}
	if t.Log(served); len(served) < 12 {
		t.Error("a protocol was never targeted")
	}
}

// fillTenants stores 500 documents of one tenant, and 50 of another.
func fillTenants(t *testing.T, c *FakeCluster) {
	req := &api.WriteRequest{Collection: "items"}
	for n := range 550 {
		body := Body(t, M{"t": n / 500, "at": n, "u": n})
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("d%03d", n*7%550), Body: body})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
}

// TestTargetedGroups counts the groups that queries contact in a cluster of 80.
func TestTargetedGroups(t *testing.T) { InVirtualTime(t, testTargetedGroups) }

func testTargetedGroups(t *testing.T) {
	c := NewSizedCluster(t, 3, 80, 1, 271)
	fillTenants(t, c)
	c.CreateUnique(t, "items", By("u"))
	c.Held(t, "items", c.CreateByValue(t, "items", Global(By("t", "at"))))
	var mu sync.Mutex
	contacted := map[placement.GroupID]bool{}
	for _, core := range c.Groups {
		core.Looks = func(bool) {
			mu.Lock()
			defer mu.Unlock()
			contacted[core.ID] = true
		}
	}
	for _, tc := range []struct {
		filter, sort string
		want         api.Want
		limit        uint64
		found        int
		groups       int
	}{
		{filter: `{"u":17}`, found: 1, groups: 2},
		{filter: `{"u":-1}`, groups: 1},
		{filter: `{"u":{"$in":[1,2,3]}}`, found: 3, groups: 6},
		{filter: `{"t":0}`, sort: `{"at":-1}`, limit: 10, found: 10, groups: 11},
		{filter: `{"t":0,"at":{"$lt":200}}`, sort: `{"at":-1}`, limit: 10, found: 10, groups: 11},
		{filter: `{"t":0,"at":{"$gt":200}}`, sort: `{"at":1}`, limit: 10, found: 10, groups: 11},
		{filter: `{"t":0}`, limit: 1, found: 1, groups: 2},
		{filter: `{"t":0}`, want: api.WantCount, found: 500, groups: 1},
		{filter: `{"t":0,"at":{"$gte":100,"$lt":103}}`, found: 3, groups: 4},
	} {
		for _, inTransaction := range []bool{false, true} {
			if inTransaction && tc.want == api.WantCount {
				continue // it depends on the documents
			}
			clear(contacted)
			q := api.FindRequest{Collection: "items", Filter: Value(t, tc.filter), Sort: Value(t, tc.sort), Want: tc.want, Limit: tc.limit}
			q.NoCursor, q.Narrow = !inTransaction, inTransaction
			docs, last, err := c.Find(t.Context(), "n1", &q)
			if err != nil {
				t.Fatal(err)
			}
			groups := max(len(contacted), int(last.Cost.Groups))
			if found := len(docs) + int(last.Count); found != tc.found || groups > tc.groups || len(last.Searches) > 3 {
				t.Errorf("%+v, in a transaction: %v: %d documents in %d groups, and %d searches", tc, inTransaction, found, groups, len(last.Searches))
			}
		}
	}
}

// findAt counts the documents with a value at a timestamp of a transaction, or at a new one.
func findAt(t *testing.T, c *FakeCluster, filter string, at uint64) *api.FindPage {
	t.Helper()
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, filter), Narrow: true, AtTime: at, Explain: true})
	if err != nil {
		t.Fatal(err)
	}
	return page
}

// commitOn commits a write that depends on the searches of a query.
func commitOn(t *testing.T, c *FakeCluster, page *api.FindPage, writes bool) error {
	t.Helper()
	number, err := c.Number("n2", "items", false)
	if err != nil {
		t.Fatal(err)
	}
	of := api.TxnCollection{Name: "items", Number: number, Searches: page.Searches}
	if writes {
		of.Writes = []api.WriteItem{{Op: api.OpInsert, ID: fmt.Sprint(c.RequestID()), Body: doc.EmptyMap()}}
	}
	return c.Serve("n2", api.KindCommit, &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{of}}, new(api.CommitReply))
}

func setGlobal(t *testing.T, c *FakeCluster, name string, global bool) {
	t.Helper()
	x := api.IndexInfo{Spec: api.IndexSpec{Name: name, Global: global}}
	if err := c.Serve("n2", api.KindAlter, &api.AlterRequest{Name: "items", Action: api.AlterGlobalIndex, Index: x}, new(api.Descriptor)); err != nil {
		t.Fatal(err)
	}
}

// makeGlobal makes the index by v global, and builds it.
func makeGlobal(t *testing.T, c *FakeCluster) *placement.Index {
	t.Helper()
	setGlobal(t, c, "v_1", true)
	return c.CreateByValue(t, "items", By("v"))
}

func makeLocal(t *testing.T, c *FakeCluster) {
	t.Helper()
	setGlobal(t, c, "v_1", false)
	Until(t, "the entries are removed", func() bool {
		c.ReconcileIndexes(t)
		coll, _ := c.Places.View().Collection("items")
		return !coll.Indexes[0].HasValueEntries()
	})
}

// TestTargetedCommit: a commit conflicts if a value has got a document, or if writes may not have kept its entries.
func TestTargetedCommit(t *testing.T) {
	for _, tc := range []struct {
		name      string
		meanwhile func(*FakeCluster)
		want      api.Code
	}{
		{"another value", func(c *FakeCluster) { c.Put("n3", "items", "b", M{"v": 3}) }, api.CodeOK},
		{"the value", func(c *FakeCluster) { c.Put("n3", "items", "b", M{"v": 2}) }, api.CodeTxnConflict},
		{"local", func(c *FakeCluster) { makeLocal(t, c) }, api.CodeTxnConflict},
		{"global again", func(c *FakeCluster) {
			makeLocal(t, c)
			c.Put("n3", "items", "b", M{"v": 2})
			makeGlobal(t, c)
		}, api.CodeTxnConflict},
	} {
		c := NewFakeCluster(t, 3, 4)
		c.Put("n1", "items", "a", M{"v": 1})
		c.Held(t, "items", c.CreateByValue(t, "items", Global(By("v"))))
		page := findAt(t, c, `{"v":2}`, 0)
		if !byValue(page.Uses) {
			t.Fatalf("the query is not targeted: %+v", page.Uses)
		}
		tc.meanwhile(c)
		for _, writes := range []bool{false, true} {
			if err := commitOn(t, c, page, writes); CodeOf(err) != tc.want {
				t.Errorf("after %s, the commit (writes: %v) gives %v, want code %d", tc.name, writes, err, tc.want)
			}
		}
	}
}

// TestIndexBecomesGlobal: queries use an index while it changes, and at timestamps before its entries.
func TestIndexBecomesGlobal(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	c.Put("n1", "items", "a", M{"v": 1})
	c.CreateIndex(t, "items", By("v"))
	c.ReconcileIndexes(t)
	expect := func(when string, at uint64, global bool) uint64 {
		t.Helper()
		page := findAt(t, c, `{"v":1}`, at)
		if page.Cost.Docs != 1 || byValue(page.Uses) != global || page.Uses[0].Index != "v_1" {
			t.Fatalf("%s the query finds %d documents, want 1: %+v", when, page.Cost.Docs, page.Uses)
		}
		return page.Time
	}
	for range 2 {
		before := expect("before the change", 0, false)
		setGlobal(t, c, "v_1", true)
		expect("during the build", 0, false)
		c.Held(t, "items", makeGlobal(t, c))
		expect("after the build", 0, true)
		expect("at an earlier timestamp", before, false)
		makeLocal(t, c)
	}

	many := make([]int, 1001)
	for i := range many {
		many[i] = i + 2
	}
	c.Put("n1", "items", "many", M{"v": many})
	if x := makeGlobal(t, c); x.Spec.Global || !x.Usable() {
		t.Errorf("with a document that has too many values, the index is %+v", x)
	}
}

// TestUniqueIndexEnds: a node that has not heard of a unique index's end finds the duplicates that others write.
func TestUniqueIndexEnds(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	c.Put("n1", "items", "a", M{"v": 1})
	c.Held(t, "items", c.CreateUnique(t, "items", By("v")))
	old := c.Places.View()
	drop := &api.ChangeIndexRequest{Collection: "items", Name: "v_1", Change: api.DropIndex}
	if err := c.Serve("n2", api.KindChangeIndex, drop, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	if res := c.Put("n2", "items", "b", M{"v": 1}); res.Error != nil {
		t.Fatal(res.Error)
	}
	var page *api.FindPage
	Until(t, "the write is resolved", func() bool {
		page, _ = findBy(t, c, old)
		return page != nil
	})
	if len(page.Docs) != 2 {
		t.Errorf("a node that knows the index finds %v, want a and b", IdsOf(page.Docs))
	}
}

// TestOldGenerationIsNotRead: a node that has missed an index becoming local and global again finds all documents.
func TestOldGenerationIsNotRead(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	c.Put("n1", "items", "a", M{"v": 1})
	c.CreateByValue(t, "items", Global(By("v")))
	old := c.Places.View()
	makeLocal(t, c)
	c.Held(t, "items", makeGlobal(t, c))
	if page, _ := findBy(t, c, old); page == nil || len(page.Docs) != 1 {
		t.Errorf("a node with the old catalog finds %+v, want a", page)
	}
}

func TestStaleSize(t *testing.T) {
	c := NewFakeCluster(t, 3, 8)
	c.Put("n1", "items", "a", M{})
	count := func(q api.FindRequest) (n uint64, groups uint32) {
		q.Collection, q.Want, q.NoCursor = "items", api.WantCount, true
		_, last, err := c.Find(t.Context(), "n1", &q)
		if err != nil {
			t.Fatal(err)
		}
		return last.Count, last.Cost.Groups
	}
	stale := api.FindRequest{Level: api.LevelStale, MaxStale: uint64(time.Hour.Microseconds())}
	count(stale)
	written := c.Put("n1", "items", "b", M{})
	if n, groups := count(stale); n != 1 || groups != 0 {
		t.Errorf("a repeated stale count gives %d from %d groups, want 1 from none", n, groups)
	}
	for _, node := range []placement.NodeID{"n2", "n3"} {
		q := stale
		q.Collection, q.Want, q.NoCursor = "items", api.WantCount, true
		if _, last, err := c.Find(t.Context(), node, &q); err != nil || last.Count != 1 {
			t.Errorf("%s does not share the first count: %+v, %v", node, last, err)
		}
	}
	withToken := stale
	withToken.NotBefore = written.Time
	for _, q := range []api.FindRequest{{}, withToken, {Level: api.LevelStale, MaxStale: 1}, stale} {
		if n, _ := count(q); n != 2 {
			t.Errorf("%+v gives %d, want 2", q, n)
		}
	}
}
