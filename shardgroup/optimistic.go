package shardgroup

import (
	"context"

	"github.com/impossibledb/idb/fsm"
)

// OptimisticRead reads what this replica has applied, without waiting and without regard to leadership. The result is
// valid only if BeginReadSetValidation succeeds at the leader of every group that was read.
func (g *Group) OptimisticRead(f fsm.Footprint) *fsm.OptimisticRead {
	return g.machine.OptimisticRead(f)
}

// BeginReadSetValidation starts validating the read set of an optimistic read in this group. It joins a leadership
// confirmation, so it must be called after the reads in all groups have ended. The returned function waits for the
// confirmation, and may be called once.
//
// That function returns true if nothing in the read set changed between the end of the reads and this call. It
// returns false if something changed or may have changed. The caller must send the batch before it waits. With a nil
// batch the confirmation is sent at once.
func (g *Group) BeginReadSetValidation(s *fsm.ReadSet, batch *ConfirmationBatch) func(context.Context) (bool, error) {
	validate := g.beginValidation(batch)
	return func(ctx context.Context) (bool, error) { return validate(ctx, s) }
}

// Validation reports whether the rows of an optimistic read are unchanged.
type Validation func(context.Context, *fsm.ReadSet) (bool, error)

// BeginValidation is BeginReadSetValidation for a query that reads only this replica. It is called before the query
// reads, so leadership is confirmed concurrently. If the rows are unchanged, they belong to one prefix of the log,
// which includes every write that was acknowledged before the call.
func (g *Group) BeginValidation() Validation { return g.beginValidation(nil) }

func (g *Group) beginValidation(batch *ConfirmationBatch) Validation {
	if !g.IsLeader() {
		err := g.notLeader()
		return func(context.Context, *fsm.ReadSet) (bool, error) { return false, err }
	}
	c := g.confirmWith(batch.voteFor(g.id), batch)
	return func(ctx context.Context, s *fsm.ReadSet) (bool, error) {
		if err := g.awaitConfirmation(ctx, c); err != nil {
			return false, err
		}
		holders, err := g.machine.ConflictingIntents(s)
		if err == nil && len(holders) > 0 {
			// Resolving writes the committed transactions here, so the check below sees them. An undecided
			// transaction had not committed when the reads ended.
			err = g.resolveHolders(ctx, holders, 0)
		}
		if err != nil {
			return false, err
		}
		return g.machine.ValidateReadSet(s)
	}
}
