package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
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
	return c.inParts(ctx, opts, func(t *TxCollection, opts []ReadOption) (Changed, error) {
		return t.UpdateWhere(ctx, filter, update, opts...)
	})
}

// DeleteWhere deletes the documents that match a filter, all at one instant; see
// UpdateWhere.
func (c *Collection) DeleteWhere(ctx context.Context, filter any, opts ...ReadOption) (Changed, error) {
	return c.inParts(ctx, opts, func(t *TxCollection, opts []ReadOption) (Changed, error) {
		return t.DeleteWhere(ctx, filter, opts...)
	})
}

// FindAndUpdate changes one document that matches a filter, the first by Sort, and
// answers with it as it was before, or with ReturnNew as it is afterwards; nil if there
// was none. Fields and Projection say what of it. Other options: see UpdateWhere.
func (c *Collection) FindAndUpdate(ctx context.Context, filter, update any, opts ...ReadOption) (d *Document, done Changed, err error) {
	done, err = c.inTx(ctx, func(t *TxCollection) (done Changed, err error) {
		d, done, err = t.FindAndUpdate(ctx, filter, update, opts...)
		return done, err
	})
	return d, done, err
}

// FindAndDelete deletes one document that matches a filter, the first by Sort, and
// answers with it; nil if there was none.
func (c *Collection) FindAndDelete(ctx context.Context, filter any, opts ...ReadOption) (d *Document, err error) {
	_, err = c.inTx(ctx, func(t *TxCollection) (done Changed, err error) {
		d, err = t.FindAndDelete(ctx, filter, opts...)
		if d != nil {
			done.Modified = 1
		}
		return done, err
	})
	return d, err
}

// fresh says that the transaction has read nothing: the servers choose the timestamp of its
// first query. A later attempt may have locked documents, and read them, before.
func (tx *Tx) fresh() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for c := range tx.colls.values() {
		if c.reads.len() > 0 {
			return false
		}
	}
	return tx.at == 0
}

// Unproved says that what was read is strictly serializable only if the transaction is committed,
// although nothing was written: the commit finds out whether it has changed meanwhile.
func (tx *Tx) Unproved() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.unproved
}

// errUnwritten ends a fresh transaction that has nothing to write: its one query was strict
// by itself. Any other has its commit ask whether what it read is still the newest.
var errUnwritten = errors.New("client: nothing to write")

// inTx does a write by a filter in a transaction of its own.
func (c *Collection) inTx(ctx context.Context, write func(*TxCollection) (Changed, error)) (done Changed, err error) {
	ctx, cancel := c.db.bound(ctx)
	if cancel != nil {
		defer cancel()
	}
	timeout := 24 * time.Hour
	if end, ok := ctx.Deadline(); ok {
		timeout = time.Until(end)
	}
	var last *Tx
	err = c.db.Transact(ctx, func(tx *Tx) (err error) {
		last = tx
		fresh := tx.fresh()
		if done, err = write(tx.Collection(c.name)); err == nil && fresh && !tx.unproved && done.Modified == 0 && done.UpsertedID == "" {
			return errUnwritten
		}
		return err
	}, TxTimeout(timeout))
	switch {
	case errors.Is(err, errUnwritten):
		return done, nil
	case err != nil:
		return Changed{}, err
	}
	result := last.Result()
	done.Timestamp = result.Timestamp
	addCost(&done.Cost, &result.Cost)
	return done, nil
}

// partDocs is how many documents a part of a write by a filter has at most. Its answer
// ends before them if they are large.
const partDocs = 5000

// inParts does a write by a filter in one transaction, or in several if InParts allows it.
func (c *Collection) inParts(ctx context.Context, opts []ReadOption, write func(*TxCollection, []ReadOption) (Changed, error)) (all Changed, err error) {
	r := readingOf(opts)
	if !r.inParts {
		return c.inTx(ctx, func(t *TxCollection) (Changed, error) { return write(t, opts) })
	}
	if r.limit != 0 || len(r.sort) != 0 || r.upsert {
		return all, refused(api.CodeBadRequest, "write", c.name, "", "InParts cannot be combined with Limit, Sort or Upserting")
	}
	size := uint64(partDocs)
	for all.Next = r.after; ; {
		part, err := c.inTx(ctx, func(t *TxCollection) (Changed, error) {
			return write(t, append(slices.Clip(opts), AfterID(all.Next), ReadOption{kind: optInParts, n: size}))
		})
		if errors.Is(err, ErrTooLarge) && size > 1 {
			size /= 2 // the values of unique and global indexes count, too
			continue
		}
		if err != nil && all.Matched > 0 {
			return all, interrupted(err, all.Modified)
		}
		if err != nil {
			return all, err
		}
		all.Matched += part.Matched
		all.Modified += part.Modified
		all.Timestamp = max(all.Timestamp, part.Timestamp)
		addCost(&all.Cost, &part.Cost)
		if all.Next = part.Next; part.Next == "" {
			return all, nil
		}
	}
}

