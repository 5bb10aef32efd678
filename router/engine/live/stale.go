package live

import (
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// isStale reports whether a query's first result may be stale.
func isStale(q *api.FindRequest) bool { return q.Level == api.LevelStale && q.MaxStale != 0 }

// staleStart returns a timestamp at which nearby replicas can serve the first results of a new set, if all its
// queries allow that. Otherwise it returns 0.
func (m *Manager) staleStart(ctx context.Context, req *api.LiveRequest) hlc.Timestamp {
	if req.Set != 0 || req.MinTime != 0 || len(req.Add) == 0 {
		return 0
	}
	bound := uint64(math.MaxUint64)
	for i := range req.Add {
		q := &req.Add[i]
		if !isStale(&q.Find) || q.Time != 0 {
			return 0
		}
		bound = min(bound, q.Find.MaxStale)
	}
	if at, ok := m.executor.StaleTimestamp(ctx, bound); ok {
		return at
	}
	return 0
}

// deliverAt returns the first results of a set, read at a past timestamp without waiting for the node's reader.
// The subscriptions stay marked as changed, so the next delivery catches up. If ok is false, deliver must be used.
func (s *set) deliverAt(ctx context.Context, at hlc.Timestamp) (updates []api.LiveUpdate, ok bool, e *api.Error) {
	var all []pending
	for _, sub := range s.subscriptions {
		if sub.lookups.rules != nil { // they are those of the present
			return nil, false, nil
		}
		all = append(all, pending{subscription: sub})
	}
	defer s.releaseReads()
	s.readPrivately(ctx, all, at)
	changed, e := s.recheck(ctx)
	if e != nil || changed || slices.ContainsFunc(all, func(p pending) bool { return p.err != nil }) {
		return nil, false, e
	}
	s.time = at
	updates, e = s.updates(all)
	return updates, true, e
}
