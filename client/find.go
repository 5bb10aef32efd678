package client

import (
	"context"
	"iter"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// Find reads the documents that match a filter, all as of one instant:
//
//	adults := client.D{"age": client.D{"$gte": 21}}
//	for d, err := range users.Find(ctx, adults, client.Sort("-age"), client.Limit(10)) {
//		if err != nil { return err }
//		…
//	}
//
// The filter is MongoDB's (docs/query.md): a D, a struct, a Raw or a
// json.RawMessage; nil matches everything. Without Sort the order is that of IDs, or that of
// insertion if the collection has it; Sort("-$natural") reverses it. An error ends the iteration. Options: Sort, Skip, Limit, Fields, Projection,
// Collation, Let, Foreign, Prefix, AfterID, AtTime, Snapshot, Stale, FromCursor, PageSize,
// CostTo.
//
// A filter that names IDs (_id equal to a value, or $in a list) reads these documents
// only. Indexes serve many other filters (docs/indexes.md). Without one, every shard looks
// at all of its documents. CostTo tells how many these were.
func (c *Collection) Find(ctx context.Context, filter any, opts ...ReadOption) iter.Seq2[*Document, error] {
	return stepping(ctx, func() *Iterator { return c.FindIterator(filter, append(slices.Clip(opts), NoCursor())...) })
}

// FindIterator starts a query that is taken step by step, for a position to go on
// from later. Repeat filter and options with FromCursor. Nothing is sent before the
// first Next.
func (c *Collection) FindIterator(filter any, opts ...ReadOption) *Iterator {
	it := c.Iterator(opts...)
	it.q = c.query("find", filter, &it.r)
	return it
}

// Find reads the documents that match as Ts; see Collection.Find.
func Find[T any](ctx context.Context, c *Collection, filter any, opts ...ReadOption) iter.Seq2[T, error] {
	return decoding[T](c.Find(ctx, filter, append(slices.Clip(opts), Bare())...)) // a T has no more than is shown
}

// CountWhere is the number of documents that match a filter, up to a Limit. Options: Prefix,
// Collation, AtTime, Snapshot, Stale, CostTo.
func (c *Collection) CountWhere(ctx context.Context, filter any, opts ...ReadOption) (uint64, error) {
	r := readingOf(opts)
	q := c.query("count", filter, &r)
	q.ask.Limit = r.limit
	q.ask.Want, q.ask.NoCursor = api.WantCount, r.timeTo == nil // a small answer without a cursor has no time
	page, err := q.once(ctx, &r)
	if r.timeTo != nil {
		*r.timeTo = Timestamp(page.Time)
	}
	return page.Count, err
}

// GroupWhere gives the documents that MongoDB's $group makes of those that match a filter,
// in no order:
//
//	users.GroupWhere(ctx, nil, client.D{"_id": "$city", "n": client.D{"$count": client.D{}}})
//
// Every shard computes its part. Options: as CountWhere, and Let. Aggregate does more.
func (c *Collection) GroupWhere(ctx context.Context, filter, group any, opts ...ReadOption) ([]Raw, error) {
	r := readingOf(opts)
	return c.groups(ctx, api.WantGroups, filter, group, nil, &r)
}

// GroupParts gives the groups of GroupWhere in parts, as the shards compute them, for who merges
// them as the servers do. So there may be more groups than one answer has. cursor is nil at first,
// and then what the call before has answered; that is nil at the end.
//
// Deprecated: Use GroupWhere or Aggregate.
func (c *Collection) GroupParts(ctx context.Context, filter, group any, cursor []byte, opts ...ReadOption) (parts []Raw, next []byte, err error) {
	r := readingOf(opts)
	page, err := c.groups(ctx, api.WantParts, filter, group, cursor, &r)
	return page, r.cursor, err
}

// groups asks for groups, or for parts of them.
func (c *Collection) groups(ctx context.Context, want api.Want, filter, group any, cursor []byte, r *reading) (all []Raw, err error) {
	q := c.query("group", filter, r)
	raw, err := encode(group)
	if err != nil && q.bad == nil {
		q.bad = refused(api.CodeBadQuery, "group", c.name, "", "the group: %v", err)
	}
	c.db.checkSorts(group, raw)
	q.ask.Want, q.ask.Group, q.ask.Cursor, q.ask.NoCursor = want, raw, cursor, r.timeTo == nil
	page, err := q.once(ctx, r)
	if r.timeTo != nil {
		*r.timeTo = Timestamp(page.Time)
	}
	for it := Raw(page.Values).Iter(); it.Next(); {
		all = append(all, it.Value())
	}
	r.cursor = page.Cursor
	return all, err
}

// Distinct lists the different values that a field has in the documents that match
// a filter, in their order: strings by their bytes, numbers before strings. Of an
// array its elements count. Options: as CountWhere.
func (c *Collection) Distinct(ctx context.Context, field string, filter any, opts ...ReadOption) ([]any, error) {
	return Distinct[any](ctx, c, field, filter, opts...)
}

// Distinct lists a field's different values as Ts; see Collection.Distinct.
func Distinct[T any](ctx context.Context, c *Collection, field string, filter any, opts ...ReadOption) ([]T, error) {
	r := readingOf(opts)
	q := c.query("distinct", filter, &r)
	q.ask.Want, q.ask.Field, q.ask.NoCursor = api.WantDistinct, field, true
	page, err := q.once(ctx, &r)
	if err != nil {
		return nil, err
	}
	return valuesOf[T](c.name, field, page.Values)
}

// valuesOf decodes the different values of a field.
func valuesOf[T any](collection, field string, raw Raw) (values []T, err error) {
	if err := raw.Decode(&values); err != nil {
		return nil, refused(api.CodeBadDocument, "distinct", collection, "", "%s: %v", field, err).causedBy(err)
	}
	return values, nil
}

// query is what all requests of one query have in common.
type query struct {
	c   *Collection
	op  string
	ask api.FindRequest
	bad error // the filter or an option has no form
}

func (c *Collection) query(op string, filter any, r *reading) *query {
	q := &query{c: c, op: op, ask: api.FindRequest{Collection: c.name, Prefix: r.prefix, Sort: r.sort, Skip: r.skip, AtTime: r.atTime, After: r.after, ByID: r.byID, Foreign: r.foreign, NoCursor: r.noCursor, Within: r.within}}
	r.indexes.add(&q.ask)
	if similar, ok := r.rank.(VectorQuery); ok && r.limit == 0 {
		q.bad = refused(api.CodeBadQuery, op, c.name, "", "a vector search returns documents, and needs a Limit")
	} else if ok {
		r.rank = similar.Stage(int(min(r.skip+r.limit, math.MaxInt32)))
	}
	if q.ask.Level, q.ask.MaxStale = r.level, r.maxStale; r.level != api.LevelStrict {
		q.ask.Seen = uint64(c.db.Now())
	}
	for _, part := range []struct {
		name string
		v    any
		to   *[]byte
	}{{"filter", filter, &q.ask.Filter}, {"projection", r.fields, &q.ask.Fields}, {"collation", r.collation, &q.ask.Collation}, {"variables", r.let, &q.ask.Let}, {"search", r.rank, &q.ask.Rank}} {
		if part.v == nil {
			continue
		}
		raw, err := encode(part.v)
		if err != nil && q.bad == nil {
			q.bad = refused(api.CodeBadQuery, op, c.name, "", "the %s: %v", part.name, err).causedBy(err)
		}
		c.db.checkSorts(part.v, raw)
		*part.to = raw
	}
	switch {
	case q.bad != nil:
	case c.name == "":
		q.bad = refused(api.CodeBadCollection, op, "", "", "the collection has no name")
	case r.reverse || r.noBody || r.atVersion != 0:
		q.bad = refused(api.CodeBadRequest, op, c.name, "", `a query does not support Reverse, NoBody or AtVersion (use Sort("-_id") or Fields("_id"))`)
	}
	return q
}

// fetch asks for one answer. It changes nothing of the iterator or the query.
func (q *query) fetch(ctx context.Context, it *Iterator, at position) answer {
	x := finding{req: q.ask}
	if x.req.Cursor = at.cursor; len(at.cursor) > 0 {
		x.req.After = "" // the cursor is behind it
	} else if it.stamp != 0 { // after Drop
		x.req.AtTime, x.req.Level, x.req.MaxStale = it.stamp, api.LevelStrict, 0
	}
	it.r.paginate(&x.req, q.c.db.reader)
	if it.r.limit > 0 {
		x.req.Limit -= at.taken
	}
	err := q.do(ctx, &x)
	if err != nil {
		return answer{err: err}
	}
	return answer{docs: x.docs, cursor: x.last.Cursor, time: x.last.Time, cost: x.last.Cost, uses: x.last.Uses}
}

// paginate sets the limit and the page size of a query for documents.
func (r *reading) paginate(req *api.FindRequest, reader string) {
	if req.Limit = r.limit; r.limit == 0 {
		req.Reader = reader
	}
	switch {
	case len(req.Sort) == 0 && len(req.Rank) == 0:
		req.MaxDocs, req.MaxBytes = r.pageSize()
	case r.page > 0: // each page of a sorted query reads all matches, so the servers choose its bytes
		req.MaxDocs, _ = r.pageSize()
	}
}

// report passes a response's statistics to CostTo and ExplainTo.
func (r *reading) report(cost Cost, uses []IndexUse) {
	addCost(r.cost, &cost)
	r.indexes.took(uses)
}

// projected converts a document of a query's result. It may be nil.
func projected(found *api.Document, req *api.FindRequest) *Document {
	if found == nil {
		return nil
	}
	d := documentOf(found)
	if len(req.Fields) > 0 && req.Foreign {
		d.whole = true
	} else if len(req.Fields) > 0 {
		d.shownAs(d.body)
	}
	return d
}

// once asks for what has one answer.
func (q *query) once(ctx context.Context, r *reading) (api.FindPage, error) {
	x := finding{req: q.ask}
	err := q.do(ctx, &x)
	r.report(x.last.Cost, x.last.Uses)
	return x.last, err
}

func (q *query) do(ctx context.Context, x *finding) error {
	if q.bad != nil {
		return q.bad
	}
	if err := q.c.db.backend().do(ctx, api.KindFind, route.Read, x); err != nil {
		return ofFailure(err, q.op, q.c.name, "")
	}
	return nil
}

// finding is the exchange of one answer. What came of a broken stream is dropped:
// the answer is asked for again.
type finding struct {
	req  api.FindRequest
	docs []api.Document
	last api.FindPage
}

func (x *finding) Place(*route.View) (uint32, bool) { return 0, false }

// Wide has a query go to the node that leads most groups: what it reads there needs no message.
func (x *finding) Wide() bool { return true }

// Nearby says that replicas answer a stale query as well as leaders.
func (x *finding) Nearby() bool { return x.req.Level == api.LevelStale }

func (x *finding) Append(dst []byte, _ uint64, _ bool) []byte { return x.req.AppendTo(dst) }

func (x *finding) Begin() { x.docs, x.last = nil, api.FindPage{} }

func (x *finding) Part(body []byte) error {
	var page api.FindPage
	if err := api.Decode(body, &page); err != nil {
		return route.BadAnswer(err)
	}
	if x.docs == nil {
		x.docs = page.Docs
	} else {
		x.docs = append(x.docs, page.Docs...)
	}
	x.last = page
	return nil
}

func (x *finding) Read([]byte, bool) error { return nil }
