package engine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// These tests cover common patterns of applications, whose cost must not grow with the collection.

// loadJSON inserts documents with the IDs 0000, 0001 and so on, and creates indexes.
func loadJSON(t *testing.T, c *FakeCluster, collection string, n int, body func(i int) string, indexes ...api.IndexSpec) {
	t.Helper()
	all := make([]Insertion, n)
	for i := range all {
		all[i] = Insertion{Index: i, ID: fmt.Sprintf("%04d", i), Body: rawJSON(t, body(i))}
	}
	if did, err := nodeSession(c).Insert(t.Context(), BatchOptions{}, collection, all, nil); err != nil || len(did.Failures) > 0 {
		t.Fatal(did.Failures, err)
	}
	for _, spec := range indexes {
		c.CreateIndex(t, collection, spec)
	}
	for _, g := range c.Groups {
		if _, err := g.Machine.UpdateStatistics(1<<20, true); err != nil {
			t.Fatal(err)
		}
	}
}

func loadTickets(t *testing.T, groups int) *FakeCluster {
	c := NewFakeCluster(t, 1, groups)
	loadJSON(t, c, "tickets", 3000, func(i int) string {
		return fmt.Sprintf(`{"org":1,"project":%d,"n":%d,"user":"%04d","labels":["a%d","b%d"]}`, i%10, i, i%50, i%3, i%4)
	}, By("org", "project", "-n"), By("n"), By("labels"))
	return c
}

func TestPatternsReadLittle(t *testing.T) {
	after := `"$or":[{"project":{"$gt":5}},{"project":5,"n":{"$lt":40}}]`
	for _, groups := range []int{1, 3} {
		c := loadTickets(t, groups)
		for _, test := range []struct {
			filter, sort string
			req          api.FindRequest
			want         string
		}{
			{`{"org":1,` + after + `}`, `{"project":1,"n":-1}`, api.FindRequest{Limit: 5}, "[0035 0025 0015 0005 2996] 0"},
			{`{"$or":[{"org":1,"project":{"$lt":5}},{"org":1,"project":5,"n":{"$gt":2990}}]}`, `{"project":-1,"n":1}`, api.FindRequest{Limit: 2}, "[2995 0004] 0"},
			{`{"_id":{"$gte":"1500","$lt":"1520"}}`, ``, api.FindRequest{Want: api.WantCount}, "[] 20"},
			{`{"org":1,"project":{"$in":[1,3,4]}}`, `{"n":1}`, api.FindRequest{Skip: 2, Limit: 3, Hint: "org_1_project_1_n_-1"}, "[0004 0011 0013] 0"},
			{`{"$or":[{"_id":{"$in":["2000","0017"]}},{"n":{"$in":[17,2500]}}]}`, ``, api.FindRequest{}, "[0017 2000 2500] 0"},
			{`{"_id":{"$gt":"2990"}}`, ``, api.FindRequest{Want: api.WantCount}, "[] 9"},
			{`{"_id":{"$gte":"1500","$lt":"1520"}}`, `{"user":-1}`, api.FindRequest{Limit: 1}, "[1519] 0"},
			{`{}`, `{"_id":1}`, api.FindRequest{Skip: 20, Limit: 2}, "[0020 0021] 0"},
			{`{"n":{"$gt":1500}}`, ``, api.FindRequest{Want: api.WantCount, Limit: 2}, "[] 2"},
			{`{"n":{"$gt":2996}}`, ``, api.FindRequest{Want: api.WantCount, Limit: 7}, "[] 3"},
			{`{"labels":{"$gt":"a1"}}`, ``, api.FindRequest{Want: api.WantCount, Limit: 3}, "[] 3"},
			{`{"user":{"$gt":"0003"}}`, ``, api.FindRequest{Want: api.WantCount, Limit: 3}, "[] 3"},
			{`{"user":{"$in":[]}}`, ``, api.FindRequest{}, "[] 0"},
			{`{"labels":["c","a1"]}`, ``, api.FindRequest{}, "[] 0"},
			{`{"labels":[]}`, ``, api.FindRequest{}, "[] 0"},
			{`{}`, ``, api.FindRequest{Want: api.WantDistinct, Field: "labels"}, "[] 0"},
		} {
			for _, optimistic := range []bool{true, true, false} { // the first run fills the ID cache
				req := test.req
				req.Collection, req.Filter, req.NoCursor = "tickets", rawJSON(t, test.filter), optimistic
				if test.sort != "" {
					req.Sort = rawJSON(t, test.sort)
				}
				docs, page, err := c.Find(t.Context(), "n1", &req)
				if err != nil {
					t.Errorf("%s: %v", test.filter, err)
					continue
				}
				if got := fmt.Sprint(IdsOf(docs), page.Count); got != test.want {
					t.Errorf("%d groups, %s %s: got %s, want %s", groups, test.filter, test.sort, got, test.want)
				}
				if page.Cost.Docs > 100 || !optimistic && page.Cost.Keys > 500 {
					t.Errorf("%d groups, %s %s, optimistic %v: reads %+v", groups, test.filter, test.sort, optimistic, page.Cost)
				}
			}
		}
	}
}

