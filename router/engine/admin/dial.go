package admin

import (
	"context"
	"fmt"
	"net"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// StatusAt asks the node at a client address for its status, on a connection
// of its own. It is the usual Cluster.StatusAt: before init there is no
// topology to find a peer port in.
func StatusAt(ctx context.Context, dial func(ctx context.Context, addr string) (net.Conn, error), addr, client string) (api.NodeStatus, error) {
	var status api.NodeStatus
	if err := Ask(ctx, dial, addr, client, api.KindNodeStatus, nil, &status); err != nil {
		return api.NodeStatus{}, err
	}
	return status, nil
}

// Ask sends one request to the node at a client address, on a connection of its own.
func Ask(ctx context.Context, dial func(ctx context.Context, addr string) (net.Conn, error), addr, client string, kind api.Kind, req, reply api.Message) error {
	nc, err := dial(ctx, addr)
	if err != nil {
		return fmt.Errorf("cannot be reached: %w", err)
	}
	c := wire.NewConn(nc, wire.ConnOptions{})
	defer c.Close()
	if _, err := c.Handshake(ctx, api.Hello{Client: client}); err != nil {
		return fmt.Errorf("does not answer as an idb node: %w", err)
	}
	return c.Do(ctx, kind, req, reply)
}
