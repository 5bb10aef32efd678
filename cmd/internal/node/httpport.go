package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/protocol/httpapi"
)

// httpPort bounds the connections of the HTTP port. As on the other ports, some
// more are accepted to tell them so, and the rest is closed.
type httpPort struct {
	net.Listener
	most    int
	open    atomic.Int64
	refused atomic.Uint64
}

// httpConn counts itself out when it is closed.
type httpConn struct {
	net.Conn
	port    *httpPort
	tooMany bool
	once    sync.Once
}

func (p *httpPort) Accept() (net.Conn, error) {
	for {
		nc, err := p.Listener.Accept()
		if err != nil {
			return nil, err
		}
		open := int(p.open.Add(1))
		c := &httpConn{Conn: nc, port: p, tooMany: open > p.most}
		if c.tooMany {
			p.refused.Add(1)
		}
		if open <= p.most+refused(p.most) {
			return c, nil
		}
		_ = c.Close()
	}
}

func (c *httpConn) Close() error {
	c.once.Do(func() { c.port.open.Add(-1) })
	return c.Conn.Close()
}

// NetConn is the connection that it counts.
func (c *httpConn) NetConn() net.Conn { return c.Conn }

type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return httpapi.ConnContext(context.WithValue(ctx, connKey{}, c), c)
}

// refuse answers requests on connections beyond the bound.
func (p *httpPort) refuse(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(connKey{}).(*httpConn); ok && c.tooMany {
			w.Header().Set("Connection", "close")
			w.Header().Set("Retry-After", "1")
			http.Error(w, fmt.Sprintf("this node has reached its limit of %d HTTP connections (close some)", p.most), http.StatusServiceUnavailable)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (p *httpPort) stats() wire.ServerStats {
	return wire.ServerStats{Conns: int(p.open.Load()), MaxConns: p.most, Refused: p.refused.Load()}
}
