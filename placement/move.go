package placement

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Partitions move between shard groups while clients read and write. This group decides how
// each move ends; the leaders of the two groups do the work (router/engine/jobs/tasks/move.go).
//
//	StartMoves ─► Copying: the target has the rows, and the source is fenced
//	               ├─ EndMove, Commit ─► Committed: the map gives the partition to the target
//	               └─ EndMove ─────────► Aborted: the source keeps it
//	                                      └─ MoveDone of both groups: the move is forgotten, or begins anew
//
// A move ends once. Whoever comes later learns how.
type Move struct {
	// Number names the move for ever. Every log entry that is about it carries the number.
	Number    uint64
	Partition PartitionID
	From, To  GroupID
	Phase     MovePhase
	Epoch     Epoch     // Committed: of the map that gives the partition to the target
	Done      []GroupID // that have done what follows from the end
	// Again: an aborted move begins anew, under another number, when both groups are done.
	Again  bool
	Tries  uint64 // moves of the partition that were aborted before this one
	Reason string // why the last one was
}

// MovePhase is how far a move is.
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

// StartMoves has partitions move. Under one Request it is done once.
type StartMoves struct {
	Request api.RequestID
	Moves   []MoveOrder
}

// MoveOrder says where a partition is to go.
type MoveOrder struct {
	Partition PartitionID
	To        GroupID
}

// EndMove ends a move, if it has not ended. Only a move whose target has everything may be
// committed.
type EndMove struct {
	Number uint64
	Commit bool
	Again  bool   // the partition is to move still
	Reason string // of an abort
}

// MoveDone says that a group has done what follows from a move's end.
type MoveDone struct {
	Number uint64
	Group  GroupID
}

// maxReason bounds why a move was aborted, in bytes.
const maxReason = 300

// MoveOf is the move of a partition that is under way; nil: there is none.
func (s *State) MoveOf(p PartitionID) *Move {
	i := slices.IndexFunc(s.Moves, func(m Move) bool { return m.Partition == p })
	if i < 0 {
		return nil
	}
	return &s.Moves[i]
}

// BuildsValues says that entries by value are given to documents that had none, group by
// group: a partition that moved meanwhile could be passed over.
func (s *State) BuildsValues() bool {
	for c := range s.Collections.Unsettled() {
		for j := range c.Indexes {
			if x := &c.Indexes[j]; x.Holds() && !x.Dropped && len(x.Building) > 0 {
				return true
			}
		}
	}
	return false
}

func (s *State) startMoves(c *StartMoves) *Result {
	if s.Level < Level2 {
		return refuse(api.CodeUnavailable, "partitions cannot move while some nodes run an older version (upgrade them, then retry)")
	}
	next := *s
	next.Moves = slices.Clone(s.Moves)
	for _, o := range c.Moves {
		if int(o.Partition) >= len(s.Owners) {
			return refuse(api.CodeBadClusterRequest, "there is no partition %d; the cluster has %d, from 0 on", o.Partition, len(s.Owners))
		}
		if _, ok := s.Group(o.To); !ok || slices.Contains(s.Ending, o.To) {
			return refuse(api.CodeBadClusterRequest, "there is no shard group %s (idb cluster status lists them)", o.To)
		}
		from := s.Owners[o.Partition]
		if m := next.MoveOf(o.Partition); m != nil {
			if m.Phase == MoveCopying && m.To == o.To || m.Phase == MoveAborted && m.Again && m.To == o.To {
				continue // it is on its way
			}
			return refuse(api.CodeUnavailable, "partition %d is moving from %s to %s (wait until it is there)", o.Partition, m.From, m.To)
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

// addMove begins a move, in a slice that is the state's own.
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
		return refuse(api.CodeBadClusterRequest, "move %d has ended", c.Number)
	}
	m := s.Moves[i]
	if m.Phase != MoveCopying {
		if c.Commit == (m.Phase == MoveCommitted) {
			return &Result{}
		}
		return refuse(api.CodeBadClusterRequest, "move %d of partition %d was %s", c.Number, m.Partition, m.Phase)
	}
	if c.Commit && s.BuildsValues() && !mutant.On(mutant.MoveBesideValues) {
		return refuse(api.CodeUnavailable, "a unique or global index is being built (retry when that is done)")
	}
	if c.Commit && !s.Takes(m.To) {
		return refuse(api.CodeUnavailable, "%s has too few replicas that vote (retry when it has a majority)", m.To)
	}
	m.Phase, m.Done = MoveAborted, nil
	if c.Commit {
		m.Phase, m.Reason = MoveCommitted, ""
		s.Owners = slices.Clone(s.Owners)
		s.Owners[m.Partition] = m.To
		s.Vacant = slices.DeleteFunc(slices.Clone(s.Vacant), func(g GroupID) bool { return g == m.To })
		s.Epoch++
		m.Epoch = s.Epoch
		for have := range s.Collections.Unsettled() { // what the source has not dropped yet, the target has to drop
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

// Moves end the record of a state that has had one:
//
//	| section u8 = 64 | next uvarint | n uvarint | that many: number, partition, from, to, phase, epoch uvarint |
//	  groups that are done | again bool | tries uvarint | reason |
//	| last ID of a group uvarint | groups that are to go | groups that hold nothing |
const movesSection = 64 // no version of the journal, which comes before and may be missing

func (f *codec) moves(s *State) {
	if !f.finalSection(movesSection, s.NextMove != 0 || s.NextGroup != 0 || s.Balance.known()) {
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
