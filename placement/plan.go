package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/cow"
)

// CheckSpec rejects numbers of nodes, shard groups, replicas and partitions that cannot form a cluster.
func CheckSpec(nodes, shards, replicas, partitions int) error {
	switch {
	case nodes < 1:
		return fmt.Errorf("no nodes are named; name at least one client address")
	case nodes > MaxNodes:
		return fmt.Errorf("%d nodes are named; a cluster has at most %d", nodes, MaxNodes)
	case shards < 1 || shards > MaxShards:
		return fmt.Errorf("%d shard groups were requested; use 1 to %d", shards, MaxShards)
	case replicas < 1 || replicas > MaxReplicas:
		return fmt.Errorf("%d replicas were requested; use 1 to %d", replicas, MaxReplicas)
	case replicas > nodes:
		return fmt.Errorf("%d replicas were requested but only %s; name more nodes or request at most %d",
			replicas, countNodes(nodes), nodes)
	}
	return CheckPartitions(shards, partitions)
}

func countNodes(n int) string {
	if n == 1 {
		return "1 node is named"
	}
	return fmt.Sprintf("%d nodes are named", n)
}

// PlanMembers picks the voters of a new placement group. Without regions and zones they are the first
// nodes by ID.
func PlanMembers(nodes []Node) []NodeID {
	return spreadMembers(nil, sortedNodes(nodes), "")
}

