package engine

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

const (
	// holdAfter is how long a pipeline reads before it takes a history lease. Most have ended by then, and
	// cost no Raft entries.
	holdAfter = 3 * time.Second
	// holdTime is how long the lease outlives the node.
	holdTime = 5 * time.Minute
)

// historyLease retains the history that a pipeline reads: it may come to its last collection long after
// its first read.
type historyLease struct {
	hold   func(context.Context, *api.HoldRequest) (*api.HoldReply, *api.Error)
	lease  *jobs.Lease // nil: the pipeline has read nothing yet
	closed bool
}

// from says at which timestamp the pipeline reads.
func (h *historyLease) from(ctx context.Context, at uint64) {
	if h.lease != nil || h.closed {
		return
	}
	req := api.HoldRequest{Hold: api.RequestID{Time: at}, At: at, Seconds: uint32(holdTime / time.Second), Owner: "a pipeline"}
	_, _ = rand.Read(req.Hold.Random[:]) // never fails
	h.lease = jobs.KeepHistory(ctx, func(ctx context.Context, req api.HoldRequest) error {
		_, e := h.hold(ctx, &req)
		return router.AsError(e)
	}, req, holdAfter)
}

func (h *historyLease) close() {
	if !h.closed && h.lease != nil {
		go h.lease.Release() // the client does not wait for it, and it is bounded in time
	}
	h.closed = true
}

// holdInBackground is Hold for a request that outlives its caller. The engine's Close ends it and waits.
func (s *Session) holdInBackground(ctx context.Context, req *api.HoldRequest) (reply *api.HoldReply, e *api.Error) {
	done := make(chan struct{})
	started := s.e.Go(func(background context.Context) {
		defer close(done)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(background, cancel)()
		reply, e = s.Hold(ctx, req)
	})
	if !started {
		return nil, api.Refuse(api.CodeShuttingDown, "the node is shutting down")
	}
	<-done
	return reply, e
}
