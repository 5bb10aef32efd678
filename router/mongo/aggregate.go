package mongo

import (
	"context"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/pipeline"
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
		command := doc.AppendMapHead(nil, len(c.list))
		for _, f := range c.list {
			command = append(doc.AppendString(command, f.name), f.value...)
		}
		return c.explain(ctx, r, true, command)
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
	ns, collection := c.db+".$cmd.aggregate", ""
	if !isNumber(target) {
		coll, err := c.collection(ctx)
		if err != nil {
			return err
		}
		ns, collection = c.namespace(), coll.Name()
		if steps, err = c.hintPipeline(ctx, collection, steps); err != nil {
			return err
		}
		v, err := c.viewOf(ctx, collection)
		if err != nil {
			return err
		}
		if v != nil {
			var own []doc.Raw
			for it := steps.Iter(); it.Next(); {
				own = append(own, it.Value())
			}
			steps, collection = v.with(own...), v.on
		}
	} else if err := checkDatabase(c.db); err != nil {
		return err
	}
	if level, _ := fieldOf(c.get("readConcern"), "level").Str(); level == "linearizable" && writesOut(steps) {
		return refuse(codeInvalidOptions, "$out and $merge cannot be used with a 'linearizable' read concern")
	}
	steps, told, err := c.told(ctx, steps, collection)
	if err != nil {
		return err
	}
	if told {
		collection = ""
	}
	p, err := c.parse(ctx, steps, collection)
	if err != nil {
		return err
	}
	if first, _ := doc.Element(steps, 0); collection == "" && !named(first, "$documents") {
		return refuse(codeInvalidNamespace, "{aggregate: 1} is not valid for a pipeline that begins so; a collection is required")
	}
	return c.answer(ctx, r, ns, c.open(p), most, false)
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

// parse reads the command's pipeline over a collection; empty: over none.
func (c *call) parse(ctx context.Context, steps doc.Raw, collection string) (*pipeline.Pipeline, error) {
	if collection != "" {
		c.reads = append(c.reads, collection)
	}
	return pipeline.Parse(steps, c.pipelineEnv(ctx), collection)
}

// pipelineEnv is what a pipeline of this command runs in.
func (c *call) pipelineEnv(ctx context.Context, more ...client.ReadOption) *pipeline.Env {
	views := &viewStore{named: map[string]*namedView{}}
	connect := c.s.o.Connect
	if c.administers() {
		connect = c.s.o.Administer
	}
	c.store = &pipeline.ClientStore{Connect: connect, Run: c.run, At: c.at, Options: append(c.collated(), more...), Foreign: true, Stored: func(d doc.Raw) (string, doc.Raw, error) {
		in, err := newInsertion(0, d)
		return in.id, in.whole, err
	}}
	env := &pipeline.Env{
		Query: c.options(), Budget: c.s.o.Pipelines, Dir: c.s.o.Dir, Store: c.store,
		Collection: func(db, name string) (string, error) {
			if db == "" {
				db = c.db
			}
			name, err := collectionName(db, name)
			if err != nil {
				return "", err
			}
			on, err := views.reads(ctx, c, name)
			c.reads = append(c.reads, on)
			return name, err
		},
	}
	if c.session.txn != nil {
		env.Store = &txnStore{ctx: ctx, txn: c.session.txn, opts: c.collated()}
	}
	views.Store, views.env = env.Store, env
	env.Store = views
	return env
}

// open begins the pipeline that was parsed last.
func (c *call) open(p *pipeline.Pipeline) pipeline.Source { return c.store.Keep(p.Open()) }

// cursorOptions reads {"cursor": {"batchSize": n}}.
func (c *call) cursorOptions() (most int, err error) {
	v := c.get("cursor")
	if v == nil {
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
