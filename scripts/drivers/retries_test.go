package drivers

import (
	"context"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// TestRetriesUnderKills: the driver repeats writes and commits at other nodes while one after the
// other is killed. Each has its effect once.
func TestRetriesUnderKills(t *testing.T) {
	if os.Getenv("IDB_TEST_DRIVERS") == "" {
		t.Skip("needs IDB_TEST_DRIVERS (make test-all PARTS=drivers)")
	}
	nodes, doors := startCluster(t, 3)
	client, err := mongo.Connect(options.Client().ApplyURI("mongodb://" + strings.Join(doors, ",") + "/").SetServerSelectionTimeout(10 * time.Second))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	defer func() { _ = client.Disconnect(context.WithoutCancel(ctx)) }()
	counters, accounts := client.Database("d").Collection("counters"), client.Database("d").Collection("accounts")
	const workers, money = 8, 100
	for i := range workers {
		for _, c := range []*mongo.Collection{counters, accounts} {
			if _, err := c.InsertOne(ctx, bson.M{"_id": i, "n": money, "k": i}); err != nil {
				t.Fatal(err)
			}
		}
	}
	var stop atomic.Bool
	var done, unsure [workers]int
	var moved, refused atomic.Int64
	var all sync.WaitGroup
	for i := range workers {
		all.Go(func() {
			for !stop.Load() {
				// Found by a field that is no ID: its session record lies elsewhere.
				if _, err := counters.UpdateOne(ctx, bson.M{"k": i}, bson.M{"$inc": bson.M{"n": 1}}); err != nil {
					unsure[i]++
				} else {
					done[i]++
				}
			}
		})
		all.Go(func() {
			for n := i; !stop.Load(); n++ {
				session, err := client.StartSession()
				if err != nil {
					return
				}
				_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
					if _, err := accounts.UpdateOne(ctx, bson.M{"_id": n % workers}, bson.M{"$inc": bson.M{"n": -1}}); err != nil {
						return nil, err
					}
					return accounts.UpdateOne(ctx, bson.M{"_id": (n + 3) % workers}, bson.M{"$inc": bson.M{"n": 1}})
				})
				session.EndSession(ctx)
				if err != nil {
					refused.Add(1)
				} else {
					moved.Add(1)
				}
			}
		})
	}
	for i := range 6 {
		time.Sleep(3 * time.Second) // of load
		nodes[i%3].kill()
		time.Sleep(time.Second)
		nodes[i%3].start(t)
	}
	stop.Store(true)
	all.Wait()
	total, writes, lost := 0, 0, 0
	for i := range workers {
		var c, a struct{ N int }
		if err := counters.FindOne(ctx, bson.M{"_id": i}).Decode(&c); err != nil {
			t.Fatal(err)
		}
		if err := accounts.FindOne(ctx, bson.M{"_id": i}).Decode(&a); err != nil {
			t.Fatal(err)
		}
		total += a.N
		writes += done[i]
		lost += unsure[i]
		if n := c.N - money; n < done[i] || n > done[i]+unsure[i] {
			t.Errorf("counter %d is %d after %d increments, and %d with an error", i, n, done[i], unsure[i])
		}
	}
	if total != workers*money {
		t.Errorf("the accounts have %d together, not %d", total, workers*money)
	}
	t.Logf("%d writes, %d with an error; %d transactions, %d with an error", writes, lost, moved.Load(), refused.Load())
}
