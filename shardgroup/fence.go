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

// ErrFenceRefused: writes have been kept back for long enough, there are too many
// fences, or a partition comes or goes; nothing is fenced. Ask again after a pause.
var ErrFenceRefused = errors.New("shardgroup: writes were kept back for too long for another fence, or a partition moves")

// ErrFenceBroken: the fence had ended before the promise: by its time, or because
// leadership or an entry was lost. Nothing was promised.
var ErrFenceBroken = errors.New("shardgroup: the fence was broken before the promise")

// Kept is what a group counts of one collection.
type Kept struct {
	Documents, Bytes uint64
	Bound            placement.Epoch // the count is not for a request that was routed by an older one
}

// Fence keeps writes into these collections (nil: into any) from getting
// timestamps, until Redeem or Release, or until leader.Limits.Fence has passed. It answers when
// everything that has one is applied: how far the machine is, who is about to
// write there, and the kept counts of the collections in counts. Whether this
// node led all the time is for Redeem to find out.
func (g *Group) Fence(ctx context.Context, collections, counts []placement.CollectionID) (txn.Fenced, []Kept, error) {
	if _, err := g.term(ctx); err != nil {
		return txn.Fenced{}, nil, err
	}
	var f txn.Fenced
	var landed, ok bool
	done := make(chan error, 1)
	g.writer.step(func(s *leader.Scheduler) {
		f.Term = s.Term()
		f.Token, landed, ok = s.Fence(time.Now(), collections, func(err error) { done <- err })
	})
	switch {
	case f.Term == 0:
		return txn.Fenced{}, nil, g.notLeader()
	case !ok:
		return txn.Fenced{}, nil, ErrFenceRefused
	case !landed:
		if err := g.drain(ctx, done); err != nil {
			g.Release(f.Term, f.Token)
			return txn.Fenced{}, nil, err
		}
	}
	kept := make([]Kept, len(counts))
	whole, err := g.Wholly(func() (err error) {
		// The list comes before the counts: what is resolved meanwhile was listed,
		// or counts.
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
		err = ErrFenceRefused
	}
	if err != nil {
		g.Release(f.Term, f.Token)
		return txn.Fenced{}, nil, err
	}
	return f, kept, nil
}

// Wholly reads something of the group as a whole. Not whole: it may lack a partition that was
// fenced, or complete here and not owned yet. Who asks by a map with the partition in this group
// asks after it was complete.
func (g *Group) Wholly(read func() error) (whole bool, err error) {
	applied := g.machine.Applied()
	if err := read(); err != nil || mutant.On(mutant.MovedHalfSeen) {
		return err == nil, err
	}
	if g.machine.HandsOver() { // first, for it may come in between
		return false, nil
	}
	_, owned := g.machine.Owned()
	return g.machine.Here(applied, owned...) == nil, nil
}

// undecided is the machine's clock, and who is about to write there.
func (g *Group) undecided(collections []placement.CollectionID) (f txn.Fenced) {
	holders, clock := g.machine.Undecided(collections)
	f.Clock = clock
	for _, o := range holders {
		f.Undecided = append(f.Undecided, txn.Open{ID: o.ID, Home: o.Home})
	}
	return f
}

// Redeem ends a fence with a promise: if it was unbroken until now, nothing that
// it was to keep back is written at or below p.To. The promise is in the log when
// Redeem returns nil, in the term of the fence: nobody else has led in between.
func (g *Group) Redeem(ctx context.Context, term, token uint64, p fsm.Promise) error {
	if _, err := g.term(ctx); err != nil {
		return err
	}
	one := newSingle()
	promise, err := g.newProposal(fsm.Command{Promise: &p}, time.Now(), one.end)
	if err != nil {
		return err
	}
	redeemed := false
	g.writer.step(func(s *leader.Scheduler) { redeemed = s.Redeem(term, token, time.Now(), promise) })
	if !redeemed {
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

// Release ends a fence without a promise.
func (g *Group) Release(term, token uint64) {
	g.writer.step(func(s *leader.Scheduler) { s.Release(term, token) })
}
