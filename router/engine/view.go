package engine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// A view is a named pipeline. It runs with the permissions of the session that reads it. Its stages have
// MongoDB's meaning on every protocol, and name collections relative to the view's database.

// MaxViews is how deep views may be nested.
const MaxViews = 20

var errViewDepth = mongoError(165, "View depth limit exceeded; maximum depth is %d", MaxViews)

// NotOnView is the error of an operation that needs a collection.
func NotOnView(name string) *api.Error {
	return mongoError(api.MongoIsView, "Namespace %s is a view, not a collection", name)
}

// IsView reports whether a name is that of a view.
func (s *Session) IsView(ctx context.Context, name string) (bool, error) {
	v, err := s.View(ctx, name)
	return v != nil, err
}

// view returns the definition of a view for the cursor's query, or nil.
func (c *Cursor) view(ctx context.Context, name string) (*api.View, error) {
	if c.query.view != nil {
		return c.query.view(ctx, name)
	}
	return c.session.View(ctx, name)
}

// relativeTo resolves the names in the stages of a database's views.
func relativeTo(database string) func(db, name string) (string, error) {
	return func(db, name string) (string, error) { return catalog.Name(cmp.Or(db, database), name), nil }
}

// inlineView turns a query of a view into a pipeline over the view's source, so that the shards run as many
// stages as they can. A native pipeline names collections differently, and reads the view as a $lookup does.
func (c *Cursor) inlineView(ctx context.Context) error {
	q := &c.query
	database, _ := catalog.Namespace(q.Collection)
	for depth := 0; q.Collection != ""; depth++ {
		v, err := c.view(ctx, q.Collection)
		if v == nil || err != nil {
			return err
		}
		if depth == 0 && collation.Omitted(q.Collation) {
			q.Collation = v.Collation
		}
		if db, _ := catalog.Namespace(q.Collection); db != database || q.Pipeline != nil && q.Name == nil {
			return nil
		}
		if first, _ := doc.Element(q.Pipeline, 0); first.Kind() == doc.KindMap {
			if _, fuses := doc.Field(first, "$rankFusion"); fuses { // its pipelines read the view
				return nil
			}
		}
		if depth == MaxViews {
			return errViewDepth
		}
		if q.Pipeline == nil {
			if q.Prefix != "" || q.After != "" || q.Hint != "" || len(q.Cursor) > 0 || len(q.Own) > 0 || len(q.Rank) > 0 || q.Narrow || q.Want > api.WantDistinct && q.Want != api.WantGroups {
				return NotOnView(q.Collection)
			}
			if direction, natural := doc.Field(q.Sort, api.Natural); natural {
				q.Sort, q.Reverse = nil, query.NaturalDirection(direction) < 0
			}
			q.Pipeline, q.Foreign, q.Name = pipeline.Array(stagesOf(&q.FindRequest)), true, relativeTo(database)
		}
		q.Collection = v.On
		q.Pipeline = pipeline.Array(append(pipeline.Elements(v.Pipeline), pipeline.Elements(q.Pipeline)...))
	}
	return nil
}

// Over makes a query read some documents in place of its collection.
func (q *Query) Over(docs []any) error {
	if direction, natural := doc.Field(q.Sort, api.Natural); natural {
		q.Sort, q.Reverse = nil, query.NaturalDirection(direction) < 0
	}
	if q.Reverse {
		slices.Reverse(docs)
	}
	stages := pipeline.Elements(q.Pipeline)
	if q.Pipeline == nil {
		stages = stagesOf(&q.FindRequest)
	}
	source, err := doc.Form2.Marshal(doc.D{"$documents": doc.D{"$literal": append([]any{}, docs...)}})
	q.Collection, q.Pipeline = "", pipeline.Array(append([]doc.Raw{source}, stages...))
	return err
}

// stagesOf returns stages that do what a request does. The first is always a $match.
func stagesOf(req *api.FindRequest) []doc.Raw {
	stages := []doc.Raw{pipeline.Stage("$match", doc.EmptyMap())}
	if len(req.Filter) > 0 {
		stages[0] = pipeline.Stage("$match", doc.Raw(req.Filter))
	}
	switch req.Want {
	case api.WantCount:
		return append(stages, pipeline.Stage("$count", doc.AppendString(nil, "n")))
	case api.WantGroups:
		return append(stages, pipeline.Stage("$group", doc.Raw(req.Group)))
	}
	if doc.Raw(req.Sort).Len() > 0 {
		stages = append(stages, pipeline.Stage("$sort", doc.Raw(req.Sort)))
	}
	if req.Skip > 0 {
		stages = append(stages, pipeline.Stage("$skip", doc.AppendInt(nil, int64(req.Skip))))
	}
	if req.Limit > 0 {
		stages = append(stages, pipeline.Stage("$limit", doc.AppendInt(nil, int64(req.Limit))))
	}
	if doc.Raw(req.Fields).Len() > 0 {
		stages = append(stages, pipeline.Stage("$project", doc.Raw(req.Fields)))
	}
	return stages
}

