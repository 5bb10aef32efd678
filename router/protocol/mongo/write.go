package mongo

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
	txnsession "github.com/impossibledb/idb/txn/session"
)

func init() {
	register("update", command{
		writes: true, fields: shapes{"update": anything, "updates": array | required, "ordered": boolean, "bypassDocumentValidation": flag, "bypassEmptyTsReplacement": flag, "let": object, "stmtIds": array, "stmtId": whole},
		run: runUpdate,
	})
	register("delete", command{
		writes: true, fields: shapes{
			"delete": anything, "deletes": array | required, "ordered": boolean, "let": object, "stmtIds": array, "stmtId": whole,
			"bypassDocumentValidation": flag, // drivers send it with every command of a bulk write
		},
		run: runDelete,
	})
	register("findAndModify", command{
		writes: true, fields: shapes{
			"findAndModify": anything, "query": object, "sort": object, "remove": flag, "update": anything, "new": flag, "fields": object, "upsert": flag,
			"bypassDocumentValidation": flag, "bypassEmptyTsReplacement": flag, "collation": object, "arrayFilters": array, "hint": anything, "let": object, "stmtId": whole,
		},
		run: runFindAndModify,
	}, "findandmodify")
}

// writeTarget is the collection of a write, which must not be a view.
func (c *call) writeTarget(ctx context.Context) (string, error) {
	if err := c.refuseView(ctx); err != nil {
		return "", err
	}
	return c.target()
}

// writeBatch is the field with the documents or the statements of a command.
func (c *call) writeBatch(name string) (doc.Raw, error) {
	list := c.get(name)
	if n := list.Len(); n == 0 || n > maxWriteBatch {
		return nil, refuse(codeInvalidLength, "Write batch sizes must be between 1 and %d. Got %d operations.", maxWriteBatch, n)
	}
	return list, nil
}

func (c *call) batchOptions() engine.BatchOptions {
	o := engine.BatchOptions{Ordered: c.ordered(), Tx: c.session.txn, Within: c.run.ID()}
	if c.session.repeats {
		o.Retry = new(c.session.operation())
	}
	return o
}

// execute runs statements. Each result has the error of its statement; the returned error ends the command.
func (c *call) execute(ctx context.Context, all ...engine.Statement) ([]engine.StatementResult, error) {
	results, err := c.engine.Execute(ctx, c.batchOptions(), all)
	var written uint64
	for i := range results {
		r := &results[i]
		written, c.session.written = written+r.Written(), max(c.session.written, r.Timestamp)
		if r.Err != nil && err == nil {
			r.Err = c.partlyDone(r.Written(), c.statementError(ctx, &all[i], r.Err))
		}
	}
	return results, c.partlyDone(written, err)
}

