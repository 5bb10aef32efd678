package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
)

// The plans in this file are computed at the proposer, from its view. Apply rejects a plan that was made at another
// epoch.

// Usable returns the nodes that may have replicas: those that are neither drained nor lost.
func (s *State) Usable() []Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n Node) bool { return slices.Contains(s.Drained, n.ID) || s.Lost(n.ID) })
}

// arrangement returns an Arrange that changes nothing, for a plan to modify.
func (s *State) arrangement() *Arrange {
	return &Arrange{Epoch: s.Epoch, Groups: slices.Clone(s.Groups), Members: s.Members, Drained: s.Drained, Removed: s.Removed}
}

// PlanRebuild plans the rebuild of a node's replicas of some groups.
func (s *State) PlanRebuild(n NodeID, groups []GroupID) *Arrange {
	plan := s.arrangement()
	for _, g := range groups {
		plan.Rebuild = append(plan.Rebuild, ReplicaID{g, n})
	}
	return plan
}

// PlanReplace gives the replicas of a node to a waiting node. If that is the same node with an empty disk, it
// rebuilds its replicas. Otherwise the old node leaves the cluster.
func (s *State) PlanReplace(old NodeID, with Node) *Arrange {
	if with.ID != old && with.Region != s.RegionOf(old) { // a plain swap could put too many replicas there
		if plan, err := s.PlanSpread([]Node{with}, insert(s.Drained, old), insert(s.Removed, old)); err == nil {
			return plan
		}
	}
	plan := s.arrangement()
	plan.Admit = []Node{with}
	if with.ID == old {
		// It may have been drained before it was lost.
		return plan
	}
	swap := func(ids []NodeID) []NodeID {
		ids = slices.Clone(ids)
		if i := slices.Index(ids, old); i >= 0 {
			ids[i] = with.ID
		}
		slices.Sort(ids)
		return ids
	}
	for i := range plan.Groups {
		plan.Groups[i].Replicas = swap(plan.Groups[i].Replicas)
	}
	plan.Members = swap(plan.Members)
	plan.leave(old)
	plan.planLeaders(s)
	return plan
}

// leave drains a node, and then removes it from the cluster.
func (c *Arrange) leave(n NodeID) {
	c.Drained = insert(c.Drained, n)
	c.Removed = insert(c.Removed, n)
}

func insert(ids []NodeID, n NodeID) []NodeID {
	i, found := slices.BinarySearch(ids, n)
	if found {
		return ids
	}
	return slices.Insert(slices.Clone(ids), i, n)
}

// planLeaders plans the preferred leaders.
func (c *Arrange) planLeaders(s *State) {
	admitted := State{Nodes: sortedNodes(slices.Concat(c.Admit, s.Nodes))}
	for i, n := range PlanLeaders(admitted.Electable(c.Groups, s.LeaderRegion), s.Leaders) {
		c.Groups[i].Preferred = n
	}
}

// PlanSpread admits nodes, drains others, and spreads the replicas over the remaining ones. Every group keeps its
// number of replicas if there are enough nodes. A group that had one on every node gets more, up to three. drain is
// the complete list of drained nodes, and remove lists those of them that leave the cluster. Lost nodes leave too.
func (s *State) PlanSpread(admit []Node, drain, remove []NodeID) (*Arrange, error) {
	for _, n := range s.Nodes {
		if s.Lost(n.ID) {
			drain, remove = insert(drain, n.ID), insert(remove, n.ID)
		}
	}
	plan := s.arrangement()
	plan.Admit, plan.Drained, plan.Removed = admit, drain, remove
	had := len(s.Usable())
	nodes := sortedNodes(slices.Concat(s.Nodes, admit))
	nodes = slices.CompactFunc(nodes, func(a, b Node) bool { return a.ID == b.ID })
	nodes = slices.DeleteFunc(nodes, func(n Node) bool { return slices.Contains(drain, n.ID) && !mutant.On(mutant.DrainedChosen) })
	if len(nodes) == 0 {
		return nil, fmt.Errorf("no node would be left to hold the data")
	}
	held := make([]int, len(nodes))
	picked := make([][]int, len(plan.Groups))
	for g := range plan.Groups {
		for _, n := range plan.Groups[g].Replicas {
			if i, ok := findNode(nodes, n); ok {
				picked[g] = append(picked[g], i)
				held[i]++
			}
		}
	}
	picker := newNodePicker(nodes, held)
	for g := range plan.Groups {
		want := wantedReplicas(len(plan.Groups[g].Replicas), had, len(nodes))
		for len(picked[g]) < want {
			picked[g] = append(picked[g], picker.pick(picked[g], g))
		}
	}
	for g := range plan.Groups { // not before, because the picker orders the nodes by held
		for moveApart(nodes, held, picked[g], s.LeaderRegion) {
		}
	}
	for evenOut(nodes, held, picked, s.LeaderRegion) {
	}
	for g := range plan.Groups {
		plan.Groups[g].Replicas = idsAt(nodes, picked[g])
	}
	plan.Members = spreadMembers(s.Members, nodes, s.LeaderRegion)
	plan.planLeaders(s)
	return plan, nil
}

// wantedReplicas returns a group's number of replicas when the number of nodes changes from before to after. A group
// that had one on every node grows with the cluster, up to three.
func wantedReplicas(has, before, after int) int {
	if has >= min(before, 3) {
		has = max(has, min(after, 3))
	}
	return min(has, after)
}

// evenOut moves one replica from the fullest node to one that has at least two
// fewer, unless that would put more replicas of the group into one region or zone.
func evenOut(nodes []Node, held []int, picked [][]int, leaderRegion string) bool {
	order := make([]int, len(nodes))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(held[a], held[b]) })
	for _, to := range order {
		for _, from := range slices.Backward(order) {
			if held[from] < held[to]+2 {
				break
			}
			for g := range picked {
				i := slices.Index(picked[g], from)
				if i < 0 || slices.Contains(picked[g], to) {
					continue
				}
				rest := slices.Delete(slices.Clone(picked[g]), i, i+1)
				if colocationCost(nodes, rest, to, leaderRegion) > colocationCost(nodes, rest, from, leaderRegion) {
					continue
				}
				picked[g][i] = to
				held[from]--
				held[to]++
				return true
			}
		}
	}
	return false
}
