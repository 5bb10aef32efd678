package exec

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/scan"
	. "github.com/impossibledb/idb/router/routertest"
)

var learnRounds = flag.Int("learn-rounds", 4000, "how many rounds BenchmarkLearningCost measures")

const orderCount = 6000

// orders is a cluster whose collection misleads the estimates.
type orders struct {
	*FakeCluster
	t       testing.TB
	indexes []string
}

// order is the i-th oldest. Its city determines its region, and its age its status and its stage.
func order(i int) M {
	status := "done"
	switch {
	case i < 160:
		status = "archived"
	case i >= orderCount-160:
		status = "open"
	case i%1000 == 0:
		status = "disputed"
	}
	return M{"created": i, "status": status, "stage": i / 600, "city": i % 10, "region": i % 10, "batch": i, "user": i % 300}
}

func newOrders(t testing.TB, fields ...string) *orders {
	slice := scan.TimeSlice
	t.Cleanup(func() { scan.TimeSlice = slice })
	scan.TimeSlice = time.Hour // counts must not depend on the machine
	c := &orders{FakeCluster: NewFakeCluster(t, 1, 2), t: t}
	c.put(0, orderCount, order)
	for _, field := range fields {
		c.index(field)
	}
	return c
}

func (c *orders) index(fields ...string) {
	spec := By(fields...)
	c.CreateIndex(c.t, "orders", spec)
	c.indexes = append(c.indexes, spec.DefaultName())
	for _, g := range c.Groups {
		if _, err := g.Machine.UpdateStatistics(math.MaxInt, true); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c *orders) put(from, to int, body func(int) M) {
	for ; from < to; from += 1000 {
		req := &api.WriteRequest{Collection: "orders"}
		for i := from; i < min(to, from+1000); i++ {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("o%05d", i), Body: Body(c.t, body(i))})
		}
		reply, err := c.Write("n1", req)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, res := range reply.Results {
			if res.Error != nil {
				c.t.Fatal(res.Error)
			}
		}
	}
}

func (c *orders) query(filter, sort string, limit uint64) api.FindRequest {
	return api.FindRequest{Collection: "orders", Filter: Value(c.t, filter), Sort: Value(c.t, sort), Limit: limit}
}

func (c *orders) latest(status string) api.FindRequest {
	return c.query(fmt.Sprintf(`{"status":%q}`, status), `{"created":-1}`, 1)
}

// work runs a query, and weighs the entries and documents that it has read as fsm/plan/cost.go does.
func (c *orders) work(q api.FindRequest) float64 {
	c.t.Helper()
	reads := Component[*Executor](c.Nodes["n1"].Router)
	scans := reads.QueryStats().Plans["scan"]
	_, page, err := c.Find(c.t.Context(), "n1", &q)
	if err != nil {
		c.t.Fatal(err)
	}
	if reads.QueryStats().Plans["scan"] > scans {
		return 2.5 * float64(page.Cost.Docs)
	}
	return 0.5*float64(page.Cost.Keys) + 15*float64(page.Cost.Docs)
}

func (c *orders) repeat(q api.FindRequest, n int) (mean float64) {
	for range n {
		mean += c.work(q) / float64(n)
	}
	return mean
}

// best is the work of the best hint.
func (c *orders) best(q api.FindRequest) float64 {
	least := math.Inf(1)
	for _, q.Hint = range append([]string{noIndex}, c.indexes...) {
		// An index on a field that the query does not name is the slowest by far.
		if field, _, _ := strings.Cut(q.Hint, "_"); q.Hint == noIndex || bytes.Contains(slices.Concat(q.Filter, q.Sort), []byte(field)) {
			least = min(least, c.work(q))
		}
	}
	return least
}

func planStats(c *FakeCluster) (sum plan.CacheStats) {
	for _, g := range c.Groups {
		s := g.Machine.PlanStats()
		sum.Trials, sum.Promotions = sum.Trials+s.Trials, sum.Promotions+s.Promotions
	}
	return sum
}

func setLearning(t testing.TB, p plan.Policy) {
	before := plan.Learning
	t.Cleanup(func() { plan.Learning = before })
	plan.Learning = p
}

// TestLearning: where the static plan is at least five times off the best one, the learned plan is within 1.5
// times after 100 executions. Each case runs at a snapshot and as an optimistic read, which learn separately
// here because their projections differ.
func TestLearning(t *testing.T) { InVirtualTime(t, testLearning) }

