package httpapi

import (
	"context"

	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
)

type clientList struct {
	Nodes []engine.NodeClients `json:"nodes"`
}

func listClients(ctx context.Context, c *call, _ *struct{}) (*clientList, error) {
	nodes, e := c.session.Clients(ctx)
	return &clientList{nodes}, router.AsError(e)
}
