package balance

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// nearer is by what part of a group's requests times their distance the leader has to be nearer
// before it is handed over.
const nearer = 0.1

// fewRequests are too few to follow, in an hour and for a group.
const fewRequests = 100

// distance of two places: within a zone, a region, or between regions. They stand for round trips of
// less than a millisecond, a few, and many.
func distance(a, b string) float64 {
	if a == b {
		return 0
	}
	ra, _, _ := strings.Cut(a, "/")
	if rb, _, _ := strings.Cut(b, "/"); ra == rb {
		return 1
	}
	return 10
}

// leaders says who should lead every group, in their order, and why anything changes; "" if nothing
// does. Where an operator wants the leaders is obeyed.
func (b *Balancer) leaders(clock time.Time, v *placement.View) (preferred []placement.NodeID, why string) {
	groups := v.Electable(v.Groups, v.LeaderRegion)
	if v.LeaderRegion != "" && slices.ContainsFunc(groups, func(g placement.Group) bool { return !g.Has(g.Preferred) }) {
		return placement.PlanLeaders(groups, v.Leaders), "leaders should be in the region " + v.LeaderRegion
	}
	if v.Leaders == api.LeadersAuto {
		return b.follow(clock, v, groups)
	}
	now := make([]placement.NodeID, len(v.Groups))
	replicas := map[placement.NodeID]bool{}
	for i, g := range groups {
		now[i] = g.Preferred
		for _, n := range g.Replicas {
			replicas[n] = true
		}
	}
	most, nodes := leads(now)
	if fewest := (len(now) + len(replicas) - 1) / len(replicas); v.Leaders == api.LeadersSpread && most <= fewest || nodes == 1 {
		return nil, "" // it cannot be better
	}
	preferred = placement.PlanLeaders(groups, v.Leaders)
	planned, fewer := leads(preferred)
	switch {
	case v.Leaders == api.LeadersTogether && fewer < nodes:
		return preferred, fmt.Sprintf("leaders should be together, and are to be on %d nodes instead of %d", fewer, nodes)
	case v.Leaders == api.LeadersSpread && planned < most:
		return preferred, fmt.Sprintf("one node should lead %d shard groups, and %d are enough", most, planned)
	}
	return nil, ""
}

// leads is how many groups the node leads that leads most, and how many nodes lead any.
func leads(of []placement.NodeID) (most, nodes int) {
	n := map[placement.NodeID]int{}
	for _, id := range of {
		n[id]++
		most = max(most, n[id])
	}
	return most, len(n)
}

// follow puts every leader where the group's requests of the coming hour are likely to come from, and
// spreads leaders over nodes that are equally near.
func (b *Balancer) follow(clock time.Time, v *placement.View, groups []placement.Group) (preferred []placement.NodeID, why string) {
	places, likely := b.Hours.Likely(clock)
	where := make(map[placement.NodeID]string, len(v.Nodes))
	for i := range v.Nodes {
		where[v.Nodes[i].ID] = PlaceOf(&v.Nodes[i])
	}
	from := make(map[placement.GroupID][]float64, len(v.Groups))
	for p, g := range v.Owners { // in order, so that sums are the same every time
		n := likely[placement.PartitionID(p)]
		if n == nil {
			continue
		}
		if from[g] == nil {
			from[g] = make([]float64, len(places))
		}
		for i := range n {
			from[g][i] += n[i]
		}
	}
	preferred = make([]placement.NodeID, len(v.Groups))
	led := map[placement.NodeID]int{}
	for i, g := range v.Groups {
		preferred[i] = g.Preferred
		led[g.Preferred]++
	}
	moved := 0
	example := ""
	for i, g := range groups {
		n, all := from[g.ID], 0.0
		for _, r := range n {
			all += r
		}
		away := func(id placement.NodeID) (sum float64) {
			if all < fewRequests {
				return 0 // all replicas are equally good
			}
			for j, r := range n {
				sum += r * distance(where[id], places[j])
			}
			return sum / all
		}
		at := preferred[i]
		best := at
		for _, id := range g.Replicas {
			better := away(best) - away(id)
			if best == "" || better >= nearer || better > -1e-9 && better < 1e-9 && led[id]+1 < led[best] {
				best = id
			}
		}
		if best == at {
			continue
		}
		if example == "" {
			if away(at)-away(best) >= nearer {
				example = fmt.Sprintf("%s goes to %s, nearer to those who ask", g.ID, best)
			} else {
				example = fmt.Sprintf("%s goes to %s, which leads fewer", g.ID, best)
			}
		}
		led[at]--
		led[best]++
		preferred[i] = best
		moved++
	}
	if moved == 0 {
		return nil, ""
	}
	if moved > 1 {
		example += fmt.Sprintf(", and %d more", moved-1)
	}
	return preferred, "leaders follow the load: " + example
}

// best is the place to lead from for these requests.
func best(places []string, from []float64) int {
	least, at := -1.0, 0
	for i := range places {
		if c := cost(places, from, i); least < 0 || c < least {
			least, at = c, i
		}
	}
	return at
}

// cost is how far requests have to go to a leader at a place, all together.
func cost(places []string, from []float64, at int) (sum float64) {
	for i, n := range from {
		if n > 0 {
			sum += n * distance(places[at], places[i])
		}
	}
	return sum
}
