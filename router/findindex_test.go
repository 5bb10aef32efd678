package router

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
	"github.com/impossibledb/idb/placement"
)

var (
	indexQueries = flag.Int("index-queries", 150, "how many random queries TestFindByIndex compares")
	indexSeed    = flag.Uint64("index-seed", 3, "its seed")
)

// createIndex creates an index, and builds it as the groups' leaders do.
func (c *testCluster) createIndex(t testing.TB, collection string, spec api.IndexSpec) {
	t.Helper()
	var info api.IndexInfo
	if err := c.serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: collection, Spec: spec}, &info); err != nil {
		t.Fatal(err)
	}
	c.reconcileIndexes(t)
}

// reconcileIndexes tells the groups of the catalog's indexes, and the catalog what they have
// built, until there is nothing to tell.
func (c *testCluster) reconcileIndexes(t testing.TB) {
	t.Helper()
	for again := true; again; {
		again = false
		v := c.places.View()
		for _, core := range c.groups {
			propose := func(cmd fsm.Command) {
				if _, err := core.propose(core.leader, cmd); err != nil {
					t.Fatal(err)
				}
			}
			for b := core.machine.NextBuild(); b != nil; b = core.machine.NextBuild() {
				propose(fsm.Command{BuildIndex: b})
			}
			epoch, _ := core.machine.Owned()
			steps := placement.Reconcile(v, placement.Observed{Self: core.leader, Replicas: map[placement.GroupID]placement.Replica{
				core.id: {Leading: true, Owned: epoch, Level: core.machine.Level(), Indexes: core.machine.IndexSets(), Preferred: core.leader},
			}})
			for _, step := range steps.Indexes {
				again = true
				if step.Set {
					set := &fsm.SetIndexes{Collection: step.Collection, At: step.At, Epoch: step.Epoch}
					for _, x := range step.Indexes {
						set.Indexes = append(set.Indexes, fsm.IndexDefinition{ID: x.ID, Spec: x.Spec})
					}
					propose(fsm.Command{SetIndexes: set})
				}
				for _, id := range step.Heard {
					c.place(placement.Command{IndexHeard: &placement.IndexHeard{Collection: step.Collection, Index: id, Group: step.Group}})
				}
				for _, id := range step.Built {
					c.place(placement.Command{IndexBuilt: &placement.IndexBuilt{Collection: step.Collection, Index: id, Group: step.Group}})
				}
			}
		}
	}
}

// by makes a specification of fields; those with a "-" go down.
func by(fields ...string) (s api.IndexSpec) {
	for _, f := range fields {
		path, down := strings.CutPrefix(f, "-")
		s.Fields = append(s.Fields, api.IndexField{Path: path, Descending: down})
	}
	return s
}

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
	)
}

