package engine

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
)

// Below cluster level 4, index definitions and views are documents that older nodes read and write too
// (catalog.StoredIndexes). While those collections exist, readers get the catalog as if they were folded.
// From level 4 on, finalize or the next change folds them, each in one entry of the placement group.

// currentCatalog is refresh with the stored definitions of one name, or of all.
func (r *Engine) currentCatalog(ctx context.Context, name string, indexes bool) (*placement.View, *api.Error) {
	for {
		v, e := r.CurrentView(ctx, name)
		if e != nil || catalog.IsStored(name) {
			return v, e
		}
		folds, e := r.readStored(ctx, v, name, indexes)
		if e != nil && e.Code == api.CodeCollectionNotFound {
			continue // they were folded meanwhile
		}
		for _, f := range folds {
			v, _ = v.Preview(placement.Command{Fold: f})
		}
		return v, e
	}
}

// catalogToChange returns the catalog that a change of one name starts from.
func (r *Engine) catalogToChange(ctx context.Context, name string) (*placement.View, *api.Error) {
	for {
		v, e := r.CurrentView(ctx, name)
		if e != nil {
			return nil, e
		}
		if v.Level < placement.Level4 {
			return r.currentCatalog(ctx, name, true)
		}
		folds, e := r.readStored(ctx, v, "", true)
		for _, f := range folds {
			if e == nil {
				_, e = r.ProposeCatalog(ctx, router.Subject{}, f.Request, router.FixedCommand(placement.Command{Fold: f}))
			}
		}
		if e == nil || e.Code != api.CodeCollectionNotFound {
			return v, e
		}
	}
}

func (r *Engine) rejectStoredView(ctx context.Context, v *placement.View, name string) *api.Error {
	if _, stored := v.Collection(catalog.StoredViews); !stored {
		return nil
	}
	v, e := r.currentCatalog(ctx, name, false)
	if e != nil {
		return e
	}
	if _, exists := v.Collection(name); !exists && v.ViewNamed(name) != nil {
		return &api.Error{Code: api.CodeBadCollection, Message: placement.IsView(name), Mongo: placement.MongoIsView}
	}
	return nil
}

// readStored reads the definitions of one name, or all. The error is CodeCollectionNotFound if v is outdated.
func (r *Engine) readStored(ctx context.Context, v *placement.View, name string, indexes bool) (folds []*placement.Fold, e *api.Error) {
	_, isCollection := v.Collection(name)
	if c, ok := v.Collection(catalog.StoredViews); ok && !isCollection {
		f := &placement.Fold{Source: c.ID, Request: r.NewRequestID()}
		docs, e := r.storedDocuments(ctx, c.Name, name)
		if e != nil {
			return nil, e
		}
		for _, d := range docs {
			f.Views = append(f.Views, catalog.View(d.ID, d.Body))
		}
		folds = append(folds, f)
	}
	if c, ok := v.Collection(catalog.StoredIndexes); ok && indexes && (isCollection || name == "") {
		f := &placement.Fold{Source: c.ID, Request: r.NewRequestID()}
		docs, e := r.storedDocuments(ctx, c.Name, name)
		if e != nil {
			return nil, e
		}
		for _, d := range docs {
			x, err := catalog.StoredIndex(d.ID, d.Body)
			if err != nil {
				return nil, api.Refuse(api.CodeBadIndex, "%v", err)
			}
			x.CreatedAt = d.CreatedAt
			f.Indexes = append(f.Indexes, placement.FoldedIndex{Collection: catalog.StoredCollection(d.ID), IndexInfo: x})
		}
		folds = append(folds, f)
	}
	return folds, nil
}

func (r *Engine) storedDocuments(ctx context.Context, source, name string) (docs []api.Document, e *api.Error) {
	req := &api.ScanRequest{Collection: source}
	if name != "" && source == catalog.StoredViews {
		reply, e := r.Reads.Get(ctx, &api.GetRequest{Collection: source, IDs: []string{name}})
		if e == nil {
			e = reply.Results[0].Error
		}
		if e == nil {
			return []api.Document{reply.Results[0].Doc}, nil
		} else if e.Code == api.CodeNotFound {
			e = nil
		}
		return nil, e
	} else if name != "" {
		req.Prefix = name + "/"
	}
	take := func(m api.Message) error {
		for _, d := range m.(*api.ScanPage).Docs {
			if d.Body = bytes.Clone(d.Body); name == "" || catalog.StoredCollection(d.ID) == name {
				docs = append(docs, d)
			}
		}
		return nil
	}
	for {
		last, e := r.Reads.Scan(ctx, nil, req, take)
		if e != nil {
			return nil, e
		}
		if _ = take(last); len(last.Cursor) == 0 {
			return docs, nil
		}
		req.Cursor = last.Cursor
	}
}

