package tasks

import (
	"context"
	"sync"
	"time"

	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// longestTurn is how long one move keeps the other moves of its node waiting. A move whose
// target has no leader would otherwise stop them all.
const longestTurn = 250 * time.Millisecond

// turn is one move's use of its node. The moves of a node take turns at their steps, and a turn
// includes the rest after the step. So the load of moves does not grow with the number of
// groups, and a fenced partition does not wait behind the rows of the node's other moves.
//
// One goroutine uses a turn.
type turn struct {
	node     chan struct{} // of capacity 1; full while a move of the node has the turn
	throttle *jobs.Throttle

	began time.Time
	give  func() // gives the turn up, and may be called again; nil: it was never taken
}

// take waits for the turn. False: ctx has ended.
func (t *turn) take(ctx context.Context) bool {
	select {
	case t.node <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	free := sync.OnceFunc(func() { <-t.node })
	overdue := time.AfterFunc(longestTurn, free)
	t.began, t.give = time.Now(), func() {
		overdue.Stop()
		free()
	}
	return true
}

// rest pauses in proportion to the step that was taken, and then gives the turn up. A long
// step has waited rather than worked, so the move rests only as long again.
func (t *turn) rest(ctx context.Context) {
	step := time.Since(t.began)
	router.Pause(ctx, max(step, min(moveRest*step, longestTurn))+t.throttle.Rest(step, 0, 0))
	t.give()
}

// next ends a step, and waits for the turn of the next one. False: ctx has ended.
func (t *turn) next(ctx context.Context) bool {
	t.rest(ctx)
	return t.take(ctx)
}
