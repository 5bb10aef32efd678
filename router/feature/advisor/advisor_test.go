package advisor_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/feature/advisor"
	. "github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
)

const orders = 600

// rig is a cluster with the collection "orders". Its queries go to n2, and its job runs at leader.
type rig struct {
	*FakeCluster
	t      *testing.T
	leader placement.NodeID
	calls  int
}

func run(t *testing.T, test func(r *rig)) { runInGroups(t, 1, test) }

func runInGroups(t *testing.T, groups int, test func(r *rig)) {
	t.Parallel()
	InVirtualTime(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Minute) // also after a failure, the idle workers end
		r := &rig{FakeCluster: NewFakeCluster(t, 3, groups), t: t, leader: "n1"}
		req := &api.WriteRequest{Collection: "orders"}
		for i := range orders {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("o", i), Body: Body(t, order(i, 0))})
		}
		if _, err := r.Write("n1", req); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // the import is not the collection's rate of writes
		test(r)
	})
}

func order(i, revision int) M {
	return M{
		"customer": fmt.Sprint("secret", i%200), "shop": i % 20, "created": i, "total": i % 97, "code": i, "open": i%50 == 0,
		"tags": []int{revision, revision + 1000, revision + 2000, revision + 3000},
	}
}

func (r *rig) engine(node placement.NodeID) *engine.Engine {
	return Component[*engine.Engine](r.Nodes[node].Router)
}

func (r *rig) alter(req api.AlterRequest) *api.Error {
	req.Name = "orders"
	_, e := r.engine("n1").NewSession(nil).Alter(r.t.Context(), &req)
	r.ReconcileIndexes(r.t)
	return e
}

func (r *rig) set(settings string) {
	r.t.Helper()
	if e := r.alter(api.AlterRequest{Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyIndexing, Body: Value(r.t, settings)}}); e != nil {
		r.t.Fatal(e)
	}
}

// find runs queries: a filter in which # is a changing number, optionally followed by "|" and a sort.
func (r *rig) find(times int, queries ...string) {
	r.t.Helper()
	for range times {
		for _, text := range queries {
			r.calls++
			filter, sort, sorted := strings.Cut(strings.ReplaceAll(text, "#", fmt.Sprint(r.calls%20)), "|")
			req := &api.FindRequest{Collection: "orders", Filter: Value(r.t, filter), NoCursor: true}
			if sorted {
				req.Sort, req.Limit = Value(r.t, sort), 3
			}
			r.send(req)
		}
	}
}

func (r *rig) send(req *api.FindRequest) {
	r.t.Helper()
	if _, _, err := r.Find(r.t.Context(), "n2", req); err != nil {
		r.t.Fatal(err)
	}
}

// churn changes all tags of some documents.
func (r *rig) churn(n int) {
	req := &api.WriteRequest{Collection: "orders"}
	r.calls++
	for i := range n {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("o", i), Body: Body(r.t, order(i, 100+r.calls))})
	}
	if _, err := r.Write("n1", req); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) step() (err error) {
	time.Sleep(advisor.Interval)
	service, _ := engine.ServiceOf[*advisor.Advisor](r.engine(r.leader))
	for _, job := range service.Jobs(r.Places.View()) {
		_, _, err = job.Step(r.t.Context(), new(jobs.Run), nil)
	}
	r.ReconcileIndexes(r.t)
	return err
}

