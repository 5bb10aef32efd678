package client_test

import (
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// A collection that the topology leaves out is looked up once for each version of the catalog.
func TestUnlistedCollection(t *testing.T) {
	c := newCluster(t, 1, 1)
	c.large.Store(true)
	c.ensure("orders", api.CollectionOptions{})
	db := c.dial(t)
	var lookups atomic.Int64
	c.faults(func(_ *server, r *wire.Request) fault {
		if r.Kind == api.KindCollection {
			lookups.Add(1)
		}
		return fault{}
	})
	for _, other := range []string{"a", "b"} {
		c.ensure(other, api.CollectionOptions{})
		if err := db.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			if _, err := db.Collection("orders").Put(t.Context(), "o1", client.D{}); err != nil {
				t.Fatal(err)
			}
		}
		if n := lookups.Swap(0); n != 1 {
			t.Errorf("%d lookups", n)
		}
	}
	if info, err := db.DescribeCollection(t.Context(), "a"); err != nil || info.Name != "a" {
		t.Errorf("%+v, %v", info, err)
	}
}
