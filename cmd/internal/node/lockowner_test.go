package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// What a client has locked up front goes with its connection, long before its
// time is up, whether it was connected to the leader or to another node.
func TestLocksGoWithConnection(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	if _, err := db.Collection("acct").Put(ctx, "a", account{1}); err != nil {
		t.Fatal(err)
	}
	const lease = time.Minute // the longest; free waits for half of it
	locks := func() (n int) {
		for _, x := range d.nodes {
			for _, g := range x.host.Groups() {
				n += g.PessimisticLockCount()
			}
		}
		return n
	}
	free := func(t *testing.T, closed time.Time) {
		t.Helper()
		poll := time.NewTicker(5 * time.Millisecond)
		defer poll.Stop()
		limit := time.After(lease / 2)
		for locks() > 0 {
			select {
			case <-poll.C:
			case <-limit:
				t.Fatalf("the lock is still there %v after its client's connection ended", time.Since(closed))
			}
		}
		if _, err := db.Collection("acct").Update(ctx, "a", client.Inc("balance", 1)); err != nil {
			t.Error(err)
		}
	}

	t.Run("client", func(t *testing.T) {
		dead, err := client.Dial(ctx, "idb://"+d.Addrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		if _, err := dead.Begin(client.TxTimeout(lease)).Collection("acct").GetForUpdate(ctx, "a"); err != nil {
			t.Fatal(err)
		}
		if locks() != 1 {
			t.Fatalf("%d locks, want 1", locks())
		}
		closed := time.Now()
		dead.Close()
		free(t, closed)
	})
	for i, addr := range d.Addrs() { // one of them leads the document's group
		t.Run(fmt.Sprintf("over n%d", i+1), func(t *testing.T) {
			nc, err := d.nodes[i].cfg.Dial(ctx, addr)
			if err != nil {
				t.Fatal(err)
			}
			c := wire.NewConn(nc, wire.ConnOptions{})
			defer c.Close()
			if _, err := c.Handshake(ctx, api.Hello{Client: "test"}); err != nil {
				t.Fatal(err)
			}
			req := api.LockRequest{ID: api.RequestID{Time: uint64(time.Now().UnixMilli()), Random: [16]byte{byte(i)}},
				Born: uint64(i + 1), TTLMillis: uint32(lease.Milliseconds()), Collection: "acct", Document: "a", First: true}
			var reply api.LockReply
			if err := c.Do(ctx, api.KindLock, &req, &reply); err != nil {
				t.Fatal(err)
			}
			if locks() != 1 {
				t.Fatalf("%d locks, want 1", locks())
			}
			closed := time.Now()
			_ = c.Close()
			free(t, closed)
		})
	}
}
