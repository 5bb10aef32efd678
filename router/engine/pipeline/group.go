package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

func readGroup(p *parser, spec doc.Raw) (stage, error) {
	by, err := query.ParseGrouping(spec, p.env.Query)
	if err != nil {
		return nil, err
	}
	if count := onlyCounts(spec); count != nil && p.push(pushEnd) {
		p.count = count
		return nil, nil
	}
	pushable := true
	if with := p.includeUnwound(spec); with != nil {
		by, pushable = with, p.env.PushUnwind
	}
	if pushable && p.pushed <= pushMatch && !by.Ordered() && (!p.inRankOrder && !p.isHinted || by.AnyOrder()) && p.push(pushEnd) {
		p.group = by
		return nil, nil
	}
	if p.env.InsertionOrder {
		by = by.WithFirstKey()
	}
	if p.pushed == pushSort && len(p.stages) == 0 && p.ask.Rank == nil {
		p.ask.FirstOfEach = by.TakesFirstBy(stageName(p.ask.Sort)) // its first field
	}
	return func(env *Env, from Source) Source { return groupedBy(env, from, by) }, nil
}

// includeUnwound returns a grouping that replaces the $unwind and $match stages before it, and removes
// them. It returns nil if there are none, or if the $group needs their documents.
func (p *parser) includeUnwound(spec doc.Raw) *query.Grouping {
	if p.unwound == nil {
		return nil
	}
	by, err := query.ParsePushedGrouping(array(append(p.unwound, spec)), p.env.Query)
	if err != nil {
		return nil
	}
	first := len(p.stages) - len(p.unwound)
	for _, s := range slices.Backward(p.stages[first:]) {
		p.name = s.name + ", " + p.name
	}
	p.stages = p.stages[:first]
	return by
}

func groupedBy(env *Env, from Source, by *query.Grouping) *grouped {
	g := &grouped{from: from, by: by, groups: by.Begin(), memory: stageMemory{env: env}}
	g.groups.Overflow = g.overflow
	return g
}

// storeGroups are the groups that the store makes. If there are too many, it gives the
// documents, and they are grouped here.
type storeGroups struct {
	p     *Pipeline
	ask   Ask
	trace *Trace
	from  Source // nil: nothing was asked yet
}

func (s *storeGroups) Next(ctx context.Context) (doc.Raw, error) {
	if s.from == nil {
		p := s.p
		docs, ok, err := p.env.Store.Group(ctx, p.collection, s.ask, p.group.Raw())
		if err != nil {
			return nil, err
		}
		if s.from = queued(p.env, docs); !ok {
			env := *p.env
			env.Trace = s.trace
			parts, err := s.parts(ctx)
			if err != nil {
				return nil, err
			}
			if parts != nil {
				first, err := s.merge(ctx, &env, parts, true)
				if errors.Is(err, errSinkSpoiled) {
					s.from.Close()
					first, err = s.merge(ctx, &env, p.env.Store.GroupParts(p.collection, s.ask, p.group.Raw()), false)
				}
				if !TooLarge(err) {
					s.trace.chose("too many groups for one answer: the node that was asked merged them in parts")
					return first, err
				}
				s.from.Close()
			}
			s.trace.chose("too many groups for one answer: the documents were grouped by the node that was asked")
			s.from = groupedBy(&env, p.env.Store.Find(p.collection, s.ask), p.group)
		}
	}
	return s.from.Next(ctx)
}

// merge makes the merged parts the source of results, and returns the first.
func (s *storeGroups) merge(ctx context.Context, env *Env, parts Source, withSink bool) (doc.Raw, error) {
	merged := groupedBy(env, parts, s.p.group)
	merged.parts, s.from = true, merged
	if pages, ok := parts.(*partialGroups); ok && withSink {
		pages.sink = &scan.Sink{Add: merged.addStored}
	}
	return merged.Next(ctx)
}

// parts are the groups in parts, for which the store looks at all documents. nil: it makes none, or
// an index finds those that match for much less.
func (s *storeGroups) parts(ctx context.Context) (Source, error) {
	p := s.p
	if s.ask.Filter != nil {
		some, err := p.env.Store.Cost(ctx, p.collection, s.ask)
		if err != nil {
			return nil, err
		}
		all, err := p.env.Store.Cost(ctx, p.collection, Ask{})
		if err != nil || 3*some < all {
			return nil, err
		}
	}
	return p.env.Store.GroupParts(p.collection, s.ask, p.group.Raw()), nil
}

func (s *storeGroups) Held(lean bool) int {
	if s.from == nil {
		return 0
	}
	return s.from.Held(lean)
}

func (s *storeGroups) Close() {
	if s.from != nil {
		s.from.Close()
	}
	s.from = List(nil)
}

// onlyCounts is the document that a $group with one group and the number of its documents
// makes, as drivers count: {"_id": 1, "n": {"$sum": 1}}; nil: it is another $group.
func onlyCounts(spec doc.Raw) func(n uint64) doc.Raw {
	id, _ := doc.Field(spec, doc.FieldID)
	if spec.Len() != 2 || !isNumber(id) && !id.IsNull() {
		return nil
	}
	it := spec.Iter()
	for it.Next() && string(it.Key()) == doc.FieldID {
	}
	name := string(it.Key())
	if one, _ := doc.Field(it.Value(), "$sum"); !one.Equal(doc.AppendInt(nil, 1)) {
		return nil
	}
	return func(n uint64) doc.Raw { return object(doc.FieldID, id, name, int64(n)) }
}