var randomIndexes = []api.IndexSpec{
	by("n"), by("city", "-n"), by("in.a"), by("tags"), by("tags", "n"), by("tags.x"), by("-n", "city"),
	{Name: "sparse", Fields: by("in.a", "n").Fields, Sparse: true}, {Name: "rome", Fields: by("n").Fields, Partial: romeOnly},
	{Name: "hashed", Fields: []api.IndexField{{Path: "city", Hashed: true}, {Path: "n"}}}, {Name: "hashed tags", Fields: []api.IndexField{{Path: "tags", Hashed: true}}},
	by("$**"), by("in.$**"), {Name: "some", Fields: by("$**").Fields, Projection: fromJSON(`{"n":1,"tags":1}`)}, {Name: "others", Fields: by("$**").Fields, Projection: fromJSON(`{"n":0}`)},
	{Name: "collated", Fields: by("city", "n").Fields, Collation: anyCase}, {Name: "collated tags", Fields: by("tags").Fields, Collation: anyCase},
	{Name: "stored", Fields: by("city").Fields, Include: []string{"n", "tags"}}, {Name: "stored n", Fields: by("-n", "in.a").Fields, Include: []string{"city"}},
	{Name: "stored tags", Fields: by("tags").Fields, Include: []string{"city", "in", "n"}}, {Name: "stored all", Fields: []api.IndexField{{Path: "n", Hashed: true}}, Include: []string{"city", "n", "in.a", "tags"}},
	{Name: "collated rome", Fields: by("n").Fields, Collation: anyCase, Partial: romeOnly}, {Name: "collated all", Fields: by("$**").Fields, Collation: anyCase},
	by("city", "-_id"), by("-n", "-_id"), by("_id", "n"), by("tags.x", "tags.y"),
	{Name: "in", Fields: by("n").Fields, Partial: fromJSON(`{"city":{"$in":["Rome","Oslo"]}}`)}, {Name: "type", Fields: by("in.a").Fields, Partial: fromJSON(`{"in.a":{"$type":["int","string"]}}`)},
	{Name: "or", Fields: by("city").Fields, Partial: fromJSON(`{"$or":[{"n":{"$gt":3}},{"city":"Oslo"},{"_id":{"$gte":"b"}}]}`)},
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
	defer func(d time.Duration) { lookTime = d }(lookTime)
	c := newTestCluster(t, 3, 4)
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
			stored[id] = value(t, r.document())
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
		}
		reply, err := c.write("n1", req)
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
		c.createIndex(t, "items", by(field))
	}
	used, ordered, fewer, both, covered := 0, 0, 0, 0, 0
	for n := range *indexQueries {
		if n%10 == 0 {
			spec := randomIndexes[r.IntN(len(randomIndexes))]
			var info api.IndexInfo
			err := c.serve("n2", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: cmp.Or(spec.Name, spec.DefaultName()), Change: api.DropIndex}, &info)
			if codeOf(err) == api.CodeIndexNotFound || n%20 == 0 {
				c.createIndex(t, "items", spec)
			}
			put()
		}
		for _, node := range c.nodes {
			node.router.opts.FindDocs = 5 + r.IntN(200)
		}
		if lookTime = time.Hour; r.IntN(8) == 0 {
			lookTime = 0 // a group that is slow answers in parts
		}
		q := api.FindRequest{Collection: "items", Filter: value(t, r.filter(0)), Explain: true, MaxDocs: uint32(r.IntN(2) * (1 + r.IntN(40)))}
		q.Sort = value(t, r.of("", "", `{"n":1}`, `{"n":-1}`, `{"city":1}`, `{"city":-1}`, `{"city":1,"n":-1}`, `{"city":-1,"n":1}`, `{"tags":1}`, `{"in.a":-1}`, `{"_id":-1}`, `{"n":1,"_id":1}`))
		if r.IntN(3) == 0 {
			q.Collation = anyCase
		}
		if r.IntN(2) == 0 {
			q.Fields, q.Bare = value(t, r.of(`{"n":1}`, `{"city":1}`, `{"city":1,"_id":0}`, `{"in.a":1}`, `{"tags":1}`, `{"city":1,"n":1}`, `{"_id":1}`)), r.IntN(4) > 0
		}
		switch r.IntN(8) {
		case 6, 7:
			q.Want, q.Sort, q.MaxDocs, q.Fields, q.Bare, q.Group = api.WantGroups, nil, 0, nil, false, value(t, r.group())
		case 0:
			q.Want, q.Sort, q.MaxDocs, q.Fields, q.Bare = api.WantCount, nil, 0, nil, false
		case 5:
			q.Want, q.Sort, q.MaxDocs, q.Fields, q.Bare, q.Field = api.WantDistinct, nil, 0, nil, false, r.of("n", "city", "in.a", "tags", "tags.x")
		case 1, 2:
			q.Limit = uint64(1 + r.IntN(12))
		case 3:
			q.Skip = uint64(r.IntN(30))
		}
		want, wantCount := naive(t, &q, stored)
		plain := q
		plain.Hint = noIndex
		told := ""
		for i, ask := range []api.FindRequest{q, plain, q, q} {
			for _, node := range c.nodes {
				if node.router.opts.AnyPlan = 0; i > 1 {
					node.router.opts.AnyPlan = 1 + r.Uint64N(1000)
				}
			}
			got, count, uses, text := c.read(t, &ask)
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
	t.Logf("%d queries: groups used an index %d times, %d times in the sort's order, %d times several together, %d times its entries alone; %d queries looked at less than half of the documents", *indexQueries, used, ordered, both, covered, fewer)
	if *indexQueries >= 150 && (used < 100 || ordered < 10 || both < 10 || covered < 10 || fewer < 25) {
		t.Error("too few queries used an index: the test does not look at what it should")
	}
}

