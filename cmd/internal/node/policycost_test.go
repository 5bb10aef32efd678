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
	must(bulk.Do(ctx))
	index, err := tasks.CreateIndex(ctx, client.Index{Fields: []string{"owner", "rank"}})
	must(nil, err)
	must(nil, tasks.AwaitIndex(ctx, index.Name))
	must(nil, open.CreateUser(ctx, "admin", "p", "admin"))
	admin := dial(client.WithUser("admin", "p"))
	must(nil, admin.Grant(ctx, "member", client.Grant{Rights: api.RightRead, On: "tasks"}))
	must(admin.Collection("tasks").SetAccessPolicy(ctx, json.RawMessage(`{"roles": {"member": {"read": {"owner": "$$user.id"}}}}`)))
	must(nil, admin.CreateUser(ctx, "u7", "p", "member"))
	member := dial(client.WithUser("u7", "p"))

	cpu := func() float64 {
		s, err := admin.NodeStatus(ctx)
		must(nil, err)
		return float64(s.Load.CPUMicros)
	}
	for _, q := range []struct {
		name, filter, byHand string
		options              []client.ReadOption
		count                bool
		want                 int
	}{
		{"one document", `{"rank": 5}`, `{"owner": "u7", "rank": 5}`, nil, false, 1},
		{"a sorted page", `{}`, `{"owner": "u7"}`, []client.ReadOption{client.Sort("rank"), client.Limit(20)}, false, 20},
		{"a second condition", `{"done": true}`, `{"owner": "u7", "done": true}`, nil, false, each / 2},
		{"a count", `{}`, `{"owner": "u7"}`, nil, true, each},
	} {
		cost := func(db *client.DB, text string) float64 {
			var g errgroup.Group
			before, c, filter := cpu(), db.Collection("tasks"), client.Raw(routertest.Value(b, text))
			g.SetLimit(workers)
			for range *policyQueries {
				g.Go(func() error {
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
		var ratios, byHand []float64
		for range rounds {
			hand := cost(admin, q.byHand)
			ratios, byHand = append(ratios, cost(member, q.filter)/hand), append(byHand, hand)
		}
		slices.Sort(ratios)
		slices.Sort(byHand)
		b.Logf("%s: %.0f µs of server CPU by hand; under the policy %.2f times that (%.2f to %.2f)", q.name, byHand[rounds/2], ratios[rounds/2], ratios[0], ratios[rounds-1])
		if ratios[rounds/2] > 1.15 {
			b.Errorf("%s: want at most 1.15 times", q.name)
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
