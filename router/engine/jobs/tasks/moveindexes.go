package tasks

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
)

// The target of a move must know every descriptor that the source knows. A batch has the target confirm them once,
// before the copy. A group never forgets a descriptor, so each handover names only those that have changed since.

// confirmedAtOnce is how many descriptors one request names.
const confirmedAtOnce = 2048

// confirmIndexes waits until the target has the source's descriptors, and returns those that it has confirmed.
// It gives up after moveWait without progress. A new group that received rows first would build every index.
func (c *carrier) confirmIndexes(ctx context.Context) []fsm.MoveIndexes {
	state, err := c.machine.MoveState(c.m.Partition)
	if err != nil || c.wasFenced() {
		return nil // the move is about to be aborted
	}
	confirmed := 0
	for some := range slices.Chunk(state.Indexes, confirmedAtOnce) {
		if !c.awaitIndexes(ctx, some) {
			break
		}
		confirmed += len(some)
	}
	return state.Indexes[:confirmed]
}

// awaitIndexes reports whether the target has some descriptors within moveWait.
func (c *carrier) awaitIndexes(ctx context.Context, some []fsm.MoveIndexes) bool {
	deadline := time.Now().Add(moveWait)
	for c.check(ctx, fsm.MoveState{Level: c.machine.Level(), Indexes: some}) != nil {
		if time.Now().After(deadline) || !router.Pause(ctx, moveTick) {
			return false
		}
	}
	return true
}

// state returns what the target needs to serve the partition, without the descriptors that it has confirmed.
func (c *carrier) state() (fsm.MoveState, error) {
	state, err := c.machine.MoveState(c.m.Partition)
	all, confirmed := state.Indexes, c.confirmed // both by collection
	state.Indexes = nil
	for _, x := range all {
		for len(confirmed) > 0 && confirmed[0].Collection < x.Collection {
			confirmed = confirmed[1:]
		}
		if len(confirmed) == 0 || confirmed[0] != x && !mutant.On(mutant.MoveDescriptorStale) {
			state.Indexes = append(state.Indexes, x)
		}
	}
	return state, err
}
