package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// formed returns a running cluster and a client. Both end with the test.
func formed(t *testing.T, o ClusterOptions, roundTrip time.Duration) (*Cluster, *client.DB) {
	o.Log = testLog(t)
	c := NewCluster(o)
	t.Cleanup(c.Close)
	for _, a := range c.Nodes {
		for _, b := range c.Nodes {
			if a != b && roundTrip > 0 {
				c.Net.Change(a.ID, b.ID, func(l *Link) { l.Latency, l.Jitter = roundTrip/2, roundTrip/50 })
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := c.Form(ctx); err != nil {
		t.Fatal(err, c.Notes())
	}
	db, err := c.Dial(ctx, clientMachine)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return c, db
}

// TestDistantNodes runs every operation that needs several round trips, with default settings, on an
// idle cluster and beside transactions.
func TestDistantNodes(t *testing.T) {
	cases := []struct {
		roundTrip time.Duration
		nodes     int
	}{{300 * time.Millisecond, 3}, {150 * time.Millisecond, 3}, {300 * time.Millisecond, 5}}
	if testing.Short() {
		cases = cases[:1]
	}
	for _, tc := range cases {
		t.Run(fmt.Sprint(tc.roundTrip, "-", tc.nodes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, db := formed(t, ClusterOptions{Nodes: tc.nodes, Replicas: 3, Shards: 3}, tc.roundTrip)
				distantOperations(t, c, db)
			})
		})
	}
}

func distantOperations(t *testing.T, c *Cluster, db *client.DB) {
	const documents = 20
	things := db.Collection("things")
	for i := range documents {
		if _, err := things.Put(t.Context(), fmt.Sprint(i), client.D{"n": i, "serial": i}); err != nil {
			t.Fatal(err)
		}
	}
	transfer := func(ctx context.Context, first int) error {
		return db.Transact(ctx, func(tx *client.Tx) error {
			for _, id := range []string{fmt.Sprint(first), fmt.Sprint(first + 1)} {
				if err := tx.Collection("things").Update(id, client.D{"$inc": client.D{"n": 1}}); err != nil {
					return err
				}
			}
			return nil
		})
	}
	all := func(n int, err error) error {
		if err == nil && n != documents {
			return fmt.Errorf("%d documents, want %d", n, documents)
		}
		return err
	}
	build := func(x client.Index) func(context.Context) error {
		return func(ctx context.Context) error {
			if _, err := things.CreateIndex(ctx, x); err != nil {
				return err
			}
			if err := things.AwaitIndex(ctx, x.Name); err != nil {
				return err
			}
			if _, err := things.Update(ctx, "0", client.D{"$inc": client.D{"serial": -1}}); err != nil {
				return err
			}
			return things.DropIndex(ctx, x.Name)
		}
	}
	operations := []struct {
		name string
		do   func(context.Context) error
	}{
		{"transaction", func(ctx context.Context) error { return transfer(ctx, 0) }},
		{"scan", func(ctx context.Context) error {
			docs, err := client.Collect(things.Scan(ctx))
			return all(len(docs), err)
		}},
		{"query", func(ctx context.Context) error {
			docs, err := client.Collect(things.Find(ctx, client.D{"n": client.D{"$gte": 0}}))
			return all(len(docs), err)
		}},
		{"count", func(ctx context.Context) error {
			n, err := things.Count(ctx)
			return all(int(n), err)
		}},
		{"feed", func(ctx context.Context) error {
			feed, err := things.Watch(ctx)
			if err != nil {
				return err
			}
			defer feed.Close(ctx)
			if err := transfer(ctx, 0); err != nil || feed.Next(ctx) {
				return err
			}
			return fmt.Errorf("no event: %v", feed.Err())
		}},
		{"backup", func(ctx context.Context) error {
			_, err := backup.Create(ctx, backup.Cluster{DB: db}, newVault(rand.New(rand.NewPCG(1, 1))).open(nil), backup.CreateOptions{})
			return err
		}},
		{"local index", build(client.Index{Name: "local", Fields: []string{"serial"}})},
		{"unique index", build(client.Index{Name: "unique", Fields: []string{"serial"}, Unique: true})},
		{"global index", build(client.Index{Name: "global", Fields: []string{"serial"}, Global: true})},
		{"move", func(ctx context.Context) error { return moveToNextGroup(ctx, c, db, 0) }},
		{"check", func(ctx context.Context) error { return checkConsistency(ctx, db) }},
	}
	run := func(when string) {
		for _, o := range operations {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			began := time.Now()
			if err := o.do(ctx); err != nil {
				t.Errorf("%s, %s: %v", o.name, when, err)
			}
			cancel()
			t.Logf("%s, %s: %v", o.name, when, time.Since(began).Round(100*time.Millisecond))
		}
	}
	run("idle")
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	for i := range 4 {
		load.Go(func() {
			for ctx.Err() == nil {
				if err := transfer(ctx, 10+2*i); err != nil && ctx.Err() == nil {
					t.Errorf("a concurrent transaction: %v", err)
					return
				}
			}
		})
	}
	for _, n := range c.Nodes[1:3] { // their fences overlap
		port := c.Net.Join("near-" + n.ID)
		near, err := mongo.Connect(options.Client().SetHosts([]string{mongoAddr(n.ID)}).SetDialer(dialer{port}))
		if err != nil {
			t.Fatal(err)
		}
		load.Go(func() {
			defer func() { _ = near.Disconnect(t.Context()) }()
			for ctx.Err() == nil {
				began := time.Now()
				n, err := near.Database("idb").Collection("things").CountDocuments(ctx, bson.M{})
				if err = all(int(n), err); err != nil && ctx.Err() == nil {
					t.Errorf("a concurrent count, after %v: %v", time.Since(began), err)
					return
				}
				time.Sleep(2 * time.Second) // virtual time
			}
		})
	}
	run("beside transactions and counts")
	stop()
	load.Wait()
}

func moveToNextGroup(ctx context.Context, c *Cluster, db *client.DB, partition uint32) error {
	to := uint32(c.newest().Owners[partition])%uint32(c.o.Shards) + 1
	return (&stage{c: c, db: db}).moved(ctx, client.MembersRequest{Act: client.ActMove, Partitions: []uint32{partition}, Group: to})
}

// TestMoveBesideResumedFeed resumes a feed at a time that another collection no longer retains. The feed's
// history lease covers all collections, but must not delay moves, and the feed must miss nothing.
func TestMoveBesideResumedFeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, db := formed(t, ClusterOptions{Shards: 2, Host: (&Plan{}).host}, 0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // the lease lasts ten
		defer cancel()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(db.CreateCollection(ctx, "followed", client.CollectionOptions{}))
		must(db.CreateCollection(ctx, "brief", client.CollectionOptions{RetentionSeconds: 1}))
		feed, err := db.Collection("followed").Watch(ctx)
		must(nil, err)
		token := feed.Token()
		feed.Close(ctx)
		writes := 0
		for ; c.oldestHorizon() == 0 || writes < 100; writes++ {
			must(db.Collection("brief").Put(ctx, fmt.Sprint(writes%20), client.D{"n": writes}))
			must(db.Collection("followed").Put(ctx, fmt.Sprint(writes%20), client.D{"n": writes}))
			time.Sleep(50 * time.Millisecond) // virtual time
		}
		feed, err = db.Collection("followed").Watch(ctx, client.ResumeFrom(token))
		must(nil, err)
		defer feed.Close(ctx)
		for p := range uint32(c.o.Partitions) {
			must(nil, moveToNextGroup(ctx, c, db, p))
		}
		other, err := db.Collection("followed").Watch(ctx, client.ResumeFrom(token))
		must(nil, err)
		defer other.Close(ctx)
		for i := range writes {
			if !other.Next(ctx) {
				t.Fatalf("event %d of %d: %v", i, writes, other.Err())
			}
		}
		must(nil, checkConsistency(ctx, db))
	})
}

