package exec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/scan"
	. "github.com/impossibledb/idb/router/routertest"
)

// fillPeople stores 2,000 documents, of which one in a hundred is unusual in each field.
func fillPeople(t *testing.T, c *FakeCluster) {
	req := &api.WriteRequest{Collection: "people"}
	for n := range 2000 {
		rest := `"state":"done","zip":1,"seen":true,"note":null`
		if n%100 == 0 {
			rest = fmt.Sprintf(`"state":"open","zip":"1","note":"x","phone":%s`, []string{"null", `"+1"`}[n/100%2])
		}
		text := fmt.Sprintf(`{"n":%d,"org":%d,"name":"%c%04d","scores":[%d,%d],"l":[{"x":%d}],%s}`, n, n%7, "aA"[n%2], n, n, n+5000, n, rest)
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("p%04d", n), Body: Value(t, text)})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
}

// TestOperatorsByIndex counts the index entries and documents that a query reads.
func TestOperatorsByIndex(t *testing.T) { InVirtualTime(t, testOperatorsByIndex) }

func testOperatorsByIndex(t *testing.T) {
	defer func(d time.Duration) { scan.TimeSlice = d }(scan.TimeSlice)
	scan.TimeSlice = time.Hour
	c := NewFakeCluster(t, 3, 2)
	fillPeople(t, c)
	for _, spec := range []api.IndexSpec{By("n"), By("org", "n"), By("state"), By("zip"), By("seen"), By("note"), By("scores"), By("l.x"),
		{Fields: By("phone").Fields, Sparse: true}, {Fields: By("name").Fields, Collation: anyCase}} {
		c.CreateIndex(t, "people", spec)
	}
	list := func(n int, text func(int) any) string {
		return joined(n, func(i int) string { return fmt.Sprint(text(i)) })
	}
	for _, tc := range []struct {
		filter               string
		q                    api.FindRequest
		how                  string
		found, entries, docs uint64 // entries and docs at most
	}{
		{filter: `{"state":{"$ne":"done"}}`, how: "state in a range (2 ranges)", found: 20, entries: 20, docs: 20},
		{filter: `{"state":{"$ne":"done"}}`, q: api.FindRequest{Want: api.WantCount}, how: "state in a range", found: 20, entries: 20},
		{filter: `{"state":{"$nin":["done","lost"]}}`, how: "state in a range (3 ranges)", found: 20, entries: 20, docs: 20},
		{filter: `{"state":{"$ne":"open"}}`, how: "collection scan", found: 1980, docs: 2000},
		{filter: `{"note":{"$ne":null}}`, how: "note in a range", found: 20, entries: 20, docs: 20},
		{filter: `{"phone":{"$ne":null}}`, how: "phone in a range", found: 10, entries: 10, docs: 10},
		{filter: `{"phone":{"$ne":"+1"}}`, how: "collection scan", found: 1990, docs: 2000},
		{filter: `{"n":{"$not":{"$gte":20}}}`, how: "n in a range", found: 20, entries: 20, docs: 20},
		{filter: `{"n":{"$lt":20,"$nin":[` + list(50, func(i int) any { return float64(i)/4 + 0.125 }) + `]}}`, how: "n in a range (1 range)", found: 20, entries: 20, docs: 20},
		{filter: `{"phone":{"$exists":true}}`, how: "full index scan", found: 20, entries: 20, docs: 20},
		{filter: `{"seen":{"$exists":false}}`, how: "seen in a range", found: 20, entries: 20, docs: 20},
		{filter: `{"phone":{"$exists":false}}`, how: "collection scan", found: 1980, docs: 2000},
		{filter: `{"zip":{"$type":"string"}}`, how: "zip in a range", found: 20, entries: 20, docs: 20},
		{filter: `{"zip":{"$type":"number"}}`, how: "collection scan", found: 1980, docs: 2000},
		{filter: `{"scores":{"$elemMatch":{"$gte":1000,"$lt":1020}}}`, how: "scores in a range", found: 20, entries: 20, docs: 20},
		{filter: `{"l":{"$elemMatch":{"$or":[{"x":7},{"x":{"$lt":3}}]}}}`, how: " or ", found: 4, entries: 4, docs: 4},
		{filter: `{}`, q: api.FindRequest{Sort: Value(t, `{"name":-1}`), Limit: 10, Collation: anyCase}, how: "in sort order", found: 10, entries: 24, docs: 24},
		{filter: `{}`, q: api.FindRequest{Sort: Value(t, `{"name":-1}`), Limit: 10}, how: "collection scan", found: 10, docs: 2000},
		{filter: `{"n":{"$in":[` + list(100, func(i int) any { return 3 * i }) + `]}}`, how: "100 ranges in one pass", found: 100, entries: 300, docs: 100},
		{filter: `{"n":{"$in":[1999,` + list(99, func(i int) any { return i }) + `]}}`, how: "100 ranges in one pass", found: 100, entries: 170, docs: 100},
		{filter: `{"n":{"$in":[` + list(12_000, func(i int) any { return 1980 + i }) + `]}}`, q: api.FindRequest{RequireIndex: true}, how: "12000 ranges in one pass", found: 20, entries: 20, docs: 20},
		{filter: `{"n":{"$in":[` + list(12_000, func(i int) any { return i }) + `]}}`, how: "collection scan", found: 2000, docs: 2000},
		{filter: `{"$or":[` + list(1100, func(i int) any { return fmt.Sprintf(`{"org":%d,"n":%d}`, i%7, 1960+i) }) + `]}`, how: "1100 ranges in one pass", found: 40, entries: 40, docs: 40},
		{filter: `{"$or":[` + list(300, func(i int) any { return fmt.Sprintf(`{"n":{"$gte":%d,"$lt":%d}}`, 6*i, 6*i+1) }) + `]}`, how: "300 ranges in one pass", found: 300, entries: 1800, docs: 300},
		{filter: `{"$or":[{"_id":"p0001","n":1},{"_id":"p0002","n":1}]}`, how: "by ID", found: 1, docs: 2},
	} {
		q := tc.q
		q.Collection, q.Filter = "people", Value(t, tc.filter)
		plain := q
		plain.Hint, plain.RequireIndex, q.Explain = noIndex, false, true
		want, _, err := c.Find(t.Context(), "n1", &plain)
		got, page, err2 := c.Find(t.Context(), "n1", &q)
		if err != nil || err2 != nil {
			t.Fatal(err, err2)
		}
		ids, count, uses := IdsOf(got), page.Count, page.Uses
		var entries, docs uint64
		for _, u := range uses {
			docs += u.Docs
			for _, s := range u.Steps {
				if s.Index != "" {
					entries += s.Rows
				}
			}
		}
		if !slices.Equal(ids, IdsOf(want)) || count+uint64(len(ids)) != tc.found || entries > tc.entries || docs > tc.docs || !strings.Contains(uses[0].How, tc.how) {
			t.Errorf("%.80s: %d found in %d entries and %d documents, by %.80s; want %d in %d and %d, by %s",
				tc.filter, count+uint64(len(ids)), entries, docs, uses[0].How, tc.found, tc.entries, tc.docs, tc.how)
		}
	}
}