// statements runs those of an update or a delete. If parse returns an error, none of them runs.
func (c *call) statements(ctx context.Context, name string, known shapes, parse func(collection string, f *fields) (engine.Statement, error)) ([]engine.StatementResult, []writeError, error) {
	collection, err := c.writeTarget(ctx)
	if err != nil {
		return nil, nil, err
	}
	list, err := c.writeBatch(name)
	if err != nil {
		return nil, nil, err
	}
	all := make([]engine.Statement, list.Len())
	for i, it := 0, list.Iter(); it.Next(); i++ {
		f, err := fieldsOf(c.of+"."+name, it.Value(), known)
		if err == nil {
			all[i], err = parse(collection, &f)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	results, err := c.execute(ctx, all...)
	var failed []writeError
	for i := range results {
		if e := results[i].Err; e != nil {
			failed = append(failed, writeError{i, wordOf(e)})
		}
	}
	return results, failed, err
}

var (
	updateShapes = shapes{
		"q": object | required, "u": anything | required, "c": object, "multi": flag, "upsert": flag, "upsertSupplied": flag, "collation": object,
		"arrayFilters": array, "hint": anything, "sort": object, "includeQueryStatsMetricsForOpId": anything,
	}
	deleteShapes = shapes{"q": object | required, "limit": whole | required, "collation": object, "hint": anything}
)

func runUpdate(ctx context.Context, c *call, r *reply) error {
	out, failed, err := c.statements(ctx, "updates", updateShapes, func(collection string, f *fields) (engine.Statement, error) {
		return c.updateStatement(ctx, collection, f, "q", "u", "c"), checkUpdate(f.get("u"))
	})
	if err != nil {
		return err
	}
	type upserted struct {
		index int
		id    doc.Raw
	}
	var made []upserted
	var n, modified uint64
	for i, o := range out {
		n += o.Matched
		modified += o.Modified
		if o.Upserted != nil {
			n++
			made = append(made, upserted{i, o.Upserted})
		}
	}
	r.count("n", n)
	if len(made) > 0 {
		r.array("upserted")
		for i, one := range made {
			r.document(itoa(i))
			r.int32("index", one.index)
			if err := r.value(doc.FieldID, one.id); err != nil {
				return err
			}
			r.end()
		}
		r.end()
	}
	r.count("nModified", modified)
	return c.appendWriteErrors(r, failed)
}

// checkUpdate refuses what is neither a document nor a pipeline.
func checkUpdate(update doc.Raw) error {
	if kind := update.Kind(); update != nil && kind != doc.KindMap && kind != doc.KindArray {
		return refuse(codeFailedToParse, "Update argument must be either an object or an array")
	}
	return nil
}

// statement has what all writes by a filter have in common. It deletes, until it gets an update.
func (c *call) statement(ctx context.Context, collection string, f *fields, filter string, multi bool) engine.Statement {
	st := engine.Statement{
		Collection: collection, Filter: f.checkedMap(filter), Multi: multi, Let: c.get("let"),
		Collation: f.get("collation"), Sort: f.get("sort"), ArrayFilters: f.get("arrayFilters"), Upsert: f.flag("upsert"),
	}
	st.Err = c.hintStatement(ctx, f.get("hint"), &st)
	return st
}

// updateStatement parses an update. The last arguments are the names of its fields in this command.
func (c *call) updateStatement(ctx context.Context, collection string, f *fields, filter, update, constants string) engine.Statement {
	st := c.statement(ctx, collection, f, filter, f.flag("multi"))
	st.Update = f.get(update)
	switch {
	case f.get(constants) != nil && st.Update.Kind() != doc.KindArray:
		st.Err = refuse(51198, "Constant values may only be specified for pipeline updates")
	case st.Multi && st.Sort != nil:
		st.Err = refuse(codeFailedToParse, "Cannot specify sort with multi=true")
	case f.get(constants) != nil:
		st.Let = pipeline.Merged(st.Let, f.get(constants))
	}
	return st
}

func runDelete(ctx context.Context, c *call, r *reply) error {
	out, failed, err := c.statements(ctx, "deletes", deleteShapes, func(collection string, f *fields) (engine.Statement, error) {
		limit := f.number("limit")
		if limit != 0 && limit != 1 {
			return engine.Statement{}, refuse(codeFailedToParse, "The limit field in delete objects must be 0 or 1. Got %d", limit)
		}
		return c.statement(ctx, collection, f, "q", limit == 0), nil
	})
	if err != nil {
		return err
	}
	n := uint64(0)
	for _, o := range out {
		n += o.Modified // one that takes several transactions may fail after some
	}
	r.count("n", n)
	return c.appendWriteErrors(r, failed)
}

func runFindAndModify(ctx context.Context, c *call, r *reply) error {
	collection, err := c.writeTarget(ctx)
	if err != nil {
		return err
	}
	st := c.statement(ctx, collection, &c.fields, "query", false)
	st.Update, st.Fields, st.Return = c.get("update"), c.get("fields"), txnsession.ReturnOld
	if c.flag("new") {
		st.Return = txnsession.ReturnNew
	}
	if err := checkUpdate(st.Update); err != nil {
		return err
	}
	switch remove := c.flag("remove"); {
	case !remove && st.Update == nil:
		return refuse(codeFailedToParse, "Either an update or remove=true must be specified")
	case remove && st.Update != nil:
		return refuse(codeFailedToParse, "Cannot specify both an update and remove=true")
	case remove && st.Upsert:
		return refuse(codeFailedToParse, "Cannot specify both upsert=true and remove=true")
	case remove && c.flag("new"):
		return refuse(codeFailedToParse, "Cannot specify both new=true and remove=true; 'remove' always returns the deleted document")
	case remove && st.ArrayFilters != nil:
		return refuse(codeFailedToParse, "Cannot specify arrayFilters and remove=true")
	}
	results, err := c.execute(ctx, st)
	if err != nil {
		return err
	}
	done := &results[0]
	if done.Err != nil {
		return done.Err
	}
	r.document("lastErrorObject")
	n := done.Matched
	if done.Upserted != nil {
		n++
	}
	r.count("n", n)
	if st.Update != nil {
		r.bool("updatedExisting", done.Matched > 0)
	}
	if done.Upserted != nil {
		if err := r.value("upserted", done.Upserted); err != nil {
			return err
		}
	}
	r.end()
	if done.Document == nil {
		r.null("value")
		return nil
	}
	return r.value("value", done.Document)
}