// firstCount returns the result of a pipeline that stagesOf has made of a count.
func (c *Cursor) firstCount(from pipeline.Source) func(context.Context) (doc.Raw, error) {
	return func(ctx context.Context) (doc.Raw, error) {
		d, err := from.Next(ctx)
		field, _ := doc.Field(d, "n")
		n, _ := field.Int()
		return c.counted(uint64(n)), err
	}
}

// distinct returns the different values that the query's field has in a pipeline's results.
func (c *Cursor) distinct(from pipeline.Source, o query.Options) func(context.Context) (doc.Raw, error) {
	return func(ctx context.Context) (doc.Raw, error) {
		field, err := query.ParseValues(doc.AppendString(nil, c.query.Field), o)
		if err != nil {
			return nil, err
		}
		const elementBytes = 7 // about what BSON adds to an element of an array
		different := map[string]doc.Raw{}
		for size := 0; size <= api.MaxDocumentBytes; {
			d, err := from.Next(ctx)
			if err != nil {
				return nil, err
			}
			if d == nil {
				values := doc.AppendArrayHead(nil, len(different))
				for _, key := range slices.Sorted(maps.Keys(different)) {
					values = append(values, different[key]...)
				}
				return values, nil
			}
			field.Each(d, doc.Meta{}, func(key []byte, value doc.Raw) {
				if different[string(key)] == nil {
					different[string(key)] = slices.Clone(value)
					size += len(value) + elementBytes
				}
			})
		}
		return nil, &query.Error{Code: api.CodeQueryTooLarge, Mongo: 17217, Text: "distinct too big, 16mb cap"}
	}
}

// openView is a view that a stage names.
type openView struct {
	on  string
	env *pipeline.Env
	all *pipeline.Pipeline // returns its documents
}

// note records that a pipeline names a collection or a view, and parses the view.
func (c *Cursor) note(ctx context.Context, name string) error {
	if c.views[name] != nil || slices.Contains(c.reads, name) {
		return nil
	}
	v, err := c.view(ctx, name)
	switch {
	case err != nil:
		return err
	case v == nil:
		c.reads = append(c.reads, name)
		return nil
	case len(v.Collation) > 0 && !collation.Equal(v.Collation, c.query.Collation):
		return mongoError(167, "Cannot override a view's default collation: %s", name)
	case c.depth == MaxViews:
		return errViewDepth
	}
	c.snapshot.Once = false // a large sort reads its input twice
	c.depth++
	defer func() { c.depth-- }()
	database, _ := catalog.Namespace(name)
	open := &openView{on: v.On, env: c.env(ctx, true, relativeTo(database))}
	if err := c.note(ctx, v.On); err != nil {
		return err
	}
	if open.all, err = pipeline.Parse(v.Pipeline, open.env, v.On); err != nil {
		return err
	}
	if c.views == nil {
		c.views = map[string]*openView{}
	}
	c.views[name] = open
	c.hasRandomView = c.hasRandomView || pipeline.MayBeRandom(v.Pipeline)
	return nil
}

// viewStore adds the views of a cursor to the collections of a store.
type viewStore struct {
	pipeline.Store
	cursor *Cursor
}

func (s viewStore) Find(name string, ask pipeline.Ask) pipeline.Source {
	v := s.cursor.views[name]
	if v == nil {
		return s.Store.Find(name, ask)
	}
	if ask.Meta {
		return &singleResult{compute: func(context.Context) (doc.Raw, error) { return nil, NotOnView(name) }}
	}
	env := *v.env
	if ask.Let != nil {
		env.Query.Let = ask.Let
	}
	stages := stagesOf(&api.FindRequest{Filter: ask.Filter, Sort: ask.Sort, Skip: uint64(ask.Skip), Limit: uint64(ask.Limit)})
	p, err := pipeline.Parse(pipeline.Array(stages), &env, "")
	if err != nil {
		return &singleResult{compute: func(context.Context) (doc.Raw, error) { return nil, err }}
	}
	return p.Over(v.all.Open())
}

func (s viewStore) Count(ctx context.Context, name string, ask pipeline.Ask) (n uint64, err error) {
	if s.cursor.views[name] == nil {
		return s.Store.Count(ctx, name, ask)
	}
	from := s.Find(name, pipeline.Ask{Filter: ask.Filter, Let: ask.Let, Meta: ask.Meta}) // the caller applies Skip and Limit
	defer from.Close()
	for ; ; n++ {
		if d, err := from.Next(ctx); d == nil || err != nil {
			return n, err
		}
	}
}

func (s viewStore) Group(ctx context.Context, name string, ask pipeline.Ask, group doc.Raw) ([]doc.Raw, bool, error) {
	if s.cursor.views[name] != nil {
		return nil, false, nil
	}
	return s.Store.Group(ctx, name, ask, group)
}

func (s viewStore) GroupParts(name string, ask pipeline.Ask, group doc.Raw) pipeline.Source {
	if s.cursor.views[name] != nil {
		return nil
	}
	return s.Store.GroupParts(name, ask, group)
}

// Cost of a view is that of its whole source, whatever is looked for.
func (s viewStore) Cost(ctx context.Context, name string, ask pipeline.Ask) (time.Duration, error) {
	if v := s.cursor.views[name]; v != nil {
		return s.Cost(ctx, v.on, pipeline.Ask{})
	}
	return s.Store.Cost(ctx, name, ask)
}
