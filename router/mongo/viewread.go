package mongo

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/pipeline"
)

// maxViews is how many views may lie upon each other.
const maxViews = 20

// view is what a read of a view becomes.
type view struct {
	on        string    // the collection
	steps     []doc.Raw // before those of the command
	collation doc.Raw   // nil: none
}

// viewOf finds the view that a name stands for; nil: it is none. A command without a collation gets the
// view's.
func (c *call) viewOf(ctx context.Context, name string) (*view, error) {
	v, err := c.findView(ctx, name)
	if v != nil && v.collation != nil && !c.has("collation") {
		c.list = append(slices.Clip(c.list), field{"collation", v.collation})
	}
	return v, err
}

func (c *call) findView(ctx context.Context, name string) (*view, error) {
	db, err := c.connect(ctx)
	if err != nil || db.Knows(name) {
		return nil, err
	}
	node, err := c.s.o.Connect(auth.Itself(ctx)) // users have no right to see definitions
	if err != nil {
		return nil, err
	}
	var v *view
	for depth := 0; !db.Knows(name); depth++ {
		d, err := node.Collection(keptViews).Get(ctx, name)
		if errors.Is(err, client.ErrNotFound) || noCollection(err) {
			break
		}
		if err != nil {
			return nil, err
		}
		if depth == maxViews {
			return nil, refuse(codeViewTooDeep, "View depth limit exceeded; maximum depth is %d", maxViews)
		}
		if v == nil {
			v = &view{}
			v.collation, _ = d.Get("collation")
		}
		on, _ := d.Get("viewOn")
		name, _ = on.Str()
		var below []doc.Raw
		steps, _ := d.Get("pipeline")
		for it := steps.Iter(); it.Next(); {
			below = append(below, it.Value())
		}
		v.on, v.steps = name, append(below, v.steps...)
	}
	return v, nil
}

// targetView is the view that the command reads; nil: it reads a collection.
func (c *call) targetView(ctx context.Context) (*view, error) {
	name, err := c.target()
	if err != nil {
		return nil, err
	}
	return c.viewOf(ctx, name)
}

// refuseView refuses a write to a view.
func (c *call) refuseView(ctx context.Context) error {
	v, err := c.targetView(ctx)
	if err == nil && v != nil {
		return notOnView(c.namespace())
	}
	return err
}

// with is the view's pipeline with more stages.
func (v *view) with(more ...doc.Raw) doc.Raw {
	out := doc.AppendArrayHead(nil, len(v.steps)+len(more))
	for _, step := range append(v.steps[:len(v.steps):len(v.steps)], more...) {
		out = append(out, step...)
	}
	return out
}

// stage is one with an argument.
func stage(name string, argument any) doc.Raw {
	raw, err := doc.Form2.Marshal(doc.Ordered{{Name: name, Value: argument}})
	if err != nil { // the argument has come in a command
		return doc.EmptyMap()
	}
	return raw
}

// read runs the view's pipeline and more stages.
func (v *view) read(ctx context.Context, c *call, more ...doc.Raw) (pipeline.Source, error) {
	p, err := c.parse(ctx, v.with(more...), v.on)
	if err != nil {
		return nil, err
	}
	return c.open(p), nil
}

// viewStore has the views that a pipeline's stages name, beside the collections of another store.
type viewStore struct {
	pipeline.Store
	env   *pipeline.Env
	named map[string]*namedView // written while the pipeline is parsed
	depth int                   // of views whose pipelines are being parsed: they may name each other
}

type namedView struct {
	*view
	all *pipeline.Pipeline // gives what the view has
}

// reads notes that a stage names a collection or a view. It gives the collection that is read.
func (s *viewStore) reads(ctx context.Context, c *call, name string) (string, error) {
	if v := s.named[name]; v != nil {
		return v.on, nil
	}
	v, err := c.findView(ctx, name)
	if err != nil || v == nil {
		return name, err
	}
	if v.collation != nil && !v.collation.Equal(c.get("collation")) {
		return "", refuse(codeOptionNotSupported, "Cannot override a view's default collation: %s", name)
	}
	if s.depth == maxViews {
		return "", refuse(codeViewTooDeep, "View depth limit exceeded; maximum depth is %d", maxViews)
	}
	env := *s.env
	env.Trace = nil
	s.depth++
	all, err := pipeline.Parse(v.with(), &env, v.on)
	s.depth--
	s.named[name] = &namedView{v, all}
	return v.on, err
}

