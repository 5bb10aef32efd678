package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Policies implements Source.
func (c Cluster) Policies(ctx context.Context, collection string) ([]api.Policy, error) {
	return c.Collection(collection).Policies(ctx)
}

// SetPolicy implements Target.
func (c Cluster) SetPolicy(ctx context.Context, collection string, p api.Policy) error {
	_, err := c.Collection(collection).SetPolicy(ctx, api.PolicyChange{Kind: p.Kind, Body: p.Body})
	return err
}

// undoPolicy puts back the policy that a revision has.
func (c *Collection) undoPolicy(r *api.Revision) {
	c.Policies = slices.DeleteFunc(slices.Clone(c.Policies), func(p api.Policy) bool { return p.Kind == r.Name })
	if r.Policy != nil {
		c.Policies = append(c.Policies, *r.Policy)
	}
}

// restorePolicies comes after all documents, because a policy may name another collection.
func restorePolicies(ctx context.Context, to Target, parts []part) error {
	for i := range parts {
		for _, p := range parts[i].Policies {
			if err := to.SetPolicy(ctx, parts[i].Name, p); err != nil {
				return fmt.Errorf("%s: the documents are restored, but not the %s policy: %w", parts[i].Name, p.Kind, err)
			}
		}
	}
	return nil
}
