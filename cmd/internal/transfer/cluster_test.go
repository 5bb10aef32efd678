package transfer

import (
	"context"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/node"
)

// devCluster starts one node, and returns a client of it.
func devCluster(t *testing.T, options ...client.Option) (*node.Dev, *client.DB) {
	t.Helper()
	dev, err := node.StartDev(t.Context(), node.DevConfig{Dir: t.TempDir(), Shards: 2, Partitions: 7}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dev.Shutdown(context.Background()) })
	return dev, dial(t, dev, options...)
}

func dial(t *testing.T, dev *node.Dev, options ...client.Option) *client.DB {
	t.Helper()
	db, err := client.Dial(t.Context(), dev.URL(), options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func put(t *testing.T, db *client.DB, collection, id string, body client.D) {
	t.Helper()
	if _, err := db.Collection(collection).Put(t.Context(), id, body); err != nil {
		t.Error(err)
	}
}
