package balance

import (
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/placement"
)

const (
	// busyApply is the share of its time from which a group's Apply, which is one goroutine, limits its writes.
	busyApply = 0.8
	// busyGroupsPerNode bounds the groups per node that a busy Apply leads to. Beyond it, the nodes are the
	// bottleneck.
	busyGroupsPerNode = 4
)

// Grower decides when a cluster with AutoGroups gets more shard groups. Like a Balancer, it has no state that
// another node would need.
type Grower struct {
	o Options

	applied     map[placement.GroupID]applySample
	neededSince time.Time // since when the cluster has needed more groups; zero: it does not
}

// applySample is what a node has last reported of a group's Apply.
type applySample struct {
	start uint64 // of the node's process
	at    time.Time
	total time.Duration
}

// NewGrower returns a Grower without measurements.
func NewGrower(o Options) *Grower { return &Grower{o: o.withDefaults()} }

// Step processes one round of reports. It returns a command and its reason once the cluster has needed more groups
// for a whole window, and nil otherwise.
func (g *Grower) Step(now time.Time, v *placement.View, reports []*Report) (*placement.Command, string) {
	groups, reason := g.needed(v, reports, g.busiest(now, reports))
	if groups > len(v.Groups) {
		groups = placement.EvenGroups(groups, int(v.Partitions()))
	}
	if !v.AutoGroups || groups <= len(v.Groups) || !isSettled(v) {
		g.neededSince = time.Time{}
		return nil, ""
	}
	if g.neededSince.IsZero() {
		g.neededSince = now
	}
	up := map[placement.NodeID]bool{}
	for _, r := range reports {
		up[r.Node] = true
	}
	isDown := func(n placement.Node) bool { return !up[n.ID] }
	if now.Sub(g.neededSince) < g.o.Window || slices.ContainsFunc(v.Usable(), isDown) {
		return nil, ""
	}
	plan, err := v.PlanResize(groups, up)
	if err != nil {
		return nil, ""
	}
	return &placement.Command{Grow: &placement.Grow{Plan: *plan}}, reason
}

// isSettled reports whether nothing is in progress that moves would wait for, or interfere with.
func isSettled(v *placement.View) bool {
	changes := func(r placement.ReplicaState) bool { return r.Joining || r.Leaving }
	return len(v.Moves) == 0 && len(v.Ending) == 0 && !slices.ContainsFunc(v.Replicas, changes) && !v.BuildsValueIndex()
}

// needed returns how many groups the cluster should have at least, and why.
func (g *Grower) needed(v *placement.View, reports []*Report, busiest float64) (groups int, reason string) {
	nodes, have := len(v.Usable()), len(v.Groups)
	replicas := 0
	for _, group := range v.Groups {
		replicas = max(replicas, len(group.Replicas))
	}
	if groups = placement.GroupsForNodes(nodes, replicas); groups > have {
		return groups, fmt.Sprintf("the cluster has %d nodes", nodes)
	}
	var bytes uint64
	for _, r := range reports {
		for i := range r.Partitions {
			bytes += r.Partitions[i].Bytes
		}
	}
	if mean := float64(bytes) / float64(max(have, 1)); mean > g.o.GroupBytes {
		return 2 * have, fmt.Sprintf("a shard group has %.0f MiB of documents on average", mean/(1<<20))
	}
	if busiest > busyApply && !buildsIndex(v) {
		return min(2*have, busyGroupsPerNode*nodes), fmt.Sprintf("a shard group applies writes for %.0f%% of the time", 100*busiest)
	}
	return have, ""
}

// buildsIndex reports whether an index is being built. A build uses Apply's idle time, which then says nothing about
// the write load.
func buildsIndex(v *placement.View) bool {
	for c := range v.Collections.Unsettled() {
		if slices.ContainsFunc(c.Indexes, func(x placement.Index) bool { return len(x.Building) > 0 }) {
			return true
		}
	}
	return false
}

// busiest returns the largest share of the time since the last step that a leader has spent in Apply.
func (g *Grower) busiest(now time.Time, reports []*Report) (share float64) {
	before := g.applied
	g.applied = map[placement.GroupID]applySample{}
	for _, r := range reports {
		for _, a := range r.Applying {
			g.applied[a.Group] = applySample{r.Start, now, a.Total}
			if last, ok := before[a.Group]; ok && last.start == r.Start && now.After(last.at) {
				share = max(share, float64(a.Total-last.total)/float64(now.Sub(last.at)))
			}
		}
	}
	return share
}
