package mongo

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
)

func init() {
	register("insert", command{
		writes: true, fields: shapes{"insert": anything, "documents": array | required, "ordered": boolean, "bypassDocumentValidation": flag, "bypassEmptyTsReplacement": flag, "stmtIds": array, "stmtId": whole, "maxTimeMS": anything},
		run: runInsert,
	})
}

// writeError is what became of one document or one statement of a command.
type writeError struct {
	index int
	*Error
}

func (c *call) appendWriteErrors(r *reply, list []writeError) error {
	if len(list) == 0 {
		return nil
	}
	c.session.failed = true
	r.array("writeErrors")
	start := len(r.b)
	for i, e := range list {
		c.auditDenial(e.Error)
		r.document(itoa(i))
		r.int32("index", e.index)
		r.int32("code", int(e.Code))
		if len(r.b)-start > maxBatchBytes { // no driver reads an answer that is too long
			r.string("errmsg", "")
			r.end()
			continue
		}
		r.string("errmsg", e.Text)
		if len(e.info) > 0 {
			if err := r.value("errInfo", e.info); err != nil {
				return err
			}
		}
		if e.duplicate != nil {
			if err := e.duplicate.write(r); err != nil {
				return err
			}
		}
		r.end()
	}
	r.end()
	return nil
}

// ordered is whether the first error ends a command.
func (c *call) ordered() bool { return !c.has("ordered") || c.flag("ordered") }

// insertion is newInsertion for an insert, which replaces empty timestamps.
func (c *call) insertion(index int, d doc.Raw) (engine.Insertion, error) {
	if d.Kind() == doc.KindMap && !c.flag("bypassEmptyTsReplacement") {
		d = stamped(d)
	}
	return newInsertion(index, d)
}

// newInsertion validates a document and takes it apart.
func newInsertion(index int, d doc.Raw) (in engine.Insertion, err error) {
	if d.Kind() != doc.KindMap {
		return in, refuse(codeTypeMismatch, "BSON field 'insert.documents.%d' is the wrong type '%s', expected type 'object'", index, query.TypeName(d))
	}
	key, ok := doc.Field(d, doc.FieldID)
	if !ok {
		key = doc.AppendObjectID(nil, doc.NewObjectID())
	}
	in = engine.Insertion{Index: index, Key: key, Generated: !ok}
	if in.ID, err = checkKey(key); err != nil {
		return in, err
	}
	if _, in.Body, err = doc.SplitForeign(d); err == nil {
		err = doc.CheckBody(in.Body, doc.Limits{Form: doc.Form2, DollarNames: true}) // the engine knows the level
	}
	switch {
	case errors.Is(err, doc.ErrTooLarge):
		err = refuse(codeTooLarge, "%v", err)
	case errors.Is(err, doc.ErrTooDeep):
		err = refuse(codeOverflow, "%v", err)
	case err != nil:
		err = refuse(codeBadValue, "%v", err)
	}
	return in, err
}

// checkKey returns the ID for an _id, and rejects what cannot be one.
func checkKey(key doc.Raw) (string, error) {
	switch key.Kind() {
	case doc.KindArray, doc.KindRegex, doc.KindUndefined:
		return "", refuse(codeInvalidID, "The '_id' value cannot be of type %s", query.TypeName(key))
	case doc.KindMap:
		for it := key.Iter(); it.Next(); {
			if name := it.Key(); len(name) > 0 && name[0] == '$' {
				return "", refuse(codeDollarName, "_id fields may not contain '$'-prefixed fields: %s is not valid for storage.", name)
			}
		}
	}
	id, err := doc.StoredID(key)
	if err != nil {
		return "", refuse(codeInvalidID, "%v", err)
	}
	return id, nil
}

func runInsert(ctx context.Context, c *call, r *reply) error {
	collection, err := c.writeTarget(ctx)
	if err != nil {
		return err
	}
	documents, err := c.writeBatch("documents")
	if err != nil {
		return err
	}
	var failed []writeError
	all := make([]engine.Insertion, 0, documents.Len())
	ordered := c.ordered() || c.session.txn != nil
	for i, it := 0, documents.Iter(); it.Next() && !(ordered && failed != nil); i++ {
		if in, err := c.insertion(i, it.Value()); err != nil {
			failed = append(failed, writeError{i, wordOf(err)})
		} else {
			all = append(all, in)
		}
	}
	describe := func(f engine.InsertFailure) *Error {
		return wordOf(c.statementError(ctx, &engine.Statement{Collection: collection, Insert: f.Insertion}, f.Err))
	}
	did, err := c.engine.Insert(ctx, c.batchOptions(), collection, all, func(f engine.InsertFailure) *api.Error {
		e := describe(f)
		return &api.Error{Message: e.Text, Mongo: uint32(e.Code)}
	})
	c.session.written = did.Timestamp
	if err != nil {
		return c.partlyDone(did.Inserted, err)
	}
	for _, f := range did.Failures {
		failed = append(failed, writeError{f.Index, describe(f)})
	}
	slices.SortFunc(failed, func(a, b writeError) int { return cmp.Compare(a.index, b.index) })
	if ordered {
		failed = failed[:min(len(failed), 1)]
	}
	r.count("n", did.Inserted)
	return c.appendWriteErrors(r, failed)
}

// shown is a value for people.
func shown(v doc.Raw) string {
	text, err := doc.AppendExtendedJSON(nil, v, doc.Relaxed|doc.CutTimes)
	if err != nil {
		return string(doc.AppendJSON(nil, v))
	}
	if len(text) > 200 {
		text = append(text[:200], "…"...)
	}
	return string(text)
}
