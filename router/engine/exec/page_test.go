package exec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/scan"
	. "github.com/impossibledb/idb/router/routertest"
)

// withoutTimeLimits keeps a slow machine from changing which protocol and plan a query has.
func withoutTimeLimits(t *testing.T, c *FakeCluster) {
	slice := scan.TimeSlice
	t.Cleanup(func() { scan.TimeSlice = slice })
	scan.TimeSlice = time.Hour
	for _, node := range c.Nodes {
		node.Router.Opts.RoundTrip = func() time.Duration { return time.Minute }
	}
}

// fillOrders stores documents with numbers as IDs, as a MongoDB driver might.
func fillOrders(t *testing.T, c *FakeCluster, count int) map[string]doc.Raw {
	stored := map[string]doc.Raw{}
	for from := 0; from < count; from += 500 {
		req := &api.WriteRequest{Collection: "orders"}
		for i := from; i < from+500; i++ {
			id, _ := doc.IDOf(doc.AppendInt(nil, int64(i)))
			stored[id] = Value(t, fmt.Sprintf(`{"date":%d,"shop":%d,"state":%d,"items":[{"sku":%d},{"sku":%d},{"sku":%d}]}`, i*7919%count/3, i%2, i%5, i%20, i%20, i%21))
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	return stored
}

func examined(uses []api.IndexUse) (docs uint64) {
	for _, u := range uses {
		docs += u.Docs
	}
	return docs
}

// A page of a sort fetches only its own documents, and needs no snapshot.
func TestSmallFindSkipsEntries(t *testing.T) {
	c := NewFakeCluster(t, 3, 8)
	withoutTimeLimits(t, c)
	stored := fillOrders(t, c, 4000)
	for _, spec := range []api.IndexSpec{By("date"), By("shop", "-date", "state"), By("items.sku")} {
		c.CreateIndex(t, "orders", spec)
	}
	for i, tc := range []struct {
		filter, sort string
		skip         uint64
	}{
		{`{}`, `{"date":-1}`, 1000},
		{`{}`, `{"date":1}`, 1000},
		{`{}`, `{"date":1}`, 3990},
		{`{}`, `{"date":1}`, 4000},
		{`{"date":{"$gte":100}}`, `{"date":-1}`, 1001},
		{`{"shop":1}`, `{"date":1}`, 1000},
		{`{"shop":1}`, `{"shop":1,"date":-1}`, 1000},
		{`{"shop":0,"state":{"$gt":0}}`, `{"date":-1}`, 1000},
		{`{}`, `{"shop":-1,"date":1}`, 2500},
		{`{}`, `{"shop":1}`, 1500}, // more equal keys than a run has
	} {
		q := api.FindRequest{Collection: "orders", Filter: Value(t, tc.filter), Sort: Value(t, tc.sort), Skip: tc.skip, Limit: 20}
		want, _ := naive(t, &q, stored)
		for _, q.NoCursor = range []bool{true, false} {
			docs, page, err := c.Find(t.Context(), c.Ids[i%len(c.Ids)], &q)
			if err != nil {
				t.Fatal(err)
			}
			if got := IdsOf(docs); !slices.Equal(got, want) || page.Cost.Docs != uint64(len(want)) || (page.Time == 0) != q.NoCursor {
				t.Errorf("%s by %s, skip %d: %d documents (right: %v) with %d fetched at time %d, want %d", tc.filter, tc.sort, tc.skip, len(got), slices.Equal(got, want), page.Cost.Docs, page.Time, len(want))
			}
			if i < 2 && q.NoCursor && page.Cost.Keys > 2200 {
				t.Errorf("%s: %d rows read for 1,020 entries", tc.sort, page.Cost.Keys)
			}
		}
	}

	aggregate := func(stages string) (results doc.Raw, fetched uint64) {
		var page api.AggregatePage
		if err := c.Serve("n2", api.KindAggregate, &api.AggregateRequest{Collection: "orders", Pipeline: Value(t, stages), Explain: true}, &page); err != nil || page.Time != 0 {
			t.Fatalf("%s: at time %d, %v", stages, page.Time, err)
		}
		return page.Results, examined(page.Stages[0].Uses)
	}
	if results, fetched := aggregate(`[{"$sort":{"date":-1}},{"$skip":1000},{"$limit":20}]`); results.Len() != 20 || fetched != 20 {
		t.Errorf("a pipeline returned %d documents and fetched %d, want 20", results.Len(), fetched)
	}

	// A count from a multikey index fetches nothing, and counts a document with several matching elements once.
	for _, filter := range []string{`{"items.sku":7}`, `{"items.sku":{"$in":[7,8]}}`, `{"items.sku":{"$gte":18}}`} {
		q := api.FindRequest{Collection: "orders", Filter: Value(t, filter), Want: api.WantCount}
		_, want := naive(t, &q, stored)
		for _, q.NoCursor = range []bool{true, false} {
			if _, page, err := c.Find(t.Context(), "n3", &q); err != nil || page.Count != want || page.Cost.Docs != 0 || (page.Time == 0) != q.NoCursor {
				t.Errorf("%s: %+v, %v; want %d without fetching", filter, page, err, want)
			}
		}
		results, fetched := aggregate(`[{"$match":` + filter + `},{"$group":{"_id":1,"n":{"$sum":1}}}]`)
		if got := InOrder(results); got != fmt.Sprintf(`{"_id":1,"n":%d}`, want) || fetched != 0 {
			t.Errorf("countDocuments of %s: %s with %d fetched, want %d", filter, got, fetched, want)
		}
	}
}

// A page is validated as a whole: a write before it, between the positions and the documents, moves it.
func TestSmallFindValidatesSkipped(t *testing.T) { InVirtualTime(t, testSmallFindValidatesSkipped) }

func testSmallFindValidatesSkipped(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	withoutTimeLimits(t, c)
	for i := range 30 {
		c.Put("n1", "items", fmt.Sprint("d", i), M{"n": i})
	}
	c.CreateIndex(t, "items", By("n"))
	var reads atomic.Int64
	for _, core := range c.Groups {
		core.Looks = func(validating bool) {
			if int(reads.Add(1)) == len(c.Groups)+1 {
				c.Put("n1", "items", "first", M{"n": -1})
			}
		}
	}
	docs, page, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Sort: Value(t, `{"n":1}`), Skip: 10, Limit: 2, NoCursor: true})
	if err != nil || page.Time != 0 || !slices.Equal(IdsOf(docs), []string{"d9", "d10"}) {
		t.Errorf("%v, %+v, %v; want d9 and d10", IdsOf(docs), page, err)
	}
}

