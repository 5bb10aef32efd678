package placement

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Move is the transfer of a partition from a source group to a target group, while clients read and write it.
//
// The two groups have separate Raft logs, and either leader can fail at any step, yet both must agree on the owner.
// So the placement group decides the outcome, as the coordinator of a two-phase commit does. The leaders of the two
// groups do the work (router/engine/jobs/tasks/move.go).
//
//	StartMoves ─► MoveCopying
//	               ├─ EndMove, Commit ─► MoveCommitted ─┬─► MoveDone from both groups
//	               └─ EndMove ─────────► MoveAborted ───┘
//
// The steps are:
//  1. StartMoves assigns the move its number. The source copies the rows to the target, fences the partition, and
//     sends the remaining changes.
//  2. EndMove commits or aborts the move. A commit assigns the partition to the target and starts a new epoch.
//  3. After a commit, the target activates the partition and the source removes its rows. After an abort, the source
//     lifts the fence and the target removes what it has received.
//  4. Each group reports MoveDone. The second report removes the move from the state, and restarts it under a new
//     number if it was aborted with Again.
//
// Invariants:
//   - A partition has at most one move at a time.
//   - The outcome never changes. A later EndMove succeeds only if it requests the same outcome.
//   - Move numbers only increase, so a shard group can ignore a late entry of an older move.
//   - No move commits while a unique or global index is being built (State.BuildsValueIndex), or before a majority of
//     the target's replicas are voters.
//   - The target inherits the collection drops that the source has not confirmed.
type Move struct {
	// Number identifies the move and is never reused. Every log entry about the move carries it.
	Number    uint64
	Partition PartitionID
	From, To  GroupID
	Phase     MovePhase
	Epoch     Epoch     // once committed: the epoch that assigns the partition to the target
	Done      []GroupID // the groups that have applied the outcome
	// Again restarts an aborted move under a new number when both groups are done.
	Again  bool
	Tries  uint64 // the number of aborted attempts before this one
	Reason string // why the last attempt was aborted
}

// MovePhase is the state of a move.
type MovePhase uint8

// The numbers are on disk.
const (
	MoveCopying   MovePhase = 1
	MoveCommitted MovePhase = 2
	MoveAborted   MovePhase = 3
)

func (p MovePhase) String() string {
	return [...]string{"", "copying", "committed", "aborted"}[p]
}

// StartMoves starts moves of partitions. It is applied at most once per Request.
type StartMoves struct {
	Request api.RequestID
	Moves   []MoveOrder
}

// MoveOrder names a partition and its target group.
type MoveOrder struct {
	Partition PartitionID
	To        GroupID
}

// EndMove commits or aborts a move, unless it has an outcome. The proposer may commit only when the target has all
// rows.
type EndMove struct {
	Number uint64
	Commit bool
	Again  bool   // retry the move after the abort
	Reason string // of an abort
}

// MoveDone reports that a group has applied the outcome of a move.
type MoveDone struct {
	Number uint64
	Group  GroupID
}

// maxReason bounds Move.Reason, in bytes.
const maxReason = 300

// MoveOf returns the partition's move in progress, or nil.
func (s *State) MoveOf(p PartitionID) *Move {
	i := slices.IndexFunc(s.Moves, func(m Move) bool { return m.Partition == p })
	if i < 0 {
		return nil
	}
	return &s.Moves[i]
}

// BuildsValueIndex reports whether a unique or global index is being built. Each group creates the entries for its
// own documents, so both groups could skip a partition that moved meanwhile.
func (s *State) BuildsValueIndex() bool {
	for c := range s.Collections.Unsettled() {
		for j := range c.Indexes {
			if x := &c.Indexes[j]; x.HasValueEntries() && !x.Dropped && len(x.Building) > 0 {
				return true
			}
		}
	}
	return false
}

func (s *State) startMoves(c *StartMoves) *Result {
	if s.Level < Level2 {
		return reject(api.CodeUnavailable, "partitions cannot move while some nodes run an older version (upgrade them, then retry)")
	}
	next := *s
	next.Moves = slices.Clone(s.Moves)
	for _, o := range c.Moves {
		if int(o.Partition) >= len(s.Owners) {
			return reject(api.CodeBadClusterRequest, "there is no partition %d; the cluster has %d, from 0 on", o.Partition, len(s.Owners))
		}
		if _, ok := s.Group(o.To); !ok || slices.Contains(s.Ending, o.To) {
			return reject(api.CodeBadClusterRequest, "there is no shard group %s (idb cluster status lists them)", o.To)
		}
		from := s.Owners[o.Partition]
		if m := next.MoveOf(o.Partition); m != nil {
			if m.Phase == MoveCopying && m.To == o.To || m.Phase == MoveAborted && m.Again && m.To == o.To {
				continue // already moving there
			}
			return reject(api.CodeUnavailable, "partition %d is moving from %s to %s (wait until it is there)", o.Partition, m.From, m.To)
		}
		if from == o.To {
			continue
		}
		next.addMove(Move{Partition: o.Partition, From: from, To: o.To})
	}
	if next.NextMove != s.NextMove {
		*s = next
		s.Catalog++
	}
	return &Result{}
}

// addMove starts a move. The caller must have cloned s.Moves.
func (s *State) addMove(m Move) {
	s.NextMove++
	m.Number, m.Phase = s.NextMove, MoveCopying
	s.Moves = append(s.Moves, m)
}

func (s *State) findMove(number uint64) int {
	return slices.IndexFunc(s.Moves, func(m Move) bool { return m.Number == number })
}

