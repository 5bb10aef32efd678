package exec

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/testutil"
	. "github.com/impossibledb/idb/router/routertest"
)

var (
	indexQueriesFlag = flag.Int("index-queries", 150, "how many random queries TestFindByIndex compares")
	indexSeed        = flag.Uint64("index-seed", 3, "its seed")
)

func indexQueries() int { return testutil.Rounds(*indexQueriesFlag, 50) }

// anything makes random documents, queries and indexes.
type anything struct{ *rand.Rand }

func (r anything) of(words ...string) string { return words[r.IntN(len(words))] }

func (r anything) document() string {
	fields := []string{fmt.Sprintf(`"n":%d`, r.IntN(12)), fmt.Sprintf(`"city":%q`, r.of("Rome", "Oslo", "Lima", "Kiel"))}
	if r.IntN(3) > 0 {
		fields = append(fields, fmt.Sprintf(`"in":{"a":%s}`, r.of("1", "2", "null", `"x"`, "2.5")))
	}
	if r.IntN(2) == 0 {
		fields = append(fields, fmt.Sprintf(`"tags":%s`, r.of(`[]`, `["a"]`, `["a","b"]`, `["c",1,["a"]]`, `"a"`, `[{"x":1,"y":2},{"x":2,"y":1}]`)))
	}
	return "{" + strings.Join(fields, ",") + "}"
}

func (r anything) filter(depth int) string {
	if depth < 2 && r.IntN(3) == 0 {
		return fmt.Sprintf(`{%q:[%s,%s]}`, r.of("$and", "$and", "$or"), r.filter(depth+1), r.filter(depth+1))
	}
	return r.of(
		fmt.Sprintf(`{"n":%d}`, r.IntN(12)),
		fmt.Sprintf(`{"n":{"$gte":%d,"$lt":%d}}`, r.IntN(6), 3+r.IntN(9)),
		fmt.Sprintf(`{"city":%q}`, r.of("Rome", "Oslo", "nowhere", "ROME", "oslo")),
		fmt.Sprintf(`{"city":"Rome","n":{"$gt":%d}}`, r.IntN(10)),
		fmt.Sprintf(`{"n":{"$in":[%d,%d,100]}}`, r.IntN(12), r.IntN(12)),
		`{"in.a":{"$gte":2}}`, `{"in.a":null}`, `{"in.a":"x"}`, `{"tags":"a"}`, `{"tags":{"$gt":"a"}}`, `{"tags.x":2}`, `{"tags":["a","b"]}`, `{"tags":"A"}`, `{"_id":{"$gte":"b"},"n":{"$gt":3}}`, `{"_id":{"$regex":"^b"},"n":{"$gt":3}}`, `{"city":{"$ne":"Rome"},"n":{"$gt":3}}`, `{"tags":{"x":1}}`, `{"in":{"a":1}}`, `{"tags.0":"a"}`, `{"in":{"$gt":{}}}`,
		`{"tags.x":1,"tags.y":1}`, `{"tags":{"$elemMatch":{"x":1,"y":2}}}`, `{"city":"Rome","_id":{"$lt":"b050"}}`,
		`{"city":{"$regex":"^Ro"}}`, `{"city":{"$ne":"Rome"}}`, `{}`,
		`{"n":{"$lt":5},"in.a":{"$ne":null}}`, `{"tags":"a","in.a":{"$type":"number"}}`, `{"n":{"$nin":[1,2]},"tags":{"$exists":false}}`,
		r.of(`{"in.a":{"$ne":null}}`, `{"tags":{"$ne":null}}`, `{"tags.x":{"$ne":null}}`, `{"tags":{"$nin":["a",1]}}`, `{"n":{"$not":{"$gt":2}}}`, `{"city":"Oslo","n":{"$nin":[1,2,5]}}`),
		r.of(`{"in.a":{"$exists":true}}`, `{"in.a":{"$exists":false}}`, `{"tags":{"$exists":false}}`, `{"in.a":{"$type":["null","string"]}}`, `{"tags":{"$type":"object"}}`, `{"tags":{"$type":"array"}}`),
		r.of(`{"tags":{"$elemMatch":{"$gt":"a","$lte":"b"}}}`, `{"tags":{"$elemMatch":{"$ne":"a"}}}`, `{"tags":{"$elemMatch":{"$or":[{"x":2},{"x":1,"y":1}]}}}`, `{"$or":[{"_id":"a001"},{"_id":"b002","n":{"$gt":3}}]}`),
		fmt.Sprintf(`{%q:{%q:[%s]}}`, r.of("n", "in.a", "tags"), r.of("$in", "$in", "$nin"), joined(100, func(i int) string { return fmt.Sprint(float64(i*r.IntN(8)) / 4) })),
		fmt.Sprintf(`{"$or":[%s]}`, joined(80, func(int) string { return fmt.Sprintf(`{"n":%d,"city":%q}`, r.IntN(100), r.of("Rome", "oslo", "Lima")) })),
	)
}

