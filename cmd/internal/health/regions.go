package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Regions describes a cluster whose nodes are in more than one region.
type Regions struct {
	Leader string `json:"leaderRegion,omitempty"` // the preferred one
	// NodeFailures is how many more nodes can fail, whichever they are, without an outage.
	NodeFailures int      `json:"nodeFailures"`
	List         []Region `json:"list"`
}

// Region is one region. Nodes without a label are in the region "".
type Region struct {
	Name  string   `json:"name"`
	Nodes []string `json:"nodes"`
	// Stops are the groups that would have no majority without this region and the nodes that are down.
	Stops []string `json:"stops"`
	// RoundTripMillis is the least measured round trip to each other region.
	RoundTripMillis map[string]int64 `json:"roundTripMillis"`
}

// regions returns nil if all nodes are in one region.
func (c *Cluster) regions(s *api.ClusterStatus) *Regions {
	nodes, byName := map[string]*Node{}, map[string]*Region{}
	for i := range c.Nodes {
		n := &c.Nodes[i]
		nodes[n.ID] = n
		if byName[n.Region] == nil {
			byName[n.Region] = &Region{Name: n.Region, Stops: []string{}, RoundTripMillis: map[string]int64{}}
		}
		byName[n.Region].Nodes = append(byName[n.Region].Nodes, n.ID)
	}
	if len(byName) < 2 {
		return nil
	}
	for _, n := range c.Nodes {
		for _, trip := range cmp.Or(n.Status, &api.NodeStatus{}).RoundTrips {
			if to := nodes[trip.Node]; to != nil {
				millis, known := (time.Duration(trip.Micros) * time.Microsecond).Milliseconds(), byName[n.Region].RoundTripMillis
				if least, ok := known[to.Region]; !ok || millis < least {
					known[to.Region] = millis
				}
			}
		}
	}
	out := &Regions{Leader: s.Topology.LeaderRegion, NodeFailures: len(c.Nodes)}
	for _, g := range c.Groups {
		voters := votersOf(s, &g)
		up, upIn := 0, map[string]int{}
		for _, id := range voters {
			if n := nodes[id]; n != nil && n.Status != nil {
				up++
				upIn[n.Region]++
			}
		}
		spare := up - (len(voters)/2 + 1)
		out.NodeFailures = max(0, min(out.NodeFailures, spare))
		for name, r := range byName {
			if upIn[name] > spare {
				r.Stops = append(r.Stops, g.Name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		out.List = append(out.List, *byName[name])
	}
	return out
}

// votersOf returns the nodes whose replicas of a group vote, including those that are down.
func votersOf(s *api.ClusterStatus, g *Group) []string {
	var voters []string
	for _, r := range g.Replicas {
		voters = append(voters, r.Node)
	}
	if g.ID == 0 && len(s.Members) > 0 {
		voters = slices.Clone(s.Members)
	}
	for _, r := range s.Topology.Replicas {
		switch {
		case r.Group != g.ID:
		case r.Joining:
			voters = slices.DeleteFunc(voters, func(id string) bool { return id == r.Node })
		case r.Leaving && !slices.Contains(voters, r.Node):
			voters = append(voters, r.Node)
		}
	}
	return voters
}
