package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router/definition"
)

// Policies implements Source and Target.
func (c Cluster) Policies(ctx context.Context, collection string) ([]api.Policy, error) {
	return c.Collection(collection).Policies(ctx)
}

// SetPolicy implements Target.
func (c Cluster) SetPolicy(ctx context.Context, collection string, p api.Policy) error {
	_, err := c.Collection(collection).SetPolicy(ctx, api.PolicyChange{Kind: p.Kind, Body: p.Body})
	if err != nil || p.Kind != api.PolicyReferences {
		return err
	}
	all, err := reference.Decode(p.Body)
	for _, r := range all {
		if err == nil && r.State != reference.Failed {
			err = c.Collection(collection).AwaitReference(ctx, r.Field)
		}
	}
	return err
}

// rename gives a restored collection another name. It keeps only its references to itself: the copy must neither
// restrict nor follow the deletes in other collections.
func (c *Collection) rename(name string, say func(string, ...any)) {
	c.Policies = slices.Clone(c.Policies)
	if p := api.FindPolicy(c.Policies, api.PolicyReferences); p != nil {
		all, _ := reference.Decode(p.Body) // the cluster has validated it
		var own []reference.Reference
		for _, r := range all {
			if r.To != c.Name {
				say("%s: the copy does not get the reference of %s to %s", name, r.Field, r.To)
				continue
			}
			r.To = name
			own = append(own, r)
		}
		p.Body = reference.Encode(own)
	}
	c.Name = name
}

// undoPolicy puts back the policy that a revision has.
func (c *Collection) undoPolicy(r *api.Revision) {
	c.Policies = slices.DeleteFunc(slices.Clone(c.Policies), func(p api.Policy) bool { return p.Kind == r.Name })
	if r.Policy != nil {
		c.Policies = append(c.Policies, *r.Policy)
	}
}

// descriptor returns the definition for a plan. Its indexes have only their names, because apply has the rest.
func (c *Collection) descriptor(noIndexes bool) *api.Descriptor {
	d := &api.Descriptor{Collection: api.CollectionInfo{Name: c.Name, Options: c.Options.Client().Exact(), Audited: c.Audited}, Policies: c.Policies}
	for i := 0; i < len(c.Indexes) && !noIndexes; i++ {
		d.Indexes = append(d.Indexes, api.IndexInfo{Spec: api.IndexSpec{Name: c.Indexes[i].Name}})
	}
	return d
}

// apply makes changes of a plan, and stops at an error.
func (r *restoring) apply(ctx context.Context, p *part, changes []definition.Change) (err error) {
	for _, x := range changes {
		switch x.Action {
		case api.AlterCreate:
			_, err = r.to.CreateCollection(ctx, p.Name, x.Options)
		case api.AlterCreateIndex:
			i := slices.IndexFunc(p.Indexes, func(stored Index) bool { return stored.Name == x.Index.Spec.Name })
			err = r.to.CreateIndex(ctx, p.Name, p.Indexes[i].Client())
		case api.AlterSetPolicy:
			err = r.setPolicy(ctx, p.Name, api.Policy{Kind: x.Policy.Kind, Body: x.Policy.Body})
		case definition.SetAudit:
			err = restoreAudit(ctx, r.to, p, r.Say)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setPolicy keeps an access policy that the name has already, because that of the backup may be weaker.
func (r *restoring) setPolicy(ctx context.Context, name string, p api.Policy) error {
	if p.Kind != api.PolicyAccess {
		return r.to.SetPolicy(ctx, name, p)
	}
	have, err := r.to.Policies(ctx, name)
	switch own := api.FindPolicy(have, p.Kind); {
	case err != nil:
		return err
	case own == nil:
		return r.to.SetPolicy(ctx, name, p)
	case !bytes.Equal(own.Body, p.Body):
		r.Say("%s: keeps its access policy, which differs from that of the backup (to get that one, first run idb policy remove %[1]s)", name)
	}
	return nil
}

// finish sets the policies that come after all documents, and then the postponed TTL indexes. It sets all that it can.
func (r *restoring) finish(ctx context.Context, parts []part) error {
	var failed []error
	unprotected := definition.Referenced{}
	for i := range parts {
		for _, x := range parts[i].plan.Last {
			if err := r.apply(ctx, &parts[i], []definition.Change{x}); err != nil {
				failed = append(failed, fmt.Errorf("%s: the documents are restored, but not the %s policy: %w", parts[i].Name, x.Policy.Kind, err))
				unprotected.Add([]api.Policy{{Kind: x.Policy.Kind, Body: x.Policy.Body}})
			}
		}
	}
	failed = append(failed, r.startExpiry(ctx, parts, unprotected))
	return errors.Join(failed...)
}
