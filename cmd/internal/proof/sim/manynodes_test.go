package sim

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
	"github.com/impossibledb/idb/fsm/testutil"
)

var nodesFlag = flag.Int("nodes", 0, "how many nodes TestManyNodes has")

// TestManyNodes runs a cluster with one shard group for each node. Under load, a tenth of the nodes lose power
// together with the leader of the placement group. It logs the network's traffic at rest.
func TestManyNodes(t *testing.T) {
	if *nodesFlag == 0 {
		t.Skip("needs the whole machine (make test-all PARTS=sim-many-nodes)")
	}
	o := ClusterOptions{
		Nodes: *nodesFlag, Shards: *nodesFlag, Replicas: 3, Partitions: 1021, Seed: testutil.Seed(t), Log: testLog(t),
	}
	res := simulate(t, fmt.Sprint(o.Nodes, " nodes"), func(ctx context.Context) (*Result, error) {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
		defer cancel()
		c := NewCluster(o)
		defer c.Close()
		if err := c.Form(ctx); err != nil {
			return nil, err
		}
		db, err := c.Dial(ctx, clientMachine)
		if err != nil {
			return nil, err
		}
		defer db.Close()

		const idle = 5 * time.Second
		time.Sleep(idle) // a new cluster moves leaders
		before := c.Net.Sent()
		time.Sleep(idle)
		t.Logf("at rest, a node sends %.0f bytes a second", float64(c.Net.Sent()-before)/idle.Seconds()/float64(o.Nodes))
		return c.losePowerUnderLoad(ctx, db)
	})
	if err := res.Err(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d operations answered; all nodes were ready %v after the power came back", res.Answered, res.Resumed)
}

func (c *Cluster) losePowerUnderLoad(ctx context.Context, db *client.DB) (*Result, error) {
	o := workload.Options{Start: time.Now(), Documents: 4, PerDocument: 100, Timeout: 10 * time.Second, Retention: time.Hour}
	ws, err := workload.New(o, "register", "set", "bank", "append")
	if err != nil {
		return nil, err
	}
	clients := workload.LoadOptions{Clients: 2, Patience: patience, Pace: 40 * time.Millisecond, Seed: c.o.Seed}
	load, err := workload.Start(ctx, []*client.DB{db}, clients, ws...)
	if err != nil {
		return nil, err
	}
	defer load.Stop()
	if err := load.Progress(ctx, 500); err != nil {
		return nil, err
	}
	order := rand.New(rand.NewPCG(c.o.Seed, 3)).Perm(len(c.Nodes))
	for i, n := range c.Nodes {
		if order[i] < len(c.Nodes)/10 || n.Leads(0) {
			n.PowerOff(0.3)
		}
	}
	time.Sleep(3 * time.Second)
	c.Heal()
	healed := time.Now()
	if err := c.AwaitReady(ctx); err != nil {
		return nil, err
	}
	res := &Result{Resumed: time.Since(healed), workloads: ws}
	if err := load.Progress(ctx, 500); err != nil {
		return nil, err
	}
	load.Stop()
	res.Answered = load.Answered()
	res.counts = load.Counts()
	res.State = append(res.State, c.CheckTransactions(ctx)...)
	res.State = append(res.State, c.CheckReplicas(ctx)...)
	for _, w := range ws {
		if err := w.Final(ctx, db); err != nil {
			return nil, err
		}
	}
	res.State = append(res.State, c.failures(false)...)
	return res, nil
}
