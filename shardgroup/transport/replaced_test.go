package transport

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// unplugged is a connection to a machine that may lose power. The connection then goes silent without being closed.
type unplugged struct {
	net.Conn
	off, closed chan struct{}
	once        sync.Once
}

func (c *unplugged) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	select {
	case <-c.off:
		<-c.closed
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

func (c *unplugged) Write(p []byte) (int, error) {
	select {
	case <-c.off:
		return len(p), nil
	default:
		return c.Conn.Write(p)
	}
}

func (c *unplugged) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// TestReplacedBehindConnection: a machine loses power and returns with an empty disk. A peer that still has a
// connection to the old node finds the new one.
func TestReplacedBehindConnection(t *testing.T) {
	b := &book{addrs: map[placement.NodeID]string{}}
	old := b.start(t, "n2", "old", fixed("c"))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	off := make(chan struct{})
	n1, err := New(Options{NodeID: "n1", Incarnation: "1", ClusterID: fixed("c"), Listener: l, Resolve: b.resolve, Dial: func(ctx context.Context, addr string) (net.Conn, error) {
		var d net.Dialer
		nc, err := d.DialContext(ctx, "tcp", addr)
		select {
		case <-off:
			return nc, err
		default:
			return &unplugged{Conn: nc, off: off, closed: make(chan struct{})}, err
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n1.Close() })
	ctx := within(t, 20*time.Second)
	if _, err := n1.CallIncarnation(ctx, "n2", "old", api.KindPlacement, nil); err != nil {
		t.Fatal(err)
	}
	close(off)
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	b.start(t, "n2", "new", fixed("c"))
	for again := time.NewTicker(10 * time.Millisecond); ; {
		_, err := n1.CallIncarnation(ctx, "n2", "new", api.KindPlacement, nil)
		if err == nil {
			return
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			t.Fatalf("the new node is not found: %v", err)
		}
	}
}
