package mongo

import (
	"cmp"
	"context"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("aggregate", command{
		reads: true, writes: true, fields: shapes{
			"aggregate": anything, "pipeline": anything, "cursor": anything, "explain": boolean, "allowDiskUse": boolean, "bypassDocumentValidation": flag,
			"collation": object, "hint": anything, "let": object, "needsMerge": flag, "fromMongos": flag, "exchange": object, "runtimeConstants": object,
			"isMapReduceCommand": flag, "querySettings": object, "includeQueryStatsMetrics": flag, "collectionUUID": anything,
		},
		run: runAggregate,
	})
}

func runAggregate(ctx context.Context, c *call, r *reply) error {
	steps := c.get("pipeline")
	switch {
	case !c.named("pipeline"):
		return refuse(codeMissingField, "BSON field 'aggregate.pipeline' is missing but a required field")
	case steps.Kind() != doc.KindArray:
		return refuse(codeTypeMismatch, "'pipeline' option must be specified as an array")
	}
	most, err := c.cursorOptions()
	if err != nil {
		return err
	}
	if c.flag("explain") {
		return c.explain(ctx, r, true, c.raw())
	}
	if err := checkLet(c.options()); err != nil {
		return err
	}
	target := c.list[0].value
	if first, _ := doc.Element(steps, 0); named(first, "$changeStream") {
		return c.openStream(ctx, r, steps, most)
	}
	if isNumber(target) && wholeOf(target) != 1 {
		return refuse(codeBadValue, "Invalid command format: the 'aggregate' field must specify a collection name or 1")
	}
	q, err := c.aggregateQuery(ctx)
	if err != nil {
		return err
	}
	if level, _ := fieldOf(c.get("readConcern"), "level").Str(); level == "linearizable" && writesOut(steps) {
		return refuse(codeInvalidOptions, "$out and $merge cannot be used with a 'linearizable' read concern")
	}
	cur, err := c.open(ctx, q)
	if err != nil {
		return err
	}
	if first, _ := doc.Element(q.Pipeline, 0); q.Collection == "" && !named(first, "$documents") {
		cur.Close()
		return refuse(codeInvalidNamespace, "{aggregate: 1} is not valid for a pipeline that begins so; a collection is required")
	}
	ns := c.namespace()
	if isNumber(target) {
		ns = c.db + ".$cmd.aggregate"
	}
	err = c.writingSeries(ctx, func() error { return c.answer(ctx, r, ns, cur, most, false) })
	if err != nil {
		cur.Close()
	}
	return err
}

// aggregateQuery decodes an aggregate.
func (c *call) aggregateQuery(ctx context.Context) (q *engine.Query, err error) {
	q = c.query(ctx, "")
	q.Reverse = naturalHint(c.get("hint")) < 0
	if q.Pipeline, _, err = cutOutSeries(c.get("pipeline")); err != nil {
		return nil, err
	}
	if isNumber(c.list[0].value) {
		err = checkDatabase(c.db)
	} else if q.Collection, err = c.target(); err == nil {
		err = cmp.Or(c.checkOutName(), c.hintQuery(ctx, q))
	}
	if err != nil {
		return nil, err
	}
	var told bool
	if q.Pipeline, told, err = c.told(ctx, q.Pipeline, q.Collection); told {
		q.Collection = ""
	}
	q.Writer = &pipeline.CollectionWriter{DB: c.engine.Database(), Foreign: true, Within: c.run.ID(), Stored: func(d doc.Raw) (string, doc.Raw, error) {
		in, err := newInsertion(0, d)
		return in.ID, in.Body, err
	}}
	return q, err
}

// checkOutName rejects the targets of $out that fail only at MongoDB's final rename, with the code of that.
func (c *call) checkOutName() error {
	steps := c.get("pipeline")
	last, _ := doc.Element(steps, steps.Len()-1)
	out := fieldOf(last, "$out")
	db := c.db
	name, isName := out.Str()
	if !isName {
		db, _ = fieldOf(out, "db").Str()
		name, _ = fieldOf(out, "coll").Str()
	}
	if checkDatabase(db) == nil && (strings.Contains(name, "$") || len(db)+1+len(name) > 255) {
		_, err := collectionName(db, name)
		return refuse(codeIllegalOperation, "$out: %v", err)
	}
	return nil
}

// writesOut is whether a pipeline ends with a collection.
func writesOut(steps doc.Raw) bool {
	last, _ := doc.Element(steps, steps.Len()-1)
	return named(last, "$out") || named(last, "$merge")
}

func named(v doc.Raw, name string) bool {
	_, ok := doc.Field(v, name)
	return ok
}

// stageCollection returns the collection that a stage names. An empty db is the command's.
func (c *call) stageCollection(db, name string) (string, error) {
	return collectionName(cmp.Or(db, c.db), name)
}

// cursorOptions reads {"cursor": {"batchSize": n}}.
func (c *call) cursorOptions() (most int, err error) {
	v := c.get("cursor")
	if !c.named("cursor") || v == nil && c.flag("explain") {
		if c.flag("explain") {
			return firstBatch, nil
		}
		return 0, refuse(codeFailedToParse, "The 'cursor' option is required, except for aggregate with the explain argument")
	}
	if v.Kind() != doc.KindMap {
		return 0, refuse(codeTypeMismatch, "cursor field must be missing or an object")
	}
	return batchSize(v, firstBatch)
}

// batchSize reads how many documents a cursor begins with: {"batchSize": n}.
func batchSize(cursor doc.Raw, most int) (int, error) {
	if cursor == nil {
		return most, nil
	}
	f, err := fieldsOf("cursor", cursor, shapes{"batchSize": count})
	if err != nil || !f.has("batchSize") {
		return most, err
	}
	return int(min(f.number("batchSize"), 1<<31)), nil
}
