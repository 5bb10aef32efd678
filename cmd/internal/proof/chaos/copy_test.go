package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
)

var (
	copied = flag.Int("copied", 1000, "thousands of documents of 1 KiB that BenchmarkCopyCost backs up")
	pairs  = flag.Int("pairs", 3, "how many pairs of a full and an incremental backup BenchmarkCopyCost measures")
)

// TestBackupUnderLoad: a backup has every document, although clients replace them as fast as they can.
func TestBackupUnderLoad(t *testing.T) {
	ctx := within(t, 5*time.Minute)
	c, w := startFilled(ctx, t, 4000)
	stop := w.start(ctx, 64)
	defer stop()
	to := t.TempDir()
	_, full := w.backUp(ctx, t, c, to)
	if err := w.progress(ctx, w.n/10); err != nil {
		t.Fatal(err)
	}
	_, changed := w.backUp(ctx, t, c, to)
	if full != w.n || changed == 0 {
		t.Errorf("the full backup has %d of %d documents, and the incremental one %d changes", full, w.n, changed)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// startFilled starts a cluster that has n documents.
func startFilled(ctx context.Context, t testing.TB, n int) (*Cluster, *writers) {
	c := start(t, Options{Shards: 8})
	db := dial(t, c)
	w := &writers{docs: db.Collection("docs"), n: n, pad: randomText(1 << 20)}
	if err := w.fill(ctx, db); err != nil {
		t.Fatal(err)
	}
	return c, w
}

// backUp adds a backup to a folder, and returns its cost and its number of records.
func (w *writers) backUp(ctx context.Context, t testing.TB, c *Cluster, to string) (s span, records int) {
	t.Helper()
	s, err := w.during(c, func() error {
		_, err := c.Command(ctx, "backup", "create", to)
		return err
	})
	var list string
	if err == nil {
		list, err = c.Command(ctx, "backup", "list", to, "-o", "json")
	}
	var last struct{ Records int }
	for line := range strings.Lines(list) {
		err = errors.Join(err, json.Unmarshal([]byte(line), &last))
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, last.Records
}

// BenchmarkCopyCost backs a cluster up while clients replace its documents as fast as they can. It prints
// how long a backup takes, and the servers' CPU time for 1,000 writes without a backup and beside one.
func BenchmarkCopyCost(b *testing.B) {
	ctx := within(b, time.Hour)
	c, w := startFilled(ctx, b, 1000**copied)
	idle, n := w.backUp(ctx, b, c, filepath.Join(b.TempDir(), "idle"))
	b.Logf("without writes, a backup of %d documents: %.1f s, servers' CPU %.1f s",
		n, idle.took.Seconds(), idle.servers.Seconds())

	stop := w.start(ctx, 64)
	defer stop()
	alone := func() span {
		b.Helper()
		s, err := w.during(c, func() error { return w.progress(ctx, w.n/10) })
		if err != nil {
			b.Fatal(err)
		}
		b.Logf("no copy: %s", s)
		return s
	}
	// What a write costs changes with what was written before, so a copy is compared with the
	// times before and after it.
	before := alone()
	for pair := range *pairs {
		to := filepath.Join(b.TempDir(), fmt.Sprint(pair))
		whole, n := w.backUp(ctx, b, c, to)
		if n != w.n {
			b.Errorf("the copy has %d documents of %d", n, w.n)
		}
		changes, changed := w.backUp(ctx, b, c, to)
		after := alone()
		usual := (before.perWrite() + after.perWrite()) / 2
		b.Logf("a copy of %d documents: %s (%+.0f %%)", n, whole, 100*(whole.perWrite()/usual-1))
		b.Logf("a copy of %d changes: %s (%+.0f %%)", changed, changes, 100*(changes.perWrite()/usual-1))
		before = after
	}
	if err := stop(); err != nil {
		b.Error(err)
	}
}

// writers replace random documents.
type writers struct {
	docs *client.Collection
	n    int // documents
	pad  string

	done atomic.Int64
}

func randomText(n int) string {
	rng, b := rand.New(rand.NewPCG(1, 1)), make([]byte, n)
	for i := range b {
		b[i] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"[rng.IntN(64)]
	}
	return string(b)
}

// document has 1 KiB.
func (w *writers) document(rng *rand.Rand) client.D {
	at := rng.IntN(len(w.pad) - 1000)
	return client.D{"n": rng.Uint32(), "pad": w.pad[at : at+1000]}
}

func documentID(i int) string { return fmt.Sprintf("document-%08d", i) }

// fill writes every document once.
func (w *writers) fill(ctx context.Context, db *client.DB) error {
	const batch = 500
	var next atomic.Int64
	errs := make([]error, 8)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(2, uint64(i)))
			for errs[i] == nil {
				from := int(next.Add(batch)) - batch
				if from >= w.n {
					return
				}
				b := db.Bulk()
				for id := from; id < min(from+batch, w.n); id++ {
					b.Put(w.docs, documentID(id), w.document(rng))
				}
				_, errs[i] = b.Do(ctx)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// start has so many clients write until stop is called, which returns what went wrong.
func (w *writers) start(ctx context.Context, clients int) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	errs := make([]error, clients)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(3, uint64(i)))
			for ctx.Err() == nil {
				if _, err := w.docs.Put(ctx, documentID(rng.IntN(w.n)), w.document(rng)); err != nil && ctx.Err() == nil {
					errs[i] = err
					return
				}
				w.done.Add(1)
			}
		})
	}
	return func() error {
		cancel()
		wg.Wait()
		return errors.Join(errs...)
	}
}

// progress returns after so many more writes.
func (w *writers) progress(ctx context.Context, more int) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for until := w.done.Load() + int64(more); w.done.Load() < until; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// span is what happened in a span of time.
type span struct {
	writes  int64
	took    time.Duration
	servers time.Duration // CPU time of all nodes
}

func (s span) perWrite() float64 { return s.servers.Seconds() / float64(s.writes) }

func (s span) String() string {
	return fmt.Sprintf("%.1f s, %.0f writes/s, servers' CPU %.3f s per 1,000 writes", s.took.Seconds(), float64(s.writes)/s.took.Seconds(), 1000*s.perWrite())
}

// during measures while something is done.
func (w *writers) during(c *Cluster, do func() error) (s span, err error) {
	cpu, err := c.cpuTime()
	if err != nil {
		return s, err
	}
	writes, began := w.done.Load(), time.Now()
	err = do()
	s.took, s.writes = time.Since(began), w.done.Load()-writes
	after, bad := c.cpuTime()
	s.servers = after - cpu
	return s, errors.Join(err, bad)
}

// cpuTime is what all nodes' processes have used.
func (c *Cluster) cpuTime() (sum time.Duration, err error) {
	for _, n := range c.Nodes {
		b, err := os.ReadFile("/proc/" + strconv.Itoa(n.PID()) + "/stat")
		if err != nil {
			return 0, err
		}
		// The name of the command may have blanks; user and system time are the 12th and
		// 13th field behind it, in hundredths of a second.
		f := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
		if len(f) < 13 {
			return 0, fmt.Errorf("%s: /proc stat: %q", n.ID, b)
		}
		for _, ticks := range f[11:13] {
			v, err := strconv.Atoi(ticks)
			if err != nil {
				return 0, err
			}
			sum += time.Duration(v) * 10 * time.Millisecond
		}
	}
	return sum, nil
}
