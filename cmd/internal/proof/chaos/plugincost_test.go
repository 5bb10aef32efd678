package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/registry"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

var pluginRound = flag.Duration("plugin.round", 2*time.Second, "the duration of each round of BenchmarkPluginCost")

// BenchmarkPluginCost measures plugins in Rust on three nodes. Rounds with and without the plugin alternate, and
// the median counts. It prints the figures, and fails only for a wrong result or a leader change.
// `make -C client/plugin probes` builds the plugins.
func BenchmarkPluginCost(b *testing.B) {
	c := start(b, Options{})
	p := pluginBench{t: b, c: c, db: dial(b, c)}
	p.fill("posts", post)
	p.fill("accounts", func(int) client.D { return client.D{"balance": initialBalance} })
	p.fill("hooked", post)
	for dir, settings := range map[string][]api.PluginValue{
		"examples/normalize": {{Name: "collections", Value: "hooked"}},
		"testdata/probe":     nil,
	} {
		project, err := registry.ReadProject("../../../../client/plugin/" + dir)
		p.must(err)
		p.install(project.Manifest, project.Module, settings)
	}
	p.install(api.PluginManifest{Name: "bad", Version: "1.0.0", ABI: api.PluginABI, Procedures: []api.PluginHandler{{Name: "garbage"}, {Name: "trespass"}}},
		wasmtest.Module(wasmtest.Handlers{
			"procedure/garbage":  {wasmtest.Garbage()},
			"procedure/trespass": {wasmtest.Host("get", client.D{"collection": "accounts", "id": "0"})},
		}), nil)
	for _, part := range []struct {
		name string
		run  func(pluginBench)
	}{{"function", pluginBench.function}, {"hook", pluginBench.hook}, {"procedure", pluginBench.procedure}, {"runaways", pluginBench.runaways}} {
		b.Run(part.name, func(b *testing.B) { part.run(pluginBench{b, c, p.db}) })
	}
}

const (
	pluginRounds    = 5
	pluginDocuments = 10_000
	initialBalance  = 1_000_000
)

type pluginBench struct {
	t  testing.TB
	c  *Cluster
	db *client.DB
}

func (p pluginBench) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p pluginBench) install(m api.PluginManifest, module []byte, settings []api.PluginValue) {
	grant, err := m.Needs(settings)
	p.must(err)
	_, err = p.db.InstallPlugin(p.t.Context(), api.PluginSpec{Manifest: m, Module: module, Settings: settings, Grant: grant})
	p.must(err)
}

func (p pluginBench) fill(collection string, document func(i int) client.D) {
	bulk := p.db.Bulk()
	for i := range pluginDocuments {
		bulk.Put(p.db.Collection(collection), fmt.Sprint(i), document(i))
	}
	_, err := bulk.Do(p.t.Context())
	p.must(err)
}

// warm reads a collection into the leaders' caches, which short rounds would not fill.
func (p pluginBench) warm(collection string) {
	var g errgroup.Group
	g.SetLimit(64)
	for i := range pluginDocuments {
		g.Go(func() error {
			_, err := p.db.Collection(collection).Get(p.t.Context(), fmt.Sprint(i))
			return err
		})
	}
	p.must(g.Wait())
}

// round repeats an operation in several clients. It returns the servers' CPU time in µs per operation, and
// the operations per second.
func (p pluginBench) round(clients int, op func(ctx context.Context) error) (micros, rate float64) {
	var w writers
	s, err := w.during(p.c, func() error {
		var g errgroup.Group
		end := time.Now().Add(*pluginRound)
		for range clients {
			g.Go(func() (err error) {
				for ; err == nil && time.Now().Before(end); w.done.Add(1) {
					err = op(p.t.Context())
				}
				return err
			})
		}
		return g.Wait()
	})
	p.must(err)
	return float64(s.servers.Microseconds()) / float64(s.writes), float64(s.writes) / s.took.Seconds()
}

