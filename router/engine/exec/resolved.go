package exec

import (
	"context"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// resolved returns a timestamp up to which the local replicas of the groups are complete. Groups without a
// replica here or at a neighbor are ignored: their leaders serve any timestamp. It returns false if the timestamp is older
// than bound, or if there is no local replica.
func (r *Executor) resolved(ctx context.Context, v *placement.View, groups []placement.GroupID, now hlc.Timestamp, bound time.Duration) (hlc.Timestamp, bool) {
	times := make([]hlc.Timestamp, len(groups))
	r.Parallel(len(groups), func(i int) {
		if g, ok := r.Opts.Groups.Group(groups[i]); ok {
			times[i] = r.resolvedAt(ctx, v, groups[i], g, now, bound)
		} else {
			times[i] = r.resolvedNearby(ctx, v, groups[i], now, bound)
		}
	})
	at := now
	for _, t := range times {
		at = min(at, t)
	}
	return at, at != now && at.Add(bound) >= now
}

// resolvedAt returns the resolved timestamp of a local replica, after refreshing it if necessary.
func (r *Executor) resolvedAt(ctx context.Context, v *placement.View, id placement.GroupID, g router.Group, now hlc.Timestamp, bound time.Duration) hlc.Timestamp {
	// Refresh at half the bound. The replica has then usually caught up in time, and queries survive a
	// short period without a leader. Across regions, a read waits for the leader only if it must.
	refreshAt := bound / 2
	if v.Stretched() {
		r.keepResolved(id, bound)
		refreshAt = bound
	}
	if g.Resolved().Add(refreshAt) < now {
		r.refreshResolved(ctx, v, id, g)
	}
	return g.Resolved()
}

// KnowsTime is false on a node that has just started.
func (r *Executor) KnowsTime() bool {
	select {
	case <-r.Opts.Settled:
		return true
	default:
		return r.Opts.Settled == nil
	}
}

// resolvedWait bounds the wait for the leader's resolved timestamp: a stale read must not wait longer than a strict one.
const resolvedWait = time.Second

// resolvedTime is the response to KindGroupResolved.
type resolvedTime shardgroup.Resolved

func (t *resolvedTime) Fields(c *router.Codec) {
	c.Version()
	router.Fixed64(c, &t.Time)
	router.Uvarint(c, &t.Index)
}

func serveResolved(ctx context.Context, g router.Group, _ *router.GroupOnly) (*resolvedTime, error) {
	t, err := g.ResolvedNow(ctx)
	return (*resolvedTime)(&t), err
}

// refreshResolved fetches a group's resolved timestamp from its leader, once, for the local replica.
func (r *Executor) refreshResolved(ctx context.Context, v *placement.View, id placement.GroupID, replica router.Group) {
	ctx, cancel := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(resolvedWait, 3))
	defer cancel()
	if t, err := r.resolveds.Once(ctx, v, &router.GroupOnly{Group: id}); err == nil {
		replica.NoteResolved(shardgroup.Resolved(*t))
	}
}

// localSnapshot reads this node's replica, if there is one that has everything up to the span's timestamp.
func (r *Executor) localSnapshot(q *scan.Span, of fsm.Footprint) (fsm.Snapshot, bool) {
	g, ok := r.Opts.Groups.Group(q.Group)
	if !ok {
		return nil, false
	}
	return g.LocalSnapshot(q.At, of)
}