// A covered query shows an ID as it was written, and fetches the document only if the ID does not tell that.
func TestCoveredTypedIDs(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	for i, value := range []string{`{"$numberDouble":"1.0"}`, `{"$oid":"507f1f77bcf86cd799439011"}`} {
		whole, _ := doc.FromExtendedJSON(fmt.Appendf(nil, `{"_id":%s,"n":%d,"other":1}`, value, i), false)
		id, body, err := doc.SplitForeign(whole)
		if err != nil {
			t.Fatal(err)
		}
		c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: body})
	}
	c.CreateIndex(t, "items", By("n"))
	q := api.FindRequest{Collection: "items", Fields: Value(t, `{"n":1}`), Bare: true, Hint: noIndex, Explain: true}
	_, _, _, want := c.Read(t, &q)
	q.Hint = "n_1"
	if ids, _, uses, got := c.Read(t, &q); len(ids) != 2 || got != want || examined(uses) != 1 {
		t.Errorf("%s with %d documents fetched, want %s with 1", got, examined(uses), want)
	}
}

// A sort by _id and a range of IDs read only their part of the collection, whatever types the IDs have.
func TestSmallFindByIDOrder(t *testing.T) { InVirtualTime(t, testSmallFindByIDOrder) }

func testSmallFindByIDOrder(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	withoutTimeLimits(t, c)
	r := anything{rand.New(rand.NewPCG(5, 5))}
	value := func() string {
		n := r.IntN(300)
		return r.of(fmt.Sprint(n-150), fmt.Sprint(n, ".5"), fmt.Sprintf(`"k%d"`, n), fmt.Sprintf(`"k%d\u0000"`, n), fmt.Sprintf(`{"$oid":"%024x"}`, n<<7), fmt.Sprintf(`{"a":%d}`, n), "true")
	}
	extended := func(text string) doc.Raw {
		raw, err := doc.FromExtendedJSON([]byte(text), false)
		if err != nil {
			t.Fatal(text, err)
		}
		return raw
	}
	stored, req := map[string]doc.Raw{}, &api.WriteRequest{Collection: "items"}
	for i := range 400 {
		if id, _ := doc.IDOf(extended(value())); stored[id] == nil {
			stored[id] = Body(t, M{"n": i % 4})
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
		}
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	for n := range 200 {
		bound := func(ops ...string) string { return fmt.Sprintf(`%q:%s`, r.of(ops...), value()) }
		filter := r.of(`{}`, `{"n":1}`, `{"_id":{`+bound("$gt", "$gte")+`}}`, `{"_id":{`+bound("$lt", "$lte")+`}}`, `{"n":{"$ne":1},"_id":{`+bound("$gte")+`,`+bound("$lte")+`}}`,
			`{"$or":[{"n":2},{"_id":{`+bound("$gt")+`}}]}`)
		sort := r.of("", `{"_id":1}`, `{"_id":-1}`, `{"_id":-1,"n":1}`)
		q := api.FindRequest{Collection: "items", Filter: extended(filter), Sort: Value(t, sort), NoCursor: n%2 == 0,
			Skip: uint64(r.IntN(2) * r.IntN(100)), Limit: uint64(r.IntN(2) * r.IntN(30)), MaxDocs: uint32(r.IntN(2) * (20 + r.IntN(60)))}
		if scan.TimeSlice = time.Hour; n%7 == 0 {
			scan.TimeSlice = 0
		}
		want, _ := naive(t, &q, stored)
		if got, _, _ := c.All(t, &q); !slices.Equal(got, want) {
			t.Fatalf("query %d, %s by %s, skip %d, limit %d:\n%q, want\n%q", n, filter, sort, q.Skip, q.Limit, got, want)
		}
	}
	scan.TimeSlice = time.Hour
	for _, sort := range []string{"", `{"_id":1}`, `{"_id":-1}`} {
		q := api.FindRequest{Collection: "items", Filter: extended(`{"_id":{"$gt":20,"$lt":100}}`), Sort: Value(t, sort), Limit: 3, NoCursor: true}
		if docs, page, err := c.Find(t.Context(), "n1", &q); err != nil || len(docs) != 3 || page.Cost.Docs > 12 || page.Time != 0 {
			t.Errorf("by %s: %d documents, %+v, %v", sort, len(docs), page.Cost, err)
		}
	}

	// The last documents are validated against an insert after them.
	last, _ := doc.IDOf(extended(`{"$date":"2026-01-01T00:00:00Z"}`))
	var once sync.Once
	for _, core := range c.Groups {
		core.Looks = func(validating bool) {
			if validating {
				once.Do(func() { c.Put("n1", "items", last, M{"n": 1}) })
			}
		}
	}
	docs, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Sort: Value(t, `{"_id":-1}`), Limit: 1, NoCursor: true})
	if err != nil || page.Time != 0 || !slices.Equal(IdsOf(docs), []string{last}) {
		t.Errorf("the last document is %q, %v", IdsOf(docs), err)
	}
}

// A sort of several pages that no index serves stops early, if the caller can sort.
func TestSortIsLeftToCaller(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	withoutTimeLimits(t, c)
	FillItems(t, c, 600)
	c.Nodes["n1"].Router.Opts.FindDocs = 50
	c.CreateIndex(t, "items", By("n"))
	for sort, want := range map[string]api.Code{`{"city":1}`: api.CodeQueryTooLarge, `{"n":1}`: api.CodeOK, `{"_id":1}`: api.CodeOK} {
		q := api.FindRequest{Collection: "items", Sort: Value(t, sort), MaxBytes: 4000, RequireIndex: sort == `{"n":1}`}
		if _, _, err := c.Find(SortsItself(t.Context()), "n1", &q); CodeOf(err) != want {
			t.Errorf("%s: %v, want code %d", sort, err, want)
		}
		if _, page, err := c.Find(t.Context(), "n1", &q); err != nil || len(page.Cursor) == 0 {
			t.Errorf("%s for a caller that cannot sort: %v", sort, err)
		}
	}
}
