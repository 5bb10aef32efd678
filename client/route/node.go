package route

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// errDown means that the last dial of the node failed. Its dialer keeps retrying.
var errDown = errors.New("node is not reachable")

// nodeState is the state of the connections to a node.
type nodeState int32

const (
	nodeIdle   nodeState = iota // not used yet: the first caller starts a dialer
	nodeTrying                  // first dial, or the first after a loss: callers wait for it
	nodeUp                      // connected
	nodeDown                    // the last dial failed: callers do not wait
	nodeGone                    // left the cluster
)

// node is one server and the connections to it. Each connection, or link, has a dialer goroutine.
//
//	idle ──▶ trying ──▶ up ──lost──▶ trying
//	           │  ▲                     │
//	           ▼  └───── dialed ◀── down┘ (dialer, with backoff)
type node struct {
	id  string
	c   *Cluster
	ctx context.Context
	end context.CancelFunc

	state atomic.Int32
	links []atomic.Pointer[wire.Conn]
	turn  atomic.Uint32
	busy  atomic.Int32 // requests in flight

	mu        sync.Mutex
	addrs     []string // the one that worked last comes first
	hasDialer []bool   // by link
	err       error    // why the last dial or connection failed
}

func newNode(c *Cluster, id string, addrs ...string) *node {
	n := &node{
		id: id, c: c, addrs: addrs,
		links:     make([]atomic.Pointer[wire.Conn], c.opt.ConnsPerNode),
		hasDialer: make([]bool, c.opt.ConnsPerNode),
	}
	n.ctx, n.end = context.WithCancel(c.base)
	return n
}

func (n *node) currentState() nodeState { return nodeState(n.state.Load()) }

// usable reports whether the node is connected or may soon be.
func (n *node) usable() bool {
	s := n.currentState()
	return s == nodeUp || s == nodeTrying || s == nodeIdle
}

// lastErr returns why the node is down.
func (n *node) lastErr() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.err
}

// addr returns the address that worked last, or that is tried first.
func (n *node) addr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.addrs) == 0 {
		return ""
	}
	return n.addrs[0]
}

// maxAddrs is how many addresses of a node are remembered.
const maxAddrs = 4

