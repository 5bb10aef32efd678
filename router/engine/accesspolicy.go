package engine

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// checkAccessPolicy validates the row and field rules of a collection.
func checkAccessPolicy(_ context.Context, s *Session, v *placement.View, collection string, body doc.Raw) *api.Error {
	// The first check may have seen a catalog without the current policy.
	if e := s.Authorize(api.KindAlter, &api.AlterRequest{Name: collection, Action: api.AlterSetPolicy}); e != nil || len(body) == 0 {
		return e
	}
	p, err := access.Parse(body)
	if err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the access policy is invalid: %v", collection, err)
	}
	if _, versioned := doc.Field(body, "version"); versioned && v.Level < placement.Level5 {
		return needsLevel5(collection + ": an access policy with a version")
	}
	for _, l := range p.Lookups(collection) {
		if e := s.checkLookup(v, &l); e != nil {
			return api.Refuse(e.Code, "%s: the lookup %s: %s", collection, l.Name, e.Message)
		}
	}
	return nil
}

// checkLookup requires the permission to read all that a lookup may. Its collection need not exist yet.
func (s *Session) checkLookup(v *placement.View, l *access.Lookup) *api.Error {
	switch {
	case router.CheckName(l.Collection) != nil || IsSystem(l.Collection):
		return api.Refuse(api.CodeBadPolicy, "%.300q is not the name of a user's collection", l.Collection)
	case v.ViewNamed(l.Collection) != nil:
		return api.Refuse(api.CodeBadPolicy, "%s is a view (use a collection or a materialized view)", l.Collection)
	}
	if scope := s.e.Auth.ScopeOf(s.caller); !scope.Has(api.RightRead, l.Collection) {
		return scope.Denial(api.RightRead, l.Collection)
	}
	return router.RejectVault(v, l.Collection, "lookups")
}

func needsLevel5(what string) *api.Error {
	return api.Refuse(api.CodeUnsupported, "%s needs cluster level 5 (upgrade all nodes, then run idb cluster finalize)", what)
}

// checkReplacement rejects a rename that takes the access policy from a name and puts other documents there.
// Grants stay with the name, so they would apply without the policy's limits. From Level5 on the name keeps its policy.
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
	case req.Action != api.AlterRename || v.Level >= placement.Level5:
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