func testLearning(t *testing.T) {
	c := newOrders(t, "created", "status", "stage", "city", "region", "batch", "user")
	// One batch is far larger than all others, and newer than the statistics.
	c.put(orderCount, orderCount+600, func(i int) M { return M{"created": -i, "batch": 1e6, "user": 1000 + i%300} })
	random := rand.New(rand.NewPCG(1, 2))
	for n, test := range []struct {
		name    string
		queries []api.FindRequest // of one shape; the static plan is bad for the first
	}{
		{"correlated fields", []api.FindRequest{c.query(`{"city":3,"region":3}`, `{"created":-1}`, 3), c.query(`{"city":8,"region":8}`, `{"created":-1}`, 3)}},
		{"a field correlated with the sort", []api.FindRequest{c.latest("archived")}},
		{"a field correlated with the ID", []api.FindRequest{c.query(`{"stage":9}`, "", 1), c.query(`{"stage":8}`, "", 1)}},
		{"a frequent value that the statistics lack", []api.FindRequest{c.query(`{"batch":1000000,"user":1007}`, "", 0), c.query(`{"batch":1000000,"user":1250}`, "", 0)}},
		{"skewed values that need different plans", []api.FindRequest{c.latest("archived"), c.latest("open"), c.latest("done"), c.latest("disputed")}},
	} {
		for _, optimistic := range []bool{false, true} {
			queries := slices.Clone(test.queries)
			for i := range queries {
				queries[i].NoCursor, queries[i].Fields = optimistic, Value(t, fmt.Sprintf(`{"other%d%t":0}`, n, optimistic))
			}
			static, best := c.work(queries[0]), c.best(queries[0])
			if static < 5*best {
				t.Errorf("%s, optimistic %t: the static plan costs %.0f and the best %.0f, so there is little to learn", test.name, optimistic, static, best)
			}
			for range 99 {
				c.work(queries[random.IntN(len(queries))])
			}
			learned := make([]float64, len(queries))
			for range 10 {
				for i, q := range queries {
					learned[i] += c.work(q) / 10
				}
			}
			t.Logf("%s, optimistic %t: static %.1f times the best plan, learned %.2f times", test.name, optimistic, static/best, learned[0]/best)
			for i, q := range queries {
				if best := c.best(q); learned[i] > 1.5*best {
					t.Errorf("%s, optimistic %t: %s costs %.0f after 100 executions, and the best plan %.0f", test.name, optimistic, doc.Raw(q.Filter), learned[i], best)
				}
			}
		}
	}
}

// TestLearnedPlan follows one query through its life.
func TestLearnedPlan(t *testing.T) { InVirtualTime(t, testLearnedPlan) }

func testLearnedPlan(t *testing.T) {
	c := newOrders(t, "created", "status")
	q := c.latest("archived")
	best := c.best(q)

	// A hint, a cost limit or a filter that can fail teach nothing.
	hinted, limited, failing := q, q, c.query(`{"status":"archived","$expr":{"$divide":[1,1]}}`, `{"created":-1}`, 1)
	hinted.Hint, limited.MaxCost = "created_1", 1e9
	hinted.Filter = c.latest("done").Filter
	static := c.repeat(limited, 10)
	c.repeat(hinted, 10)
	c.repeat(failing, 10)
	if s := planStats(c.FakeCluster); s.Trials > 0 {
		t.Errorf("%d trials", s.Trials)
	}

	c.repeat(q, 20)
	if got := c.repeat(q, 10); got > 1.1*best {
		t.Fatalf("the query costs %.0f, and the best plan %.0f", got, best)
	}
	if got := c.repeat(limited, 10); got != static {
		t.Errorf("with a cost limit, the query costs %.0f, and before learning %.0f", got, static)
	}
	for _, optimistic := range []bool{false, true} {
		for _, planOnly := range []bool{false, true} {
			explain := q
			explain.Explain, explain.NoCursor, explain.PlanOnly = true, optimistic, planOnly
			_, _, uses := c.All(t, &explain)
			for _, u := range uses {
				learned := func(o api.PlanOther) bool {
					return o.Index == "created_1" && strings.HasPrefix(o.Why, "learned: it reads") && o.Cost > 5*u.Cost
				}
				if len(uses) != 2 || u.Index != "status_1" || !slices.ContainsFunc(u.Others, learned) {
					t.Errorf("optimistic %t, plan only %t: %d groups explain %+v", optimistic, planOnly, len(uses), u)
				}
			}
		}
	}

	// A transaction uses the plan, and depends on nothing that a probe or a trial would read.
	narrow := q
	narrow.Narrow = true
	for range 50 {
		if _, page, err := c.Find(t.Context(), "n1", &narrow); err != nil || !page.Narrow || len(page.Searches) != 2 || len(page.IDs) != 160 {
			t.Fatalf("a transaction depends on %d ranges and %d documents: %v", len(page.Searches), len(page.IDs), err)
		}
	}

	// The plan is not used while its index is hidden.
	hide := func(change api.IndexChange) {
		if err := c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "orders", Name: "status_1", Change: change}, new(api.IndexInfo)); err != nil {
			t.Fatal(err)
		}
	}
	hide(api.HideIndex)
	if got := c.work(q); got < 5*best {
		t.Errorf("without the index, the query costs %.0f", got)
	}
	hide(api.ShowIndex)

	// The data changes, and the statistics do not notice: the newest orders are archived too.
	c.repeat(q, 40)
	c.put(orderCount-500, orderCount, func(i int) M { return M{"created": i, "status": "archived"} })
	best = c.best(q)
	if got := c.work(q); got < 5*best {
		t.Fatalf("the learned plan costs %.0f, and the best %.0f: it has not regressed", got, best)
	}
	c.repeat(q, 15)
	if got := c.repeat(q, 10); got > 1.5*best {
		t.Errorf("after the regression, the query costs %.0f, and the best plan %.0f", got, best)
	}

	// A new index starts from the estimates.
	c.put(orderCount-500, orderCount, order)
	c.repeat(q, 20)
	c.index("status", "-created")
	if got, best := c.work(q), c.best(q); got > best {
		t.Errorf("with a new index, the query costs %.0f, and the best plan %.0f", got, best)
	}
}

