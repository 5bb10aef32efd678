package conformance

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/impossibledb/idb/client/api"
)

// referenceName is the client name of the connections that no fault affects.
const referenceName = "conformance-reference"

// fault is what happens to the next requests of some kinds.
type fault struct {
	Do     string   // cut, drop, truncate, delay, throttle, stall or down
	Kinds  []string // by their names in metrics
	Times  int      // 0: until the faults are healed
	Millis int      // of a delay, or of a throttled request
}

// network is the proxies in front of all nodes.
type network struct {
	mu      sync.Mutex
	fault   *fault
	hits    int // requests that the fault has affected
	cancels int // requests that the client gave up during a throttle
	links   map[*link]bool
	servers map[string]int // by kind: the node that got the last request
	workers sync.WaitGroup
}

// link is one connection of a client to a node.
type link struct {
	client, server net.Conn
	node           int
	done           context.Context
	close          func()

	// Guarded by network.mu.
	reference bool
	stalled   bool
	pending   map[uint64]*fault // by request ID: what happens to the response
}

func newNetwork() *network {
	return &network{links: map[*link]bool{}, servers: map[string]int{}}
}

// listen forwards the connections of a new address to a node's client port, until the test ends.
func (n *network) listen(t *testing.T, node int, target string) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	ctx := t.Context()
	context.AfterFunc(ctx, func() { l.Close() })
	n.workers.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			server, err := net.Dial("tcp", target)
			if err != nil {
				client.Close()
				continue
			}
			n.workers.Go(func() { n.forward(ctx, node, client, server) })
		}
	})
	return l.Addr().String()
}

// listenHTTP does the same for the WebSockets of a node's HTTP port.
func (n *network) listenHTTP(t *testing.T, node int, target string) (addr string) {
	ctx := t.Context()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		server, _, err := websocket.Dial(ctx, "ws://"+target+r.URL.Path, nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer server.CloseNow()
		client, err := websocket.Accept(w, r, nil)
		if err != nil {
			return
		}
		defer client.CloseNow()
		n.forward(ctx, node, websocket.NetConn(ctx, client, websocket.MessageBinary), websocket.NetConn(ctx, server, websocket.MessageBinary))
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

// forward copies frames in both directions until one side closes or ctx ends.
func (n *network) forward(ctx context.Context, node int, client, server net.Conn) {
	l := &link{client: client, server: server, node: node, pending: map[uint64]*fault{}}
	l.done, l.close = context.WithCancel(ctx)
	n.locked(func() { n.links[l] = true })
	n.workers.Go(func() { n.requests(l) })
	n.workers.Go(func() { n.responses(l) })
	<-l.done.Done()
	client.Close()
	server.Close()
	n.locked(func() { delete(n.links, l) })
}

func (n *network) locked(do func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do()
}

func readFrame(r io.Reader) (frame []byte, id uint64, err error) {
	header := make([]byte, 20)
	if _, err := io.ReadFull(r, header); err != nil {
		return nil, 0, err
	}
	buf := bytes.NewBuffer(header)
	_, err = io.CopyN(buf, r, int64(binary.BigEndian.Uint32(header))-16)
	return buf.Bytes(), binary.BigEndian.Uint64(header[12:]), err
}

func (n *network) requests(l *link) {
	defer l.close()
	for {
		frame, id, err := readFrame(l.client)
		if err != nil || !n.admit(l, frame, id) {
			return
		}
		var f *fault
		n.locked(func() { f = l.pending[id] })
		if err := l.send(frame, f); err != nil {
			return
		}
	}
}

// send forwards a request, in even pieces if the fault throttles it.
func (l *link) send(frame []byte, f *fault) error {
	if f == nil || f.Do != "throttle" {
		_, err := l.server.Write(frame)
		return err
	}
	const pieces = 100
	pace := time.Tick(time.Duration(f.Millis) * time.Millisecond / pieces)
	for piece := range slices.Chunk(frame, len(frame)/pieces+1) {
		<-pace
		if _, err := l.server.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// admit applies the fault to a request, and reports whether the connection stays open.
func (n *network) admit(l *link, frame []byte, id uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	kind := api.Kind(frame[4])
	if kind == api.KindHello {
		l.reference = bytes.Contains(frame, []byte(referenceName))
	}
	if l.reference {
		return true
	}
	name := kind.String()
	n.servers[name] = l.node
	f := n.fault
	if f != nil && f.Do == "throttle" && kind == api.KindCancel {
		n.cancels++
	}
	if f == nil || f.Do != "down" && !slices.Contains(f.Kinds, name) || f.Times > 0 && n.hits >= f.Times {
		return true
	}
	n.hits++
	l.pending[id] = f
	l.stalled = l.stalled || f.Do == "stall"
	return f.Do != "cut" && f.Do != "down"
}

func (n *network) responses(l *link) {
	defer l.close()
	for {
		frame, id, err := readFrame(l.server)
		if err != nil {
			return
		}
		var f *fault
		var stalled bool
		n.locked(func() {
			f, stalled = l.pending[id], l.stalled
			delete(l.pending, id)
			if f != nil && f.Times > 0 && f == n.fault && isRedirect(frame) {
				n.hits-- // the fault is meant for the attempt that takes effect
				f, stalled, l.stalled = nil, false, false
			}
		})
		switch {
		case stalled:
			continue
		case f == nil, f.Do == "throttle":
		case f.Do == "delay":
			select {
			case <-l.done.Done():
			case <-time.After(time.Duration(f.Millis) * time.Millisecond):
			}
		case f.Do == "truncate":
			_, _ = l.client.Write(frame[:len(frame)-1])
			return
		default:
			return
		}
		if _, err := l.client.Write(frame); err != nil {
			return
		}
	}
}

// isRedirect reports whether a response rejects a request as a whole, with a code that clients retry.
func isRedirect(frame []byte) bool {
	const errorFlag = 4
	var e api.Error
	return frame[5]&errorFlag != 0 && api.Decode(frame[20:], &e) == nil && e.Code.Retryable()
}

// inject replaces the fault; nil heals the network. It returns how many requests the previous one affected.
func (n *network) inject(f *fault) (hits int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	hits = n.hits
	n.fault, n.hits, n.cancels = f, 0, 0
	for l := range n.links {
		if !l.reference && f != nil && f.Do == "down" || f == nil && l.stalled {
			l.close()
		}
	}
	return hits
}

// server returns the node that got the last request of a kind.
func (n *network) server(kind string) (node int, ok bool) {
	n.locked(func() { node, ok = n.servers[kind] })
	return node, ok
}
