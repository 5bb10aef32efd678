package engine

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/session"
)

// errWasDuplicate stands for a cause that a retry cannot find. A client could take errIDExists to mean that its
// document is stored.
var errWasDuplicate = api.Refuse(api.CodeDuplicateValue, "an earlier attempt found a duplicate key, and did not insert the document")

// findDuplicates returns an error for each document whose ID or unique value belongs to a stored document, or to an
// earlier one without an error. It may miss some, which the commit then rejects.
func (b *batch) findDuplicates(ctx context.Context, tx *session.Tx, collection string, some []Insertion) ([]error, error) {
	ids := make([]string, len(some))
	for i := range some {
		ids[i] = some[i].ID
	}
	// A user who may only write learns of an existing ID from the commit.
	stored, err := tx.GetMany(ctx, collection, ids)
	if unlessMissing(err) != nil && router.CodeOf(err) != api.CodeNotAllowed {
		return nil, err
	}
	var values map[int][]api.UniqueValue
	if stored != nil {
		values = b.uniqueValuesOf(ctx, collection, some)
	}
	causes := make([]error, len(some))
	inserted, holders := map[string]bool{}, map[string]string{}
	for i, id := range ids {
		var cause *api.Error
		if stored != nil && stored[i] != nil || inserted[id] {
			cause = errIDExists
		}
		for _, v := range values[i] {
			if holder, held := holders[v.Key]; held {
				v.Error = v.Duplicate(router.Subject{Collection: collection, ID: id}.String(), router.ShowID(holder))
			}
			cause = cmp.Or(cause, v.Error)
		}
		if cause != nil {
			causes[i] = cause
			continue
		}
		inserted[id] = true
		for _, v := range values[i] {
			holders[v.Key] = id
		}
	}
	return causes, nil
}

// uniqueValuesOf returns the unique values of documents by their positions, or nil if only a commit can check them.
// A hook or an access policy may change a document, or reject it first. An interactive transaction checks its own writes.
func (b *batch) uniqueValuesOf(ctx context.Context, collection string, some []Insertion) map[int][]api.UniqueValue {
	e := b.s.e
	view := e.Opts.Placement.View()
	if view.Level < placement.Level5 { // an older node would report every recorded duplicate as one of the ID
		return nil
	}
	c, ok := view.Collection(collection)
	if !ok || b.Tx != nil || unique.SetOf(c) == nil {
		return nil
	}
	if len(e.Commits.Hooks.For(c, hook.WriterOf(ctx).Origin)) > 0 || e.Auth.ScopeOf(b.s.caller).Rules(collection) != nil {
		return nil
	}
	req := api.UniqueValuesRequest{Collection: collection, Docs: make([]api.Document, len(some))}
	for i := range some {
		req.Docs[i] = api.Document{ID: some[i].ID, Body: some[i].Body}
	}
	reply, failed := b.s.UniqueValues(ctx, &req)
	if failed != nil {
		return nil
	}
	values := map[int][]api.UniqueValue{}
	for _, v := range reply.Values {
		values[int(v.Doc)] = append(values[int(v.Doc)], v)
	}
	return values
}

// explainDuplicates is findDuplicates for a retry. A session record has the positions of the duplicates, and not
// their causes. A cause is nil if the conflicting document is gone, or cannot be read.
func (b *batch) explainDuplicates(ctx context.Context, collection string, some []Insertion) []error {
	tx := b.s.Begin(session.Options{ReadOnly: true, Latest: true})
	defer tx.Rollback(ctx)
	causes, err := b.findDuplicates(ctx, tx, collection, some)
	if err != nil {
		return make([]error, len(some))
	}
	return causes
}
