package chaos

import (
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
)

var (
	catalogSize   = flag.Int("catalog.collections", 100_000, "how many collections BenchmarkLargeCatalog creates")
	catalogBackup = flag.Bool("catalog.backup", true, "whether BenchmarkLargeCatalog ends with a backup and a restore")
)

// spend returns the time that a function takes, and the servers' CPU time meanwhile.
func spend(b *testing.B, c *Cluster, do func()) (took, cpu time.Duration) {
	before, err := c.cpuTime()
	require(b, err)
	began := time.Now()
	do()
	after, err := c.cpuTime()
	require(b, errors.Join(err, c.Died()))
	return time.Since(began).Round(time.Millisecond), after - before
}

// BenchmarkLargeCatalog gives each tenant a database with one collection, two indexes and one document. It logs the
// servers' CPU time for each tenth of them, and then what the cluster's operations cost at that size.
func BenchmarkLargeCatalog(b *testing.B) {
	o := Options{Shards: 3}
	c, ctx, size := start(b, o), within(b, 12*time.Hour), *catalogSize
	db := dial(b, c)
	name := func(i int) string { return fmt.Sprintf("tenant%06d.orders", i) }
	create := func(i int) error {
		orders := db.Collection(name(i))
		_, err := db.CreateCollection(ctx, name(i), client.CollectionOptions{})
		_, first := orders.CreateIndex(ctx, client.Index{Fields: []string{"customer"}})
		x, second := orders.CreateIndex(ctx, client.Index{Fields: []string{"status", "date"}})
		_, put := orders.Put(ctx, "o1", client.D{"customer": i})
		return errors.Join(err, first, second, put, orders.AwaitIndex(ctx, x.Name))
	}
	verify := func(c *Cluster) {
		db := dial(b, c)
		all, err := db.Collections(ctx)
		require(b, err)
		for i := size - 1; i >= 0; i -= max(1, size/200) {
			orders := db.Collection(name(i))
			indexes, err := orders.Indexes(ctx)
			require(b, err)
			found, err := client.Collect(orders.Find(ctx, client.D{"customer": i}))
			if err != nil || len(all) < size || len(indexes) != 2 || len(found) != 1 {
				b.Fatalf("%s: %d collections, %d indexes, %d matches: %v", name(i), len(all), len(indexes), len(found), err)
			}
		}
	}
	idle := func() {
		pause(ctx, *idleTime/2)
		took, cpu := spend(b, c, func() { pause(ctx, *idleTime) })
		b.Logf("idle: %.2f%% of a core per node", 100*cpu.Seconds()/took.Seconds()/float64(len(c.Nodes)))
		sample, err := c.Nodes[0].Sample(ctx)
		require(b, err)
		b.Log("the first node:", sample)
	}
	command := func(c *Cluster, what string, args ...string) {
		took, cpu := spend(b, c, func() {
			out, err := c.Command(ctx, args...)
			if err != nil {
				b.Fatal(err, out)
			}
		})
		b.Logf("%s: %s, and %s of the servers' CPU", what, took, cpu)
		verify(c)
	}

	idle()
	for tenth := range 10 {
		from, to := size*tenth/10, size*(tenth+1)/10
		took, cpu := spend(b, c, func() {
			var g errgroup.Group
			g.SetLimit(16)
			for i := from; i < to; i++ {
				g.Go(func() error { return create(i) })
			}
			require(b, g.Wait())
		})
		b.Logf("up to %d collections: %s, and %s of CPU for each", to, took, cpu/time.Duration(max(1, to-from)))
	}
	idle()

	c.KillAll()
	began := time.Now()
	require(b, c.Heal(ctx))
	verify(c)
	b.Logf("restart after kill -9: %s", time.Since(began))

	n, err := c.Add()
	require(b, err)
	require(b, c.AwaitJoining(ctx, n))
	command(c, "a fourth node", "cluster", "add", n.ID, "--wait", "1h")
	command(c, "a fourth shard group", "cluster", "groups", "--set", "4", "--wait", "1h")
	if !*catalogBackup {
		return
	}
	to := filepath.Join(b.TempDir(), "backup")
	command(c, "full backup", "backup", "create", to)
	command(c, "incremental backup", "backup", "create", to)
	c.KillAll()
	command(start(b, o), "restore", "backup", "restore", to)
}

// BenchmarkCatalogChange measures the creation of a collection with an index, by one client and by many.
func BenchmarkCatalogChange(b *testing.B) {
	for _, o := range []Options{{Nodes: 3, Shards: 8}, {Nodes: 10, Shards: 80}} {
		for _, clients := range []int{1, 64} {
			b.Run(fmt.Sprintf("%d-groups-%d-clients", o.Shards, clients), func(b *testing.B) {
				measureCatalogChanges(b, start(b, o), clients)
			})
		}
	}
}

func measureCatalogChanges(b *testing.B, c *Cluster, clients int) {
	const collections = 128
	ctx := within(b, time.Hour)
	db := dial(b, c)
	pause(ctx, *idleTime/2) // a new cluster moves leaders
	placementBefore, shardsBefore := logEntries(b, db)
	_, cpu := spend(b, c, func() {
		var g errgroup.Group
		g.SetLimit(clients)
		for i := range collections {
			g.Go(func() error {
				docs := db.Collection(fmt.Sprint("c", i))
				x, err := docs.CreateIndex(ctx, client.Index{Fields: []string{"n"}})
				return errors.Join(err, docs.AwaitIndex(ctx, x.Name))
			})
		}
		require(b, g.Wait())
	})
	placement, shards := logEntries(b, db)
	b.ReportMetric(1000*cpu.Seconds()/collections, "CPU-ms/change")
	b.ReportMetric((placement-placementBefore)/collections, "placement-entries/change")
	b.ReportMetric((shards-shardsBefore)/collections, "shard-entries/change")
}

// logEntries returns the length of the placement group's log, and the sum of those of the shard groups.
func logEntries(b *testing.B, db *client.DB) (placement, shards float64) {
	status, err := db.Status(b.Context())
	require(b, err)
	applied := map[uint32]float64{}
	for _, n := range status.Nodes {
		for _, g := range n.Status.Groups {
			applied[g.ID] = max(applied[g.ID], float64(g.Applied))
		}
	}
	for _, n := range applied {
		shards += n
	}
	return applied[0], shards - applied[0]
}
