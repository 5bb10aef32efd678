package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Reassign reconciles the map and the shard groups after a recovery (placement/reassign.go). Each call takes the next
// steps, and any node may repeat it. It returns whether they agree, and the partitions of which no group has all rows.
func (r *Service) Reassign(ctx context.Context) (agreed bool, lost []placement.PartitionID, err error) {
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return false, nil, err
	}
	held := map[placement.GroupID]*placement.Holdings{}
	for _, id := range router.GroupIDs(v) {
		if held[id], err = r.tasks.Holdings(ctx, v, id); err != nil {
			return false, nil, err
		}
	}
	// A partition that moved meanwhile may appear in two groups, or in none.
	after, err := r.Opts.Placement.Refresh(ctx)
	if err != nil || after.Catalog != v.Catalog || after.Epoch != v.Epoch {
		return false, nil, err
	}
	plan, lost := v.PlanReassign(held)
	if plan != nil {
		for _, o := range plan.Owners {
			r.Log.Warn("the map follows a partition after the recovery", "partition", o.Partition, "from", v.Owners[o.Partition], "to", o.To)
		}
		return false, nil, router.Propose(ctx, r.Opts.Placement, placement.Command{Reassign: plan})
	}
	agreed = true
	for i, owner := range v.Owners {
		p := placement.PartitionID(i)
		if v.MoveOf(p) != nil || slices.Contains(lost, p) {
			continue // the move reconciles it when it ends
		}
		for id, h := range held {
			steps := followMap(v, p, id, h.Partitions[p])
			if len(steps) == 0 || id != owner && held[owner].Partitions[p].Held != placement.HeldOwned {
				continue // no group discards rows before the owner serves
			}
			agreed = false
			if err := r.tasks.ProposeMoveSteps(ctx, id, steps); err != nil {
				return false, nil, err
			}
		}
	}
	return agreed, lost, nil
}

// followMap returns a group's next commands for a partition that is not moving.
func followMap(v *placement.View, p placement.PartitionID, id placement.GroupID, x placement.Holding) []fsm.Command {
	step := func(m fsm.Move) fsm.Command {
		m.Partition = p
		m.Number = cmp.Or(m.Number, x.Number)
		return fsm.Command{Move: &m}
	}
	discard := &fsm.MoveDiscard{Left: x.Held == placement.HeldFenced, Documents: 500, Bytes: 1 << 20}
	switch own := v.Owners[p] == id; {
	case x.Held == placement.HeldNothing, own && x.Held == placement.HeldOwned, own && x.Held == placement.HeldPartial:
		return nil
	case own && x.Held == placement.HeldFenced:
		return []fsm.Command{step(fsm.Move{Unfence: &fsm.MoveUnfence{}})}
	case own:
		return []fsm.Command{step(fsm.Move{Activate: &fsm.MoveActivate{Epoch: v.Epoch}})}
	case x.Held == placement.HeldOwned: // the recovered state predates the move to another group
		return []fsm.Command{step(fsm.Move{Number: v.NextMove, Fence: &fsm.MoveFence{To: v.Owners[p]}})}
	}
	return []fsm.Command{step(fsm.Move{Discard: discard})}
}