// An ordered index scan that an $or narrows, or that merges ranges, returns the documents of a collection scan, over several pages.
func TestOrderedOr(t *testing.T) {
	rng := rand.New(rand.NewPCG(testutil.Seed(t), 0))
	of := func(all ...string) string { return all[rng.IntN(len(all))] }
	value := func() string { return of(`1`, `2`, `2.0`, `3`, `"x"`, `null`) }
	c := NewFakeCluster(t, 1, 2)
	index := By("a", "-b", "c")
	index.Name = "abc"
	loadJSON(t, c, "c", 200, func(int) string {
		return fmt.Sprintf(`{"%s":%s,"b":%s,"c":%s}`, of("a", "a", "z"), value(), value(), value())
	}, index)
	merged := 0
	for range 800 {
		var branches []string
		for range 2 + rng.IntN(2) {
			var tests []string
			for _, field := range []string{"a", "b", "c"}[:1+rng.IntN(3)] {
				tests = append(tests, fmt.Sprintf(`"%s":{"%s":%s}`, field, of("$eq", "$eq", "$eq", "$gt", "$lte", "$ne"), value()))
			}
			branches = append(branches, "{"+strings.Join(tests, ",")+"}")
		}
		or := `"$or":[` + strings.Join(branches, ",") + `]`
		list := `"a":{"$in":[` + value() + `,1,` + value() + `]}`
		filter := `{` + of(or, or, `"a":2,`+or, list+`,`+or, list, list+`,"b":{"$gt":1}`, list+`,"b":{"$in":[1,3]}`, list+`,"c":{"$ne":2}`) + `}`
		sort := of(`{"a":1,"b":-1}`, `{"a":-1,"b":1,"c":-1}`, `{"b":1}`, `{"b":-1,"c":1}`, `{"c":1}`)
		req := api.FindRequest{Collection: "c", Filter: rawJSON(t, filter), Sort: rawJSON(t, sort), MaxDocs: 7, Limit: 20, Hint: "abc"}
		req.Skip, req.Explain = uint64(rng.IntN(2)*rng.IntN(20)), true
		if rng.IntN(2) == 0 {
			req.MaxDocs, req.Limit, req.NoCursor = 0, uint64(1+rng.IntN(30)), true
		}
		got, _, uses := c.All(t, &req)
		if strings.Contains(uses[0].How, "merged") {
			merged++
		}
		req.Hint = api.Natural
		if want, _, _ := c.All(t, &req); !slices.Equal(got, want) {
			t.Fatalf("%s by %s: got %v, want %v", filter, sort, got, want)
		}
	}
	if merged < 50 {
		t.Errorf("%d plans have merged ranges", merged)
	}
}

// A merge of ranges gives way to a sort if one key has too many entries.
func TestMergeOfLongRuns(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	loadJSON(t, c, "c", 2500, func(i int) string { return fmt.Sprintf(`{"a":%d,"b":%d}`, i%2, i/2497) }, By("a", "b"))
	req := api.FindRequest{Collection: "c", Filter: rawJSON(t, `{"a":{"$in":[0,1]}}`), Sort: rawJSON(t, `{"b":-1}`), Limit: 5, NoCursor: true}
	if got, _, _ := c.All(t, &req); fmt.Sprint(got) != "[2497 2498 2499 0000 0001]" {
		t.Error(got)
	}
}