// steps runs the job, with some load before each step.
func (r *rig) steps(n int, load func()) {
	r.t.Helper()
	for range n {
		load()
		if err := r.step(); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *rig) asking(queries ...string) func() { return func() { r.find(4, queries...) } }

func (r *rig) advice() *api.IndexAdvice {
	r.t.Helper()
	advice := new(api.IndexAdvice)
	if err := r.Serve("n3", api.KindIndexAdvice, &api.IndexAdviceRequest{Collection: "orders"}, advice); err != nil {
		r.t.Fatal(err)
	}
	return advice
}

func (r *rig) expect(reports []api.IndexReport, want ...string) {
	r.t.Helper()
	var got []string
	for _, x := range reports {
		got = append(got, strings.Join(strings.Fields(fmt.Sprint(x.Action, " ", strings.Join(x.Fields, ","), " ", strings.Join(x.Include, "+"), " ", x.Where)), " "))
	}
	if !slices.Equal(got, want) {
		text, _ := json.MarshalIndent(reports, "", " ")
		r.t.Fatalf("got %q, want %q\n%s", got, want, text)
	}
}

func (r *rig) expectIndexes(want ...string) {
	r.t.Helper()
	c, _ := r.Places.View().Collection("orders")
	var got []string
	for _, x := range c.IndexInfos() {
		name := x.Spec.DefaultName()
		if x.Spec.Hidden {
			name += " hidden"
		}
		got = append(got, name)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.t.Fatalf("the indexes are %q, want %q\n%+v", got, want, r.advice().Decisions)
	}
}

func automatic(fields ...string) api.IndexSpec {
	spec := By(fields...)
	spec.Name = spec.AutomaticName()
	return spec
}

func byFields(reports []api.IndexReport) []api.IndexReport {
	return slices.SortedFunc(slices.Values(reports), func(a, b api.IndexReport) int { return slices.Compare(a.Fields, b.Fields) })
}

func TestProposals(t *testing.T) {
	for name, c := range map[string]struct{ queries, want []string }{
		"equality, sort, range": {[]string{`{"total":{"$gt":#},"shop":#}|{"created":-1}`}, []string{"create shop,-created,total"}},
		"merged":                {[]string{`{"customer":"secret#","shop":#}`, `{"shop":#}`, `{"shop":#,"customer":"secret#"}|{"total":1}`}, []string{"create shop,customer,total"}},
		"newest":                {[]string{`{"shop":#}|{"_updatedAt":-1}`}, []string{"create shop,-_updatedAt"}},
		"partial":               {[]string{`{"shop":#,"open":true}`}, []string{`create shop {"open":true}`}},
		"changing boolean":      {[]string{`{"open":true,"code":#}`, `{"open":false,"code":#}`}, []string{"create code,open"}},
		"union":                 {[]string{`{"$or":[{"code":#},{"customer":"secret#"}]}`}, []string{"create code", "create customer"}},
		"not selective":         {[]string{`{"total":{"$gte":#}}`, `{"_id":"o#"}`, `{}`}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.find(3, c.queries...)
				advice := r.advice()
				r.expect(byFields(advice.Proposals), c.want...)
				history, _ := r.engine("n2").Reads.QueryHistory(0).Encode()
				if text := fmt.Sprint(advice, string(history)); strings.Contains(text, "secret") {
					r.t.Errorf("a value is shown or stored: %s", text)
				}
			})
		})
	}
}

func TestCostsOfCoveringIndex(t *testing.T) {
	run(t, func(r *rig) {
		r.send(&api.FindRequest{Collection: "orders", Want: api.WantGroups, Filter: Value(r.t, `{"shop":3}`), Group: Value(r.t, `{"_id":null,"n":{"$sum":"$total"}}`)})
		r.send(&api.FindRequest{Collection: "orders", Want: api.WantChanged, Filter: Value(r.t, `{"tags":7}`), Update: Value(r.t, `{"$set":{"a":1}}`)})
		r.churn(10)
		all := byFields(r.advice().Proposals)
		r.expect(all, "create shop total", "create tags")
		// Each write ends four entries of the tags, and adds four.
		if shop, tags := all[0], all[1]; shop.Entries != 0 || tags.Entries != 10*8*60 || tags.Bytes < 4*orders*24 || tags.GainMicros <= 0 || tags.Queries[0].What != "update" {
			r.t.Errorf("%+v", all)
		}
		r.set(`{"mode":"off"}`)
		r.expect(r.advice().Proposals)
	})
}

func TestRemovals(t *testing.T) {
	run(t, func(r *rig) {
		ttl := By("seen")
		ttl.Expires = true
		for _, spec := range []api.IndexSpec{By("shop"), By("shop", "created"), By("total"), ttl} {
			r.CreateIndex(r.t, "orders", spec)
		}
		r.set(`{"mode":"auto","unusedSeconds":30}`)
		load := r.asking(`{"shop":#}|{"created":1}`)
		load()
		r.expect(r.advice().Removals, "drop shop")
		r.steps(25, load)
		r.expect(r.advice().Removals, "drop shop", "drop total")
		r.expectIndexes("seen_1", "shop_1", "shop_1_created_1", "total_1") // they are a user's
		r.Down["n2"] = true
		r.expect(r.advice().Removals, "drop shop")
	})
}

