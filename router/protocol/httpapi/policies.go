package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/auth"
)

func policyRoutes() []*route {
	const policyPath = collectionPath + "/policy"
	return []*route{
		endpoint("GET "+policyPath, "getPolicy", "Read the access policy of a collection", getPolicy),
		mutation("PUT "+policyPath, "setPolicy", "Set or replace the access policy", setPolicy),
		mutation("DELETE "+policyPath, "removePolicy", "Remove the access policy", removePolicy).returns(http.StatusNoContent),
		endpoint("POST "+collectionPath+"/access", "checkAccess", "Check whether an operation is allowed, without running it", checkAccess).
			reads(),
	}
}

type policyInfo struct {
	Version uint64 `json:"version"`
	Policy  object `json:"policy"`
}

func describePolicy(d *api.Descriptor) (*policyInfo, error) {
	p := d.Policy(api.PolicyAccess)
	if p == nil {
		return nil, api.Refuse(api.CodeNotFound, "%s has no access policy", d.Collection.Name)
	}
	return &policyInfo{p.Version, p.Body}, nil
}

func getPolicy(ctx context.Context, c *call, in *inCollection) (*policyInfo, error) {
	d, err := c.policiesOf(ctx, in)
	if err != nil {
		return nil, err
	}
	return describePolicy(d)
}

// policiesOf describes a collection with its policies.
func (c *call) policiesOf(ctx context.Context, in *inCollection) (*api.Descriptor, error) {
	name := string(in.Collection)
	reply, e := c.session.Describe(ctx, &api.DescribeRequest{Name: name, Policies: true})
	switch {
	case e != nil:
		return nil, e
	case reply.Descriptors[0].Redacted:
		return nil, auth.Denial(c.server.o.Engine.Auth.ScopeOf(c.session.Principal()).User(), api.RightRead, name)
	}
	return &reply.Descriptors[0], nil
}

type setPolicyRequest struct {
	collectionChange
	IfVersion *uint64 `json:"ifVersion,omitzero" doc:"Only if the policy is at this version; 0: only if there is none"`
	Policy    object  `body:"policy" example:"{\"roles\": {\"*\": {\"read\": {\"owner\": \"$$user.id\"}}}}" doc:"/docs/policies has the format"`
}

func setPolicy(ctx context.Context, c *call, in *setPolicyRequest) (*policyInfo, error) {
	change := api.PolicyChange{Kind: api.PolicyAccess, Body: in.Policy}
	if in.IfVersion != nil {
		change.Conditional, change.IfVersion = true, *in.IfVersion
	}
	d, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterSetPolicy, Policy: change})
	if e != nil {
		return nil, e
	}
	return describePolicy(d)
}

func removePolicy(ctx context.Context, c *call, in *collectionChange) (*noContent, error) {
	_, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyAccess}})
	return c.noContent(e)
}

type checkAccessRequest struct {
	inCollection
	Operation string     `json:"operation" enum:"read,insert,update,replace,delete"`
	ID        documentID `json:"id,omitzero" doc:"Without it and a document: any document"`
	Document  object     `json:"document,omitzero" doc:"The inserted document, or one in place of the stored one"`
	Change    value      `json:"change,omitzero" doc:"The update, or the replacement"`
	User      string     `json:"user,omitzero" doc:"By default the caller. This member and the next three need the users permission"`
	Groups    []string   `json:"groups,omitzero"`
	Roles     []string   `json:"roles,omitzero" doc:"In place of the user's"`
	Claims    object     `json:"claims,omitzero"`
}

type accessDecision struct {
	Allowed  bool     `json:"allowed"`
	Reason   string   `json:"reason,omitzero"`
	Rules    []string `json:"rules,omitempty"`
	Document object   `json:"document,omitempty" doc:"Of an allowed read, as the user sees it"`
}

func checkAccess(ctx context.Context, c *call, in *checkAccessRequest) (*accessDecision, error) {
	reply, e := c.session.Access(ctx, &api.AccessRequest{Change: api.AccessCheck, Query: &api.AccessQuery{
		User: in.User, Groups: in.Groups, Roles: in.Roles, Claims: in.Claims,
		Operation: in.Operation, Collection: string(in.Collection), ID: string(in.ID), Document: in.Document, Change: in.Change,
	}})
	if e != nil {
		return nil, e
	}
	d := reply.Decision
	return &accessDecision{d.Allowed, d.Reason, d.Rules, d.Document}, nil
}
