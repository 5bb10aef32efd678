package route

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Nearby is an Exchange that all nodes serve equally well, so it is sent to a near one.
type Nearby interface {
	Exchange
	Nearby() bool
}

// A client measures which region and zone is nearest, and announces it on all its connections, so that leaders can
// move toward their clients. If all nodes are in one zone, it does neither.
const (
	nearFirst   = time.Second // after Open; a shorter command needs no measurement
	nearEvery   = 30 * time.Second
	nearTries   = 3
	nearTimeout = 2 * time.Second
	// switchMarginPercent is how much faster another zone must respond to become the nearest. It keeps zones with
	// similar latencies from alternating.
	switchMarginPercent = 30
)

// locality is the zone or region that is nearest to the client.
type locality struct {
	zone  string
	nodes []*node // in the topology's order
	// multiRegion reports that there are other regions. Requests that any node can serve then stay in this locality.
	multiRegion bool
}

// zoneOf returns a node's region and zone.
func zoneOf(n *api.NodeInfo) string { return n.Region + "/" + n.Zone }

// measureLocality periodically finds the nearest zone, until the client is closed.
func (c *Cluster) measureLocality() {
	for pause := nearFirst; c.sleep(c.base, pause) == nil; pause = nearEvery {
		v := c.view.Load()
		if v == nil {
			continue
		}
		zones := map[string][]*node{}
		var order []string
		for i := range v.Topology.Nodes {
			info := &v.Topology.Nodes[i]
			if n := v.nodes[info.ID]; n != nil {
				p := zoneOf(info)
				if zones[p] == nil {
					order = append(order, p)
				}
				zones[p] = append(zones[p], n)
			}
		}
		if len(zones) < 2 {
			c.near.Store(nil)
			continue
		}
		was, best, least := c.near.Load(), "", time.Duration(0)
		for _, p := range order {
			took, ok := c.measure(zones[p])
			if !ok {
				continue
			}
			if was != nil && was.zone == p {
				took = took * 100 / (100 + switchMarginPercent)
			}
			if best == "" || took < least {
				best, least = p, took
			}
		}
		if best == "" {
			continue
		}
		multiRegion := slices.ContainsFunc(v.Topology.Nodes, func(n api.NodeInfo) bool { return n.Region != v.Topology.Nodes[0].Region })
		c.near.Store(&locality{best, zones[best], multiRegion})
		c.announceNearest(zones[best][0].id)
	}
}

// measure returns the fastest of a few pings to the first of the nodes that responds.
func (c *Cluster) measure(nodes []*node) (least time.Duration, ok bool) {
	ctx, cancel := context.WithTimeout(c.base, nearTimeout)
	defer cancel()
	for _, n := range nodes {
		if !n.usable() {
			continue
		}
		conn, err := n.pick(ctx)
		for try := 0; err == nil && try < nearTries; try++ {
			begin := time.Now()
			if _, err = conn.Call(ctx, api.KindPing, nil); err == nil {
				if took := time.Since(begin); !ok || took < least {
					least, ok = took, true
				}
			}
		}
		if ok {
			break
		}
	}
	return least, ok
}

// announceNearest sends the name of the nearest node on every connection.
func (c *Cluster) announceNearest(near string) {
	ctx, cancel := context.WithTimeout(c.base, nearTimeout)
	defer cancel()
	c.mu.Lock()
	var nodes []*node
	for _, id := range c.sortedLocked() {
		nodes = append(nodes, c.nodes[id])
	}
	c.mu.Unlock()
	for _, n := range nodes {
		for i := range n.links {
			if l := n.link(i); l != nil {
				_, _ = l.Call(ctx, api.KindPing, []byte(near)) // repeated after the next measurement
			}
		}
	}
}

// locality returns the configured region, or else the measured zone, or nil.
func (c *Cluster) locality() *locality {
	if v := c.view.Load(); v != nil && v.region != nil {
		return v.region
	}
	return c.near.Load()
}

// nearest returns a usable node of the locality, round-robin. It returns nil if there is none, or no locality.
func (c *Cluster) nearest(avoid *node) *node {
	v := c.locality()
	if v == nil {
		return nil
	}
	turn := int(c.turn.Add(1))
	for i := range v.nodes {
		if n := v.nodes[(turn+i)%len(v.nodes)]; n != avoid && n.usable() && n.currentState() != nodeTrying {
			return n
		}
	}
	return nil
}
