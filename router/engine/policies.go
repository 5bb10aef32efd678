package engine

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
)

// PolicyKind is a kind of policy that a collection can have.
type PolicyKind struct {
	Name string
	// Check validates a body before it is proposed. An empty body is a removal. The session has the manage
	// permission on the collection, which may not exist yet.
	Check func(ctx context.Context, s *Session, v *placement.View, collection string, body doc.Raw) *api.Error
	// Copies says what each kind of copy does with the policy.
	Copies definition.Rule

	// Inert means that the policy changes no result of a read or a write.
	Inert bool
	// Derived is set if the feature computes the documents. It completes "the collection is". Such a collection
	// cannot be replaced, has no TTL, unique or global index, and is dropped as a view.
	Derived string
	// Allows, unless it is nil, returns why a collection with this policy cannot get another one.
	Allows func(c *placement.Collection, other api.PolicyChange) *api.Error
}

func (r *Engine) addPolicy(p PolicyKind) error {
	if _, taken := r.policies[p.Name]; taken || p.Name == "" || p.Check == nil {
		return fmt.Errorf("policy %q needs a new Name and Check", p.Name)
	}
	if err := p.Copies.Check(); err != nil {
		return fmt.Errorf("policy %s: %w", p.Name, err)
	}
	r.policies[p.Name], r.copyRules[p.Name] = p, p.Copies
	return nil
}

// derived returns the PolicyKind.Derived of a collection, or "".
func (r *Engine) derived(v *placement.View, name string) string {
	if c, exists := v.Collection(name); exists {
		for _, p := range c.Policies {
			if what := r.policies[p.Kind].Derived; what != "" {
				return what
			}
		}
	}
	return ""
}

// CheckPolicy validates the change of a registered kind of policy.
func (s *Session) CheckPolicy(ctx context.Context, v *placement.View, name string, change api.PolicyChange) *api.Error {
	if e := s.e.policies[change.Kind].Check(ctx, s, v, name, change.Body); e != nil {
		return e
	}
	c, exists := v.Collection(name)
	if !exists {
		return nil
	}
	for _, p := range c.Policies {
		if allows := s.e.policies[p.Kind].Allows; allows != nil {
			if e := allows(c, change); e != nil {
				return e
			}
		}
	}
	return nil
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

// AlterPolicy runs an AlterRequest that has a policy.
func (s *Session) AlterPolicy(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	return s.alterPolicies(ctx, req, nil)
}

func (s *Session) alterPolicies(ctx context.Context, req *api.AlterRequest, also []api.PolicyChange) (*api.Descriptor, *api.Error) {
	r, name, change := s.e, req.Name, req.Policy
	if e := router.CheckName(name); e != nil {
		return nil, e
	}
	_, known := r.policies[change.Kind]
	switch {
	case req.Action != api.AlterSetPolicy && (req.Action != api.AlterCreate || len(change.Body) == 0 || change.Conditional):
		return nil, api.Refuse(api.CodeBadRequest, "%s: this catalog change takes no policy, or only a new one", name)
	case !known:
		return nil, api.Refuse(api.CodeUnsupported, "%s: this server does not know the policy %.40q (upgrade it)", name, change.Kind)
	case !router.InDatabase("", name) || catalog.IsStored(name):
		return nil, api.Refuse(api.CodeBadCollection, "%s: a system collection cannot have a %s policy", name, change.Kind)
	}
	if err := placement.CheckCollectionOptions(req.Options, placement.LatestLevel); err != nil {
		return nil, api.Refuse(api.CodeBadCollection, "%s: %v", name, err)
	}
	if len(change.Body) > 0 {
		if err := CheckValue(change.Body, api.MaxPolicyBytes); err != nil {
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
	change = forLevel(v.Level, withStoredCollation(v, name, change))
	for i := range also {
		also[i] = forLevel(v.Level, also[i])
	}
	for _, p := range append([]api.PolicyChange{change}, also...) {
		if e := s.CheckPolicy(ctx, v, name, p); e != nil {
			return nil, e
		}
	}
	d, e := r.ProposeChange(ctx, req, "", placement.Command{SetPolicy: &placement.SetPolicy{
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