// TestTrialsLoseLittle: trials that cannot win take a small and shrinking share of the work.
func TestTrialsLoseLittle(t *testing.T) {
	c := newOrders(t, "created", "status")
	q := c.query(`{"status":"archived","user":{"$gte":0}}`, `{"created":-1}`, 10)
	static := c.work(q)
	first, later := c.repeat(q, 100), c.repeat(q, 200)
	if s := planStats(c.FakeCluster); s.Trials == 0 || s.Promotions > 0 || first <= static || first > 1.03*static || later > 1.01*static {
		t.Errorf("%+v: the query costs %.0f, at first with trials %.0f, and later %.0f", s, static, first, later)
	}
}

// TestTrialIsNotValidated: what an optimistic read's trial reads is not in its read set.
func TestTrialIsNotValidated(t *testing.T) { InVirtualTime(t, testTrialIsNotValidated) }

func testTrialIsNotValidated(t *testing.T) {
	setLearning(t, plan.Policy{Frequent: 1, Wins: 100, Margin: 1000})
	c := NewFakeCluster(t, 1, 2)
	FillItems(t, c, 100)
	c.CreateIndex(t, "items", By("n"))
	c.CreateIndex(t, "items", By("city"))
	for range 3 {
		var set ReadSet
		q := api.FindRequest{Collection: "items", Filter: Value(t, `{"n":{"$lt":5}}`), Sort: Value(t, `{"city":1}`), NoCursor: true}
		page, e := Component[*Executor](c.Nodes["n1"].Router).Find(set.With(t.Context()), nil, &q, nil)
		if e != nil || set.Failed() {
			t.Fatal(e)
		}
		read := 0
		for _, r := range set.finds[0].optimistic.reads {
			ids, _, _ := r.seen.Dependencies()
			read += len(ids)
		}
		if read != len(page.Docs) {
			t.Errorf("the read set has %d documents, and the result %d", read, len(page.Docs))
		}
	}
	if s := planStats(c); s.Trials != 3 {
		t.Errorf("%d trials, want 3", s.Trials)
	}
}

// TestFailedProbeIsNotValidated: what a probe has read before it was stopped is not in the read set.
func TestFailedProbeIsNotValidated(t *testing.T) { InVirtualTime(t, testFailedProbeIsNotValidated) }

func testFailedProbeIsNotValidated(t *testing.T) {
	c := newOrders(t, "created", "status")
	q := c.latest("archived")
	for i := 0; i < 20 && planStats(c.FakeCluster).Promotions < 2; i++ {
		c.work(q)
	}
	var set ReadSet
	q.NoCursor = true
	if _, e := Component[*Executor](c.Nodes["n1"].Router).Find(set.With(t.Context()), nil, &q, nil); e != nil || set.Failed() {
		t.Fatal(e)
	}
	docs, ranges := 0, 0
	for _, r := range set.finds[0].optimistic.reads {
		ids, searches, _ := r.seen.Dependencies()
		docs, ranges = docs+len(ids), ranges+len(searches)
	}
	if docs != 160 || ranges != 2 {
		t.Errorf("the read set has %d documents and %d ranges, want 160 and 2", docs, ranges)
	}
}

