package access

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// The fields of the document that an update rule is about.
const (
	oldVersion = "old"
	newVersion = "new"
)

// operations has the rules for inserts, updates and deletes, which narrow the write filter. A role allows an
// operation only in the documents of its own write filter.
type operations struct {
	insert, delete *query.Filter // nil: all documents
	updates        []updateRule  // one of them must allow an update; nil: all are allowed
	updated        *query.Filter // the write filter without the roles that may only insert; nil: all documents
}

type updateRule struct {
	write  *query.Filter // of the old version
	change *query.Filter // of both versions
}

func (r *rule) hasOperations() bool { return r.insert != nil || r.update != nil || r.delete != nil }

// combineOperations combines the rules of a user's roles, which have no variables.
func combineOperations(roles []rule) (o operations) {
	if !slices.ContainsFunc(roles, func(r rule) bool { return r.hasOperations() }) {
		return o
	}
	var inserts, deletes, updated []doc.Raw
	for _, r := range roles {
		inserts = append(inserts, narrowed(r.write, r.insert))
		deletes = append(deletes, narrowed(r.write, r.delete))
		o.updates = append(o.updates, updateRule{compileFilter(r.write), compileFilter(r.update)})
		if !r.insertsOnly {
			updated = append(updated, r.write)
		}
	}
	if len(updated) < len(roles) {
		o.updated = compileFilter(anyOf(updated))
	}
	o.insert, o.delete = compileFilter(anyOf(inserts)), compileFilter(anyOf(deletes))
	return o
}

// narrowed is allOf that keeps a filter without matches recognizable.
func narrowed(write, operation doc.Raw) doc.Raw {
	if noDocuments.Equal(write) || noDocuments.Equal(operation) {
		return noDocuments
	}
	return allOf(write, operation)
}

// allowsUpdate evaluates the update rules.
func (o *operations) allowsUpdate(old, next *api.Document) bool {
	if !matches(o.updated, next) {
		return false
	}
	var both *api.Document
	for _, u := range o.updates {
		if !matches(u.write, old) {
			continue
		}
		if both == nil && u.change != nil {
			before, after := doc.AppendForeign(nil, next.ID, old.Body), doc.AppendForeign(nil, next.ID, next.Body)
			both = &api.Document{Body: merge(object(oldVersion, before), object(newVersion, after))}
		}
		if matches(u.change, both) {
			return true
		}
	}
	return o.updates == nil
}

// Operation returns the filters of api.AccessInsert, AccessUpdate or AccessDelete, one of which must match beside the
// write filter. A nil filter matches all documents. The result is nil if there are no rules for single operations.
func (r *Rules) Operation(name string) (filters []*query.Filter) {
	if r == nil || r.operations.updates == nil {
		return nil
	}
	switch name {
	case api.AccessInsert:
		filters = append(filters, r.operations.insert)
	case api.AccessDelete:
		filters = append(filters, r.operations.delete)
	case api.AccessUpdate, api.AccessReplace:
		for _, u := range r.operations.updates {
			if !MatchesNothing(u.write) {
				filters = append(filters, u.change)
			}
		}
	}
	return filters
}

// Protects reports whether a field, one of its parents or a field in it is hidden, masked or read-only.
func (r *Rules) Protects(field string) bool {
	return r != nil && slices.ContainsFunc(slices.Concat(r.Hidden, r.Masked, r.ReadOnly), overlapping(field))
}

// AllowsAction reports whether the filters allow a change that a reference makes. A nil body is a delete.
func (r *Rules) AllowsAction(stored api.Document, next doc.Raw, now uint64) bool {
	g := r.Guard(stored.ID, stored, now)
	if g.Visible.Body == nil || !r.CanWrite(&stored) {
		return false
	}
	if next == nil {
		return r == nil || matches(r.operations.delete, &stored)
	}
	return g.Admit(next) == nil
}
