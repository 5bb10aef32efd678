package engine

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/session"
)

// What users cannot do to stream collections and derived collections.

// appendOnlyHook rejects every write to a stream collection but the next event of a stream.
type appendOnlyHook struct{}

func (appendOnlyHook) Applies(c *placement.Collection) bool {
	return c.Policy(api.PolicyStreams) != nil
}

// Sees includes restores, which can add events but not change them.
func (appendOnlyHook) Sees(hook.Origin) bool { return true }

func (appendOnlyHook) Before(_ context.Context, c *hook.Change) error {
	stream, version, ok := api.ParseEventID(c.ID)
	ok = ok && session.CheckStreamName(stream) == nil
	switch {
	case c.Origin == hook.Restore && ok && (c.Old == nil || bytes.Equal(c.Old, c.New)):
		return nil
	case c.Origin == hook.Erasure && c.New != nil, c.Origin.IsLink():
		return nil
	case c.Old != nil:
		return hook.Reject("the events of a stream collection cannot be changed or deleted (append another event)")
	}
	stored := api.EventOf(c.ID, c.New)
	event := api.NewEvent{Type: stored.Type, Data: stored.Data, Metadata: stored.Metadata}
	if !ok || c.Exists == nil || session.CheckEvent(&event) != nil || !bytes.Equal(c.New, event.Body(stream, version)) {
		return hook.Reject("a stream collection takes only appends (use idb stream append, or a client's Append)")
	}
	if version > 1 && !c.Exists(api.EventID(stream, version-1)) {
		return hook.Reject("the event would leave a gap in its stream")
	}
	return nil
}

// RejectReplacing returns an error if users cannot replace the documents of a collection.
func (r *Engine) RejectReplacing(v *placement.View, name string) *api.Error {
	if PolicyBody(v, name, api.PolicyStreams) != nil {
		return api.Refuse(api.CodeWriteRejected, "%s is a stream collection, whose events cannot be replaced (drop it first)", name)
	}
	if what := r.derived(v, name); what != "" {
		return api.Refuse(api.CodeWriteRejected, "%s is %s, which is read-only (drop it first)", name, what)
	}
	return router.RejectVault(v, name, "being replaced")
}

// checkReadOnly rejects the catalog changes that would break a stream collection or a derived one.
func (r *Engine) checkReadOnly(v *placement.View, req *api.AlterRequest) *api.Error {
	switch {
	case req.Action == api.AlterRename && req.Rename == api.RenameReplace:
		return r.RejectReplacing(v, req.To)
	case req.Action == api.AlterClone:
		if source, exists := v.Collection(req.To); exists {
			if what := r.copyRules.Excluded(source.Policies, definition.Clone); what != "" {
				return api.Refuse(api.CodeBadCollection, "%s is %s, which cannot be cloned (create another one)", req.To, what)
			}
		}
	}
	c, exists := v.Collection(req.Name)
	if !exists {
		return nil
	}
	switch spec := &req.Index.Spec; req.Action {
	case api.AlterCreateIndex:
		return r.CheckReadOnlyIndex(v, c, spec)
	case api.AlterExpireIndex:
		return r.CheckReadOnlyIndex(v, c, &api.IndexSpec{Expires: true})
	case api.AlterGlobalIndex:
		if x, ok := c.Index(spec.Name); ok && spec.Global {
			global := x.Spec
			global.Global = true
			return r.CheckReadOnlyIndex(v, c, &global)
		}
	case api.AlterDropIndex, api.AlterHideIndex:
		if c.Policy(api.PolicyStreams) != nil && spec.Name == positionIndex && (spec.Hidden || req.Action == api.AlterDropIndex) {
			return api.Refuse(api.CodeBadIndex, "%s: a stream collection needs the index %s to read events in commit order", c.Name, positionIndex)
		}
	}
	return nil
}

// CheckReadOnlyIndex rejects an index that a stream collection or a derived one cannot have.
func (r *Engine) CheckReadOnlyIndex(v *placement.View, c *placement.Collection, spec *api.IndexSpec) *api.Error {
	return checkReadOnlyIndex(c, r.derived(v, c.Name), spec)
}

func checkReadOnlyIndex(c *placement.Collection, derived string, spec *api.IndexSpec) *api.Error {
	// The entries of a unique or global index are derived before the commit, when an event has no position yet.
	byPosition := spec.ByValue() && (slices.Contains(spec.Include, api.EventPosition) || bytes.Contains(spec.Partial, []byte(api.EventPosition)) ||
		slices.ContainsFunc(spec.Fields, func(f api.IndexField) bool { return f.Path == api.EventPosition }))
	switch {
	case c.Policy(api.PolicyStreams) != nil && (spec.Expires || byPosition):
		return api.Refuse(api.CodeBadIndex, "%s: a stream collection cannot have a TTL index, nor a unique or global index on %s", c.Name, api.EventPosition)
	case derived != "" && (spec.Expires || spec.ByValue()):
		return api.Refuse(api.CodeBadIndex, "%s: %s cannot have a TTL, unique or global index", c.Name, derived)
	}
	return nil
}

// CheckIndexes checks the indexes of an existing collection that is about to get a policy.
func (r *Engine) CheckIndexes(c *placement.Collection, policy string) *api.Error {
	then := &placement.Collection{Name: c.Name, Policies: []api.Policy{{Kind: policy}}}
	for i := range c.Indexes {
		if e := checkReadOnlyIndex(then, r.policies[policy].Derived, &c.Indexes[i].Spec); e != nil {
			return e
		}
	}
	return nil
}
