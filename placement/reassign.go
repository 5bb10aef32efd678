package placement

import (
	"cmp"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// After a recovery the placement group and the shard groups may be of different moments: each goes
// on from the last log entry that its one replica had. So the map may give a partition that moved
// shortly before to a group that does not own it, while its rows are in another one.
//
//	Holdings of all groups ─► PlanReassign ─► Reassign: the map follows the rows
//	                                      └─► the owner takes the partition over, the others remove what they have of it

// Held says what a shard group has of a partition. Larger is closer to what clients were told last.
type Held uint8

// Of HeldFenced and HeldArrived of the same move the rows are the same.
const (
	HeldNothing Held = iota
	HeldPart         // rows that arrive, or are being removed
	HeldFenced       // all rows, up to when the group was to give them away
	HeldArrived      // all rows that another group had then
	HeldOwned        // the group owns the partition
)

// Holding is what a group has of one partition; Number is that of the partition's last move there.
type Holding struct {
	Held   Held
	Number uint64
}

// Holdings is what a shard group has, as its leader says.
type Holdings struct {
	Epoch      Epoch  // the largest that it has heard of
	LastMove   uint64 // the largest number of a move that it has heard of
	Partitions map[PartitionID]Holding
}

// Reassign gives partitions to the shard groups that have their rows. It ends their moves.
type Reassign struct {
	Catalog uint64 // of the state that it was planned for
	Epoch   Epoch  // no group has heard of a later one
	Last    uint64 // nor of a move with a larger number
	Owners  []MoveOrder
}

// expected says that a group has of a partition what it should, or will have when the partition's
// move ends.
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
		return x.Held == HeldNothing || (x.Held == HeldPart || x.Held == HeldArrived) && x.Number == m.Number
	}
	return x.Held == HeldOwned || x.Held == HeldArrived && x.Number == m.Number
}

// PlanReassign compares the map with what every shard group has. It answers nil if the map can stay,
// and the partitions of which no group has all rows: only a copy has them.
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
			// Who owns it by the map may have served it since.
			if g == owner && x.Held == HeldOwned {
				x.Number = ^uint64(0)
			} else if x.Held == HeldOwned && x.Number >= s.NextMove {
				change = true // it gives the partition up by a later number
			}
			whole := x.Held >= HeldFenced || x.Held == HeldPart && mutant.On(mutant.PartReassigned)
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
		return refuse(api.CodeBadClusterRequest, "partitions are given to other shard groups without a move only after a recovery")
	}
	if c.Catalog != s.Catalog || c.Epoch < s.Epoch || c.Last < s.NextMove {
		return errPlanAgain()
	}
	next := *s
	next.Owners, next.Moves = slices.Clone(s.Owners), slices.Clone(s.Moves)
	next.NextMove = c.Last + 1
	for _, o := range c.Owners {
		if _, ok := s.Group(o.To); !ok || int(o.Partition) >= len(s.Owners) {
			return errPlanAgain()
		}
		next.Owners[o.Partition] = o.To
		if s.Level >= Level3 { // what the group has recorded since stays until it says that nothing is left
			next.Vacant = slices.DeleteFunc(slices.Clone(next.Vacant), func(g GroupID) bool { return g == o.To })
		}
		next.Moves = slices.DeleteFunc(next.Moves, func(m Move) bool { return m.Partition == o.Partition })
		if slices.Contains(s.Ending, o.To) { // it still has to give the partition away
			stay := next.Staying()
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
