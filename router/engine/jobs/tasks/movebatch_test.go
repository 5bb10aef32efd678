package tasks

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	. "github.com/impossibledb/idb/router/routertest"
)

const versionBytes = 32 << 10

// movingCluster has queued the moves of ten partitions from g1 on n1 to g2 on n2. Each partition has one of the documents.
func movingCluster(t *testing.T, level placement.Level, versions int) (c *FakeCluster, ids []string) {
	c = NewClusterAtLevel(t, 2, 2, level)
	c.Groups[1].SetLeader("n1")
	c.Groups[2].SetLeader("n2")
	c.Put("n1", "users", "first", M{})
	v := c.Places.View()
	users, _ := v.Collection("users")
	start := &placement.StartMoves{Request: c.RequestID()}
	for i := 0; len(ids) < 10; i++ {
		id := fmt.Sprint(i)
		order := placement.MoveOrder{Partition: router.PartitionOf(v, users, id), To: 2}
		if v.Owner(order.Partition) == 1 && !slices.Contains(start.Moves, order) {
			for range versions {
				if e := c.Put("n1", "users", id, M{"text": strings.Repeat("x", versionBytes)}).Error; e != nil {
					t.Fatal(e)
				}
			}
			ids = append(ids, id)
			start.Moves = append(start.Moves, order)
		}
	}
	c.Place(placement.Command{StartMoves: start})
	synctest.Wait()
	return c, ids
}

// firstCarrier returns the source's carrier of the first move.
func firstCarrier(t *testing.T, c *FakeCluster) *carrier {
	r := Component[*Tasks](c.Nodes["n1"].Router)
	g, machine, err := r.replica(1)
	if err != nil {
		t.Fatal(err)
	}
	return &carrier{r: r, g: g, machine: machine, m: &c.Places.View().Moves[0], progress: new(jobs.Run), turn: &turn{node: r.turns}}
}

func committedMoves(c *FakeCluster) (n int) {
	for _, m := range c.Places.View().Moves {
		if m.Phase == placement.MoveCommitted {
			n++
		}
	}
	return n
}

func TestSizeOfAMoveBatch(t *testing.T) {
	for _, tc := range []struct {
		level          placement.Level
		versions, want int
	}{{placement.Level5, 1, batchMoves}, {placement.Level5, batchBytes / 2 / versionBytes, 2}, {placement.Level4, 1, 1}} {
		InVirtualTime(t, func(t *testing.T) {
			c, _ := movingCluster(t, tc.level, tc.versions)
			firstCarrier(t, c).runBatch(t.Context())
			if got := committedMoves(c); got != tc.want {
				t.Errorf("%+v: %d partitions moved", tc, got)
			}
		})
	}
}

// While the last partition of a batch is copied, clients write to all, and an operator stops one move.
func TestMoveBatchBesideWritesAndAStop(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c, ids := movingCluster(t, placement.Level5, 1)
		moves := c.Places.View().Moves
		stopped := moves[2]
		interfere := sync.OnceFunc(func() {
			for _, id := range ids {
				c.Put("n1", "users", id, M{"late": true})
			}
			c.Place(placement.Command{EndMove: &placement.EndMove{Number: stopped.Number}})
		})
		c.Mu.Lock()
		c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
			phase, _ := c.Groups[2].Machine.Moving(moves[batchMoves-1].Partition)
			if kind == api.KindGroupMove && phase == fsm.MoveImporting {
				interfere()
			}
			return nil
		}
		c.Mu.Unlock()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		var bg sync.WaitGroup
		defer bg.Wait()
		defer cancel()
		for _, n := range c.Nodes {
			bg.Go(func() { Component[*jobs.Runner](n.Router).Run(ctx) })
		}
		v, err := c.Nodes["n1"].Places.WaitFor(ctx, func(v *placement.View) bool { return len(v.Moves) == 0 })
		if err != nil {
			t.Fatal(err)
		}
		if v.NextMove != uint64(len(moves)) {
			t.Errorf("%d partitions took %d moves", len(moves), v.NextMove)
		}
		for _, m := range moves {
			if stays := v.Owner(m.Partition) == 1; stays != (m.Number == stopped.Number) {
				t.Errorf("after move %d, its partition is in %s", m.Number, v.Owner(m.Partition))
			}
		}
		found, _, _ := c.All(t, &api.FindRequest{Collection: "users", Filter: Value(t, `{"late":true}`)})
		if len(found) != len(ids) {
			t.Errorf("of the writes to %v, %v are left", ids, found)
		}
	})
}

// Consistent snapshots wait for a fenced partition, so that phase must end while another move has the node's turn.
func TestFenceEndsWithoutATurn(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c, _ := movingCluster(t, placement.Level4, 1)
		firstCarrier(t, c).runBatch(t.Context())
		source := firstCarrier(t, c)
		source.r.turns <- struct{}{}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if done, err := source.settle(ctx, 1); done || err != nil || source.machine.HandoverInProgress() {
			t.Errorf("done: %t, fenced: %t, %v", done, source.machine.HandoverInProgress(), err)
		}
	})
}