// UpdateWhere changes the documents that match a filter; see Collection.UpdateWhere. The
// commit depends on the answer as with Find. With a Limit and no Sort it depends only on
// the documents that are changed, unless there are fewer.
func (c *TxCollection) UpdateWhere(ctx context.Context, filter, update any, opts ...ReadOption) (Changed, error) {
	r := readingOf(opts)
	found, err := c.updated(ctx, "update", filter, update, &r)
	if err != nil {
		return Changed{}, err
	}
	return c.writeFound("update", found)
}

// DeleteWhere deletes the documents that match a filter; see UpdateWhere.
func (c *TxCollection) DeleteWhere(ctx context.Context, filter any, opts ...ReadOption) (Changed, error) {
	r := readingOf(opts)
	r.fields = D{doc.FieldID: 1}
	found, err := c.toWrite(ctx, "delete", filter, &r, nil)
	if err != nil {
		return Changed{}, err
	}
	done := found.Changed
	for i := range found.docs {
		if err := c.Delete(found.docs[i].ID); err != nil {
			return done, tooMuch(err)
		}
		done.Modified++
	}
	return done, nil
}

// FindAndUpdate changes one document that matches a filter; see Collection.FindAndUpdate.
func (c *TxCollection) FindAndUpdate(ctx context.Context, filter, update any, opts ...ReadOption) (d *Document, done Changed, err error) {
	const op = "find and update"
	r := readingOf(opts)
	show := reading{fields: r.fields, collation: r.collation, let: r.let, foreign: r.foreign}
	r.limit, r.fields = 1, nil
	found, err := c.updated(ctx, op, filter, update, &r)
	if err != nil || len(found.docs) == 0 {
		return nil, done, err
	}
	if !r.returnNew && !found.inserts {
		if d, err = c.one(ctx, op, found.docs[0].ID, filter, show); err != nil {
			return nil, done, err
		}
	}
	if done, err = c.writeFound(op, found); err == nil && r.returnNew {
		d, err = c.one(ctx, op, found.docs[0].ID, nil, show)
	}
	return d, done, err
}

// FindAndDelete deletes one document that matches a filter; see Collection.FindAndDelete.
func (c *TxCollection) FindAndDelete(ctx context.Context, filter any, opts ...ReadOption) (*Document, error) {
	const op = "find and delete"
	r := readingOf(opts)
	show := reading{fields: r.fields, collation: r.collation, let: r.let, foreign: r.foreign}
	r.limit, r.fields = 1, D{doc.FieldID: 1}
	found, err := c.toWrite(ctx, op, filter, &r, nil)
	if err != nil || len(found.docs) == 0 {
		return nil, err
	}
	id := found.docs[0].ID
	d, err := c.one(ctx, op, id, filter, show)
	if err == nil {
		err = c.Delete(id)
	}
	return d, err
}

// one is a document that is known to match a filter, as a projection shows it.
func (c *TxCollection) one(ctx context.Context, op, id string, filter any, r reading) (*Document, error) {
	value, err := doc.IDValue(id)
	if err != nil {
		return nil, err
	}
	this := D{doc.FieldID: D{"$eq": value}}
	if r.fields == nil {
		r.collation = nil // it would make the lookup a scan
	} else if filter != nil && isPositional(r.fields) {
		raw, err := encode(filter)
		if err != nil {
			return nil, err
		}
		this = D{"$and": []any{this, raw}}
	}
	q, err := c.query(ctx, op, this, &r)
	if err != nil {
		return nil, err
	}
	it := q.iterator(r)
	for it.Next(ctx) {
		if d := it.Document(); d.ID == id { // a collation may make other IDs equal to it
			return d, c.depend(q, it, id)
		}
	}
	if it.err != nil {
		return nil, c.depend(q, it, "")
	}
	return nil, refused(api.CodeTxnConflict, op, c.name, id, "the filter is not deterministic, and did not match a second time (run the transaction again)")
}

// isPositional reports whether a projection selects the array element that the filter matched.
func isPositional(projection any) bool {
	raw, _ := encode(projection) // the query reports an error
	for it := Raw(raw).Iter(); it.Next(); {
		if bytes.HasSuffix(it.Key(), []byte(".$")) {
			return true
		}
	}
	return false
}

