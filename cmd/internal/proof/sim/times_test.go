package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
	"github.com/impossibledb/idb/shardgroup"
)

const year = 365 * 24 * time.Hour

// TestHistoryIsKeptByElapsedTime: whatever wall clocks do, an old version is there
// for the retention, by true time, and is collected soon after.
func TestHistoryIsKeptByElapsedTime(t *testing.T) {
	together := func(c *Cluster, by time.Duration) {
		for _, n := range c.Nodes {
			n.Jump(by)
		}
	}
	for _, tc := range []struct {
		name   string
		misled bool // timestamps may go with the clocks
		at     map[int]func(*Cluster)
	}{
		{"one clock after the other", false, map[int]func(*Cluster){
			20: func(c *Cluster) { c.Node("n1").Jump(8 * time.Hour) },
			21: func(c *Cluster) { c.Node("n1").SetClock() },
			40: func(c *Cluster) { c.Node("n2").Jump(-10 * year) },
			50: func(c *Cluster) { c.Node("n2").Kill() },
			51: func(c *Cluster) { c.Node("n2").Start() },
			70: func(c *Cluster) { c.Node("n2").SetClock(); c.Node("n3").Jump(10 * year) },
			90: func(c *Cluster) { c.Node("n1").Kill() },
			95: func(c *Cluster) { c.Node("n1").Start() },
		}},
		{"all clocks together", true, map[int]func(*Cluster){
			20: func(c *Cluster) { together(c, 8*time.Hour) },
			40: func(c *Cluster) { together(c, -9*time.Hour) },
			60: func(c *Cluster) { together(c, year) },
			70: func(c *Cluster) { together(c, -2*year) },
			80: func(c *Cluster) { c.Node("n1").Kill() },
			85: func(c *Cluster) { c.Node("n1").Start() },
			90: func(c *Cluster) { together(c, year+time.Hour) },
		}},
		{"every clock by itself", true, map[int]func(*Cluster){
			20: func(c *Cluster) {
				for i, n := range c.Nodes {
					n.Jump(time.Duration(i-1) * 1000 * time.Hour)
				}
			},
			60: func(c *Cluster) {
				for i, n := range c.Nodes {
					n.Jump(time.Duration(2-i) * year)
				}
			},
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { keepHistory(t, tc.misled, tc.at) })
		})
	}
}

// TestClocksDuringEveryWorkload: a minority of the clocks jumps by hours and years,
// then all of them, beside each workload by itself.
func TestClocksDuringEveryWorkload(t *testing.T) {
	if testing.Short() {
		t.Skip("takes its time")
	}
	for _, scenario := range []string{"clocks-jump-by-years", "all-clocks-jump-by-years"} {
		text, err := os.ReadFile("../../../../testdata/scenarios/" + scenario + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		for i, load := range workload.Names() {
			t.Run(scenario+"/"+load, func(t *testing.T) {
				t.Parallel()
				p, err := ParsePlan(string(text))
				if err != nil {
					t.Fatal(err)
				}
				p.Load = []string{load}
				if res := play(t, p, uint64(i+2)); res.Err() != nil {
					fail(t, p, res, "go test ./cmd/internal/proof/sim -run '"+t.Name()+"$'")
				}
			})
		}
	}
}

func keepHistory(t *testing.T, misled bool, at map[int]func(*Cluster)) {
	const (
		retention = time.Minute
		lasts     = 150 // seconds
	)
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	c := NewCluster(ClusterOptions{Log: testLog(t), Host: func(h *shardgroup.Config) { h.SweepInterval = time.Second }})
	defer c.Close()
	if err := c.Form(ctx); err != nil {
		t.Fatal(err, c.Notes())
	}
	db, err := c.Dial(ctx, "c1")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.CreateCollection(ctx, "kept", client.CollectionOptions{RetentionSeconds: uint64(retention.Seconds())}); err != nil {
		t.Fatal(err)
	}
	kept := db.Collection("kept")
	var written []time.Time // of each version, by true time
	check := func(version int) (there bool) {
		d, err := kept.Get(ctx, "a", client.AtVersion(uint64(version)))
		var e *client.Error
		if err != nil && !(errors.As(err, &e) && e.Code == api.CodeHistoryExpired) {
			t.Fatalf("version %d: %v", version, err)
		}
		return err == nil && d.Version == uint64(version)
	}
	for second := range lasts {
		if f := at[second]; f != nil {
			f(c)
		}
		r, err := kept.Put(ctx, "a", client.D{"n": second})
		if err != nil {
			t.Fatalf("after %d s: %v", second, err)
		}
		if int(r.Version) != len(written)+1 {
			t.Fatalf("after %d s: version %d, want %d", second, r.Version, len(written)+1)
		}
		written = append(written, time.Now())
		if off := time.Until(r.Timestamp.Time()); !misled && off.Abs() > nearTruth {
			t.Errorf("after %d s: the timestamp is off by %v", second, off)
		}
		if second%5 == 4 {
			// The oldest version that was superseded less than the retention ago.
			oldest := len(written)
			for oldest > 1 && time.Since(written[oldest-1]) < retention-time.Second {
				oldest--
			}
			if !check(oldest) {
				t.Fatalf("after %d s: version %d is gone, which was replaced %v ago", second, oldest, time.Since(written[oldest]))
			}
			// Five seconds ago by the cluster's own time is five seconds ago.
			if second >= 10 {
				fresh, err := c.Dial(ctx, "c2")
				if err != nil {
					t.Fatal(err)
				}
				d, err := fresh.Collection("kept").Get(ctx, "a", client.AtTimestamp(fresh.Now().Add(-5*time.Second)))
				fresh.Close()
				if err != nil {
					t.Fatalf("after %d s: reading five seconds ago: %v", second, err)
				}
				if ago := time.Since(written[d.Version-1]); ago < 3*time.Second || ago > 9*time.Second {
					t.Errorf("after %d s: five seconds ago gives what was written %v ago", second, ago)
				}
			}
		}
		time.Sleep(time.Until(written[0].Add(time.Duration(second+1) * time.Second)))
	}
	// A sixteenth later than the retention, and as long again for what a leader
	// that ended had not noted.
	old := 0
	for time.Since(written[old+1]) > retention+retention/4 {
		old++
	}
	if old == 0 || check(old) {
		t.Errorf("version %d is still there, which was replaced %v ago", old, time.Since(written[old]))
	}
	if first := fmt.Sprint(c.halts, c.fatals); first != "[] []" {
		t.Error(first)
	}
}
