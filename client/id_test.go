package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/txn/session"
)

// A write that was refused because its request ID was too old gets another, and
// the ID that was made for its document follows.
func TestRename(t *testing.T) {
	var clock route.Clock
	made, own := api.WriteItem{}, api.WriteItem{ID: "own"}
	name(&made, &clock)
	name(&own, &clock)
	first := made
	rename(&made, &clock)
	rename(&own, &clock)
	if made.ID == first.ID || made.RequestID == first.RequestID || made.ID != session.DocumentID(made.RequestID) || own.ID != "own" {
		t.Errorf("%+v became %+v; %+v", first, made, own)
	}
}

func TestNewID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen, last := map[string]bool{}, ""
		for range 100 {
			for range 100 {
				id := NewID()
				if len(id) != 24 || seen[id] || id[:8] < last {
					t.Fatalf("%q after %q: want 24 characters, another each time, in order of time", id, last)
				}
				seen[id] = true
				last = id[:8]
			}
			time.Sleep(time.Second)
		}
	})
}
