package mongo

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/running"
)

// change is a write by a filter.
type change struct {
	filter       doc.Raw
	update       doc.Raw // nil: the documents are deleted
	arrayFilters doc.Raw
	sort         doc.Raw
	fields       doc.Raw // of the document that is answered
	one          bool    // one document, the first in order of sort
	upsert       bool
	answers      bool // with the document
	after        bool // as it is then
	options      query.Options
	within       *running.Query // the command, as people see it

	parsed *query.Update // by check; nil: the documents are deleted
}

// done is what a statement did.
type done struct {
	matched, modified uint64  // of an insert only matched: how many documents
	upserted          doc.Raw // the _id of the document that was inserted; nil: none
	value             doc.Raw // what findAndModify answers with; nil: no document
	taken             []int   // of an unordered insert: the documents whose _id another one has
	lost              bool    // value was too large for a session record
	rejected          *Error  // of an unordered insert: why its one document failed; nil: it did not
}

// written is how many documents were written.
func (d *done) written() uint64 {
	if d.upserted != nil {
		return d.modified + 1
	}
	return d.modified
}

// changed is whether anything was written.
func (d *done) changed() bool { return d.modified > 0 || d.upserted != nil }

// raw is what a session record says of a statement. Values of the client's are kept as bytes: in the
// record they would be nested deeper than they are in documents, and perhaps too deep.
func (d *done) raw(index int) doc.Raw {
	b, n := make([]byte, 0, 32), 0
	name := func(s string) []byte {
		n++
		return doc.AppendString(b, s)
	}
	b = doc.AppendInt(name("i"), int64(index))
	b = doc.AppendInt(name("n"), int64(d.matched))
	b = doc.AppendInt(name("m"), int64(d.modified))
	if d.upserted != nil {
		b = doc.AppendBytes(name("u"), d.upserted)
	}
	switch {
	case len(d.value) > largestKept:
		b = doc.AppendBool(name("lost"), true)
	case d.value != nil:
		b = doc.AppendBytes(name("v"), d.value)
	}
	if e := d.rejected; e != nil {
		b = doc.AppendInt(name("code"), int64(e.Code))
		b = doc.AppendString(name("errmsg"), e.Text)
	}
	if len(d.taken) > 0 {
		b = doc.AppendArrayHead(name("taken"), len(d.taken))
		for _, i := range d.taken {
			b = doc.AppendInt(b, int64(i))
		}
	}
	return append(doc.AppendMapHead(make([]byte, 0, len(b)+1), n), b...)
}

// doneOf reads what raw has written.
func doneOf(raw doc.Raw) (d done) {
	for it := raw.Iter(); it.Next(); {
		switch v := it.Value(); string(it.Key()) {
		case "n":
			d.matched = uint64(wholeOf(v))
		case "m":
			d.modified = uint64(wholeOf(v))
		case "u":
			d.upserted, _ = v.Bytes()
		case "v":
			d.value, _ = v.Bytes()
		case "upserted": // as it was written before
			d.upserted = v
		case "value":
			d.value = v
		case "code":
			text, _ := fieldOf(raw, "errmsg").Str()
			d.rejected = &Error{Code: int32(wholeOf(v)), Text: text}
		case "lost":
			d.lost = true
		case "taken":
			for all := v.Iter(); all.Next(); {
				d.taken = append(d.taken, int(wholeOf(all.Value())))
			}
		}
	}
	return d
}

// check finds what is wrong with a change whatever is stored.
func (w *change) check() error {
	filter, err := query.ParseFilter(w.filter, w.options)
	if err != nil {
		return err
	}
	if _, err := query.ParseSort(w.sort, w.options); err != nil {
		return err
	}
	if _, err := query.ParseProjection(w.fields, w.options); err != nil {
		return err
	}
	if w.update == nil {
		return nil
	}
	u, err := query.ParseUpdate(query.UpdateSpec{Update: w.update, ArrayFilters: w.arrayFilters}, filter, w.options)
	if err != nil {
		return err
	}
	if u.Replaces() && !w.one {
		return refuse(codeFailedToParse, "multi update is not supported for replacement-style update")
	}
	w.parsed = u
	return nil
}

// insertedID is the _id that an upsert gives, as it is written; nil: a new one, or there is no upsert.
func (w *change) insertedID() doc.Raw {
	if !w.upsert || w.parsed == nil {
		return nil
	}
	id, _, _ := w.parsed.Insert() // an error is one only if nothing matches
	return id
}

// wants are the options that the client takes.
func (w *change) wants() []client.ReadOption {
	opts := []client.ReadOption{client.Foreign(), client.Within(w.within.ID())}
	if w.options.Collation != nil {
		opts = append(opts, client.Collation(w.options.Collation))
	}
	if w.options.Let != nil {
		opts = append(opts, client.Let(w.options.Let))
	}
	if w.sort.Len() > 0 {
		opts = append(opts, client.SortBy(w.sort))
	}
	if w.fields.Len() > 0 {
		opts = append(opts, client.Projection(w.fields))
	}
	if w.arrayFilters.Len() > 0 {
		var filters []any
		for it := w.arrayFilters.Iter(); it.Next(); {
			filters = append(filters, it.Value())
		}
		opts = append(opts, client.ArrayFilters(filters...))
	}
	if w.after {
		opts = append(opts, client.ReturnNew())
	}
	if w.upsert {
		opts = append(opts, client.Upserting(client.ID(doc.NewObjectID())))
	}
	return opts
}

