package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

// Options of a node's Peers. NodeID, Listener, Dial and Resolve must be set.
type Options struct {
	NodeID placement.NodeID
	// Incarnation changes when the node's data is wiped.
	Incarnation string
	// ClusterID returns the node's cluster, or "" until it has joined one. The result may change once, from "". Nil
	// means always "".
	ClusterID func() string
	// Build is this program's version string, for display.
	Build string
	// Level is the highest cluster level that this program supports.
	Level uint32
	// ClusterLevel returns the cluster level as this node knows it. A member that does not support that level could
	// not read the logs, so it is rejected like a lost node. Nil means 0.
	ClusterLevel func() uint32
	// Listener is the peer port. Peers closes it.
	Listener net.Listener
	// Dial connects to an address. Nil: TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Admit authenticates an inbound or outbound connection as that of the given node. Nil admits all.
	Admit func(nc net.Conn, node placement.NodeID) error
	// Resolve returns a node's peer address.
	Resolve func(placement.NodeID) (addr string, err error)
	// AltAddress returns another address at which a node may listen, and the node's incarnation according to the
	// cluster. The address is dialed in addition to that of Resolve, and only the expected node is accepted there.
	// Either result is empty if it is not known. May be nil.
	AltAddress func(placement.NodeID) (addr, incarnation string)
	// Address is the peer address that this node advertises in its hello. May be empty.
	Address string
	// Lost returns why this incarnation of a node is banned from the cluster, or "" if it is not. It is called for
	// every request and must be fast. Nil bans no node.
	Lost func(n placement.NodeID, incarnation string) (why string)
	// OnLost is called when a peer reports that this node is banned. May be nil.
	OnLost func(error)
	Logger hclog.Logger // nil: none

	// DialTimeout bounds a dial, including the hello. Too short fails on a busy peer; too long blocks callers while a
	// node is down. Zero means 1.5 s: TCP, TLS and the hello take three round trips, and no round trip has been
	// measured before the first connection.
	DialTimeout time.Duration
	// MaxConns bounds the inbound connections; each peer needs four. For MaxRefused, see wire.ServerOptions. Zero
	// means the defaults of that type.
	MaxConns, MaxRefused int
	// Trace starts spans for the requests of other nodes (wire.ServerOptions), and enables trace propagation between
	// nodes. Nil disables tracing.
	Trace func(f *wire.Frame, conn *wire.ConnInfo) *trace.Span
	// Observe is called for every completed request. May be nil.
	Observe func(wire.Observation)
}

// Handler serves a call from another node. An *api.Error is sent unchanged, and any other error as an internal error.
type Handler func(ctx context.Context, from placement.NodeID, body []byte) ([]byte, error)

// redialAfter is the minimum interval between failed dials. Callers in between get the last error at once.
const redialAfter = 100 * time.Millisecond

// maxPeerInFlight is how many requests one connection between nodes carries.
// It is far above a client's: every group and every forwarded client shares it.
const maxPeerInFlight = 16 << 10

// class is the kind of traffic that a connection carries.
type class uint8

const (
	classCalls   class = 1 // calls of other packages, forwarded clients
	classControl class = 2 // heartbeats, votes, confirmations: small and urgent
	classEntries class = 3 // log entries
)

// Peers manages a node's connections to all other nodes. It is safe for concurrent use.
type Peers struct {
	o      Options
	log    hclog.Logger
	server *wire.Server
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	bg     sync.WaitGroup // the accept loop
	made   time.Time      // the origin of the beats; see nextBeat

	mu         sync.RWMutex
	handlers   map[api.Kind]Handler                 // guarded by mu
	inline     [256]bool                            // guarded by mu; by kind: the handler does not block
	client     wire.Handler                         // guarded by mu; serves client kinds; may be nil
	groups     map[placement.GroupID]*RaftTransport // guarded by mu
	links      map[linkKey]*link                    // guarded by mu
	advertised map[placement.NodeID]advertised      // guarded by mu; from the hellos of peers
	started    bool                                 // guarded by mu
	isolated   bool                                 // guarded by mu; all traffic is stopped
}

// advertised holds the address and incarnation from a node's hello.
type advertised struct{ addr, incarnation string }

