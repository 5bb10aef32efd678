package sim

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
)

// inCluster runs a test in virtual time, with a formed cluster and a client.
func inCluster(t *testing.T, nodes int, test func(*testing.T, context.Context, *Cluster, *client.DB)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		c := NewCluster(ClusterOptions{Nodes: nodes, Shards: 1, Log: testLog(t)})
		defer c.Close()
		succeed(t, c.Form(ctx))
		db, err := c.Dial(ctx, clientMachine)
		succeed(t, err)
		defer db.Close()
		test(t, ctx, c, db)
	})
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A timestamp that a live query has delivered stays readable, also if no write has followed it, the wall clock
// has gone back, and the node has lost its memory.
func TestDeliveredTimestampSurvivesRestart(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, ctx context.Context, c *Cluster, db *client.DB) {
		orders, n := db.Collection("orders"), c.Nodes[0]
		_, err := orders.Put(ctx, "a", client.D{})
		succeed(t, err)
		n.Jump(8 * time.Hour)
		time.Sleep(5 * time.Second) // the node adopts the new time
		set := db.Live()
		defer set.Close()
		set.Find("orders", client.D{})
		_, err = set.Next(ctx)
		succeed(t, err)
		delivered := set.Time()
		if time.Until(delivered.Time()) < time.Hour {
			t.Fatalf("the timestamp %s has not followed the clock", delivered)
		}

		n.PowerOff(0)
		n.SetClock()
		n.Start()
		succeed(t, c.AwaitReady(ctx))
		docs, err := client.Collect(orders.Find(ctx, client.D{}, client.AtTimestamp(delivered)))
		if err != nil || len(docs) != 1 {
			t.Fatalf("a query at the delivered timestamp has %d documents: %v", len(docs), err)
		}
		set.Find("orders", client.D{"n": 1})
		_, err = set.Next(ctx)
		if err != nil || set.Time() < delivered {
			t.Fatalf("the set resumes at %s, after %s: %v", set.Time(), delivered, err)
		}
	})
}

// The same holds for the timestamp of a query, which only the shard groups have closed.
func TestReadTimestampSurvivesRestart(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, ctx context.Context, c *Cluster, db *client.DB) {
		orders, n := db.Collection("orders"), c.Nodes[0]
		_, err := orders.Put(ctx, "a", client.D{})
		succeed(t, err)
		n.Jump(8 * time.Hour)
		time.Sleep(5 * time.Second) // the node adopts the new time
		at := client.AtTime(n.Now())
		_, err = client.Collect(orders.Find(ctx, client.D{}, at))
		succeed(t, err)

		n.PowerOff(0)
		n.SetClock()
		n.Start()
		succeed(t, c.AwaitReady(ctx))
		docs, err := client.Collect(orders.Find(ctx, client.D{}, at))
		if err != nil || len(docs) != 1 {
			t.Fatalf("a query at the same timestamp has %d documents: %v", len(docs), err)
		}
	})
}

// A new leader writes above the timestamps that its predecessor may have closed, and yet not in the future.
func TestNewLeaderWritesAtTimeOfDay(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, ctx context.Context, c *Cluster, db *client.DB) {
		orders := db.Collection("orders")
		_, err := orders.Put(ctx, "a", client.D{})
		succeed(t, err)
		restartAll := func(*Node) {
			for _, n := range c.Nodes {
				n.Kill()
			}
			c.Heal()
		}
		for _, x := range []struct {
			what    string
			latency time.Duration // between the nodes, until the leader ends
			end     func(*Node)
		}{
			{"a shutdown", 0, (*Node).Stop},
			{"a kill", 0, (*Node).Kill},
			{"a restart of all nodes", 0, restartAll},
			{"a restart of all nodes, which were far apart", 200 * time.Millisecond, restartAll},
		} {
			for _, from := range c.Nodes {
				for _, to := range c.Nodes {
					c.Net.Change(from.ID, to.ID, func(l *Link) { l.Latency += x.latency })
				}
			}
			time.Sleep(20 * time.Second)
			leader := c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.Leads(1) })]
			_, err := orders.Get(ctx, "a", client.AtTime(time.Now()))
			succeed(t, err)
			x.end(leader)
			for begun := time.Now(); time.Since(begun) < 2*time.Second; time.Sleep(50 * time.Millisecond) {
				written, err := orders.Put(ctx, "a", client.D{})
				succeed(t, err)
				// The nodes' time of day is rounded to milliseconds.
				if ahead := time.Until(written.Timestamp.Time()); ahead > 2*time.Millisecond {
					t.Errorf("after %s, a write's timestamp is %v in the future", x.what, ahead)
					break
				}
			}
			leader.Start()
			succeed(t, c.AwaitReady(ctx))
		}
	})
}
