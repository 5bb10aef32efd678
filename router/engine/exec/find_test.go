package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

// A find answers what a loop over all documents answers, whatever the filter, the
// order, skip and limit, the sizes of answers, the node that is asked, how much the
// groups look at for one request, and what is written meanwhile.
func TestFind(t *testing.T) {
	c := NewFakeCluster(t, 3, 5)
	items := FillItems(t, c, 600)
	random := rand.New(rand.NewPCG(5, 6))
	for round := range 80 {
		for _, n := range c.Nodes {
			n.Router.Opts.FindDocs = 5 + random.IntN(200)
		}
		least := random.IntN(26)
		order := random.IntN(3)
		skip, limit := random.IntN(2)*random.IntN(300), random.IntN(2)*(1+random.IntN(200))
		req := api.FindRequest{
			Collection: "items", Filter: Value(t, fmt.Sprintf(`{"n":{"$gte":%d}}`, least)), Skip: uint64(skip), Limit: uint64(limit),
			MaxDocs: uint32(random.IntN(2) * (1 + random.IntN(90))), MaxBytes: uint32(random.IntN(2) * (1 + random.IntN(5000))),
		}
		named := func(Item) bool { return true }
		if round%3 == 0 { // the groups look documents up
			some := []string{`"nobody"`}
			for _, i := range items {
				if random.IntN(3) == 0 {
					some = append(some, strconv.Quote(i.ID))
				}
			}
			req.Filter = Value(t, fmt.Sprintf(`{"n":{"$gte":%d},"_id":{"$in":[%s]}}`, least, strings.Join(some, ",")))
			named = func(i Item) bool { return slices.Contains(some, strconv.Quote(i.ID)) }
		}
		var want []Item
		for _, i := range items {
			if i.N >= least && named(i) {
				want = append(want, i)
			}
		}
		slices.SortFunc(want, func(a, b Item) int {
			return cmp.Or([]int{0, cmp.Compare(a.N, b.N), cmp.Or(strings.Compare(a.City, b.City), cmp.Compare(b.N, a.N))}[order], strings.Compare(a.ID, b.ID))
		})
		req.Sort = Value(t, []string{"", `{"n":1}`, `{"city":1,"n":-1}`}[order])
		what := fmt.Sprintf("round %d: n >= %d, order %d, skip %d, limit %d, %d documents and %d bytes an answer", round, least, order, skip, limit, req.MaxDocs, req.MaxBytes)
		want = want[min(skip, len(want)):]
		if limit > 0 {
			want = want[:min(limit, len(want))]
		}
		var got []string
		for answers := 0; ; answers++ {
			docs, last, err := c.Find(t.Context(), c.Ids[random.IntN(3)], &req)
			if err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			got = append(got, IdsOf(docs)...)
			if len(last.Cursor) == 0 || limit > 0 && len(got) >= limit {
				break
			}
			if answers > 700 {
				t.Fatalf("%s: it does not end", what)
			}
			req.Cursor = last.Cursor
			if limit > 0 {
				req.Limit = uint64(limit - len(got))
			}
			if answers == 0 { // is not in the snapshot
				if r := c.Put("n2", "items", "zz", M{"n": 100, "city": "Aachen"}); r.Error != nil {
					t.Fatal(r.Error)
				}
			}
		}
		if r := c.One("n1", "items", api.WriteItem{Op: api.OpDelete, ID: "zz"}); r.Error != nil && r.Error.Code != api.CodeNotFound {
			t.Fatal(r.Error)
		}
		ids := make([]string, len(want))
		for i := range want {
			ids[i] = want[i].ID
		}
		if !slices.Equal(got, ids) {
			t.Fatalf("%s: %d documents, want %d:\n%v\n%v", what, len(got), len(ids), got, ids)
		}
	}
}

