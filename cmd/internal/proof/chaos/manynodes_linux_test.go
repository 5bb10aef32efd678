package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

var manyNodes = flag.Int("nodes", 0, "to how many nodes TestGrowthUnderVerify grows")

// TestGrowthUnderVerify grows a cluster from three nodes, each in a network namespace, while idb verify runs and the
// network is partitioned. It runs in a process of its own.
func TestGrowthUnderVerify(t *testing.T) {
	if *manyNodes == 0 {
		t.Skip("needs network namespaces and the whole machine (make test-all PARTS=many-nodes)")
	}
	ctx := within(t, 28*time.Minute)
	if !Isolated() {
		args := []string{"-test.run=^" + t.Name() + "$", "-test.v", "-idb", *command, "-nodes", fmt.Sprint(*manyNodes)}
		code, err := Isolate(ctx, args, nil, os.Stdout, os.Stderr)
		if err != nil || code != 0 {
			t.Fatalf("inside: exit code %d, %v", code, err)
		}
		return
	}
	site, err := Namespaces(ctx, *manyNodes)
	require(t, err)
	c := start(t, Options{Site: site, Shards: 3})
	rng := choices(t)
	for len(c.Nodes) < *manyNodes {
		before := len(c.Nodes)
		for len(c.Nodes) < min(3*before, *manyNodes) {
			_, err := c.Add()
			require(t, err)
		}
		for _, n := range c.Nodes[before:] {
			require(t, c.AwaitJoining(ctx, n))
		}
		var grown atomic.Bool
		var network partitionTimes
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error {
			for last := false; !last; last = grown.Load() {
				out, err := c.Command(ctx, "verify", "--duration", "1m", "--clients", "8", "--pace", "100ms",
					"--timeout", "30s", "--workload", "register,counter,set,bank,append,unique")
				if err != nil || !strings.Contains(out, "\nPASSED") {
					return errors.Join(errors.New(out), err)
				}
				t.Log(out)
			}
			return nil
		})
		g.Go(func() error {
			for last := false; !last; last = grown.Load() {
				pause(ctx, 10*time.Second)
				f := Partitions[rng.IntN(len(Partitions))]
				network.cut()
				_, err := f.Do(ctx, c, rng, nil)
				network.heal()
				if err != nil {
					return fmt.Errorf("%s: %w", f.Name, err)
				}
				t.Log("partition:", f.Name)
			}
			return nil
		})
		g.Go(func() error {
			defer grown.Store(true)
			began := time.Now()
			err := spreadOverAll(ctx, t, c, &network)
			t.Logf("%d to %d nodes and shard groups: %.0f s", before, len(c.Nodes), time.Since(began).Seconds())
			return err
		})
		require(t, errors.Join(g.Wait(), c.Died()))
	}
	db := dial(t, c)
	top, err := db.Topology(ctx)
	require(t, err)
	if len(top.Nodes) != *manyNodes || len(top.Groups) != *manyNodes {
		t.Errorf("%d nodes and %d shard groups", len(top.Nodes), len(top.Groups))
	}
	require(t, CompareReplicas(ctx, db))
}

// reconnectTime is how long nodes may take to reach each other after a partition.
const reconnectTime = 5 * time.Second

// partitionTimes records until when nodes may be unable to reach each other.
type partitionTimes struct{ until atomic.Int64 }

func (p *partitionTimes) cut()  { p.until.Store(math.MaxInt64) }
func (p *partitionTimes) heal() { p.until.Store(time.Now().Add(reconnectTime).UnixNano()) }

// anySince reports whether a partition was in effect at or after the given time.
func (p *partitionTimes) anySince(t time.Time) bool { return p.until.Load() >= t.UnixNano() }

// spreadOverAll adds the waiting nodes, and a shard group for each. A node rejects a new group whose majority it
// cannot reach, so the request is repeated if a partition explains the rejection.
func spreadOverAll(ctx context.Context, t *testing.T, c *Cluster, network *partitionTimes) error {
	_, err := c.Command(ctx, "cluster", "add", "--timeout", "1m", "--wait", "10m")
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		began := time.Now()
		_, err = c.Command(ctx, "cluster", "groups", "--set", fmt.Sprint(len(c.Nodes)), "--timeout", "1m", "--wait", "10m")
		noMajority := err != nil && strings.Contains(err.Error(), "does not answer: no majority")
		if !noMajority || !network.anySince(began) {
			return err
		}
		t.Log("rejected during a partition:", err)
		pause(ctx, 200*time.Millisecond)
	}
	return errors.Join(err, ctx.Err())
}
