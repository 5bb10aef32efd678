package engine

import (
	"context"
	"testing"
	"time"

	"github.com/impossibledb/idb/router/routertest"
)

// A search without its index reads no shard group, and still gets a timestamp.
func TestSearchWithoutIndex(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 2)
	c.Put("n1", "c", "a", routertest.M{"s": "hello"})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	cur, err := nodeSession(c).Query(ctx, pipelineOver(t, "c", `[{"$search":{"text":{"query":"hello","path":"s"}}}]`))
	if err != nil {
		t.Fatal(err)
	}
	defer cur.Close()
	if d, err := cur.Next(ctx); d != nil || err != nil {
		t.Errorf("got %s, %v; want no result", d, err)
	}
}
