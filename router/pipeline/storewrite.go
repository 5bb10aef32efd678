package pipeline

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// ClientWriter is the Writer of a database client.
type ClientWriter struct {
	Connect func(context.Context) (*client.DB, error)
	Options []client.ReadOption // of all queries; no Let
	// Stored is an ID and a document as the client library writes them; nil: a document has
	// its ID in it.
	Stored func(d doc.Raw) (id string, document doc.Raw, err error)
}

// parts takes a document apart for a write. One without an _id gets one.
func (s *ClientWriter) parts(d doc.Raw) (string, doc.Raw, error) {
	if _, ok := doc.Field(d, doc.FieldID); !ok {
		d = setPath(d, []string{doc.FieldID}, doc.AppendObjectID(nil, doc.NewObjectID()))
	}
	if s.Stored != nil {
		return s.Stored(d)
	}
	for _, kept := range []string{doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt} {
		d = setPath(d, []string{kept}, nil)
	}
	v, _ := doc.Field(d, doc.FieldID)
	id, err := doc.IDOf(v)
	return id, d, err
}

// Replace implements Writer. It is one transaction, which bounds its size.
func (s *ClientWriter) Replace(ctx context.Context, collection string, docs Source) error {
	write, err := s.replacement(ctx, collection, docs)
	if err != nil {
		return err
	}
	db, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	return db.Transact(ctx, write)
}

// replacement reads all documents, and answers the transaction that gives a collection these and no others.
func (s *ClientWriter) replacement(ctx context.Context, collection string, docs Source) (func(*client.Tx) error, error) {
	type one struct {
		id string
		d  doc.Raw
	}
	var all []one
	there := map[string]bool{}
	for size := 0; ; {
		d, err := docs.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			break
		}
		id, body, err := s.parts(d)
		if err != nil {
			return nil, failed(2, "a document cannot be written: %v", err)
		}
		if there[id] {
			return nil, failed(11000, "two documents have the _id %s", doc.FormatID(id))
		}
		there[id] = true
		if size += len(body); size > maxFound {
			return nil, failed(10334, "$out replaces a collection in one step, at most by %d MiB (use $merge for more)", maxFound>>20)
		}
		if len(all) == client.MaxTxItems {
			return nil, failed(10334, "$out replaces a collection in one step, by fewer than %d documents (use $merge for more)", client.MaxTxItems)
		}
		all = append(all, one{id, append(doc.Raw(nil), body...)})
	}
	db, err := s.Connect(ctx)
	if err != nil {
		return nil, err
	}
	var other *client.Error
	if _, err := db.CreateCollection(ctx, collection, client.CollectionOptions{}); err != nil && !(errors.As(err, &other) && other.Code == api.CodeCollectionExists) {
		return nil, err
	}
	return func(tx *client.Tx) error {
		c := tx.Collection(collection)
		for d, err := range c.Scan(ctx, client.NoBody()) {
			if err != nil {
				return err
			}
			if !there[d.ID] {
				if err := c.Delete(d.ID); err != nil {
					return err
				}
			}
		}
		for _, x := range all {
			if err := c.Put(x.id, x.d); err != nil {
				return err
			}
		}
		return nil
	}, nil
}

// mergeBatch is how many documents are written at a time, and mergeBytes how large they are together,
// unless one is larger.
const (
	mergeBatch = 500
	mergeBytes = 4 << 20
)

// PartialError is the failure of a write in several transactions, some of which have committed.
type PartialError struct {
	Written uint64 // documents
	Err     error
}

func (e *PartialError) Error() string { return api.PartlyDone(e.Written, e.Err.Error()) }
func (e *PartialError) Unwrap() error { return e.Err }

// PartlyDone is err after a number of documents were written. It is nil if err is.
func PartlyDone(written uint64, err error) error {
	if err == nil || written == 0 {
		return err
	}
	return &PartialError{written, err}
}

// mergeTarget is a collection that counts the documents written to it.
type mergeTarget struct {
	*client.Collection
	written uint64
}

func (c *mergeTarget) UpdateWhere(ctx context.Context, filter, update any, opts ...client.ReadOption) (client.Changed, error) {
	did, err := c.Collection.UpdateWhere(ctx, filter, update, opts...)
	c.written += did.Modified
	return did, err
}

// Merge implements Writer. Every document is written by itself.
func (s *ClientWriter) Merge(ctx context.Context, collection string, how *Merging, docs Source) error {
	db, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	c := &mergeTarget{Collection: db.Collection(collection)}
	err = s.mergeInto(ctx, db, c, how, docs)
	return PartlyDone(c.written, err)
}

