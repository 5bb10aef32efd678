package sim

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
)

// A client is near n2, and 20 ms from the others. Stale queries are answered there, whoever leads. When
// leaders may follow the load, they come to n2.
func TestNear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		c := NewCluster(ClusterOptions{Log: testLog(t), Shards: 3, Zones: true})
		defer c.Close()
		if err := c.Form(ctx); err != nil {
			t.Fatal(err, c.Notes())
		}
		const here = "c1"
		for _, far := range []string{"n1", "n3"} {
			for _, way := range [][2]string{{here, far}, {far, here}, {"n2", far}, {far, "n2"}} {
				c.Net.Change(way[0], way[1], func(l *Link) { l.Latency, l.Jitter = 20*time.Millisecond, 0 })
			}
		}
		db, err := c.Dial(ctx, here)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		things := db.Collection("things")
		for i := range 30 {
			if _, err := things.Put(ctx, fmt.Sprint("t", i), client.D{"n": i}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute) // the client looks around

		took := func() time.Duration {
			begin := time.Now()
			n := 0
			for _, err := range things.Find(ctx, client.D{"n": client.D{"$gte": 10}}, client.Stale(time.Minute)) {
				if err != nil {
					t.Fatal(err)
				}
				n++
			}
			if n != 20 {
				t.Errorf("a stale query finds %d documents, want 20", n)
			}
			return time.Since(begin)
		}
		took() // n2 asks the leaders what is final
		time.Sleep(time.Second)
		if d := took(); d > 15*time.Millisecond {
			t.Errorf("a stale query takes %v, and the nearest node is less than a millisecond away", d)
		}

		if _, err := db.SetLeaders(ctx, client.LeadersAuto); err != nil {
			t.Fatal(err)
		}
		for begin := time.Now(); ; {
			for i := range 300 {
				if _, err := things.Get(ctx, fmt.Sprint("t", i%30)); err != nil {
					t.Fatal(err)
				}
			}
			s, err := db.Status(ctx)
			if err != nil {
				t.Fatal(err)
			}
			away := 0
			for _, g := range s.Topology.Groups {
				if g.ID != 0 && g.Leader != "n2" {
					away++
				}
			}
			if away == 0 {
				t.Logf("all leaders are near after %v", time.Since(begin))
				return
			}
			if time.Since(begin) > 3*time.Minute {
				t.Fatalf("leaders do not come nearer: %+v, %+v", s.Topology.Groups, s.Topology.Balance)
			}
		}
	})
}
