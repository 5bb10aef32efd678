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
// local replica are ignored: their leaders serve any timestamp. It returns false if the timestamp is older
// than bound, or if there is no local replica.
func (r *Executor) resolved(ctx context.Context, v *placement.View, groups []placement.GroupID, now hlc.Timestamp, bound time.Duration) (hlc.Timestamp, bool) {
	times := make([]hlc.Timestamp, len(groups))
	r.Parallel(len(groups), func(i int) {
		g, ok := r.Opts.Groups.Group(groups[i])
		if !ok {
			times[i] = now
			return
		}
		// Refresh at half the bound. The replica has then usually caught up in time, and queries survive a
		// short period without a leader.
		if times[i] = g.Resolved(); times[i].Add(bound/2) < now {
			r.refreshResolved(ctx, v, groups[i], g)
			times[i] = g.Resolved()
		}
	})
	at := now
	for _, t := range times {
		at = min(at, t)
	}
	return at, at != now && at.Add(bound) >= now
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
	return g.SnapshotHere(q.At, of)
}
