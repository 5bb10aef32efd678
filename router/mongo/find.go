package mongo

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/pipeline"
)

func init() {
	register("find", command{
		reads: true, fields: shapes{
			"find": anything, "filter": object, "sort": object, "projection": object, "hint": anything, "skip": count, "limit": count,
			"batchSize": count, "singleBatch": boolean, "max": object, "min": object, "returnKey": flag, "showRecordId": flag,
			"tailable": flag, "oplogReplay": flag, "noCursorTimeout": flag, "awaitData": flag, "allowPartialResults": flag, "collation": object,
			"allowDiskUse": flag, "let": object, "options": anything, "term": whole, "ntoreturn": whole, "querySettings": object, "startAt": anything,
			"includeQueryStatsMetrics": flag,
		},
		run: runFind,
	})
	register("count", command{
		reads: true, fields: shapes{"count": anything, "query": object, "limit": whole, "skip": count, "hint": anything, "collation": object, "fields": anything, "queryOptions": anything},
		run: runCount,
	})
	register("distinct", command{
		reads: true, fields: shapes{"distinct": anything, "key": text | required, "query": object, "collation": object, "hint": anything},
		run: runDistinct,
	})
}

// options are those of the command's expressions.
func (c *call) options() query.Options {
	return query.Options{Foreign: true, Now: now(), Let: c.get("let"), Collation: c.get("collation")}
}

// found are the documents of a client's query. Each is valid until the next one is asked for.
type found struct {
	it    *client.Iterator
	last  doc.Raw // its memory serves the next one
	ended bool
}

func (f *found) Next(ctx context.Context) (doc.Raw, error) {
	if f.ended {
		return nil, nil
	}
	if f.it.Next(ctx) {
		f.last = f.it.Document().AppendForeign(f.last[:0])
		return f.last, nil
	}
	f.ended = true
	if err := f.it.Err(); err != nil && !noCollection(err) {
		return nil, err
	}
	return nil, nil
}

func (f *found) Held(lean bool) int {
	f.last = nil // the cursor rests
	if lean {
		f.it.Drop()
	}
	return f.it.Held()
}

func (f *found) Close() { f.ended = true }

// collated are the options that all queries of a command take.
func (c *call) collated() []client.ReadOption {
	opts := []client.ReadOption{client.Foreign(), client.Within(c.run.ID())}
	if v := c.get("collation"); v != nil {
		opts = append(opts, client.Collation(v))
	}
	if c.at != 0 {
		opts = append(opts, client.AtTimestamp(c.at))
	}
	return opts
}

// wants are the options that a client's query takes.
func (c *call) wants() []client.ReadOption {
	opts := c.collated()
	if v := c.get("let"); v != nil {
		opts = append(opts, client.Let(v))
	}
	return opts
}

func runFind(ctx context.Context, c *call, r *reply) error {
	from, err := c.findingIn(ctx)
	if err != nil {
		return err
	}
	most := firstBatch
	if c.has("batchSize") {
		most = int(min(c.number("batchSize"), 1<<31))
	}
	return c.answer(ctx, r, c.namespace(), from, most, c.flag("singleBatch"))
}

// findingIn is the query of a find, in its transaction if it has one.
func (c *call) findingIn(ctx context.Context) (pipeline.Source, error) {
	if v, err := c.targetView(ctx); err != nil || v != nil {
		if err == nil {
			err = c.refuseOptions()
		}
		if err != nil {
			return nil, err
		}
		return v.read(ctx, c, c.findStages()...)
	}
	name, _ := c.target() // targetView has checked it
	c.reads = []string{name}
	if id := c.findsID(); id != "" {
		return c.getByID(ctx, id)
	}
	if c.session.txn != nil {
		coll, filter, opts, err := c.asked(ctx)
		if err != nil {
			return nil, err
		}
		return c.session.txn.found(ctx, coll.Name(), filter, opts), nil
	}
	it, err := c.finding(ctx)
	return c.sorted(&found{it: it}), err
}

