package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// ErrClosed is returned after Cluster.Close.
var ErrClosed = errors.New("client is closed")

// Cluster holds a client's view of a cluster and its connections, and routes requests. It is safe for concurrent use.
//
// The problem: leaders and partitions move, nodes fail, and a response can be lost after its write was applied. The
// caller needs the result, or to know whether the write may have happened.
//
// The steps of Do:
//  1. Pick a node: the leader of the partition's group, or any node if the request has no partition. While a group's
//     leader is unknown, one request probes its replicas and the others wait.
//  2. Send the request, with the epoch of the topology that routed it.
//  3. Classify the result. Follow a leader hint, refresh a stale topology, or back off, and return to step 1.
//
// Invariants:
//   - Every attempt of a write has the same request ID and the same user, so it is applied at most once.
//   - Once an attempt of a write may have been received, only a success or a decisive error (see Decisive) makes its
//     outcome known.
//   - Close joins every goroutine that the Cluster starts.
type Cluster struct {
	opt   Options
	clock *Clock
	view  atomic.Pointer[View]     // nil until a topology has arrived
	near  atomic.Pointer[locality] // nil: no node is known to be nearer than the others

	identity atomic.Pointer[identity] // stored with mu held

	base context.Context // ends at Close
	stop context.CancelFunc
	bg   sync.WaitGroup

	changed   signal // fired when a node's state or the view changes
	turn      atomic.Uint32
	counts    counters
	deadlines sharedDeadlines

	refreshing singleFlight

	mu        sync.Mutex
	closed    bool             // guarded by mu
	nodes     map[string]*node // by node ID; guarded by mu
	clusterID string           // expected, or learned from the first node; guarded by mu
	devPort   uint32           // for api.Hello; guarded by mu
}

type counters struct {
	requests, attempts, unknown atomic.Uint64
}

// Counts are the counters of a Cluster since it was opened.
type Counts struct {
	Requests  uint64 // calls of Do and Stream
	Attempts  uint64 // frames sent for them
	Unknown   uint64 // requests that ended with an unknown outcome
	Nodes     int    // nodes known
	Connected int    // those with a connection
}

// Open connects to the first address that responds, and discovers the other nodes from it. It retries until ctx ends,
// and then returns the error of each address. A node that belongs to no cluster yet is sufficient.
func Open(ctx context.Context, opt Options) (*Cluster, error) {
	opt = opt.withDefaults()
	if err := opt.validate(); err != nil {
		return nil, err
	}
	c := &Cluster{opt: opt, clock: newClock(), nodes: make(map[string]*node), clusterID: opt.ClusterID}
	c.base, c.stop = context.WithCancel(context.Background())
	c.SetLogin(opt.Login)

	wait := backoff{min: 50 * time.Millisecond, max: time.Second}
	var before error
	for {
		err := c.bootstrap(ctx)
		if err == nil {
			break
		}
		if before != nil && errors.Is(err, errNoResponse) {
			err = before // the deadline interrupted this attempt, so report the previous one
		}
		before = err
		if isPermanent(err) {
			c.Close()
			return nil, err
		}
		if c.sleep(ctx, wait.next()) != nil {
			c.Close()
			return nil, fmt.Errorf("no node answered: %w (check the addresses and that the nodes run)", err)
		}
	}
	// An error here means that the node has no cluster or has just failed. The watch retries, and requests report the
	// cause.
	_ = c.refresh(ctx, nil, 0)
	c.start(c.watch)
	c.start(c.measureLocality)
	return c, nil
}

// isPermanent reports whether err is a server's rejection that a retry would get again.
func isPermanent(err error) bool {
	var rejection *api.Error
	return errors.As(err, &rejection) && classify(rejection.Code, false, false) == failFinal
}

// Close ends every connection and joins every goroutine. Requests in flight fail with ErrClosed.
func (c *Cluster) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.stop()
	c.bg.Wait()
	c.deadlines.close()
}

// start runs f in a goroutine that Close joins. It returns false after Close.
func (c *Cluster) start(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.bg.Go(f)
	return true
}

// Clock is the estimate of the servers' clock, the base of request IDs.
func (c *Cluster) Clock() *Clock { return c.clock }

// View is the current topology; nil while the cluster is not initialised.
func (c *Cluster) View() *View { return c.view.Load() }

// Counts reads the counters.
func (c *Cluster) Counts() Counts {
	out := Counts{
		Requests: c.counts.requests.Load(),
		Attempts: c.counts.attempts.Load(),
		Unknown:  c.counts.unknown.Load(),
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		out.Nodes++
		if n.currentState() == nodeUp {
			out.Connected++
		}
	}
	return out
}