// An $or of IDs and an indexed field finds IDs of every type, each once, over several pages.
func TestOrWithIDs(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	values := []string{`1`, `2.5`, `256`, `"a"`, `"a\u0000"`, `"b"`, `{"$oid":"650000000000000000000000"}`, `{"$oid":"6500000000000000000000ff"}`}
	for i, v := range values {
		id, err := doc.IDOf(doc.Raw(Value(t, v)))
		if err != nil {
			t.Fatal(err)
		}
		c.Put("n1", "c", id, M{"k": i % 3})
	}
	c.CreateIndex(t, "c", By("k"))
	for i, v := range append(values, `1.0`, `7`, `"c"`) {
		filter := rawJSON(t, `{"$or":[{"_id":`+v+`},{"k":1},{"_id":{"$in":["b",256]},"z":null}]}`)
		got, _, _ := c.All(t, &api.FindRequest{Collection: "c", Filter: filter, RequireIndex: true, MaxDocs: uint32(i % 2 * 2), NoCursor: true})
		if want, _, _ := c.All(t, &api.FindRequest{Collection: "c", Filter: filter, Hint: api.Natural}); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", v, got, want)
		}
	}
}

// A distinct that skips through a multikey index returns the values of a collection scan, also beside the writes of
// a transaction.
func TestDistinctSkipsElements(t *testing.T) {
	rng := rand.New(rand.NewPCG(testutil.Seed(t), 0))
	values := []string{
		`1`, `2`, `"x"`, `null`, `[]`, `[null]`, `[[]]`, `[1,3]`, `[[1,3]]`, `[[4],"y"]`, `{}`, `{"b":1}`, `{"b":null}`, `{"b":[]}`,
		`{"b":[2,[5]]}`, `[{"b":5},{"b":[6]}]`, `[[{"b":6}]]`, `[{"b":[[6]]},7]`,
	}
	c, skipped := NewFakeCluster(t, 1, 2), 0
	for turn := range 120 {
		name, path := fmt.Sprint("c", turn), []string{"a", "a.b"}[turn%2]
		rng.Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
		some := append(values[:2:2], `[1,"x",null]`, []string{`[2,6]`, `[{"b":2},{"b":[1,6]}]`}[turn%2])
		loadJSON(t, c, name, 20, func(int) string {
			return fmt.Sprintf(`{"%c":%s,"n":%d}`, "aaaz"[rng.IntN(4)], some[rng.IntN(len(some))], rng.IntN(3))
		}, By([]string{"", "-"}[turn/2%2]+path, "n"))
		req := api.FindRequest{Collection: name, Want: api.WantDistinct, Field: path, NoCursor: turn%3 == 0, Explain: true}
		for _, deleted := range rng.Perm(20)[:turn%5*2] {
			req.Own = append(req.Own, api.Document{ID: fmt.Sprintf("%04d", deleted)})
		}
		_, _, uses, got := c.Read(t, &req)
		if strings.Contains(uses[0].How, "for each value") {
			skipped++
		}
		req.Hint = api.Natural
		if _, _, _, want := c.Read(t, &req); got != want {
			t.Fatalf("turn %d: got %s, want %s", turn, got, want)
		}
	}
	if skipped < 20 {
		t.Errorf("%d queries have skipped", skipped)
	}
}

// A count that has stopped at its limit depends on the documents that it has counted, and one below it on all.
func TestLimitedCountInTransaction(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	loadJSON(t, c, "c", 4, func(i int) string { return fmt.Sprintf(`{"a":%d,"b":%d}`, i, i) }, By("a"))
	for _, field := range []string{"a", "b"} {
		for _, test := range []struct{ count, next int }{{2, 0}, {1, 3}} {
			tx := nodeSession(c).Begin(session.Options{})
			page, err := tx.Query(t.Context(), api.FindRequest{Collection: "c", Want: api.WantCount, Limit: 2, Filter: Body(t, M{field: M{"$gt": 1}})})
			if err != nil || page.Count != uint64(test.count) {
				t.Fatal(page, err)
			}
			c.Put("n1", "c", "0003", M{"a": test.next, "b": test.next})
			if _, err = tx.Write(t.Context(), "c", api.WriteItem{Op: api.OpPut, ID: "other", Body: Body(t, M{})}); err == nil {
				_, err = tx.Commit(t.Context())
			}
			if router.CodeOf(err) != api.CodeTxnConflict {
				t.Errorf("a count of %d by %s: %v", test.count, field, err)
			}
		}
	}
}