// finding is the query of a find, which begins when it is asked for documents.
func (c *call) finding(ctx context.Context, more ...client.ReadOption) (*client.Iterator, error) {
	coll, filter, opts, err := c.asked(ctx)
	if err != nil {
		return nil, err
	}
	return coll.FindIterator(filter, append(append(opts, client.NoCursor()), more...)...), nil
}

// asked is what a find asks for.
func (c *call) asked(ctx context.Context) (coll *client.Collection, filter doc.Raw, opts []client.ReadOption, err error) {
	if coll, err = c.collection(ctx); err != nil {
		return nil, nil, nil, err
	}
	// What is wrong with the query is an error also where there is no collection.
	o := c.options()
	if err := checkLet(o); err != nil {
		return nil, nil, nil, err
	}
	if _, err := query.ParseFilter(c.checkedMap("filter"), o); err != nil {
		return nil, nil, nil, err
	}
	if named(c.get("sort"), "$natural") {
		return nil, nil, nil, refuse(codeNotSupported, "find: a sort by $natural is not supported: documents have no order of insertion (sort by _id, or by a time)")
	}
	sort, err := query.ParseSort(c.get("sort"), o)
	if err != nil {
		return nil, nil, nil, err
	}
	opts = c.wants()
	if !sort.Empty() {
		opts = append(opts, client.SortBy(c.get("sort")))
	}
	if p := c.get("projection"); p != nil && p.Len() > 0 {
		if _, err := query.ParseProjection(p, o); err != nil {
			return nil, nil, nil, err
		}
		opts = append(opts, client.Projection(p), client.Bare())
	}
	if err := c.refuseOptions(); err != nil {
		return nil, nil, nil, err
	}
	if filter, err = c.hinted(ctx, c.get("hint"), coll.Name(), c.checkedMap("filter")); err != nil {
		return nil, nil, nil, err
	}
	if n := c.number("limit"); n > 0 {
		opts = append(opts, client.Limit(int(n)))
	}
	if n := c.number("skip"); n > 0 {
		opts = append(opts, client.Skip(int(n)))
	}
	return coll, filter, opts, nil
}

// refuseOptions refuses what would change the answer and is not there.
func (c *call) refuseOptions() error {
	switch {
	case c.flag("awaitData") && !c.flag("tailable"):
		return refuse(codeFailedToParse, "Cannot set 'awaitData' without also setting 'tailable'")
	case c.flag("tailable"):
		return refuse(codeBadValue, "error processing query: tailable cursor requested on non capped collection")
	}
	for _, name := range []string{"returnKey", "showRecordId"} {
		if c.flag(name) {
			return refuse(codeNotSupported, "find: %s is not supported", name)
		}
	}
	for _, name := range []string{"min", "max"} {
		if v := c.get(name); v != nil && v.Len() > 0 {
			return refuse(codeNotSupported, "find: %s is not supported", name)
		}
	}
	return nil
}

// evaluateLet replaces the command's variables, which are expressions, by their values.
func (c *call) evaluateLet(ctx context.Context) error {
	let := c.get("let")
	if let == nil {
		return nil
	}
	var values doc.Ordered
	size := 0
	for it := let.Iter(); it.Next(); {
		x, err := query.ParseExpression(it.Value(), query.Options{Foreign: true, Now: now()})
		if err != nil {
			return err
		}
		v, err := x.EvalContext(ctx, doc.EmptyMap(), doc.Meta{})
		if err != nil {
			return err
		}
		if v == nil {
			v = doc.AppendNull(nil)
		}
		if size += len(v); size > api.MaxDocumentBytes {
			return refuse(codeTooLarge, "the variables of let have more than %d MiB", api.MaxDocumentBytes>>20)
		}
		values = append(values, doc.E{Name: string(it.Key()), Value: v})
	}
	raw, err := doc.Form2.Marshal(values)
	if err != nil {
		return err
	}
	c.list = slices.Clone(c.list)
	for i := range c.list {
		if c.list[i].name == "let" {
			c.list[i].value = raw
		}
	}
	return nil
}

