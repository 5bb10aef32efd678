package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/check"
	"github.com/impossibledb/idb/cmd/internal/proof/maintenance"
)

// MaintenancePlan returns a seed's plan with maintenance (package maintenance), changes of groups
// and nodes, kills, pauses and graceful restarts.
func MaintenancePlan(seed uint64) *Plan {
	rng := rand.New(rand.NewPCG(seed, 6))
	p := &Plan{
		About: []string{fmt.Sprintf("seed %d with maintenance", seed)}, Maintenance: true,
		Nodes: 3, Shards: 2 + rng.IntN(2), Clients: 1, Pace: 80 * time.Millisecond, Lasts: time.Duration(12+rng.IntN(8)) * time.Second,
	}
	n := nemesis{p: p, rng: rng}
	p.Load = []string{n.pick("mongo-bank", "mongo-append", "mongo-feed")}
	if rng.IntN(2) == 0 {
		p.Snapshots = 20 + rng.IntN(200)
	}
	for range 1 + rng.IntN(3) {
		at, one := n.between(500*time.Millisecond, p.Lasts-2*time.Second), n.machine()
		verb := n.pick("kill", "pause")
		n.add(at, "%s %s", verb, one)
		n.add(at+n.between(50*time.Millisecond, 3*time.Second), "%s %s", ends[verb][0], one)
	}
	n.restarts()
	if rng.IntN(2) == 0 {
		n.members()
	}
	// Fewer than nemesis.partitions makes: each request polls the status while an index build delays it.
	for at := time.Second; at < p.Lasts; at += n.between(200*time.Millisecond, 1500*time.Millisecond) {
		if rng.IntN(4) == 0 {
			n.add(at, "set groups, to %d", 1+rng.IntN(4))
		} else {
			n.add(at, "move partition")
		}
	}
	slices.SortStableFunc(p.Events, func(a, b Event) int { return int(a.At - b.At) })
	return p
}

// startMaintenance leaves changes of groups and nodes to the plan's events.
func (c *Cluster) startMaintenance(ctx context.Context, db *client.DB, driver *mongo.Client) (*maintenance.Run, error) {
	return maintenance.Start(ctx, maintenance.Options{
		DB: db, Mongo: driver, Seed: c.o.Seed, Store: newVault(rand.New(rand.NewPCG(c.o.Seed, 7))).open(nil),
		NewCluster: func(ctx context.Context) (db *client.DB, stop func(), err error) {
			fresh := NewCluster(ClusterOptions{Nodes: 1, Shards: 2, Seed: c.o.Seed})
			if err = fresh.Form(ctx); err == nil {
				db, err = fresh.Dial(ctx, clientMachine)
			}
			if err != nil {
				fresh.Close()
				return nil, nil, err
			}
			return db, func() { db.Close(); fresh.Close() }, nil
		},
	})
}

// checkConsistency runs idb check on a cluster at rest, which must be compared completely.
func checkConsistency(ctx context.Context, db *client.DB) error {
	report, err := check.Run(ctx, db, check.Options{RateKiB: 1 << 20})
	if err == nil {
		err = report.Err()
	}
	if err != nil {
		return fmt.Errorf("idb check at rest: %w", err)
	}
	return nil
}
