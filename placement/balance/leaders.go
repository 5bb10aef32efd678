package balance

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// minDistanceGain is how much a leadership transfer must reduce the mean distance of a group's requests.
const minDistanceGain = 0.1

// minRequests is the number of requests per hour below which a group's leader does not follow them.
const minRequests = 100

// distance returns the cost of a request between two locations. Its values stand for round trips of under a
// millisecond within a zone, a few within a region, and many between regions.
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

// leaders returns the preferred leader of every group, in the order of v.Groups, and the reason for the change. The
// reason is "" if nothing changes. It obeys the operator's leader policy and region.
func (b *Balancer) leaders(clock time.Time, v *placement.View) (preferred []placement.NodeID, why string) {
	groups := v.Electable(v.Groups, v.LeaderRegion)
	if v.LeaderRegion != "" && slices.ContainsFunc(groups, func(g placement.Group) bool { return !g.Has(g.Preferred) }) {
		return placement.PlanLeaders(groups, v.Leaders), "leaders should be in the region " + v.LeaderRegion
	}
	if v.Leaders == api.LeadersAuto {
		return b.followLoad(clock, v, groups)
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
		return nil, "" // already optimal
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

// leads returns the most groups that one node leads, and the number of nodes that lead any.
func leads(of []placement.NodeID) (most, nodes int) {
	n := map[placement.NodeID]int{}
	for _, id := range of {
		n[id]++
		most = max(most, n[id])
	}
	return most, len(n)
}

// followLoad puts every leader near the predicted origin of its group's requests in the coming hour. It spreads the
// leaders over nodes that are equally near.
func (b *Balancer) followLoad(clock time.Time, v *placement.View, groups []placement.Group) (preferred []placement.NodeID, why string) {
	locations, predicted := b.Hours.Predict(clock)
	where := make(map[placement.NodeID]string, len(v.Nodes))
	for i := range v.Nodes {
		where[v.Nodes[i].ID] = LocationOf(&v.Nodes[i])
	}
	from := make(map[placement.GroupID][]float64, len(v.Groups))
	for p, g := range v.Owners { // in order, so that the floating-point sums are deterministic
		n := predicted[placement.PartitionID(p)]
		if n == nil {
			continue
		}
		if from[g] == nil {
			from[g] = make([]float64, len(locations))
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
			if all < minRequests {
				return 0 // all replicas are equally good
			}
			for j, r := range n {
				sum += r * distance(where[id], locations[j])
			}
			return sum / all
		}
		at := preferred[i]
		best := at
		for _, id := range g.Replicas {
			better := away(best) - away(id)
			if best == "" || better >= minDistanceGain || better > -1e-9 && better < 1e-9 && led[id]+1 < led[best] {
				best = id
			}
		}
		if best == at {
			continue
		}
		if example == "" {
			if away(at)-away(best) >= minDistanceGain {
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

// best returns the leader location with the lowest cost for these requests.
func best(locations []string, from []float64) int {
	least, at := -1.0, 0
	for i := range locations {
		if c := cost(locations, from, i); least < 0 || c < least {
			least, at = c, i
		}
	}
	return at
}

// cost returns the total distance of the requests to a leader at a location.
func cost(locations []string, from []float64, at int) (sum float64) {
	for i, n := range from {
		if n > 0 {
			sum += n * distance(locations[at], locations[i])
		}
	}
	return sum
}
