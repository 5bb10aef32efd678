package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/hook"
)

// policyCheck validates the body of a policy before it is proposed. An empty body is a removal. The
// session has the manage permission on the collection, which may not exist yet.
type policyCheck func(ctx context.Context, s *Session, v *placement.View, collection string, body doc.Raw) *api.Error

// policyKinds has the kinds of policies that a collection can have.
var policyKinds = map[string]policyCheck{
	api.PolicySchema:       checkSchema,
	api.PolicyAccess:       checkAccessPolicy,
	api.PolicyExpansion:    checkExpansion,
	api.PolicyIndexing:     checkIndexingPolicy,
	api.PolicyBranch:       checkBranchPolicy,
	api.PolicyKeyVault:     checkVaultPolicy,
	api.PolicyStreams:      checkStreamsPolicy,
	api.PolicyMaterialized: checkMaterializedPolicy,
	api.PolicyCollation:    checkCollationPolicy,
	api.PolicyTimeSeries:   checkTimeSeriesPolicy,
}

// policyHooks returns the hooks that enforce policies. Those that change a document come before those
// that check it.
func (r *Engine) policyHooks() hook.Chain {
	return hook.Chain{replicaHook{r}, appendOnlyHook{}, materializedHook{}, timeSeriesHook{}, r.schemas}
}

// Create is Alter with AlterCreate, for a collection that has further policies from its start.
func (s *Session) Create(ctx context.Context, req *api.AlterRequest, policies []api.PolicyChange) (*api.Descriptor, *api.Error) {
	if len(policies) == 0 {
		return s.Alter(ctx, req)
	}
	if req.RequestID = s.e.NewRequestID(); req.Policy.Kind == "" {
		req.Policy, policies = policies[0], policies[1:]
	}
	return run(ctx, s, api.KindAlter, req, func(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
		return s.alterPolicies(ctx, req, policies)
	})
}

// alterPolicy runs an AlterRequest that has a policy.
func (s *Session) alterPolicy(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	return s.alterPolicies(ctx, req, nil)
}

func (s *Session) alterPolicies(ctx context.Context, req *api.AlterRequest, also []api.PolicyChange) (*api.Descriptor, *api.Error) {
	r, name, change := s.e, req.Name, req.Policy
	if e := router.CheckName(name); e != nil {
		return nil, e
	}
	check := policyKinds[change.Kind]
	switch {
	case req.Action != api.AlterSetPolicy && (req.Action != api.AlterCreate || len(change.Body) == 0 || change.Conditional):
		return nil, api.Refuse(api.CodeBadRequest, "%s: this catalog change takes no policy, or only a new one", name)
	case check == nil:
		return nil, api.Refuse(api.CodeUnsupported, "%s: this server does not know the policy %.40q (upgrade it)", name, change.Kind)
	case !router.InDatabase("", name) || catalog.IsStored(name):
		return nil, api.Refuse(api.CodeBadCollection, "%s: a system collection cannot have a %s policy", name, change.Kind)
	}
	if err := placement.CheckCollectionOptions(req.Options, placement.LatestLevel); err != nil {
		return nil, api.Refuse(api.CodeBadCollection, "%s: %v", name, err)
	}
	if len(change.Body) > 0 {
		if err := checkValue(change.Body, api.MaxPolicyBytes); err != nil {
			return nil, api.Refuse(api.CodeBadPolicy, "%s: the %s is invalid: %v", name, change.Kind, err)
		}
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	v, e := r.catalogToChange(ctx, name)
	if e != nil {
		return nil, e
	}
	if v.Level < placement.Level4 {
		return nil, api.Refuse(api.CodeUnsupported, "%s: a %s policy needs cluster level 4 (upgrade all nodes, then run idb cluster finalize)", name, change.Kind)
	}
	if e := rejectReplacing(v, name); e != nil && change.Kind == api.PolicyExpansion { // a migration could never end
		return nil, e
	}
	if e := check(ctx, s, v, name, change.Body); e != nil {
		return nil, e
	}
	for _, p := range also {
		if e := policyKinds[p.Kind](ctx, s, v, name, p.Body); e != nil {
			return nil, e
		}
	}
	d, e := r.proposeChange(ctx, req, "", placement.Command{SetPolicy: &placement.SetPolicy{
		Request: req.RequestID, Collection: name, Change: change, Time: uint64(r.Opts.Clock.Now()), Create: req.Action == api.AlterCreate, Options: req.Options, Also: also,
	}})
	for _, p := range append(also, change) {
		if e == nil && p.Kind == api.PolicyCollation {
			e = s.indexCollatedIDs(ctx, req, p.Body)
		}
	}
	if e != nil {
		return nil, e
	}
	if c, ok := r.Opts.Placement.View().CollectionByID(placement.CollectionID(d.Collection.ID)); ok {
		d.Policies = c.Policies
	}
	return d, nil
}