// sortedNodes returns a copy that is ordered by ID.
func sortedNodes(nodes []Node) []Node {
	return slices.SortedStableFunc(slices.Values(nodes), func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
}

// PlanGroups places the replicas of new shard groups. It spreads each group over as many regions, and then zones, as
// possible, and fills the nodes evenly. PlanLeaders chooses the preferred leaders.
func PlanGroups(nodes []Node, shards, replicas int, leaders api.Leaders) ([]Group, error) {
	if shards < 1 || shards > MaxShards {
		return nil, fmt.Errorf("%d shard groups were requested; use 1 to %d", shards, MaxShards)
	}
	if replicas < 1 || replicas > len(nodes) || replicas > MaxReplicas {
		return nil, fmt.Errorf("%d replicas were requested, with %d nodes and a limit of %d", replicas, len(nodes), MaxReplicas)
	}
	nodes = sortedNodes(nodes)

	picker := newNodePicker(nodes, make([]int, len(nodes)))
	groups := make([]Group, shards)
	for g := range groups {
		picked := make([]int, 0, replicas)
		for range replicas {
			picked = append(picked, picker.pick(picked, g))
		}
		groups[g] = Group{ID: GroupID(g + 1), Replicas: idsAt(nodes, picked)}
	}
	for i, n := range PlanLeaders(groups, leaders) {
		groups[i].Preferred = n
	}
	return groups, nil
}

// nodePicker places replicas one by one. Each takes O(log n) steps per zone.
type nodePicker struct {
	nodes []Node
	held  []int                               // replicas per node
	zones map[[2]string]*cow.Map[uint64, int] // the nodes of each region and zone, by held and position
}

func newNodePicker(nodes []Node, held []int) *nodePicker {
	k := &nodePicker{nodes, held, map[[2]string]*cow.Map[uint64, int]{}}
	for n := range nodes {
		k.zone(n).Set(rank(held[n], n), n)
	}
	return k
}

func (k *nodePicker) zone(n int) *cow.Map[uint64, int] {
	name := [2]string{k.nodes[n].Region, k.nodes[n].Zone}
	if k.zones[name] == nil {
		k.zones[name] = new(cow.Map[uint64, int])
	}
	return k.zones[name]
}

// pick chooses and counts the node of a group's next replica.
func (k *nodePicker) pick(picked []int, turn int) int {
	var candidates []int
	add := func(zone *cow.Map[uint64, int], from uint64) bool {
		for _, n := range zone.From(from) {
			if !slices.Contains(picked, n) {
				candidates = append(candidates, n)
				return true
			}
		}
		return false
	}
	for _, zone := range k.zones { // in no order: the choice does not depend on it
		if add(zone, 0) { // the first of the emptiest, and the next of them in turn
			add(zone, rank(k.held[candidates[len(candidates)-1]], turn%len(k.nodes)))
		}
	}
	n := bestNode(k.nodes, candidates, k.held, picked, turn)
	k.zone(n).Delete(rank(k.held[n], n))
	k.held[n]++
	k.zone(n).Set(rank(k.held[n], n), n)
	return n
}

// bestNode picks the next replica's node: the least used region and zone among
// those picked, then the emptiest node, then in turn.
func bestNode(nodes []Node, candidates, held, picked []int, turn int) int {
	type score struct{ region, zone, held, turn int }
	best, bestScore := -1, score{}
	for _, n := range candidates {
		s := score{held: held[n], turn: (n - turn%len(nodes) + len(nodes)) % len(nodes)}
		for _, p := range picked {
			if nodes[p].Region == nodes[n].Region {
				s.region++
				if nodes[p].Zone == nodes[n].Zone {
					s.zone++
				}
			}
		}
		if best < 0 || cmp.Or(cmp.Compare(s.region, bestScore.region), cmp.Compare(s.zone, bestScore.zone),
			cmp.Compare(s.held, bestScore.held), cmp.Compare(s.turn, bestScore.turn)) < 0 {
			best, bestScore = n, s
		}
	}
	return best
}

// PlanLeaders returns the preferred leader of every group, in the order of groups. The result depends only on their
// replicas, except with LeadersAuto. Then the balancer's choices stay, and only a preferred leader without a replica
// is replaced.
func PlanLeaders(groups []Group, leaders api.Leaders) []NodeID {
	groups = slices.Clone(groups)
	if leaders == api.LeadersAuto {
		keepLeaders(groups)
	} else {
		for i := range groups {
			groups[i].Preferred = ""
		}
		if leaders == api.LeadersTogether {
			gatherLeaders(groups)
		} else {
			spreadLeaders(groups)
		}
	}
	var preferred []NodeID
	for _, g := range groups {
		preferred = append(preferred, g.Preferred)
	}
	return preferred
}

// keepLeaders replaces each preferred leader that has no replica with the replica that leads the fewest groups.
func keepLeaders(groups []Group) {
	leads := make(map[NodeID]int)
	for _, g := range groups {
		if g.Has(g.Preferred) {
			leads[g.Preferred]++
		}
	}
	for i := range groups {
		g := &groups[i]
		if g.Has(g.Preferred) || len(g.Replicas) == 0 {
			continue
		}
		g.Preferred = slices.MinFunc(g.Replicas, func(a, b NodeID) int {
			return cmp.Or(cmp.Compare(leads[a], leads[b]), cmp.Compare(a, b))
		})
		leads[g.Preferred]++
	}
}

// gatherLeaders puts the preferred leaders on few nodes. It repeatedly takes the node with replicas of most of the
// remaining groups, the first by ID among equals. The minimum is a set cover, which is NP-hard. The greedy choice
// finds it whenever one node, or nodes without a group in common, hold all groups.
func gatherLeaders(groups []Group) {
	of := make(map[NodeID][]int) // node → groups that are left
	for i, g := range groups {
		for _, n := range g.Replicas {
			of[n] = append(of[n], i)
		}
	}
	nodes := slices.Sorted(maps.Keys(of))
	var order cow.Map[uint64, int] // by the groups that each had left when it was last counted
	for i, n := range nodes {
		order.Set(rank(len(groups)-len(of[n]), i), i)
	}
	for order.Len() > 0 {
		i := order.First()
		n, counted := nodes[i], len(of[nodes[i]])
		order.Delete(rank(len(groups)-counted, i))
		if of[n] = slices.DeleteFunc(of[n], func(g int) bool { return groups[g].Preferred != "" }); len(of[n]) < counted {
			order.Set(rank(len(groups)-len(of[n]), i), i)
			continue
		}
		for _, g := range of[n] {
			groups[g].Preferred = n
		}
	}
}

// spreadLeaders spreads the preferred leaders over the nodes. It starts greedily, and then shifts leaderships along
// augmenting paths from the fullest nodes to emptier ones, until no path helps. That finds an even spread whenever
// one exists.
func spreadLeaders(groups []Group) {
	led := make(map[NodeID][]int) // node → groups, ascending
	most := 0
	for i := range groups {
		g := &groups[i]
		for turn := range g.Replicas {
			n := g.Replicas[(turn+i)%len(g.Replicas)]
			if g.Preferred == "" || len(led[n]) < len(led[g.Preferred]) {
				g.Preferred = n
			}
		}
		led[g.Preferred] = append(led[g.Preferred], i)
		most = max(most, len(led[g.Preferred]))
	}
	nodes, stuck := slices.Sorted(maps.Keys(led)), make(map[NodeID]bool)
	for ; most >= 2; most-- {
		for _, n := range nodes {
			if len(led[n]) == most && !stuck[n] {
				shiftLeader(groups, led, stuck, n)
			}
		}
	}
}

// shiftLeader searches breadth first for a path from one of the fullest nodes to one that leads at least two groups
// fewer, and shifts one leadership along it. If there is none, every node that it has reached is stuck: no later path
// can pass through them.
func shiftLeader(groups []Group, led map[NodeID][]int, stuck map[NodeID]bool, from NodeID) {
	via := map[NodeID]int{from: -1} // node → group whose leadership reaches it
	for queue := []NodeID{from}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		if len(led[at]) <= len(led[from])-2 {
			for at != from {
				i := via[at]
				position, _ := slices.BinarySearch(led[at], i)
				led[at] = slices.Insert(led[at], position, i)
				at, groups[i].Preferred = groups[i].Preferred, at
				led[at] = slices.DeleteFunc(led[at], func(g int) bool { return g == i })
			}
			return
		}
		for _, i := range led[at] {
			for _, n := range groups[i].Replicas {
				if _, seen := via[n]; !seen && !stuck[n] {
					via[n] = i
					queue = append(queue, n)
				}
			}
		}
	}
	for n := range via {
		stuck[n] = true
	}
}
