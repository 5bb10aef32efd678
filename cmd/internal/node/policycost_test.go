package node

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

var policyQueries = flag.Int("policy.queries", 2000, "queries in each round of BenchmarkPolicyCost")

// BenchmarkPolicyCost compares the servers' CPU time for queries under the policy {"owner": "$$user.id"}, with an
// index on owner, and for the same queries with that condition written by hand, by a user whom no policy restricts.
// It does the same for a membership rule. By hand, that is a query of the memberships, and a query with their values.
//
// Three nodes run in another process, whose CPU time is measured. The rounds alternate, and the
// median ratio counts.
func BenchmarkPolicyCost(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	const owners, each, rounds, workers = 100, 100, 7, 8
	ctx, addr := b.Context(), startDevProcess(b, "3")
	must := func(_ any, err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	dial := func(options ...client.Option) *client.DB {
		db, err := client.Dial(ctx, addr, options...)
		must(nil, err)
		b.Cleanup(func() { _ = db.Close() })
		return db
	}
	open := dial()
	tasks, bulk := open.Collection("tasks"), open.Bulk()
	for i := range owners * each {
		bulk.Put(tasks, fmt.Sprint("t", i), client.D{"owner": fmt.Sprint("u", i%owners), "rank": i / owners, "done": i/owners%2 == 0, "text": strings.Repeat("x", 200)})
	}
	for i := range owners * 2 {
		bulk.Put(open.Collection("members"), fmt.Sprint("m", i), client.D{"user": fmt.Sprint("m", i/2), "list": fmt.Sprint("u", i%owners)})
	}
	must(bulk.Do(ctx))
	byUser, err := open.Collection("members").CreateIndex(ctx, client.Index{Fields: []string{"user"}})
	must(nil, err)
	must(nil, open.Collection("members").AwaitIndex(ctx, byUser.Name))
	index, err := tasks.CreateIndex(ctx, client.Index{Fields: []string{"owner", "rank"}})
	must(nil, err)
	must(nil, tasks.AwaitIndex(ctx, index.Name))
	must(nil, open.CreateUser(ctx, "admin", "p", "admin"))
	admin := dial(client.WithUser("admin", "p"))
	must(nil, admin.Grant(ctx, "member", client.Grant{Rights: api.RightRead, On: "tasks"}))
	must(nil, admin.Grant(ctx, "sharer", client.Grant{Rights: api.RightRead, On: "tasks"}))
	must(admin.Collection("tasks").SetAccessPolicy(ctx, json.RawMessage(`{"version": 2,
		"lookups": {"lists": {"from": "members", "where": {"user": "$$user.id"}, "select": "list"}},
		"roles": {"member": {"read": {"owner": "$$user.id"}}, "sharer": {"read": {"owner": {"$in": "$$lookup.lists"}}}}}`)))
	must(admin.Collection("members").SetAccessPolicy(ctx, json.RawMessage(`{"version": 2, "roles": {}}`)))
	must(nil, admin.CreateUser(ctx, "m3", "p", "sharer"))
	must(nil, admin.CreateUser(ctx, "u7", "p", "member"))
	member, sharer := dial(client.WithUser("u7", "p")), dial(client.WithUser("m3", "p"))
	page := []client.ReadOption{client.Sort("rank"), client.Limit(20)}
	memberships := client.Raw(routertest.Value(b, `{"user": "m3"}`))
	const lists = `"owner": {"$in": ["u6", "u7"]}`

	cpu := func() float64 {
		s, err := admin.NodeStatus(ctx)
		must(nil, err)
		return float64(s.Load.CPUMicros)
	}
	for _, q := range []struct {
		name, filter, byHand string
		options              []client.ReadOption
		count, shared        bool
		want                 int
	}{
		{"one document", `{"rank": 5}`, `{"owner": "u7", "rank": 5}`, nil, false, false, 1},
		{"a sorted page", `{}`, `{"owner": "u7"}`, page, false, false, 20},
		{"a second condition", `{"done": true}`, `{"owner": "u7", "done": true}`, nil, false, false, each / 2},
		{"a count", `{}`, `{"owner": "u7"}`, nil, true, false, each},
		{"membership, two documents", `{"rank": 5}`, `{"rank": 5, ` + lists + `}`, nil, false, true, 2},
		{"membership, a sorted page", `{}`, `{` + lists + `}`, page, false, true, 20},
		{"membership, a second condition", `{"done": true}`, `{"done": true, ` + lists + `}`, nil, false, true, each},
		{"membership, a count", `{}`, `{` + lists + `}`, nil, true, true, 2 * each},
	} {
		cost := func(db *client.DB, text string) float64 {
			var g errgroup.Group
			before, c, filter := cpu(), db.Collection("tasks"), client.Raw(routertest.Value(b, text))
			g.SetLimit(workers)
			for range *policyQueries {
				g.Go(func() error {
					if q.shared && db == admin {
						if n, err := countResults(ctx, db.Collection("members"), memberships, false, nil); n != 2 {
							return fmt.Errorf("%d memberships: %w", n, err)
						}
					}
					n, err := countResults(ctx, c, filter, q.count, q.options)
					if err == nil && n != q.want {
						err = fmt.Errorf("%s: %s finds %d documents, want %d", q.name, text, n, q.want)
					}
					return err
				})
			}
			must(nil, g.Wait())
			return (cpu() - before) / float64(*policyQueries)
		}
		restricted, limit := member, 1.15
		if q.shared {
			restricted, limit = sharer, 1.3
		}
		var ratios, byHand []float64
		for range rounds {
			hand := cost(admin, q.byHand)
			ratios, byHand = append(ratios, cost(restricted, q.filter)/hand), append(byHand, hand)
		}
		slices.Sort(ratios)
		slices.Sort(byHand)
		b.Logf("%s: %.0f µs of server CPU by hand; under the policy %.2f times that (%.2f to %.2f)", q.name, byHand[rounds/2], ratios[rounds/2], ratios[0], ratios[rounds-1])
		if ratios[rounds/2] > limit {
			b.Errorf("%s: want at most %v times", q.name, limit)
		}
	}
}

func countResults(ctx context.Context, c *client.Collection, filter client.Raw, count bool, options []client.ReadOption) (n int, err error) {
	if count {
		total, err := c.CountWhere(ctx, filter)
		return int(total), err
	}
	for _, err := range c.Find(ctx, filter, options...) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}