// all reads a query to its end.
func (c *testCluster) all(t testing.TB, q *api.FindRequest) (ids []string, count uint64, uses []api.IndexUse) {
	t.Helper()
	ids, count, uses, _ = c.read(t, q)
	return ids, count, uses
}

// read also answers all that a query tells, as text.
func (c *testCluster) read(t testing.TB, q *api.FindRequest) (ids []string, count uint64, uses []api.IndexUse, text string) {
	t.Helper()
	ask := *q
	for answers := 0; ; answers++ {
		docs, last, err := c.find(t.Context(), c.ids[answers%len(c.ids)], &ask)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, idsOf(docs)...)
		for _, d := range docs {
			text += fmt.Sprintf("%s version %d of %d and %d: %x\n", d.ID, d.Version, d.CreatedAt, d.UpdatedAt, d.Body)
		}
		if text += fmt.Sprintf("%x", last.Values); q.Want == api.WantGroups {
			text = inOrder(last.Values)
		}
		count, uses = last.Count, append(uses, last.Uses...)
		if len(last.Cursor) == 0 || q.Limit > 0 && uint64(len(ids)) >= q.Limit {
			return ids, count, uses, text
		}
		if ask.Cursor = last.Cursor; q.Limit > 0 {
			ask.Limit = q.Limit - uint64(len(ids))
		}
		if answers > 1000 {
			t.Fatal("the query does not end")
		}
	}
}

// group is what documents are grouped by, and what is gathered of them.
func (r anything) group() string {
	path := r.of("n", "city", "in.a", "tags")
	return fmt.Sprintf(`{"_id":%s,"count":{"$count":{}},"sum":{"$sum":"$n"},%s}`, r.of(`null`, `"$city"`, `"$n"`, `"$in.a"`, `"$tags"`, `{"c":"$city","n":{"$gt":["$n",5]}}`, `{"$type":"$in.a"}`),
		r.of(`"most":{"$max":"$`+path+`"}`, `"mean":{"$avg":"$`+path+`"}`, `"least":{"$min":"$`+path+`"}`, `"with":{"$sum":{"$cond":[{"$isArray":"$`+path+`"},1,0]}}`, `"first":{"$min":"$_id"}`))
}

