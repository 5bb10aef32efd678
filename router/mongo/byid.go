package mongo

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Most commands of applications name one document by its _id, and ask for nothing else. They need no
// query: the document is read by its ID, and a write demands the version that was read.

// onlyID is the ID that a filter names if it has no other condition; else it is empty.
func onlyID(filter doc.Raw) string {
	if filter.Len() != 1 {
		return ""
	}
	return ofDocument(filter)
}

// findsID is the ID of the document that a find asks for, if a get answers it; else it is empty.
func (c *call) findsID() string {
	if c.at != 0 {
		return ""
	}
	for _, f := range c.list[1:] {
		switch f.name {
		case "filter", "limit", "batchSize", "singleBatch":
		case "collation":
			return ""
		default:
			if _, common := everywhere[f.name]; !common && !saysNothing(f.value) {
				return ""
			}
		}
	}
	return onlyID(c.get("filter"))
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

// single is the answer to a find for one document; nil: there is none.
type single struct{ d doc.Raw }

// getByID reads a document by its ID.
func (c *call) getByID(ctx context.Context, id string) (*single, error) {
	coll, err := c.collection(ctx)
	if err != nil {
		return nil, err
	}
	var d stored
	if t := c.session.txn; t != nil {
		d, err = storedOf(t.tx.Collection(coll.Name()).Get(ctx, id))
	} else {
		d, err = c.newest(ctx, coll, id)
	}
	return &single{d.whole}, err
}

// stored is a version of a document.
type stored struct {
	doc.Meta
	whole doc.Raw // as MongoDB's clients have it; nil: there is no document
}

// storedOf takes the answer to a get.
func storedOf(d *client.Document, err error) (stored, error) {
	switch {
	case errors.Is(err, client.ErrNotFound) || noCollection(err):
		return stored{}, nil
	case err != nil:
		return stored{}, err
	}
	return stored{doc.Meta{ID: d.ID, Version: d.Version, Created: d.CreatedAt, Updated: d.UpdatedAt}, d.Foreign()}, nil
}

// newest reads the newest version of a document of the command's collection.
func (c *call) newest(ctx context.Context, coll *client.Collection, id string) (stored, error) {
	if here := c.s.o.GetHere; here != nil {
		var s stored
		now := here(ctx, &c.conn.who, coll.Name(), id, func(d api.Document) {
			s.Meta = doc.Meta{ID: id, Version: d.Version, Created: client.Timestamp(d.CreatedAt), Updated: client.Timestamp(d.UpdatedAt)}
			s.whole = doc.AppendForeign(nil, id, d.Body)
		})
		// The client learns the time from answers only. It asks itself when its clock is behind: the
		// operationTime of a command is not before its reads.
		if now != 0 && now.Millis() <= c.own.Now().Millis() {
			return s, nil
		}
	}
	return storedOf(coll.Get(ctx, id))
}

func (s *single) Next(context.Context) (d doc.Raw, err error) {
	d, s.d = s.d, nil
	return d, nil
}

func (s *single) Held(bool) int { return len(s.d) }

func (s *single) Close() { s.d = nil }

// byID is the ID of the document that a change is about, if it can be read by it; else it is empty.
func (w *change) byID() string {
	if !w.one || w.options.Collation != nil || w.fields.Len() > 0 {
		return ""
	}
	return onlyID(w.filter)
}

// writeID does a change of the document with an ID. The commit fails if the document is not the one that
// was read any more. In a shared transaction that is the one that the transaction sees: a query would
// take along all that it has written.
func (c *call) writeID(ctx context.Context, w *change, coll *client.Collection, tx *client.Tx, id string) (d done, err error) {
	in := tx.Collection(coll.Name())
	var old stored
	var same []client.WriteOption
	if c.tx() == nil {
		old, err = c.newest(ctx, coll, id)
		same = append(same, client.IfVersion(old.Version))
	} else {
		if w.upsert {
			err = in.Create(ctx)
		}
		if err == nil {
			old, err = storedOf(in.Get(ctx, id))
		}
	}
	switch {
	case err != nil && !noCollection(err):
		return d, err
	case old.whole == nil && w.upsert:
		return w.insertOne(ctx, in)
	case old.whole == nil:
		return d, nil
	}
	d.matched = 1
	if w.answers && !w.after {
		d.value = old.whole
	}
	if w.update == nil {
		d.modified = 1
		return d, in.Delete(id, same...)
	}
	_, body, err := doc.SplitForeign(old.whole)
	if err != nil {
		return d, err
	}
	after, changed, err := w.parsed.ApplyContext(ctx, body, old.Meta)
	if err != nil {
		return d, err
	}
	if w.answers && w.after {
		d.value = doc.AppendForeign(nil, id, after)
	}
	if !changed {
		return d, nil
	}
	d.modified = 1
	return d, in.Put(id, asWritten(id, after), same...)
}

// insertOne creates the document of an upsert.
func (w *change) insertOne(ctx context.Context, in *client.TxCollection) (d done, err error) {
	key, body, err := w.parsed.InsertContext(ctx)
	if err != nil {
		return d, err
	}
	id, err := doc.IDOf(key)
	if err != nil {
		return d, err
	}
	if d.upserted = key; w.answers && w.after {
		d.value = doc.AppendForeign(nil, id, body)
	}
	return d, in.Insert(id, asWritten(id, body))
}

// asWritten is a stored document as the client library takes it.
func asWritten(id string, body doc.Raw) doc.Raw {
	if hasOwnID(body) {
		return doc.Form2.AppendDocument(nil, doc.Meta{ID: id}, body)
	}
	return doc.Shown(body)
}