// joined lists n texts with commas between them.
func joined(n int, text func(i int) string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = text(i)
	}
	return strings.Join(all, ",")
}

var randomIndexes = []api.IndexSpec{
	By("n"), By("city", "-n"), By("in.a"), By("tags"), By("tags", "n"), By("tags.x"), By("-n", "city"),
	{Name: "sparse", Fields: By("in.a", "n").Fields, Sparse: true}, {Name: "rome", Fields: By("n").Fields, Partial: romeOnly},
	{Name: "hashed", Fields: []api.IndexField{{Path: "city", Hashed: true}, {Path: "n"}}}, {Name: "hashed tags", Fields: []api.IndexField{{Path: "tags", Hashed: true}}},
	By("$**"), By("in.$**"), {Name: "some", Fields: By("$**").Fields, Projection: fromJSON(`{"n":1,"tags":1}`)}, {Name: "others", Fields: By("$**").Fields, Projection: fromJSON(`{"n":0}`)},
	{Name: "collated", Fields: By("city", "n").Fields, Collation: anyCase}, {Name: "collated tags", Fields: By("tags").Fields, Collation: anyCase},
	{Name: "stored", Fields: By("city").Fields, Include: []string{"n", "tags"}}, {Name: "stored n", Fields: By("-n", "in.a").Fields, Include: []string{"city"}},
	{Name: "stored tags", Fields: By("tags").Fields, Include: []string{"city", "in", "n"}}, {Name: "stored all", Fields: []api.IndexField{{Path: "n", Hashed: true}}, Include: []string{"city", "n", "in.a", "tags"}},
	{Name: "collated rome", Fields: By("n").Fields, Collation: anyCase, Partial: romeOnly}, {Name: "collated all", Fields: By("$**").Fields, Collation: anyCase},
	Global(By("city", "in.a")), {Name: "unique", Fields: By("in.a", "_id").Fields, Unique: true}, {Name: "sparse tags", Fields: By("tags").Fields, Sparse: true},
	By("city", "-_id"), By("-n", "-_id"), By("_id", "n"), By("tags.x", "tags.y"),
	{Name: "in", Fields: By("n").Fields, Partial: fromJSON(`{"city":{"$in":["Rome","Oslo"]}}`)}, {Name: "type", Fields: By("in.a").Fields, Partial: fromJSON(`{"in.a":{"$type":["int","string"]}}`)},
	{Name: "or", Fields: By("city").Fields, Partial: fromJSON(`{"$or":[{"n":{"$gt":3}},{"city":"Oslo"},{"_id":{"$gte":"b"}}]}`)},
}

var anyCase = fromJSON(`{"locale":"en","strength":2}`)

var romeOnly = fromJSON(`{"city":"Rome"}`)

func fromJSON(text string) []byte {
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		panic(err)
	}
	return raw
}

