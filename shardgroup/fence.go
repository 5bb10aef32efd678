package shardgroup

import (
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn"
)

// ErrFenceRejected: writes have already been fenced for too long, there are too many fences, or a partition is
// moving; nothing was fenced. Retry after a pause.
var ErrFenceRejected = errors.New("shardgroup: writes were kept back for too long for another fence, or a partition moves")

// ErrFenceBroken: the fence expired, or leadership or an entry was lost, before CloseAndRelease. No timestamp was
// closed.
var ErrFenceBroken = errors.New("shardgroup: the fence was broken before the promise")

// CollectionCount holds the counters that a group maintains for one collection.
type CollectionCount struct {
	Documents, Bytes uint64
	Bound            placement.Epoch // the count is invalid for a request that was routed by an older epoch
}

// Fence starts a write fence: writes to these collections (nil means all) get no timestamp until CloseAndRelease or
// ReleaseFence, or until leader.Limits.Fence expires.
//
// It waits until all entries that already have timestamps are applied. It then returns the group clock, the undecided
// transactions that write to the collections, and the counters of the collections in counts. Fence does not confirm
// leadership; CloseAndRelease does. The type fence in package leader describes the protocol.
func (g *Group) Fence(
	ctx context.Context, collections, counts []placement.CollectionID,
) (txn.FenceResponse, []CollectionCount, error) {
	if _, err := g.term(ctx); err != nil {
		return txn.FenceResponse{}, nil, err
	}
	var f txn.FenceResponse
	var drained, ok bool
	done := make(chan error, 1)
	g.writer.step(func(s *leader.Scheduler) {
		f.Term = s.Term()
		f.Token, drained, ok = s.Fence(time.Now(), collections, func(err error) { done <- err })
	})
	switch {
	case f.Term == 0:
		return txn.FenceResponse{}, nil, g.notLeader()
	case !ok:
		return txn.FenceResponse{}, nil, ErrFenceRejected
	case !drained:
		if err := g.drain(ctx, done); err != nil {
			g.ReleaseFence(f.Term, f.Token)
			return txn.FenceResponse{}, nil, err
		}
	}
	kept := make([]CollectionCount, len(counts))
	whole, err := g.ReadWhole(func() (err error) {
		// List the transactions before reading the counters. A transaction that is resolved in between is then
		// listed, counted or both, but never missed.
		now := g.undecided(collections)
		f.Clock, f.Undecided = now.Clock, now.Undecided
		for i, c := range counts {
			kept[i].Bound = g.machine.Bound(c)
			if kept[i].Documents, kept[i].Bytes, err = g.machine.Count(c); err != nil {
				break
			}
		}
		return err
	})
	if err == nil && !whole {
		err = ErrFenceRejected
	}
	if err != nil {
		g.ReleaseFence(f.Term, f.Token)
		return txn.FenceResponse{}, nil, err
	}
	return f, kept, nil
}

// ReadWhole calls read, which reads state of the whole group. whole is false if the result may lack a partition that
// is moving: one that is fenced, or fully copied here but not yet owned. A request whose placement map assigns a
// partition to this group always arrives after the copy is complete.
func (g *Group) ReadWhole(read func() error) (whole bool, err error) {
	applied := g.machine.Applied()
	if err := read(); err != nil || mutant.On(mutant.MovedHalfSeen) {
		return err == nil, err
	}
	if g.machine.HandoverInProgress() { // checked first, because the partition may arrive between the checks
		return false, nil
	}
	_, owned := g.machine.Owned()
	return g.machine.CheckOwnedSince(applied, owned...) == nil, nil
}

// OwnedPartitions returns the partitions that this replica owns, in order. They must not be modified.
func (g *Group) OwnedPartitions() []placement.PartitionID {
	_, owned := g.machine.Owned()
	return owned
}

// undecided returns the group clock and the undecided transactions that write to the collections.
func (g *Group) undecided(collections []placement.CollectionID) (f txn.FenceResponse) {
	holders, clock := g.machine.Undecided(collections)
	f.Clock = clock
	for _, o := range holders {
		f.Undecided = append(f.Undecided, txn.UnresolvedTxn{ID: o.ID, CoordinatorPartition: o.CoordinatorPartition})
	}
	return f
}

// CloseAndRelease closes the timestamp p.To and ends the fence. If the fence was still intact, no write that it
// covered gets a timestamp at or below p.To. A nil result means that p was committed in the fence's term, which
// proves that no other leader existed in between.
func (g *Group) CloseAndRelease(ctx context.Context, term, token uint64, p fsm.CloseTimestamp) error {
	if _, err := g.term(ctx); err != nil {
		return err
	}
	one := newSingle()
	closing, err := g.newProposal(fsm.Command{CloseTimestamp: &p}, time.Now(), one.end)
	if err != nil {
		return err
	}
	closed := false
	g.writer.step(func(s *leader.Scheduler) { closed = s.CloseAndRelease(term, token, time.Now(), closing) })
	if !closed {
		return ErrFenceBroken
	}
	if err := g.await(ctx, one.done); err != nil {
		return err
	}
	out := &one.out
	if out.Err == nil && out.Result.Wire.Error != nil {
		e := out.Result.Wire.Error
		return &fsm.Error{Code: e.Code, Epoch: placement.Epoch(e.Epoch), Detail: out.Result.Detail}
	}
	return out.Err
}

// ReleaseFence ends a fence without closing a timestamp.
func (g *Group) ReleaseFence(term, token uint64) {
	g.writer.step(func(s *leader.Scheduler) { s.Release(term, token) })
}