// limited are the options of a write in one transaction.
func (w *change) limited() []client.ReadOption {
	if w.one {
		return append(w.wants(), client.Limit(1))
	}
	return w.wants()
}

// many are the options of a write that may mean many documents. One that is too large for
// a transaction takes several, as writes of MongoDB's are no transaction at all.
func (w *change) many() []client.ReadOption {
	if !w.one && !w.upsert {
		return append(w.wants(), client.InParts())
	}
	return w.limited()
}

// did is what the client says of a change.
func (w *change) did(c client.Changed) done {
	d := done{matched: c.Matched, modified: c.Modified}
	if c.UpsertedID == "" {
		return d
	}
	written := w.insertedID()
	if id, err := doc.IDOf(written); err == nil && id == c.UpsertedID {
		d.upserted = written
	} else if d.upserted, err = doc.IDValue(c.UpsertedID); err != nil {
		d.upserted = doc.AppendString(nil, c.UpsertedID)
	}
	return d
}

// inTxn is whether a change is a part of a transaction: the client's, a run, or the one that leaves its
// answer for a retry. Others may be too large for one.
func (c *call) inTxn() bool { return c.tx() != nil || c.session.repeats }

// target is the document that a change names by its _id.
func (w *change) target() string {
	if !w.one {
		return ""
	}
	return ofDocument(w.filter)
}

func (c *call) updateWhere(ctx context.Context, coll *client.Collection, index int, w *change) (done, error) {
	if err := w.check(); err != nil {
		return done{}, err
	}
	if w.upsert {
		if err := c.create(ctx, coll.Name()); err != nil {
			return done{}, err
		}
	}
	id := w.byID()
	if !c.inTxn() && id == "" {
		if w.upsert && !w.one { // what matches may be too much for a transaction
			plain := *w
			plain.upsert = false
			if d, err := c.updateWhere(ctx, coll, index, &plain); err != nil || d.matched > 0 {
				return d, err
			}
		}
		did, err := coll.UpdateWhere(ctx, w.filter, w.update, w.many()...)
		return w.did(did), c.duplicated(ctx, coll, nil, c.changeError(w, err))
	}
	d, err := c.do(ctx, coll.Name(), w.target(), index, id != "", func(tx *client.Tx, careful bool) (done, error) {
		if id != "" && (!careful || c.session.txn != nil) {
			return c.writeID(ctx, w, coll, tx, id)
		}
		did, err := tx.Collection(coll.Name()).UpdateWhere(ctx, w.filter, w.update, w.limited()...)
		return w.did(did), missing(err)
	})
	return d, c.duplicated(ctx, coll, nil, c.changeError(w, err))
}

// missing is the error of a change in a transaction. Where there is no collection, nothing matches.
func missing(err error) error {
	if noCollection(err) {
		return nil
	}
	return err
}

func (c *call) deleteWhere(ctx context.Context, coll *client.Collection, index int, w *change) (done, error) {
	if err := w.check(); err != nil {
		return done{}, err
	}
	id := w.byID()
	if !c.inTxn() && id == "" {
		did, err := coll.DeleteWhere(ctx, w.filter, w.many()...)
		return done{matched: did.Matched, modified: did.Modified}, c.changeError(w, err)
	}
	d, err := c.do(ctx, coll.Name(), w.target(), index, id != "", func(tx *client.Tx, careful bool) (done, error) {
		if id != "" && (!careful || c.session.txn != nil) {
			return c.writeID(ctx, w, coll, tx, id)
		}
		did, err := tx.Collection(coll.Name()).DeleteWhere(ctx, w.filter, w.limited()...)
		return w.did(did), missing(err)
	})
	if err != nil {
		return done{}, c.changeError(w, err)
	}
	return d, nil
}

// findAndChange answers with the document in value.
func (c *call) findAndChange(ctx context.Context, coll *client.Collection, w *change) (done, error) {
	if err := w.check(); err != nil {
		return done{}, err
	}
	if w.upsert {
		if err := c.create(ctx, coll.Name()); err != nil {
			return done{}, err
		}
	}
	w.answers = true
	id := w.byID()
	d, err := c.do(ctx, coll.Name(), w.target(), 0, id != "", func(tx *client.Tx, careful bool) (done, error) {
		if id != "" && (!careful || c.session.txn != nil) {
			return c.writeID(ctx, w, coll, tx, id)
		}
		in := tx.Collection(coll.Name())
		var d *client.Document
		var did client.Changed
		var err error
		if w.update != nil {
			d, did, err = in.FindAndUpdate(ctx, w.filter, w.update, w.wants()...)
		} else if d, err = in.FindAndDelete(ctx, w.filter, w.wants()...); d != nil {
			did.Matched, did.Modified = 1, 1
		}
		all := w.did(did)
		if d != nil && err == nil {
			all.value = d.Foreign()
		}
		return all, missing(err)
	})
	return d, c.duplicated(ctx, coll, nil, c.changeError(w, err))
}

// changeError words an error of a change. Where there is no collection, nothing matches.
func (c *call) changeError(w *change, err error) error {
	if noCollection(err) {
		return nil
	}
	if errors.Is(err, client.ErrAlreadyExists) {
		if id := w.insertedID(); id != nil {
			return c.takenError(id)
		}
	}
	return err
}