// Documents whose IDs a filter names are looked up where they are: nobody else's
// documents are read, and no other group is asked.
func TestFindByID(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	items := FillItems(t, c, 2*scan.MaxKeys*4+100)
	all := make([]string, len(items))
	for i := range items {
		all[i] = strconv.Quote(items[i].ID)
	}
	for _, tc := range []struct {
		name, filter, prefix string
		found                int
		groups               uint32
	}{
		{"one", `{"_id":"a0000"}`, "", 1, 1},
		{"one that does not match", `{"_id":"a0000","n":1000}`, "", 0, 1},
		{"none there", `{"_id":"nobody"}`, "", 0, 1},
		{"no ID", `{"_id":[1]}`, "", 0, 1},
		{"an empty list", `{"_id":{"$in":[]}}`, "", 0, 1},
		{"another prefix", `{"_id":"a0000"}`, "b", 0, 1},
		{"all", `{"_id":{"$in":[` + strings.Join(all, ",") + `]}}`, "", len(items), 4},
	} {
		for _, want := range []api.Want{api.WantDocuments, api.WantCount} {
			req := api.FindRequest{Collection: "items", Filter: Value(t, tc.filter), Prefix: tc.prefix, Want: want}
			docs, last, err := c.Find(t.Context(), "n2", &req)
			if err != nil {
				t.Fatalf("%s: %v", tc.name, err)
			}
			found := len(docs)
			if want == api.WantCount {
				found = int(last.Count)
			}
			if found != tc.found || last.Cost.Groups != tc.groups || last.Cost.Keys > uint64(max(tc.found, 1)) {
				t.Errorf("%s: %d documents from %d groups by reading %d, want %d from %d", tc.name, found, last.Cost.Groups, last.Cost.Keys, tc.found, tc.groups)
			}
		}
	}
}

func TestFindShapes(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	items := FillItems(t, c, 200)
	for _, n := range c.Nodes {
		n.Router.Opts.FindDocs = 9
	}
	filter := Value(t, `{"n":{"$lt":10}}`)
	match, cities := 0, map[string]bool{}
	for _, i := range items {
		if i.N < 10 {
			match++
			cities[i.City] = true
		}
	}
	_, page, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Filter: filter, Want: api.WantCount})
	if err != nil || page.Count != uint64(match) || page.Cost.Docs != 200 || page.Cost.Groups != 4 {
		t.Errorf("count: %+v, %v; want %d, of 200 that were looked at", page, err, match)
	}
	_, page, err = c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Filter: filter, Want: api.WantGroups, Group: Value(t, `{"_id":null,"n":{"$count":{}},"sum":{"$sum":"$n"},"most":{"$max":"$n"}}`)})
	count, sum, most := 0, 0, 0
	for _, x := range items {
		if x.N < 10 {
			count, sum, most = count+1, sum+x.N, max(most, x.N)
		}
	}
	if want := fmt.Sprintf(`[{"_id":null,"n":%d,"sum":%d,"most":%d}]`, count, sum, most); err != nil || string(doc.Form2.AppendJSON(nil, page.Values)) != want {
		t.Errorf("groups: %v, %v, want %s", doc.Raw(page.Values), err, want)
	}
	parts, answers := 0, 0
	ask := api.FindRequest{Collection: "items", Want: api.WantParts, MaxBytes: 500, Group: Value(t, `{"_id":"$_id","n":{"$sum":"$n"}}`)}
	by, err := query.ParseGrouping(ask.Group, query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	merged := by.Begin()
	for more := true; more; answers++ {
		if _, page, err = c.Find(t.Context(), "n2", &ask); err != nil {
			t.Fatal(err)
		}
		for it := doc.Raw(page.Values).Iter(); it.Next(); parts++ {
			if err := merged.Merge(it.Value()); err != nil {
				t.Fatal(err)
			}
		}
		ask.Cursor, more = page.Cursor, len(page.Cursor) > 0
	}
	if parts != 200 || merged.Len() != 200 || answers < 3 {
		t.Errorf("%d parts of %d groups in %d answers, want 200 parts of as many groups in some", parts, merged.Len(), answers)
	}
	_, page, err = c.Find(t.Context(), "n3", &api.FindRequest{Collection: "items", Filter: filter, Want: api.WantDistinct, Field: "city"})
	if err != nil || string(doc.Form2.AppendJSON(nil, page.Values)) != `["Kiel","Lima","Oslo","Rome"]` || len(cities) != 4 {
		t.Errorf("distinct: %s, %v", doc.Form2.AppendJSON(nil, page.Values), err)
	}
	docs, page, err := c.Find(t.Context(), "n1", &api.FindRequest{
		Collection: "items", Filter: Value(t, `{"n":7}`), Fields: Value(t, `{"city":1,"double":{"$multiply":["$n",2]}}`), Limit: 1,
	})
	if err != nil || len(docs) != 1 || !page.Shown || string(doc.Form2.AppendJSON(nil, docs[0].Body)) != `{"_id":"`+docs[0].ID+`","city":"Rome","double":14}` {
		t.Errorf("projection: %+v %v", docs, err)
	}
	_, _, err = c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, `{"$expr":{"$eq":[{"$divide":[1,{"$subtract":["$n",7]}]},1]}}`)})
	if CodeOf(err) != api.CodeQueryFailed || !strings.Contains(err.Error(), "items/") || !strings.Contains(err.Error(), "$divide") || mongoOf(err) != 2 {
		t.Errorf("a filter that divides by zero: %v", err)
	}
}

