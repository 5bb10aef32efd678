package route

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// probeTimeout is how long one probe may take before another request probes too.
	probeTimeout = 200 * time.Millisecond
	// forwardingPeriod is how long requests go through a forwarding replica, in place of a leader that this client
	// cannot reach, before the client probes for the leader again.
	forwardingPeriod = time.Second
	// forwardingDelay is how long a group must have been without a known leader before a replica is asked to forward.
	// Until then, the leader has more likely failed than become unreachable for this client alone, and probing the
	// replicas detects the end of the election sooner.
	forwardingDelay = 1500 * time.Millisecond
)

// leaderRoute is the node through which a group is reached.
type leaderRoute struct {
	node   *node
	direct bool      // node is the leader; otherwise it forwards
	until  time.Time // when a forwarding route expires
}

// group caches the leader of a shard group. While that is unknown, one request at a time probes the replicas, and the
// others wait for the result.
type group struct {
	id      uint32
	current atomic.Pointer[leaderRoute] // nil: probe for the leader

	mu           sync.Mutex
	replicas     []string
	hint         string // reported as the leader, and not yet confirmed by a response
	term         uint64 // of the last hint from a topology
	prober       uint64 // token of the probe in flight; 0: there is none
	since        time.Time
	probers      uint64 // tokens given out
	turn         int    // next replica to try
	probeBackoff backoff
	leaderLostAt time.Time // when the leader was lost; zero: there is one
	forwardedAt  time.Time // of the last request to forward; zero after a response
	wake         signal
}

func (g *group) setReplicas(ids []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.replicas = slices.Clone(ids)
}

// route returns the cached route if it is still usable, and otherwise nil.
func (g *group) route() *leaderRoute {
	w := g.current.Load()
	if w == nil || !w.node.usable() {
		return nil
	}
	if !w.direct && time.Now().After(w.until) {
		return nil
	}
	return w
}

// leader returns the presumed leader, or "".
func (g *group) leader() string {
	if w := g.route(); w != nil && w.direct {
		return w.node.id
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hint
}

// applyHint records the leader that a topology names. A response is more reliable, so the hint counts only if no
// leader is known or its term is newer.
func (g *group) applyHint(leader string, term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	w := g.current.Load()
	known := w != nil && w.direct
	if term > g.term || (!known && g.hint == "" && g.term == 0) {
		g.term = term
		g.hint = leader
		if known && w.node.id != leader {
			g.current.CompareAndSwap(w, nil)
		}
	}
}

// probe acquires the right to probe for the leader. It returns a token, or zero if another request has the right. The
// holder renews it before each probe.
func (g *group) probe(token uint64) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if g.prober != 0 && g.prober != token && now.Sub(g.since) < probeTimeout {
		return 0
	}
	if g.prober != token || token == 0 {
		g.probers++
		g.prober = g.probers
	}
	g.since = now
	return g.prober
}

// release gives up the right to probe.
func (g *group) release(token uint64) {
	if token == 0 {
		return
	}
	g.mu.Lock()
	mine := g.prober == token
	if mine {
		g.prober = 0
	}
	g.mu.Unlock()
	if mine {
		g.wake.fire()
	}
}

// probeDelay returns the delay before the next probe. An election takes some hundred milliseconds, during which every
// client probes.
func (g *group) probeDelay() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.probeBackoff.min, g.probeBackoff.max = 4*time.Millisecond, 80*time.Millisecond
	return g.probeBackoff.next()
}

// candidate returns the next node to probe: the hint, and then the replicas round-robin. It skips nodes that are
// down, and avoid if there is another. The second result is false if the node should forward the request. That
// applies to every second probe after forwardingDelay, and to one at a time, because a server may hold such a request
// for long.
func (g *group) candidate(v *View, avoid *node, probes int) (*node, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if g.leaderLostAt.IsZero() {
		g.leaderLostAt = now
	}
	direct := probes%2 == 0 || now.Sub(g.leaderLostAt) < forwardingDelay || now.Sub(g.forwardedAt) < forwardingPeriod
	if n := v.nodes[g.hint]; n != nil && n != avoid && n.usable() && direct {
		return n, true
	}
	var spare *node
	for range g.replicas {
		n := v.nodes[g.replicas[g.turn%len(g.replicas)]]
		g.turn++
		if n == nil || !n.usable() {
			continue
		}
		if n != avoid {
			spare = n
			break
		}
		spare = n
	}
	if spare != nil {
		if !direct {
			g.forwardedAt = now
		}
		return spare, direct
	}
	// No replica can be reached from here; another node may reach them.
	for _, n := range v.nodes {
		if n.usable() {
			return n, false
		}
	}
	return nil, false
}

// markReachable records that n has served a request for the group.
func (g *group) markReachable(n *node, direct bool) {
	w := g.current.Load()
	if w != nil && w.node == n && w.direct == direct && (direct || time.Now().Before(w.until)) {
		return
	}
	if w != nil && w.direct && !direct && w.node.usable() {
		return
	}
	next := &leaderRoute{node: n, direct: direct}
	if !direct {
		next.until = time.Now().Add(forwardingPeriod)
	}
	g.mu.Lock()
	g.current.Store(next)
	g.probeBackoff.reset()
	g.forwardedAt = time.Time{}
	if direct {
		g.hint, g.leaderLostAt = n.id, time.Time{}
	}
	g.mu.Unlock()
	g.wake.fire()
}

// markNotLeader records that n is not the leader. hint is the leader that it named, if any.
func (g *group) markNotLeader(n *node, hint string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w := g.current.Load(); w != nil && w.node == n {
		g.current.CompareAndSwap(w, nil)
	}
	switch {
	case hint != "" && hint != n.id:
		g.hint = hint
	case g.hint == n.id:
		g.hint = ""
	}
}