func (s *ClientWriter) mergeInto(ctx context.Context, db *client.DB, c *mergeTarget, how *Merging, docs Source) error {
	if !how.byID() {
		if err := uniqueBy(ctx, c.Collection, how.On); err != nil {
			return err
		}
	}
	plain := how.byID() && how.Missing == "insert" && (how.Matched == "replace" || how.Matched == "keepExisting" || how.Matched == "fail")
	bulk, size, there := db.Bulk(), 0, map[string]bool{}
	send := func() error {
		res, err := bulk.Do(ctx)
		bulk, size = db.Bulk(), 0
		clear(there)
		if res == nil {
			return err
		}
		err = nil
		for i := range res.Items {
			switch e := res.Items[i].Err; {
			case e == nil:
				c.written++
			case errors.Is(e, client.ErrAlreadyExists) && how.Matched == "keepExisting":
			case err == nil, errors.Is(e, client.ErrOutcomeUnknown): // another error would hide that one
				err = e
			}
		}
		return err
	}
	for {
		d, err := docs.Next(ctx)
		if err != nil {
			return err
		}
		if d == nil {
			if bulk.Len() > 0 {
				return send()
			}
			return nil
		}
		id, body, err := s.parts(d)
		if err != nil {
			return failed(2, "a document cannot be written: %v", err)
		}
		if !plain {
			insert := func() error {
				_, err := c.Insert(ctx, id, body)
				if err == nil {
					c.written++
				}
				return err
			}
			if err := whileOthersAreFaster(func() error { return s.mergeOne(ctx, c, how, d, id, insert) }); err != nil {
				return err
			}
			continue
		}
		// The writes of a bulk run in no order, and of two with one _id the later one counts.
		if there[id] || bulk.Len() == mergeBatch || bulk.Len() > 0 && size+len(body) > mergeBytes {
			if err := send(); err != nil {
				return err
			}
		}
		there[id] = true
		size += len(body)
		body = append(doc.Raw(nil), body...)
		if how.Matched == "replace" {
			bulk.Put(c.Collection, id, body)
		} else {
			bulk.Insert(c.Collection, id, body)
		}
	}
}

// uniqueBy refuses fields that may have the same values in several documents.
func uniqueBy(ctx context.Context, c *client.Collection, fields []string) error {
	indexes, err := c.Indexes(ctx)
	if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
		return err
	}
	wanted := slices.Sorted(slices.Values(fields))
	for _, x := range indexes {
		var of []string
		for _, f := range x.Fields {
			of = append(of, strings.TrimPrefix(f, "-"))
		}
		slices.Sort(of)
		if x.Unique && x.Building == 0 && x.Failed == "" && x.Where == nil && x.Collation == nil && slices.Equal(of, wanted) {
			return nil
		}
	}
	return failed(51183, "on needs a unique index of these fields: %s", strings.Join(fields, ", "))
}

// target is a filter for the document that another one is merged into.
func (m *Merging) target(d doc.Raw) (doc.Raw, error) {
	var all []any
	for _, name := range m.On {
		v := valueAt(d, strings.Split(name, "."))
		switch {
		case isNull(v) && (name != doc.FieldID || v == nil): // null is an ID like others
			return nil, failed(51132, "a document lacks the field %s, by which it would be merged", name)
		case v.Kind() == doc.KindArray:
			return nil, failed(51185, "a document cannot be merged by the array %s", name)
		}
		all = append(all, name, object("$eq", v))
	}
	return object(all...), nil
}

// updater is a collection, in a transaction or not.
type updater interface {
	UpdateWhere(ctx context.Context, filter, update any, opts ...client.ReadOption) (client.Changed, error)
}

// mergeOne changes the document that there is, or does what Missing says.
func (s *ClientWriter) mergeOne(ctx context.Context, c updater, how *Merging, d doc.Raw, id string, insert func() error) error {
	if _, ok := doc.Field(d, doc.FieldID); !ok && how.On[0] == doc.FieldID {
		v, _ := doc.IDValue(id)
		d = setPath(d, []string{doc.FieldID}, v)
	}
	target, err := how.target(d)
	if err != nil {
		return err
	}
	opts := append([]client.ReadOption{}, s.Options...)
	var update doc.Raw
	switch how.Matched {
	case "replace":
		update = d
	case "keepExisting", "fail":
		update = array([]doc.Raw{object("$set", doc.EmptyMap())}) // changes nothing
	case "merge":
		update = array([]doc.Raw{object("$replaceWith", object("$mergeObjects", []doc.Raw{doc.AppendString(nil, "$$ROOT"), object("$literal", d)}))})
	case "pipeline":
		let, err := how.Variables(ctx, d)
		if err != nil {
			return err
		}
		update = how.Update
		opts = append(opts, client.Let(let))
	}
	did, err := c.UpdateWhere(ctx, target, update, append(opts, client.Limit(1))...)
	if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
		return err
	}
	switch {
	case did.Matched > 0 && how.Matched == "fail":
		return failed(11000, "a document with %s exists", show(target))
	case did.Matched > 0 || how.Missing == "discard":
		return nil
	case how.Missing == "fail":
		return failed(13113, "there is no document with %s", show(target))
	}
	return insert()
}

// whileOthersAreFaster merges again if somebody else has inserted a document that was missing.
func whileOthersAreFaster(merge func() error) error {
	for try := 0; ; try++ {
		err := merge()
		if faster := errors.Is(err, client.ErrAlreadyExists) || errors.Is(err, client.ErrDuplicate); !faster || try == 10 {
			return err
		}
	}
}

// byID says that the _id alone tells which document a result belongs to.
func (m *Merging) byID() bool { return slices.Equal(m.On, []string{doc.FieldID}) }
