package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/health"
)

// TestRegions runs five nodes in three regions, with a client in each region.
func TestRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nearest = 80 * time.Millisecond
		where := map[string]string{"n1": "us", "n2": "us", "n3": "ap", "n4": "eu", "n5": "eu", "eu": "eu", "us": "us", "ap": "ap"}
		trips := map[string]time.Duration{"euus": nearest, "apus": 150 * time.Millisecond, "apeu": 300 * time.Millisecond}
		c, _ := formed(t, ClusterOptions{Nodes: 5, Replicas: 3, Shards: 4, Regions: where}, 0)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		connect := func(cut string) {
			for a, from := range where {
				for b, to := range where {
					if from != to {
						c.Net.Change(a, b, func(l *Link) {
							l.Latency, l.Jitter, l.Cut = trips[min(from, to)+max(from, to)]/2, 0, from == cut || to == cut
						})
					}
				}
			}
		}
		connect("")
		dbs := map[string]*client.DB{}
		for _, region := range []string{"eu", "us", "ap"} {
			db, err := c.Dial(ctx, region)
			must(db, err)
			defer db.Close()
			dbs[region] = db
		}
		eu, us := dbs["eu"], dbs["us"]
		if _, err := eu.SetLeaderRegion(ctx, "moon"); err == nil {
			t.Error("a region without nodes was accepted")
		}
		for _, region := range []string{"us", "eu", "ap", "eu"} { // a distant node may not know the change yet
			must(eu.SetLeaderRegion(ctx, region))
			if now, err := dbs["ap"].SetLeaders(ctx, client.LeadersSpread); err != nil || now.LeaderRegion != region {
				t.Fatalf("a change of the policy lost the region %s: %v", region, err)
			}
		}
		awaitLeaders := func() *health.Cluster {
			t.Helper()
			for ; ; time.Sleep(time.Second) { // virtual time
				s, err := eu.Status(ctx)
				must(s, err)
				h := health.Of(s)
				if !slices.ContainsFunc(h.Groups, func(g health.Group) bool {
					return where[g.Leader] != "eu" || g.ID != 0 && g.Leader != g.Preferred
				}) {
					return h
				}
			}
		}
		r := awaitLeaders().Regions
		if r.NodeFailures != 1 || r.List[1].RoundTripMillis["us"] != 80 || slices.ContainsFunc(r.List, func(x health.Region) bool { return len(x.Stops) > 0 }) {
			t.Errorf("regions: %+v", r)
		}

		// median is in round trips to the nearest majority.
		median := func(do func(i int)) float64 {
			var took []time.Duration
			for i := range 15 {
				began := time.Now()
				do(i)
				took = append(took, time.Since(began))
			}
			slices.Sort(took)
			return float64(took[len(took)/2]) / float64(nearest)
		}
		put := func(db *client.DB, i int) { must(db.Collection("things").Put(ctx, fmt.Sprint(i), client.D{"n": i})) }
		if n := median(func(i int) { put(eu, i) }); n > 1.3 {
			t.Errorf("a write takes %.2f round trips", n)
		}
		transact := func(i int) error {
			return eu.Transact(ctx, func(tx *client.Tx) error {
				for k := range 4 {
					if err := tx.Collection("things").Put(fmt.Sprint((4*i+k)%15), client.D{"n": i}); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if n := median(func(i int) { must(nil, transact(i)) }); n > 2.5 {
			t.Errorf("a cross-shard transaction takes %.2f round trips", n)
		}

		// Snapshots from all regions and a writer run back to back.
		var load sync.WaitGroup
		repeat := func(name string, do func(i int) error) {
			load.Go(func() {
				for i, end := 0, time.Now().Add(10*time.Second); time.Now().Before(end); i++ {
					began := time.Now()
					if err := do(i); err != nil || time.Since(began) > 5*time.Second {
						t.Errorf("%s after %v: %v", name, time.Since(began), err)
					}
				}
			})
		}
		repeat("a transaction", transact)
		for _, n := range c.Nodes {
			db, err := c.Dial(ctx, where[n.ID])
			must(db, err)
			defer db.Close()
			repeat("a count", func(int) error { _, err := db.Collection("things").Count(ctx); return err })
		}
		load.Wait()

		// No message can leave the region, and each of its nodes lacks some groups.
		stale := func() {
			t.Helper()
			began := time.Now()
			docs, err := client.Collect(us.Collection("things").Find(ctx, nil, client.Stale(20*time.Second)))
			must(docs, err)
			if len(docs) != 15 {
				t.Errorf("a stale query found %d documents after %v", len(docs), time.Since(began))
			}
		}
		stale()
		time.Sleep(30 * time.Second) // virtual time, beyond the bound
		connect("us")
		began := time.Now()
		stale()
		stale()
		set := us.Live()
		defer set.Close()
		live := set.Find("things", nil, client.Stale(20*time.Second))
		must(set.Next(ctx))
		if took := time.Since(began); len(live.Documents()) != 15 || took >= nearest {
			t.Errorf("local reads took %v; the live query has %d documents, %v", took, len(live.Documents()), live.Err())
		}
		connect("")
		put(eu, 15)
		for len(live.Documents()) != 16 {
			must(set.Next(ctx))
		}

		connect("eu")
		for i := range 8 {
			put(us, i)
		}
		connect("")
		awaitLeaders()
	})
}
