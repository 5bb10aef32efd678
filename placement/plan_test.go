package placement

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func zonedNodes(n int, zone func(i int) (region, zone int)) []Node {
	nodes := make([]Node, n)
	for i := range nodes {
		r, z := zone(i)
		nodes[i] = Node{ID: NodeID(fmt.Sprintf("n%03d", i)), Region: fmt.Sprint(r), Zone: fmt.Sprint(z)}
	}
	return nodes
}

// Maps, replicas and leaders of random clusters are those that the released build plans.
func TestPlansAreStable(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 36))
	owners, replicas := sha256.New(), sha256.New()
	for range 150 {
		partitions := []int{61, 271, 1021}[rng.IntN(3)]
		var previous []GroupID
		for range 3 {
			groups := groupIDs(1 + rng.IntN(30))
			next, err := ComputeMap(groups[rng.IntN(len(groups))/4:], uint32(partitions), previous)
			if fmt.Fprintln(owners, next, err != nil); err == nil {
				previous = next
				for range rng.IntN(40) { // as the balancer does
					previous[rng.IntN(partitions)] = previous[0]
				}
			}
		}
		regions, zones := 1+rng.IntN(3), 1+rng.IntN(4)
		nodes := zonedNodes(5+rng.IntN(30), func(int) (int, int) { return rng.IntN(regions), rng.IntN(zones) })
		groups, err := PlanGroups(nodes[2:], 1+rng.IntN(80), 1+rng.IntN(3), api.LeadersSpread)
		if err != nil {
			t.Fatal(err)
		}
		s := &State{Nodes: nodes[2:], Groups: groups}
		plan, err := s.PlanSpread(nodes[:rng.IntN(3)], []NodeID{nodes[3].ID}, nil)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(replicas, groups, plan.Groups, PlanLeaders(plan.Groups, api.LeadersTogether))
	}
	if got := fmt.Sprintf("%.8x %.8x", owners.Sum(nil), replicas.Sum(nil)); got != "efe105386f0c9d06 9235075e7f6cf9f6" {
		t.Errorf("the digests of the maps and of the replicas are %s", got)
	}
}

// A cluster of eight times the size takes at most twelve times the allocations to plan.
func TestPlanCost(t *testing.T) {
	for name, plan := range map[string]func(nodes []Node, groups, partitions int){
		"map":      func(_ []Node, groups, partitions int) { _, _ = ComputeMap(groupIDs(groups), uint32(partitions), nil) },
		"spread":   func(nodes []Node, groups, _ int) { _, _ = PlanGroups(nodes, groups, 3, api.LeadersSpread) },
		"together": func(nodes []Node, groups, _ int) { _, _ = PlanGroups(nodes, groups, 3, api.LeadersTogether) },
	} {
		cost := func(nodes, groups, partitions int) float64 {
			all := zonedNodes(nodes, func(i int) (int, int) { return 0, i % 3 })
			return testing.AllocsPerRun(1, func() { plan(all, groups, partitions) })
		}
		small, large := cost(13, 32, 1259), cost(104, 256, 10007)
		if t.Logf("%s: %.0f and %.0f allocations", name, small, large); large > 12*small {
			t.Errorf("%s: the cost grows faster than the cluster", name)
		}
	}
}
