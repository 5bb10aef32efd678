package mongo

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/pipeline"
)

func init() {
	register("update", command{
		writes: true, fields: shapes{"update": anything, "updates": array | required, "ordered": boolean, "bypassDocumentValidation": flag, "bypassEmptyTsReplacement": flag, "let": object, "stmtIds": array, "stmtId": whole},
		run: runUpdate,
	})
	register("delete", command{
		writes: true, fields: shapes{"delete": anything, "deletes": array | required, "ordered": boolean, "let": object, "stmtIds": array, "stmtId": whole},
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

// statements does those of an update or a delete. Each has its own error. What check refuses is
// no statement: then none runs. check also says whether one may write many documents.
func (c *call) statements(ctx context.Context, name string, known shapes, check func(f *fields) (many bool, err error), write func(ctx context.Context, i int, f *fields) (done, error)) ([]outcome, []writeError, error) {
	list := c.get(name)
	if n := list.Len(); n == 0 || n > maxWriteBatch {
		return nil, nil, refuse(codeInvalidLength, "Write batch sizes must be between 1 and %d. Got %d operations.", maxWriteBatch, n)
	}
	collection, _ := c.target() // refuseView has checked it
	all := make([]statement, 0, list.Len())
	for it := list.Iter(); it.Next(); {
		f, err := fieldsOf(c.of+"."+name, it.Value(), known)
		if err != nil {
			return nil, nil, err
		}
		many, err := check(&f)
		if err != nil {
			return nil, nil, err
		}
		i := len(all)
		all = append(all, statement{
			collection: collection, id: onlyID(f.get("q")), many: many,
			write: func(ctx context.Context) (done, error) { return write(ctx, i, &f) },
		})
	}
	out, err := c.writeAll(ctx, all)
	var failed []writeError
	for i := range out {
		if e := out[i].failure; e != nil {
			failed = append(failed, writeError{index: i, Error: e})
		}
	}
	return out, failed, err
}

var (
	updateShapes = shapes{
		"q": object | required, "u": anything | required, "c": object, "multi": flag, "upsert": flag, "upsertSupplied": flag, "collation": object,
		"arrayFilters": array, "hint": anything, "sort": object, "includeQueryStatsMetricsForOpId": anything,
	}
	deleteShapes = shapes{"q": object | required, "limit": whole | required, "collation": object, "hint": anything}
)

func runUpdate(ctx context.Context, c *call, r *reply) error {
	if err := c.refuseView(ctx); err != nil {
		return err
	}
	check := func(f *fields) (bool, error) { return f.flag("multi"), checkUpdate(f.get("u")) }
	out, failed, err := c.statements(ctx, "updates", updateShapes, check, func(ctx context.Context, i int, f *fields) (done, error) {
		return c.updateOne(ctx, i, f, plainUpdate)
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
		n += o.matched
		modified += o.modified
		if o.upserted != nil {
			n++
			made = append(made, upserted{i, o.upserted})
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

// updateNames are the names that an update's fields have in a command.
type updateNames struct{ filter, update, constants string }

var (
	plainUpdate = updateNames{"q", "u", "c"}
	bulkUpdate  = updateNames{"filter", "updateMods", "constants"}
)

// updateOne is one statement of the command's collection.
func (c *call) updateOne(ctx context.Context, i int, f *fields, names updateNames) (done, error) {
	coll, err := c.collection(ctx)
	if err != nil {
		return done{}, err
	}
	w := c.change(f, f.get(names.filter))
	w.update, w.arrayFilters, w.sort = f.get(names.update), f.get("arrayFilters"), f.get("sort")
	w.one, w.upsert = !f.flag("multi"), f.flag("upsert")
	if !w.one && c.session.repeats {
		return done{}, errManyRepeated
	}
	if constants := f.get(names.constants); constants != nil {
		if w.update.Kind() != doc.KindArray {
			return done{}, refuse(51198, "Constant values may only be specified for pipeline updates")
		}
		w.options.Let = merge(w.options.Let, constants)
	}
	if !w.one && w.sort != nil {
		return done{}, refuse(codeFailedToParse, "Cannot specify sort with multi=true")
	}
	if err := c.hintChange(ctx, f.get("hint"), coll.Name(), w); err != nil {
		return done{}, err
	}
	return c.updateWhere(ctx, coll, i, w)
}

// errManyRepeated: drivers do not repeat such writes.
var errManyRepeated = refuse(codeInvalidOptions, "Cannot use (or request) retryable writes with multi=true")

// change is what all writes by a filter have in common. f has the collation.
func (c *call) change(f *fields, filter doc.Raw) *change {
	w := &change{filter: filter, options: c.options(), within: c.run}
	if w.filter == nil {
		w.filter = doc.EmptyMap()
	}
	w.options.Collation = f.get("collation")
	return w
}

// merge is a map with the fields of another one.
func merge(a, b doc.Raw) doc.Raw {
	if a == nil {
		return b
	}
	for it := b.Iter(); it.Next(); {
		a = pipeline.SetField(a, string(it.Key()), it.Value())
	}
	return a
}

func runDelete(ctx context.Context, c *call, r *reply) error {
	if err := c.refuseView(ctx); err != nil {
		return err
	}
	check := func(f *fields) (bool, error) {
		limit := f.number("limit")
		if limit != 0 && limit != 1 {
			return false, refuse(codeFailedToParse, "The limit field in delete objects must be 0 or 1. Got %d", limit)
		}
		return limit == 0, nil
	}
	out, failed, err := c.statements(ctx, "deletes", deleteShapes, check, func(ctx context.Context, i int, f *fields) (done, error) {
		return c.deleteOne(ctx, i, f, "q", f.number("limit") == 1)
	})
	if err != nil {
		return err
	}
	n := uint64(0)
	for _, o := range out {
		n += o.modified // one that takes several transactions may fail after some
	}
	r.count("n", n)
	return c.appendWriteErrors(r, failed)
}

// deleteOne is one statement of the command's collection.
func (c *call) deleteOne(ctx context.Context, i int, f *fields, filter string, one bool) (done, error) {
	coll, err := c.collection(ctx)
	if err != nil {
		return done{}, err
	}
	w := c.change(f, f.get(filter))
	if w.one = one; !one && c.session.repeats {
		return done{}, errManyRepeated
	}
	if err := c.hintChange(ctx, f.get("hint"), coll.Name(), w); err != nil {
		return done{}, err
	}
	return c.deleteWhere(ctx, coll, i, w)
}

func runFindAndModify(ctx context.Context, c *call, r *reply) error {
	if err := c.refuseView(ctx); err != nil {
		return err
	}
	coll, err := c.collection(ctx)
	if err != nil {
		return err
	}
	w := c.change(&c.fields, c.get("query"))
	w.one, w.sort, w.fields = true, c.get("sort"), c.get("fields")
	w.update, w.arrayFilters = c.get("update"), c.get("arrayFilters")
	w.upsert, w.after = c.flag("upsert"), c.flag("new")
	if err := checkUpdate(w.update); err != nil {
		return err
	}
	switch remove := c.flag("remove"); {
	case !remove && w.update == nil:
		return refuse(codeFailedToParse, "Either an update or remove=true must be specified")
	case remove && w.update != nil:
		return refuse(codeFailedToParse, "Cannot specify both an update and remove=true")
	case remove && w.upsert:
		return refuse(codeFailedToParse, "Cannot specify both upsert=true and remove=true")
	case remove && w.after:
		return refuse(codeFailedToParse, "Cannot specify both new=true and remove=true; 'remove' always returns the deleted document")
	case remove && w.arrayFilters != nil:
		return refuse(codeFailedToParse, "Cannot specify arrayFilters and remove=true")
	}
	if err := c.hintChange(ctx, c.get("hint"), coll.Name(), w); err != nil {
		return err
	}
	done, err := c.findAndChange(ctx, coll, w)
	if err != nil {
		return err
	}
	r.document("lastErrorObject")
	n := done.matched
	if done.upserted != nil {
		n++
	}
	r.count("n", n)
	if w.update != nil {
		r.bool("updatedExisting", done.matched > 0)
	}
	if done.upserted != nil {
		if err := r.value("upserted", done.upserted); err != nil {
			return err
		}
	}
	r.end()
	if done.value == nil {
		r.null("value")
		return nil
	}
	return r.value("value", done.value)
}
