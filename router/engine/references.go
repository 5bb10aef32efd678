package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
)

// checkReferences validates references. A new or changed one needs the manage permission on its
// target too: it restricts deletes there, and reveals which documents exist.
func checkReferences(_ context.Context, s *Session, v *placement.View, collection string, body doc.Raw) *api.Error {
	all, err := reference.Decode(body)
	if err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: %v", collection, err)
	}
	var current []reference.Reference
	if c, ok := v.Collection(collection); ok {
		current = c.References()
	}
	for _, r := range all {
		if e := router.CheckName(r.To); e != nil {
			return e
		}
		old := reference.Find(current, r.Field)
		if r.State == reference.Failed && old == nil { // it is never enforced, and may name a temporary collection
			continue
		}
		if !router.InDatabase("", r.To) || catalog.IsStored(r.To) {
			return api.Refuse(api.CodeBadPolicy, "%s: the field %s cannot reference the system collection %s", collection, r.Field, r.To)
		}
		if old != nil && old.To == r.To && old.OnDelete == r.OnDelete {
			continue
		}
		if e := s.e.Auth.Authorize(s.caller, api.KindAlter, &api.AlterRequest{Name: r.To, Action: api.AlterSetPolicy}); e != nil {
			return e
		}
	}
	return nil
}

// checkCascades validates the list of references that observe the access policy.
func checkCascades(_ context.Context, _ *Session, v *placement.View, collection string, body doc.Raw) *api.Error {
	if _, err := reference.DecodeChecked(body); err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: %v", collection, err)
	}
	if v.Level < placement.Level5 {
		return needsLevel5(collection + ": a reference that observes the access policy")
	}
	return nil
}
