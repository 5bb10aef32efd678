package placement

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// SetGroups changes the number of shard groups. A new group starts with one replica, from which the others are built,
// and then receives partitions. A group that is being removed first moves its partitions away, and disappears when it
// is empty (ReleaseGroup). It is applied at most once per Request.
type SetGroups struct {
	Request api.RequestID
	Epoch   Epoch       // of the map for which it was planned
	New     []Group     // by ID; Preferred creates the first replica
	Gone    []GroupID   // the groups to remove
	Moves   []MoveOrder // partitions that change their group
}

// PlanResize plans a change to the given number of shard groups. It moves the fewest partitions that leave the groups
// about equal (ComputeMap). A new group starts on a node that is up.
func (s *State) PlanResize(shards int, up map[NodeID]bool) (*SetGroups, error) {
	if shards < 1 || shards > MaxShards {
		return nil, fmt.Errorf("%d shard groups were requested; use 1 to %d", shards, MaxShards)
	}
	plan := &SetGroups{Epoch: s.Epoch}
	groups := s.RemainingGroups()
	for len(groups) > shards {
		last := groups[len(groups)-1]
		groups, plan.Gone = groups[:len(groups)-1], append(plan.Gone, last.ID)
	}
	slices.Sort(plan.Gone)
	nodes := s.Usable()
	slices.SortFunc(nodes, func(a, b Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	held := make([]int, len(nodes))
	replicas := 0
	for _, g := range groups {
		replicas = max(replicas, len(g.Replicas))
		for _, n := range g.Replicas {
			if i, ok := findNode(nodes, n); ok {
				held[i]++
			}
		}
	}
	picker := newNodePicker(nodes, held)
	for next := s.nextGroup(); len(groups) < shards; next++ {
		g := Group{ID: next}
		var picked []int
		for range min(replicas, len(nodes)) {
			picked = append(picked, picker.pick(picked, int(next)))
		}
		if len(picked) == 0 {
			return nil, fmt.Errorf("no node may have replicas (idb cluster status)")
		}
		// moveApart gets a copy of held, which belongs to the picker.
		for counts := slices.Clone(held); moveApart(nodes, counts, picked, s.LeaderRegion); {
		}
		g.Replicas = idsAt(nodes, picked)
		groups, plan.New = append(groups, g), append(plan.New, g)
	}
	leaders := PlanLeaders(s.Electable(groups, s.LeaderRegion), s.Leaders)
	for i := range plan.New {
		g := &plan.New[i]
		g.Preferred = leaders[len(groups)-len(plan.New)+i]
		if at := slices.IndexFunc(g.Replicas, func(n NodeID) bool { return up[n] }); !up[g.Preferred] && at >= 0 {
			g.Preferred = g.Replicas[at]
		}
	}
	owners, err := ComputeMap(idsOf(groups), s.Partitions(), s.Owners)
	if err != nil {
		return nil, err
	}
	for p, g := range owners {
		if g != s.Owners[p] {
			plan.Moves = append(plan.Moves, MoveOrder{PartitionID(p), g})
		}
	}
	return plan, nil
}

// EvenAfterMoves reports whether the moves in progress lead to a map that PlanResize would keep.
func (s *State) EvenAfterMoves() bool {
	owners := slices.Clone(s.Owners)
	for _, m := range s.Moves {
		if m.Phase == MoveCopying || m.Again {
			owners[m.Partition] = m.To
		}
	}
	planned, err := ComputeMap(idsOf(s.RemainingGroups()), s.Partitions(), owners)
	return err == nil && slices.Equal(planned, owners)
}

// ReleaseGroup is a leader's report that its group, which is being removed, is empty. Until then the group retains
// its audit records for as long as other groups do.
type ReleaseGroup struct{ Group GroupID }

func (c *ReleaseGroup) apply(s *State) *Result {
	if slices.Contains(s.Ending, c.Group) && !slices.Contains(s.Vacant, c.Group) {
		s.Vacant = append(slices.Clone(s.Vacant), c.Group)
		s.retire()
		s.Catalog++
	}
	return &Result{}
}

// RemainingGroups returns the groups that are not being removed.
func (s *State) RemainingGroups() []Group {
	return slices.DeleteFunc(slices.Clone(s.Groups), func(g Group) bool { return slices.Contains(s.Ending, g.ID) })
}

// Empty reports whether a group owns no partition and takes part in no move.
func (s *State) Empty(g GroupID) bool {
	return !slices.Contains(s.Owners, g) && !slices.ContainsFunc(s.Moves, func(m Move) bool { return m.From == g || m.To == g })
}

// lastGroup returns the largest ID that a shard group has ever had.
func (s *State) lastGroup() GroupID {
	last := s.NextGroup
	if n := len(s.Groups); n > 0 {
		last = max(last, s.Groups[n-1].ID)
	}
	return last
}

// nextGroup returns the ID of the next new group. It skips IDs after a recovery, because the state may have lost the
// last groups while nodes still have their replicas, with old documents.
func (s *State) nextGroup() GroupID {
	return max(s.lastGroup(), GroupID(recoveryIDGap*len(s.Recoveries))) + 1
}

func (c *SetGroups) apply(s *State) *Result {
	switch {
	case s.Level < Level2:
		return reject(api.CodeUnavailable, "the number of shard groups cannot change while some nodes run an older version (upgrade them, then retry)")
	case len(s.Moves) > 0:
		return reject(api.CodeUnavailable, "partitions are moving (wait until they are there: idb cluster status)")
	case c.Epoch != s.Epoch:
		return rejectStalePlan()
	}
	next := *s
	next.Groups, next.NextGroup = slices.Clone(s.Groups), s.lastGroup()
	for _, g := range c.New {
		if g.ID <= next.NextGroup || !g.Has(g.Preferred) || len(g.Replicas) > MaxReplicas || len(next.Groups) >= MaxShards {
			return rejectStalePlan()
		}
		for _, n := range g.Replicas {
			if _, ok := s.Node(n); !ok {
				return rejectStalePlan()
			}
			if n != g.Preferred {
				next.Generation++
				next.setReplica(ReplicaState{Group: g.ID, Node: n, Generation: next.Generation, Joining: true})
			}
		}
		next.Groups, next.NextGroup = append(next.Groups, g), g.ID
		next.awaitGroup(g.ID)
		if s.Level >= Level3 {
			next.Vacant = append(slices.Clone(next.Vacant), g.ID)
		}
	}
	for _, g := range c.Gone {
		if _, ok := s.Group(g); !ok || slices.Contains(s.Ending, g) {
			return rejectStalePlan()
		}
	}
	next.Ending = append(slices.Clone(s.Ending), c.Gone...)
	next.Moves = slices.Clone(s.Moves)
	for _, o := range c.Moves {
		if _, ok := next.Group(o.To); !ok || int(o.Partition) >= len(s.Owners) || slices.Contains(next.Ending, o.To) || next.MoveOf(o.Partition) != nil {
			return rejectStalePlan()
		}
		next.addMove(Move{Partition: o.Partition, From: s.Owners[o.Partition], To: o.To})
	}
	next.retire() // a removed group may never have had a partition
	next.Epoch++
	next.Catalog++
	*s = next
	return &Result{}
}

// AcceptsPartitions reports whether a majority of a group's replicas are voters, so that it may own partitions.
func (s *State) AcceptsPartitions(id GroupID) bool {
	g, _ := s.Group(id)
	votes := 0
	for _, n := range g.Replicas {
		if !s.ReplicaState(id, n).Joining {
			votes++
		}
	}
	return 2*votes > len(g.Replicas)
}

// unused reports whether a group has never had a partition.
func (s *State) unused(id GroupID) bool {
	if s.Level < Level3 {
		return s.NextGroup != 0 && !slices.Contains(s.Owners, id)
	}
	return slices.Contains(s.Vacant, id) && !slices.Contains(s.Owners, id)
}

// losesVoters reports whether all voters of a group are to be removed. They are the source from which the other
// replicas are built. old is the state before the command.
func (s *State) losesVoters(old *State, id GroupID) bool {
	now := s.ReplicasOf(id)
	return s.Level >= Level3 && !slices.ContainsFunc(old.ReplicasOf(id), func(n NodeID) bool {
		return slices.Contains(now, n) && !old.ReplicaState(id, n).Joining
	})
}

// abandonGroup removes an unused group that loses its quorum, or whose first replica may never have started. The
// partitions that were moving to it stay where they are.
func (s *State) abandonGroup(id GroupID) {
	s.Moves = slices.Clone(s.Moves)
	for i := range s.Moves {
		m := &s.Moves[i]
		if m.From != id && m.To != id {
			continue
		}
		if m.Phase == MoveCopying {
			m.Phase = MoveAborted
		}
		m.Again, m.Reason = false, "the shard group was given up"
		if !slices.Contains(m.Done, id) {
			m.Done = append(slices.Clone(m.Done), id)
		}
	}
	s.Moves = slices.DeleteFunc(s.Moves, func(m Move) bool { return len(m.Done) == 2 })
	if !slices.Contains(s.Ending, id) {
		s.Ending = append(slices.Clone(s.Ending), id)
	}
	if !slices.Contains(s.Vacant, id) {
		s.Vacant = append(slices.Clone(s.Vacant), id)
	}
	s.retire()
}

// retire removes the groups that are Ending and store nothing. Their nodes then discard the replicas (Reconcile).
func (s *State) retire() {
	for _, g := range slices.Clone(s.Vacant) {
		if !s.Empty(g) || !slices.Contains(s.Ending, g) {
			continue
		}
		// Confirm every pending change on the group's behalf, so that none waits for it.
		for _, c := range slices.Backward(slices.Collect(s.Collections.Unsettled())) {
			for _, x := range c.Indexes {
				s.confirmIndex(&IndexHeard{Collection: c.ID, Index: x.ID, Group: g, At: s.Catalog})
				s.indexBuilt(&IndexBuilt{Collection: c.ID, Index: x.ID, Group: g})
				(&Converted{Collection: c.ID, Index: x.ID, Group: g, GlobalAt: x.GlobalAt}).apply(s)
			}
			s.confirmDescriptor(&IndexHeard{Collection: c.ID, Group: g, At: s.Collections.byID.Get(c.ID).IndexesAt})
			s.finishDrop(&FinishDrop{Collection: c.ID, Group: g})
		}
		is := func(id GroupID) bool { return id == g }
		s.Ending = slices.DeleteFunc(slices.Clone(s.Ending), is)
		s.Vacant = slices.DeleteFunc(slices.Clone(s.Vacant), is)
		s.Groups = slices.DeleteFunc(slices.Clone(s.Groups), func(x Group) bool { return x.ID == g })
		s.Replicas = slices.DeleteFunc(slices.Clone(s.Replicas), func(r ReplicaState) bool { return r.Group == g })
		s.removeDrainedNodes()
		s.Epoch++
	}
}

// confirmRemoved returns the confirmations that removed groups still owe. The last confirmation in retire can end a
// rename, which starts further changes while the group is still listed. retire must not omit the group from those,
// because members of an earlier release apply the same entries.
func (s *State) confirmRemoved() (all []Command) {
	if s.Level < Level4 || int(s.lastGroup()) == len(s.Groups) { // no renames, or no removed group
		return nil
	}
	for c := range s.Collections.Unsettled() {
		for _, g := range s.removedAmong(c.Unheard) {
			all = append(all, Command{IndexHeard: &IndexHeard{Collection: c.ID, Group: g, At: c.IndexesAt}})
		}
		for _, g := range s.removedAmong(c.Pending) {
			all = append(all, Command{FinishDrop: &FinishDrop{Collection: c.ID, Group: g}})
		}
		for i := range c.Indexes {
			x := &c.Indexes[i]
			for _, g := range s.removedAmong(x.Unheard) {
				heard := &IndexHeard{Collection: c.ID, Index: x.ID, Group: g, At: c.IndexesAt}
				all = append(all, Command{IndexHeard: heard})
			}
		}
	}
	return all
}

// removedAmong returns those of the groups that no longer exist.
func (s *State) removedAmong(groups []GroupID) (removed []GroupID) {
	for _, g := range groups {
		if _, exists := s.Group(g); !exists {
			removed = append(removed, g)
		}
	}
	return removed
}

func (c *SetGroups) fields(f *codec) {
	f.request(&c.Request)
	number(f, &c.Epoch)
	each(f, &c.New, f.group)
	f.groupIDs(&c.Gone)
	each(f, &c.Moves, f.moveOrder)
}

func (c *SetGroups) traits() traits {
	return traits{kind: kindSetGroups, version: accessVersion, level: Level3, request: &c.Request}
}

func (c *SetGroups) describe(s *State) (action, collection, detail string) {
	return fromLevel3(s, "change the number of shard groups", fmt.Sprintf("new %s, to go %s", idsOf(c.New), c.Gone))
}

func (c *ReleaseGroup) fields(f *codec) { number(f, &c.Group) }

func (*ReleaseGroup) traits() traits {
	return traits{kind: kindReleaseGroup, version: accessVersion, level: Level1}
}
