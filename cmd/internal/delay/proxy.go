// Package delay simulates a long-distance network link with a TCP proxy, so that several regions fit on one
// machine. It knows no protocol.
package delay

import (
	"context"
	"net"
	"sync"
	"time"
)

const (
	// chunkBytes and maxChunks bound the data in flight in one direction of a connection, like a TCP window.
	chunkBytes = 16 << 10
	maxChunks  = 1024
)

// Proxy forwards connections to one address. It delays the data of each direction, keeps its order, and does
// not limit throughput below 16 MiB per delay. It is safe for concurrent use.
type Proxy struct {
	listener net.Listener
	target   string
	up, down time.Duration
	stop     context.CancelFunc
	bg       sync.WaitGroup

	mu     sync.Mutex
	healed chan struct{} // guarded by mu; closed by Heal; nil: the link is not cut
}

// Listen starts a proxy at addr. Data takes up to reach the target, and down to return. A new connection
// waits for one round trip, as for TCP's handshake.
func Listen(addr, target string, up, down time.Duration) (*Proxy, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	p := &Proxy{listener: listener, target: target, up: up, down: down, stop: stop}
	p.bg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.bg.Go(func() { p.serve(ctx, client) })
		}
	})
	return p, nil
}

// Close ends all connections. It may be called more than once.
func (p *Proxy) Close() {
	p.stop()
	_ = p.listener.Close()
	p.bg.Wait()
}

// Addr is the address at which the proxy listens.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Cut partitions the link: nothing arrives until Heal, and neither side is told.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.healed == nil {
		p.healed = make(chan struct{})
	}
}

// Heal ends a partition. Connections that are still open continue without loss.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.healed != nil {
		close(p.healed)
		p.healed = nil
	}
}

// await waits until a time, and then for the end of a partition. It reports false if ctx ends first.
func (p *Proxy) await(ctx context.Context, due time.Time) bool {
	select {
	case <-time.After(time.Until(due)):
	case <-ctx.Done():
		return false
	}
	p.mu.Lock()
	healed := p.healed
	p.mu.Unlock()
	if healed != nil {
		select {
		case <-healed:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// chunk is data in flight.
type chunk struct {
	data []byte
	due  time.Time
}

// serve forwards one connection until either side has closed it and its data has arrived.
func (p *Proxy) serve(ctx context.Context, client net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = client.Close() })
	requests := p.receive(ctx, client, p.up, func() {
		// A client that gives up during a partition must not keep a socket here until it ends.
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.healed != nil {
			cancel()
		}
	})
	if !p.await(ctx, time.Now().Add(p.up+p.down+p.up)) {
		return
	}
	server, err := new(net.Dialer).DialContext(ctx, "tcp", p.target)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	p.bg.Go(func() {
		defer cancel()
		p.deliver(ctx, requests, server)
	})
	p.deliver(ctx, p.receive(ctx, server, p.down, func() {}), client)
}

// receive reads a connection in the background, and calls ended at its end.
func (p *Proxy) receive(ctx context.Context, from net.Conn, delay time.Duration, ended func()) <-chan chunk {
	chunks := make(chan chunk, maxChunks)
	p.bg.Go(func() {
		defer close(chunks)
		defer ended()
		buffer := make([]byte, chunkBytes)
		for {
			n, err := from.Read(buffer)
			select {
			case chunks <- chunk{append([]byte(nil), buffer[:n]...), time.Now().Add(delay)}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	})
	return chunks
}

// deliver writes each chunk when it is due.
func (p *Proxy) deliver(ctx context.Context, chunks <-chan chunk, to net.Conn) {
	for c := range chunks {
		if !p.await(ctx, c.due) {
			return
		}
		if _, err := to.Write(c.data); err != nil {
			return
		}
	}
}