// TestGroupOrderIgnoresPlan: the groups of a filtered $group come in one order, whichever plan finds the documents.
func TestGroupOrderIgnoresPlan(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	FillItems(t, c, 200)
	c.CreateIndex(t, "items", By("city"))
	q := api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Rome"}`), Want: api.WantGroups, Group: Value(t, `{"_id":"$n"}`)}
	results := map[string]bool{}
	for pick := range uint64(4) {
		c.Nodes["n1"].Router.Opts.AnyPlan, q.NoCursor = 1+pick/2, pick%2 == 0
		_, page, err := c.Find(t.Context(), "n1", &q)
		if err != nil {
			t.Fatal(err)
		}
		results[string(page.Values)] = true
	}
	if len(results) != 1 {
		t.Errorf("%d different orders", len(results))
	}
}

// TestLearningInRounds: a query that takes many requests is compared as a whole. Each round of the collection
// scan is cheaper than the one request that the index needs.
func TestLearningInRounds(t *testing.T) {
	c := newOrders(t, "stage")
	c.Nodes["n1"].Router.Opts.FindDocs = 50
	q := c.query(`{"stage":9}`, "", 2)
	static, best := c.work(q), c.best(q)
	c.repeat(q, 20)
	if got := c.repeat(q, 5); static < 5*best || got > 1.5*best {
		t.Errorf("the query costs %.0f, at first %.0f, and the best plan %.0f", got, static, best)
	}
}

// TestLearnedPlanAndSortLimit: only a sort without an index has a size limit. A learned plan does not bring it back.
func TestLearnedPlanAndSortLimit(t *testing.T) {
	c := newOrders(t, "created", "status")
	q := c.latest("archived")
	q.Limit, q.MaxDocs = 0, 1
	c.repeat(q, 30)
	c.put(1000, orderCount, func(i int) M { return M{"created": -i, "status": "archived"} })
	c.put(159, 160, func(int) M { return M{"created": 1e6, "status": "archived", "pad": strings.Repeat("x", 60_000)} })
	if docs, _, err := c.Find(t.Context(), "n1", &q); err != nil || len(docs) != 1 || planStats(c.FakeCluster).Promotions == 0 {
		t.Errorf("%d documents, %v", len(docs), err)
	}
}