// A find at a time that has passed reads what there was then.
func TestFindPast(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 60)
	count := func(filter string, at uint64) uint64 {
		t.Helper()
		_, page, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", Filter: Value(t, filter), Want: api.WantCount, AtTime: at})
		if err != nil {
			t.Fatal(err)
		}
		return page.Count
	}
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"a0000", "b0001", "new"} {
		if r := c.Put("n1", "items", id, M{"n": 1000}); r.Error != nil {
			t.Fatal(r.Error)
		}
	}
	if now, then := count(`{"n":1000}`, 0), count(`{"n":1000}`, page.Time); now != 3 || then != 0 {
		t.Errorf("%d now and %d then, want 3 and 0", now, then)
	}
	if now, then := count(`{}`, 0), count(`{}`, page.Time); now != 61 || then != 60 {
		t.Errorf("%d documents now and %d then, want 61 and 60", now, then)
	}
}

// A find whose client has gone ends, and asks no group for anything more.
func TestFindCancelled(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 300)
	c.Nodes["n1"].Router.Opts.FindDocs = 2
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var asked atomic.Int32
	c.Mu.Lock()
	c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind == api.KindGroupFind && asked.Add(1) == 4 {
			cancel()
		}
		return nil
	}
	c.Mu.Unlock()
	_, _, err := c.Find(ctx, "n1", &api.FindRequest{Collection: "items", Want: api.WantCount})
	if CodeOf(err) != api.CodeTimeout || asked.Load() > 6 {
		t.Errorf("%v after %d requests to other nodes; each group has 50 parts", err, asked.Load())
	}
}

