package jobs

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// holdTimeout bounds one request for a history lease.
const holdTimeout = 10 * time.Second

// HoldFunc places, renews or ends a history lease.
type HoldFunc func(context.Context, api.HoldRequest) error

// Lease renews a history lease in the background. A failed renewal is not reported: if history is lost,
// the next read fails and says so.
type Lease struct {
	send func(seconds uint32) error

	// turn is full during a renewal. It is no mutex, because a simulated clock does not advance while a
	// goroutine waits for one.
	turn   chan struct{}
	timer  *time.Timer // guarded by turn; nil after Stop
	placed bool        // guarded by turn
}

// KeepHistory places a lease after delay, and renews it until Stop or Release. A delay of 0 means that
// the caller has placed it. Only the values of ctx are used, because a cursor outlives its first request.
// Renewals end when permission is denied, since every denial is audited.
func KeepHistory(ctx context.Context, hold HoldFunc, req api.HoldRequest, delay time.Duration) *Lease {
	every := time.Duration(req.Seconds) * time.Second / 5
	l := &Lease{turn: make(chan struct{}, 1), placed: delay == 0, send: func(seconds uint32) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), holdTimeout)
		defer cancel()
		req := req
		req.Seconds = seconds
		return hold(ctx, req)
	}}
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	l.timer = time.AfterFunc(cmp.Or(delay, every), func() {
		l.turn <- struct{}{}
		defer func() { <-l.turn }()
		if l.timer == nil {
			return
		}
		if denied, ok := errors.AsType[*api.Error](l.send(req.Seconds)); ok && denied.Code == api.CodeNotAllowed {
			return
		}
		l.placed = true
		l.timer.Reset(every)
	})
	return l
}

// Stop ends the renewals, and waits for one in flight. The lease expires by itself.
func (l *Lease) Stop() {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
}

// Release is Stop, and also ends the lease.
func (l *Lease) Release() {
	if l.Stop(); l.placed {
		l.placed = false
		_ = l.send(0) // otherwise it expires
	}
}
