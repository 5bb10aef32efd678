package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
	clusterlinks "github.com/impossibledb/idb/router/feature/links"
)

// linkDialTime bounds the connection, the TLS handshake and the login at one address of a link's source.
const linkDialTime = 5 * time.Second

// linkConn is a connection to one node of a link's source, which forwards requests within its cluster.
type linkConn struct {
	conn *wire.Conn
	addr string
}

// dialLink connects to any node of a link's source. The order is random, so that a node which accepts
// connections but cannot serve them does not block the link.
func (n *Node) dialLink(ctx context.Context, source *api.LinkSource) (clusterlinks.Conn, error) {
	var failures []string
	for _, i := range rand.Perm(len(source.Addresses)) {
		addr := source.Addresses[i]
		conn, err := n.dialSourceNode(ctx, source, addr)
		if err == nil {
			return &linkConn{conn, addr}, nil
		}
		if failures = append(failures, fmt.Sprintf("address %s: %v", addr, err)); ctx.Err() != nil {
			break
		}
	}
	return nil, api.Refuse(api.CodeLinkConnection, "cannot connect to the link's source: %s", strings.Join(failures, "; "))
}

func (n *Node) dialSourceNode(ctx context.Context, source *api.LinkSource, addr string) (*wire.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, linkDialTime)
	defer cancel()
	plain := n.cfg.plainDial // another cluster has its own CA, and must not see this node's certificate
	if plain == nil {
		plain = n.cfg.Dial
	}
	dial := certs.Dialer(func(ctx context.Context, _ string) (net.Conn, error) { return plain(ctx, addr) })
	if source.TLS {
		store, err := certs.Presenting(source.CA, source.Cert, source.Key)
		if err != nil {
			return nil, err
		}
		dial = store.Dial(dial, false)
	}
	nc, err := dial(ctx, cmp.Or(source.ServerName, addr))
	if err != nil {
		return nil, err
	}
	conn := wire.NewConn(nc, wire.ConnOptions{})
	if _, err = conn.Handshake(ctx, api.Hello{Client: "idb link of node " + n.cfg.ID}); err != nil {
		err = fmt.Errorf("the handshake failed (is this the client port of an idb node?): %w", err)
	} else if source.User != "" {
		if err = login.Do(ctx, conn, source.User, source.Password); err != nil {
			err = fmt.Errorf("the login with the password of user %s failed: %w", source.User, err)
		}
	}
	if err != nil {
		_ = conn.Close() // the first error says why
		return nil, err
	}
	return conn, nil
}

// Call returns the source's own errors as they are, except those about the connection.
func (c *linkConn) Call(ctx context.Context, kind api.Kind, req, reply api.Message) error {
	err := c.conn.Do(ctx, kind, req, reply)
	if err == nil {
		return nil
	}
	e, answered := errors.AsType[*api.Error](err)
	switch {
	case !answered:
		return api.Refuse(api.CodeLinkConnection, "the link's source at address %s does not respond: %v", c.addr, err)
	case e.Code == api.CodeUnsupported:
		return api.Refuse(api.CodeLinkConnection, "the link's source at %s runs version %q, and cannot be linked yet (upgrade it, then run idb cluster finalize): %s",
			c.addr, c.conn.Hello().Server, e.Message)
	case e.Code == api.CodeNotLoggedIn:
		return api.Refuse(api.CodeLinkConnection, "the link's source at %s requires a valid user and password: %s", c.addr, e.Message)
	}
	return e
}

func (c *linkConn) Close() { _ = c.conn.Close() }
