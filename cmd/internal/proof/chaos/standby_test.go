package chaos

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/delay"
)

// securedCluster has TLS with its own CA, and the administrator ada.
type securedCluster struct {
	*Cluster
	db     *client.DB
	url    string
	remote string // its addresses for the other cluster, a round trip away
}

type overTLS struct{ http.Transport }

func (t *overTLS) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.URL.Scheme = "https"
	return t.Transport.RoundTrip(req)
}

func require(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startSecured(t testing.TB, shards int, roundTrip time.Duration) *securedCluster {
	dir := t.TempDir()
	save := func(name string, content []byte) string {
		require(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
		return filepath.Join(dir, name)
	}
	authority, err := certs.NewAuthority(time.Hour)
	require(t, err)
	ca, password, pool := save("ca.pem", authority.Cert), save("password", []byte("a password for tests")), x509.NewCertPool()
	pool.AppendCertsFromPEM(authority.Cert)
	web := &http.Client{Transport: &overTLS{http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, DisableKeepAlives: true}}}
	prepare := func(nodes []*Node) {
		for _, n := range nodes {
			p, err := authority.NewNode(n.ID, []string{"127.0.0.1"}, time.Hour)
			require(t, err)
			n.http, n.args = web, []string{"--tls-ca", ca, "--tls-cert", save(n.ID+".pem", p.Cert), "--tls-key", save(n.ID+".key", p.Key)}
		}
	}
	c := &securedCluster{Cluster: start(t, Options{Shards: shards, Prepare: prepare, Environ: []string{"IDB_TLS_CA=" + ca}})}
	_, err = c.Command(t.Context(), "user", "create", "ada", "--role", "admin", "--password-file", password)
	require(t, err)
	c.url = fmt.Sprintf("idb://ada@%s/?tls_ca=%s&password_file=%s", c.Addrs(), ca, password)
	c.logIn(t)
	var remote []string
	for _, n := range c.Nodes {
		proxy, err := delay.Listen("127.0.0.1:0", n.ClientAddr, roundTrip/2, roundTrip/2)
		require(t, err)
		t.Cleanup(proxy.Close)
		remote = append(remote, proxy.Addr())
	}
	c.remote = strings.Join(remote, ",")
	return c
}

func (c *securedCluster) logIn(t testing.TB) {
	db, err := client.Dial(within(t, time.Minute), c.url)
	require(t, err)
	t.Cleanup(func() { db.Close() })
	c.db = db
}

func (c *securedCluster) run(ctx context.Context, args ...string) (string, error) {
	return c.Command(ctx, append(args, "--addr", c.url)...)
}

// TestSwitchovers exchanges the roles of two secured clusters ten times, while clients write and nodes are killed.
func TestSwitchovers(t *testing.T) {
	const switchovers, writers = 10, 4
	both := []*securedCluster{startSecured(t, 3, 100*time.Millisecond), startSecured(t, 3, 100*time.Millisecond)}
	ctx, rng := within(t, 15*time.Minute), choices(t)
	run := func(c *securedCluster, args ...string) string {
		t.Helper()
		out, err := c.run(ctx, args...)
		require(t, err)
		return out
	}
	dir := t.TempDir()
	require(t, os.WriteFile(filepath.Join(dir, "1_add_to_score.yaml"), []byte(addToScore), 0o644))
	run(both[0], "put", "people", "ada", `{"score":0}`)
	run(both[0], "put", "counters", "total", `{"n":0}`)
	run(both[0], "collection", "create", "receipts")
	run(both[1], "link", "create", "dr", "--standby", "--users", "--source", both[0].url, "--source-addr", both[0].remote, "--wait", "1m")
	both[1].logIn(t) // as the primary's ada
	run(both[0], "migrate", "up", "--dir", dir)

	// Each transaction adds a receipt and counts it, at whichever cluster accepts it.
	writing, stop := context.WithCancel(ctx)
	defer stop()
	var clients sync.WaitGroup
	var written atomic.Int64
	receipts := make([][]string, writers)
	for w := range writers {
		clients.Go(func() {
			for n, at := 0, 0; writing.Err() == nil; n++ {
				id := fmt.Sprint(w, "-", n)
				err := both[at].db.Transact(ctx, func(tx *client.Tx) error {
					return errors.Join(tx.Collection("receipts").Insert(id, client.D{}), tx.Collection("counters").Update("total", client.Inc("n", 1)))
				})
				if err != nil {
					at = 1 - at
					pause(writing, 20*time.Millisecond)
					continue
				}
				receipts[w] = append(receipts[w], id)
				written.Add(1)
			}
		})
	}
	repeated := 0
	for i := range switchovers {
		for goal := written.Load() + 100; written.Load() < goal; pause(ctx, 10*time.Millisecond) {
			require(t, ctx.Err())
		}
		primary, standby := both[i%2], both[1-i%2]
		victim, after := both[rng.IntN(2)].Nodes[rng.IntN(3)], time.Duration(rng.Int64N(int64(4*time.Second)))
		restarted := make(chan error, 1)
		go func() {
			pause(ctx, after)
			victim.Kill()
			restarted <- victim.restart(ctx)
		}()
		for attempt := 1; ; attempt++ {
			_, err := standby.run(ctx, "link", "switchover", "dr", "--source", primary.url, "--target-addr", standby.remote)
			if err == nil || attempt == 5 {
				require(t, err)
				break
			}
			repeated++
			t.Logf("switchover %d is repeated: %v", i+1, err)
		}
		require(t, <-restarted)
	}
	stop()
	clients.Wait()

	run(both[0], "migrate", "up", "--dir", dir)
	run(both[1], "link", "verify", "dr")
	for i, c := range both {
		var total, ada struct {
			N     int `idb:"n"`
			Score int `idb:"score"`
		}
		_, err := both[1].db.AwaitLink(ctx, both[0].db, "dr")
		require(t, errors.Join(err, c.db.Collection("counters").GetInto(ctx, "total", &total), c.db.Collection("people").GetInto(ctx, "ada", &ada)))
		stored := map[string]bool{}
		for d, err := range c.db.Collection("receipts").Scan(ctx) {
			require(t, err)
			stored[d.ID] = true
		}
		lost := slices.DeleteFunc(slices.Concat(receipts...), func(id string) bool { return stored[id] })
		link, err := c.db.Link(ctx, "dr")
		require(t, err)
		if len(lost) > 0 || total.N != len(stored) || ada.Score != 1 || link.Parked > 0 || link.Resyncs > 0 || !link.Spec.Users {
			t.Errorf("cluster %d has lost %v, counts %d of %d receipts, was migrated %d times, and has the link %+v", i, lost, total.N, len(stored), ada.Score, link)
		}
	}
	t.Logf("%d switchovers with %d kills, %d repeated commands, %d acknowledged transactions", switchovers, switchovers, repeated, written.Load())
}

// BenchmarkStandbyCost compares the primary's CPU time for a write with a standby and without any link.
func BenchmarkStandbyCost(b *testing.B) {
	const rounds, rate, clients, lasts = 3, 500, 16, 8 * time.Second
	primary, standby := startSecured(b, 8, 0), startSecured(b, 8, 0)
	ctx, text := b.Context(), strings.Repeat("x", 1000)
	measure := func() float64 {
		before, err := primary.cpuTime()
		require(b, err)
		var writers sync.WaitGroup
		const each = int(rate * lasts / time.Second / clients)
		for range clients {
			writers.Go(func() {
				for n, began := 0, time.Now(); n < each; n++ {
					pause(ctx, time.Until(began.Add((time.Duration(n)*time.Second+rand.N(time.Second))*clients/rate)))
					if _, err := primary.db.Collection("c").Put(ctx, fmt.Sprint(rand.IntN(2000)), client.D{"n": n, "text": text}); err != nil {
						b.Error(err)
					}
				}
			})
		}
		writers.Wait()
		after, err := primary.cpuTime()
		require(b, err)
		return float64((after - before).Microseconds()) / float64(each*clients)
	}
	measure()
	var ratios []float64
	for range rounds {
		alone := measure()
		require(b, standby.db.LinkFrom(ctx, primary.db, "dr", client.LinkSpec{All: true, Standby: true}))
		link, err := standby.db.AwaitLink(ctx, primary.db, "dr")
		require(b, err)
		followed := measure()
		b.Logf("%.0f µs for a write alone, %.0f µs with a standby (exact: %v)", alone, followed, link.Spec.Exact)
		ratios = append(ratios, followed/alone)
		require(b, errors.Join(standby.db.Unlink(ctx, primary.db, "dr"), standby.db.Promote(ctx), standby.db.DropCollection(ctx, "c")))
		require(b, standby.db.DropCollection(ctx, "system.migrations"))
	}
	slices.Sort(ratios)
	b.Logf("a standby adds %.0f %% to the primary's CPU time (%.2f)", 100*ratios[rounds/2]-100, ratios)
}