func (c *EndMove) apply(s *State) *Result {
	i := s.findMove(c.Number)
	if i < 0 {
		return reject(api.CodeBadClusterRequest, "move %d has ended", c.Number)
	}
	m := s.Moves[i]
	if m.Phase != MoveCopying {
		if c.Commit == (m.Phase == MoveCommitted) {
			return &Result{}
		}
		return reject(api.CodeBadClusterRequest, "move %d of partition %d was %s", c.Number, m.Partition, m.Phase)
	}
	if c.Commit && s.BuildsValueIndex() && !mutant.On(mutant.MoveBesideValues) {
		return reject(api.CodeUnavailable, "a unique or global index is being built (retry when that is done)")
	}
	if c.Commit && !s.AcceptsPartitions(m.To) {
		return reject(api.CodeUnavailable, "%s has too few replicas that vote (retry when it has a majority)", m.To)
	}
	m.Phase, m.Done = MoveAborted, nil
	if c.Commit {
		m.Phase, m.Reason = MoveCommitted, ""
		s.Owners = slices.Clone(s.Owners)
		s.Owners[m.Partition] = m.To
		s.Vacant = slices.DeleteFunc(slices.Clone(s.Vacant), func(g GroupID) bool { return g == m.To })
		s.Epoch++
		m.Epoch = s.Epoch
		for have := range s.Collections.Unsettled() { // the target inherits the source's pending drops
			if c := *have; slices.Contains(c.Pending, m.From) && !slices.Contains(c.Pending, m.To) {
				c.Pending = append(slices.Clone(c.Pending), m.To)
				slices.Sort(c.Pending)
				s.put(&c)
			}
		}
	} else {
		m.Again, m.Reason = c.Again, c.Reason[:min(len(c.Reason), maxReason)]
	}
	s.Moves = slices.Clone(s.Moves)
	s.Moves[i] = m
	s.Catalog++
	return &Result{}
}

func (c *MoveDone) apply(s *State) *Result {
	i := s.findMove(c.Number)
	if i < 0 {
		return &Result{}
	}
	m := s.Moves[i]
	if m.Phase == MoveCopying || slices.Contains(m.Done, c.Group) || c.Group != m.From && c.Group != m.To {
		return &Result{}
	}
	m.Done = append(slices.Clone(m.Done), c.Group)
	s.Moves = slices.Clone(s.Moves)
	s.Moves[i] = m
	if len(m.Done) == 2 {
		s.Moves = slices.Delete(s.Moves, i, i+1)
		if m.Phase == MoveAborted && m.Again {
			s.addMove(Move{Partition: m.Partition, From: m.From, To: m.To, Tries: m.Tries + 1, Reason: m.Reason})
		}
		s.retire()
	}
	s.Catalog++
	return &Result{}
}

// A state that has ever had a move has this section near the end of its record:
//
//	| section u8 = 64 | next uvarint | n uvarint | that many: number, partition, from, to, phase, epoch uvarint |
//	  groups that are done | again bool | tries uvarint | reason |
//	| last ID of a group uvarint | ending groups | vacant groups |
const movesSection = 64 // differs from every version byte of the optional journal before it

func (f *codec) moves(s *State) {
	if !f.finalSection(movesSection, s.NextMove != 0 || s.NextGroup != 0 || s.Balance.isSet()) {
		return
	}
	number(f, &s.NextMove)
	each(f, &s.Moves, func(m *Move) {
		number(f, &m.Number)
		number(f, &m.Partition)
		number(f, &m.From, &m.To)
		number(f, &m.Phase)
		number(f, &m.Epoch)
		f.groupIDs(&m.Done)
		f.bool(&m.Again)
		number(f, &m.Tries)
		f.text(&m.Reason)
		f.known(m.Phase <= MoveAborted, "a move in phase", uint64(m.Phase))
		f.require(m.Phase != 0 && s.NextMove != 0, "a move without a phase, or a number")
	})
	number(f, &s.NextGroup)
	f.groupIDs(&s.Ending, &s.Vacant)
}

func (c *StartMoves) fields(f *codec) {
	f.request(&c.Request)
	each(f, &c.Moves, f.moveOrder)
}

func (f *codec) moveOrder(o *MoveOrder) {
	number(f, &o.Partition)
	number(f, &o.To)
}

func (c *StartMoves) traits() traits {
	return traits{kind: kindStartMoves, version: accessVersion, level: Level3, request: &c.Request}
}

func (c *StartMoves) apply(s *State) *Result { return s.startMoves(c) }

func (c *StartMoves) describe(s *State) (action, collection, detail string) {
	for i, m := range c.Moves {
		if i > 0 {
			detail += ", "
		}
		if detail += fmt.Sprintf("%d to %s", m.Partition, m.To); len(detail) > 1000 {
			break
		}
	}
	return fromLevel3(s, "move partitions", detail)
}

func (c *EndMove) fields(f *codec) {
	number(f, &c.Number)
	f.bool(&c.Commit, &c.Again)
	f.text(&c.Reason)
}

func (*EndMove) traits() traits {
	return traits{kind: kindEndMove, version: accessVersion, level: Level1}
}

func (c *EndMove) describe(s *State) (action, collection, detail string) {
	return fromLevel3(s, "stop a move", fmt.Sprint(c.Number))
}

func (c *MoveDone) fields(f *codec) {
	number(f, &c.Number)
	number(f, &c.Group)
}

func (*MoveDone) traits() traits {
	return traits{kind: kindMoveDone, version: accessVersion, level: Level1}
}