// learn adds an address. It is tried first, unless the node is connected.
func (n *node) learn(addr string) {
	if addr == "" {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if i := slices.Index(n.addrs, addr); i >= 0 {
		return
	}
	n.addrs = n.addrs[:min(len(n.addrs), maxAddrs-1)]
	// A connected node keeps the address that works in front.
	if n.currentState() == nodeUp {
		n.addrs = append(n.addrs, addr)
		return
	}
	n.addrs = append([]string{addr}, n.addrs...)
}

// pick returns a live connection, and waits for a first dial if necessary. It fails at once if the node is down.
func (n *node) pick(ctx context.Context) (*wire.Conn, error) {
	for {
		if l := n.live(); l != nil {
			return l, nil
		}
		changed := n.c.changed.wait()
		switch n.currentState() {
		case nodeIdle:
			n.startDialer(0, nil)
			continue
		case nodeDown, nodeGone:
			return nil, errDown
		case nodeUp:
			if n.live() == nil {
				// The connection has failed, and its dialer has not noticed yet. Wait as for nodeTrying.
				break
			}
			continue
		case nodeTrying:
			if n.live() != nil {
				continue
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, &api.ConnError{Err: ctx.Err()}
		case <-n.c.base.Done():
			return nil, ErrClosed
		}
	}
}

// requestsPerConn is the number of requests in flight from which another connection is used. Fewer requests batch
// better on one connection. With 32, on two cores, 64 goroutines that run transfers cost the client a fifth more, and
// 128 that read cost client and server together a fifth more.
const requestsPerConn = 128

// live returns an open connection, or nil. Requests use the first connection until it is busy, and then several in
// turn.
func (n *node) live() *wire.Conn {
	busy := int(n.busy.Load())
	want := min(len(n.links), 1+busy/requestsPerConn)
	var at int
	if want > 1 {
		at = int(n.turn.Add(1)) % want
	}
	if l := n.link(at); l != nil {
		return l
	}
	if at > 0 {
		n.startDialer(at, nil)
	}
	for i := range n.links {
		if l := n.link(i); l != nil {
			return l
		}
	}
	return nil
}

// link returns connection i, or nil if it has failed. A failed connection stays in links until its dialer notices.
func (n *node) link(i int) *wire.Conn {
	l := n.links[i].Load()
	if l == nil {
		return nil
	}
	select {
	case <-l.Done():
		return nil
	default:
		return l
	}
}

// startDialer starts the dialer of link i, with the connection l if that is not nil. If the dialer already runs, it
// closes l.
func (n *node) startDialer(i int, l *wire.Conn) {
	n.mu.Lock()
	if n.hasDialer[i] || n.currentState() == nodeGone {
		n.mu.Unlock()
		if l != nil {
			_ = l.Close()
		}
		return
	}
	n.hasDialer[i] = true
	if i == 0 && n.currentState() == nodeIdle {
		n.state.Store(int32(nodeTrying))
	}
	n.mu.Unlock()
	if !n.c.start(func() { n.runDialer(i, l) }) && l != nil {
		_ = l.Close()
	}
}

// shortLived is the age below which a lost connection is redialed only after a delay.
const shortLived = 20 * time.Millisecond

// runDialer keeps one link connected until the node leaves or the Cluster is closed.
func (n *node) runDialer(i int, l *wire.Conn) {
	// An unreachable node is dialed with a long backoff. One that accepts and then drops connections gets a short
	// one, because callers wait for it.
	dead := backoff{min: 20 * time.Millisecond, max: time.Second}
	flapping := backoff{min: 2 * time.Millisecond, max: 50 * time.Millisecond}
	for {
		if l == nil {
			var err error
			if l, err = n.dial(); err != nil {
				n.failed(err)
				if n.c.sleep(n.ctx, dead.next()) != nil {
					return
				}
				continue
			}
		}
		dead.reset()
		since := time.Now()
		n.opened(i, l)
		select {
		case <-l.Done():
		case <-n.ctx.Done():
		}
		_ = l.Close()
		err := l.Err()
		n.lost(i, l, err)
		l = nil
		if n.ctx.Err() != nil {
			return
		}
		if errors.Is(err, wire.ErrPeerSilent) {
			// A stopped process still accepts connections, so mark it down without waiting for a dial.
			n.failed(err)
		}
		if time.Since(since) > shortLived {
			flapping.reset()
		} else if n.c.sleep(n.ctx, flapping.next()) != nil {
			return
		}
	}
}

// dial tries the known addresses once each.
func (n *node) dial() (*wire.Conn, error) {
	n.mu.Lock()
	addrs := slices.Clone(n.addrs)
	n.mu.Unlock()
	err := errors.New("no address known")
	for _, a := range addrs {
		var l *wire.Conn
		if l, err = n.c.open(n.ctx, a, n.c.opt.Silence); err != nil {
			continue
		}
		if id := l.Hello().NodeID; id != "" && id != n.id {
			_ = l.Close()
			err = fmt.Errorf("%s is now node %s, not %s", a, id, n.id)
			continue
		}
		n.mu.Lock()
		if k := slices.Index(n.addrs, a); k > 0 {
			n.addrs = append([]string{a}, slices.Delete(n.addrs, k, k+1)...)
		}
		n.mu.Unlock()
		return l, nil
	}
	return nil, err
}

func (n *node) opened(i int, l *wire.Conn) {
	n.links[i].Store(l)
	n.mu.Lock()
	was := n.currentState()
	if was != nodeGone {
		n.state.Store(int32(nodeUp))
	}
	n.mu.Unlock()
	if was != nodeUp {
		n.c.opt.Logger.Debug("node connected", "node", n.id, "addr", n.addr())
	}
	n.c.changed.fire()
	if l.Hello().ClusterID == "" && n.c.knowsCluster() {
		_ = l.Close() // the next hello shows whether the node has joined the cluster meanwhile
	}
}

// dropUninitialized closes the connections that were opened while the node had no cluster. It skips a node with
// requests in flight, which may be initializing the cluster.
func (n *node) dropUninitialized() {
	if n.busy.Load() > 0 {
		return
	}
	for i := range n.links {
		if l := n.links[i].Load(); l != nil && l.Hello().ClusterID == "" {
			_ = l.Close()
		}
	}
}

func (n *node) lost(i int, l *wire.Conn, err error) {
	n.links[i].CompareAndSwap(l, nil)
	n.mu.Lock()
	n.err = err
	other := n.connectedLocked()
	if !other && n.currentState() != nodeGone {
		n.state.Store(int32(nodeTrying))
	}
	n.mu.Unlock()
	n.c.opt.Logger.Debug("connection lost", "node", n.id, "error", err)
	n.c.changed.fire()
	if !other && i > 0 {
		// Callers wait for the dial of the first link, so make sure that it has a dialer.
		n.startDialer(0, nil)
	}
}

func (n *node) failed(err error) {
	n.mu.Lock()
	n.err = err
	was := n.currentState()
	if !n.connectedLocked() && was != nodeGone {
		n.state.Store(int32(nodeDown))
	}
	n.mu.Unlock()
	if was != nodeDown {
		n.c.opt.Logger.Debug("node unreachable", "node", n.id, "error", err)
	}
	n.c.changed.fire()
}

func (n *node) connectedLocked() bool {
	for i := range n.links {
		if n.link(i) != nil {
			return true
		}
	}
	return false
}

// leave stops the dialers of a node that has left the cluster.
func (n *node) leave() {
	n.mu.Lock()
	n.state.Store(int32(nodeGone))
	n.mu.Unlock()
	n.end()
}
