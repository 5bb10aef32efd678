package exec

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// GetLocal returns the version of one document that this node's replica has applied, for a transaction that
// will validate it. ok is false if only GetFor can serve the request, as under access rules.
func (r *Executor) GetLocal(ctx context.Context, caller *auth.Principal, v *placement.View, req *api.GetRequest) (d api.Document, ok bool) {
	c, exists := v.Collection(req.Collection)
	if !exists || c.Renaming != nil || c.NamedAt > req.AtTime || c.Policy(api.PolicyKeyVault) != nil {
		return d, false
	}
	key := fsm.ReadKey{Partition: router.PartitionOf(v, c, req.IDs[0]), Epoch: v.Epoch, Collection: c.ID, ID: req.IDs[0]}
	g, here := r.Opts.Groups.Group(v.Owner(key.Partition))
	if rules, e := auth.ReadRules(ctx, caller, v, c.Name, c); !here || rules != nil || e != nil {
		return d, false
	}
	s := g.OptimisticRead(fsm.Footprint{Documents: []fsm.ReadKey{key}})
	defer s.Close()
	d, err := s.Get(key, 0)
	d.ID, d.Body = key.ID, bytes.Clone(d.Body)
	return d, err == nil && d.UpdatedAt <= req.AtTime
}
