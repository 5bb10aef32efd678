package placement

import (
	"cmp"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Held is how much of a partition a shard group has. A larger value is closer to the last acknowledged state.
type Held uint8

// HeldFenced and HeldArrived of the same move have the same rows.
const (
	HeldNothing Held = iota
	HeldPartial      // some rows, which are arriving or being removed
	HeldFenced       // the source: all rows up to its fence
	HeldArrived      // the target: all rows that the source had at its fence
	HeldOwned        // the group owns the partition
)

// Holding is what a group has of one partition. Number is that of the partition's last move in this group.
type Holding struct {
	Held   Held
	Number uint64
}

// Holdings is a leader's report of the partitions that its shard group stores.
type Holdings struct {
	Epoch      Epoch  // the highest epoch that the group has seen
	LastMove   uint64 // the highest move number that the group has seen
	Partitions map[PartitionID]Holding
}

// Reassign assigns partitions to the shard groups that have their rows, after a Recovery.
//
// In a recovery, the placement group and each shard group continue from the last log entry of their one surviving
// replica. So they may have stopped at different steps of a move: the map can name a group that does not own the
// partition, or two groups can own it. The leader of the placement group repairs this:
//  1. It collects the Holdings of all shard groups.
//  2. State.PlanReassign finds the partitions whose holdings do not match the state. For each it chooses the group
//     that has all rows by the latest move.
//  3. Reassign updates the map, and removes the moves of those partitions.
//  4. The new owner takes the partition over. Only then do the other groups remove their rows.
//
// Invariants:
//   - A group that owns a partition both by its own log and by the map keeps it, because it may have served writes
//     since.
//   - A partition is never assigned to a group that has only some of its rows.
//   - Apply rejects the plan if the state has changed since the holdings were requested.
//   - Afterwards the epoch and the move numbers exceed all that any group has seen, including those that the
//     placement group has lost.
type Reassign struct {
	Catalog uint64 // of the state for which it was planned
	Epoch   Epoch  // no group has seen a higher epoch
	Last    uint64 // no group has seen a higher move number
	Owners  []MoveOrder
}

// expected reports whether a group's holding of a partition is consistent with the map and with the partition's move,
// if it has one.
func (s *State) expected(g GroupID, p PartitionID, x Holding) bool {
	m := s.MoveOf(p)
	switch {
	case m == nil && g == s.Owners[p]:
		return x.Held == HeldOwned
	case m == nil || g != m.From && g != m.To:
		return x.Held == HeldNothing
	case g == m.From && m.Phase != MoveCommitted:
		return x.Held == HeldOwned || x.Held == HeldFenced && x.Number == m.Number
	case g == m.From:
		return x.Held == HeldNothing || x.Held <= HeldFenced && x.Number == m.Number
	case m.Phase != MoveCommitted:
		return x.Held == HeldNothing || (x.Held == HeldPartial || x.Held == HeldArrived) && x.Number == m.Number
	}
	return x.Held == HeldOwned || x.Held == HeldArrived && x.Number == m.Number
}

// PlanReassign compares the map with the holdings of every shard group. The plan is nil if nothing has to change.
// lost lists the partitions of which no group has all rows, and which only a backup can restore.
func (s *State) PlanReassign(held map[GroupID]*Holdings) (plan *Reassign, lost []PartitionID) {
	plan = &Reassign{Catalog: s.Catalog, Epoch: s.Epoch, Last: s.NextMove}
	for _, h := range held {
		plan.Epoch, plan.Last = max(plan.Epoch, h.Epoch), max(plan.Last, h.LastMove)
	}
	change := plan.Epoch > s.Epoch || plan.Last > s.NextMove
	for i, owner := range s.Owners {
		p := PartitionID(i)
		fits, to, best := true, GroupID(0), Holding{}
		for j := range s.Groups {
			g := s.Groups[j].ID
			x := held[g].Partitions[p]
			fits = fits && s.expected(g, p, x)
			// The owner by the map may have served the partition since, so it wins.
			if g == owner && x.Held == HeldOwned {
				x.Number = ^uint64(0)
			} else if x.Held == HeldOwned && x.Number >= s.NextMove {
				change = true // it needs a higher move number to give the partition up
			}
			whole := x.Held >= HeldFenced || x.Held == HeldPartial && mutant.On(mutant.PartReassigned)
			if whole && cmp.Or(cmp.Compare(x.Number, best.Number), cmp.Compare(x.Held, best.Held)) > 0 {
				to, best = g, x
			}
		}
		switch {
		case fits:
		case to == 0:
			lost = append(lost, p)
		case to != owner || s.MoveOf(p) != nil:
			plan.Owners = append(plan.Owners, MoveOrder{p, to})
		}
	}
	if !change && len(plan.Owners) == 0 {
		return nil, lost
	}
	return plan, lost
}

func (s *State) reassign(c *Reassign) *Result {
	if s.Level < Level2 || len(s.Recoveries) == 0 {
		return reject(api.CodeBadClusterRequest, "partitions are given to other shard groups without a move only after a recovery")
	}
	if c.Catalog != s.Catalog || c.Epoch < s.Epoch || c.Last < s.NextMove {
		return rejectStalePlan()
	}
	next := *s
	next.Owners, next.Moves = slices.Clone(s.Owners), slices.Clone(s.Moves)
	next.NextMove = c.Last + 1
	for _, o := range c.Owners {
		if _, ok := s.Group(o.To); !ok || int(o.Partition) >= len(s.Owners) {
			return rejectStalePlan()
		}
		next.Owners[o.Partition] = o.To
		if s.Level >= Level3 { // the group may write audit records now, so it must be released again
			next.Vacant = slices.DeleteFunc(slices.Clone(next.Vacant), func(g GroupID) bool { return g == o.To })
		}
		next.Moves = slices.DeleteFunc(next.Moves, func(m Move) bool { return m.Partition == o.Partition })
		if slices.Contains(s.Ending, o.To) { // the group is being removed, so the partition moves on
			stay := next.RemainingGroups()
			next.addMove(Move{Partition: o.Partition, From: o.To, To: stay[int(o.Partition)%len(stay)].ID})
		}
	}
	next.Epoch, next.Catalog = c.Epoch+1, s.Catalog+1
	*s = next
	s.retire()
	return &Result{}
}

func (c *Reassign) fields(f *codec) {
	number(f, &c.Catalog)
	number(f, &c.Epoch)
	number(f, &c.Last)
	each(f, &c.Owners, f.moveOrder)
}

func (*Reassign) traits() traits {
	return traits{kind: kindReassign, version: accessVersion, level: Level1}
}

func (c *Reassign) apply(s *State) *Result { return s.reassign(c) }
