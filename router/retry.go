package router

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// WithDeadline gives a request without a deadline the router's patience.
func (r *Router) WithDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, r.Opts.Patience)
}

// MoveGap is how long a request waits for a newer map before it is routed again.
const MoveGap = 50 * time.Millisecond

// NewerView takes the placement group's view, for a request that was routed by a map that is too
// old. While partitions move, the map that it needs may be a moment away.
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

// AwaitMoves takes the placement group's view, for a request that a group has refused as routed
// by an old map. If one of the request's partitions is being handed over, it waits for the end
// of that move, for moveGap at most. A move that is committed keeps nobody waiting: no newer map
// will come, and the target takes the partition over with its next entry.
func (r *Router) AwaitMoves(ctx context.Context, partitions []placement.PartitionID) error {
	if _, err := r.Opts.Placement.Refresh(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, MoveGap)
	defer cancel()
	_, _ = r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool { // the request is routed again in any case
		return !slices.ContainsFunc(v.Moves, func(m placement.Move) bool {
			return m.Phase == placement.MoveCopying && slices.Contains(partitions, m.Partition)
		})
	})
	return nil
}

// DelayRejection keeps the refusal of a request back whose client routes it itself: with the next
// map the client gets on at once.
func (r *Router) DelayRejection(ctx context.Context, partitions []placement.PartitionID) {
	if len(r.Opts.Placement.View().Moves) > 0 {
		_ = r.AwaitMoves(ctx, partitions)
	}
}

// ExtraMillis is how much more time, in milliseconds, an attempt gets at what may take a healthy node longer than
// usual, as to go through all of an index: as much as all attempts before it took.
func ExtraMillis(begun time.Time) int { return int(time.Since(begun).Milliseconds()) }

// RefreshStale takes a newer view if that can help against e.
func (r *Router) RefreshStale(ctx context.Context, e *api.Error, direct bool, p *Backoff) bool {
	if e.Code != api.CodeCollectionNotFound && (e.Code != api.CodeStaleEpoch || direct) {
		return false
	}
	if !p.Wait(ctx, r.Opts.Patience) {
		return false
	}
	_, err := r.Opts.Placement.Refresh(ctx)
	return err == nil
}

// Backoff says how long a request goes on being routed again, and spaces the
// attempts.
type Backoff struct {
	until time.Time // zero until the first wait
	delay time.Duration
}

// Wait pauses before the next attempt and answers false when the time is up.
func (p *Backoff) Wait(ctx context.Context, most time.Duration) bool {
	if p.until.IsZero() {
		p.until = time.Now().Add(most)
		if d, ok := ctx.Deadline(); ok {
			p.until = d
		}
	}
	p.delay = min(max(2*p.delay, 2*time.Millisecond), 100*time.Millisecond)
	if time.Until(p.until) < p.delay {
		return false
	}
	return Pause(ctx, p.delay)
}

// Pause waits; false: ctx has ended first.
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

// RefreshFor takes a newer view if a refusal says that it would help.
func (r *Router) RefreshFor(ctx context.Context, e *api.Error) {
	if e.Code == api.CodeStaleEpoch {
		_, _ = r.Opts.Placement.Refresh(ctx) // the next attempt tells
	}
}
