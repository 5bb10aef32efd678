package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

type linkKey struct {
	node  placement.NodeID
	class class
}

// link manages the connection to one peer for one class of requests. It holds at most one connection, and dials when
// there is none. One caller dials while the others wait.
type link struct {
	p    *Peers
	node placement.NodeID
	c    class

	mu      sync.Mutex
	conn    *peerConn     // guarded by mu; nil: none
	dialing chan struct{} // guarded by mu; closed when the dial in progress ends
	err     error         // guarded by mu; of the last dial
	failed  time.Time     // guarded by mu; when it failed
	down    int           // guarded by mu; consecutive failed dials
	since   time.Time     // guarded by mu; time of the first of them
	warned  bool          // guarded by mu; a warning about them was logged
	closed  bool          // guarded by mu

	loggedBuild bool // guarded by mu; an incompatible build was logged
}

// peerConn is a connection that this node opened.
type peerConn struct {
	*wire.Conn
	peer    *peerInfo
	cluster string // the cluster ID that this node sent in its hello

	probed atomic.Int64 // time of the last probe, in Unix nanoseconds

	heartbeats heartbeatQueue
}

// probe pings the peer. It is called when a caller expects another incarnation, which may be listening at that
// address by now: a machine that loses power does not close its connections. If the ping gets no response, the
// connection is closed (peerKeepAlive).
func (c *peerConn) probe() {
	now, last := time.Now().UnixNano(), c.probed.Load()
	if now-last > int64(peerKeepAlive) && c.probed.CompareAndSwap(last, now) {
		_, _ = c.Ask(api.KindPing, 0, nil, func([]byte, error) {})
	}
}