// TestFindByIndex holds queries that may use indexes against the same ones that use none, and
// against a loop over the documents; while documents, indexes and sizes of answers change. Each
// is carried out by the plan that costs least, and by others that can serve it.
func TestFindByIndex(t *testing.T) {
	defer func(d time.Duration) { scan.TimeSlice = d }(scan.TimeSlice)
	c := NewFakeCluster(t, 3, 4)
	r := anything{rand.New(rand.NewPCG(*indexSeed, 2))}
	stored := map[string]doc.Raw{}
	put := func() {
		req := &api.WriteRequest{Collection: "items"}
		for range 1 + r.IntN(20) {
			id := fmt.Sprintf("%c%03d", 'a'+r.IntN(3), r.IntN(100))
			if slices.ContainsFunc(req.Items, func(i api.WriteItem) bool { return i.ID == id }) {
				continue
			}
			if _, there := stored[id]; there && r.IntN(4) == 0 {
				req.Items = append(req.Items, api.WriteItem{Op: api.OpDelete, ID: id})
				delete(stored, id)
				continue
			}
			stored[id] = Value(t, r.document())
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
		}
		reply, err := c.Write("n1", req)
		if err != nil {
			t.Fatal(err)
		}
		for _, res := range reply.Results {
			if res.Error != nil {
				t.Fatal(res.Error)
			}
		}
	}
	for range 30 {
		put()
	}
	for _, field := range []string{"n", "in.a", "tags"} { // to begin with, for plans with several
		c.CreateIndex(t, "items", By(field))
	}
	used, ordered, fewer, both, covered := 0, 0, 0, 0, 0
	for n := range indexQueries() {
		if n%10 == 0 {
			spec := randomIndexes[r.IntN(len(randomIndexes))]
			var info api.IndexInfo
			err := c.Serve("n2", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: cmp.Or(spec.Name, spec.DefaultName()), Change: api.DropIndex}, &info)
			if CodeOf(err) == api.CodeIndexNotFound || n%20 == 0 {
				c.CreateByValue(t, "items", spec)
			}
			put()
		}
		for _, node := range c.Nodes {
			node.Router.Opts.FindDocs = 5 + r.IntN(200)
		}
		if scan.TimeSlice = time.Hour; r.IntN(8) == 0 {
			scan.TimeSlice = 0 // a group that is slow answers in parts
		}
		q := api.FindRequest{Collection: "items", Filter: Value(t, r.filter(0)), Explain: true, MaxDocs: uint32(r.IntN(2) * (1 + r.IntN(40)))}
		q.Sort = Value(t, r.of("", "", `{"n":1}`, `{"n":-1}`, `{"city":1}`, `{"city":-1}`, `{"city":1,"n":-1}`, `{"city":-1,"n":1}`, `{"tags":1}`, `{"in.a":-1}`, `{"_id":-1}`, `{"n":1,"_id":1}`))
		if r.IntN(3) == 0 {
			q.Collation = anyCase
		}
		if r.IntN(2) == 0 {
			q.Fields, q.Bare = Value(t, r.of(`{"n":1}`, `{"city":1}`, `{"city":1,"_id":0}`, `{"in.a":1}`, `{"tags":1}`, `{"city":1,"n":1}`, `{"_id":1}`)), r.IntN(4) > 0
		}
		switch r.IntN(8) {
		case 6, 7:
			q.Want, q.Sort, q.MaxDocs, q.Fields, q.Bare, q.Group = api.WantGroups, nil, 0, nil, false, Value(t, r.group())
		case 0:
			q.Want, q.Sort, q.MaxDocs, q.Fields, q.Bare = api.WantCount, nil, 0, nil, false
		case 5:
			q.Want, q.Sort, q.MaxDocs, q.Fields, q.Bare, q.Field = api.WantDistinct, nil, 0, nil, false, r.of("n", "city", "in.a", "tags", "tags.x")
		case 1, 2:
			q.Limit = uint64(1 + r.IntN(12))
		case 3:
			q.Skip = uint64(r.IntN(30))
		case 4:
			q.Skip, q.Limit = uint64(r.IntN(120)), uint64(r.IntN(12))
		}
		q.NoCursor = n%2 == 0 // tried as an optimistic read
		want, wantCount := naive(t, &q, stored)
		plain := q
		plain.Hint = noIndex
		told := ""
		for i, ask := range []api.FindRequest{q, plain, q, q} {
			for _, node := range c.Nodes {
				if node.Router.Opts.AnyPlan = 0; i > 1 {
					node.Router.Opts.AnyPlan = 1 + r.Uint64N(1000)
				}
			}
			got, count, uses, text := c.Read(t, &ask)
			if i == 0 {
				told = text
				if q.Want == api.WantGroups {
					told = naiveGroups(t, &q, stored)
				}
			}
			if !slices.Equal(got, want) || count != wantCount || text != told {
				t.Fatalf("seed %d, query %d, %s sorted by %s, limit %d, skip %d, hint %q: %d documents, %d counted, want %d and %d\n%v\n%v\n%s\n%s\n%+v", *indexSeed, n,
					doc.Form2.AppendJSON(nil, q.Filter), doc.Form2.AppendJSON(nil, q.Sort), q.Limit, q.Skip, ask.Hint, len(got), count, len(want), wantCount, got, want, text, told, uses)
			}
			looked := uint64(0)
			for _, u := range uses {
				if looked += u.Docs; i == 0 && u.Index != "" {
					used++
				}
				for of, word := range map[*int]string{&ordered: "order", &both: " and ", &covered: "index only"} {
					if strings.Contains(u.How, word) {
						*of++
					}
				}
				if i == 1 && u.Index != "" {
					t.Errorf("query %d used the index %s without leave", n, u.Index)
				}
			}
			if i == 0 && looked < uint64(len(stored))/2 {
				fewer++
			}
		}
	}
	t.Logf("%d queries: groups used an index %d times, %d times in the sort's order, %d times several together, %d times its entries alone; %d queries looked at less than half of the documents", indexQueries(), used, ordered, both, covered, fewer)
	if indexQueries() >= 150 && (used < 100 || ordered < 10 || both < 10 || covered < 10 || fewer < 25) {
		t.Error("too few queries used an index: the test does not look at what it should")
	}
}

