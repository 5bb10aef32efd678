package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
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
				if _, err := f.Do(ctx, c, rng, nil); err != nil {
					return fmt.Errorf("%s: %w", f.Name, err)
				}
				t.Log("partition:", f.Name)
			}
			return nil
		})
		g.Go(func() error {
			defer grown.Store(true)
			began := time.Now()
			err := spreadOverAll(ctx, c)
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

// spreadOverAll adds the waiting nodes, and a shard group for each.
func spreadOverAll(ctx context.Context, c *Cluster) error {
	_, err := c.Command(ctx, "cluster", "add", "--timeout", "1m", "--wait", "10m")
	if err != nil {
		return err
	}
	_, err = c.Command(ctx, "cluster", "groups", "--set", fmt.Sprint(len(c.Nodes)), "--timeout", "1m", "--wait", "10m")
	return err
}