// inOrder are the elements of an array, for which no order is promised.
func inOrder(values doc.Raw) string {
	var all []string
	for it := values.Iter(); it.Next(); {
		all = append(all, string(doc.Form2.AppendJSON(nil, it.Value())))
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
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
	return inOrder(all)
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
	var all []place
	for id, body := range stored {
		ok, err := filter.Match(body, doc.Meta{ID: id})
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			continue
		}
		at := place{id: id}
		if sort != nil {
			if at.key, err = sort.AppendKey(nil, body, doc.Meta{ID: id}); err != nil {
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
	slices.SortFunc(all, place.compare)
	for i, p := range all {
		if uint64(i) >= q.Skip && (q.Limit == 0 || uint64(len(ids)) < q.Limit) {
			ids = append(ids, p.id)
		}
	}
	return ids, 0
}

// TestIndexIsUsedWhenComplete: a query that comes while groups build an index finds all, and
// says that it used none; one that demands the index is refused.
func TestIndexIsUsedWhenComplete(t *testing.T) {
	c := newTestCluster(t, 3, 3)
	fillItems(t, c, 300)
	if err := c.serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "items", Spec: by("city")}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	x := c.places.View().Collections[0]
	for _, core := range c.groups { // each is told, and gives 20 documents their entries
		set := &fsm.SetIndexes{Collection: x.ID, At: x.IndexesAt, Indexes: []fsm.IndexDefinition{{ID: x.Indexes[0].ID, Spec: x.Indexes[0].Spec}}}
		if _, err := core.propose(core.leader, fsm.Command{SetIndexes: set}); err != nil {
			t.Fatal(err)
		}
		b := core.machine.NextBuild()
		b.Documents = 20
		if _, err := core.propose(core.leader, fsm.Command{BuildIndex: b}); err != nil {
			t.Fatal(err)
		}
	}
	q := api.FindRequest{Collection: "items", Filter: value(t, `{"city":"Rome"}`), Explain: true}
	for _, complete := range []bool{false, true} {
		ids, _, uses := c.all(t, &q)
		if len(ids) != 75 {
			t.Errorf("complete %v: %d documents, want 75", complete, len(ids))
		}
		for _, u := range uses {
			if (u.Index == "city_1") != complete {
				t.Errorf("complete %v: g%d found documents by %q (%s)", complete, u.Group, u.Index, u.How)
			}
		}
		var status api.IndexesReply
		if err := c.serve("n2", api.KindIndexes, &api.IndexesRequest{Collection: "items", Progress: true}, &status); err != nil || len(status.Groups) != 3 {
			t.Fatalf("%+v, %v", status, err)
		}
		for _, g := range status.Groups {
			if g.Built != complete || g.Done != 20 && !complete || g.Done != g.Documents && complete {
				t.Errorf("complete %v: %+v", complete, g)
			}
		}
		must := q
		must.RequireIndex = true
		_, _, err := c.find(t.Context(), "n1", &must)
		if want := map[bool]api.Code{true: api.CodeOK, false: api.CodeIndexNeeded}[complete]; codeOf(err) != want {
			t.Errorf("complete %v, an index is demanded: %v", complete, err)
		}
		c.reconcileIndexes(t)
	}
	if err := c.serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "city_1", Change: api.HideIndex}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	if _, _, uses := c.all(t, &q); uses[0].Index != "" {
		t.Errorf("a hidden index was used: %+v", uses)
	}
}

// TestIndexRefused: what cannot be says why, and what to do.
func TestIndexRefused(t *testing.T) {
	c := newTestCluster(t, 3, 2)
	fillItems(t, c, 10)
	c.createIndex(t, "items", by("city"))
	create := func(s api.IndexSpec) func() error {
		return func() error {
			return c.serve("n2", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "items", Spec: s}, new(api.IndexInfo))
		}
	}
	find := func(q api.FindRequest) func() error {
		return func() error {
			q.Collection = "items"
			_, _, err := c.find(t.Context(), "n3", &q)
			return err
		}
	}
	named := func(name string, s api.IndexSpec) api.IndexSpec { s.Name = name; return s }
	for _, tc := range []struct {
		do   func() error
		code api.Code
		text string
	}{
		{create(by()), api.CodeBadIndex, "1 to 32 fields"},
		{create(named("$x", by("n"))), api.CodeBadIndex, "begins with '$'"},
		{create(named("city_1", by("n"))), api.CodeIndexExists, "another name"},
		{create(named("other", by("city"))), api.CodeIndexExists, "index city_1 is the same"},
		{create(by("city")), api.CodeOK, ""},
		{func() error {
			return c.serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "itemz", Spec: by("n")}, new(api.IndexInfo))
		}, api.CodeCollectionNotFound, "items"},
		{func() error {
			return c.serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "nn", Change: api.DropIndex}, new(api.IndexInfo))
		}, api.CodeIndexNotFound, "idb index list items"},
		{func() error { // longer than an entry of the placement group
			return c.serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: strings.Repeat("n", api.MaxFrameBytes), Change: api.DropIndex}, new(api.IndexInfo))
		}, api.CodeIndexNotFound, "longer than 127 bytes"},
		{func() error {
			return c.serve("n1", api.KindAccess, &api.AccessRequest{Change: api.AccessDropUser, User: api.User{Name: strings.Repeat("n", api.MaxFrameBytes)}}, new(api.AccessReply))
		}, api.CodeBadRequest, "at most 128 bytes"},
		{func() error {
			return c.serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "city_1", Change: 9}, new(api.IndexInfo))
		}, api.CodeUnsupported, "upgrade"},
		{find(api.FindRequest{Hint: "nn"}), api.CodeIndexNotFound, "there is no index nn"},
		{find(api.FindRequest{Hint: "$natural", RequireIndex: true}), api.CodeBadRequest, "omit the hint"},
		{find(api.FindRequest{Filter: value(t, `{"n":1}`), RequireIndex: true}), api.CodeIndexNeeded, "create an index"},
		{find(api.FindRequest{Filter: value(t, `{"n":1}`), Hint: "city_1"}), api.CodeOK, ""},
	} {
		if err := tc.do(); codeOf(err) != tc.code || err != nil && !strings.Contains(err.Error(), tc.text) {
			t.Errorf("%v, want %s with %q", err, tc.code, tc.text)
		}
	}
}

