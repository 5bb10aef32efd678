package engine

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/placement"
)

// A collection's default collation is a policy. A find inherits it in package exec. Pipelines and statements
// also compare strings at the gateway, so they inherit it here, and so do new indexes.

// DefaultCollation returns that of a collection, as far as this node knows, or nil.
func (s *Session) DefaultCollation(collection string) doc.Raw {
	return s.e.Opts.Placement.View().DefaultCollation(collection)
}

// checkCollationPolicy accepts the policy for an existing collection too, because a restore sets it last.
func checkCollationPolicy(_ context.Context, s *Session, v *placement.View, name string, body doc.Raw) *api.Error {
	order, err := collation.New(body)
	c, exists := v.Collection(name)
	switch old := v.DefaultCollation(name); {
	case err != nil:
		return api.Refuse(api.CodeBadPolicy, "%s: %v", name, err)
	case old != nil && !bytes.Equal(old, body):
		return api.Refuse(api.CodeCollectionExists, "collection %s exists with another default collation, which cannot be changed (copy it to a new collection)", name)
	case collation.IsTailored(body) && v.Level < placement.Level5:
		return needsLevel5(name + ": this default collation")
	case order == nil:
		return api.Refuse(api.CodeBadPolicy, "%s: a default collation needs a locale other than simple (omit it to compare strings by their bytes)", name)
	case exists && (c.Policy(api.PolicyStreams) != nil || c.Policy(api.PolicyKeyVault) != nil):
		return api.Refuse(api.CodeBadCollection, "%s: a stream collection or a key vault cannot have a default collation", name)
	case s.e.derived(v, name) != "":
		return api.Refuse(api.CodeBadCollection, "%s: %s cannot have a default collation", name, s.e.derived(v, name))
	}
	return nil
}

// withStoredCollation gives a change that repeats a collection's default collation the stored spelling.
func withStoredCollation(v *placement.View, name string, change api.PolicyChange) api.PolicyChange {
	if old := v.DefaultCollation(name); change.Kind == api.PolicyCollation && old != nil && collation.Equal(old, change.Body) {
		change.Body = old
	}
	return change
}

// isRespelled reports whether a collation states the same options as a stored one, some perhaps by default.
func isRespelled(stored, given doc.Raw) bool {
	return collation.Whole(stored).Equal(collation.Whole(given))
}

// indexCollatedIDs creates the index by which string IDs are unique and are found under a default collation.
// Other IDs have no entries, so their writes need no second partition.
func (s *Session) indexCollatedIDs(ctx context.Context, req *api.AlterRequest, body doc.Raw) *api.Error {
	strings, _ := doc.FromJSON([]byte(`{"_id": {"$gte": ""}}`))
	spec := api.IndexSpec{Name: api.CollatedIDIndex, Fields: []api.IndexField{{Path: doc.FieldID}}, Unique: true, Partial: strings, Collation: body}
	_, e := s.e.alter(ctx, &api.AlterRequest{Name: req.Name, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec}, RequestID: s.e.NewRequestID()})
	if e == nil && req.Action == api.AlterCreate {
		_, e = s.AwaitIndex(ctx, req.Name, spec.Name)
	}
	return e
}

// WithDefaultCollation returns a new index with its collection's default collation, unless it has its own. An
// index with a version is a copy, and the MongoDB port and the advisor have chosen the collation of theirs.
func WithDefaultCollation(x api.IndexInfo, inherited doc.Raw) api.IndexInfo {
	switch spec := &x.Spec; {
	case inherited == nil || spec.Version != 0 || x.Definition != nil || spec.IsAutomatic() || spec.Kind != "":
	case collation.Omitted(spec.Collation):
		spec.Collation = inherited
	case collation.Simple.Equal(spec.Collation):
		spec.Collation = nil
	}
	return x
}

// inheritCollation gives the query the default collation of the collection that it names. A view does not
// inherit that of its source.
func (c *Cursor) inheritCollation(collection string) {
	if collation.Omitted(c.query.Collation) {
		c.inheritsFrom, c.query.Collation = collection, c.session.DefaultCollation(collection)
	}
}

// checkInherited rejects a query whose first read has shown that this node's catalog was out of date.
func (c *Cursor) checkInherited(v *placement.View) *api.Error {
	name := c.inheritsFrom
	c.inheritsFrom = ""
	if _, exists := v.Collection(name); exists && !bytes.Equal(v.DefaultCollation(name), c.query.Collation) {
		return api.Refuse(api.CodeUnavailable, "%s was replaced by a collection with another default collation (retry)", name)
	}
	return nil
}
