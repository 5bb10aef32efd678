package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/session"
)

// Database is an engine session as $out and $merge use it. Its methods retry transient errors.
type Database interface {
	Transact(ctx context.Context, o session.Options, fn func(*session.Tx) error) error
	WriteWhere(ctx context.Context, w *session.FilterWrite) (session.Result, error)
	// WriteEach writes items independently of each other. With an error, the results may still be there.
	WriteEach(ctx context.Context, collection string, items ...api.WriteItem) ([]api.WriteResult, error)
	// Pin returns the collection that has a name now. It has no number if there is none.
	Pin(ctx context.Context, collection string) (session.Pin, error)
	// WritePinned is WriteEach that does not follow the name to another collection.
	WritePinned(ctx context.Context, to session.Pin, items ...api.WriteItem) ([]api.WriteResult, error)
	// Document returns nil if the document does not exist.
	Document(ctx context.Context, collection, id string) (*api.Document, error)
	Documents(ctx context.Context, req api.FindRequest) iter.Seq2[*api.Document, error]
	// EnsureCollection creates a collection unless it exists, with whatever options.
	EnsureCollection(ctx context.Context, name string, o api.CollectionOptions) error
	ListIndexes(ctx context.Context, collection string) ([]api.IndexInfo, error)
	// Stage creates the temporary collection of $out, and Publish sends its Swap.
	Stage(ctx context.Context, target string) (Staging, error)
	Publish(ctx context.Context, swap api.AlterRequest) error
	Attach(ctx context.Context, kind, collection, description string) (context.Context, *jobs.Run)
}

// CollectionWriter is the Writer of a pipeline that is never repeated.
type CollectionWriter struct {
	DB      Database
	Foreign bool   // documents and updates have MongoDB's meaning
	Within  string // the running query
	// Stored returns a result's ID and its body in stored form. Nil: _id is the ID, and the version and
	// the times are dropped.
	Stored func(d doc.Raw) (id string, body doc.Raw, err error)
}

// stored returns the write that stores a result. A result without an _id gets one.
func (w *CollectionWriter) stored(op api.WriteOp, d doc.Raw) (item api.WriteItem, err error) {
	if _, ok := doc.Field(d, doc.FieldID); !ok {
		d = setPath(d, []string{doc.FieldID}, doc.AppendObjectID(nil, doc.NewObjectID()))
	}
	split := w.Stored
	if split == nil {
		for _, kept := range []string{doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt} {
			d = setPath(d, []string{kept}, nil)
		}
		id, _ := doc.Field(d, doc.FieldID)
		_, err = doc.IDOf(id)
		split = doc.Form2.SplitMeta
	}
	if err == nil {
		item.ID, item.Body, err = split(d)
	}
	if err != nil {
		return item, failed(2, "a document cannot be written: %v", err)
	}
	item.Op, item.ID, item.Body = op, cmp.Or(item.ID, doc.EmptyID), bytes.Clone(item.Body)
	return item, nil
}

