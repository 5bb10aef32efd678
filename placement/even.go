package placement

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// PlanReplicaMove plans the move of one replica: to a zone where its group has none, or else from the node with the
// most replicas to one with at least two fewer. Repeated calls converge. It returns nil if no move is needed.
func (s *State) PlanReplicaMove() (plan *Arrange, why string) {
	nodes := s.Usable()
	slices.SortFunc(nodes, func(a, b Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	held := make([]int, len(nodes))
	picked := make([][]int, len(s.Groups))
	for g := range s.Groups {
		for _, n := range s.Groups[g].Replicas {
			i := slices.IndexFunc(nodes, func(x Node) bool { return x.ID == n })
			if i < 0 {
				return nil, "" // on a lost or drained node: an operator must act first
			}
			picked[g] = append(picked[g], i)
			held[i]++
		}
	}
	before := make([][]int, len(picked))
	for g := range picked {
		before[g] = slices.Clone(picked[g])
	}
	apart := slices.ContainsFunc(picked, func(replicas []int) bool { return moveApart(nodes, held, replicas, s.LeaderRegion) })
	if !apart && !evenOut(nodes, held, picked, s.LeaderRegion) {
		return nil, ""
	}
	plan = s.arrangement()
	for g := range picked {
		for i := range picked[g] {
			from, to := nodes[before[g][i]], nodes[picked[g][i]]
			if from.ID == to.ID {
				continue
			}
			replicas := slices.Clone(plan.Groups[g].Replicas)
			replicas[slices.Index(replicas, from.ID)] = to.ID
			slices.Sort(replicas)
			plan.Groups[g].Replicas = replicas
			if apart {
				why = fmt.Sprintf("the replica of %s on %s goes to %s: %s has others in its zone or region", s.Groups[g].ID, from.ID, to.ID, from.ID)
			} else {
				why = fmt.Sprintf("the replica of %s on %s goes to %s, which has fewer", s.Groups[g].ID, from.ID, to.ID)
			}
		}
	}
	for i, n := range PlanLeaders(s.Electable(plan.Groups, s.LeaderRegion), api.LeadersAuto) { // other leaders stay
		plan.Groups[i].Preferred = n
	}
	return plan, why
}

// moveApart moves one replica of a group to the node with the lowest colocationCost, and among equals to the one with
// the fewest replicas. It reports whether it found an improvement.
func moveApart(nodes []Node, held, replicas []int, leaderRegion string) bool {
	for i, from := range replicas {
		rest := slices.Delete(slices.Clone(replicas), i, i+1)
		best, least := -1, colocationCost(nodes, rest, from, leaderRegion)
		for to := range nodes {
			if slices.Contains(replicas, to) {
				continue
			}
			if c := colocationCost(nodes, rest, to, leaderRegion); c < least || best >= 0 && c == least && held[to] < held[best] {
				best, least = to, c
			}
		}
		if best >= 0 {
			replicas[i] = best
			held[from]--
			held[best]++
			return true
		}
	}
	return false
}
