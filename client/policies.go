package client

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Policies returns the rules of the collection in their stored form, by kind. It is for tools that copy a
// collection. It needs the read or the manage permission.
func (c *Collection) Policies(ctx context.Context) ([]api.Policy, error) {
	d, err := c.describePolicies(ctx, false)
	return d.Policies, err
}

// PolicyHistory returns the versions of one kind of policy that the cluster keeps, oldest first. The last
// one is the current version; its body is empty if the policy was removed. An empty kind returns all kinds.
func (c *Collection) PolicyHistory(ctx context.Context, kind string) ([]api.Policy, error) {
	d, err := c.describePolicies(ctx, true)
	return slices.DeleteFunc(append(d.PolicyHistory, d.Policies...), func(p api.Policy) bool { return kind != "" && p.Kind != kind }), err
}

// SetPolicy sets or removes a policy, and returns its current version, which is zero after a removal. Once
// it has returned, no write that ignores the change commits. It needs cluster level 4.
func (c *Collection) SetPolicy(ctx context.Context, change api.PolicyChange) (api.Policy, error) {
	d, err := c.db.alter(ctx, "set "+change.Kind, api.AlterRequest{Name: c.name, Action: api.AlterSetPolicy, Policy: change})
	if p := d.Policy(change.Kind); p != nil {
		return *p, err
	}
	return api.Policy{}, err
}

// Describe describes one collection or view, or all of them, with the parts that the request selects.
func (db *DB) Describe(ctx context.Context, req api.DescribeRequest) ([]api.Descriptor, error) {
	return db.describeDatabase(ctx, "describe", "", req)
}

func (c *Collection) describePolicies(ctx context.Context, history bool) (api.Descriptor, error) {
	const op = "describe"
	if c.name == "" { // it would describe all collections
		return api.Descriptor{}, refused(api.CodeBadCollection, op, c.name, "", "the collection has no name")
	}
	var reply api.DescribeReply
	err := c.db.control(ctx, op, api.KindDescribe, &api.DescribeRequest{Name: c.name, Policies: true, PolicyHistory: history}, &reply)
	if err != nil || len(reply.Descriptors) == 0 {
		return api.Descriptor{}, err
	}
	if reply.Descriptors[0].Redacted {
		return api.Descriptor{}, refused(api.CodeNotAllowed, op, c.name, "", "its policies need the permission read or manage")
	}
	return reply.Descriptors[0], nil
}