func (p *Peers) link(node placement.NodeID, c class) (*link, error) {
	k := linkKey{node, c}
	p.mu.RLock()
	l, isolated := p.links[k], p.isolated
	p.mu.RUnlock()
	if isolated {
		return nil, errIsolated
	}
	if l != nil {
		return l, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isolated || p.links == nil {
		return nil, errIsolated
	}
	if l = p.links[k]; l == nil {
		l = &link{p: p, node: node, c: c}
		p.links[k] = l
	}
	return l, nil
}

// conn returns a connection to node that is not known to have failed, and dials if necessary.
func (p *Peers) conn(ctx context.Context, c class, node placement.NodeID, incarnation string) (*peerConn, error) {
	l, err := p.link(node, c)
	if err != nil {
		return nil, err
	}
	pc, err := l.get(ctx)
	if err != nil {
		return nil, err
	}
	if incarnation != "" && pc.peer.Incarnation != incarnation {
		pc.probe()
		return nil, wrongIncarnation(node, pc.peer.Incarnation, incarnation)
	}
	return pc, nil
}

func wrongIncarnation(node placement.NodeID, have, want string) error {
	return fmt.Errorf("transport: node %s has incarnation %s, %s is a member (its data was wiped or replaced: start it with the directory that it had)", node, have, want)
}

// Unreachable returns the error of the last dial to a node. It returns nil if that dial succeeded or none was
// attempted.
func (p *Peers) Unreachable(node placement.NodeID) error {
	for _, c := range []class{classControl, classCalls} {
		p.mu.RLock()
		l := p.links[linkKey{node, c}]
		p.mu.RUnlock()
		if l == nil {
			continue
		}
		l.mu.Lock()
		err := l.err
		l.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// ready returns the current connection without dialing, or nil if there is no usable one.
func (l *link) ready() *peerConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.conn
	if c == nil || l.closed || c.cluster != l.p.o.ClusterID() {
		return nil
	}
	select {
	case <-c.Done():
		return nil
	default:
		return c
	}
}

func (l *link) get(ctx context.Context) (*peerConn, error) {
	for {
		l.mu.Lock()
		if l.closed {
			l.mu.Unlock()
			return nil, errIsolated
		}
		if c := l.conn; c != nil {
			select {
			case <-c.Done():
			default:
				if c.cluster == l.p.o.ClusterID() {
					l.mu.Unlock()
					return c, nil
				}
				// This node has joined a cluster since the hello, so reconnect.
			}
			l.conn = nil
			l.mu.Unlock()
			_ = c.Close() // it has failed already
			continue
		}
		if wait := l.dialing; wait != nil {
			l.mu.Unlock()
			select {
			case <-wait:
				continue
			case <-ctx.Done():
				return nil, &api.ConnError{Err: ctx.Err()}
			}
		}
		if l.err != nil && time.Since(l.failed) < redialAfter {
			err := l.err
			l.mu.Unlock()
			return nil, err
		}
		done := make(chan struct{})
		l.dialing = done
		l.mu.Unlock()

		// All waiters share the dial, so it must not end with this caller's context.
		dctx, cancel := context.WithTimeout(l.p.ctx, l.p.o.DialTimeout)
		c, err := l.p.dial(dctx, l.node, "")
		cancel()

		l.mu.Lock()
		l.dialing, l.conn, l.err = nil, c, err
		close(done)
		if err != nil {
			l.failed = time.Now()
			l.logDialFailureLocked(err)
		} else {
			if l.down > 0 && l.c == classControl {
				l.p.log.Info("peer is reachable again", "peer", l.node, "build", c.peer.Build, "reads_level", c.peer.Level, "failed_dials", l.down)
			}
			l.down, l.warned, l.loggedBuild = 0, false, false
		}
		closed := l.closed
		l.mu.Unlock()
		if err != nil {
			return nil, err
		}
		if closed {
			_ = c.Close()
			return nil, errIsolated
		}
		return c, nil
	}
}

// warnAfter is how long a peer may be unreachable before a warning is logged. A peer that starts or restarts is
// unreachable for a few seconds.
const warnAfter = 10 * time.Second

// logDialFailureLocked counts and logs a failed dial. An incompatible build is logged once as an error, without
// delay. It has its own flag, because it may be discovered only after the peer was logged as down.
func (l *link) logDialFailureLocked(err error) {
	if l.down++; l.down == 1 {
		l.since = l.failed
	}
	var build *BuildError
	switch {
	case l.c != classControl:
	case errors.As(err, &build):
		if !l.loggedBuild {
			l.loggedBuild = true
			l.p.log.Error("peer refused", "peer", l.node, "error", err)
		}
	case !l.warned && l.failed.Sub(l.since) >= warnAfter:
		l.warned = true
		l.p.log.Warn("peer is not reachable", "peer", l.node, "for", l.failed.Sub(l.since).Round(time.Second), "error", err)
	case l.down == 1:
		l.p.log.Info("peer does not answer", "peer", l.node, "error", err)
	}
}

func (l *link) close() {
	l.mu.Lock()
	l.closed = true
	c, wait := l.conn, l.dialing
	l.conn = nil
	l.mu.Unlock()
	if c != nil {
		_ = c.Close()
	}
	if wait != nil {
		<-wait // Isolate has canceled the dial's context
	}
}

// peerKeepAlive is how long a peer with an outstanding request may be silent before it is pinged. After the same time
// again the connection is closed. When a network partition heals, an old connection stays unusable for many seconds,
// but a new one works at once.
const peerKeepAlive = 1500 * time.Millisecond

// dial connects to node and performs the handshake. If the node has several possible addresses, it tries them
// concurrently, because some may never respond.
func (p *Peers) dial(ctx context.Context, node placement.NodeID, incarnation string) (*peerConn, error) {
	if p.isIsolated() {
		return nil, errIsolated
	}
	addr, err := p.o.Resolve(node)
	given, must := p.o.AltAddress(node)
	p.mu.RLock()
	said := p.advertised[node]
	p.mu.RUnlock()
	if err != nil && must == "" {
		must = said.incarnation // the node's own hello is the only information
	}
	if must == "" || said.incarnation != must {
		said.addr = "" // the address may belong to a replaced incarnation
	}
	var addrs []string
	for _, at := range []string{addr, given, said.addr} {
		if at != "" && !slices.Contains(addrs, at) {
			addrs = append(addrs, at)
		}
	}
	switch {
	case len(addrs) == 0:
		return nil, fmt.Errorf("transport: address of node %s: %w", node, err)
	case len(addrs) == 1 && addrs[0] == addr:
		return p.dialAt(ctx, node, addr, incarnation)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		at   int // index in addrs
		conn *peerConn
		err  error
	}
	responses := make(chan result)
	for i, at := range addrs {
		go func() {
			conn, err := p.dialAt(ctx, node, at, must)
			responses <- result{i, conn, err}
		}()
	}
	var found *peerConn
	errs := make([]error, len(addrs))
	for range addrs {
		switch x := <-responses; {
		case x.err != nil:
			errs[x.at] = x.err
		case found != nil:
			_ = x.conn.Close()
		default:
			found = x.conn
			cancel() // the other attempts end now
		}
	}
	if found != nil {
		return found, nil
	}
	failed := errs[0]
	for _, err := range errs[1:] {
		failed = fmt.Errorf("%w; %w", failed, err)
	}
	return nil, failed
}

func (p *Peers) dialAt(ctx context.Context, node placement.NodeID, addr, incarnation string) (*peerConn, error) {
	nc, err := p.o.Dial(ctx, addr)
	if err != nil {
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = op.Err // drop the address, which the message already has
		}
		return nil, fmt.Errorf("transport: node %s at %s: %w", node, addr, err)
	}
	conn := wire.NewConn(nc, wire.ConnOptions{MaxInFlight: maxPeerInFlight, MaxQueued: 16 << 20, KeepAlive: peerKeepAlive})
	pc := &peerConn{Conn: conn, cluster: p.o.ClusterID()}
	err = pc.hello(ctx, p, node, incarnation)
	if err == nil {
		err = p.o.Admit(nc, node)
	}
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("transport: node %s at %s: %w", node, addr, err)
	}
	if p.o.Trace != nil && pc.peer.Traces {
		conn.Trace(spanOf)
	}
	return pc, nil
}

// spanOf returns the trace context for a request to another node.
func spanOf(ctx context.Context) (trace.Context, bool) {
	s := trace.Of(ctx)
	return s.Context(), s != nil
}

func (c *peerConn) hello(ctx context.Context, p *Peers, node placement.NodeID, incarnation string) error {
	b, err := c.Call(ctx, api.KindPeerHello, p.appendHello(c.cluster))
	if err != nil {
		err = helloRejection(node, err)
		if api.CodeOf(err) == api.CodeNodeLost {
			p.o.OnLost(err)
		}
		return err
	}
	peer, err := decodeHello(b)
	if err != nil {
		return err
	}
	switch {
	case peer.Node != node:
		return fmt.Errorf("the node there is %s (check the addresses)", peer.Node)
	case foreign(c.cluster, peer.Cluster):
		return &api.Error{Code: api.CodeWrongCluster, Message: wrongCluster(p.o.NodeID, c.cluster, peer.Node, peer.Cluster)}
	case incarnation != "" && peer.Incarnation != incarnation:
		return wrongIncarnation(node, peer.Incarnation, incarnation)
	}
	if why := p.o.Lost(peer.Node, peer.Incarnation); why != "" {
		return errors.New(why)
	}
	if why := p.tooOld(peer); why != "" {
		return errors.New(why)
	}
	c.peer = peer
	return nil
}
