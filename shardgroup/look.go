package shardgroup

import (
	"context"

	"github.com/impossibledb/idb/fsm"
)

// Glance is the first look of a read in two looks: it reads what this replica has applied,
// whoever leads, and waits for nobody. What it finds counts if BeginUnchanged says so at the
// leader of every group that was read.
func (g *Group) Glance(f fsm.Footprint) *fsm.Glance { return g.machine.Glance(f) }

// BeginUnchanged is the second look: it says whether what a first look has seen in this group is
// still so. It is begun after the first looks of all groups have ended, because it joins a
// leadership confirmation; what it answers waits for that, once. True: nothing of it had changed
// at any moment from the end of the first looks until this call. False: something has, or it is
// not known. The caller sends the batch before it waits; nil sends the confirmation at once.
func (g *Group) BeginUnchanged(s *fsm.Seen, batch *ConfirmationBatch) func(context.Context) (bool, error) {
	validate := g.beginValidation(batch)
	return func(ctx context.Context) (bool, error) { return validate(ctx, s) }
}

// Validation reports whether the rows of an optimistic read are unchanged.
type Validation func(context.Context, *fsm.Seen) (bool, error)

// BeginValidation is BeginUnchanged for a query that reads this replica and no other. It is called before the query
// reads, so the leadership is confirmed meanwhile. Rows that are unchanged then belong to one prefix of the log,
// which has every write that was acknowledged before the call.
func (g *Group) BeginValidation() Validation { return g.beginValidation(nil) }

func (g *Group) beginValidation(batch *ConfirmationBatch) Validation {
	if !g.IsLeader() {
		err := g.notLeader()
		return func(context.Context, *fsm.Seen) (bool, error) { return false, err }
	}
	c := g.confirmWith(batch.voteFor(g.id), batch)
	return func(ctx context.Context, s *fsm.Seen) (bool, error) {
		if err := g.awaitConfirmation(ctx, c); err != nil {
			return false, err
		}
		holders, err := g.machine.Touching(s)
		if err == nil && len(holders) > 0 {
			// What is committed is written here then, and listed. What is undecided had not
			// happened when the first looks ended.
			err = g.settleHolders(ctx, holders, 0)
		}
		if err != nil {
			return false, err
		}
		return g.machine.Unchanged(s)
	}
}
