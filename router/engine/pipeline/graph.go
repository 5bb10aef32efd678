package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// graph is a $graphLookup: it follows documents from one to the next.
type graph struct {
	collection string
	start      *query.Expression
	from       []string // of a document that was found: what it leads to
	to         string   // the field that this is looked for in
	as, depth  []string // depth nil: it is not noted
	most       int64    // steps; below 0: any number
	only       doc.Raw  // a filter for all documents
	keys       *query.Keys
	join       *joining // by the field to
}

func readGraphLookup(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(9, "expected a document of from, startWith, connectFromField, connectToField and as, not %s", show(spec))
	}
	g := &graph{most: -1, join: &joining{}}
	var from doc.Raw
	path := func(name string, to *[]string) func(doc.Raw) error { return keepPath(name, to, 40103) }
	err := readOptions(spec, 40104, map[string]func(doc.Raw) error{
		"from": keep(&from), "as": path("as", &g.as), "connectFromField": path("connectFromField", &g.from), "depthField": path("depthField", &g.depth),
		"connectToField": func(v doc.Raw) error {
			g.to, _ = v.Str()
			return path("connectToField", &g.join.foreign)(v)
		},
		"startWith": p.keepExpression(&g.start),
		"maxDepth": func(v doc.Raw) error {
			n, ok := wholeOf(v)
			switch {
			case !isNumber(v):
				return bad(40100, "maxDepth is a number, not %s", show(v))
			case !ok:
				return bad(40102, "maxDepth is a whole number, not %s", show(v))
			case n < 0:
				return bad(40101, "maxDepth cannot be below 0, as %d", n)
			}
			g.most = n
			return nil
		},
		"restrictSearchWithMatch": func(v doc.Raw) error {
			if v.Kind() != doc.KindMap {
				return bad(40185, "restrictSearchWithMatch is a filter, not %s", show(v))
			}
			g.only = v
			_, err := query.ParseFilter(v, p.env.Query)
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	if from == nil || g.start == nil || g.from == nil || g.to == "" || g.as == nil {
		return nil, bad(40105, "it needs from, startWith, connectFromField, connectToField and as")
	}
	if g.collection, err = p.other(from, nil); err != nil {
		return nil, err
	}
	if g.keys, err = query.NewKeys(p.env.Query); err != nil {
		return nil, err
	}
	g.join.collection, g.join.path, g.join.keys = g.collection, g.to, g.keys
	if g.join.missing, err = query.ParseFilter(object(g.to, object("$eq", doc.AppendNull(nil), "$exists", true)), p.env.Query); err != nil {
		return nil, err
	}
	return func(env *Env, from Source) Source {
		return &followed{Source: from, of: g, env: env, table: table{memory: stageMemory{env: env}}}
	}, nil
}

// followed sends one query for each document and depth. Once those have cost as much as a scan of the
// collection, it reads the collection into a table, as a join does.
type followed struct {
	Source
	of      *graph
	env     *Env
	table   table
	queries int
	spent   time.Duration // on the queries, by estimate
	all     time.Duration // the cost of a scan; 0: unknown
}

// firstQueries is after how many queries a $graphLookup asks for the cost of a scan.
const firstQueries = 16

// considerScan accounts for a query for some values, and loads the table if it is due. An error of the
// scan leaves the stage with its queries, which may succeed.
func (f *followed) considerScan(ctx context.Context, values int) {
	g, store := f.of, f.env.Store
	f.queries, f.spent = f.queries+1, f.spent+askCost+time.Duration(values)*idCost
	if f.queries == firstQueries {
		f.all, _ = store.Cost(ctx, g.collection, Ask{})
	}
	if f.all == 0 || f.spent < f.all {
		return
	}
	f.all = 0
	if f.table.load(ctx, g.join, store.Find(g.collection, Ask{Filter: g.only, Let: f.env.Query.Let, Uses: f.env.Trace.uses()}), false) != nil {
		f.table.clear()
	}
	if f.table.whole {
		f.env.Trace.chose("read " + g.collection + " once")
	}
}

func (f *followed) Held(lean bool) int { return f.Source.Held(lean) + f.table.memory.reserved }

func (f *followed) Close() {
	f.Source.Close()
	f.table.memory.free()
	f.table.clear()
}

func (f *followed) Next(ctx context.Context) (doc.Raw, error) {
	d, err := f.Source.Next(ctx)
	if d == nil || err != nil {
		return nil, err
	}
	d = bytes.Clone(d)
	memory := stageMemory{env: f.env}
	defer memory.free()
	found, err := f.follow(ctx, d, &memory)
	if err != nil {
		return nil, err
	}
	return setPath(d, f.of.as, found), nil
}

// follow finds all documents that one leads to, step by step.
func (f *followed) follow(ctx context.Context, d doc.Raw, memory *stageMemory) (doc.Raw, error) {
	g := f.of
	v, err := g.start.EvalContext(ctx, d, doc.Meta{})
	if err != nil {
		return nil, err
	}
	asked, met := map[string]bool{}, map[string]bool{}
	var next, all []doc.Raw
	size, keys := 0, 0 // bytes of all, and of the maps
	var full error
	want := func(v doc.Raw) {
		if full != nil {
			return
		}
		if key := string(g.keys.Append(nil, v)); !asked[key] {
			asked[key] = true
			next = append(next, bytes.Clone(v))
			keys += 2 * (keyBytes + len(key))
			full = memory.reserve(2*size + keys)
		}
	}
	if v != nil {
		eachLocal(v, nil, want)
	}
	for depth := int64(0); full == nil && len(next) > 0 && (g.most < 0 || depth <= g.most); depth++ {
		wanted := next
		next = nil
		for some := range slices.Chunk(wanted, maxWanted) {
			if err := f.step(ctx, some, func(one doc.Raw) error {
				id, _ := doc.Field(one, doc.FieldID)
				key := string(g.keys.Append(nil, id))
				if met[key] {
					return nil
				}
				met[key] = true
				eachLocal(one, g.from, want)
				if g.depth != nil {
					one = setPath(one, g.depth, doc.AppendLong(nil, depth))
				}
				if size += len(one); size > maxFound {
					return failed(40099, "one document leads to more than %d MiB (restrict the search, or its depth)", maxFound>>20)
				}
				all, keys = append(all, bytes.Clone(one)), keys+keyBytes+len(key)
				return cmp.Or(full, memory.reserve(2*size+keys)) // the result is a copy
			}); err != nil {
				return nil, err
			}
		}
	}
	return array(all), full
}

// find returns the documents that have one of some values.
func (f *followed) find(ctx context.Context, values []doc.Raw) (Source, error) {
	g := f.of
	if f.considerScan(ctx, len(values)); f.table.whole {
		places, err := f.table.places(ctx, g.join, values)
		return &tableRows{Source: List(nil), table: &f.table, places: places}, cmp.Or(err, ctx.Err())
	}
	filter := []doc.Raw{g.join.equal(values)}
	if slices.ContainsFunc(values, isNull) { // a missing field is no null here
		filter = append(filter, object(g.to, object("$exists", true)))
	}
	if g.only != nil {
		filter = append(filter, g.only)
	}
	return f.env.Store.Find(g.collection, Ask{Filter: object("$and", filter), Let: f.env.Query.Let, Uses: f.env.Trace.uses()}), nil
}

// step calls fn with the documents that have one of some values.
func (f *followed) step(ctx context.Context, values []doc.Raw, fn func(one doc.Raw) error) error {
	from, err := f.find(ctx, values)
	if err != nil {
		return err
	}
	defer from.Close()
	for {
		one, err := from.Next(ctx)
		if one == nil || err != nil {
			return err
		}
		if err := fn(one); err != nil {
			return err
		}
	}
}

func readUnionWith(p *parser, spec doc.Raw) (stage, error) {
	from, steps := spec, doc.Raw(nil)
	if spec.Kind() == doc.KindMap {
		from = nil
		err := readOptions(spec, 40415, map[string]func(doc.Raw) error{"coll": keep(&from), "pipeline": keep(&steps), "db": func(doc.Raw) error {
			return bad(40415, "there is no option db: name the collection by coll")
		}})
		if err != nil {
			return nil, err
		}
	} else if spec.Kind() != doc.KindString {
		return nil, bad(9, "expected the name of a collection, or a document of coll and pipeline, not %s", show(spec))
	}
	collection, err := p.other(from, steps)
	if err != nil {
		return nil, err
	}
	if steps == nil {
		steps = doc.AppendArrayHead(nil, 0)
	}
	other, err := parse(steps, p.env, collection, p, inUnion)
	if err != nil {
		return nil, err
	}
	other.keepsMeta, p.hasMeta = true, p.hasMeta || other.ask.Meta || other.hasMeta
	return func(env *Env, from Source) Source { return &union{Source: from, next: other, trace: env.Trace} }, nil
}

// union gives the documents of one source, and then those of a pipeline.
type union struct {
	Source
	next  *Pipeline // nil: it is open
	trace *Trace
}

func (u *union) Next(ctx context.Context) (doc.Raw, error) {
	d, err := u.Source.Next(ctx)
	if d != nil || err != nil || u.next == nil {
		return d, err
	}
	u.Source.Close()
	u.Source, u.next = u.next.open(u.trace), nil
	return u.Source.Next(ctx)
}

func (u *union) Close() {
	u.next = nil
	u.Source.Close()
}