// changeStored makes a change below level 4. The placement group gets the part that it knows, and the
// documents get the rest. An interruption leaves an index without a definition, which is still listed.
func (r *Engine) changeStored(ctx context.Context, before *placement.View, req *api.AlterRequest, indexName string, c placement.Command) (*api.Descriptor, *api.Error) {
	name := req.Name
	after, result := before.Preview(c)
	old, _ := indexNamed(before, name, indexName)
	now, _ := indexNamed(after, name, indexName)
	_, existed := before.Collection(name)
	onlyStored := c.SetView != nil || c.CreateIndex != nil && c.CreateIndex.Unbuilt || c.CreateIndex == nil && old.Unbuilt
	if result.Code != api.CodeOK && (onlyStored || result.Code == api.CodeIndexExists || !existed && before.ViewNamed(name) != nil) {
		return nil, r.ToError(result.Err(), router.Subject{Collection: name})
	}
	d, e := changed(after, name, indexName), (*api.Error)(nil)
	switch {
	case c.SetView != nil && d.View == nil:
		e = r.store(ctx, catalog.StoredViews, name, nil)
	case c.SetView != nil:
		e = r.store(ctx, catalog.StoredViews, name, catalog.ViewOptions(d.View.On, d.View.Pipeline, d.View.Collation))
	case c.CreateCollection != nil && !existed:
		e = r.forgetStored(ctx, name)
	case old.Definition != nil && now.Definition == nil:
		id, _, _ := catalog.StoreIndex(name, old.Definition)
		e = r.store(ctx, catalog.StoredIndexes, id, nil)
	}
	if e == nil && !onlyStored {
		if c.CreateIndex != nil {
			c.CreateIndex.Definition = nil
		}
		d, e = r.ProposeChange(ctx, req, indexName, c)
	}
	switch {
	case e == nil && c.DropCollection != nil:
		e = r.forgetStored(ctx, name)
	case e == nil && catalog.Defined(&now) && !slices.Equal(catalog.Definition(&now), old.Definition):
		id, body, err := catalog.StoreIndex(name, catalog.Definition(&now))
		if err != nil {
			return nil, api.Refuse(api.CodeBadIndex, "%s: %v", name, err)
		}
		d.Indexes[0].Definition = now.Definition
		e = r.store(ctx, catalog.StoredIndexes, id, body)
	}
	return d, e
}

// forgetStored deletes the index definitions of a collection that does not exist.
func (r *Engine) forgetStored(ctx context.Context, name string) *api.Error {
	if _, stored := r.Opts.Placement.View().Collection(catalog.StoredIndexes); !stored {
		return nil
	}
	docs, e := r.storedDocuments(ctx, catalog.StoredIndexes, name)
	for i := 0; i < len(docs) && e == nil; i++ {
		e = r.store(ctx, catalog.StoredIndexes, docs[i].ID, nil)
	}
	return e
}

// store writes a document, or deletes it if body is nil.
func (r *Engine) store(ctx context.Context, source, id string, body doc.Raw) *api.Error {
	_, c, e := r.LookupCollection(ctx, source)
	if e != nil && e.Code == api.CodeCollectionNotFound {
		if _, e = r.alter(ctx, &api.AlterRequest{Name: source, Action: api.AlterCreate, RequestID: r.NewRequestID()}); e == nil {
			_, c, e = r.LookupCollection(ctx, source)
		}
	}
	if e != nil {
		return e
	}
	item := api.WriteItem{Op: api.OpPut, ID: id, Body: body, RequestID: r.NewRequestID()}
	if body == nil {
		item.Op = api.OpDelete
	}
	reply, e := r.Writes.InternalWrite(ctx, &api.WriteRequest{Collection: source, Number: uint32(c.ID), Items: []api.WriteItem{item}})
	if e == nil && reply.Results[0].Error != nil && reply.Results[0].Error.Code != api.CodeNotFound {
		e = reply.Results[0].Error
	}
	// A fold reads the documents after the level has risen, so it has every write that came before.
	v, unknown := r.CurrentView(ctx, source)
	if unknown != nil || v.Level >= placement.Level4 {
		return api.Refuse(api.CodeOutcomeUnknown, "%s: the cluster may have been finalized during the change (repeat it)", id)
	}
	return e
}

// buildStored folds the stored definitions after an upgrade, and starts to build the text and geospatial ones.
// It adds what it did to the reply. If it is interrupted, another finalize does the rest.
func (r *Engine) buildStored(ctx context.Context, reply *api.MembersReply) *api.Error {
	if _, e := r.catalogToChange(ctx, "the catalog"); e != nil {
		return e
	}
	v, e := r.CurrentView(ctx, "the catalog") // with what was folded
	if e != nil {
		return e
	}
	for c := range v.Collections.All() {
		for i := range c.Unbuilt {
			x, ok := catalog.Buildable(&c.Unbuilt[i])
			if !ok || c.Dropping() {
				continue
			}
			_, e := r.change(ctx, v, &api.AlterRequest{Name: c.Name, Action: api.AlterCreateIndex, Index: x, RequestID: r.NewRequestID()})
			switch {
			case e == nil:
				reply.Text += fmt.Sprintf("\nbuilding the index %s of %s (see idb index list %[2]s)", x.Spec.Name, c.Name)
			case e.Code == api.CodeBadIndex || e.Code == api.CodeIndexExists || e.Code == api.CodeCollectionNotFound:
				reply.Text += fmt.Sprintf("\nthe index %s is not built: %s", x.Spec.Name, e.Message)
			default:
				return e
			}
		}
	}
	return nil
}
