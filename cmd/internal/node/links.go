package node

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

const (
	// roundTripSamples is how many measurements of a link are kept. The least counts, so that a
	// pause or a reconnect does not stretch the timeouts.
	roundTripSamples = 3
	// leastIsolation is the shortest time without a majority after which drivers are told. An
	// election must not send them away.
	leastIsolation = 2 * time.Second
)

// links is what the clock requests, one to every node each second, show about the network.
type links struct {
	samples  map[placement.NodeID][]time.Duration               // used by observeLinks only; oldest first
	contact  time.Time                                          // used by observeLinks only; when the majority was last in reach
	longest  atomic.Int64                                       // a time.Duration
	least    atomic.Pointer[map[placement.NodeID]time.Duration] // of each node's samples
	isolated atomic.Bool
}

// roundTrip implements placement.RoundTrip.
func (l *links) roundTrip() time.Duration { return time.Duration(l.longest.Load()) }

// measure takes a round's results. A node that did not respond keeps its samples.
func (l *links) measure(nodes []placement.NodeID, responded map[placement.NodeID]time.Duration) {
	next, longest := make(map[placement.NodeID][]time.Duration, len(nodes)), time.Duration(0)
	least := map[placement.NodeID]time.Duration{}
	for _, id := range nodes {
		samples := l.samples[id]
		if d, ok := responded[id]; ok {
			samples = append(samples[max(0, len(samples)+1-roundTripSamples):], d)
		}
		if next[id] = samples; len(samples) > 0 {
			least[id] = slices.Min(samples)
			longest = max(longest, least[id])
		}
	}
	l.samples = next
	l.least.Store(&least)
	l.longest.Store(int64(longest))
}

// regionTrips returns the round trips to the nodes in other regions.
func (n *Node) regionTrips() (trips []api.RoundTrip) {
	least := n.links.least.Load()
	if least == nil {
		return nil
	}
	for _, other := range n.places.View().Nodes {
		if d, ok := (*least)[other.ID]; ok && other.Region != n.cfg.Region {
			trips = append(trips, api.RoundTrip{Node: string(other.ID), Micros: uint64(d.Microseconds())})
		}
	}
	return trips
}

// observeLinks is called after each round of clock requests, by one goroutine.
func (n *Node) observeLinks(nodes []placement.NodeID, responded map[placement.NodeID]time.Duration) {
	l := &n.links
	l.measure(nodes, responded)
	groups := n.groupStatus()
	inReach := knowsLeader(groups)
	if len(groups) == 0 { // a drained node only routes requests
		members, heard := n.places.View().Members, 0
		for _, id := range members {
			if _, ok := responded[id]; ok {
				heard++
			}
		}
		inReach = 2*heard > len(members)
	}
	if inReach || l.contact.IsZero() {
		l.contact = time.Now()
	}
	l.isolated.Store(time.Since(l.contact) >= max(leastIsolation, 3*n.cfg.ElectionTimeout))
}

func knowsLeader(groups []api.GroupStatus) bool {
	return slices.ContainsFunc(groups, func(g api.GroupStatus) bool { return g.Leader != "" })
}

// unavailable returns why this node can serve no request at all, or nil. Unlike notReady it
// accepts a node that lacks some replicas or leaders, since that node forwards requests.
func (n *Node) unavailable() error {
	if err := n.notMember(); err != nil {
		return err
	}
	if n.links.isolated.Load() && !knowsLeader(n.groupStatus()) {
		return fmt.Errorf("node %s cannot reach a majority of the cluster (check the network and the other nodes)", n.self)
	}
	return nil
}
