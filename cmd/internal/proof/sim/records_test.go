package sim

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/shardgroup"
)

// TestRetryRecordsAreKeptByElapsedTime: a job or a retryable write that is repeated after the clock has
// jumped by a year finds the record of its first attempt. The record is deleted when its time has elapsed.
func TestRetryRecordsAreKeptByElapsedTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Hour)
		defer cancel()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c := NewCluster(ClusterOptions{Nodes: 1, Log: testLog(t), Host: func(h *shardgroup.Config) { h.SweepInterval = time.Minute }})
		defer c.Close()
		must(c.Form(ctx))
		db, err := c.Dial(ctx, clientMachine)
		must(err)
		defer db.Close()
		driver, err := c.DialMongo(clientMachine)
		must(err)
		defer func() { _ = driver.Disconnect(ctx) }()
		session, err := driver.StartSession()
		must(err)
		defer session.EndSession(ctx)

		merge := func(id string) {
			t.Helper()
			add := []client.D{{"$set": client.D{"n": client.D{"$add": []any{"$n", 1}}}}}
			stages := []client.D{
				{"$documents": []client.D{{"_id": id, "n": 1}}},
				{"$merge": client.D{"into": "d.counters", "whenMatched": add}},
			}
			_, err := client.Collect(db.Collection("").Aggregate(ctx, stages, client.Job(id)))
			must(err)
		}
		increment := func() {
			t.Helper()
			_ = driver.Ping(ctx, nil) // discards a connection that the node has closed as idle
			update := bson.M{"q": bson.M{"_id": "write"}, "u": bson.M{"$inc": bson.M{"n": 1}}, "upsert": true}
			command := bson.D{
				{Key: "update", Value: "counters"},
				{Key: "updates", Value: bson.A{update}},
				{Key: "txnNumber", Value: int64(1)},
			}
			must(driver.Database("d").RunCommand(mongo.NewSessionContext(ctx, session), command).Err())
		}
		count := func(id string) int {
			t.Helper()
			var counter struct {
				N int `json:"n"`
			}
			d, err := db.Collection("d.counters").Get(ctx, id)
			must(err)
			must(d.Decode(&counter))
			return counter.N
		}

		merge("job")
		increment()
		c.Nodes[0].Jump(year)
		time.Sleep(engine.RecordRetention/2 + time.Minute) // the node has deleted old session records
		merge("another job")                               // deletes the old records of jobs
		merge("job")
		increment()
		for _, id := range []string{"job", "write"} {
			if n := count(id); n != 1 {
				t.Errorf("the %s was applied %d times", id, n)
			}
		}

		time.Sleep(engine.RecordRetention + 10*time.Minute)
		increment()
		if count("write") != 2 {
			t.Error("the session record was not deleted after its retention")
		}
	})
}
