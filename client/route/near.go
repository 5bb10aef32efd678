package route

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Nearby is an Exchange that any node can answer as well as another: it goes to a near one.
type Nearby interface {
	Exchange
	Nearby() bool
}

// A client finds out which of the regions and zones of the cluster is nearest, and tells all nodes that
// it is connected to: leaders can follow those who ask. Where all nodes are in one place, nothing is
// measured and nothing said.
const (
	nearFirst   = time.Second // after Open: a command that is over by then need not know
	nearEvery   = 30 * time.Second
	nearTries   = 3
	nearTimeout = 2 * time.Second
	// nearer is how much faster another place has to answer to take over, in percent: links that are
	// about the same must not take turns.
	nearer = 30
)

// vicinity is what is near.
type vicinity struct {
	place string
	nodes []*node // of it, in the topology's order
	// stretched: there are other regions, so requests that any node can serve stay here.
	stretched bool
}

// placeOf is where a node says that it is.
func placeOf(n *api.NodeInfo) string { return n.Region + "/" + n.Zone }

// explore goes on until the client is closed.
func (c *Cluster) explore() {
	for pause := nearFirst; c.sleep(c.base, pause) == nil; pause = nearEvery {
		v := c.view.Load()
		if v == nil {
			continue
		}
		places := map[string][]*node{}
		var order []string
		for i := range v.Topology.Nodes {
			info := &v.Topology.Nodes[i]
			if n := v.nodes[info.ID]; n != nil {
				p := placeOf(info)
				if places[p] == nil {
					order = append(order, p)
				}
				places[p] = append(places[p], n)
			}
		}
		if len(places) < 2 {
			c.near.Store(nil)
			continue
		}
		was, best, least := c.near.Load(), "", time.Duration(0)
		for _, p := range order {
			took, ok := c.measure(places[p])
			if !ok {
				continue
			}
			if was != nil && was.place == p {
				took = took * 100 / (100 + nearer)
			}
			if best == "" || took < least {
				best, least = p, took
			}
		}
		if best == "" {
			continue
		}
		stretched := slices.ContainsFunc(v.Topology.Nodes, func(n api.NodeInfo) bool { return n.Region != v.Topology.Nodes[0].Region })
		c.near.Store(&vicinity{best, places[best], stretched})
		c.tell(places[best][0].id)
	}
}

// measure is the fastest of a few pings to the first node of a place that answers.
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

// tell says on every connection which node is near.
func (c *Cluster) tell(near string) {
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
				_, _ = l.Call(ctx, api.KindPing, []byte(near)) // it is told again
			}
		}
	}
}

// vicinity returns the configured region, or else the measured place, or nil.
func (c *Cluster) vicinity() *vicinity {
	if v := c.view.Load(); v != nil && v.region != nil {
		return v.region
	}
	return c.near.Load()
}

// nearest is a connected node of the nearest place, each in turn; nil: there is none, or all are
// equally near.
func (c *Cluster) nearest(not *node) *node {
	v := c.vicinity()
	if v == nil {
		return nil
	}
	turn := int(c.turn.Add(1))
	for i := range v.nodes {
		if n := v.nodes[(turn+i)%len(v.nodes)]; n != not && n.usable() && n.is() != nodeTrying {
			return n
		}
	}
	return nil
}
