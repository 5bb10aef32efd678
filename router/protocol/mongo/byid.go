package mongo

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// findsID is the ID of the document that a find asks for, if a get answers it; else it is empty.
func (c *call) findsID() string {
	if c.at != 0 || c.isComputed() {
		return ""
	}
	for _, f := range c.list[1:] {
		switch f.name {
		case "filter", "limit", "batchSize", "singleBatch":
		case "projection":
			if !onlySelects(f.value) {
				return ""
			}
		case "collation":
			return ""
		default:
			if _, common := everywhere[f.name]; !common && !saysNothing(f.value) {
				return ""
			}
		}
	}
	return engine.OnlyID(c.get("filter"))
}

// onlySelects reports whether a projection includes or excludes fields, and does nothing else.
func onlySelects(projection doc.Raw) bool {
	for it := projection.Iter(); it.Next(); {
		isFlag := it.Value().Kind() == doc.KindBool || isNumber(it.Value())
		if !isFlag || bytes.ContainsRune(it.Key(), '$') {
			return false
		}
	}
	return true
}

// getServes reports whether a get finds what a query by ID would: not in a view, and not under a collation.
func (c *call) getServes(ctx context.Context, name string) bool {
	if c.get("projection").Len() > 0 && !c.engine.GetsLikeFinds(name) {
		return false
	}
	lookUp := c.engine.View
	if t := c.session.txn; t != nil {
		lookUp = t.View
	}
	if view, err := lookUp(ctx, name); view != nil || err != nil {
		return false
	}
	return c.engine.DefaultCollation(name) == nil || !collation.HasText(fieldOf(c.get("filter"), doc.FieldID))
}

// saysNothing is whether an option is as if it were left out.
func saysNothing(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindMap:
		return v.Len() == 0
	case doc.KindBool, doc.KindInt:
		return !truth(v)
	}
	return isNull(v)
}

// getByID reads a document by its ID.
func (c *call) getByID(ctx context.Context, id string) (pipeline.Source, error) {
	collection, err := c.target()
	if err != nil {
		return nil, err
	}
	var projection *query.Projection
	if fields := c.get("projection"); fields.Len() > 0 {
		projection, err = query.ParseProjection(fields, query.Options{Foreign: true})
		if err != nil {
			return nil, err
		}
	}
	d, err := c.document(ctx, collection, id)
	if err == nil {
		c.engine.ObserveGet(collection, id)
		c.s.o.Engine.Reads.CountGet(collection)
	}
	switch {
	case d != nil && projection != nil:
		shown, err := projection.ShowContext(ctx, nil, d.Body, doc.Meta{ID: id}, -1)
		return pipeline.Single(shown), err
	case d != nil:
		return pipeline.Single(doc.AppendForeign(nil, id, d.Body)), nil
	case err != nil && !noCollection(err):
		return nil, err
	}
	return pipeline.Single(nil), nil
}

// document reads a document, in the command's transaction if it has one. Nil: it does not exist.
func (c *call) document(ctx context.Context, collection, id string) (*api.Document, error) {
	if t := c.session.txn; t != nil {
		return t.Tx().Get(ctx, collection, id)
	}
	return c.engine.Document(ctx, collection, id)
}
