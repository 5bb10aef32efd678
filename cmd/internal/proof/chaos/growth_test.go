package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

var growthRate = flag.Int("growth", 400, "writes a second beside which BenchmarkGrowthWait changes the cluster")

// TestGrowthFromOneGroup adds a fourth node to a cluster with the default settings, which then adds shard groups by
// itself. No request fails meanwhile, and the history of the clients is correct.
func TestGrowthFromOneGroup(t *testing.T) {
	c := start(t, Options{AutoGroups: true})
	ctx, db := within(t, 10*time.Minute), dial(t, c)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	w := &pacedWriters{writers: writers{docs: db.Collection("documents"), n: 5000, pad: randomText(2000)}}
	for i := range w.n {
		w.ids = append(w.ids, documentID(i))
	}
	must(w.fill(ctx, db))
	top, err := db.Topology(ctx)
	if err != nil || len(top.Groups) != 1 {
		t.Fatalf("the cluster begins as %+v, %v", top, err)
	}
	workloads := []string{"register", "bank", "query", "unique"}
	load, err := StartLoad(ctx, c.URL(), LoadOptions{Seed: choices(t).Uint64(), Pace: 10 * time.Millisecond, Workloads: workloads})
	must(err)
	defer load.Stop()
	stop := w.start(ctx, 8, 200)
	defer stop()

	n, err := c.Add()
	must(err)
	must(c.AwaitJoining(ctx, n))
	_, err = c.Command(ctx, "cluster", "add", n.ID, "--wait", "5m")
	must(err)
	for len(top.Groups) < len(c.Nodes) || len(top.Moves) > 0 {
		must(errors.Join(w.progress(ctx, 50), load.Progress(ctx, 10)))
		top, err = db.Topology(ctx)
		must(err)
	}
	must(errors.Join(w.progress(ctx, 200), stop()))
	load.Stop()
	report, err := load.Judge(ctx, t.ArtifactDir())
	must(err)
	t.Logf("%d groups after %d updates; %v", len(top.Groups), w.done.Load(), report)
}

// BenchmarkGrowthWait loads the cities and has clients update them at a steady pace. Meanwhile the
// cluster goes from 8 to 12 shard groups, from 3 to 5 nodes, and to 6 groups. It prints
// how long the clients waited in each phase, and fails if one of them got an error.
// With -artifacts it keeps the nodes' logs, which tell what happened at a long wait.
func BenchmarkGrowthWait(b *testing.B) {
	c := start(b, Options{Shards: 8})
	ctx := within(b, 20*time.Minute)
	idb := func(args ...string) {
		b.Helper()
		if _, err := c.Command(ctx, args...); err != nil {
			b.Fatal(err)
		}
	}
	idb("import", "cities", filepath.Join("..", "..", "..", "..", "testdata", "cities.ndjson.gz"))
	db := dial(b, c)
	var ids []string
	for d, err := range db.Collection("cities").Scan(ctx, client.NoBody()) {
		if err != nil {
			b.Fatal(err)
		}
		ids = append(ids, d.ID)
	}
	topology := func() *client.Topology {
		b.Helper()
		now, err := db.Topology(ctx)
		if err != nil {
			b.Fatal(err)
		}
		return now
	}
	w := &pacedWriters{writers: writers{docs: db.Collection("cities")}, ids: ids}
	stop := w.start(ctx, 16, *growthRate)
	defer stop()
	// writes returns when the clients have done the writes of so many seconds.
	writes := func(seconds int) {
		b.Helper()
		if err := w.progress(ctx, seconds**growthRate); err != nil {
			b.Fatal(errors.Join(err, stop()))
		}
	}
	phase := func(name string, change func()) {
		b.Helper()
		was, began := topology(), time.Now()
		change()
		took := time.Since(began)
		writes(2) // leaders move after the command has ended
		b.Logf("%s: %.1f s%s\n\t%s", name, took.Seconds(), movedShare(ids, was, topology()), w.take())
	}
	writes(3)
	w.take() // the nodes compact what the import has written
	phase("no change", func() { writes(8) })
	phase("8 to 12 groups", func() { idb("cluster", "groups", "--set", "12", "--wait", "5m") })
	phase("3 to 5 nodes", func() {
		for range 2 {
			n, err := c.Add()
			if err == nil {
				err = c.AwaitJoining(ctx, n)
			}
			if err != nil {
				b.Fatal(err)
			}
			idb("cluster", "add", n.ID, "--wait", "5m")
		}
	})
	phase("12 to 6 groups", func() { idb("cluster", "groups", "--set", "6", "--wait", "5m") })
	phase("no change", func() { writes(8) })
	if err := stop(); err != nil {
		b.Error(err)
	}
	for _, n := range c.Nodes {
		log, err := os.ReadFile(n.log)
		if err == nil {
			err = os.WriteFile(filepath.Join(b.ArtifactDir(), n.ID+".log"), log, 0o644)
		}
		if err != nil {
			b.Error(err)
		}
	}
}

