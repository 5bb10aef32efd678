package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/placement/balance"
)

// Partitions move to and fro under load.
func TestMovesUnderLoad(t *testing.T) {
	t.Parallel()
	underLoad(t, DevConfig{Nodes: 3, Shards: 2}, func(ctx context.Context, db *client.DB) {
		change := func(req client.MembersRequest) {
			t.Helper()
			reply, err := db.ChangeMembers(ctx, req)
			if err != nil {
				t.Fatalf("%s: %v", req.Act, err)
			}
			for {
				top, err := db.Topology(ctx)
				if err != nil {
					t.Fatal(err)
				}
				if top.Catalog >= reply.Topology.Catalog && len(top.Moves) == 0 {
					return
				}
				if !pauseFor(ctx, 5*time.Millisecond) {
					t.Fatalf("partitions never come to rest: %+v", top.Moves)
				}
			}
		}
		top, err := db.Topology(ctx)
		if err != nil {
			t.Fatal(err)
		}
		all := make([]uint32, len(top.Owners))
		for i := range all {
			all[i] = uint32(i)
		}
		some := all[:12]
		change(client.MembersRequest{Act: client.ActMove, Partitions: some, Group: 1})
		change(client.MembersRequest{Act: client.ActMove, Partitions: some, Group: 2})
	})
}

// A cluster that begins with one shard group adds more by itself under load, until an operator fixes their number.
func TestGrowthUnderLoad(t *testing.T) {
	t.Parallel()
	cfg := DevConfig{Nodes: 3, AutoGroups: true, Partitions: 11}
	cfg.Node.Balance = balance.Options{Interval: 50 * time.Millisecond, Window: 200 * time.Millisecond, GroupBytes: 500}
	underLoad(t, cfg, func(ctx context.Context, db *client.DB) {
		var top *client.Topology
		for top == nil || len(top.Groups) == 1 || len(top.Moves) > 0 {
			if !pauseFor(ctx, 5*time.Millisecond) {
				t.Fatalf("the cluster has not grown: %+v", top)
			}
			var err error
			if top, err = db.Topology(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if !top.AutoGroups || len(top.Groups) != 2 {
			t.Fatalf("%d groups, automatic: %v", len(top.Groups), top.AutoGroups)
		}
		reply, err := db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActGroups, Group: 2})
		if err != nil || reply.Topology.AutoGroups {
			t.Errorf("the number is not fixed: %+v, %v", reply, err)
		}
	})
}

// underLoad runs disturb while clients count up, read what they have written, change two documents in a
// transaction, and query by an index. No client is told of it, and nothing is lost or doubled.
func underLoad(t *testing.T, cfg DevConfig, disturb func(context.Context, *client.DB)) {
	cfg.Dir = t.TempDir()
	d, err := StartDev(t.Context(), cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	db := dial(t, d)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := db.Collection("counters")
	const workers, documents = 3, 40
	for i := range documents {
		if _, err := c.Put(ctx, fmt.Sprint("a", i), client.D{"n": 0, "kind": i % 4}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.CreateIndex(ctx, client.Index{Fields: []string{"kind"}}); err != nil {
		t.Fatal(err)
	}

	var clients sync.WaitGroup
	stop := make(chan struct{})
	var mu sync.Mutex
	var longest time.Duration
	var did [workers]int
	failed := func(what string, err error) {
		select {
		case <-stop:
		default:
			t.Errorf("%s: %v", what, err)
		}
	}
	for w := range workers {
		clients.Go(func() {
			own := fmt.Sprint("own", w)
			if _, err := c.Put(ctx, own, client.D{"n": 0, "kind": 9}); err != nil {
				failed("put", err)
				return
			}
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				begin := time.Now()
				if _, err := c.Update(ctx, own, client.D{"$inc": client.D{"n": 1}}); err != nil {
					failed("update", err)
					return
				}
				did[w]++
				var got struct {
					N int `idb:"n"`
				}
				if err := c.GetInto(ctx, own, &got); err != nil || got.N != did[w] {
					failed("get", fmt.Errorf("%s is %d after %d updates, %w", own, got.N, did[w], err))
					return
				}
				from, to := fmt.Sprint("a", (i+w)%documents), fmt.Sprint("a", (i*7+w+1)%documents)
				if from != to {
					err := db.Transact(ctx, func(tx *client.Tx) error {
						if err := tx.Collection("counters").Update(from, client.D{"$inc": client.D{"n": -1}}); err != nil {
							return err
						}
						return tx.Collection("counters").Update(to, client.D{"$inc": client.D{"n": 1}})
					})
					if err != nil {
						failed("transaction", err)
						return
					}
				}
				if n, err := c.CountWhere(ctx, client.D{"kind": i % 4}); err != nil || n != documents/4 {
					failed("query", fmt.Errorf("%d documents of %d, %w", n, documents/4, err))
					return
				}
				mu.Lock()
				longest = max(longest, time.Since(begin))
				mu.Unlock()
			}
		})
	}

	disturb(ctx, db)
	close(stop)
	clients.Wait()
	t.Logf("%v updates, the longest round of a client took %v", did, longest)

	sum := 0
	for doc, err := range c.Scan(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		var got struct {
			N int `idb:"n"`
		}
		if err := doc.Decode(&got); err != nil {
			t.Fatal(err)
		}
		sum += got.N
	}
	want := 0
	for _, n := range did {
		want += n
	}
	if sum != want {
		t.Errorf("all counters together are %d, there were %d updates", sum, want)
	}
}

func pauseFor(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// A shard group that is taken away leaves its documents with the others. Whoever listed it before
// finds no audit records there; a group that never was is an error.
func TestGroupGoes(t *testing.T) {
	if testing.Short() {
		t.Skip("moves most partitions")
	}
	t.Parallel()
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 1, Shards: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	db := dial(t, d)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range 30 {
		if _, err := db.Collection("c").Put(ctx, fmt.Sprint(i), client.D{}); err != nil {
			t.Fatal(err)
		}
	}
	before, err := db.Topology(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActGroups, Group: 1}); err != nil {
		t.Fatal(err)
	}
	for after := before; len(after.Groups) > 1; time.Sleep(10 * time.Millisecond) {
		if after, err = db.Topology(ctx); err != nil {
			t.Fatal(err)
		}
	}
	for _, g := range before.Groups {
		if page, err := db.AuditPage(ctx, g.ID, 0, 0); err != nil || len(page.Records) > 0 {
			t.Errorf("g%d: %+v, %v", g.ID, page, err)
		}
	}
	if _, err := db.AuditPage(ctx, 99, 0, 0); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("a group that never was: %v", err)
	}
	if n, err := db.Collection("c").Count(ctx); err != nil || n != 30 {
		t.Errorf("%d documents are left, %v", n, err)
	}
}