// toWrite are documents that a write by a filter is about to write.
type toWrite struct {
	Changed
	docs    []api.Document
	inserts bool // docs has the one that is to be created
}

// updated are the documents that match a filter as an update makes them; those without a
// body stay as they are.
func (c *TxCollection) updated(ctx context.Context, op string, filter, update any, r *reading) (*toWrite, error) {
	spec := api.FindRequest{Want: api.WantChanged, Upsert: r.upsert}
	var err error
	if spec.Update, err = encode(update); err == nil && r.arrayFilters != nil {
		spec.ArrayFilters, err = encode(r.arrayFilters)
	}
	c.tx.db.checkSorts(update, spec.Update)
	if err != nil {
		e := refused(api.CodeBadUpdate, op, c.name, "", "%v", err)
		e.causes = []error{err}
		return nil, e
	}
	if r.upsert {
		if err := c.Create(ctx); err != nil {
			return nil, err
		}
	}
	found, err := c.toWrite(ctx, op, filter, r, &spec)
	if err == nil && found.inserts {
		d := &found.docs[0]
		if d.ID == "" {
			d.ID = r.upsertID
		}
		if d.ID == "" {
			d.ID = NewID()
		}
	}
	return found, err
}

// Create creates the collection if there is none: the transaction's queries find nothing in one that
// its commit would create. The collection stays if the transaction is rolled back.
func (c *TxCollection) Create(ctx context.Context) error {
	t := target{db: c.tx.db, name: c.name, creates: true, first: c.tx.id}
	if err := t.bind(ctx); err != nil {
		return ofFailure(err, "create collection", c.name, "")
	}
	return nil
}

// toWrite finds the documents that are to be written. spec has the update; nil: none.
func (c *TxCollection) toWrite(ctx context.Context, op string, filter any, r *reading, spec *api.FindRequest) (*toWrite, error) {
	if r.skip != 0 {
		return nil, refused(api.CodeBadRequest, op, c.name, "", "a write by filter does not support Skip")
	}
	q, err := c.query(ctx, op, filter, r)
	if err != nil {
		return nil, err
	}
	if spec != nil {
		q.ask.Want, q.ask.Update, q.ask.ArrayFilters, q.ask.Upsert = spec.Want, spec.Update, spec.ArrayFilters, spec.Upsert
	}
	q.ask.MaxDocs = uint32(cmp.Or(r.part, partDocs))
	found := new(toWrite)
	cost := r.cost
	r.cost = &found.Cost
	it := q.iterator(*r)
	for it.more() && it.take(it.fetch(ctx, it.position)) {
		found.docs = append(found.docs, it.docs...)
		it.docs = nil
		if r.inParts {
			break
		}
		if len(found.docs) > MaxTxItems {
			return nil, tooMuch(refused(api.CodeTooManyItems, op, c.name, "", "more than %d documents match, which is the most that a transaction can write", MaxTxItems))
		}
	}
	addCost(cost, &found.Cost)
	if found.inserts = it.inserts; !found.inserts {
		found.Matched = uint64(len(found.docs))
	}
	last := ""
	if n := len(found.docs); n > 0 {
		last = found.docs[n-1].ID
	}
	if it.More() && r.inParts {
		found.Next = last
	}
	if r.limit > 0 && len(r.sort) == 0 && found.Matched == r.limit && r.limit <= MaxTxItems/2 { // any would do
		it.on = dependence{named: true, narrow: it.on.narrow}
		for i := range found.docs {
			it.on.ids = append(it.on.ids, found.docs[i].ID)
		}
	}
	return found, c.depend(q, it, last)
}

// writeFound writes what an update has made.
func (c *TxCollection) writeFound(op string, found *toWrite) (Changed, error) {
	done := found.Changed
	for i := range found.docs {
		d := &found.docs[i]
		if len(d.Body) == 0 {
			continue
		}
		kind := api.OpPut
		if found.inserts {
			kind, done.UpsertedID = api.OpInsert, d.ID
		} else {
			done.Modified++
		}
		if err := c.write(op, api.WriteItem{Op: kind, ID: d.ID, Body: d.Body}, nil); err != nil {
			return done, tooMuch(err)
		}
	}
	return done, nil
}

// tooMuch says of a write that does not fit into a transaction what to do.
func tooMuch(err error) error {
	if e, ok := asError(err); ok && errors.Is(e, ErrTooLarge) {
		e.Message += "; to use several transactions, set InParts in Go or --in-parts on the command line"
	}
	return err
}