// medianOfRounds leaves out a first round, which warms the nodes up.
func medianOfRounds(round func() float64) float64 {
	var figures []float64
	for range 1 + pluginRounds {
		figures = append(figures, round())
	}
	return slices.Sorted(slices.Values(figures[1:]))[pluginRounds/2]
}

func post(i int) client.D {
	d := client.D{"title": fmt.Sprintf("Hello, World: Post %d", i), "email": fmt.Sprintf("user%d@example.org", i)}
	for f := range 8 {
		d[fmt.Sprint("field", f)] = strings.Repeat("x", 20)
	}
	return d
}

func anyID() string { return fmt.Sprint(rand.IntN(pluginDocuments)) }

// function compares a pipeline that returns the slug of each title with one that returns the title.
func (p pluginBench) function() {
	cost := func(expression any, prefix string) float64 {
		micros, _ := p.round(1, func(ctx context.Context) error {
			n := 0
			for row, err := range p.db.Collection("posts").Aggregate(ctx, []any{client.D{"$project": client.D{"s": expression}}}) {
				if err != nil {
					return err
				}
				if strings.Contains(string(row), prefix) {
					n++
				}
			}
			if n != pluginDocuments {
				return fmt.Errorf("%d results have %q", n, prefix)
			}
			return nil
		})
		return micros / pluginDocuments
	}
	p.t.Logf("FUNCTION: it adds %.2f µs of CPU per document (target: at most 5)", medianOfRounds(func() float64 {
		plain, with := cost("$title", "Hello"), cost(client.D{"$plugin": client.D{"name": "normalize.slug", "args": []any{"$title"}}}, "hello-world-post-")
		p.t.Logf("per document: %.2f µs, with the function %.2f", plain, with)
		return with - plain
	}))
}

// hook compares puts to which a hook adds a slug with puts that bring their own.
func (p pluginBench) hook() {
	cost := func(collection string) float64 {
		micros, _ := p.round(16, func(ctx context.Context) error {
			i := rand.IntN(pluginDocuments)
			d := post(i)
			if collection == "posts" {
				d["slug"] = fmt.Sprint("hello-world-post-", i)
			}
			_, err := p.db.Collection(collection).Put(ctx, fmt.Sprint(i), d)
			return err
		})
		return micros
	}
	p.warm("posts")
	p.warm("hooked")
	p.t.Logf("HOOK: it adds %.1f %% of CPU per write (target: at most 20)", medianOfRounds(func() float64 {
		plain, with := cost("posts"), cost("hooked")
		p.t.Logf("per put: %.1f µs, with the hook %.1f", plain, with)
		return 100 * (with/plain - 1)
	}))
	missed := client.D{"_version": client.D{"$gt": 1}, "slug": client.D{"$exists": false}}
	if n, err := p.db.Collection("hooked").CountWhere(p.t.Context(), missed); err != nil || n > 0 {
		p.t.Errorf("%d written documents have no slug, %v", n, err)
	}
}

// procedure compares a transfer of two gets and two puts, in the server and in the client.
func (p pluginBench) procedure() {
	type account struct {
		Balance int64 `json:"balance"`
	}
	rate := func(transfer func(ctx context.Context, from, to string) error) float64 {
		_, rate := p.round(16, func(ctx context.Context) error {
			from := rand.IntN(pluginDocuments)
			return transfer(ctx, fmt.Sprint(from), fmt.Sprint((from+1+rand.IntN(pluginDocuments-1))%pluginDocuments))
		})
		return rate
	}
	inClient := func(ctx context.Context, from, to string) error {
		return p.db.Transact(ctx, func(tx *client.Tx) error {
			accounts := tx.Collection("accounts")
			var source, target account
			if err := errors.Join(accounts.GetInto(ctx, from, &source), accounts.GetInto(ctx, to, &target)); err != nil {
				return err
			}
			return errors.Join(accounts.Put(from, account{source.Balance - 1}), accounts.Put(to, account{target.Balance + 1}))
		})
	}
	inServer := func(ctx context.Context, from, to string) error {
		return p.db.Collection("accounts").Call(ctx, from, "probe.transfer", client.D{"from": from, "to": to, "amount": 1}, nil)
	}
	p.warm("accounts")
	p.t.Logf("PROCEDURE: it has %.2f times the rate of the client's transaction (target: at least 1.5)", medianOfRounds(func() float64 {
		transaction, procedure := rate(inClient), rate(inServer)
		p.t.Logf("transfers per second: %.0f in the client, %.0f as a procedure", transaction, procedure)
		return procedure / transaction
	}))
	var total int64
	for d, err := range p.db.Collection("accounts").Scan(p.t.Context()) {
		p.must(err)
		var a account
		p.must(d.Decode(&a))
		total += a.Balance
	}
	if total != initialBalance*pluginDocuments {
		p.t.Errorf("the accounts have %d in total", total)
	}
}