// Find runs the view's pipeline, and does with its documents what a query does.
func (s *viewStore) Find(collection string, ask pipeline.Ask) pipeline.Source {
	v := s.named[collection]
	if v == nil {
		return s.Store.Find(collection, ask)
	}
	env := *s.env
	if env.Trace = nil; ask.Let != nil {
		env.Query.Let = ask.Let
	}
	var asked view
	if ask.Filter != nil {
		asked.steps = append(asked.steps, stage("$match", ask.Filter))
	}
	if ask.Sort != nil {
		asked.steps = append(asked.steps, stage("$sort", ask.Sort))
	}
	if ask.Skip > 0 {
		asked.steps = append(asked.steps, stage("$skip", ask.Skip))
	}
	if ask.Limit > 0 {
		asked.steps = append(asked.steps, stage("$limit", ask.Limit))
	}
	p, err := pipeline.Parse(asked.with(), &env, "")
	if err != nil {
		return unopened{err}
	}
	return p.Over(v.all.Open())
}

// unopened is a source that cannot begin.
type unopened struct{ err error }

func (u unopened) Next(context.Context) (doc.Raw, error) { return nil, u.err }
func (unopened) Held(bool) int                           { return 0 }
func (unopened) Close()                                  {}

// Count is the Store's.
func (s *viewStore) Count(ctx context.Context, collection string, ask pipeline.Ask) (n uint64, err error) {
	if s.named[collection] == nil {
		return s.Store.Count(ctx, collection, ask)
	}
	from := s.Find(collection, ask)
	defer from.Close()
	for {
		d, err := from.Next(ctx)
		if d == nil || err != nil {
			return n, err
		}
		n++
	}
}

// Group leaves the groups of a view to the pipeline.
func (s *viewStore) Group(ctx context.Context, collection string, ask pipeline.Ask, group doc.Raw) ([]doc.Raw, bool, error) {
	if s.named[collection] == nil {
		return s.Store.Group(ctx, collection, ask, group)
	}
	return nil, false, nil
}

// GroupParts is the Store's.
func (s *viewStore) GroupParts(collection string, ask pipeline.Ask, group doc.Raw) pipeline.Source {
	if s.named[collection] == nil {
		return s.Store.GroupParts(collection, ask, group)
	}
	return nil
}

// Cost is the Store's: all of a view is read, whatever is looked for.
func (s *viewStore) Cost(ctx context.Context, collection string, ask pipeline.Ask) (time.Duration, error) {
	if v := s.named[collection]; v != nil {
		collection, ask = v.on, pipeline.Ask{}
	}
	return s.Store.Cost(ctx, collection, ask)
}

// Replace refuses to write to a view.
func (s *viewStore) Replace(ctx context.Context, collection string, docs pipeline.Source) error {
	if s.named[collection] != nil {
		return notOnView(collection)
	}
	return s.Store.Replace(ctx, collection, docs)
}

// Merge refuses to write to a view.
func (s *viewStore) Merge(ctx context.Context, collection string, how *pipeline.Merging, docs pipeline.Source) error {
	if s.named[collection] != nil {
		return notOnView(collection)
	}
	return s.Store.Merge(ctx, collection, how, docs)
}

func notOnView(namespace string) error {
	return refuse(codeNotOnView, "Namespace %s is a view, not a collection", namespace)
}

// find are the stages that do what a find of the command's fields does.
func (c *call) findStages() (steps []doc.Raw) {
	steps = append(steps, stage("$match", c.checkedMap("filter")))
	if s := c.get("sort"); s.Len() > 0 {
		steps = append(steps, stage("$sort", s))
	}
	if n := c.number("skip"); n > 0 {
		steps = append(steps, stage("$skip", n))
	}
	if n := c.number("limit"); n > 0 {
		steps = append(steps, stage("$limit", n))
	}
	if p := c.get("projection"); p.Len() > 0 {
		steps = append(steps, stage("$project", p))
	}
	return steps
}

// count counts what a view has.
func (v *view) count(ctx context.Context, c *call) (uint64, error) {
	from, err := v.read(ctx, c, stage("$match", c.checkedMap("query")), stage("$count", "n"))
	if err != nil {
		return 0, err
	}
	defer from.Close()
	d, err := from.Next(ctx)
	return uint64(wholeOf(fieldOf(d, "n"))), err
}

// elementBytes is about what BSON adds to an element of an array.
const elementBytes = 7

// distinct lists the different values that a field has in a view.
func (v *view) distinct(ctx context.Context, c *call) (values []client.Raw, err error) {
	field, err := query.ParseValues(c.get("key"), c.options())
	if err != nil {
		return nil, err
	}
	from, err := v.read(ctx, c, stage("$match", c.checkedMap("query")))
	if err != nil {
		return nil, err
	}
	defer from.Close()
	different, size := map[string]client.Raw{}, 0
	for {
		d, err := from.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			break
		}
		field.Each(d, doc.Meta{}, func(key []byte, value doc.Raw) {
			if different[string(key)] == nil {
				different[string(key)] = slices.Clone(value)
				size += len(value) + elementBytes
			}
		})
		if size > maxBatchBytes {
			return nil, refuse(17217, "distinct too big, 16mb cap")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(different)) {
		values = append(values, different[key])
	}
	return values, nil
}
