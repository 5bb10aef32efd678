package engine

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/impossibledb/idb/client/api"
)

const (
	// holdAfter is how long a pipeline reads before it takes a history lease. Most have ended by then, and
	// cost no Raft entries.
	holdAfter = 3 * time.Second
	// holdTime is how long the lease outlives the node, and holdTimeout how long a request for it may take.
	holdTime    = 5 * time.Minute
	holdTimeout = 10 * time.Second
)

// historyLease retains the history that a pipeline reads: it may come to its last collection long after
// its first read.
type historyLease struct {
	hold   func(context.Context, *api.HoldRequest) (*api.HoldReply, *api.Error)
	end    func() // nil: the pipeline has read nothing yet
	closed bool
}

// from says at which timestamp the pipeline reads.
func (h *historyLease) from(ctx context.Context, at uint64) {
	if h.end != nil || h.closed {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a cursor outlasts its first request
	timer := time.AfterFunc(holdAfter, func() { h.renew(ctx, at) })
	h.end = func() {
		timer.Stop()
		cancel()
	}
}

func (h *historyLease) close() {
	if h.closed = true; h.end != nil {
		h.end()
	}
}

// renew holds the lease until ctx ends. If that fails, the pipeline goes on, and a read reports lost
// history. A denial ends the renewals, since each one is audited.
func (h *historyLease) renew(ctx context.Context, at uint64) {
	req := api.HoldRequest{Hold: api.RequestID{Time: at}, At: at, Seconds: uint32(holdTime / time.Second), Owner: "a pipeline"}
	_, _ = rand.Read(req.Hold.Random[:]) // never fails
	send := func() (allowed bool) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), holdTimeout) // none is placed after the end
		defer cancel()
		_, e := h.hold(ctx, &req)
		return e == nil || e.Code != api.CodeNotAllowed
	}
	tick := time.NewTicker(holdTime / 5)
	defer tick.Stop()
	for ctx.Err() == nil {
		if !send() {
			return
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	req.Seconds = 0
	send()
}
