package exec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestSmallFind holds queries that may be answered in two looks against a loop over the
// documents.
func TestSmallFind(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	r := anything{rand.New(rand.NewPCG(7, 7))}
	stored := map[string]doc.Raw{}
	put := func(n int) {
		req := &api.WriteRequest{Collection: "items"}
		for range n {
			id := fmt.Sprintf("%c%03d", 'a'+r.IntN(3), r.IntN(300))
			if slices.ContainsFunc(req.Items, func(i api.WriteItem) bool { return i.ID == id }) {
				continue
			}
			stored[id] = Value(t, r.document())
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	put(500)
	for _, spec := range []api.IndexSpec{By("n"), By("city", "-n"), By("tags"), By("in.a")} {
		c.CreateIndex(t, "items", spec)
	}
	small := 0
	const queries = 200
	for n := range queries {
		if n%20 == 0 {
			put(10)
		}
		q := api.FindRequest{Collection: "items", Filter: Value(t, r.filter(0)), NoCursor: true}
		q.Sort = Value(t, r.of("", "", `{"n":1}`, `{"n":-1}`, `{"city":1,"n":-1}`))
		switch r.IntN(4) {
		case 0:
			q.Want, q.Sort = api.WantCount, nil
		case 1, 2:
			q.Skip, q.Limit = uint64(r.IntN(2)*r.IntN(150)), uint64(1+r.IntN(12))
		}
		if r.IntN(5) == 0 {
			q.Filter = Value(t, fmt.Sprintf(`{"_id":{"$in":["a%03d","b%03d","nobody"]}}`, r.IntN(300), r.IntN(300)))
		}
		want, wantCount := naive(t, &q, stored)
		docs, last, err := c.Find(t.Context(), c.Ids[n%len(c.Ids)], &q)
		if err != nil {
			t.Fatal(err)
		}
		if got := IdsOf(docs); !slices.Equal(got, want) || last.Count != wantCount {
			t.Fatalf("query %d, %s sorted by %s, limit %d, in two looks %v: %v and %d, want %v and %d", n,
				doc.Form2.AppendJSON(nil, q.Filter), doc.Form2.AppendJSON(nil, q.Sort), q.Limit, last.Time == 0, got, last.Count, want, wantCount)
		}
		if last.Time == 0 {
			small++
		}
	}
	t.Logf("%d of %d queries were answered in two looks", small, queries)
	if small < queries/2 {
		t.Error("too few: the test does not look at what it should")
	}
}

// TestSmallFindLooksAgain: what changes between the looks is looked at again, twice at most; what
// else changes is not.
func TestSmallFindLooksAgain(t *testing.T) { InVirtualTime(t, testSmallFindLooksAgain) }

func testSmallFindLooksAgain(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 100)
	c.CreateIndex(t, "items", By("city"))
	for _, tc := range []struct {
		filter       string
		id, document string // written between the looks
		times        int
		found        []string
		looks        int // of all groups together; 0: a consistent snapshot was taken
	}{
		{`{"city":"Bern"}`, "new", `{"city":"Bern"}`, 1, []string{"new"}, 2 * 3},
		{`{"city":"Bern"}`, "new", `{"city":"Bern","n":1}`, 1, []string{"new"}, 2 * 3},
		{`{"city":"Bern"}`, "new", `{"city":"Ulm"}`, 1, nil, 2 * 3},
		{`{"city":"Bern"}`, "other", `{"city":"Ulm"}`, 1, nil, 3},
		{`{"city":"Bern"}`, "other", `{"city":["Ulm","Ems"]}`, 1, nil, 2 * 3}, // the first array
		{`{"_id":"new"}`, "new", `{"city":"Ems"}`, 1, []string{"new"}, 2},
		{`{"_id":"nobody"}`, "other", `{"city":"Ems"}`, 1, nil, 1},
		{`{"_id":"new"}`, "new", `{"city":"Ems"}`, 5, []string{"new"}, 0},
	} {
		var seconds atomic.Int64 // the groups look concurrently
		for _, core := range c.Groups {
			core.Looks = func(second bool) {
				if !second || int(seconds.Add(1)) > tc.times {
					return
				}
				if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{{Op: api.OpPut, ID: tc.id, Body: Value(t, tc.document)}}}); err != nil {
					t.Error(err)
				}
			}
		}
		docs, last, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Filter: Value(t, tc.filter), NoCursor: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := IdsOf(docs); !slices.Equal(got, tc.found) {
			t.Errorf("%s while %s is written as %s: %v, want %v", tc.filter, tc.id, tc.document, got, tc.found)
		}
		if looks := int(seconds.Load()); (last.Time == 0) != (tc.looks > 0) || tc.looks > 0 && looks != tc.looks {
			t.Errorf("%s while %s is written as %s: %d looks, at time %d; want %d", tc.filter, tc.id, tc.document, looks, last.Time, tc.looks)
		}
	}
}

