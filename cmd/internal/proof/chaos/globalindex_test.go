package chaos

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
)

// BenchmarkGlobalIndex measures the servers' CPU time to replace a document and to find one by a value: without
// an index, with a local one and with a global one.
func BenchmarkGlobalIndex(b *testing.B) {
	const documents, clients = 20_000, 16
	c, ctx := start(b, Options{Shards: 3}), within(b, time.Hour)
	db := dial(b, c)
	must := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	for _, kind := range []string{"none", "local", "global"} {
		w := &writers{docs: db.Collection(kind), n: documents, pad: randomText(1 << 20)}
		must(w.fill(ctx, db))
		// measure runs an operation once for each document.
		measure := func(name string, do func(i int) error) {
			s, err := w.during(c, func() error {
				var g errgroup.Group
				g.SetLimit(clients)
				for i := range documents {
					g.Go(func() error { return do(i) })
				}
				return g.Wait()
			})
			must(err)
			b.ReportMetric(1000*s.servers.Seconds()/documents, "CPU-ms/"+name+"-"+kind)
		}
		if kind != "none" {
			began := time.Now()
			index, err := w.docs.CreateIndex(ctx, client.Index{Fields: []string{"n"}, Global: kind == "global"})
			must(err)
			must(w.docs.AwaitIndex(ctx, index.Name))
			b.ReportMetric(time.Since(began).Seconds(), "s/build-"+kind)
		}
		measure("replace", func(i int) error {
			d := w.document(rand.New(rand.NewPCG(5, uint64(i))))
			d["n"] = i
			_, err := w.docs.Put(ctx, documentID(i), d)
			return err
		})
		if kind == "none" {
			continue
		}
		measure("find", func(i int) error {
			found, err := client.Collect(w.docs.Find(ctx, client.D{"n": i}))
			if err == nil && len(found) != 1 {
				err = fmt.Errorf("%d documents have the value %d", len(found), i)
			}
			return err
		})
	}
}

// BenchmarkGlobalBulk measures writes of 1,000 documents at a time into a collection with a global index.
func BenchmarkGlobalBulk(b *testing.B) {
	const documents, rounds = 1000, 3
	c, ctx := start(b, Options{Shards: 8}), within(b, time.Hour)
	db := dial(b, c)
	docs := db.Collection("orders")
	index, err := docs.CreateIndex(ctx, client.Index{Fields: []string{"n"}, Global: true})
	require(b, err)
	require(b, docs.AwaitIndex(ctx, index.Name))
	measure := func(name string, write func(round int) error) {
		_, before := logEntries(b, db)
		_, cpu := spend(b, c, func() {
			for round := range rounds {
				require(b, write(round))
			}
		})
		_, after := logEntries(b, db)
		b.ReportMetric((after-before)/rounds, "entries/"+name)
		b.ReportMetric(1000*cpu.Seconds()/rounds, "CPU-ms/"+name)
	}
	measure("bulk", func(round int) error {
		bulk := db.Bulk()
		for i := range documents {
			bulk.Put(docs, documentID(round*documents+i), client.D{"n": i, "round": round})
		}
		_, err := bulk.Do(ctx)
		return err
	})
	measure("update", func(round int) error {
		_, err := docs.UpdateWhere(ctx, client.D{"round": round}, client.Inc("n", 1))
		return err
	})
}