// movedShare words how many of the cities changed their shard group, beside the least share
// that leaves the groups even. It is empty if the number of groups is the same.
func movedShare(ids []string, was, now *client.Topology) string {
	few, many := min(len(was.Groups), len(now.Groups)), max(len(was.Groups), len(now.Groups))
	if few == many {
		return ""
	}
	moved := 0
	for _, id := range ids {
		if p := api.Partition("cities", "", id, uint32(len(now.Owners))); was.Owners[p] != now.Owners[p] {
			moved++
		}
	}
	return fmt.Sprintf(", %.1f %% of %d documents moved (even groups need %.1f %%)",
		100*float64(moved)/float64(len(ids)), len(ids), 100*float64(many-few)/float64(many))
}

// pacedWriters update random documents at a steady pace, and note how long each update took.
type pacedWriters struct {
	writers
	ids []string

	mu    sync.Mutex
	waits waits // guarded by mu; since the last take
}

// start has so many clients share a rate, in writes a second, until stop is called. stop returns
// the clients' errors.
func (w *pacedWriters) start(ctx context.Context, clients, rate int) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	every := time.Second * time.Duration(clients) / time.Duration(rate)
	errs := make([]error, clients)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(4, uint64(i)))
			for ctx.Err() == nil {
				began := time.Now()
				if _, err := w.docs.Update(ctx, w.ids[rng.IntN(len(w.ids))], client.Inc("visits", 1)); err != nil && ctx.Err() == nil {
					errs[i] = err
					return
				}
				took := time.Since(began)
				w.mu.Lock()
				w.waits = append(w.waits, wait{began, took})
				w.mu.Unlock()
				w.done.Add(1)
				pause(ctx, time.Duration(rng.Int64N(int64(2*every)))-took) // at random, so that clients do not come together
			}
		})
	}
	return func() error {
		cancel()
		wg.Wait()
		return errors.Join(errs...)
	}
}

// take returns the waits since the last call.
func (w *pacedWriters) take() waits {
	w.mu.Lock()
	defer w.mu.Unlock()
	taken := w.waits
	w.waits = nil
	return taken
}

// wait is how long a client waited for one write.
type wait struct {
	began time.Time
	took  time.Duration
}

type waits []wait

// longWait is the wait that a change of the cluster should not exceed.
const longWait = 50 * time.Millisecond

// String has the percentiles, and for each stall the time of day and its longest wait.
func (ws waits) String() string {
	slices.SortFunc(ws, func(a, b wait) int { return a.began.Compare(b.began) })
	var all []time.Duration
	var stalls waits
	long := 0
	for _, w := range ws {
		if all = append(all, w.took); w.took <= longWait {
			continue
		}
		long++
		if n := len(stalls) - 1; n >= 0 && w.began.Before(stalls[n].began.Add(stalls[n].took)) {
			stalls[n].took = max(stalls[n].took, w.took)
		} else {
			stalls = append(stalls, w)
		}
	}
	slices.Sort(all)
	ms := func(share float64) float64 { return 1000 * all[int(share*float64(len(all)-1))].Seconds() }
	var b strings.Builder
	fmt.Fprintf(&b, "%d writes: median %.1f ms, p99 %.1f, p99.9 %.1f, longest %.1f; %d above %v", len(all), ms(0.5), ms(0.99), ms(0.999), ms(1), long, longWait)
	for _, s := range stalls[:min(len(stalls), 20)] {
		fmt.Fprintf(&b, "\n\tat %s: %v", s.began.UTC().Format("15:04:05.000"), s.took.Round(time.Millisecond))
	}
	return b.String()
}