// TestOperatorsInTransaction: a commit conflicts with a document that enters the searched ranges, and
// with no other.
func TestOperatorsInTransaction(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 10)
	c.CreateIndex(t, "items", api.IndexSpec{Name: "v", Fields: By("v").Fields, Sparse: true})
	c.CreateIndex(t, "items", api.IndexSpec{Name: "w", Fields: By("w").Fields})
	c.CreateIndex(t, "items", api.IndexSpec{Name: "l.x", Fields: By("l.x").Fields})
	coll, _ := c.Places.View().Collection("items")
	for n, tc := range []struct{ index, filter, outside, inside string }{
		{"v", `{"v":{"$exists":true}}`, `{}`, `{"v":null}`},
		{"w", `{"w":{"$exists":false}}`, `{"w":1}`, `{}`},
		{"w", `{"w":{"$nin":[null,1]}}`, `{"w":1}`, `{"w":2}`},
		{"w", `{"w":{"$type":"string"}}`, `{"w":1}`, `{"w":"a"}`},
		{"w", `{"w":{"$in":[` + joined(100, func(i int) string { return fmt.Sprint(100 + 2*i) }) + `]}}`, `{"w":101}`, `{"w":102}`},
		{"w", `{"w":{"$ne":null}}`, `{"w":null}`, `{"w":[]}`},
		{"w", `{"w":{"$elemMatch":{"$gt":10,"$lt":20}}}`, `{"w":[5,25]}`, `{"w":[5,15]}`},
		{"l.x", `{"l.x":{"$ne":null}}`, `{"l":{}}`, `{"l":[1]}`}, // the first array, with the key of null
	} {
		for i, other := range []string{tc.outside, tc.inside} {
			_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, tc.filter), Hint: tc.index, Narrow: true})
			if err != nil || !page.Narrow {
				t.Fatalf("%.80s depends on the whole collection: %+v, %v", tc.filter, page, err)
			}
			put := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("other", n, i), Body: Value(t, other)}
			if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{put}}); err != nil {
				t.Fatal(err)
			}
			mine := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("mine", n, i), Body: Value(t, tc.outside)}
			part := api.TxnCollection{Name: "items", Number: uint32(coll.ID), Searches: page.Searches, Writes: []api.WriteItem{mine}}
			err = c.Serve("n1", api.KindCommit, &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{part}}, new(api.CommitReply))
			if want := []api.Code{api.CodeOK, api.CodeTxnConflict}[i]; CodeOf(err) != want {
				t.Errorf("%.80s, then %s is inserted: %v, want code %d", tc.filter, other, err, want)
			}
		}
	}
}
