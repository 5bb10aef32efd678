package tasks

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// define tells a group a version of the descriptors of n collections.
func define(t *testing.T, c *FakeCluster, group placement.GroupID, n int, at uint64) {
	node := map[placement.GroupID]placement.NodeID{1: "n1", 2: "n2"}[group]
	g, _, err := Component[*Tasks](c.Nodes[node].Router).replica(group)
	for i := 0; i < n && err == nil; i++ {
		set := &fsm.SetIndexes{Collection: placement.CollectionID(1000 + i), At: at}
		_, err = g.Propose(t.Context(), fsm.Command{SetIndexes: set})
	}
	if err != nil {
		t.Error(err)
	}
}

// countingTarget adds up the bytes of a move's requests.
type countingTarget struct {
	*FakeHost
	bytes *atomic.Int64
}

func (s countingTarget) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if kind == api.KindGroupMove {
		s.bytes.Add(int64(len(body)))
	}
	return s.FakeHost.Call(ctx, to, kind, body)
}

func TestBatchNamesEachCollectionOnce(t *testing.T) {
	sent := func(collections int) int64 {
		var bytes atomic.Int64
		InVirtualTime(t, func(t *testing.T) {
			c, _ := movingCluster(t, placement.Level5, 0)
			define(t, c, 1, collections, 1)
			define(t, c, 2, collections, 1)
			c.Nodes["n1"].Router.Opts.Peers = countingTarget{c.Nodes["n1"], &bytes}
			firstCarrier(t, c).runBatch(t.Context())
			if got := committedMoves(c); got != batchMoves {
				t.Errorf("%d partitions moved", got)
			}
		})
		return bytes.Load()
	}
	const collections, bytesOfOne = 3000, 3
	if each := (sent(collections) - sent(0)) / collections; each > bytesOfOne {
		t.Errorf("a batch sends %d bytes for each collection", each)
	}
}

// A group builds an index without log entries only while no partition arrives.
func TestCopyWaitsForDescriptors(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c, _ := movingCluster(t, placement.Level5, 1)
		define(t, c, 1, 3, 1)
		source := firstCarrier(t, c)
		var bg sync.WaitGroup
		bg.Go(func() { source.runBatch(t.Context()) })
		synctest.Wait()
		if phase, _ := c.Groups[2].Machine.Moving(source.m.Partition); phase != fsm.MoveOver {
			t.Error("the copy has begun")
		}
		define(t, c, 2, 3, 1)
		bg.Wait()
		if got := committedMoves(c); got != batchMoves {
			t.Errorf("%d partitions moved", got)
		}
	})
}

func TestHandoverNeedsLaterDescriptors(t *testing.T) {
	for _, later := range []struct {
		collections int
		at          uint64
	}{{1, 2}, {4, 1}} { // a changed collection, and a new one
		InVirtualTime(t, func(t *testing.T) {
			c, _ := movingCluster(t, placement.Level5, 1)
			define(t, c, 1, 3, 1)
			define(t, c, 2, 3, 1)
			source := firstCarrier(t, c)
			change := sync.OnceFunc(func() { define(t, c, 1, later.collections, later.at) })
			c.Mu.Lock()
			c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
				phase, _ := c.Groups[2].Machine.Moving(source.m.Partition)
				if kind == api.KindGroupMove && phase == fsm.MoveImporting {
					change()
				}
				return nil
			}
			c.Mu.Unlock()
			source.runBatch(t.Context())
			if got := committedMoves(c); got != 0 {
				t.Errorf("%+v: %d partitions moved to a group that lacks a descriptor", later, got)
			}
		})
	}
}
