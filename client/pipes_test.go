package client_test

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
)

// inVirtualTime runs a test of durations on a cluster without sockets.
func inVirtualTime(t *testing.T, nodes, groups int, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newClusterOver(t, &pipes{}, nodes, groups)) })
}

// pipes is a network in memory.
type pipes struct {
	listeners sync.Map // by address
	lastPort  uint16
}

type pipeListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed <-chan struct{}
	close  func()
}

func (p *pipes) listen(_, addr string) (net.Listener, error) {
	at := netip.MustParseAddrPort(addr)
	if at.Port() == 0 {
		p.lastPort++
		at = netip.AddrPortFrom(at.Addr(), p.lastPort)
	}
	open, cancel := context.WithCancel(context.Background())
	l := &pipeListener{net.TCPAddrFromAddrPort(at), make(chan net.Conn), open.Done(), cancel}
	p.listeners.Store(at.String(), l)
	return l, nil
}

func (p *pipes) dial(ctx context.Context, addr string) (net.Conn, error) {
	found, _ := p.listeners.Load(addr)
	l, ok := found.(*pipeListener)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case nc := <-l.conns:
		return nc, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.close()
	return nil
}

func (l *pipeListener) Addr() net.Addr { return l.addr }
