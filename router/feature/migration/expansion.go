package migration

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/expand"
	"github.com/impossibledb/idb/router/engine/hook"
)

func checkExpansion(_ context.Context, s *engine.Session, v *placement.View, collection string, body doc.Raw) *api.Error {
	if e := s.Engine().RejectReplacing(v, collection); e != nil { // a migration could never end
		return e
	}
	if len(body) == 0 {
		return nil
	}
	if _, err := expand.Parse(body); err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the expansion is invalid: %v", collection, err)
	}
	return checkBothShapes(collection, engine.PolicyBody(v, collection, api.PolicyAccess), body)
}

// expansionHook keeps the two shapes of a document equal, or adds the marker to the result.
type expansionHook struct {
	cache *hook.Cache[expand.Expansion]
	marks bool
}

func (expansionHook) Applies(c *placement.Collection) bool {
	return c.Policy(api.PolicyExpansion) != nil
}

func (h expansionHook) Precedes(c *placement.Collection, stored, next doc.Raw) bool {
	x, err := h.cache.Get(c) // Before reports the error
	return err == nil && !h.marks && x.PrecedesBackfill(stored, next)
}

func (expansionHook) Sees(o hook.Origin) bool { return o != hook.Restore }

func (expansionHook) Passes(_ context.Context, _ *placement.Collection, _ string, body doc.Raw) bool {
	return body == nil
}

func (h expansionHook) Before(ctx context.Context, c *hook.Change) error {
	x, err := h.cache.Get(c.Collection)
	switch {
	case err != nil || c.New == nil:
		return err
	case h.marks:
		c.New = x.Mark(c.Old, c.New)
		return nil
	}
	body := c.New
	if c.Guard != nil && c.Guard.Reads() != nil {
		body, err = x.Written(ctx, c.ID, c.Old, c.Guard.Known(body), body)
	}
	if err == nil {
		body, err = x.Sync(ctx, c.ID, c.Old, body)
	}
	if err != nil {
		return cmp.Or(ctx.Err(), hook.Reject("migration %s: %v", x.Migration, err))
	}
	c.New = body
	return nil
}

func allowsBothShapes(c *placement.Collection, other api.PolicyChange) *api.Error {
	if other.Kind != api.PolicyAccess {
		return nil
	}
	return checkBothShapes(c.Name, other.Body, c.Policy(api.PolicyExpansion).Body)
}

// checkBothShapes rejects an expansion that copies a field to a name with weaker rules, or removes one
// that a filter needs. Both bodies are valid or empty.
func checkBothShapes(collection string, policy, expansion doc.Raw) *api.Error {
	if len(policy) == 0 || len(expansion) == 0 {
		return nil
	}
	p, err := access.Parse(policy)
	if err == nil {
		var x *expand.Expansion
		if x, err = expand.Parse(expansion); err == nil {
			err = x.Fits(p)
		}
	}
	if err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: %v", collection, err)
	}
	return nil
}