// storageAtLevel reports another cluster level than the latest, which all groups of a FakeCluster have.
type storageAtLevel struct {
	scan.Storage
	level placement.Level
}

func (s storageAtLevel) Level() placement.Level { return s.level }

// A gateway of 0.2.0 sets First in a count without a limit, so a shard group ignores it below cluster level 5.
func TestCountForOlderGateway(t *testing.T) {
	for level, want := range map[placement.Level]uint64{placement.Level3: 5, placement.Level5: 2} {
		c := NewFakeCluster(t, 1, 1)
		for i := range 5 {
			c.Put("n1", "c", fmt.Sprint(i), M{})
		}
		collection, _ := c.Places.View().Collection("c")
		q := &scan.Request{First: 2}
		q.Want, q.In.Collection = api.WantCount, collection.ID
		q.Filter, _ = query.ParseFilter(nil, query.Options{})
		for _, g := range c.Groups {
			snapshot := g.Machine.Read(0, q.Footprint())
			got, err := scan.Run(t.Context(), q, storageAtLevel{snapshot, level})
			snapshot.Close()
			if err != nil {
				t.Fatal(err)
			}
			if got.Count != want {
				t.Errorf("level %d: counted %d, want %d", level, got.Count, want)
			}
		}
	}
}

// A limit after other stages requests few documents, and the others only if the stages drop too many. Both
// requests see one instant.
func TestLateLimit(t *testing.T) {
	c := loadTickets(t, 2)
	loadJSON(t, c, "users", 45, func(i int) string { return fmt.Sprintf(`{"team":%d}`, i) })
	join := `{"$lookup":{"from":"users","localField":"user","foreignField":"_id","as":"u"}},{"$unwind":"$u"},`
	for stages, few := range map[string]bool{
		`{"$sort":{"n":-1}},` + join:                                       true,
		`{"$sort":{"user":1}},{"$skip":55},` + join + `{"$skip":3},`:       true,
		`{"$unionWith":"users"},`:                                          true,
		`{"$match":{"org":1}},{"$match":{}},{"$sort":{"n":-1}},`:           true,
		`{"$unwind":"$labels"},`:                                           true,
		`{"$sort":{"n":-1}},` + join + `{"$match":{"u.team":10}},`:         false,
		`{"$skip":1},{"$set":{"p":"$project"}},{"$match":{"p":1}},`:        false,
		`{"$match":{"n":{"$lt":40}}},` + join + `{"$match":{"u.team":1}},`: false,
	} {
		all := observeQuery(t, nodeSession(c), pipelineOver(t, "tickets", `[`+stages+`{"$project":{"n":1}}]`), func(*api.FindRequest) {})
		got := observeQuery(t, nodeSession(c), pipelineOver(t, "tickets", `[`+stages+`{"$limit":10},{"$project":{"n":1}}]`), func(req *api.FindRequest) {
			if few && req.Collection == "tickets" && (req.Limit == 0 || req.Limit > 100) {
				t.Errorf("%s requests %d documents", stages, req.Limit)
			}
		})
		if want := all[:min(len(all), 10)]; len(got) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", stages, got, want)
		}
	}

	// At a later instant, the second request would return the last document of the first one again.
	inserted := 0
	stages := `[{"$project":{"m":"$n"}},{"$match":{"m":{"$gte":7}}},{"$limit":2},{"$unset":"_id"}]`
	got := observeQuery(t, nodeSession(c), pipelineOver(t, "tickets", stages), func(*api.FindRequest) {
		inserted++
		c.Put("n1", "tickets", fmt.Sprint("-", inserted), M{"n": -1})
	})
	if fmt.Sprint(got) != `[{"m":7} {"m":8}]` {
		t.Errorf("beside inserts: %v", got)
	}
}