// runaways compares the latency of four clients, which alternate gets and puts with short pauses, alone and
// beside two more clients for each kind of bad guest. These call again 20 ms after each failure.
func (p pluginBench) runaways() {
	failures := map[string]string{
		"probe.spin": "fuel limit", "probe.recurse": "nested calls", "probe.allocate": "memory limit",
		"bad.garbage": "not a valid value", "bad.trespass": "not granted",
	}
	ctx, terms := p.t.Context(), p.terms()
	p99 := func() float64 {
		var mu sync.Mutex
		var all []time.Duration
		for range 2 {
			p.round(4, func(ctx context.Context) error {
				pause(ctx, time.Millisecond)
				posts, began := p.db.Collection("posts"), time.Now()
				_, failed := posts.Get(ctx, anyID())
				between := time.Now()
				_, err := posts.Put(ctx, anyID(), post(0))
				took := time.Since(between)
				mu.Lock()
				defer mu.Unlock()
				all = append(all, between.Sub(began), took)
				return errors.Join(failed, err)
			})
		}
		slices.Sort(all)
		return all[len(all)*99/100].Seconds() * 1000
	}
	calls := map[string]*atomic.Int64{}
	for name := range failures {
		calls[name] = new(atomic.Int64)
	}
	ratio := medianOfRounds(func() float64 {
		alone := p99()
		var g errgroup.Group
		var stop atomic.Bool
		for name, want := range failures {
			for range 2 {
				g.Go(func() error {
					for ; !stop.Load(); pause(ctx, 20*time.Millisecond) {
						// The ID spreads the calls over the nodes.
						if err := p.db.Collection("accounts").Call(ctx, anyID(), name, nil, nil); err == nil || !strings.Contains(err.Error(), want) {
							return fmt.Errorf("%s: got %v, want %q", name, err, want)
						}
						calls[name].Add(1)
					}
					return nil
				})
			}
		}
		beside := p99()
		stop.Store(true)
		p.must(g.Wait())
		p.t.Logf("p99: %.2f ms, beside bad guests %.2f", alone, beside)
		return beside / alone
	})
	for _, name := range slices.Sorted(maps.Keys(failures)) {
		p.t.Logf("%s failed %d times with %q", name, calls[name].Load(), failures[name])
	}
	after := p.terms()
	if !maps.Equal(terms, after) {
		p.t.Errorf("the terms have changed from %v to %v", terms, after)
	}
	p.t.Logf("RUNAWAYS: other clients' p99 is %.2f times as high (target: at most 2); no leader changed: %t", ratio, maps.Equal(terms, after))
}

// terms has the term of each replica, including the placement group's.
func (p pluginBench) terms() map[string]uint64 {
	status, err := p.db.Status(p.t.Context())
	p.must(err)
	terms := map[string]uint64{}
	for _, n := range status.Nodes {
		for _, g := range n.Status.Groups {
			terms[fmt.Sprint(n.ID, "/", g.ID)] = g.Term
		}
	}
	if len(terms) == 0 {
		p.t.Fatal("the status has no replicas")
	}
	return terms
}