// New creates the node's Peers. Nothing is served before Start.
func New(o Options) (*Peers, error) {
	switch {
	case o.NodeID == "" || len(o.NodeID) > 255:
		return nil, fmt.Errorf("transport: node ID %q must have 1 to 255 bytes", o.NodeID)
	case len(o.Incarnation) > 255:
		return nil, fmt.Errorf("transport: incarnation of %d bytes, at most 255", len(o.Incarnation))
	case len(o.Build) > 255:
		return nil, fmt.Errorf("transport: build text of %d bytes, at most 255", len(o.Build))
	case len(o.Address) > 255:
		return nil, fmt.Errorf("transport: address of %d bytes, at most 255", len(o.Address))
	case o.Listener == nil:
		return nil, errors.New("transport: Options.Listener is nil")
	case o.Resolve == nil:
		return nil, errors.New("transport: Options.Resolve is nil")
	}
	if o.Dial == nil {
		var d net.Dialer
		o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return d.DialContext(ctx, "tcp", addr)
		}
	}
	if o.Admit == nil {
		o.Admit = func(net.Conn, placement.NodeID) error { return nil }
	}
	if o.AltAddress == nil {
		o.AltAddress = func(placement.NodeID) (string, string) { return "", "" }
	}
	if o.Lost == nil {
		o.Lost = func(placement.NodeID, string) string { return "" }
	}
	if o.ClusterLevel == nil {
		o.ClusterLevel = func() uint32 { return 0 }
	}
	if o.OnLost == nil {
		o.OnLost = func(error) {}
	}
	if o.ClusterID == nil {
		o.ClusterID = func() string { return "" }
	}
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	o.DialTimeout = cmp.Or(o.DialTimeout, 1500*time.Millisecond)
	p := &Peers{
		made:       time.Now(),
		o:          o,
		log:        o.Logger.Named("peers"),
		handlers:   make(map[api.Kind]Handler),
		groups:     make(map[placement.GroupID]*RaftTransport),
		links:      make(map[linkKey]*link),
		advertised: make(map[placement.NodeID]advertised),
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.server = wire.NewServer(wire.ServerOptions{
		Handler:     requests{p},
		PeerHello:   p.hello,
		Logger:      p.log,
		MaxInFlight: maxPeerInFlight,
		MaxConns:    o.MaxConns,
		MaxRefused:  o.MaxRefused,
		Observe:     o.Observe,
		Trace:       o.Trace,
	})
	return p, nil
}

// Handle registers the handler of a kind. It must be called once per kind.
func (p *Peers) Handle(kind api.Kind, h Handler) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handlers[kind] = h
}

// HandleInline is Handle for a handler that does not block. The handler runs on the goroutine that reads the
// connection.
func (p *Peers) HandleInline(kind api.Kind, h Handler) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handlers[kind] = h
	p.inline[kind] = true
}

// HandleClient registers the handler of client kinds, which other nodes forward.
func (p *Peers) HandleClient(h wire.Handler) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.client = h
}

// Start serves the listener.
func (p *Peers) Start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.started {
		return
	}
	p.started = true
	p.bg.Go(func() {
		if err := p.server.Serve(p.o.Listener); err != nil && !errors.Is(err, wire.ErrServerClosed) && !p.isIsolated() {
			p.log.Error("peer port failed", "error", err)
		}
	})
}

// Close ends every connection and joins every goroutine.
func (p *Peers) Close() error {
	p.Isolate()
	err := p.server.Close()
	_ = p.o.Listener.Close() // if it was never served
	p.mu.Lock()
	links := p.links
	p.links = nil
	p.mu.Unlock()
	for _, l := range links {
		l.close()
	}
	p.bg.Wait()
	return err
}

// Isolate stops all traffic in both directions at once, without waiting. It is for a node whose disk cannot be
// trusted, so that none of its further decisions reaches a peer.
func (p *Peers) Isolate() {
	p.mu.Lock()
	p.isolated = true
	p.mu.Unlock()
	p.cancel()
}

func (p *Peers) isIsolated() bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.isolated
}

// Stats returns the statistics of the peer port.
func (p *Peers) Stats() wire.ServerStats { return p.server.Stats() }

// Call sends a request to another node and waits for the response, which the caller owns. If the peer rejects the
// request, the error is an *api.Error. If there is no response, it is an *api.ConnError, whose Sent reports whether
// the request may have arrived, or the error of the dial.
func (p *Peers) Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	return p.call(ctx, classCalls, node, "", kind, body)
}

// Connect connects to a node unless a connection exists. It may take as long as a dial.
func (p *Peers) Connect(ctx context.Context, node placement.NodeID) error {
	_, err := p.conn(ctx, classControl, node, "")
	return err
}

// CallIncarnation is Call for one specific incarnation of a node. It shares the connection with Raft's heartbeats, so
// the body must be small.
func (p *Peers) CallIncarnation(ctx context.Context, node placement.NodeID, incarnation string, kind api.Kind, body []byte) ([]byte, error) {
	return p.call(ctx, classControl, node, incarnation, kind, body)
}

// CallAsync is CallIncarnation without waiting. onResponse is called once, on the goroutine that reads the
// connection, and must not block. The returned function cancels the call. It is nil if there is no usable connection
// or the connection is full; then nothing was sent and onResponse is not called.
func (p *Peers) CallAsync(node placement.NodeID, incarnation string, kind api.Kind, body []byte, onResponse func([]byte, error)) (cancel func()) {
	l, err := p.link(node, classControl)
	if err != nil {
		return nil
	}
	conn := l.ready()
	if conn == nil {
		return nil
	}
	if incarnation != "" && conn.peer.Incarnation != incarnation {
		conn.probe()
		return nil
	}
	cancel, ok := conn.Ask(kind, 0, body, func(b []byte, err error) {
		if err == nil && p.isIsolated() {
			b, err = nil, errIsolated
		}
		onResponse(b, err)
	})
	if !ok {
		return nil
	}
	return cancel
}