// A transaction that deletes each result of a pipeline with a late limit still gets all of them.
func TestLateLimitBesideOwnWrites(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	loadJSON(t, c, "c", 40, func(i int) string { return fmt.Sprintf(`{"n":%d}`, i) })
	s, ctx := nodeSession(c), t.Context()
	q := pipelineOver(t, "c", `[{"$project":{"m":"$n"}},{"$match":{"m":{"$gte":7}}},{"$limit":2}]`)
	q.Tx = s.Begin(session.Options{})
	cur, err := s.Query(ctx, q)
	if err != nil {
		t.Fatal(err)
	}
	defer cur.Close()
	for _, want := range []int64{7, 8} {
		d, err := cur.Next(ctx)
		if err != nil || intField(d, "m") != want {
			t.Fatalf("got %s, %v; want %d", d, err, want)
		}
		if _, err := q.Tx.Write(ctx, "c", api.WriteItem{Op: api.OpDelete, ID: fmt.Sprintf("%04d", want)}); err != nil {
			t.Fatal(err)
		}
	}
}

// The retry of an insert does not claim that a document exists which a duplicate value has kept out.
func TestRetriedDuplicateWithoutHolder(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "c", "holder", M{"k": 0})
	c.CreateUnique(t, "c", By("k"))
	options := BatchOptions{Retry: &OperationID{Key: "session", Number: 1}}
	all := []Insertion{{ID: "a", Body: Body(t, M{"k": 1})}, {Index: 1, ID: "b", Body: Body(t, M{"k": 0})}}
	for attempt := range 2 {
		did, err := nodeSession(c).Insert(t.Context(), options, "c", all, nil)
		if err != nil || did.Inserted != 1 || len(did.Failures) != 1 || router.CodeOf(did.Failures[0].Err) != api.CodeDuplicateValue {
			t.Errorf("attempt %d: %+v, %v", attempt, did, err)
		}
		c.Put("n1", "c", "holder", M{"k": 9})
	}
}

// Duplicate values cost an unordered insert no transactions of their own, and a retry reports them alike.
func TestInsertWithDuplicateValues(t *testing.T) {
	rng := rand.New(rand.NewPCG(testutil.Seed(t), 0))
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "c", "first", M{"k": -1})
	c.CreateUnique(t, "c", By("k"))
	ids, values := map[int]bool{}, map[int]bool{}
	logged := func() (n uint64) {
		for _, g := range c.Groups {
			n += g.Machine.Applied()
		}
		return n
	}
	for turn := range 12 {
		options := BatchOptions{Ordered: turn%3 == 1, Retry: &OperationID{Key: "session", Number: int64(turn)}}
		var all []Insertion
		var want []string
		for i := range 60 {
			id, value := rng.IntN(600), rng.IntN(300)
			if slices.ContainsFunc(all, func(in Insertion) bool { return in.ID == fmt.Sprint(id) }) {
				id = 1000 + 60*turn + i
			}
			all = append(all, Insertion{Index: i, ID: fmt.Sprint(id), Body: Body(t, M{"k": value})})
			switch {
			case options.Ordered && len(want) > 0:
			case ids[id] || values[value]:
				want = append(want, fmt.Sprint(i, ids[id], !ids[id]))
			default:
				ids[id], values[value] = true, true
			}
		}
		for attempt := range 2 {
			before := logged()
			did, err := nodeSession(c).Insert(t.Context(), options, "c", all, func(InsertFailure) *api.Error { return &api.Error{Mongo: 11000} })
			var got []string
			for _, f := range did.Failures {
				got = append(got, fmt.Sprint(f.Index, errors.Is(f.Err, errIDExists), router.CodeOf(f.Err) == api.CodeDuplicateValue))
			}
			if entries := logged() - before; err != nil || !slices.Equal(got, want) || entries > 20 {
				t.Fatalf("turn %d, attempt %d: %d entries, %v\ngot  %v\nwant %v", turn, attempt, entries, err, got, want)
			}
		}
	}
	if size, err := nodeSession(c).Size(t.Context(), "c"); err != nil || size.Count != uint64(1+len(ids)) {
		t.Errorf("%+v, %v; want %d documents", size, err, 1+len(ids))
	}
}