// grouped has a document for every group. Groups that memory does not hold lie in files, in
// the order of their keys, and are merged at the end.
type grouped struct {
	from   Source
	parts  bool // from gives parts of groups, not documents
	by     *query.Grouping
	groups *query.Groups
	memory stageMemory
	files  []*file
	merge  merge
	more   item // the first group of the next key; no key: there is none
	ready  bool
	at     int
	rest   Source // the results that Held has spilled; nil: none
}

func (g *grouped) Next(ctx context.Context) (doc.Raw, error) {
	if g.rest != nil {
		return g.rest.Next(ctx)
	}
	for !g.ready {
		d, err := g.from.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			g.from.Close()
			if err := g.end(); err != nil {
				return nil, err
			}
			break
		}
		if g.parts {
			err = g.groups.Merge(d)
		} else {
			err = g.groups.AddContext(ctx, d, doc.Meta{})
		}
		if err == nil {
			err = g.overflow()
		}
		if err != nil {
			return nil, err
		}
	}
	if g.at == g.groups.Len() && len(g.files) > 0 {
		if err := g.gather(ctx); err != nil {
			return nil, err
		}
	}
	if g.at == g.groups.Len() {
		g.Close()
		return nil, nil
	}
	g.at++
	return g.groups.Result(g.at - 1), nil
}

// addStored takes a document as a shard group has it.
func (g *grouped) addStored(ctx context.Context, body doc.Raw, meta doc.Meta) error {
	if err := g.groups.AddContext(ctx, body, meta); err != nil {
		return err
	}
	return g.overflow()
}

// overflow spills the groups if they do not fit. A single large one stays: it has to fit into memory in the end.
func (g *grouped) overflow() error {
	size := g.groups.Size()
	if g.memory.fits(size) {
		return nil
	}
	if err := g.memory.reserve(g.memory.unbudgeted(size)); err != nil || g.groups.Len() == 1 && size > leastMemory {
		return err
	}
	defer g.memory.release()
	return g.spill()
}

func (g *grouped) spill() error {
	f, err := g.memory.newFile()
	if err != nil {
		return err
	}
	g.files = append(g.files, f)
	g.groups.Sort()
	var one doc.Raw
	for i := range g.groups.Len() {
		one = g.groups.Partial(one[:0], i)
		if err := f.add(query.PartialKey(one), one); err != nil {
			return err
		}
	}
	return cmp.Or(g.groups.Flush(), f.flush())
}

func (g *grouped) end() error {
	g.ready = true
	if len(g.files) == 0 {
		return nil
	}
	if g.groups.Len() > 0 {
		if err := g.spill(); err != nil {
			return err
		}
	}
	if err := g.merge.open(&g.memory, g.files); err != nil {
		return err
	}
	return g.advance()
}

func (g *grouped) advance() error {
	x, ok, err := g.merge.next()
	g.more = item{}
	if ok {
		g.more = item{bytes.Clone(x.key), x.doc}
	}
	return err
}

// gather merges all parts of the next group.
func (g *grouped) gather(ctx context.Context) error {
	g.groups, g.at = g.by.Begin(), 0
	key, merging := g.more.key, mergeBytesOf(g.files)
	for key != nil && bytes.Equal(key, g.more.key) {
		if err := cmp.Or(g.groups.Merge(g.more.doc), g.memory.reserve(merging+g.groups.Size()), ctx.Err()); err != nil {
			return err
		}
		if err := g.advance(); err != nil {
			return err
		}
	}
	return nil
}

func (g *grouped) Held(lean bool) int {
	if lean && g.ready && len(g.files) == 0 && g.groups.Size() > 2*fileBuffer {
		var docs []doc.Raw
		for i := g.at; i < g.groups.Len(); i++ {
			docs = append(docs, g.groups.Result(i))
		}
		g.Close()
		g.rest = queued(g.memory.env, docs)
	}
	if g.rest != nil {
		return g.rest.Held(lean)
	}
	return g.from.Held(lean) + max(g.memory.unbudgeted(g.groups.Size()), g.memory.reserved)
}

func (g *grouped) Close() {
	g.from.Close()
	g.memory.free()
	if g.rest != nil {
		g.rest.Close()
	}
	for _, f := range g.files {
		f.close()
	}
	g.files, g.merge, g.more = nil, merge{}, item{}
	g.groups, g.at, g.ready = g.by.Begin(), 0, true
}

func readSortByCount(p *parser, spec doc.Raw) (stage, error) {
	isText := spec.Kind() == doc.KindString
	name, _ := spec.Str()
	it := spec.Iter()
	switch {
	case isText && (name == "" || name[0] != '$'):
		return nil, bad(40148, `expected a field such as "$country", or an expression, not %s`, show(spec))
	case !isText && spec.Kind() != doc.KindMap:
		return nil, bad(40149, `expected a field such as "$country", or an expression, not %s`, show(spec))
	case !isText && !(it.Next() && len(it.Key()) > 0 && it.Key()[0] == '$'):
		return nil, bad(40147, `expected an expression, not %s`, show(spec))
	}
	return then(p, readGroup, object(doc.FieldID, spec, "count", object("$sum", int64(1))), object("count", int64(-1)))
}

// then is a $group with a $sort behind it.
func then(p *parser, group func(*parser, doc.Raw) (stage, error), spec, sort doc.Raw) (stage, error) {
	first, err := group(p, spec)
	if err != nil {
		return nil, err
	}
	by, err := query.ParseSort(sort, query.Options{Collation: p.env.Query.Collation})
	if err != nil {
		return nil, err
	}
	return func(env *Env, from Source) Source {
		if first != nil { // else the store does it
			from = first(env, from)
		}
		return sortedBy(env, from, by, 0)
	}, nil
}