// TestFindByIndexWhileLearning repeats random queries while nearly every request has a trial, so that plans
// change between executions, pages and rounds. The results must be those of a loop over the documents.
func TestFindByIndexWhileLearning(t *testing.T) {
	defer func(d time.Duration) { scan.TimeSlice = d }(scan.TimeSlice)
	setLearning(t, plan.Learning)
	c := NewFakeCluster(t, 2, 3)
	r := anything{rand.New(rand.NewPCG(*indexSeed, 5))}
	stored := map[string]doc.Raw{}
	put := func(n int) {
		for range n {
			id := fmt.Sprintf("%c%03d", 'a'+r.IntN(3), r.IntN(100))
			stored[id] = Value(t, r.document())
			if res := c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]}); res.Error != nil {
				t.Fatal(res.Error)
			}
		}
	}
	put(300)
	for _, spec := range randomIndexes[:9] {
		c.CreateIndex(t, "items", spec)
	}
	c.CreateIndex(t, "items", api.IndexSpec{Name: "stored", Fields: By("city").Fields, Include: []string{"n", "tags"}})
	changed := 0
	for n := range indexQueries() / 2 {
		put(3)
		q := api.FindRequest{Collection: "items", Filter: Value(t, fmt.Sprintf(`{"$and":[%s,%s]}`, r.filter(1), r.filter(2))), MaxDocs: uint32(r.IntN(2) * (5 + r.IntN(20)))}
		q.Sort = Value(t, r.of("", "", `{"n":1}`, `{"n":-1}`, `{"city":-1}`, `{"city":1,"n":-1}`, `{"tags":1}`, `{"_id":-1}`))
		if r.IntN(3) == 0 {
			q.Fields, q.Bare = Value(t, r.of(`{"n":1}`, `{"city":1,"n":1}`, `{"_id":1}`)), true
		}
		switch r.IntN(8) {
		case 0:
			q = api.FindRequest{Collection: "items", Filter: q.Filter, Want: api.WantGroups, Group: Value(t, r.group())}
		case 1:
			q = api.FindRequest{Collection: "items", Filter: q.Filter, Want: api.WantCount}
		case 2:
			q = api.FindRequest{Collection: "items", Filter: q.Filter, Want: api.WantDistinct, Field: r.of("n", "city", "tags")}
		case 3, 4, 5:
			q.Skip, q.Limit = uint64(r.IntN(2)*r.IntN(20)), uint64(1+r.IntN(12))
		}
		wantIDs, wantCount := naive(t, &q, stored)
		var wantText string
		plans := map[string]bool{}
		for i := range 8 {
			// With a wide margin, worse plans win too. The first execution learns nothing and is the reference.
			plan.Learning = plan.Policy{Frequent: uint64(min(i, 1)), Retry: 1, Wins: 1 + r.IntN(2), Margin: []float64{0.75, 2, 1000}[r.IntN(3)]}
			for _, node := range c.Nodes {
				node.Router.Opts.FindDocs = 5 + r.IntN(200)
			}
			if scan.TimeSlice = time.Hour; r.IntN(8) == 0 {
				scan.TimeSlice = 0
			}
			q.NoCursor, q.Explain = r.IntN(2) == 0, i%2 == 0
			ids, count, uses, text := c.Read(t, &q)
			if q.Want == api.WantGroups { // in the order of the response
				_, page, err := c.Find(t.Context(), "n2", &q)
				if err != nil || text != naiveGroups(t, &q, stored) {
					t.Fatalf("seed %d, query %d, execution %d: the groups are %s: %v", *indexSeed, n, i, text, err)
				}
				text = fmt.Sprintf("%x", page.Values)
			}
			if wantText = cmp.Or(wantText, text); !slices.Equal(ids, wantIDs) || count != wantCount || text != wantText {
				t.Fatalf("seed %d, query %d, execution %d: %s sorted by %s, skip %d, limit %d:\n%v, %d\n%v, %d\n%s\n%s\n%+v",
					*indexSeed, n, i, doc.Raw(q.Filter), doc.Form2.AppendJSON(nil, q.Sort), q.Skip, q.Limit, ids, count, wantIDs, wantCount, text, wantText, uses)
			}
			if len(uses) > 0 {
				plans[uses[0].Index] = true
			}
		}
		changed += min(1, max(0, len(plans)-1))
	}
	s := planStats(c)
	t.Logf("%d trials and %d promotions; %d of %d queries changed their index", s.Trials, s.Promotions, changed, indexQueries()/2)
	if indexQueries() >= 150 && (s.Trials < 300 || s.Promotions < 100 || changed < 8) {
		t.Error("too little was learned for the test to mean much")
	}
}

// BenchmarkLearningCost compares the CPU time of queries with and without learning, in short alternating rounds.
// There is neither a network nor Raft, so the share of the bookkeeping is larger than in a server.
func BenchmarkLearningCost(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	c, on := newOrders(b, "created", "status", "batch", "user"), plan.Learning
	setLearning(b, on)
	cpu := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	count := c.query(`{"user":7}`, "", 0)
	count.Want = api.WantCount
	for _, test := range []struct {
		name  string
		q     api.FindRequest
		times int
	}{
		{"a wasteful query without a better plan", c.query(`{"status":"archived","city":3}`, `{"created":-1}`, 10), 1},
		{"one document", c.query(`{"created":77}`, "", 0), 5},
		{"two conditions", c.query(`{"batch":301,"user":1}`, "", 0), 5},
		{"a sorted page", c.query(`{"created":{"$gt":500}}`, `{"created":1}`, 10), 3},
		{"a count", count, 5},
	} {
		test.q.NoCursor = true
		round := func(p plan.Policy) float64 {
			plan.Learning = p
			before := cpu()
			for range test.times {
				if _, _, err := c.Find(b.Context(), "n1", &test.q); err != nil {
					b.Fatal(err)
				}
			}
			return float64(cpu()-before) / float64(time.Microsecond) / float64(test.times)
		}
		var ratios, without []float64
		for i := range *learnRounds {
			var plain, learning float64
			if i%2 == 0 {
				plain, learning = round(plan.Policy{}), round(on)
			} else {
				learning, plain = round(on), round(plan.Policy{})
			}
			ratios, without = append(ratios, learning/plain), append(without, plain)
		}
		slices.Sort(ratios)
		slices.Sort(without)
		extra := 100 * (ratios[len(ratios)/2] - 1)
		b.Logf("%s: %.1f µs of CPU without learning, and %+.2f %% with it", test.name, without[len(without)/2], extra)
		if extra > 2 {
			b.Errorf("%s: want at most 2 %%", test.name)
		}
	}
}
