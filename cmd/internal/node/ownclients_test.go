package node

import (
	"strconv"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// TestOwnClientsRest: clients of users who have gone do not stay connected.
func TestOwnClientsRest(t *testing.T) {
	t.Parallel()
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Shutdown(t.Context()) })
	var own ownClients
	now := time.Now()
	open := map[string]*client.DB{}
	for _, who := range []ownClient{{user: "idle"}, {user: "busy"}, {user: "corp:here"}} {
		db, err := client.Dial(t.Context(), d.Addrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })
		if _, err := own.have(who, db); err != nil {
			t.Fatal(err)
		}
		open[who.user] = db
	}
	check := func(want map[string]bool) {
		t.Helper()
		for who, serves := range want {
			if _, err := open[who].Status(t.Context()); (err == nil) != serves {
				t.Errorf("the client of %s: %v", who, err)
			}
		}
	}
	own.rest(now)
	check(map[string]bool{"busy": true, "corp:here": true})
	own.rest(now.Add(ownIdle + time.Minute)) // busy has worked without being asked for again, as a long pipeline does
	check(map[string]bool{"busy": true, "corp:here": true, "idle": false})
	if len(own.open) != 2 {
		t.Errorf("%d clients are kept, want 2", len(own.open))
	}
	own.close()
	if _, err := own.have(ownClient{user: "busy"}, nil); api.CodeOf(err) != api.CodeShuttingDown { // clients go on at another node
		t.Errorf("while the node shuts down: %v", err)
	}
}

// TestOwnClients has one user more than clients are kept: the work of all others goes on.
func TestOwnClients(t *testing.T) {
	t.Parallel()
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Shutdown(t.Context()) })
	dial := func() *client.DB {
		db, err := client.Dial(t.Context(), d.Addrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	var own ownClients
	who := func(i int) ownClient { return ownClient{user: strconv.Itoa(i)} }
	busy, idle := dial(), dial()
	for i, db := range []*client.DB{idle, busy} {
		if _, err := own.have(who(i), db); err != nil {
			t.Fatal(err)
		}
	}
	for i := len(own.open); i < maxOwnClients; i++ {
		own.open[who(i)] = &openClient{used: time.Now().Add(time.Hour)}
	}
	if _, err := own.have(who(1), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := own.have(who(-1), dial()); err != nil || len(own.open) != maxOwnClients {
		t.Fatalf("%d clients are kept (%v), want %d", len(own.open), err, maxOwnClients)
	}
	if _, err := busy.Status(t.Context()); err != nil {
		t.Errorf("a client that was just used is closed: %v", err)
	}
	if _, err := idle.Status(t.Context()); err == nil {
		t.Error("the client that nobody has used for longest still works")
	}
}
