package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

var (
	capacitySize = flag.Int("capacity.documents", 20_000_000, "how many documents BenchmarkCapacity loads")
	capacityDir  = flag.String("capacity.dir", "", "where BenchmarkCapacity keeps its cluster, to resume; empty: temporary")
)

// ordersPerCustomer is the number of documents for each indexed value.
const ordersPerCustomer = 100

// BenchmarkCapacity loads documents of 200 bytes with one index into three nodes with one shard group. It then
// times a restart, the rebuild of a node and a backup. With -capacity.dir, an interrupted run repeats only its last step.
func BenchmarkCapacity(b *testing.B) {
	if testing.Short() {
		b.Skip("a cluster of processes takes its time")
	}
	const parts = 10
	size := *capacitySize
	if size <= 0 || size%(parts*ordersPerCustomer) != 0 {
		b.Fatalf("the number of documents must be a positive multiple of %d", parts*ordersPerCustomer)
	}
	ctx := within(b, 4*time.Hour)
	run := openCapacityRun(ctx, b, size)
	c := run.cluster
	db := dial(b, c)
	orders := db.Collection("orders")

	run.step(ctx, "index", func() error {
		x, err := orders.CreateIndex(ctx, client.Index{Fields: []string{"customer"}})
		if err != nil {
			return err
		}
		return orders.AwaitIndex(ctx, x.Name)
	})
	sorted := inPartitionOrder(orders.Name(), size*(parts-1)/parts)
	for part := range parts {
		from, to := size*part/parts, size*(part+1)/parts
		run.step(ctx, fmt.Sprintf("load up to %d documents", to), func() error {
			return loadOrders(ctx, db, sorted, from, to)
		})
	}
	run.step(ctx, "restart after kill -9", func() error {
		c.KillAll()
		return errors.Join(c.Heal(ctx), checkOrders(ctx, orders, size))
	})
	run.step(ctx, "rebuild of a node", func() error {
		run.Rebuilding = true
		run.save()
		return run.rebuild(ctx)
	})
	run.step(ctx, "full backup", func() error {
		to := filepath.Join(run.dir, "capacity-backup")
		require(b, os.RemoveAll(to))
		_, records := new(writers).backUp(ctx, b, c, to)
		if records != size {
			return fmt.Errorf("the backup has %d of %d documents", records, size)
		}
		return nil
	})
	b.Logf("the backup has %d MiB", directoryBytes(filepath.Join(run.dir, "capacity-backup"))>>20)
	require(b, errors.Join(checkOrders(ctx, orders, size), CompareReplicas(ctx, db)))
}

// inPartitionOrder sorts the numbers of documents as a backup does. That spares the load most compactions.
func inPartitionOrder(collection string, size int) []int32 {
	partitions := make([][]int32, placement.DefaultPartitions)
	for i := range size {
		p := api.Partition(collection, "", documentID(i), placement.DefaultPartitions)
		partitions[p] = append(partitions[p], int32(i))
	}
	return slices.Concat(partitions...)
}

// loadOrders writes the documents from to to-1. Those after the sorted ones come as an application's would: in random
// partitions, and with random customers other than the first.
func loadOrders(ctx context.Context, db *client.DB, sorted []int32, from, to int) error {
	const batch = 1000
	const noteBytes = 160
	text := randomText(1 << 20)
	orders := db.Collection("orders")
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4)
	for first := from; first < to && ctx.Err() == nil; first += batch {
		g.Go(func() error {
			rng := rand.New(rand.NewPCG(2, uint64(first)))
			bulk := db.Bulk()
			for i := first; i < min(first+batch, to); i++ {
				note := text[rng.IntN(len(text)-noteBytes):][:noteBytes]
				number, customer := i, 1+rng.IntN(to/ordersPerCustomer)
				if i < len(sorted) {
					number, customer = int(sorted[i]), i/ordersPerCustomer
				}
				bulk.Put(orders, documentID(number), client.D{"customer": customer, "note": note})
			}
			_, err := bulk.Do(ctx)
			return err
		})
	}
	return errors.Join(ctx.Err(), g.Wait())
}

