package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/session"
)

// Changed is what a write by a filter did.
type Changed struct {
	Matched  uint64 // documents that match
	Modified uint64 // documents that were written: an update may leave one as it is
	// UpsertedID is the ID of the document that was created because none matched.
	UpsertedID string
	// Timestamp is the commit's; with InParts that of the last one, 0 if nothing was written.
	Timestamp Timestamp
	// Next: with InParts, everything up to this ID is done. AfterID(Next) goes on after an
	// error. Empty at the end.
	Next string
	Cost Cost
}

// UpdateWhere changes the documents that match a filter, all at one instant:
//
//	users.UpdateWhere(ctx, client.D{"city": "Paris"}, client.Set("country", "FR"))
//
// The update has operators, or it is a new document, or a pipeline (a slice);
// docs/updates.md has all of it. With Limit any so many documents are changed, and with
// Sort the first ones. It is a transaction, and takes effect once or not at all; one
// that would be too large is refused with ErrTooLarge, and InParts makes several of it.
// Options: Limit, Sort, Collation, Let, Foreign, Prefix, AfterID, ArrayFilters, Upserting,
// InParts, CostTo. With InParts, an error after the first commit is ErrPartlyDone.
func (c *Collection) UpdateWhere(ctx context.Context, filter, update any, opts ...ReadOption) (Changed, error) {
	_, done, err := c.writeWhere(ctx, nil, opUpdate, filter, update, opts)
	return done, err
}

// DeleteWhere deletes the documents that match a filter, all at one instant; see
// UpdateWhere.
func (c *Collection) DeleteWhere(ctx context.Context, filter any, opts ...ReadOption) (Changed, error) {
	_, done, err := c.writeWhere(ctx, nil, opDelete, filter, nil, opts)
	return done, err
}

// FindAndUpdate changes one document that matches a filter, the first by Sort, and
// answers with it as it was before, or with ReturnNew as it is afterwards; nil if there
// was none. Fields and Projection say what of it. Other options: see UpdateWhere.
func (c *Collection) FindAndUpdate(ctx context.Context, filter, update any, opts ...ReadOption) (d *Document, done Changed, err error) {
	return c.writeWhere(ctx, nil, opFindAndUpdate, filter, update, opts)
}

// FindAndDelete deletes one document that matches a filter, the first by Sort, and
// answers with it; nil if there was none.
func (c *Collection) FindAndDelete(ctx context.Context, filter any, opts ...ReadOption) (d *Document, err error) {
	d, _, err = c.writeWhere(ctx, nil, opFindAndDelete, filter, nil, opts)
	return d, err
}

// UpdateWhere changes the documents that match a filter; see Collection.UpdateWhere. The
// commit depends on the answer as with Find. With a Limit and no Sort it depends only on
// the documents that are changed, unless there are fewer.
func (c *TxCollection) UpdateWhere(ctx context.Context, filter, update any, opts ...ReadOption) (Changed, error) {
	_, done, err := c.tx.db.Collection(c.name).writeWhere(ctx, c.tx.s, opUpdate, filter, update, opts)
	return done, err
}

// DeleteWhere deletes the documents that match a filter; see UpdateWhere.
func (c *TxCollection) DeleteWhere(ctx context.Context, filter any, opts ...ReadOption) (Changed, error) {
	_, done, err := c.tx.db.Collection(c.name).writeWhere(ctx, c.tx.s, opDelete, filter, nil, opts)
	return done, err
}

// FindAndUpdate changes one document that matches a filter; see Collection.FindAndUpdate.
func (c *TxCollection) FindAndUpdate(ctx context.Context, filter, update any, opts ...ReadOption) (d *Document, done Changed, err error) {
	return c.tx.db.Collection(c.name).writeWhere(ctx, c.tx.s, opFindAndUpdate, filter, update, opts)
}

// FindAndDelete deletes one document that matches a filter; see Collection.FindAndDelete.
func (c *TxCollection) FindAndDelete(ctx context.Context, filter any, opts ...ReadOption) (*Document, error) {
	d, _, err := c.tx.db.Collection(c.name).writeWhere(ctx, c.tx.s, opFindAndDelete, filter, nil, opts)
	return d, err
}

// The writes by filter, as errors name them.
const (
	opUpdate        = "update"
	opDelete        = "delete"
	opFindAndUpdate = "find and update"
	opFindAndDelete = "find and delete"
)

// writeWhere executes a write by filter in tx or, if tx is nil, in transactions of its own.
func (c *Collection) writeWhere(ctx context.Context, tx *session.Tx, op string, filter, update any, opts []ReadOption) (*Document, Changed, error) {
	r := readingOf(opts)
	w, err := c.filterWrite(op, filter, update, &r)
	if err != nil {
		return nil, Changed{}, err
	}
	var done session.Result
	if tx != nil {
		done, err = tx.WriteWhere(ctx, w)
	} else if done, err = session.WriteWhere(ctx, c.db.backend(), w); err != nil && done.Matched > 0 {
		err = interrupted(err, done.Modified)
	}
	r.report(done.QueryCost, done.Uses)
	return projected(done.Document, &w.Query), Changed{done.Matched, done.Modified, done.UpsertedID, done.Timestamp, done.Next, done.Cost}, err
}

// filterWrite encodes a write by filter.
func (c *Collection) filterWrite(op string, filter, update any, r *reading) (w *session.FilterWrite, err error) {
	w = &session.FilterWrite{Delete: op == opDelete || op == opFindAndDelete, UpsertID: r.upsertID}
	if w.Query, err = c.txQuery(op, filter, r); err != nil {
		return nil, err
	}
	r.paginate(&w.Query, c.db.reader)
	if r.page == 0 {
		w.Query.MaxDocs, w.Query.MaxBytes = 0, 0 // a write has larger pages than a read
	}
	switch {
	case op == opUpdate || op == opDelete:
		w.Batched = r.inParts
	case op == opFindAndUpdate && r.returnNew:
		w.Return, w.Query.Reader = session.ReturnNew, ""
	default:
		w.Return, w.Query.Reader = session.ReturnOld, ""
	}
	if w.Delete {
		return w, nil
	}
	w.Query.Upsert = r.upsert
	if r.upsertID != "" {
		if e := checkID(op, c.name, r.upsertID); e != nil {
			return nil, e
		}
	}
	w.Query.Update, err = encode(update)
	if err == nil && r.arrayFilters != nil {
		w.Query.ArrayFilters, err = encode(r.arrayFilters)
	}
	if err != nil {
		return nil, refused(api.CodeBadUpdate, op, c.name, "", "%v", err).causedBy(err)
	}
	c.db.checkSorts(update, w.Query.Update)
	return w, nil
}
