package drivers

import (
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"
)

// TestReplicaSet: a driver that knows one member finds the others. While one primary after the other is
// killed, each of its writes and transactions has its effect once.
func TestReplicaSet(t *testing.T) {
	if os.Getenv("IDB_TEST_DRIVERS") == "" {
		t.Skip("needs IDB_TEST_DRIVERS (make test-all PARTS=drivers)")
	}
	nodes, addrs := startCluster(t, 3, "--mongo-replica-set", "rs0")
	client, err := mongo.Connect(options.Client().ApplyURI("mongodb://" + addrs[2] + "/?replicaSet=rs0"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	defer func() { _ = client.Disconnect(context.WithoutCancel(ctx)) }()
	selected := func(p *readpref.ReadPref) int {
		t.Helper()
		var hello struct{ Me string }
		if err := client.Database("admin").RunCommand(ctx, bson.M{"hello": 1}, options.RunCmd().SetReadPreference(p)).Decode(&hello); err != nil {
			t.Fatalf("%v: %v", p, err)
		}
		return slices.Index(addrs, hello.Me)
	}
	primary := selected(readpref.Primary())
	for _, p := range []*readpref.ReadPref{readpref.Secondary(), readpref.SecondaryPreferred(), readpref.Secondary(readpref.WithMaxStaleness(90 * time.Second))} {
		if selected(p) == primary {
			t.Errorf("%v selects the primary", p)
		}
	}
	if selected(readpref.PrimaryPreferred()) != primary || selected(readpref.Nearest(readpref.WithTags("node", "n2"))) != 1 {
		t.Error("primaryPreferred or a tag selects another node")
	}

	counters := client.Database("d").Collection("counters")
	const workers = 6 // the odd ones use transactions
	var done, failed [workers]atomic.Int64
	var stop atomic.Bool
	var all sync.WaitGroup
	defer all.Wait()
	defer stop.Store(true)
	for i := range workers {
		increment := func(ctx context.Context) (any, error) {
			return counters.UpdateOne(ctx, bson.M{"_id": i}, bson.M{"$inc": bson.M{"n": 1}}, options.UpdateOne().SetUpsert(true))
		}
		session, err := client.StartSession()
		if err != nil {
			t.Fatal(err)
		}
		all.Go(func() {
			defer session.EndSession(ctx)
			for !stop.Load() && ctx.Err() == nil {
				var err error
				if i%2 == 0 {
					err = retryPausedPool(func() error {
						_, err := increment(ctx)
						return err
					})
				} else {
					_, err = session.WithTransaction(ctx, increment)
				}
				if err != nil {
					t.Errorf("worker %d: %v", i, err)
					failed[i].Add(1)
				} else {
					done[i].Add(1)
				}
			}
		})
	}
	progress := func() {
		t.Helper()
		for i := range workers {
			for from := done[i].Load(); done[i].Load() < from+5; time.Sleep(10 * time.Millisecond) { // polls
				if ctx.Err() != nil {
					t.Fatalf("worker %d is stuck", i)
				}
			}
		}
	}
	for range 4 {
		progress()
		began := time.Now()
		nodes[primary].kill()
		progress()
		t.Logf("all workers continued %v after the kill of n%d", time.Since(began).Round(time.Millisecond), primary+1)
		nodes[primary].start(t)
		run(t, "cluster", "status", "--wait", "60s")
		killed := primary
		if primary = selected(readpref.Primary()); primary == killed {
			t.Errorf("n%d is the primary again", killed+1)
		}
	}
	stop.Store(true)
	all.Wait()
	for i := range workers {
		var c struct{ N int64 }
		if err := counters.FindOne(ctx, bson.M{"_id": i}).Decode(&c); err != nil || c.N != done[i].Load() {
			t.Errorf("counter %d is %d after %d increments and %d errors: %v", i, c.N, done[i].Load(), failed[i].Load(), err)
		}
		t.Logf("worker %d: %d increments", i, c.N)
	}
}