// checkLet finds variables that are no names.
func checkLet(o query.Options) error {
	for it := o.Let.Iter(); it.Next(); {
		name := string(it.Key())
		if name == "" || name[0] < 'a' && name != "CURRENT" || name[0] > 'z' && name[0] < 0x80 {
			return refuse(codeFailedToParse, "'%s' starts with an invalid character for a user variable name", name)
		}
	}
	return nil
}

func runCount(ctx context.Context, c *call, r *reply) error {
	v, err := c.targetView(ctx)
	if err != nil {
		return err
	}
	var n uint64
	if v != nil {
		n, err = v.count(ctx, c)
		n = c.within(n)
	} else {
		n, err = c.counted(ctx)
	}
	if err != nil {
		return err
	}
	r.count("n", n)
	return nil
}

// counted is what a count answers.
func (c *call) counted(ctx context.Context, more ...client.ReadOption) (uint64, error) {
	coll, err := c.collection(ctx)
	if err != nil {
		return 0, err
	}
	if _, err := query.ParseFilter(c.checkedMap("query"), c.options()); err != nil {
		return 0, err
	}
	filter, err := c.hinted(ctx, c.get("hint"), coll.Name(), c.checkedMap("query"))
	if err != nil {
		return 0, err
	}
	var n uint64
	if filter.Len() == 0 && c.at == 0 && len(more) == 0 { // which the shard groups know
		n, err = coll.Count(ctx)
	} else {
		n, err = coll.CountWhere(ctx, filter, append(c.wants(), more...)...) // no transaction has a count
	}
	if noCollection(err) {
		n, err = 0, nil
	}
	if err != nil {
		return 0, err
	}
	return c.within(n), nil
}

// within is how many of so many documents the command's skip and limit leave.
func (c *call) within(n uint64) uint64 {
	n -= min(n, uint64(c.number("skip")))
	limit := c.number("limit")
	if limit < 0 {
		limit = -limit
	}
	if limit > 0 {
		n = min(n, uint64(limit))
	}
	return n
}

func runDistinct(ctx context.Context, c *call, r *reply) error {
	v, err := c.targetView(ctx)
	if err != nil {
		return err
	}
	var values []client.Raw
	if v != nil {
		values, err = v.distinct(ctx, c)
	} else {
		values, err = c.distinct(ctx)
	}
	if err != nil {
		return err
	}
	r.array("values")
	for i, v := range values {
		if err := r.value(itoa(i), v); err != nil {
			return err
		}
	}
	r.end()
	if c.at != 0 {
		r.timestamp("atClusterTime", clusterTime(c.at))
	}
	return nil
}

// distinct are the values that a distinct answers.
func (c *call) distinct(ctx context.Context, more ...client.ReadOption) ([]client.Raw, error) {
	coll, err := c.collection(ctx)
	if err != nil {
		return nil, err
	}
	o := c.options()
	if _, err := query.ParseFilter(c.checkedMap("query"), o); err != nil {
		return nil, err
	}
	if _, err := query.ParseValues(c.get("key"), o); err != nil {
		return nil, err
	}
	filter, err := c.hinted(ctx, c.get("hint"), coll.Name(), c.checkedMap("query"))
	if err != nil {
		return nil, err
	}
	if t := c.session.txn; t != nil {
		values, err := t.distinct(ctx, coll.Name(), c.text("key"), filter, c.wants())
		return values, missing(err)
	}
	values, err := client.Distinct[client.Raw](ctx, coll, c.text("key"), filter, append(c.wants(), more...)...)
	if noCollection(err) {
		err = nil
	}
	return values, err
}