func (p *Peers) call(ctx context.Context, c class, node placement.NodeID, incarnation string, kind api.Kind, body []byte) ([]byte, error) {
	conn, err := p.conn(ctx, c, node, incarnation)
	if err != nil {
		return nil, err
	}
	b, err := conn.Call(ctx, kind, body)
	if api.CodeOf(err) == api.CodeNodeLost {
		p.o.OnLost(err)
	}
	if err == nil && p.isIsolated() {
		return nil, errIsolated
	}
	return b, err
}

var errIsolated = errors.New("transport: this node is cut off")

// requests is the wire.Handler for requests from other nodes.
type requests struct{ p *Peers }

// ServeWire serves one request.
func (r requests) ServeWire(ctx context.Context, req *wire.Request, resp *wire.Responder) {
	r.p.serve(ctx, req, resp)
}

// StartWire selects inline execution for the kinds registered with HandleInline.
func (r requests) StartWire(_ context.Context, req *wire.Request, _ *wire.Responder) wire.Start {
	r.p.mu.RLock()
	defer r.p.mu.RUnlock()
	if r.p.inline[req.Kind] {
		return wire.StartHere
	}
	return wire.StartApart
}

// serve dispatches one request from another node.
func (p *Peers) serve(ctx context.Context, req *wire.Request, resp *wire.Responder) {
	from, ok := req.Conn.Identity.(*peerInfo)
	if !ok {
		_ = resp.Fail(&api.Error{Code: api.CodeBadRequest, Message: "no hello"})
		return
	}
	// A node that has not joined a cluster may make the requests that are open to all nodes, and may be adopted. It
	// takes no part in Raft. It repeats the hello once it is adopted.
	own := p.o.ClusterID()
	if foreign(own, from.Cluster) {
		_ = resp.Fail(&api.Error{Code: api.CodeWrongCluster, Message: wrongCluster(p.o.NodeID, own, from.Node, from.Cluster)})
		return
	}
	if why := p.o.Lost(from.Node, from.Incarnation); why != "" {
		_ = resp.Fail(&api.Error{Code: api.CodeNodeLost, Message: why})
		return
	}
	var h Handler
	p.mu.RLock()
	client, isolated := p.client, p.isolated
	if req.Kind > api.KindPeerHello {
		h = p.handlers[req.Kind]
	}
	p.mu.RUnlock()
	switch {
	case isolated:
		_ = resp.Fail(&api.Error{Code: api.CodeShuttingDown, Message: fmt.Sprintf("node %s is stopping", p.o.NodeID)})
		return
	case req.Kind < api.KindPeerHello && client != nil:
		client.ServeWire(ctx, req, resp)
		return
	}
	var body []byte
	var err error
	switch {
	case req.Kind == api.KindRaftHeartbeats:
		body, err = p.serveHeartbeats(ctx, from, req.Body)
	case isRaft(req.Kind):
		body, err = p.serveRaft(ctx, from, req.Kind, req.Body)
	case h != nil:
		body, err = h(ctx, from.Node, req.Body)
	default:
		err = &api.Error{Code: api.CodeUnsupported, Message: fmt.Sprintf("node %s does not serve requests of kind %d", p.o.NodeID, req.Kind)}
	}
	if p.isIsolated() { // while the request was being served
		err = &api.Error{Code: api.CodeOutcomeUnknown, Message: fmt.Sprintf("node %s began to stop while it served the request (retry under the same request ID)", p.o.NodeID)}
	}
	if err != nil {
		_ = resp.Fail(asWire(err)) // fails only if the connection is gone
		return
	}
	_ = resp.Reply(body)
}

func isRaft(k api.Kind) bool {
	switch k {
	case api.KindRaftAppend, api.KindRaftVote, api.KindRaftPreVote, api.KindRaftTimeout, api.KindRaftSnapshot:
		return true
	}
	return false
}

func (p *Peers) serveRaft(ctx context.Context, from *peerInfo, kind api.Kind, body []byte) ([]byte, error) {
	g, rest, err := takeGroup(body)
	if err != nil {
		return nil, err
	}
	p.mu.RLock()
	t := p.groups[g]
	p.mu.RUnlock()
	if t == nil {
		return nil, &api.Error{Code: api.CodeUnavailable, Message: fmt.Sprintf("node %s runs no replica of %s", p.o.NodeID, g)}
	}
	return t.serve(ctx, from, kind, rest)
}

// asWire converts an error to its wire form.
func asWire(err error) *api.Error {
	if w, ok := errors.AsType[*api.Error](err); ok {
		return w
	}
	code := api.CodeInternal
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		code = api.CodeTimeout
	case errors.Is(err, errShut):
		code = api.CodeUnavailable
	case errors.Is(err, errBody):
		code = api.CodeBadRequest
	}
	return &api.Error{Code: code, Message: err.Error()}
}