// group is what documents are grouped by, and what is gathered of them.
func (r anything) group() string {
	path := r.of("n", "city", "in.a", "tags")
	if r.IntN(3) == 0 { // ignores duplicates
		return fmt.Sprintf(`{"_id":"$%s"%s}`, path, r.of("", `,"most":{"$max":"$n"}`, `,"least":{"$min":"$city"}`))
	}
	return fmt.Sprintf(`{"_id":%s,"count":{"$count":{}},"sum":{"$sum":"$n"},%s}`, r.of(`null`, `"$city"`, `"$n"`, `"$in.a"`, `"$tags"`, `{"c":"$city","n":{"$gt":["$n",5]}}`, `{"$type":"$in.a"}`),
		r.of(`"most":{"$max":"$`+path+`"}`, `"mean":{"$avg":"$`+path+`"}`, `"least":{"$min":"$`+path+`"}`, `"with":{"$sum":{"$cond":[{"$isArray":"$`+path+`"},1,0]}}`, `"first":{"$min":"$_id"}`))
}

// naiveGroups groups all documents that match, in one place.
func naiveGroups(t testing.TB, q *api.FindRequest, stored map[string]doc.Raw) string {
	t.Helper()
	options := query.Options{Collation: q.Collation}
	filter, err := query.ParseFilter(q.Filter, options)
	if err != nil {
		t.Fatal(err)
	}
	by, err := query.ParseGrouping(q.Group, options)
	if err != nil {
		t.Fatal(err)
	}
	groups := by.Begin()
	for _, id := range slices.Sorted(maps.Keys(stored)) {
		ok, err := filter.Match(stored[id], doc.Meta{ID: id})
		if err == nil && ok {
			err = groups.Add(stored[id], doc.Meta{ID: id})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	all := doc.AppendArrayHead(nil, groups.Len())
	for i := range groups.Len() {
		all = append(all, groups.Result(i)...)
	}
	return InOrder(all)
}

// naive answers a query by a loop over the documents.
func naive(t testing.TB, q *api.FindRequest, stored map[string]doc.Raw) (ids []string, count uint64) {
	t.Helper()
	options := query.Options{Collation: q.Collation}
	filter, err := query.ParseFilter(q.Filter, options)
	if err != nil {
		t.Fatal(err)
	}
	var sort *query.Sort
	if len(q.Sort) > 0 {
		if sort, err = query.ParseSort(q.Sort, options); err != nil {
			t.Fatal(err)
		}
	}
	var all []scan.Position
	for id, body := range stored {
		ok, err := filter.Match(body, doc.Meta{ID: id})
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			continue
		}
		at := scan.Position{ID: id}
		if sort != nil {
			if at.Key, err = sort.AppendKey(nil, body, doc.Meta{ID: id}); err != nil {
				t.Fatal(err)
			}
		}
		all = append(all, at)
	}
	if q.Want == api.WantDistinct || q.Want == api.WantGroups {
		return nil, 0
	}
	if q.Want == api.WantCount {
		return nil, uint64(len(all))
	}
	slices.SortFunc(all, scan.Position.Compare)
	for i, p := range all {
		if uint64(i) >= q.Skip && (q.Limit == 0 || uint64(len(ids)) < q.Limit) {
			ids = append(ids, p.ID)
		}
	}
	return ids, 0
}

// TestIndexIsUsedWhenComplete: a query that comes while groups build an index finds all, and
// says that it used none; one that demands the index is refused.
func TestIndexIsUsedWhenComplete(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 300)
	if err := c.Serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "items", Spec: By("city")}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	x := slices.Collect(c.Places.View().Collections.All())[0]
	for _, core := range c.Groups { // each is told, and gives 20 documents their entries
		set := &fsm.SetIndexes{Collection: x.ID, At: x.IndexesAt, Indexes: []fsm.IndexDefinition{{ID: x.Indexes[0].ID, Spec: x.Indexes[0].Spec}}}
		if _, err := core.Propose(core.Leader, fsm.Command{SetIndexes: set}); err != nil {
			t.Fatal(err)
		}
		b := core.Machine.NextBuild()
		b.Documents = 20
		if _, err := core.Propose(core.Leader, fsm.Command{BuildIndex: b}); err != nil {
			t.Fatal(err)
		}
	}
	q := api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Rome"}`), Explain: true}
	for _, complete := range []bool{false, true} {
		ids, _, uses := c.All(t, &q)
		if len(ids) != 75 {
			t.Errorf("complete %v: %d documents, want 75", complete, len(ids))
		}
		for _, u := range uses {
			if (u.Index == "city_1") != complete {
				t.Errorf("complete %v: g%d found documents by %q (%s)", complete, u.Group, u.Index, u.How)
			}
		}
		var status api.IndexesReply
		if err := c.Serve("n2", api.KindIndexes, &api.IndexesRequest{Collection: "items", Progress: true}, &status); err != nil || len(status.Groups) != 3 {
			t.Fatalf("%+v, %v", status, err)
		}
		for _, g := range status.Groups {
			if g.Built != complete || g.Done != 20 && !complete || g.Done != g.Documents && complete {
				t.Errorf("complete %v: %+v", complete, g)
			}
		}
		must := q
		must.RequireIndex = true
		_, _, err := c.Find(t.Context(), "n1", &must)
		if want := map[bool]api.Code{true: api.CodeOK, false: api.CodeIndexNeeded}[complete]; CodeOf(err) != want {
			t.Errorf("complete %v, an index is demanded: %v", complete, err)
		}
		c.ReconcileIndexes(t)
	}
	if err := c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "city_1", Change: api.HideIndex}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	if _, _, uses := c.All(t, &q); uses[0].Index != "" {
		t.Errorf("a hidden index was used: %+v", uses)
	}
}

