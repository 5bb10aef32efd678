package placement

import (
	"cmp"
	"slices"
)

// RegionOf returns the region of a registered node, or "".
func (s *State) RegionOf(id NodeID) string {
	n, _ := s.Node(id)
	return n.Region
}

// Stretched reports whether the nodes are in more than one region.
func (s *State) Stretched() bool {
	return slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Region != s.Nodes[0].Region })
}

// InRegion returns those of the nodes that are in a region.
func (s *State) InRegion(ids []NodeID, region string) []NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id NodeID) bool { return s.RegionOf(id) != region })
}

// Electable returns the groups with only the replicas that should lead: those in the leader region, or all
// if a group has none there. Leaders are planned from the result.
func (s *State) Electable(groups []Group, region string) []Group {
	if region == "" {
		return groups
	}
	groups = slices.Clone(groups)
	for i := range groups {
		if near := s.InRegion(groups[i].Replicas, region); len(near) > 0 {
			groups[i].Replicas = near
		}
	}
	return groups
}

// Successors returns the nodes to which a group's leader should transfer its leadership, best first. While the
// preferred leader is unavailable, another replica in the leader region is better than a leader outside of it.
func (s *State) Successors(id GroupID, leader NodeID) []NodeID {
	var nodes []NodeID
	g, _ := s.Group(id) // the placement group has no preferred leader
	if g.Preferred == leader {
		return nil
	}
	if g.Preferred != "" {
		nodes = append(nodes, g.Preferred)
	}
	region := s.LeaderRegion
	// A preferred leader outside of the region would take the group back.
	if region != "" && s.RegionOf(leader) != region && (id == 0 || s.RegionOf(g.Preferred) == region) {
		others := s.InRegion(s.ReplicasOf(id), region)
		nodes = append(nodes, slices.DeleteFunc(others, func(n NodeID) bool { return n == g.Preferred })...)
	}
	return slices.DeleteFunc(nodes, func(n NodeID) bool { return s.ReplicaState(id, n).Joining })
}

// colocationCost is the cost of a replica on node n, given the group's other replicas. A shared region costs more
// than any number of shared zones. The first replica in the leader region costs least.
func colocationCost(nodes []Node, others []int, n int, leaderRegion string) int {
	cost := 0
	for _, o := range others {
		if nodes[o].Region == nodes[n].Region {
			cost += MaxReplicas
			if nodes[o].Zone == nodes[n].Zone {
				cost++
			}
		}
	}
	if cost == 0 && leaderRegion != "" && nodes[n].Region == leaderRegion {
		return -1
	}
	return cost
}

// spreadMembers picks the voters of the placement group from nodes that are ordered by ID. It spreads them over as
// many regions and zones as possible, and prefers current voters among equals. Their number is odd, because a fourth
// voter enlarges the quorum and tolerates no more failures. It is three if only three survive the loss of a region.
func spreadMembers(now []NodeID, nodes []Node, leaderRegion string) []NodeID {
	count := min(len(nodes), MaxMembers)
	if count > 2 && count%2 == 0 {
		count--
	}
	var picked, left []int
	for n := range nodes {
		left = append(left, n)
	}
	moves := func(n int) int {
		if slices.Contains(now, nodes[n].ID) {
			return 0
		}
		return 1
	}
	for range count {
		next := slices.MinFunc(left, func(a, b int) int {
			return cmp.Or(colocationCost(nodes, picked, a, leaderRegion)-colocationCost(nodes, picked, b, leaderRegion), moves(a)-moves(b))
		})
		picked, left = append(picked, next), slices.DeleteFunc(left, func(n int) bool { return n == next })
	}
	if count > 3 && !survivesRegion(nodes, picked) && survivesRegion(nodes, picked[:3]) {
		picked = picked[:3]
	}
	return idsAt(nodes, picked)
}

// survivesRegion reports whether a majority of the replicas is left after the loss of any one region.
func survivesRegion(nodes []Node, replicas []int) bool {
	count := map[string]int{}
	for _, n := range replicas {
		count[nodes[n].Region]++
		if 2*count[nodes[n].Region] >= len(replicas) {
			return false
		}
	}
	return true
}

// idsAt returns the IDs of the nodes at some positions, in order.
func idsAt(nodes []Node, positions []int) []NodeID {
	ids := make([]NodeID, len(positions))
	for i, n := range positions {
		ids[i] = nodes[n].ID
	}
	slices.Sort(ids)
	return ids
}

// The leader region ends a SetLeaders command, and precedes the history in a state:
//
//	| 124 | the region, unless it is empty |
const leaderRegionSection = 124

func (f *codec) leaderRegion(region *string) {
	if f.section(leaderRegionSection, *region != "") {
		f.text(region)
		f.require(*region != "", "an empty region")
	}
}
