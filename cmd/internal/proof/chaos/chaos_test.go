package chaos

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/fsm/testutil"
)

// command is what the nodes run: built once for all tests, or given (built with -race, for example).
var command = flag.String("idb", os.Getenv("IDB_TEST_BINARY"), "the idb command to test; empty: build it")

func TestMain(m *testing.M) {
	if ran, err := Stub(os.Args[1:]); ran {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	flag.Parse()
	os.Exit(func() int {
		if *command != "" {
			return m.Run()
		}
		dir, err := os.MkdirTemp("", "idb-chaos-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		if *command, err = Build(context.Background(), dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return m.Run()
	}())
}

// within is a context that ends before the test's own deadline would.
func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// start starts a cluster for a test of the long tier.
func start(t testing.TB, o Options) *Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("a cluster of processes takes its time")
	}
	return startSmoke(t, o)
}

// startSmoke starts a cluster for a test that make test runs too.
func startSmoke(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.Binary, o.Dir = *command, t.TempDir()
	c, err := Start(within(t, 2*time.Minute), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the nodes' logs end with\n%s", c.LogTails(40))
		}
		c.Close()
	})
	return c
}

func dial(t testing.TB, c *Cluster) *client.DB {
	t.Helper()
	db, err := client.Dial(within(t, time.Minute), c.URL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func choices(t *testing.T) *rand.Rand { return rand.New(rand.NewPCG(testutil.Seed(t), 0)) }

// TestFaults runs every fault once, in random order, below clients that share
// documents, and judges what the clients saw.
func TestFaults(t *testing.T) {
	surviveFaults(t, start(t, Options{}), Faults)
}

// TestKills is the smoke test of real processes: one node of three is killed under load, and so are all.
func TestKills(t *testing.T) {
	surviveFaults(t, startSmoke(t, Options{}), []Fault{KillOne, KillAll})
}

func surviveFaults(t *testing.T, c *Cluster, faults []Fault) {
	rng := choices(t)
	ctx := within(t, 3*time.Minute)
	load, err := StartLoad(ctx, c.URL(), LoadOptions{Seed: rng.Uint64(), Pace: time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	if err := load.Progress(ctx, 300); err != nil {
		t.Fatal(err)
	}
	faults = slices.Clone(faults)
	rng.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for _, f := range faults {
		ctx := within(t, 3*time.Minute) // for each: there are many
		began := time.Now()
		if _, err := f.Do(ctx, c, rng, load.Progress); err != nil {
			t.Fatalf("%s: %v", f.Name, err)
		}
		whole := time.Since(began)
		if err := load.Progress(ctx, 300); err != nil {
			t.Fatalf("after %s: %v", f.Name, err)
		}
		if err := c.Died(); err != nil {
			t.Fatalf("after %s: %v", f.Name, err)
		}
		t.Logf("%-26s %v, and 300 operations more after %v", f.Name, whole.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	}
	load.Stop()
	report, err := load.Judge(within(t, 3*time.Minute), t.ArtifactDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(report)
}

// TestFailover kills a leader, and then all nodes, under load. Each group that the dead node led accepts a
// write while that node is still down.
func TestFailover(t *testing.T) { failOver(t, 1) }

// BenchmarkFailover times the first write after kill -9 of a leader, and of all nodes.
func BenchmarkFailover(b *testing.B) {
	leaders, restart := failOver(b, 3)
	median := slices.Sorted(slices.Values(leaders))[1]
	b.ReportMetric(median.Seconds(), "s/failover")
	b.ReportMetric(restart.Seconds(), "s/restart")
	if median > 10*time.Second {
		b.Errorf("the median failover took %v", median)
	}
}

// failOver returns the time to the first write after each kill of a leader, and after the restart of all nodes.
func failOver(t testing.TB, kills int) (leaders []time.Duration, restart time.Duration) {
	c := start(t, Options{Shards: 8})
	db := dial(t, c)
	ctx := within(t, 2*time.Minute)
	load, err := StartLoad(ctx, c.URL(), LoadOptions{Clients: 16, Seed: 7, Pace: 2 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	for range kills {
		if err := load.Progress(ctx, 500); err != nil {
			t.Fatal(err)
		}
		f, err := c.MeasureFailover(ctx, db)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s killed: it led %d groups; first write after %v, all of them after %v", f.Node, len(f.Groups),
			f.First().Round(time.Millisecond), f.Last().Round(time.Millisecond))
		leaders = append(leaders, f.First())
		if err := c.Heal(ctx); err != nil {
			t.Fatal(err)
		}
	}

	c.KillAll()
	began := time.Now()
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	probe := db.Collection(probeCollection)
	if _, err := probe.Put(ctx, "again", client.D{"v": "again"}); err != nil {
		t.Fatal(err)
	}
	restart = time.Since(began)
	if err := c.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	t.Logf("all killed: first write after %v, all ready after %v",
		restart.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	load.Stop()
	report, err := load.Judge(ctx, t.ArtifactDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(report)
	return leaders, restart
}