// open connects to an address, sends the hello and logs in. keepAlive is as in wire.ConnOptions.
func (c *Cluster) open(ctx context.Context, addr string, keepAlive time.Duration) (*wire.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, c.opt.DialTimeout)
	defer cancel()
	nc, err := c.opt.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	expect := api.Hello{Client: c.opt.Name, ClusterID: c.clusterID, DevPort: c.devPort}
	c.mu.Unlock()
	conn := wire.NewConn(nc, wire.ConnOptions{KeepAlive: keepAlive})
	hello, err := conn.Handshake(ctx, expect)
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	if err := c.checkClusterID(addr, &hello); err != nil {
		_ = conn.Close()
		return nil, err
	}
	if err := c.logIn(ctx, conn); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	if v := c.view.Load(); v != nil && hello.DevPort != 0 && v.Topology.ClusterID != hello.ClusterID {
		_ = c.poll(ctx, conn, 0) // idb dev was restarted; after a failure, the watch fetches its topology
	}
	if c.opt.Trace != nil && hello.Traces {
		conn.Trace(c.opt.Trace)
	}
	c.clock.Observe(hello.Now)
	return conn, nil
}

// Connect opens an authenticated connection to any node. The caller owns it.
func (c *Cluster) Connect(ctx context.Context) (*wire.Conn, error) {
	n, err := c.anyNode(ctx, nil, 0)
	if err != nil {
		return nil, err
	}
	return c.open(ctx, n.addr(), 0)
}

// attachedSilence is the least Options.Silence of an attached connection, which mostly waits for changes.
const attachedSilence = 5 * time.Second

// Attach is Connect for a connection that holds state at its node. It is closed by detach, when the node is
// silent, or with the cluster.
func (c *Cluster) Attach(ctx context.Context) (conn *wire.Conn, detach func(), err error) {
	if c.base.Err() != nil {
		return nil, nil, ErrClosed
	}
	n, err := c.anyNode(ctx, nil, 0)
	if err != nil {
		return nil, nil, err
	}
	if conn, err = c.open(ctx, n.addr(), max(c.opt.Silence, attachedSilence)); err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(c.base, func() { _ = conn.Close() })
	return conn, func() {
		stop()
		_ = conn.Close()
	}, nil
}

// checkClusterID rejects a node of another cluster. The first node that has a cluster ID determines the client's.
// Until then, nodes without one are accepted, so that a cluster can be initialized; afterwards they are rejected.
func (c *Cluster) checkClusterID(addr string, hello *api.HelloReply) error {
	c.mu.Lock()
	if c.devPort != 0 && hello.DevPort == c.devPort {
		c.clusterID = cmp.Or(hello.ClusterID, c.clusterID)
	}
	known := c.clusterID
	var uninitialized []*node
	if known == "" && hello.ClusterID != "" {
		c.clusterID = hello.ClusterID
		c.devPort = hello.DevPort
		uninitialized = slices.Collect(maps.Values(c.nodes))
	}
	c.mu.Unlock()
	for _, n := range uninitialized {
		n.dropUninitialized()
	}
	switch {
	case known == "":
	case hello.ClusterID == "":
		return api.Refuse(api.CodeNotInitialised, "node %s at %s belongs to no cluster, but the others belong to cluster %s (it is new, or its data directory was replaced)", hello.NodeID, addr, known)
	case hello.ClusterID != known:
		return api.Refuse(api.CodeWrongCluster, "node %s at %s belongs to cluster %s, not %s (give addresses of one cluster only)", hello.NodeID, addr, hello.ClusterID, known)
	}
	return nil
}

// knowsCluster reports whether the client has a cluster ID.
func (c *Cluster) knowsCluster() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.clusterID != ""
}

// bootstrapGrace is how long bootstrap waits for the other addresses after the first response, to check that they
// belong to the same cluster.
const bootstrapGrace = 100 * time.Millisecond

// errNoResponse is returned by bootstrap if its context ends before any address has responded.
var errNoResponse = errors.New("no answer yet")