// TestIndexRefused: what cannot be says why, and what to do.
func TestIndexRefused(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 10)
	c.CreateIndex(t, "items", By("city"))
	create := func(s api.IndexSpec) func() error {
		return func() error {
			return c.Serve("n2", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "items", Spec: s}, new(api.IndexInfo))
		}
	}
	find := func(q api.FindRequest) func() error {
		return func() error {
			q.Collection = "items"
			_, _, err := c.Find(t.Context(), "n3", &q)
			return err
		}
	}
	named := func(name string, s api.IndexSpec) api.IndexSpec { s.Name = name; return s }
	for _, tc := range []struct {
		do   func() error
		code api.Code
		text string
	}{
		{create(By()), api.CodeBadIndex, "1 to 32 fields"},
		{create(named("$x", By("n"))), api.CodeBadIndex, "begins with '$'"},
		{create(named("city_1", By("n"))), api.CodeIndexExists, "another name"},
		{create(named("other", By("city"))), api.CodeIndexExists, "index city_1 is the same"},
		{create(By("city")), api.CodeOK, ""},
		{func() error {
			return c.Serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "itemz", Spec: By("n")}, new(api.IndexInfo))
		}, api.CodeCollectionNotFound, "items"},
		{func() error {
			return c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "nn", Change: api.DropIndex}, new(api.IndexInfo))
		}, api.CodeIndexNotFound, "idb index list items"},
		{func() error { // longer than an entry of the placement group
			return c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: strings.Repeat("n", api.MaxFrameBytes), Change: api.DropIndex}, new(api.IndexInfo))
		}, api.CodeIndexNotFound, "longer than 127 bytes"},
		{func() error {
			return c.Serve("n1", api.KindAccess, &api.AccessRequest{Change: api.AccessDropUser, User: api.User{Name: strings.Repeat("n", api.MaxFrameBytes)}}, new(api.AccessReply))
		}, api.CodeBadRequest, "at most 128 bytes"},
		{func() error {
			return c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "city_1", Change: 9}, new(api.IndexInfo))
		}, api.CodeUnsupported, "upgrade"},
		{find(api.FindRequest{Hint: "nn"}), api.CodeIndexNotFound, "there is no index nn"},
		{find(api.FindRequest{Hint: "$natural", RequireIndex: true}), api.CodeBadRequest, "omit the hint"},
		{find(api.FindRequest{Filter: Value(t, `{"n":1}`), RequireIndex: true}), api.CodeIndexNeeded, "create an index"},
		{find(api.FindRequest{Filter: Value(t, `{"n":1}`), Hint: "city_1"}), api.CodeOK, ""},
	} {
		if err := tc.do(); CodeOf(err) != tc.code || err != nil && !strings.Contains(err.Error(), tc.text) {
			t.Errorf("%v, want %s with %q", err, tc.code, tc.text)
		}
	}
}

