package mongo

import (
	"context"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/pipeline"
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
	ops := c.get("ops")
	if n := ops.Len(); n == 0 || n > maxWriteBatch {
		return refuse(codeInvalidLength, "Write batch sizes must be between 1 and %d. Got %d operations.", maxWriteBatch, n)
	}
	most, err := batchSize(c.get("cursor"), -1)
	if err != nil {
		return err
	}
	var spaces []string
	for it := c.get("nsInfo").Iter(); it.Next(); {
		f, err := fieldsOf("bulkWrite.nsInfo", it.Value(), shapes{"ns": text | required, "collectionUUID": anything, "encryptionInformation": anything})
		if err != nil {
			return err
		}
		spaces = append(spaces, f.text("ns"))
	}
	all := make([]statement, 0, ops.Len()) // what is wrong with one is found before the first is done
	kinds := make([]string, 0, ops.Len())
	for it := ops.Iter(); it.Next(); {
		op, err := c.bulkOp(len(all), it.Value(), spaces)
		if err != nil {
			return err
		}
		all, kinds = append(all, c.bulkStatement(len(all), &op)), append(kinds, op.kind)
	}
	out, err := c.writeAll(ctx, all)
	if err != nil {
		return err
	}
	var total bulkTotals
	var results []doc.Raw
	for i := range out {
		c.auditDenial(out[i].failure)
		result, err := doc.Form2.Marshal(total.add(i, kinds[i], &out[i]))
		if err != nil {
			return err
		}
		if out[i].failure != nil || !c.flag("errorsOnly") {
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

// bulkOp is one write of a bulkWrite.
type bulkOp struct {
	kind  string // insert, update or delete
	space string // "db.collection"
	fields
}

// bulkOp checks one write, and that the user may do it.
func (c *call) bulkOp(index int, raw doc.Raw, spaces []string) (op bulkOp, err error) {
	it := raw.Iter()
	if raw.Kind() != doc.KindMap || !it.Next() {
		return op, refuse(codeFailedToParse, "BSON field 'bulkWrite.ops.%d' has no operation", index)
	}
	op.kind = string(it.Key())
	known := map[string]shapes{
		"insert": {"insert": whole | required, "document": object | required},
		"update": {
			"update": whole | required, "filter": object | required, "updateMods": anything | required, "multi": flag, "upsert": flag, "arrayFilters": array,
			"collation": object, "hint": anything, "constants": object, "sort": object, "upsertSupplied": flag,
		},
		"delete": {"delete": whole | required, "filter": object | required, "multi": flag, "collation": object, "hint": anything},
	}[op.kind]
	if known == nil {
		return op, refuse(codeFailedToParse, "BSON field 'bulkWrite.ops.%d' begins with '%s', which is no operation", index, op.kind)
	}
	if op.fields, err = fieldsOf("bulkWrite.ops", raw, known); err != nil {
		return op, err
	}
	space := op.number(op.kind)
	if space < 0 || space >= int64(len(spaces)) {
		return op, refuse(codeBadValue, "BulkWrite ops entry %d has an invalid nsInfo index.", index)
	}
	op.space = spaces[space]
	one := c.commandOf(&op)
	return op, one.permit(op.kind)
}

// commandOf is the command that does the same as a write.
func (c *call) commandOf(op *bulkOp) call {
	db, name, _ := strings.Cut(op.space, ".")
	one := *c
	one.db, one.list = db, append([]field{{op.kind, doc.AppendString(nil, name)}}, c.list[1:]...)
	return one
}

// bulkStatement makes a statement of one write.
func (c *call) bulkStatement(index int, op *bulkOp) statement {
	db, name, _ := strings.Cut(op.space, ".")
	collection, _ := collectionName(db, name) // the write reports the error
	s := statement{collection: collection, id: onlyID(op.get("filter")), inserts: op.kind == "insert", many: op.flag("multi")}
	s.write = func(ctx context.Context) (done, error) {
		one := c.commandOf(op)
		one.session.statement = index
		if err := one.refuseView(ctx); err != nil {
			return done{}, err
		}
		switch op.kind {
		case "insert":
			return one.bulkInsert(ctx, &op.fields)
		case "update":
			return one.updateOne(ctx, 0, &op.fields, bulkUpdate)
		}
		return one.deleteOne(ctx, 0, &op.fields, "filter", !s.many)
	}
	return s
}

// add counts what became of one write, and words it for the client.
func (t *bulkTotals) add(index int, kind string, o *outcome) doc.Ordered {
	result := doc.Ordered{{Name: "ok", Value: 1.0}, {Name: "idx", Value: index}}
	count := func(name string, n uint64) { result = append(result, doc.E{Name: name, Value: n}) }
	switch e := o.failure; {
	case e != nil:
		t.errors++
		result[0].Value = 0.0
		result = append(result, doc.E{Name: "code", Value: e.Code}, doc.E{Name: "errmsg", Value: e.Text})
		if e.duplicate != nil {
			result = append(result, doc.E{Name: "keyPattern", Value: e.duplicate.pattern}, doc.E{Name: "keyValue", Value: e.duplicate.value})
		}
		count("n", o.matched) // a write of many documents may fail after some
		if kind == "update" {
			count("nModified", o.modified)
			t.matched += o.matched
			t.modified += o.modified
		} else {
			t.deleted += o.modified
		}
	case kind == "insert":
		t.inserted++
		count("n", 1)
	case kind == "delete":
		t.deleted += o.modified
		count("n", o.modified)
	default:
		t.matched += o.matched
		t.modified += o.modified
		n := o.matched
		if o.upserted != nil {
			t.upserted++
			n++
		}
		count("n", n)
		count("nModified", o.modified)
		if o.upserted != nil {
			result = append(result, doc.E{Name: "upserted", Value: doc.Ordered{{Name: doc.FieldID, Value: o.upserted}}})
		}
	}
	return result
}

// bulkInsert inserts the document of one operation.
func (c *call) bulkInsert(ctx context.Context, f *fields) (done, error) {
	coll, err := c.collection(ctx)
	if err != nil {
		return done{}, err
	}
	n, failed, err := c.insertAll(ctx, coll, append(doc.AppendArrayHead(nil, 1), f.get("document")...))
	if err == nil && len(failed) > 0 {
		err = failed[0].Error
	}
	return done{matched: uint64(n), modified: uint64(n)}, err
}
