package mongo

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("bulkWrite", command{
		writes: true, admin: true, fields: shapes{
			"bulkWrite": anything, "ops": array | required, "nsInfo": array | required, "ordered": boolean, "errorsOnly": boolean, "cursor": object,
			"bypassDocumentValidation": flag, "bypassEmptyTsReplacement": flag, "let": object, "stmtId": whole, "stmtIds": array,
		},
		run: runBulkWrite,
	})
}

// bulkTotals are the counts of a bulkWrite.
type bulkTotals struct{ errors, inserted, matched, modified, upserted, deleted uint64 }

// runBulkWrite does writes to several collections, in their order. Each is what the command of its
// own would do.
func runBulkWrite(ctx context.Context, c *call, r *reply) error {
	ops, err := c.writeBatch("ops")
	if err != nil {
		return err
	}
	most, err := batchSize(c.get("cursor"), -1)
	if err != nil {
		return err
	}
	var spaces []bulkNamespace
	for it := c.get("nsInfo").Iter(); it.Next(); {
		f, err := fieldsOf("bulkWrite.nsInfo", it.Value(), shapes{"ns": text | required, "collectionUUID": anything, "encryptionInformation": anything})
		if err != nil {
			return err
		}
		db, name, err := splitNamespace(f.text("ns"))
		if err != nil {
			return err
		}
		space := bulkNamespace{call: *c}
		space.db, space.list = db, []field{{"insert", doc.AppendString(nil, name)}}
		space.list = append(space.list, field{"collectionUUID", f.get("collectionUUID")})
		spaces = append(spaces, space)
	}
	all := make([]engine.Statement, ops.Len()) // a malformed one is found before the first one runs
	for i, it := 0, ops.Iter(); it.Next(); i++ {
		if all[i], err = c.bulkStatement(ctx, i, it.Value(), spaces); err != nil {
			return err
		}
	}
	out, err := c.execute(ctx, all...)
	if err != nil {
		return err
	}
	var total bulkTotals
	var results []doc.Raw
	for i := range out {
		if out[i].Err != nil {
			c.auditDenial(wordOf(out[i].Err))
		}
		result, err := doc.Form2.Marshal(total.add(i, &all[i], &out[i]))
		if err != nil {
			return err
		}
		if out[i].Err != nil || !c.flag("errorsOnly") {
			results = append(results, result)
		}
	}
	c.session.failed = total.errors > 0
	if err := c.answer(ctx, r, "admin.$cmd.bulkWrite", pipeline.List(results), most, false); err != nil {
		return err
	}
	r.count("nErrors", total.errors)
	r.count("nInserted", total.inserted)
	r.count("nMatched", total.matched)
	r.count("nModified", total.modified)
	r.count("nUpserted", total.upserted)
	r.count("nDeleted", total.deleted)
	return nil
}

// bulkNamespace is a collection of a bulkWrite.
type bulkNamespace struct {
	call // of a write command on it

	checked    bool
	collection string
	err        error // of every write to it
}

var bulkShapes = map[string]shapes{
	"insert": {"insert": whole | required, "document": object | required},
	"update": {
		"update": whole | required, "filter": object | required, "updateMods": anything | required | own,
		"multi": flag, "upsert": flag, "arrayFilters": array,
		"collation": object, "hint": anything, "constants": object, "sort": object, "upsertSupplied": flag,
	},
	"delete": {"delete": whole | required, "filter": object | required, "multi": flag, "collation": object, "hint": anything},
}

// bulkStatement parses one write, and checks that the user may do it.
func (c *call) bulkStatement(ctx context.Context, index int, raw doc.Raw, spaces []bulkNamespace) (st engine.Statement, err error) {
	it := raw.Iter()
	if raw.Kind() != doc.KindMap || !it.Next() {
		return st, refuse(codeFailedToParse, "BSON field 'bulkWrite.ops.%d' has no operation", index)
	}
	kind := string(it.Key())
	if bulkShapes[kind] == nil {
		return st, refuse(codeUnknownField, "BSON field 'bulkWrite.ops.%d' begins with '%s', which is no operation", index, kind)
	}
	f, err := fieldsOf("bulkWrite.ops", raw, bulkShapes[kind])
	if err != nil {
		return st, err
	}
	if hint := f.get("hint"); hint != nil && hint.Kind() != doc.KindString && hint.Kind() != doc.KindMap {
		return st, refuse(codeFailedToParse, "Hint must be a string or an object")
	}
	if err := checkUpdate(fieldOf(raw, "updateMods")); err != nil {
		return st, err
	}
	n := f.number(kind)
	if n < 0 || n >= int64(len(spaces)) {
		return st, refuse(codeBadValue, "BulkWrite ops entry %d has an invalid nsInfo index.", index)
	}
	space := &spaces[n]
	if !space.checked {
		if err := space.permit(kind); err != nil {
			return st, err
		}
		space.collection, space.err = space.writeTarget(ctx)
		if space.err == nil {
			space.err = space.checkUUID(ctx, space.collection)
		}
		space.checked = true
	}
	switch {
	case space.err != nil:
		st.Err = space.err
	case kind == "insert":
		in, err := c.insertion(0, f.get("document"))
		st = engine.Statement{Collection: space.collection, Insert: &in, Err: err}
	case kind == "update":
		st = c.updateStatement(ctx, space.collection, &f, "filter", "updateMods", "constants")
	default:
		st = c.statement(ctx, space.collection, &f, "filter", f.flag("multi"))
	}
	if kind == "update" {
		st.Update = f.get("updateMods") // the result has other fields than that of a delete
	}
	return st, nil
}

// add counts what became of one write, and words it for the client.
func (t *bulkTotals) add(index int, st *engine.Statement, o *engine.StatementResult) doc.Ordered {
	result := doc.Ordered{{Name: "ok", Value: 1.0}, {Name: "idx", Value: index}}
	count := func(name string, n uint64) { result = append(result, doc.E{Name: name, Value: n}) }
	switch {
	case o.Err != nil:
		e := wordOf(o.Err)
		t.errors++
		result[0].Value = 0.0
		result = append(result, doc.E{Name: "code", Value: e.Code}, doc.E{Name: "errmsg", Value: e.Text})
		if len(e.info) > 0 {
			result = append(result, doc.E{Name: "errInfo", Value: e.info})
		}
		if e.duplicate != nil {
			result = append(result, doc.E{Name: "keyPattern", Value: e.duplicate.pattern}, doc.E{Name: "keyValue", Value: e.duplicate.value})
		}
		count("n", o.Matched) // a write of many documents may fail after some
		if st.Update != nil {
			count("nModified", o.Modified)
			t.matched += o.Matched
			t.modified += o.Modified
		} else {
			t.deleted += o.Modified
		}
	case st.Insert != nil:
		t.inserted++
		count("n", 1)
	case st.Update == nil:
		t.deleted += o.Modified
		count("n", o.Modified)
	default:
		t.matched += o.Matched
		t.modified += o.Modified
		n := o.Matched
		if o.Upserted != nil {
			t.upserted++
			n++
		}
		count("n", n)
		count("nModified", o.Modified)
		if o.Upserted != nil {
			result = append(result, doc.E{Name: "upserted", Value: doc.Ordered{{Name: doc.FieldID, Value: o.Upserted}}})
		}
	}
	return result
}
