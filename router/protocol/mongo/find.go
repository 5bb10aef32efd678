package mongo

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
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
		reads: true, fields: shapes{
			"count": anything, "query": object, "limit": anything, "skip": count, "hint": anything, "collation": object, "fields": anything, "queryOptions": anything,
			"maxStalenessMS": whole,
		},
		run: runCount,
	})
	register("distinct", command{
		reads: true, fields: shapes{"distinct": anything, "key": text | required, "query": object, "collation": object, "hint": anything},
		run: runDistinct,
	})
}

// options are those of the command's expressions.
func (c *call) options() query.Options {
	return query.Options{Foreign: true, Now: now(), Let: c.get("let"), Collation: c.get("collation"), Functions: c.engine.Functions()}
}

// query returns what all queries of a command have in common.
func (c *call) query(ctx context.Context, collection string) *engine.Query {
	q := &engine.Query{Now: now(), Run: c.run, Name: c.stageCollection}
	q.Collection, q.Foreign, q.Let, q.Collation, q.AtTime = collection, true, c.get("let"), c.get("collation"), uint64(c.at)
	if c.session.txn != nil {
		c.session.txn.Include(q)
	}
	return q
}

// filtered returns the query of the command's collection with the filter in a field. What is wrong with the
// filter is an error also where there is no collection.
func (c *call) filtered(ctx context.Context, field string) (*engine.Query, error) {
	name, err := c.target()
	if err = cmp.Or(err, rejectBuckets(name)); err != nil {
		return nil, err
	}
	if f, err := query.ParseFilter(c.checkedMap(field), c.options().WithText()); err != nil {
		return nil, err
	} else if _, natural := doc.Field(c.get("sort"), "$natural"); f.Text() != nil && (natural || c.has("hint") && !c.get("hint").Equal(doc.EmptyMap())) {
		return nil, refuse(codeBadValue, "$text cannot be combined with a hint or a sort by $natural")
	}
	q := c.query(ctx, name)
	q.Filter = c.checkedMap(field)
	return q, c.hintQuery(ctx, q)
}

// open returns the cursor of a query.
func (c *call) open(ctx context.Context, q *engine.Query) (*engine.Cursor, error) {
	if q.Collection != "" && c.isComputed() {
		docs, err := c.computed(ctx)
		if err == nil {
			err = q.Over(docs)
		}
		if err != nil {
			return nil, err
		}
	}
	cur, err := c.engine.Query(ctx, q)
	if err == nil {
		c.reads = cur.Reads()
	}
	return cur, err
}

// value runs a count or a distinct.
func (c *call) value(ctx context.Context, decode func(*call, context.Context) (*engine.Query, error)) (doc.Raw, error) {
	q, err := decode(c, ctx)
	if err != nil {
		return nil, err
	}
	cur, err := c.open(ctx, q)
	if err != nil {
		return nil, err
	}
	defer cur.Close()
	return cur.Next(ctx)
}

func runFind(ctx context.Context, c *call, r *reply) error {
	from, err := c.find(ctx)
	if err != nil {
		return err
	}
	most := firstBatch
	if c.has("batchSize") {
		most = int(min(c.number("batchSize"), 1<<31))
	}
	return c.answer(ctx, r, c.namespace(), from, most, c.flag("singleBatch"))
}

// find returns the documents of a find.
func (c *call) find(ctx context.Context) (pipeline.Source, error) {
	if id := c.findsID(); id != "" {
		name, err := c.target()
		if err != nil {
			return nil, err
		}
		if c.getServes(ctx, name) {
			c.reads = []string{name}
			found, err := c.getByID(ctx, id)
			if err != nil || c.getServes(ctx, name) { // the get has brought this node's catalog up to date
				return found, err
			}
		}
	}
	q, err := c.findQuery(ctx)
	if err != nil {
		return nil, err
	}
	if c.flag("tailable") {
		return c.openTail(ctx, q)
	}
	keyed, err := c.keyed(ctx, q)
	if err != nil {
		return nil, err
	} else if keyed != nil {
		keyed.Source, err = c.open(ctx, q)
		return keyed, err
	}
	return c.open(ctx, q)
}

// explainedFind returns the query that a find runs.
func (c *call) explainedFind(ctx context.Context) (*engine.Query, error) {
	q, err := c.findQuery(ctx)
	if err == nil {
		_, err = c.keyed(ctx, q)
	}
	return q, err
}

// findQuery decodes a find.
func (c *call) findQuery(ctx context.Context) (*engine.Query, error) {
	o := c.options()
	if err := checkLet(o); err != nil {
		return nil, err
	}
	q, err := c.filtered(ctx, "filter")
	if err != nil {
		return nil, err
	}
	if _, err := query.ParseFindSort(c.get("sort"), o); err != nil {
		return nil, err
	}
	if sort, err := naturalSort(c.get("sort"), c.get("hint")); err != nil {
		return nil, err
	} else if sort.Len() > 0 {
		q.Sort = sort
	}
	if p := c.get("projection"); p.Len() > 0 {
		if _, err := query.ParseProjection(p, o); err != nil {
			return nil, err
		}
		q.Fields, q.Bare = p, true
	}
	q.Skip, q.Limit = uint64(c.number("skip")), uint64(c.number("limit"))
	q.NoDisk = c.has("allowDiskUse") && !c.flag("allowDiskUse")
	return q, c.refuseOptions()
}