// oldestHorizon is the least of the groups' newest history horizons.
func (c *Cluster) oldestHorizon() (oldest uint64) {
	oldest = 1<<64 - 1
	for _, rs := range c.replicas() {
		newest := uint64(0)
		_, history := rs[0].group.Machine().Horizons()
		for _, h := range history {
			newest = max(newest, uint64(h.At))
		}
		oldest = min(oldest, newest)
	}
	return oldest
}

// TestDriversAvoidUnavailableNodes gives a driver every address, including that of a node that waits to
// join, and then cuts a member off from the others.
func TestDriversAvoidUnavailableNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := formed(t, ClusterOptions{Spares: 1}, 0)
		ctx := t.Context()
		driver, err := c.DialMongo(clientMachine)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = driver.Disconnect(ctx) }()
		// hello waits until a node's response contains want, or until it succeeds if want is empty.
		hello := func(id, want string) {
			t.Helper()
			direct, err := mongo.Connect(options.Client().SetHosts([]string{mongoAddr(id)}).SetDialer(dialer{c.Net.Join("probe")}).SetServerSelectionTimeout(time.Second))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = direct.Disconnect(ctx) }()
			for range 100 {
				err = direct.Database("admin").RunCommand(ctx, bson.M{"hello": 1}).Err()
				if err == nil && want == "" || err != nil && want != "" && strings.Contains(err.Error(), want) {
					return
				}
				time.Sleep(100 * time.Millisecond) // virtual time
			}
			t.Errorf("hello at %s: %v, want %q", id, err, want)
		}
		writes := func(when string) {
			t.Helper()
			for i := range 30 {
				// updateMany is not retried, so it fails if the driver selects an unavailable node.
				if _, err := driver.Database("idb").Collection("things").UpdateMany(ctx, bson.M{"_id": i}, bson.M{"$inc": bson.M{"n": 1}}, options.UpdateMany().SetUpsert(true)); err != nil {
					t.Errorf("%s: %v", when, err)
					return
				}
			}
		}
		hello("n4", "waits to join")
		writes("while n4 waits to join")
		for _, other := range []string{"n2", "n3", "n4"} {
			c.Net.Change("n1", other, func(l *Link) { l.Cut = true })
			c.Net.Change(other, "n1", func(l *Link) { l.Cut = true })
		}
		hello("n1", "cannot reach a majority")
		hello("n2", "")
		time.Sleep(time.Second) // virtual time, in which the streaming monitor is told
		writes("while n1 is cut off")
		c.Net.Heal()
		hello("n1", "")
	})
}
