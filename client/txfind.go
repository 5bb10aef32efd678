package client

import (
	"context"
	"iter"

	"github.com/impossibledb/idb/client/api"
)

// Find reads the documents that match a filter, as Collection.Find does, at the
// transaction's timestamp and with what the transaction has written. The commit
// depends on the answer: it fails with ErrTxConflict if a document was written since
// that could change it. That is any document of the collection, or of Prefix; if the
// filter names IDs, one of these; if an index finds few documents, one that it finds or
// would find now; without Sort, none behind the last document that was taken. Options: Sort, Skip, Limit, Fields, Projection, Collation, Prefix, AfterID,
// PageSize, CostTo.
func (c *TxCollection) Find(ctx context.Context, filter any, opts ...ReadOption) iter.Seq2[*Document, error] {
	return func(yield func(*Document, error) bool) {
		r := readingOf(opts)
		req, err := c.tx.db.Collection(c.name).txQuery("find", filter, &r)
		if err != nil {
			yield(nil, err)
			return
		}
		r.paginate(&req, c.tx.db.reader)
		cur, err := c.tx.s.Find(ctx, req)
		if err != nil {
			yield(nil, err)
			return
		}
		defer func() {
			cur.Close()
			r.report(cur.Stats())
		}()
		for {
			d, err := cur.Next(ctx)
			if d == nil && err == nil || !yield(projected(d, &req), err) || err != nil {
				return
			}
		}
	}
}

// CountWhere is the number of documents that match a filter; see Find.
func (c *TxCollection) CountWhere(ctx context.Context, filter any, opts ...ReadOption) (uint64, error) {
	page, err := c.ask(ctx, "count", filter, opts, func(ask *api.FindRequest) {
		ask.Want = api.WantCount
		ask.Limit = readingOf(opts).limit
	})
	return page.Count, err
}

// Distinct lists the different values that a field has in the documents that match a
// filter; see Find.
func (c *TxCollection) Distinct(ctx context.Context, field string, filter any, opts ...ReadOption) ([]any, error) {
	page, err := c.ask(ctx, "distinct", filter, opts, func(ask *api.FindRequest) { ask.Want, ask.Field = api.WantDistinct, field })
	if err != nil {
		return nil, err
	}
	if !readingOf(opts).foreign {
		return valuesOf[any](c.name, field, page.Values)
	}
	var all []any // Raws: Go's values have neither an order of fields nor the size of an int
	for it := Raw(page.Values).Iter(); it.Next(); {
		all = append(all, it.Value())
	}
	return all, nil
}

// ask runs a query that has one response.
func (c *TxCollection) ask(ctx context.Context, op string, filter any, opts []ReadOption, want func(*api.FindRequest)) (api.FindPage, error) {
	r := readingOf(opts)
	req, err := c.tx.db.Collection(c.name).txQuery(op, filter, &r)
	if err != nil {
		return api.FindPage{}, err
	}
	want(&req)
	page, err := c.tx.s.Query(ctx, req)
	r.report(page.Cost, page.Uses)
	return page, err
}

// txQuery encodes a query for a transaction.
func (c *Collection) txQuery(op string, filter any, r *reading) (api.FindRequest, error) {
	if r.atTime != 0 || r.cursor != nil {
		return api.FindRequest{}, refused(api.CodeBadRequest, op, c.name, "", "a transaction's query has no AtTime and no FromCursor (it reads at the transaction's timestamp)")
	}
	q := c.query(op, filter, r)
	return q.ask, q.bad
}