func TestFindRefused(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 50)
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", MaxDocs: 5})
	if err != nil || len(page.Cursor) == 0 {
		t.Fatalf("%+v, %v", page, err)
	}
	_, scan, err := c.Scan("n1", &api.ScanRequest{Collection: "items", Limit: 5})
	if err != nil {
		t.Fatal(err)
	}
	damaged := slices.Clone(page.Cursor)
	damaged[20]++
	for _, tc := range []struct {
		name string
		req  api.FindRequest
		code api.Code
		says string
	}{
		{"an operator that there is not", api.FindRequest{Filter: Value(t, `{"$and":[{"n":{"$gtt":5}}]}`)}, api.CodeBadQuery, `items: the filter: $and[0].n.$gtt`},
		{"a direction", api.FindRequest{Sort: Value(t, `{"n":"up"}`)}, api.CodeBadQuery, "items: the sort: n: "},
		{"a projection that mixes", api.FindRequest{Fields: Value(t, `{"a":1,"b":0}`)}, api.CodeBadQuery, "items: the projection: b: "},
		{"bytes", api.FindRequest{Filter: []byte{0x81, 0xa1}}, api.CodeBadQuery, "items: the filter is no document"},
		{"a filter that is a string", api.FindRequest{Filter: Value(t, `"n"`)}, api.CodeBadQuery, "items: the filter: "},
		{"a collation", api.FindRequest{Collation: Value(t, `{"locale":5}`)}, api.CodeBadQuery, "items: the filter: "},
		{"distinct without a field", api.FindRequest{Want: api.WantDistinct}, api.CodeBadRequest, "of a field"},
		{"count with a skip", api.FindRequest{Want: api.WantCount, Skip: 3}, api.CodeBadRequest, "skip"},
		{"distinct with a limit", api.FindRequest{Want: api.WantDistinct, Field: "n", Limit: 3}, api.CodeBadRequest, "limit"},
		{"distinct without a field, of one document", api.FindRequest{Want: api.WantDistinct, NoCursor: true, Filter: Value(t, `{"_id":"a0000"}`)}, api.CodeBadRequest, "of a field"},
		{"count with a sort, of one document", api.FindRequest{Want: api.WantCount, NoCursor: true, Sort: Value(t, `{"n":1}`), Filter: Value(t, `{"_id":"a0000"}`)}, api.CodeBadRequest, "sort"},
		{"a want to come", api.FindRequest{Want: 9}, api.CodeUnsupported, "upgrade"},
		{"another query's cursor", api.FindRequest{Filter: Value(t, `{"n":1}`), Cursor: page.Cursor}, api.CodeBadCursor, "another query"},
		{"a damaged cursor", api.FindRequest{Cursor: damaged}, api.CodeBadCursor, "damaged"},
		{"a cut cursor", api.FindRequest{Cursor: page.Cursor[:9]}, api.CodeBadCursor, "not of a find"},
		{"a scan's cursor", api.FindRequest{Cursor: scan.Cursor}, api.CodeBadCursor, "not of a find"},
		{"no such collection", api.FindRequest{Collection: "itemz"}, api.CodeCollectionNotFound, "items"},
		{"the future", api.FindRequest{AtTime: uint64(c.Clock.Now().Add(time.Hour))}, api.CodeFutureTime, "future"},
	} {
		if tc.req.Collection == "" {
			tc.req.Collection = "items"
		}
		_, _, err := c.Find(t.Context(), "n1", &tc.req)
		if CodeOf(err) != tc.code || !strings.Contains(fmt.Sprint(err), tc.says) {
			t.Errorf("%s: %v, want code %d and %q", tc.name, err, tc.code, tc.says)
		}
	}
	if _, _, err := c.Scan("n1", &api.ScanRequest{Collection: "items", Cursor: page.Cursor}); CodeOf(err) != api.CodeBadCursor {
		t.Errorf("a scan from a find's cursor: %v", err)
	}
}

// A group without a leader: a find waits for one until its deadline, and then names
// the group.
func TestFindWithoutLeader(t *testing.T) { InVirtualTime(t, testFindWithoutLeader) }