func TestFollowsWorkload(t *testing.T) {
	run(t, func(r *rig) {
		r.set(`{"mode":"auto","unusedSeconds":60}`)
		before, after := r.asking(`{"customer":"secret#"}`), r.asking(`{"$or":[{"code":#},{"created":#}]}`)
		r.steps(3, before)
		r.expectIndexes("customer_1 hidden")
		r.steps(30, before)
		decisions := r.advice().Decisions
		r.expect(decisions, "build customer", "publish customer")
		if d := decisions[1]; !d.Measured || d.Queries[0].WithoutMicros != orders*2.5 || d.Queries[0].WithMicros > 100 {
			r.t.Errorf("%+v", d)
		}
		r.steps(16, after)
		r.expectIndexes("code_1", "created_1", "customer_1 hidden")
		r.steps(3, before)
		r.expectIndexes("code_1", "created_1", "customer_1")
		r.steps(30, after)
		r.expectIndexes("code_1", "created_1")
	})
}

// expectRestoredBy lets the job hide an unused index, and then runs one query, which must bring it back for good.
func (r *rig) expectRestoredBy(query func()) {
	r.t.Helper()
	r.CreateIndex(r.t, "orders", automatic("code"))
	r.set(`{"mode":"auto","unusedSeconds":120}`)
	other := r.asking(`{"_id":"o#"}`)
	for i := 0; i < 60 && len(r.advice().Decisions) < 2; i++ {
		r.steps(1, other)
	}
	r.steps(7, other)
	r.expectIndexes("code_1 hidden")
	query()
	r.steps(8, other)
	r.expect(r.advice().Decisions, "adopt code", "hide code", "restore code")
}

func TestRareQueryRestoresIndexOnce(t *testing.T) {
	run(t, func(r *rig) { r.expectRestoredBy(func() { r.find(1, `{"code":#}`) }) })
}

func TestRefusedQueryRestoresIndex(t *testing.T) {
	run(t, func(r *rig) {
		r.expectRestoredBy(func() {
			req := &api.FindRequest{Collection: "orders", Filter: Value(r.t, `{"code":7}`), RequireIndex: true}
			if _, _, err := r.Find(r.t.Context(), "n2", req); err == nil {
				r.t.Fatal("the query has used a hidden index")
			}
		})
	})
}

// The estimate knows nothing of arrays, which keep an index from serving a sort.
func TestRejectsWhatReplaysRefute(t *testing.T) {
	run(t, func(r *rig) {
		r.set(`{"mode":"auto"}`)
		r.steps(15, r.asking(`{}|{"tags":1}`))
		r.expect(r.advice().Decisions, "build tags", "reject tags")
		r.expectIndexes()
	})
}

func TestRevertsHarmfulIndex(t *testing.T) {
	run(t, func(r *rig) {
		r.CreateIndex(r.t, "orders", automatic("tags"))
		r.set(`{"mode":"auto"}`)
		r.steps(36, func() {
			r.churn(40)
			r.find(1, `{"tags":99999}`)
		})
		r.expect(r.advice().Decisions, "adopt tags", "revert tags", "drop tags")
		r.expectIndexes()
	})
}

func TestBudget(t *testing.T) {
	run(t, func(r *rig) {
		load := func() {
			r.find(4, `{"code":#}`)
			r.find(2, `{"created":#}`)
		}
		r.set(`{"mode":"auto","maxBytes":1000}`)
		r.steps(6, load)
		r.expectIndexes()
		r.set(`{"mode":"auto","maxIndexes":2}`)
		r.steps(6, load)
		r.expectIndexes("code_1", "created_1")
		r.set(`{"mode":"auto","maxIndexes":1}`)
		r.steps(18, load)
		r.expectIndexes("code_1")
		r.steps(40, r.asking(`{"customer":"secret#"}`))
		r.expectIndexes("customer_1")
	})
}

func TestUsersPrevail(t *testing.T) {
	run(t, func(r *rig) {
		r.set(`{"mode":"auto"}`)
		load := r.asking(`{"code":#}`, `{"created":#}`, `{"customer":"secret#"}`, `{"total":#}`)
		r.steps(6, load)
		hidden := automatic("code")
		hidden.Hidden = true
		for action, spec := range map[api.AlterAction]api.IndexSpec{
			api.AlterHideIndex: hidden, api.AlterDropIndex: automatic("created"), api.AlterCreateIndex: By("customer"), api.AlterExpireIndex: automatic("total"),
		} {
			if e := r.alter(api.AlterRequest{Action: action, Index: api.IndexInfo{Spec: spec}}); e != nil {
				r.t.Fatal(e)
			}
		}
		r.steps(20, r.asking(`{"created":#}`, `{"customer":"secret#"}`))
		r.expectIndexes("code_1 hidden", "customer_1", "total_1")
		c, _ := r.Places.View().Collection("orders")
		if _, ok := c.Index("customer_1"); !ok {
			r.t.Error("the user's index was dropped instead of the automatic one")
		}
	})
}

