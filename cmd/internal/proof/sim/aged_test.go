package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/shardgroup"
)

// TestLongScans: no scan loses its history, though it takes several times the
// retention, while leaders change and everything that it reads is written anew,
// deleted and collected.
func TestLongScans(t *testing.T) {
	if testing.Short() {
		t.Skip("scans a large collection")
	}
	p, err := ParsePlan(`
nodes 3
load aged
lasts 90s
20s  kill leader
30s  start all
50s  kill leader
60s  start all`)
	if err != nil {
		t.Fatal(err)
	}
	res := play(t, p, 7)
	if res.Err() != nil {
		fail(t, p, res, "go test ./cmd/internal/proof/sim -run TestLongScans")
	}
	long := 0
	for _, scan := range res.workloads[0].Recorder().Transactions() {
		took := scan.Return - scan.Call
		if strings.Contains(scan.Reason, "the scan's snapshot") {
			t.Errorf("after %v: %s", took, scan.Reason)
		}
		if scan.Outcome == history.Done && took > 1500*time.Millisecond { // with the retention of a second
			long++
		}
	}
	if long < 5 {
		t.Errorf("only %d scans took longer than the retention, nothing is tested", long)
	}
	t.Logf("%d scans took longer than the retention", long)
}

// TestAbandonedScan: what is kept for a scan whose client has gone, or sleeps, is
// given up after a minute, and the client is told so when it comes back.
func TestAbandonedScan(t *testing.T) {
	if testing.Short() {
		t.Skip("takes its time")
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		c := NewCluster(ClusterOptions{Shards: 2, Log: testLog(t), Host: func(h *shardgroup.Config) { h.SweepInterval = time.Second }})
		defer c.Close()
		if err := c.Form(ctx); err != nil {
			t.Fatal(err, c.Notes())
		}
		db, err := c.Dial(ctx, "c1")
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		if _, err := db.CreateCollection(ctx, "short", client.CollectionOptions{RetentionSeconds: 1}); err != nil {
			t.Fatal(err)
		}
		short := db.Collection("short")
		write := func() {
			t.Helper()
			for i := range 20 {
				if _, err := short.Put(ctx, fmt.Sprintf("t%02d", i), client.D{"at": time.Now().String()}); err != nil {
					t.Fatal(err)
				}
			}
		}
		leases := func() (live, ended int) {
			t.Helper()
			s, err := db.Status(ctx)
			if err != nil {
				t.Fatal(err)
			}
			for _, n := range s.Nodes {
				for _, g := range n.Status.Groups {
					for _, l := range g.Leases {
						if l.Owner == "" || l.At == 0 || l.Ends <= l.Placed {
							t.Errorf("a lease without owner or times: %+v", l)
						}
						if l.Ended == "" {
							live++
						} else {
							ended++
						}
					}
				}
			}
			return live, ended
		}
		write()
		it := short.Iterator(client.PageSize(5))
		if !it.Next(ctx) {
			t.Fatal(it.Err())
		}
		time.Sleep(45 * time.Second)
		write()
		if live, ended := leases(); live != 2 || ended != 0 {
			t.Fatalf("after 45 s there are %d leases and %d have ended, of 2 groups", live, ended)
		}
		time.Sleep(20 * time.Second)
		write()
		time.Sleep(5 * time.Second)
		if live, ended := leases(); live != 0 || ended != 2 {
			t.Fatalf("after 70 s there are %d leases and %d have ended, of 2 groups", live, ended)
		}
		for it.Next(ctx) {
		}
		if err := it.Err(); !errors.Is(err, client.ErrHistoryExpired) || !strings.Contains(err.Error(), "its reader paused for longer than it lasted") {
			t.Errorf("whoever comes back is told: %v", err)
		}
		time.Sleep(11 * time.Minute)
		if live, ended := leases(); live+ended != 0 {
			t.Errorf("%d leases are listed for ever", live+ended)
		}
	})
}