// TestIndexOfElsewhere: an index that another node has said to be complete serves a query that
// demands one, also at a node that has not heard of the index.
func TestIndexOfElsewhere(t *testing.T) {
	for _, q := range []api.FindRequest{{RequireIndex: true}, {Hint: "city_1"}} {
		c := NewFakeCluster(t, 3, 3)
		FillItems(t, c, 40)
		late, way := c.Late(t)
		c.CreateIndex(t, "items", By("city"))
		if x, _ := late.View().Collection("items"); len(x.Indexes) != 0 {
			t.Fatal("n3 has heard of the index: nothing is tested")
		}
		way.Hears.Store(true)
		c.GoBy(late)
		q.Collection, q.Filter = "items", Value(t, `{"city":"Rome"}`)
		if docs, _, err := c.Find(t.Context(), "n3", &q); err != nil || len(docs) != 10 {
			t.Errorf("%+v: %d documents, %v", q, len(docs), err)
		}
	}
}

// TestPagesInIndexOrder: pages of one document lead to the last one, also where a group's last
// documents have equal values.
func TestPagesInIndexOrder(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	FillItems(t, c, 400)
	c.CreateIndex(t, "items", By("city"))
	q := api.FindRequest{Collection: "items", Filter: Value(t, `{"city":{"$gte":"Rome"}}`), Sort: Value(t, `{"city":1}`), MaxDocs: 1, Explain: true}
	ids, _, uses := c.All(t, &q)
	if len(ids) != 100 || !strings.Contains(uses[0].How, "in sort order") {
		t.Errorf("%d documents, want 100, found by %s", len(ids), uses[0].How)
	}
}

// TestSortByIndexStart: a sort by the first field of a longer index. The index has documents with equal
// values in another order than the answer, also where a page ends, or a group's time.
func TestSortByIndexStart(t *testing.T) {
	defer func(d time.Duration) { scan.TimeSlice = d }(scan.TimeSlice)
	for i := range 4 {
		shards, rising := 1+2*(i/2), i%2 == 0
		c := NewFakeCluster(t, 3, shards)
		for n := range 120 {
			created := n
			if !rising {
				created = -n
			}
			c.Put("n1", "orders", fmt.Sprintf("o%03d", n), map[string]any{"status": n / 60, "created": created})
		}
		c.CreateIndex(t, "orders", By("status", "created"))
		for _, scan.TimeSlice = range []time.Duration{time.Hour, 0} {
			q := api.FindRequest{Collection: "orders", Sort: Value(t, `{"status":1}`), MaxDocs: 7, Hint: "status_1_created_1", Explain: true}
			ids, _, uses := c.All(t, &q)
			if slices.Sort(ids); len(slices.Compact(ids)) != 120 || !strings.Contains(uses[0].How, "in sort order") {
				t.Errorf("%d groups, IDs rise with the index: %v, time %v: %d documents, want 120, found by %s", shards, rising, scan.TimeSlice, len(ids), uses[0].How)
			}
		}
	}
}