// TestSmallFindIsOfOneMoment: when one group has to be looked at again, what was seen in the other
// one may have changed since.
func TestSmallFindIsOfOneMoment(t *testing.T) { InVirtualTime(t, testSmallFindIsOfOneMoment) }

func testSmallFindIsOfOneMoment(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	ids := map[placement.GroupID]string{} // one document in each group
	put := func(id string, n int) {
		body := Value(t, fmt.Sprintf(`{"n":%d}`, n))
		if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{{Op: api.OpPut, ID: id, Body: body}}}); err != nil {
			t.Fatal(err)
		}
	}
	put("any", 0)
	v := c.Places.View()
	coll, _ := v.Collection("items")
	for n := 0; len(ids) < 2; n++ {
		id := fmt.Sprint("i", n)
		if g := v.Owner(router.PartitionOf(v, coll, id)); ids[g] == "" {
			ids[g] = id
			put(id, 0)
		}
	}
	a, b := ids[1], ids[2]
	var reads atomic.Int64
	var once sync.Once
	for _, core := range c.Groups {
		core.Looks = func(of2 bool) {
			if of2 {
				once.Do(func() { put(a, 1) })
				return
			}
			if reads.Add(1) == 3 { // the second try begins
				put(b, 1)
				put(a, 2)
			}
		}
	}
	docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, fmt.Sprintf(`{"_id":{"$in":[%q,%q]}}`, a, b)), NoCursor: true})
	if err != nil || last.Time != 0 || len(docs) != 2 {
		t.Fatalf("%d documents at %d, %v", len(docs), last.Time, err)
	}
	got := map[string]string{}
	for _, d := range docs {
		got[d.ID] = string(doc.Form2.AppendJSON(nil, d.Body))
	}
	if got[a] != `{"n":2}` || got[b] != `{"n":1}` {
		t.Errorf("%v: %s became 1, then %s 1, then %s 2", got, a, b, a)
	}
}

// TestSearchInTransaction: a transaction that has searched an index is committed although others
// have written into the collection, unless they have changed what it searched.
func TestSearchInTransaction(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 300)
	c.CreateIndex(t, "items", By("city"))
	coll, _ := c.Places.View().Collection("items")
	for n, tc := range []struct {
		id, document string // written by others before the commit
		code         api.Code
	}{
		{"other", `{"city":"Ulm"}`, api.CodeOK},
		{"other", `{"city":"Bern"}`, api.CodeTxnConflict},
		{"other", `{"city":"Bern","n":1}`, api.CodeTxnConflict},
		{"other", `{"city":"Ems"}`, api.CodeTxnConflict},
		{"other", `{"city":"Ems","n":1}`, api.CodeOK},
	} {
		docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Bern"}`), Narrow: true})
		if err != nil || !last.Narrow || last.Time == 0 || len(last.IDs) != len(docs) || len(last.Searches) != 3 {
			t.Fatalf("%d documents, %+v, %v", len(docs), last, err)
		}
		write := func(id, document string) api.WriteItem {
			return api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, document)}
		}
		if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{write(tc.id, tc.document)}}); err != nil {
			t.Fatal(err)
		}
		part := api.TxnCollection{Name: "items", Number: uint32(coll.ID), Searches: last.Searches, Writes: []api.WriteItem{write("mine", `{"city":"Kiel"}`)}}
		for _, id := range last.IDs {
			part.Ranges = append(part.Ranges, api.TxnRange{From: id, To: id, At: last.Time})
		}
		req := &api.CommitRequest{ID: api.RequestID{Time: uint64(c.Clock.Now()), Random: [16]byte{byte(n), 15: 7}}, Collections: []api.TxnCollection{part}}
		if err := c.Serve("n1", api.KindCommit, req, new(api.CommitReply)); CodeOf(err) != tc.code {
			t.Errorf("%s became %s since the search: %v, want %v", tc.id, tc.document, err, tc.code)
		}
	}
}

// TestSearchOfLongList: a transaction cannot depend on each of ten thousand searches, so it depends
// on the whole collection.
func TestSearchOfLongList(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 300)
	c.CreateIndex(t, "items", By("city"))
	list := []string{`"Rome"`}
	for i := range 3500 {
		list = append(list, strconv.Quote(fmt.Sprint("nowhere", i)))
	}
	docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, `{"city":{"$in":[`+strings.Join(list, ",")+`]}}`), Hint: "city_1", Narrow: true})
	if err != nil || len(docs) != 75 || last.Narrow || len(last.Searches) > 0 {
		t.Errorf("%d documents, narrow %v with %d searches, %v", len(docs), last.Narrow, len(last.Searches), err)
	}
}