// TestIndexOfElsewhere: an index that another node has said to be complete serves a query that
// demands one, also at a node that has not heard of the index.
func TestIndexOfElsewhere(t *testing.T) {
	for _, q := range []api.FindRequest{{RequireIndex: true}, {Hint: "city_1"}} {
		c := newTestCluster(t, 3, 3)
		fillItems(t, c, 40)
		late, way := c.late(t)
		c.createIndex(t, "items", by("city"))
		if x, _ := late.View().Collection("items"); len(x.Indexes) != 0 {
			t.Fatal("n3 has heard of the index: nothing is tested")
		}
		way.hears.Store(true)
		c.goBy(late)
		q.Collection, q.Filter = "items", value(t, `{"city":"Rome"}`)
		if docs, _, err := c.find(t.Context(), "n3", &q); err != nil || len(docs) != 10 {
			t.Errorf("%+v: %d documents, %v", q, len(docs), err)
		}
	}
}

// TestPagesInIndexOrder: pages of one document lead to the last one, also where a group's last
// documents have equal values.
func TestPagesInIndexOrder(t *testing.T) {
	c := newTestCluster(t, 3, 1)
	fillItems(t, c, 400)
	c.createIndex(t, "items", by("city"))
	q := api.FindRequest{Collection: "items", Filter: value(t, `{"city":{"$gte":"Rome"}}`), Sort: value(t, `{"city":1}`), MaxDocs: 1, Explain: true}
	ids, _, uses := c.all(t, &q)
	if len(ids) != 100 || !strings.Contains(uses[0].How, "in sort order") {
		t.Errorf("%d documents, want 100, found by %s", len(ids), uses[0].How)
	}
}

// TestSortByIndexStart: a sort by the first field of a longer index. The index has documents with equal
// values in another order than the answer, also where a page ends, or a group's time.
func TestSortByIndexStart(t *testing.T) {
	defer func(d time.Duration) { lookTime = d }(lookTime)
	for i := range 4 {
		shards, rising := 1+2*(i/2), i%2 == 0
		c := newTestCluster(t, 3, shards)
		for n := range 120 {
			created := n
			if !rising {
				created = -n
			}
			c.put("n1", "orders", fmt.Sprintf("o%03d", n), map[string]any{"status": n / 60, "created": created})
		}
		c.createIndex(t, "orders", by("status", "created"))
		for _, lookTime = range []time.Duration{time.Hour, 0} {
			q := api.FindRequest{Collection: "orders", Sort: value(t, `{"status":1}`), MaxDocs: 7, Hint: "status_1_created_1", Explain: true}
			ids, _, uses := c.all(t, &q)
			if slices.Sort(ids); len(slices.Compact(ids)) != 120 || !strings.Contains(uses[0].How, "in sort order") {
				t.Errorf("%d groups, IDs rise with the index: %v, time %v: %d documents, want 120, found by %s", shards, rising, lookTime, len(ids), uses[0].How)
			}
		}
	}
}