// attached runs a stage as a job.
func (w *CollectionWriter) attached(ctx context.Context, stage, collection string, write func(context.Context, *jobs.Run) error) error {
	ctx, run := w.DB.Attach(ctx, stage, collection, "write the results of a pipeline by $"+stage)
	defer run.End()
	return run.Stopped(ctx, write(ctx, run))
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

// Merge implements Writer. Every document is written by itself.
func (w *CollectionWriter) Merge(ctx context.Context, collection string, how *Merging, docs Source) error {
	m := &merger{CollectionWriter: w, collection: collection, how: how}
	err := w.attached(ctx, "merge", collection, func(ctx context.Context, run *jobs.Run) error {
		m.run = run
		return m.merge(ctx, docs)
	})
	return PartlyDone(m.written, err)
}

// merger is the state of one $merge.
type merger struct {
	*CollectionWriter
	collection string
	how        *Merging
	run        *jobs.Run
	written    uint64
	pin        session.Pin
}

// begin binds and checks the target, before the pipeline reads anything. Otherwise documents that it has read
// from the target could be written to a collection that has replaced it.
func (m *merger) begin(ctx context.Context) (err error) {
	m.pin, err = m.DB.Pin(ctx, m.collection)
	if err != nil {
		return err
	}
	return m.checkUnique(ctx)
}

func (m *merger) merge(ctx context.Context, docs Source) error {
	if err := m.begin(ctx); err != nil {
		return err
	}
	how, op := m.how, api.OpInsert
	blind := how.byID() && how.Collation == nil && how.Missing == "insert" && (how.Matched == "replace" || how.Matched == "keepExisting" || how.Matched == "fail")
	if blind && how.Matched == "replace" {
		op = api.OpPut
	}
	var batch []api.WriteItem
	for size := 0; ; {
		d, err := docs.Next(ctx)
		if err != nil {
			return err
		}
		if d == nil {
			return m.write(ctx, batch...)
		}
		item, err := m.stored(op, d)
		switch {
		case err != nil:
		case !blind:
			err = retryDuplicates(func() error {
				return m.mergeOne(ctx, d, item.ID, m.updateWhere, func() error { return m.write(ctx, item) })
			})
		// The writes of a batch have no order, and of two with one _id the later one counts.
		case len(batch) == mergeBatch, size+len(item.Body) > mergeBytes, slices.ContainsFunc(batch, func(x api.WriteItem) bool { return x.ID == item.ID }):
			err = m.write(ctx, batch...)
			batch, size = nil, 0
			fallthrough
		default:
			batch, size = append(batch, item), size+len(item.Body)
		}
		if err != nil {
			return err
		}
	}
}

func (m *merger) updateWhere(ctx context.Context, w *session.FilterWrite) (session.Result, error) {
	done, err := m.DB.WriteWhere(ctx, w)
	m.wrote(ctx, done.Modified)
	return done, err
}

func (m *merger) write(ctx context.Context, items ...api.WriteItem) error {
	if len(items) == 0 {
		return nil
	}
	results, err := m.DB.WritePinned(ctx, m.pin, items...)
	written := uint64(0)
	for _, r := range results {
		switch {
		case r.Error == nil:
			written++
		case r.Error.Code == api.CodeAlreadyExists && m.how.Matched == "keepExisting":
		case err == nil, r.Error.Code.Unknown(): // another error would hide that one
			err = r.Error
		}
	}
	m.wrote(ctx, written)
	return err
}

func (m *merger) wrote(ctx context.Context, n uint64) {
	m.written += n
	m.run.Advance(n)
	m.run.Yield(ctx)
}

// checkUnique rejects fields that may have the same values in several documents.
func (m *merger) checkUnique(ctx context.Context) error {
	if m.how.byID() && m.how.Collation == nil {
		return nil
	}
	indexes, err := m.DB.ListIndexes(ctx, m.collection)
	if err != nil && api.CodeOf(err) != api.CodeCollectionNotFound {
		return err
	} else if err != nil && m.how.byID() {
		return nil
	}
	for _, x := range indexes {
		other := func(f api.IndexField) bool { return !slices.Contains(m.how.On, f.Path) }
		if s := &x.Spec; s.Unique && len(x.Building) == 0 && x.Failed == "" && (len(s.Partial) == 0 || s.Name == api.CollatedIDIndex) &&
			collation.Equal(s.Collation, m.how.Collation) &&
			len(s.Fields) == len(m.how.On) && !slices.ContainsFunc(s.Fields, other) {
			return nil
		}
	}
	return failed(51183, "on needs a unique index with the collation of the pipeline, of these fields: %s", strings.Join(m.how.On, ", "))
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

// mergeOne updates the document that a result belongs to, or does what Missing says. id is the result's.
func (m *merger) mergeOne(ctx context.Context, d doc.Raw, id string, update func(context.Context, *session.FilterWrite) (session.Result, error), insert func() error) error {
	how := m.how
	if _, ok := doc.Field(d, doc.FieldID); !ok && how.On[0] == doc.FieldID {
		v, _ := doc.IDValue(id)
		d = setPath(d, []string{doc.FieldID}, v)
	}
	target, err := how.target(d)
	if err != nil {
		return err
	}
	q := api.FindRequest{Collection: m.collection, Filter: target, Limit: 1, Foreign: m.Foreign, Within: m.Within, Collation: collation.Simple}
	if how.Collation != nil {
		q.Collation = how.Collation
	}
	switch how.Matched {
	case "replace":
		q.Update = d
	case "keepExisting", "fail":
		q.Update = array([]doc.Raw{object("$set", doc.EmptyMap())}) // changes nothing
	case "merge":
		q.Update = array([]doc.Raw{object("$replaceWith", object("$mergeObjects", []doc.Raw{doc.AppendString(nil, "$$ROOT"), object("$literal", d)}))})
	case "pipeline":
		q.Update = how.Update
		if q.Let, err = how.Variables(ctx, d); err != nil {
			return err
		}
	}
	done, err := update(ctx, &session.FilterWrite{Query: q, Number: m.pin.Number})
	switch {
	case IgnoreMissing(err, false) != nil:
		return err
	case done.Matched > 0 && how.Matched == "fail":
		return failed(11000, "a document with %s exists", show(target))
	case done.Matched > 0 || how.Missing == "discard":
		return nil
	case how.Missing == "fail":
		return failed(13113, "there is no document with %s", show(target))
	}
	return insert()
}

// retryDuplicates merges again if another writer has inserted a document that was missing.
func retryDuplicates(merge func() error) error {
	for try := 0; ; try++ {
		err := merge()
		if code := api.CodeOf(err); code != api.CodeAlreadyExists && code != api.CodeDuplicateValue || try == 10 {
			return err
		}
	}
}

// byID says that the _id alone tells which document a result belongs to.
func (m *Merging) byID() bool { return slices.Equal(m.On, []string{doc.FieldID}) }
