package exec

import (
	"context"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// In a cluster over several regions, a stale read stays in the gateway's region. Replicas refresh their
// resolved timestamps in the background, and a group without a local replica is read at a neighbor.
const (
	// refreshFor is how long a replica is refreshed after a stale read. Refreshing writes to the log, so it ends.
	refreshFor = 2 * time.Minute
	// minRefresh is the shortest pause between two refreshes.
	minRefresh = 100 * time.Millisecond
	// avoidFor is how long a neighbor is not used after it failed to respond.
	avoidFor = 5 * time.Second
)

// regional is the state of a node's stale reads.
type regional struct {
	times *router.LeaderCall[*boundRequest, resolvedTime]
	finds *router.LeaderCall[*findRequest, scan.Result]

	mu      sync.Mutex
	demands map[placement.GroupID]demand   // guarded by mu; of the replicas that are being refreshed
	avoided map[placement.NodeID]time.Time // guarded by mu; until when
}

// demand is the smallest staleness bound of recent reads, and when it expires.
type demand struct {
	bound time.Duration
	until time.Time
}

// boundRequest is the request of KindReplicaResolved.
type boundRequest struct {
	router.GroupOnly
	micros uint64
}

func (q *boundRequest) Fields(c *router.Codec) {
	q.GroupOnly.Fields(c)
	router.Uvarint(c, &q.micros)
}

func (r *Executor) registerRegional() {
	r.regional.demands, r.regional.avoided = map[placement.GroupID]demand{}, map[placement.NodeID]time.Time{}
	r.regional.times = router.NewReplicaCall(r.Router, api.KindReplicaResolved, r.serveReplicaResolved)
	r.regional.finds = router.NewReplicaCall(r.Router, api.KindReplicaFind, r.findAtReplica)
}

func (r *Executor) serveReplicaResolved(ctx context.Context, g router.Group, q *boundRequest) (*resolvedTime, error) {
	bound := time.Duration(min(q.micros, maxStale)) * time.Microsecond
	return &resolvedTime{Time: r.resolvedAt(ctx, r.Opts.Placement.View(), q.Group, g, r.Opts.Clock.Now(), bound)}, nil
}

// findAtReplica runs a find at a replica that has everything up to its timestamp.
func (r *Executor) findAtReplica(ctx context.Context, g router.Group, q *findRequest) (*scan.Result, error) {
	s, ok := g.LocalSnapshot(q.At, q.Footprint())
	if !ok {
		return nil, router.NotLeaderHere(q.Group, "", router.Subject{})
	}
	defer s.Close()
	res, err := scan.Run(query.WithResolver(ctx, r.Plugins), &q.Request, s)
	if err == nil {
		r.countFind(ctx, &q.Request, res)
	}
	return res, err
}

// StaleTimestamp returns a timestamp within the bound, in microseconds, that this region's replicas of all
// groups can serve. It returns false if there is none.
func (r *Executor) StaleTimestamp(ctx context.Context, micros uint64) (hlc.Timestamp, bool) {
	v := r.Opts.Placement.View()
	if !r.KnowsTime() {
		return 0, false
	}
	return r.resolved(ctx, v, router.GroupIDs(v), r.Opts.Clock.Now(), time.Duration(min(micros, maxStale))*time.Microsecond)
}

// neighbor returns another node of this region with a replica of the group, or "".
func (r *Executor) neighbor(v *placement.View, id placement.GroupID) placement.NodeID {
	if !v.Stretched() || v.Level < placement.Level4 { // older nodes do not know the requests
		return ""
	}
	r.regional.mu.Lock()
	defer r.regional.mu.Unlock()
	for _, n := range v.InRegion(v.ReplicasOf(id), v.RegionOf(r.Opts.Self)) {
		if n != r.Opts.Self && !v.ReplicaState(id, n).Joining && time.Now().After(r.regional.avoided[n]) {
			return n
		}
	}
	return ""
}

// resolvedNearby returns the resolved timestamp of a neighbor's replica. Without one the leader serves the
// read, at any timestamp up to now.
func (r *Executor) resolvedNearby(ctx context.Context, v *placement.View, id placement.GroupID, now hlc.Timestamp, bound time.Duration) hlc.Timestamp {
	n := r.neighbor(v, id)
	if n == "" {
		return now
	}
	t, err := r.regional.times.At(ctx, n, &boundRequest{router.GroupOnly{Group: id}, uint64(bound.Microseconds())})
	if err == nil {
		return t.Time
	}
	r.regional.mu.Lock()
	defer r.regional.mu.Unlock()
	r.regional.avoided[n] = time.Now().Add(avoidFor)
	return now
}

// findNearby runs a find at this node's replica, or else at a neighbor's. It returns false if that fails.
func (r *Executor) findNearby(ctx context.Context, v *placement.View, q *findRequest) (*scan.Result, bool) {
	if g, ok := r.Opts.Groups.Group(q.Group); ok {
		res, err := r.findAtReplica(ctx, g, q)
		return res, err == nil
	}
	n := r.neighbor(v, q.Group)
	if n == "" {
		return nil, false
	}
	res, err := r.regional.finds.At(ctx, n, q)
	return res, err == nil
}

// keepResolved refreshes a local replica in the background, often enough for reads with this bound.
func (r *Executor) keepResolved(id placement.GroupID, bound time.Duration) {
	k, now := &r.regional, time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	d, running := k.demands[id]
	if !running || bound <= d.bound || d.until.Sub(now) < refreshFor/2 {
		k.demands[id] = demand{bound, now.Add(refreshFor)}
	}
	if running {
		return
	}
	r.Go(func(ctx context.Context) {
		for last := now; router.Pause(ctx, minRefresh); {
			k.mu.Lock()
			d := k.demands[id]
			g, ok := r.Opts.Groups.Group(id)
			if !ok || time.Now().After(d.until) {
				delete(k.demands, id)
				k.mu.Unlock()
				return
			}
			k.mu.Unlock()
			if time.Since(last) >= d.bound/4 {
				r.refreshResolved(ctx, r.Opts.Placement.View(), id, g)
				last = time.Now()
			}
		}
	})
}
