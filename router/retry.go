package router

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// WithDeadline applies Options.RetryTimeout to a request that has no deadline.
func (r *Router) WithDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return WithDefaultTimeout(ctx, r.Opts.RetryTimeout)
}

// WithDefaultTimeout applies a timeout unless ctx has a deadline.
func WithDefaultTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, timeout)
}

// MoveGap is how long a request waits for a newer map before it is routed again.
const MoveGap = 50 * time.Millisecond

// NewerView refreshes the view for a request that was routed with a stale map. While partitions move, it waits
// up to MoveGap for a newer epoch.
func (r *Router) NewerView(ctx context.Context, than placement.Epoch) (*placement.View, error) {
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil || v.Epoch > than || len(v.Moves) == 0 {
		return v, err
	}
	ctx, cancel := context.WithTimeout(ctx, MoveGap)
	defer cancel()
	v, _ = r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool { return v.Epoch > than })
	return v, nil
}

// AwaitMoves refreshes the view after a stale-epoch error. If one of the partitions is being copied, it waits
// up to MoveGap for the end of that move. It does not wait for a committed move: no newer map will follow, and
// the target takes over the partition with its next log entry.
func (r *Router) AwaitMoves(ctx context.Context, partitions []placement.PartitionID) error {
	if _, err := r.Opts.Placement.Refresh(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, MoveGap)
	defer cancel()
	_, _ = r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool { // the request is retried in any case
		return !slices.ContainsFunc(v.Moves, func(m placement.Move) bool {
			return m.Phase == placement.MoveCopying && slices.Contains(partitions, m.Partition)
		})
	})
	return nil
}

// DelayRejection delays the rejection of a client-routed request during a move, so that the client's retry
// finds the new map.
func (r *Router) DelayRejection(ctx context.Context, partitions []placement.PartitionID) {
	if len(r.Opts.Placement.View().Moves) > 0 {
		_ = r.AwaitMoves(ctx, partitions)
	}
}

// ExtraMillis returns the additional timeout for an attempt at a slow request, such as a full index scan: the
// total duration of the earlier attempts.
func ExtraMillis(begun time.Time) int { return int(time.Since(begun).Milliseconds()) }

// RefreshStale backs off and refreshes the view if that may resolve e. It reports whether to retry.
func (r *Router) RefreshStale(ctx context.Context, e *api.Error, direct bool, p *Backoff) bool {
	if e.Code != api.CodeCollectionNotFound && (e.Code != api.CodeStaleEpoch || direct) {
		return false
	}
	if !p.Wait(ctx, r.Opts.RetryTimeout) {
		return false
	}
	_, err := r.Opts.Placement.Refresh(ctx)
	return err == nil
}

// Backoff spaces the attempts of a request and enforces its retry deadline.
type Backoff struct {
	until time.Time // zero until the first wait
	delay time.Duration
}

// Wait sleeps before the next attempt. It returns false shortly before the retry deadline, so that the last
// attempt's error still reaches the client.
func (p *Backoff) Wait(ctx context.Context, most time.Duration) bool {
	if p.until.IsZero() {
		p.until = time.Now().Add(most)
		if d, ok := ctx.Deadline(); ok {
			p.until = d
		}
	}
	p.delay = min(max(2*p.delay, 2*time.Millisecond), 100*time.Millisecond)
	if time.Until(p.until) < 2*p.delay {
		return false
	}
	return Pause(ctx, p.delay)
}

// Pause sleeps for d. It returns false if ctx ends first.
func Pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Every yields at once, and then at each tick of an interval until ctx ends.
func Every(ctx context.Context, interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for yield() {
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
			if ctx.Err() != nil {
				return
			}
		}
	}
}

// RefreshFor refreshes the view after a stale-epoch error.
func (r *Router) RefreshFor(ctx context.Context, e *api.Error) {
	if e.Code == api.CodeStaleEpoch {
		_, _ = r.Opts.Placement.Refresh(ctx) // the next attempt reports a failure
	}
}

// TrySend sends on a channel unless that would block, and reports whether it has sent.
func TrySend(c chan<- struct{}) bool {
	select {
	case c <- struct{}{}:
		return true
	default:
		return false
	}
}

// Turn is a mutex whose callers can give up. A simulated clock also advances while a goroutine waits for it.
type Turn chan struct{}

// NewTurn returns a free Turn.
func NewTurn() Turn { return make(Turn, 1) }

// Do runs a function when no other one runs, unless ctx ends first.
func (t Turn) Do(ctx context.Context, do func() error) error {
	select {
	case t <- struct{}{}:
		defer func() { <-t }()
		return do()
	case <-ctx.Done():
		return ctx.Err()
	}
}
