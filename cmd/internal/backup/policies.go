package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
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

// restorePolicies comes after all documents, because a policy may name another collection. It sets all that it can.
func restorePolicies(ctx context.Context, to Target, parts []part) error {
	var failed []error
	for i := range parts {
		for _, p := range parts[i].Policies {
			if err := to.SetPolicy(ctx, parts[i].Name, p); err != nil {
				failed = append(failed, fmt.Errorf("%s: the documents are restored, but not the %s policy: %w", parts[i].Name, p.Kind, err))
			}
		}
	}
	return errors.Join(failed...)
}
