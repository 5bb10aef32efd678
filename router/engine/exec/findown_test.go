package exec

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	. "github.com/impossibledb/idb/router/routertest"
)

// What a transaction has written stands in for what is stored, whatever the filter, the
// order and the sizes of answers.
func TestFindOwn(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	stored := FillItems(t, c, 300)
	random := rand.New(rand.NewPCG(11, 12))
	for round := range 60 {
		for _, n := range c.Nodes {
			n.Router.Opts.FindDocs = 5 + random.IntN(100)
		}
		seen := map[string]Item{}
		for _, i := range stored {
			seen[i.ID] = i
		}
		var own []api.Document
		for _, i := range append(slices.Clone(stored), Item{ID: "a00"}, Item{ID: "b9999"}, Item{ID: "zz"}) {
			if random.IntN(4) > 0 {
				continue
			}
			mine := api.Document{ID: i.ID, Version: 9}
			if delete(seen, i.ID); random.IntN(3) > 0 {
				seen[i.ID] = Item{ID: i.ID, N: random.IntN(26), City: "Bonn"}
				mine.Body = Value(t, fmt.Sprintf(`{"n":%d,"city":"Bonn"}`, seen[i.ID].N))
			}
			own = append(own, mine)
		}
		random.Shuffle(len(own), func(i, j int) { own[i], own[j] = own[j], own[i] })
		least, limit, sorted, named := random.IntN(26), random.IntN(2)*random.IntN(90), random.IntN(2) == 0, random.IntN(3) == 0
		filter := fmt.Sprintf(`{"n":{"$gte":%d}}`, least)
		if named {
			filter = fmt.Sprintf(`{"n":{"$gte":%d},"_id":{"$in":["a0000","b0001","zz","c0002","nobody"]}}`, least)
		}
		var want []Item
		for _, i := range seen {
			if i.N >= least && (!named || slices.Contains([]string{"a0000", "b0001", "zz", "c0002"}, i.ID)) {
				want = append(want, i)
			}
		}
		slices.SortFunc(want, func(a, b Item) int {
			if sorted && a.N != b.N {
				return b.N - a.N
			}
			return strings.Compare(a.ID, b.ID)
		})
		what := fmt.Sprintf("round %d: %s, sorted %v, limit %d, %d own documents", round, filter, sorted, limit, len(own))
		_, page, err := c.Find(t.Context(), c.Ids[random.IntN(3)], &api.FindRequest{Collection: "items", Filter: Value(t, filter), Own: own, Want: api.WantCount})
		if err != nil || page.Count != uint64(len(want)) || page.Named != named || len(page.IDs) != map[bool]int{true: 5}[named] {
			t.Fatalf("%s: count %d of %v, %v; want %d", what, page.Count, page.IDs, err, len(want))
		}
		if limit > 0 {
			want = want[:min(limit, len(want))]
		}
		req := api.FindRequest{Collection: "items", Filter: Value(t, filter), Own: own, Limit: uint64(limit), MaxDocs: uint32(random.IntN(2) * (1 + random.IntN(50)))}
		if sorted {
			req.Sort = Value(t, `{"n":-1}`)
		}
		var got []string
		for len(got) < cmp.Or(limit, 1000) {
			docs, last, err := c.Find(t.Context(), c.Ids[random.IntN(3)], &req)
			if err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			got = append(got, IdsOf(docs)...)
			if req.Cursor = last.Cursor; len(last.Cursor) == 0 {
				break
			}
			req.Limit = uint64(max(0, limit-len(got)))
		}
		if !slices.EqualFunc(got, want, func(id string, i Item) bool { return id == i.ID }) {
			t.Fatalf("%s:\n%v, want\n%v", what, got, want)
		}
	}
}

// A find answers with documents as an update makes them, and changes nothing.
func TestFindChanged(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	FillItems(t, c, 60)
	find := func(filter, update string, upsert bool) ([]api.Document, *api.FindPage, error) {
		return c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Filter: Value(t, filter), Want: api.WantChanged, Update: Value(t, update), Upsert: upsert})
	}
	docs, _, err := find(`{"city":"Oslo"}`, `{"$set":{"n":10},"$unset":{"pad":1}}`, true)
	if err != nil || len(docs) != 15 {
		t.Fatalf("%d documents, %v; want 15", len(docs), err)
	}
	if n, _ := doc.Get(docs[0].Body, "n"); !n.Equal(doc.AppendInt(nil, 10)) || docs[0].Version != 1 {
		t.Errorf("changed: %+v", docs[0])
	}
	if docs, _, err = find(`{"city":"Oslo"}`, `{"$set":{"city":"Oslo"}}`, false); err != nil || len(docs) != 15 || docs[0].Body != nil {
		t.Errorf("an update that changes nothing: %+v, %v", docs[0], err)
	}
	docs, page, err := find(`{"_id":"new","city":"Bern"}`, `{"$set":{"n":1}}`, true)
	if err != nil || !page.Inserts || len(docs) != 1 || docs[0].ID != "new" || string(doc.Form2.AppendJSON(nil, docs[0].Body)) != `{"city":"Bern","n":1}` {
		t.Errorf("upsert: %+v, %+v, %v", docs, page, err)
	}
	if docs, page, err = find(`{"city":"Bern"}`, `{"$set":{"n":1}}`, false); err != nil || page.Inserts || len(docs) != 0 {
		t.Errorf("without upsert: %+v, %+v, %v", docs, page, err)
	}
	if _, _, err = find(`{}`, `{"$inc":{"city":1}}`, false); CodeOf(err) != api.CodeQueryFailed || !strings.Contains(err.Error(), ": the update: ") {
		t.Errorf("an update that fits no document: %v", err)
	}
	if _, _, err = find(`{}`, `{"$incr":{"n":1}}`, false); CodeOf(err) != api.CodeBadQuery || !strings.Contains(err.Error(), "$incr") {
		t.Errorf("an update that does not parse: %v", err)
	}
	if _, _, err = find(`{}`, ``, false); CodeOf(err) != api.CodeBadRequest {
		t.Errorf("no update: %v", err)
	}
}
