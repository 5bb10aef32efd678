package tasks

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A batch is complete when it has so many moves, or has copied so many bytes. Larger batches make the clients of
// a fenced partition wait longer.
const (
	batchMoves = 8
	batchBytes = 4 * moveBytes
)

// moveBatch has moves between the same two groups. They are copied one after another, and handed over at the
// same time. So small partitions share the commits of a handover, and interrupt a query of the collection once.
// Each move is still committed or aborted by itself.
type moveBatch struct {
	carriers []*carrier
	turn     *turn
}

// runBatch carries the move, and some that are queued after it, to their ends.
func (c *carrier) runBatch(ctx context.Context) {
	if !router.Pause(ctx, moveRetry*time.Duration(min(c.m.Tries, 50))) {
		return
	}
	c.confirmed = c.confirmIndexes(ctx)
	if !c.turn.take(ctx) {
		return
	}
	began := time.Now()
	b := moveBatch{turn: c.turn}
	copied := 0
	for _, m := range batchOf(c.m, c.r.Opts.Placement.View()) {
		next := *c
		next.m = m
		defer next.close()
		if err := next.start(ctx); err != nil {
			next.abort(ctx, err)
			break
		}
		b.carriers = append(b.carriers, &next)
		copied += next.bytes
		if copied >= batchBytes {
			break
		}
	}
	b.awaitTarget(ctx)
	if len(b.carriers) == 0 {
		b.turn.give()
		return
	}
	c.r.Parallel(len(b.carriers), func(i int) { b.carriers[i].finish(ctx, began) })
	b.turn.rest(ctx)
}

// batchOf returns first, and the queued moves that may join it. A move that has failed before stays alone, so that
// it delays no other handover. So do all below level 5, where the target's leader may ignore fsm.Move.Excludes.
func batchOf(first *placement.Move, v *placement.View) []*placement.Move {
	batch := []*placement.Move{first}
	if first.Tries > 0 || v.Level < placement.Level5 {
		return batch
	}
	for i := 0; i < len(v.Moves) && len(batch) < batchMoves; i++ {
		m := &v.Moves[i]
		queued := m.Number > first.Number && m.Phase == placement.MoveCopying && m.Tries == 0
		if queued && m.From == first.From && m.To == first.To {
			batch = append(batch, m)
		}
	}
	return batch
}

// each takes a step of every move. It aborts and removes those whose step fails.
func (b *moveBatch) each(ctx context.Context, step func(*carrier) error) {
	b.carriers = slices.DeleteFunc(b.carriers, func(c *carrier) bool {
		err := step(c)
		if err != nil {
			c.abort(ctx, err)
		}
		return err != nil
	})
}

// awaitTarget sends the partitions' changes until all can be handed over. It aborts those that cannot after moveWait.
func (b *moveBatch) awaitTarget(ctx context.Context) {
	for deadline := time.Now().Add(moveWait); ; {
		b.each(ctx, func(c *carrier) error { return c.catchUp(ctx) })
		if time.Now().After(deadline) {
			b.each(ctx, func(c *carrier) error { return c.checkTarget(ctx) })
			return
		}
		if !slices.ContainsFunc(b.carriers, func(c *carrier) bool { return c.checkTarget(ctx) != nil }) {
			return
		}
		b.turn.give()
		if !router.Pause(ctx, moveTick) || !b.turn.take(ctx) {
			b.carriers = nil
			return
		}
	}
}

// finish hands a partition over, or aborts its move.
func (c *carrier) finish(ctx context.Context, began time.Time) {
	gap, err := c.handOver(ctx)
	if err != nil {
		c.abort(ctx, err)
		return
	}
	c.r.Log.Info("partition moved", "partition", c.m.Partition, "from", c.m.From, "to", c.m.To,
		"took", time.Since(began).Round(time.Millisecond), "gap", gap.Round(time.Microsecond), "bytes", c.bytes)
}
