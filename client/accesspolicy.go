package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// SetAccessPolicy sets or replaces the row and field rules of an existing collection, and returns their version.
// The policy is anything that a document can be; docs/policies.md has its format:
//
//	tasks.SetAccessPolicy(ctx, json.RawMessage(`{"roles": {"member": {"read": {"owner": "$$user.id"}}}}`))
//
// An invalid policy is an ErrBadRequest, and the old one stays. It needs the manage permission and cluster level 4.
func (c *Collection) SetAccessPolicy(ctx context.Context, policy any) (version uint64, err error) {
	body, err := encode(policy)
	if err != nil || len(body) == 0 { // an empty body would remove the policy
		return 0, refused(api.CodeBadPolicy, "set access policy", c.name, "", "the policy is not a document: %v", err)
	}
	p, err := c.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyAccess, Body: body})
	return p.Version, err
}

// AccessPolicy returns the collection's access policy and its version, or nil if it has none.
func (c *Collection) AccessPolicy(ctx context.Context) (policy Raw, version uint64, err error) {
	all, err := c.Policies(ctx)
	if p := api.FindPolicy(all, api.PolicyAccess); p != nil {
		return p.Body, p.Version, nil
	}
	return nil, 0, err
}

// RemoveAccessPolicy removes the access policy, so that permissions alone decide. It also succeeds if there is none.
func (c *Collection) RemoveAccessPolicy(ctx context.Context) error {
	_, err := c.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyAccess})
	return err
}

// AccessQuery asks what a user may do with a document, and AccessDecision is the response.
type (
	AccessQuery    = api.AccessQuery
	AccessDecision = api.AccessDecision
)

// CheckAccess evaluates permissions and access policies for an operation, and changes nothing. A query about
// another user, or with roles, groups or claims, needs the users permission.
func (db *DB) CheckAccess(ctx context.Context, q AccessQuery) (*AccessDecision, error) {
	reply, err := db.access(ctx, api.AccessRequest{Change: api.AccessCheck, Query: &q})
	if err == nil && reply.Decision == nil {
		return nil, refused(api.CodeUnsupported, "check access", q.Collection, q.ID, "the server sent no decision")
	}
	return reply.Decision, err
}