func TestKeepsHintedIndex(t *testing.T) {
	run(t, func(r *rig) {
		spec := automatic("total")
		r.CreateIndex(r.t, "orders", spec)
		r.set(`{"mode":"auto"}`)
		r.steps(5, func() {
			r.send(&api.FindRequest{Collection: "orders", Filter: Value(r.t, `{"total":{"$gte":0}}`), Hint: spec.Name})
		})
		r.expect(r.advice().Decisions, "adopt total")
	})
}

// Each decision is interrupted between its record and the change of the catalog, and another node goes on.
func TestLeaderChanges(t *testing.T) {
	run(t, func(r *rig) {
		r.set(`{"mode":"auto"}`)
		interrupted := 0
		for range 8 {
			r.find(4, `{"code":#}`)
			e := r.engine("n2")
			dying := advisor.New(e.Reads, e.Feeds, cannotAlter{e.NewSession(nil)}).Jobs(r.Places.View())[0]
			for range 2 {
				if _, _, err := dying.Step(r.t.Context(), new(jobs.Run), nil); err != nil {
					interrupted++
					break
				}
			}
			r.steps(1, func() {})
		}
		r.expect(r.advice().Decisions, "build code", "publish code")
		if r.expectIndexes("code_1"); interrupted != 2 {
			r.t.Errorf("%d decisions were interrupted", interrupted)
		}
	})
}

type cannotAlter struct{ *engine.Session }

func (cannotAlter) Alter(context.Context, *api.AlterRequest) (*api.Descriptor, *api.Error) {
	return nil, api.Refuse(api.CodeUnavailable, "the node was killed")
}

func TestBadSettings(t *testing.T) {
	for _, text := range []string{`[]`, `{}`, `{"mode":"on"}`, `{"mode":1}`, `{"mode":"auto","max":1}`, `{"mode":"auto","maxIndexes":65}`, `{"mode":"auto","maxBytes":-1}`, `{"mode":"auto","unusedSeconds":99999999999}`} {
		if s, err := advisor.ParseSettings(Value(t, text)); err == nil {
			t.Errorf("%s is accepted as %+v", text, s)
		}
	}
}

// TestGlobalIndexes: in many groups an index for one value becomes global, and local again when only writes remain.
// A user's index only gets the proposal.
func TestGlobalIndexes(t *testing.T) {
	runInGroups(t, 24, func(r *rig) {
		t := r.t
		isGlobal := func(name string) bool {
			c, _ := r.Places.View().Collection("orders")
			x, _ := c.Index(name)
			return x.Spec.Global
		}
		mine := automatic("code")
		r.CreateIndex(t, "orders", mine)
		r.CreateIndex(t, "orders", By("created"))
		r.CreateIndex(t, "orders", By("total"))
		r.ReconcileIndexes(t)
		load := func() { r.find(10, `{"code":#}`, `{"created":#}`, `{"total":{"$lt":2}}`) }
		load()
		r.expect(byFields(r.advice().Changes), "global code", "global created")

		r.set(`{"mode":"auto"}`)
		r.steps(4, load)
		if !isGlobal(mine.Name) || isGlobal("created_1") {
			t.Fatalf("only the automatic index must be global: %+v", r.advice().Decisions)
		}
		r.CreateByValue(t, "orders", mine)
		r.steps(2, load)
		r.expect(r.advice().Changes, "global created")

		time.Sleep(2 * time.Hour)
		revision := 0
		r.steps(2, func() {
			revision++
			for i := range 20 {
				r.Put("n1", "orders", fmt.Sprint("o", i), M{"code": 1000*revision + i})
			}
			r.find(1, `{"code":#}`)
		})
		if isGlobal(mine.Name) {
			t.Errorf("the index stays global under writes: %+v", r.advice().Decisions)
		}
	})
}
