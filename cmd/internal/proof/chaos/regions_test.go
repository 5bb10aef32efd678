package chaos

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/delay"
)

var regionsFor = flag.Duration("regions", 20*time.Second, "the length of each idb verify in TestRegions")

// nearest is the round trip from eu to its nearest majority.
const nearest = 80 * time.Millisecond

// regionCluster has five nodes in three regions behind delaying proxies. The leaders and the clients are in eu.
type regionCluster struct {
	*Cluster
	t        testing.TB
	eu       string                    // client addresses
	crossing map[string][]*delay.Proxy // by region: its links to the others
}

func startRegions(t testing.TB) *regionCluster {
	regions := []string{"us", "us", "ap", "eu", "eu"}
	trips := map[string]time.Duration{"euus": nearest, "apus": 150 * time.Millisecond, "apeu": 250 * time.Millisecond}
	crossing := map[string][]*delay.Proxy{}
	proxy := func(from, to, target string) *delay.Proxy {
		half := trips[min(from, to)+max(from, to)] / 2
		p, err := delay.Listen("127.0.0.1:0", target, half, half)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Close)
		if from != to {
			crossing[from], crossing[to] = append(crossing[from], p), append(crossing[to], p)
		}
		return p
	}
	// Only init uses the advertised peer addresses. Afterwards the nodes have only those of --peers.
	var advertised []*delay.Proxy
	c := start(t, Options{Nodes: 5, Prepare: func(nodes []*Node) {
		for i, n := range nodes {
			var peers []string
			for j, to := range nodes {
				peers = append(peers, to.ID+"="+proxy(regions[i], regions[j], to.PeerAddr).Addr())
			}
			advertised = append(advertised, proxy("", "", n.PeerAddr))
			n.args = append(slices.Clone(n.args), "--region", regions[i], "--peers", strings.Join(peers, ","),
				"--advertise-peer-addr", advertised[i].Addr(), "--advertise-client-addr", proxy("eu", regions[i], n.ClientAddr).Addr())
		}
	}})
	for _, p := range advertised {
		p.Close()
	}
	r := &regionCluster{c, t, c.Nodes[3].ClientAddr + "," + c.Nodes[4].ClientAddr, crossing}
	r.idb("cluster", "leaders", "spread", "--region", "eu", "--wait", "2m")
	return r
}

func (r *regionCluster) idb(args ...string) {
	r.t.Helper()
	out, err := r.Command(within(r.t, *regionsFor+10*time.Minute), append(args, "--addr", r.eu)...)
	r.t.Log(out)
	if err != nil {
		r.t.Error(err)
	}
}

// TestRegions runs idb verify across three regions, and again while one of them is cut off.
func TestRegions(t *testing.T) {
	r := startRegions(t)
	r.idb("cluster", "status")
	verify := func() { // with four clients for each workload, so that feeds and live queries have readers
		r.idb("verify", "--duration", regionsFor.String(), "--clients", "128", "--pace", "300ms", "--timeout", "30s")
	}
	verify()
	for _, p := range r.crossing["us"] { // every majority is now 250 ms away
		p.Cut()
	}
	verify()
	for _, p := range r.crossing["us"] {
		p.Heal()
	}
	r.idb("cluster", "leaders", "spread", "--wait", "2m")
}

// BenchmarkRegions measures the latency of writes, in round trips to the nearest majority.
func BenchmarkRegions(b *testing.B) {
	r, ctx := startRegions(b), within(b, 5*time.Minute)
	db, err := client.Dial(ctx, "idb://"+r.eu)
	if err != nil {
		b.Fatal(err)
	}
	defer db.Close()
	measure := func(name string, most float64, do func(i int) error) {
		var took []time.Duration
		for i := range 41 {
			began := time.Now()
			if err := do(i); err != nil {
				b.Fatal(err)
			}
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		median := float64(took[20]) / float64(nearest)
		b.Logf("%s: median %v (%.2f round trips), p90 %v", name, took[20], median, took[36])
		if median < 1 || median > most {
			b.Errorf("%s: want 1 to %.1f round trips", name, most)
		}
	}
	measure("write", 1.3, func(i int) error {
		_, err := db.Collection("things").Put(ctx, fmt.Sprint(i), client.D{"n": i})
		return err
	})
	measure("cross-shard transaction", 2.5, func(i int) error {
		return db.Transact(ctx, func(tx *client.Tx) error {
			for k := range 4 {
				if err := tx.Collection("things").Put(fmt.Sprint(4*i+k), client.D{"n": i}); err != nil {
					return err
				}
			}
			return nil
		})
	})
}