// TestSmallFindLooksUpTheFirst: where an index tells the order and what matches, only the first documents
// are looked up, whole or as a projection shows them.
func TestSmallFindLooksUpTheFirst(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	stored := map[string]doc.Raw{}
	req := &api.WriteRequest{Collection: "items"}
	for i := range 200 {
		id := fmt.Sprint("d", i)
		stored[id] = Value(t, fmt.Sprintf(`{"n":%d,"text":"%d"}`, i*37%100, i))
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	c.CreateIndex(t, "items", By("n"))
	for i, sort := range []string{`{"n":1}`, `{"n":-1}`} {
		for _, fields := range []string{"", `{"text":1}`} {
			q := api.FindRequest{Collection: "items", Filter: Value(t, `{"n":{"$gte":20,"$lt":90}}`), Sort: Value(t, sort), Fields: Value(t, fields), Limit: 20, NoCursor: true}
			want, _ := naive(t, &q, stored)
			docs, last, err := c.Find(t.Context(), c.Ids[i], &q)
			if err != nil {
				t.Fatal(err)
			}
			if got := IdsOf(docs); !slices.Equal(got, want) || last.Time != 0 || last.Cost.Docs != 20 {
				t.Errorf("sorted by %s: %v with %d documents looked up, in two looks %v; want %v with 20", sort, got, last.Cost.Docs, last.Time == 0, want)
			}
			for _, d := range docs {
				if text, ok := doc.Field(d.Body, "text"); !ok || d.Version != 1 {
					t.Errorf("%s: version %d, text %v", d.ID, d.Version, text)
				}
			}
		}
	}
}

// TestSmallFindHasTraitsOfAll: groups that are looked at together have one plan. It finds an array that only
// one of them has, whose elements each match one of two bounds.
func TestSmallFindHasTraitsOfAll(t *testing.T) {
	for _, group := range []placement.GroupID{1, 2, 3} {
		c := NewFakeCluster(t, 3, 3)
		FillItems(t, c, 30)
		c.CreateIndex(t, "items", By("n"))
		v := c.Places.View()
		coll, _ := v.Collection("items")
		id := "array"
		for v.Owner(router.PartitionOf(v, coll, id)) != group {
			id += "s"
		}
		c.Put("n1", "items", id, M{"n": []any{-5, 1000}})
		docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, `{"n":{"$gt":500,"$lt":0}}`), NoCursor: true})
		if err != nil || last.Time != 0 || !slices.Equal(IdsOf(docs), []string{id}) {
			t.Errorf("an array in group %d: found %v at time %d, %v", group, IdsOf(docs), last.Time, err)
		}
	}
}

// TestSmallFindExplainsEachGroup: groups that are looked at together have their own figures.
func TestSmallFindExplainsEachGroup(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i := range 100 {
		c.Put("n1", "items", fmt.Sprint("d", i), M{"n": i})
	}
	c.CreateIndex(t, "items", By("n"))
	docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Sort: Value(t, `{"n":1}`), Limit: 30, NoCursor: true, Explain: true})
	if err != nil || len(docs) != 30 || last.Time != 0 || len(last.Uses) != 3 {
		t.Fatalf("%d documents, %+v, %v", len(docs), last, err)
	}
	looked := uint64(0)
	for _, u := range last.Uses {
		if looked += u.Docs; u.Index != "n_1" || u.Docs == 0 || len(u.Steps) == 0 {
			t.Errorf("group %d: %+v", u.Group, u)
		}
	}
	if looked < 30 || looked > last.Cost.Docs+3 {
		t.Errorf("the groups have looked at %d documents, the query at %d", looked, last.Cost.Docs)
	}
}

// TestSmallFindSortsAll: the first documents of a sort may be anywhere. Of more than one look has, those
// that it has not seen count too.
func TestSmallFindSortsAll(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "items", Options: api.CollectionOptions{Separator: "/"}}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	const docs = 3 * optimisticDocs / 2
	for _, place := range []string{"a", "b", "c", "d"} {
		for from := 0; from < docs; from += 500 {
			req := &api.WriteRequest{Collection: "items"}
			for n := from; n < from+500; n++ {
				req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("%s/%05d", place, n), Body: Body(t, M{"n": docs - n, "place": place})})
			}
			if _, err := c.Write("n1", req); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.CreateIndex(t, "items", By("place"))
	for _, place := range []string{"a", "b", "c", "d"} {
		want := fmt.Sprintf("%s/%05d %s/%05d", place, docs-1, place, docs-2)
		for _, ask := range []api.FindRequest{
			{Prefix: place + "/"},
			{Filter: Value(t, fmt.Sprintf(`{"place":%q}`, place)), Hint: "place_1"},
		} {
			ask.Collection, ask.Sort, ask.Limit = "items", Value(t, `{"n":1}`), 2
			for _, ask.Narrow = range []bool{false, true} {
				ask.NoCursor = !ask.Narrow
				for _, node := range c.Ids {
					found, _, err := c.Find(t.Context(), node, &ask)
					if err != nil {
						t.Fatal(err)
					}
					if len(found) != 2 || found[0].ID+" "+found[1].ID != want {
						t.Errorf("%s, prefix %q, in a transaction %v: %d documents from %s, want %s", node, ask.Prefix, ask.Narrow, len(found), found[0].ID, want)
					}
				}
			}
		}
	}
}
