package sim

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
)

// While five nodes hand over one partition after the other, queries still get their consistent snapshots, and
// the moves finish. The durations are in virtual time.
func TestSnapshotsBesideManyMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, db := formed(t, ClusterOptions{Nodes: 5, Replicas: 3, Shards: 5, Partitions: 271}, 40*time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		things := db.Collection("things")
		if _, err := things.Put(ctx, "a", client.D{}); err != nil {
			t.Fatal(err)
		}
		moved := make(chan error, 1)
		go func() {
			moved <- (&stage{c: c, db: db}).moved(ctx, client.MembersRequest{Act: client.ActGroups, Group: 10})
		}()
		var longest time.Duration
		for len(moved) == 0 && !t.Failed() {
			began := time.Now()
			if n, err := things.Count(ctx); n != 1 || err != nil {
				t.Errorf("%d documents: %v", n, err)
			}
			longest = max(longest, time.Since(began))
		}
		t.Logf("the longest count took %v", longest)
		if err := <-moved; err != nil || longest > 8*time.Second {
			t.Errorf("a count took %v; the moves: %v", longest, err)
		}
	})
}