// bootstrap dials all configured addresses at once, and returns soon after the first node of a cluster responds.
// Later connections are kept too. An address of another cluster is an error. Nodes without a cluster are sufficient
// only if no address has one.
func (c *Cluster) bootstrap(ctx context.Context) error {
	results := make(chan error, len(c.opt.Addrs))
	for _, a := range c.opt.Addrs {
		ok := c.start(func() {
			l, err := c.open(c.base, a, c.opt.Silence)
			if err == nil {
				c.adopt(a, l)
			}
			results <- err
		})
		if !ok {
			return ErrClosed
		}
	}
	var failed []string
	var last error
	var enough <-chan time.Time
	found := false
	for range c.opt.Addrs {
		select {
		case err := <-results:
			if rejection, ok := errors.AsType[*api.Error](err); ok && rejection.Code == api.CodeWrongCluster {
				return err
			}
			if err == nil {
				found = true
			}
			if found && enough == nil && c.knowsCluster() {
				grace := time.NewTimer(bootstrapGrace)
				defer grace.Stop()
				enough = grace.C
			}
			if err == nil {
				continue
			}
			if !isPermanent(last) { // a permanent error is more useful than a timeout
				last = err
			}
			failed = append(failed, err.Error())
		case <-enough:
			return nil
		case <-ctx.Done():
			if found {
				return nil
			}
			if last == nil {
				last = fmt.Errorf("%s: %w", strings.Join(c.opt.Addrs, ", "), errNoResponse)
			}
			return last
		case <-c.base.Done():
			return ErrClosed
		}
	}
	if found {
		return nil
	}
	if len(failed) == 1 {
		return last
	}
	return &dialErrors{text: strings.Join(failed, "; "), last: last}
}

// dialErrors combines the errors of several addresses.
type dialErrors struct {
	text string
	last error
}

func (e *dialErrors) Error() string { return e.text }
func (e *dialErrors) Unwrap() error { return e.last }

// adopt makes a connection that was opened by address the node's first link.
func (c *Cluster) adopt(addr string, l *wire.Conn) {
	id := l.Hello().NodeID
	id = cmp.Or(id, addr)
	if v := c.view.Load(); v != nil && v.nodes[id] == nil {
		// The node may have joined recently. It then has a newer topology.
		ctx, cancel := context.WithTimeout(c.base, c.opt.DialTimeout)
		_ = c.poll(ctx, l, 0)
		cancel()
	}
	c.mu.Lock()
	n := c.nodes[id]
	if n == nil {
		// The node is not in the topology, so it has left the cluster.
		if c.view.Load() != nil || c.closed {
			c.mu.Unlock()
			_ = l.Close()
			return
		}
		n = newNode(c, id, addr)
		c.nodes[id] = n
	}
	c.mu.Unlock()
	n.learn(addr)
	n.startDialer(0, l)
}

// anyNode returns a node for a request that every node can serve. It picks connected nodes round-robin, skips avoid
// if there is another, and waits if none is usable. Requests with the same nonzero affinity get the same node.
func (c *Cluster) anyNode(ctx context.Context, avoid *node, affinity uint16) (*node, error) {
	if v := c.locality(); v != nil && v.multiRegion && affinity == 0 {
		if n := c.nearest(avoid); n != nil {
			return n, nil
		}
	}
	for {
		changed := c.changed.wait()
		var up, idle, spare *node
		c.mu.Lock()
		skip := int(affinity)
		if affinity == 0 {
			skip = int(c.turn.Add(1))
		}
		ups := 0
		for _, n := range c.nodes {
			if n.currentState() == nodeUp && n != avoid {
				ups++
			}
		}
		for _, id := range c.sortedLocked() {
			n := c.nodes[id]
			switch {
			case n == avoid:
				if n.usable() {
					spare = n
				}
			case n.currentState() == nodeUp:
				if ups > 0 && skip%ups == 0 {
					up = n
				}
				skip++
				if up == nil && spare == nil {
					spare = n
				}
			case n.usable():
				idle = n
			}
		}
		c.mu.Unlock()
		switch {
		case up != nil:
			return up, nil
		case idle != nil:
			return idle, nil
		case spare != nil:
			return spare, nil
		}
		if err := c.rejection(); err != nil {
			return nil, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-c.base.Done():
			return nil, ErrClosed
		}
	}
}

// reachable reports whether some node is connected or has not been tried.
func (c *Cluster) reachable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		if n.usable() {
			return true
		}
	}
	return false
}

// whyDown returns the last error of each node that is down.
func (c *Cluster) whyDown() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []error
	for _, id := range c.sortedLocked() {
		if n := c.nodes[id]; n.currentState() == nodeDown {
			if err := n.lastErr(); err != nil {
				all = append(all, fmt.Errorf("%s: %w", id, err))
			}
		}
	}
	switch len(all) {
	case 0:
		return nil
	case 1:
		return all[0]
	}
	texts := make([]string, len(all))
	for i, err := range all {
		texts[i] = err.Error()
	}
	return &dialErrors{text: strings.Join(texts, "; "), last: all[0]}
}
