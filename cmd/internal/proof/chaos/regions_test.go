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

var regionsFor = flag.Duration("regions", 0, "the length of each idb verify in TestRegions; 0: it does not run")

// TestRegions runs five nodes in three regions behind delaying proxies. The clients are in eu.
func TestRegions(t *testing.T) {
	if *regionsFor == 0 {
		t.Skip("make regions runs it")
	}
	const nearest = 80 * time.Millisecond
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
	ctx := within(t, 25*time.Minute)
	eu := c.Nodes[3].ClientAddr + "," + c.Nodes[4].ClientAddr
	idb := func(args ...string) {
		t.Helper()
		out, err := c.Command(ctx, append(args, "--addr", eu)...)
		if t.Log(out); err != nil {
			t.Error(err)
		}
	}
	idb("cluster", "leaders", "spread", "--region", "eu", "--wait", "2m")
	db, err := client.Dial(ctx, "idb://"+eu)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	measure := func(name string, most float64, do func(i int) error) {
		var took []time.Duration
		for i := range 41 {
			began := time.Now()
			if err := do(i); err != nil {
				t.Fatal(err)
			}
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		median := float64(took[20]) / float64(nearest)
		t.Logf("%s: median %v (%.2f round trips), p90 %v", name, took[20], median, took[36])
		if median < 1 || median > most {
			t.Errorf("%s: want 1 to %.1f round trips", name, most)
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
	idb("cluster", "status")
	verify := func() { // with four clients for each workload, so that feeds and live queries have readers
		idb("verify", "--duration", regionsFor.String(), "--clients", "128", "--pace", "300ms", "--timeout", "30s")
	}
	verify()
	for _, p := range crossing["us"] { // every majority is now 250 ms away
		p.Cut()
	}
	verify()
	for _, p := range crossing["us"] {
		p.Heal()
	}
	idb("cluster", "leaders", "spread", "--wait", "2m")
}
