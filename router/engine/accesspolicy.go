package engine

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
)

// checkAccessPolicy validates the row and field rules of a collection.
func checkAccessPolicy(_ context.Context, s *Session, _ *placement.View, collection string, body doc.Raw) *api.Error {
	// The first check may have seen a catalog without the current policy.
	if e := s.Authorize(api.KindAlter, &api.AlterRequest{Name: collection, Action: api.AlterSetPolicy}); e != nil || len(body) == 0 {
		return e
	}
	if _, err := access.Parse(body); err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the access policy is invalid: %v", collection, err)
	}
	return nil
}

// checkReplacement rejects a rename that takes the access policy from a name and puts other documents there.
// Grants stay with the name, so they would apply without the policy's limits.
func checkReplacement(v *placement.View, req *api.AlterRequest) *api.Error {
	check := func(from, to string) *api.Error {
		policy := PolicyBody(v, to, api.PolicyAccess)
		_, exists := v.Collection(from) // not for the retry of a completed replacement
		if !exists || policy == nil || policy.Equal(PolicyBody(v, from, api.PolicyAccess)) {
			return nil
		}
		return api.Refuse(api.CodeCollectionExists, "collection %s has an access policy that %s lacks, "+
			"and would lose it (give both the same policy with idb policy set, or remove it first)", to, from)
	}
	switch {
	case req.Action != api.AlterRename:
	case req.Rename == api.RenameReplace:
		return check(req.Name, req.To)
	case req.Rename == api.RenameSwap:
		return cmp.Or(check(req.Name, req.To), check(req.To, req.Name))
	}
	return nil
}

// PolicyBody returns the body of a collection's policy, or nil.
func PolicyBody(v *placement.View, collection, kind string) doc.Raw {
	if c, ok := v.Collection(collection); ok && c.Policy(kind) != nil {
		return c.Policy(kind).Body
	}
	return nil
}