func testFindWithoutLeader(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 90)
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Sort: Value(t, `{"n":-1}`), MaxDocs: 10})
	if err != nil {
		t.Fatal(err)
	}
	core := c.Groups[2]
	leader := core.Leading()
	core.SetLeader("")
	for name, cursor := range map[string][]byte{"begun": nil, "gone on with": page.Cursor} {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		_, _, err := c.Find(ctx, "n1", &api.FindRequest{Collection: "items", Sort: Value(t, `{"n":-1}`), Cursor: cursor})
		cancel()
		if err == nil || !CodeOf(err).Retryable() || !strings.Contains(err.Error(), "g2") {
			t.Errorf("a query %s without a leader of g2: %v", name, err)
		}
	}
	done := make(chan error, 1)
	go func() {
		docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Sort: Value(t, `{"n":-1}`), Cursor: page.Cursor})
		if err == nil && len(docs) != 80 {
			err = fmt.Errorf("%d documents, want 80", len(docs))
		}
		done <- err
	}()
	core.SetLeader(leader)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestFindTooLarge(t *testing.T) {
	sorted, err := query.ParseSort(Value(t, `{"a":1}`), query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	// A million documents of 1 KiB, of which one answer has some.
	all := &scan.Accumulator{Count: 1 << 20, Matches: make([]scan.Match, 1000), Size: 1000 << 10}
	for limit, refused := range map[uint64]bool{0: true, 1 << 19: true, 1 << 17: false} {
		f := &findExecution{want: &api.FindRequest{Collection: "items", Limit: limit}, query: scan.Query{Sort: sorted}}
		if e := f.checkSortSize(all); (e != nil) != refused || refused && CodeOf(e) != api.CodeQueryTooLarge {
			t.Errorf("a sort of a GiB with limit %d: %v", limit, e)
		}
	}
	every, err := query.ParseFilter(nil, query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	d := api.Document{ID: "long", Body: Body(t, M{"a": strings.Repeat("x", 1<<20)})}
	if _, err := scan.RunOn(t.Context(), &scan.Request{Query: scan.Query{Filter: every, Sort: sorted}}, []api.Document{d}); CodeOf(err) != api.CodeQueryTooLarge {
		t.Errorf("sorted by 1 MiB: %v", err)
	}
}

// needing is a network to nodes that need some time for a count.
type needing struct {
	router.Peers
	time.Duration
}

func (n needing) Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if end, _ := ctx.Deadline(); (kind == api.KindGroupFind || kind == api.KindGroupCount) && time.Until(end) < n.Duration {
		<-ctx.Done()
		return nil, &api.ConnError{Sent: true, Err: ctx.Err()}
	}
	return n.Peers.Call(ctx, node, kind, body)
}

// A count may take another node longer than one attempt has.
func TestCountTakesLong(t *testing.T) { InVirtualTime(t, testCountTakesLong) }

func testCountTakesLong(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 300)
	n := c.Nodes["n1"]
	o := n.Router.Opts
	o.Peers, o.AttemptTimeout = needing{o.Peers, 150 * time.Millisecond}, 100*time.Millisecond
	n.Router = NewFakeNode(o)
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Want: api.WantCount, Filter: Value(t, `{"city":"Rome"}`)})
	if err != nil || page.Count != 75 {
		t.Errorf("%v, %v", page, err)
	}
	var counted api.CountReply
	if err := c.Serve("n1", api.KindCount, &api.CountRequest{Collection: "items", Prefix: "a"}, &counted); err != nil || counted.Count != 100 {
		t.Errorf("%d with a prefix, %v", counted.Count, err)
	}
}

// leaving is the context of somebody who goes after so many looks.
type leaving struct {
	context.Context
	looks int
}

func (l *leaving) Err() error {
	if l.looks--; l.looks < 0 {
		return context.Canceled
	}
	return nil
}

// A group does not go through an index for somebody who has gone.
func TestIndexIsLeft(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	FillItems(t, c, 5000)
	c.CreateIndex(t, "items", By("city"))
	q, s := firstShard(t, c, &api.FindRequest{Collection: "items", Want: api.WantCount, Filter: Value(t, `{"city":{"$gt":""}}`)})
	_, err := scan.Run(&leaving{t.Context(), 1}, q, s)
	if keys := s.Cost().Rows; err == nil || keys > 5000 { // of 10,000: each entry is met twice
		t.Errorf("%v, after %d keys", err, keys)
	}
}

// firstShard is the first group's request of a find, and a snapshot for it.
func firstShard(t *testing.T, c *FakeCluster, req *api.FindRequest) (*scan.Request, fsm.Snapshot) {
	t.Helper()
	f := Component[*Executor](c.Nodes["n1"].Router).newFind(nil, nil, req, time.Now())
	if e := f.prepare(t.Context(), true); e != nil {
		t.Fatal(e)
	}
	q := f.request(&scan.Request{Query: f.query, Want: req.Want, Access: f.access}, &shardCursor{part: f.groups[0]})
	g, _ := f.r.Opts.Groups.Group(q.Group)
	s, err := g.Snapshot(t.Context(), 0, q.Footprint())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return &q, s
}

func FuzzFindCursor(f *testing.F) {
	f.Add(findCursor{query: 7, key: []byte("k"), scan: []byte("s")}.encode())
	f.Add(findCursor{query: 7, scan: []byte("s"), id: "n1:1234567890123456", nowMillis: 1}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, e := decodeFindCursor(b); e == nil && !slices.Equal(c.encode(), b) {
			t.Errorf("%x came back as %x", b, c.encode())
		}
	})
}

// mongoOf is what MongoDB calls an error.
func mongoOf(err error) uint32 {
	var e *api.Error
	if !errors.As(err, &e) {
		return 0
	}
	return e.Mongo
}
