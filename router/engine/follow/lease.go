package follow

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
)

// Lease retains the history of a follower's source from its stored position on, in every shard group.
type Lease struct {
	Engine *engine.Engine
	Reader [16]byte // the same for all runners of the job
	Owner  string
	// Seconds is how long the history outlives the runner, which renews the lease after each Renewal.
	Seconds uint32
	Renewal time.Duration
	// Source returns the collection that the follower reads, or 0 while there is none.
	Source func() placement.CollectionID
	// Obsolete reports whether the job will have no further attempt.
	Obsolete func() bool

	at       atomic.Uint64
	held     placement.CollectionID // one renewal at a time uses it
	renewals *jobs.Lease
}

// Keep places the lease, and renews it until End, also after an error.
func (l *Lease) Keep(ctx context.Context, at uint64) error {
	l.at.Store(at)
	// KeepHistory renews five times in the duration that it is given.
	req := api.HoldRequest{Seconds: uint32(5 * l.Renewal / time.Second)}
	err := l.renew(ctx, req)
	l.renewals = jobs.KeepHistory(ctx, l.renew, req, 0)
	return err
}

// Advance moves the lease with its next renewal.
func (l *Lease) Advance(at uint64) { l.at.Store(max(at, l.at.Load())) }

// End leaves the lease to the job's next attempt or runner, or releases it if there will be none.
func (l *Lease) End() {
	if l.Obsolete() {
		l.renewals.Release()
	} else {
		l.renewals.Stop()
	}
}

// Place places or renews the lease once.
func (l *Lease) Place(ctx context.Context, source placement.CollectionID, at uint64, seconds uint32) error {
	id := fsm.LeaseID{Reader: l.Reader, Collection: source}
	return l.Engine.LeaseEverywhere(ctx, "", fsm.Lease{ID: id, At: hlc.Timestamp(at), Seconds: seconds, Owner: l.Owner})
}

func (l *Lease) renew(ctx context.Context, req api.HoldRequest) error {
	var next placement.CollectionID
	if req.Seconds > 0 {
		next = l.Source()
	}
	if l.held != 0 && l.held != next {
		_ = l.Place(ctx, l.held, 0, 0) // otherwise it expires
	}
	if l.held = next; next == 0 {
		return nil
	}
	return l.Place(ctx, next, l.at.Load(), l.Seconds)
}
