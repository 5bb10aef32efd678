package router

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// MaxAhead is how far a read timestamp may be ahead of a node's clock. The read advances the group's clock
// to that timestamp, so the limit is a plausible clock skew.
const MaxAhead = 5 * time.Second

// LargestClock returns the largest clock of the groups' leaders. No write that was acknowledged before the
// call has a later timestamp, and no closed timestamp is more than MaxAhead later. Zero means that nothing
// was ever written or closed.
func (r *Router) LargestClock(ctx context.Context, v *placement.View, groups []placement.GroupID, s Subject) (hlc.Timestamp, *api.Error) {
	largest, _, e := r.readClocks(ctx, v, groups, s)
	return largest, e
}

// ClusterClock is the LargestClock of all groups, including any that the view lacks. Such a group has writes only
// if a partition has left a known one.
func (r *Router) ClusterClock(ctx context.Context, v *placement.View, s Subject) (hlc.Timestamp, *api.Error) {
	known := GroupIDs(v)
	largest, matchesMap, e := r.readClocks(ctx, v, known, s)
	if e != nil || matchesMap {
		return largest, e
	}
	current, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return 0, api.Refuse(api.CodeUnavailable, "%s: a partition has moved, and the new map is unavailable (retry)", s)
	}
	if groups := GroupIDs(current); !slices.Equal(groups, known) {
		return r.LargestClock(ctx, current, groups, s)
	}
	return largest, nil
}

func (r *Router) readClocks(
	ctx context.Context, v *placement.View, groups []placement.GroupID, s Subject,
) (largest hlc.Timestamp, matchesMap bool, e *api.Error) {
	clocks := make([]*clockResponse, len(groups))
	errs := make([]*api.Error, len(groups))
	r.Parallel(len(groups), func(i int) { clocks[i], errs[i] = r.clocks.Do(ctx, v, s, &GroupOnly{Group: groups[i]}) })
	matchesMap = true
	for i := range clocks {
		if errs[i] != nil {
			return 0, false, errs[i]
		}
		largest = max(largest, clocks[i].now)
		matchesMap = matchesMap && MatchesMap(v, groups[i], clocks[i].partitions)
	}
	return largest, matchesMap, nil
}

// PartitionsDigest returns a hash of sorted partitions, which is not zero.
func PartitionsDigest(partitions []placement.PartitionID) uint64 {
	b := make([]byte, 0, 2*len(partitions))
	for _, p := range partitions {
		b = binary.AppendUvarint(b, uint64(p))
	}
	return xxhash.Sum64(b) | 1
}

// MatchesMap reports whether a leader's PartitionsDigest is that of its group in a view. A group's clock does not
// cover the writes of a partition that has left it. Zero, from a leader that sends no digest, matches any view.
func MatchesMap(v *placement.View, group placement.GroupID, digest uint64) bool {
	return digest == 0 || digest == PartitionsDigest(v.PartitionsByGroup()[group]) || mutant.On(mutant.ClockOfFormerOwner)
}

// NoteClosed records that no shard group assigns a timestamp at or below at to a later write.
func (r *Router) NoteClosed(at hlc.Timestamp) {
	for known := r.closed.Load(); known < uint64(at) && !r.closed.CompareAndSwap(known, uint64(at)); {
		known = r.closed.Load()
	}
}

// IsClosed reports whether this node knows that of a timestamp.
func (r *Router) IsClosed(at hlc.Timestamp) bool { return uint64(at) <= r.closed.Load() }

// clockResponse is a group's clock.
type clockResponse struct {
	now        hlc.Timestamp
	partitions uint64 // their digest; 0 below cluster level 5
}

// groupClock covers closed timestamps too: only writes advance the machine's clock, and the node that chose such
// a timestamp may have restarted with an earlier time of day. It stays MaxAhead below them, or each read of the
// near future would let the next one go further.
func (r *Router) groupClock(ctx context.Context, g Group, _ *GroupOnly) (*clockResponse, error) {
	state, err := g.ReadClock(ctx, []placement.CollectionID{})
	if mutant.On(mutant.ClosedIsFuture) {
		state.Floor = 0
	}
	a := &clockResponse{now: max(state.Clock, state.Floor.Add(-MaxAhead))}
	if r.Opts.Placement.View().Level >= placement.Level5 {
		a.partitions = PartitionsDigest(g.OwnedPartitions())
	}
	return a, err
}

func (a *clockResponse) Fields(c *Codec) {
	Fixed64(c, &a.now)
	c.Trailer(func() bool { return a.partitions != 0 }, func() { Fixed64(c, &a.partitions) })
}
