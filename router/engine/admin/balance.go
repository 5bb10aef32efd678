package admin

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// balance says what the balancer may do.
func (o *Operator) balance(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, error) {
	mode := api.Balance(req.Group)
	if !mode.Known() {
		return nil, api.Refuse(api.CodeBadRequest, "balance: %s is nothing that the balancer knows: 0 is off, 1 is dry-run, 2 is on (upgrade the server for others)", mode)
	}
	if err := router.Propose(ctx, o.opts.Placement, placement.Command{SetBalance: &placement.SetBalance{Request: req.RequestID, Mode: mode}}); err != nil {
		return nil, err
	}
	return &api.MembersReply{Text: fmt.Sprintf("the balancer is %s now", mode), Topology: o.opts.Placement.View().Topology()}, nil
}