// checkOrders counts all documents, and reads those of one customer through the index.
func checkOrders(ctx context.Context, orders *client.Collection, size int) error {
	count, err := orders.Count(ctx)
	if err != nil {
		return err
	}
	found, err := client.Collect(orders.Find(ctx, client.D{"customer": 0}))
	if err == nil && (count != uint64(size) || len(found) != ordersPerCustomer) {
		return fmt.Errorf("%d of %d documents, and %d of a customer's %d", count, size, len(found), ordersPerCustomer)
	}
	return err
}

// capacityRun is a cluster and the results of its finished steps. The exported fields are stored beside the nodes.
type capacityRun struct {
	Documents  int
	Nodes      []*Node // for their addresses
	Results    map[string]string
	Rebuilding bool // the last node may have lost its directory

	b       *testing.B
	dir     string
	cluster *Cluster
}

// openCapacityRun starts a new cluster, or that of an earlier run.
func openCapacityRun(ctx context.Context, b *testing.B, size int) *capacityRun {
	r := &capacityRun{Documents: size, Results: map[string]string{}, b: b, dir: *capacityDir}
	if r.dir == "" {
		r.dir = b.TempDir()
	}
	o := Options{Binary: *command, Dir: filepath.Join(r.dir, "capacity-nodes"), Shards: 1}
	stored, err := os.ReadFile(r.file())
	if errors.Is(err, os.ErrNotExist) {
		require(b, errors.Join(os.RemoveAll(o.Dir), os.MkdirAll(o.Dir, 0o755)))
		r.cluster, err = Start(ctx, o)
		require(b, err)
		b.Cleanup(r.cluster.Close)
		r.Nodes = r.cluster.Nodes
		r.save()
		return r
	}
	require(b, errors.Join(err, json.Unmarshal(stored, r)))
	if r.Documents != size {
		b.Fatalf("%s has a run with %d documents", r.dir, r.Documents)
	}
	c := &Cluster{options: o, site: Loopback(), http: &http.Transport{DisableKeepAlives: true}}
	r.cluster = c
	b.Cleanup(c.Close)
	for i, was := range r.Nodes {
		n, err := c.newNode(i)
		require(b, err)
		n.ClientAddr, n.PeerAddr, n.HTTPAddr = was.ClientAddr, was.PeerAddr, was.HTTPAddr
		c.Nodes = append(c.Nodes, n)
		require(b, n.Start())
	}
	if r.Rebuilding {
		require(b, r.rebuild(ctx))
	}
	require(b, c.WaitReady(ctx))
	return r
}

func (r *capacityRun) file() string { return filepath.Join(r.dir, "capacity.json") }

func (r *capacityRun) save() {
	text, err := json.Marshal(r)
	require(r.b, err)
	require(r.b, os.WriteFile(r.file()+".new", text, 0o644))
	require(r.b, os.Rename(r.file()+".new", r.file()))
}

// step times a function, unless an earlier run has, and logs the result with the last node's memory and disk.
func (r *capacityRun) step(ctx context.Context, name string, do func() error) {
	if r.Results[name] == "" {
		began := time.Now()
		require(r.b, do())
		took := time.Since(began)
		sample, err := r.cluster.Nodes[2].Sample(ctx)
		require(r.b, errors.Join(err, r.cluster.Died()))
		r.Results[name] = fmt.Sprintf("%.1f s; %s", took.Seconds(), sample)
		r.save()
	}
	r.b.Logf("%s: %s", name, r.Results[name])
}

// rebuild empties the last node's directory, and waits until the node has its replicas again.
func (r *capacityRun) rebuild(ctx context.Context) error {
	c := r.cluster
	n := c.Nodes[2]
	require(r.b, c.Lose(n))
	require(r.b, c.AwaitJoining(ctx, n))
	_, err := c.Command(ctx, "cluster", "replace", n.ID, "--wait", "2h")
	require(r.b, err)
	r.Rebuilding = false
	return n.WaitReady(ctx)
}