// refuseView rejects a command that needs a collection if it names a view.
func (c *call) refuseView(ctx context.Context) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	view, err := c.engine.IsView(ctx, name)
	if view {
		return engine.NotOnView(c.namespace())
	}
	return cmp.Or(err, rejectBuckets(name))
}

// refuseOptions refuses what would change the answer and is not there.
func (c *call) refuseOptions() error {
	if c.flag("awaitData") && !c.flag("tailable") {
		return refuse(codeFailedToParse, "Cannot set 'awaitData' without also setting 'tailable'")
	}
	if c.flag("showRecordId") {
		return refuse(codeNotSupported, "find: showRecordId is not supported")
	}
	return nil
}

// evaluateLet replaces the command's variables, which are expressions, by their values.
func (c *call) evaluateLet(ctx context.Context) error {
	let := c.get("let")
	if let == nil {
		return nil
	}
	values := doc.EmptyMap() // each variable sees the earlier ones
	for it := let.Iter(); it.Next(); {
		x, err := query.ParseExpression(it.Value(), query.Options{Foreign: true, Now: now(), Let: values})
		if err != nil {
			return err
		}
		v, err := x.EvalContext(ctx, doc.EmptyMap(), doc.Meta{})
		if err != nil {
			return err
		}
		if v == nil {
			v = doc.AppendUndefined(nil) // a missing value
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		values = pipeline.SetField(values, string(it.Key()), v)
		if len(values) > api.MaxDocumentBytes {
			return refuse(codeTooLarge, "the variables of let have more than %d MiB", api.MaxDocumentBytes>>20)
		}
	}
	c.list = slices.Clone(c.list)
	for i := range c.list {
		if c.list[i].name == "let" {
			c.list[i].value = values
		}
	}
	return nil
}

// checkLet finds variables that are no names.
func checkLet(o query.Options) error {
	for it := o.Let.Iter(); it.Next(); {
		name := string(it.Key())
		if name == "NOW" || name == "CLUSTER_TIME" || name == "USER_ROLES" {
			return refuse(4738901, "let cannot set the system variable %s", name)
		}
		if name == "" || name[0] < 'a' && name != "CURRENT" || name[0] > 'z' && name[0] < 0x80 {
			return refuse(codeFailedToParse, "'%s' starts with an invalid character for a user variable name", name)
		}
	}
	return nil
}

func runCount(ctx context.Context, c *call, r *reply) error {
	n, err := c.value(ctx, (*call).countQuery)
	if err == nil {
		r.count("n", uint64(wholeOf(n)))
	}
	return err
}

// countQuery decodes a count.
func (c *call) countQuery(ctx context.Context) (*engine.Query, error) {
	q, err := c.filtered(ctx, "query")
	if err != nil {
		return nil, err
	}
	limit := c.number("limit")
	if v := c.get("limit"); v != nil && (!isNumber(v) || limit == math.MinInt64 && isWhole(v)) {
		return nil, refuse(codeBadValue, "limit value is not a valid number: %s", shown(v))
	} else if v != nil && !isWhole(v) {
		return nil, refuse(codeFailedToParse, "limit has a fraction, or is no number of 64 bits: %s", shown(v))
	}
	q.Want, q.Skip, q.Limit = api.WantCount, uint64(c.number("skip")), uint64(max(limit, -limit))
	if !c.has("maxStalenessMS") {
		return q, nil
	}
	stale := c.number("maxStalenessMS")
	if stale <= 0 || q.Tx != nil || q.AtTime != 0 {
		return nil, refuse(codeInvalidOptions, "maxStalenessMS must be positive, and cannot be used in a transaction or with a snapshot")
	}
	q.Level, q.MaxStale = api.LevelStale, uint64(min(stale, math.MaxInt32))*1000
	return q, nil
}

func runDistinct(ctx context.Context, c *call, r *reply) error {
	values, err := c.value(ctx, (*call).distinctQuery)
	if err == nil {
		err = r.value("values", values)
	}
	if err == nil && c.at != 0 {
		r.timestamp("atClusterTime", clusterTime(c.at))
	}
	return err
}

// distinctQuery decodes a distinct.
func (c *call) distinctQuery(ctx context.Context) (*engine.Query, error) {
	q, err := c.filtered(ctx, "query")
	if err != nil {
		return nil, err
	}
	q.Want, q.Field = api.WantDistinct, c.text("key")
	if strings.Contains(q.Field, "\x00") {
		return nil, refuse(31032, "Key field cannot contain an embedded null byte")
	}
	_, err = query.ParseValues(c.get("key"), c.options())
	return q, err
}
