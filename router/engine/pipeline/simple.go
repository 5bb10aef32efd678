package pipeline

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

// each is a source that makes of a document another one, or none.
type each struct {
	Source
	make func(context.Context, doc.Raw) (doc.Raw, error)
}

func (e *each) Next(ctx context.Context) (doc.Raw, error) {
	for {
		d, err := e.Source.Next(ctx)
		if d == nil || err != nil {
			return nil, err
		}
		if d, err = e.make(ctx, d); d != nil || err != nil {
			return d, err
		}
	}
}

// once is a source of at most one document, which the first Next makes. Source is its input.
type once struct {
	Source
	make func(context.Context) (doc.Raw, error) // nil: it has ended
}

func (o *once) Next(ctx context.Context) (doc.Raw, error) {
	result := o.make
	if result == nil {
		return nil, nil
	}
	o.make = nil
	return result(ctx)
}

func (o *once) Close() {
	o.make = nil
	o.Source.Close()
}

// making is the stage of a function for one document.
func making(f func(context.Context, doc.Raw) (doc.Raw, error)) stage {
	return func(_ *Env, from Source) Source { return &each{from, f} }
}

func readMatch(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(15959, "a filter is a document, not %s", show(spec))
	}
	f, err := query.ParseFilter(spec, p.env.Query.WithText())
	if err == nil {
		err = f.RejectNear()
	}
	if err != nil {
		return nil, err
	}
	if p.push(pushMatch) {
		if name, _ := scan.RankInFilter(f); name != "" && p.ask.Rank == nil {
			p.provide(name)
		}
		if p.ask.Filter != nil { // the prefilter of a search
			spec = object("$and", []doc.Raw{p.ask.Filter, spec})
		}
		p.ask.Filter = spec
		return nil, nil
	}
	if f.Text() != nil {
		return nil, bad(17313, "$match with $text is only allowed as the first stage of a pipeline on a collection")
	}
	return making(func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
		if ok, _, err := f.MatchContext(ctx, d, doc.Meta{}); !ok || err != nil {
			return nil, err
		}
		return d, nil
	}), nil
}

func showing(p *query.Projection, err error) (stage, error) {
	if err != nil {
		return nil, err
	}
	return keepingMeta(func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
		return p.ShowContext(ctx, nil, d, doc.Meta{}, -1)
	}), nil
}

func readProject(p *parser, spec doc.Raw) (stage, error) {
	return showing(query.ParseStage(spec, p.env.Query))
}

func readSet(p *parser, spec doc.Raw) (stage, error) {
	return showing(query.ParseSet(spec, p.env.Query))
}

func readUnset(p *parser, spec doc.Raw) (stage, error) {
	names := []doc.Raw{spec}
	switch spec.Kind() {
	case doc.KindString:
	case doc.KindArray:
		if spec.Len() == 0 {
			return nil, bad(31119, "expected the name of a field, or an array of at least one")
		}
		names = elements(spec)
	default:
		return nil, bad(31002, "expected the name of a field, or an array of names, not %s", show(spec))
	}
	without := doc.AppendMapHead(nil, len(names))
	for _, name := range names {
		if name.Kind() != doc.KindString {
			return nil, bad(31120, "expected the names of fields, not %s", show(name))
		}
		without = doc.AppendInt(append(without, name...), 0)
	}
	s, err := readProject(p, without)
	if slices.ContainsFunc(names, hasZeroByte) {
		err = query.WithMongoCode(err, 9527900)
	}
	return s, err
}

func hasZeroByte(v doc.Raw) bool {
	text, _ := v.Text()
	return slices.Contains(text, 0)
}

func readReplaceRoot(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(40229, `expected a document such as {"newRoot": "$address"}, not %s`, show(spec))
	}
	var root doc.Raw
	if err := readOptions(spec, 40415, map[string]func(doc.Raw) error{"newRoot": keep(&root)}); err != nil {
		return nil, err
	}
	if root == nil {
		return nil, bad(40414, "it needs the field newRoot")
	}
	return readReplaceWith(p, root)
}

func readReplaceWith(p *parser, spec doc.Raw) (stage, error) {
	x, err := query.ParseExpression(spec, p.env.Query)
	if err != nil {
		return nil, err
	}
	return keepingMeta(func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
		v, err := x.EvalContext(ctx, d, doc.Meta{})
		if err == nil && v.Kind() != doc.KindMap {
			err = failed(40228, "a document can be replaced by a document only, not by %s", show(v))
		}
		return v, err
	}), nil
}

func readSkip(p *parser, spec doc.Raw) (stage, error) {
	n, ok := wholeOf(spec)
	if !ok || n < 0 {
		return nil, bad(5107200, "expected a whole number that is not below 0, not %s", show(spec))
	}
	if p.push(pushSkip) {
		p.ask.Skip = n
		return nil, nil
	}
	if p.sort != nil {
		p.sort.skip += n
	}
	return func(_ *Env, from Source) Source { return &skipping{from, n} }, nil
}

type skipping struct {
	Source
	left int64
}

func (s *skipping) Next(ctx context.Context) (doc.Raw, error) {
	for ; s.left > 0; s.left-- {
		if d, err := s.Source.Next(ctx); d == nil || err != nil {
			return nil, err
		}
	}
	return s.Source.Next(ctx)
}

func readLimit(p *parser, spec doc.Raw) (stage, error) {
	n, ok := wholeOf(spec)
	switch {
	case !ok || n < 0:
		return nil, bad(5107201, "expected a whole number above 0, not %s", show(spec))
	case n == 0:
		return nil, bad(15958, "the limit must be above 0")
	}
	if p.push(pushLimit) {
		p.ask.Limit = n
		return nil, nil
	}
	if p.sort != nil {
		p.sort.most = min(p.sort.skip, 1<<40) + min(n, 1<<40)
		p.sort = nil
	}
	return func(_ *Env, from Source) Source { return &limited{from, n} }, nil
}

// limited ends after some documents.
type limited struct {
	Source
	left int64
}

func (l *limited) Next(ctx context.Context) (doc.Raw, error) {
	if l.left == 0 {
		l.Close()
		return nil, nil
	}
	l.left--
	return l.Source.Next(ctx)
}

func readCount(p *parser, spec doc.Raw) (stage, error) {
	name, ok := spec.Str()
	switch {
	case !ok:
		return nil, bad(40156, "expected the name of a field, not %s", show(spec))
	case name == "":
		return nil, bad(40157, "the name of the field is empty")
	case name[0] == '$':
		return nil, bad(40158, "the name of the field cannot begin with $")
	case strings.IndexByte(name, 0) >= 0:
		return nil, bad(40159, "the name of the field cannot have a zero byte")
	case strings.Contains(name, "."):
		return nil, bad(40160, "the name of the field cannot have a dot")
	case name == doc.FieldID:
		return nil, bad(9039800, "the field cannot be _id")
	}
	if p.push(pushEnd) {
		p.count = func(n uint64) doc.Raw { return object(name, int64(n)) }
		return nil, nil
	}
	return func(_ *Env, from Source) Source { return counted(from, name) }, nil
}

// counted is one document with the number of others, or none if there were none.
func counted(from Source, name string) Source {
	return &once{from, func(ctx context.Context) (doc.Raw, error) {
		for n := int64(0); ; n++ {
			switch d, err := from.Next(ctx); {
			case err != nil, d == nil && n == 0:
				return nil, err
			case d == nil:
				return object(name, n), nil
			}
		}
	}}
}

func readDocuments(p *parser, spec doc.Raw) (stage, error) {
	if p.collection != "" {
		return nil, bad(73, "a pipeline over a collection has its documents (run it over the database)")
	}
	x, err := query.ParseExpression(spec, p.env.Query)
	if err != nil {
		return nil, err
	}
	if v, ok := x.Constant(); ok {
		p.start = func() Source { return listOf(v) }
		return nil, checkDocuments(v)
	}
	env := p.env
	p.start = func() Source { return &computed{list: &list{}, x: x, memory: stageMemory{env: env}} }
	return nil, nil
}

func checkDocuments(v doc.Raw) error {
	if v.Kind() != doc.KindArray {
		return bad(5858203, "expected an array of documents, not %s", show(v))
	}
	for it := v.Iter(); it.Next(); {
		if it.Value().Kind() != doc.KindMap {
			return bad(40228, "expected an array of documents, one of which is %s", show(it.Value()))
		}
	}
	return nil
}

// computed are the documents of an expression, which the first Next evaluates.
type computed struct {
	*list
	x      *query.Expression // nil: it was evaluated
	memory stageMemory
}

func (c *computed) Next(ctx context.Context) (doc.Raw, error) {
	if c.x != nil {
		v, err := c.x.EvalContext(ctx, doc.EmptyMap(), doc.Meta{})
		if err = cmp.Or(err, checkDocuments(v), c.memory.reserve(len(v))); err != nil {
			return nil, err
		}
		c.x, c.list = nil, &list{it: v.Iter(), size: len(v)}
	}
	return c.list.Next(ctx)
}

func (c *computed) Close() {
	c.x = nil
	c.list.Close()
	c.memory.free()
}

// List are the documents of a slice.
func List(docs []doc.Raw) Source { return listOf(array(docs)) }

// listOf are the documents of an array.
func listOf(v doc.Raw) Source { return &list{it: v.Iter(), size: len(v)} }

type list struct {
	it   doc.Iter
	size int
}

func (l *list) Next(context.Context) (doc.Raw, error) {
	if l.it.Next() {
		return l.it.Value(), nil
	}
	return nil, nil
}

func (l *list) Held(bool) int { return l.size }
func (l *list) Close()        { l.it, l.size = doc.Iter{}, 0 }

// readRedact reads a stage that shows parts of documents: its expression is $$KEEP, $$PRUNE
// or $$DESCEND, for the document and then for those within it.
func readRedact(p *parser, spec doc.Raw) (stage, error) {
	options := p.env.Query
	options.Let = Merged(object("KEEP", "keep", "PRUNE", "prune", "DESCEND", "descend"), options.Let)
	var r redaction
	var err error
	if r.top, err = query.ParseExpression(spec, options); err != nil {
		return nil, err
	}
	if r.inner, err = query.ParseDescent(spec, options); err != nil {
		return nil, err
	}
	return making(func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
		v, err := r.top.EvalContext(ctx, d, doc.Meta{})
		if err != nil {
			return nil, err
		}
		return r.apply(ctx, v, d, d)
	}), nil
}

// redaction is the expression of a $redact, for a document and for the objects within it.
type redaction struct {
	top   *query.Expression
	inner *query.Descent
}

// apply returns what an object d of the document root shows if the expression has the value v; nil: nothing.
func (r *redaction) apply(ctx context.Context, v, root, d doc.Raw) (doc.Raw, error) {
	switch verdict, _ := v.Str(); verdict {
	case "keep":
		return d, nil
	case "prune":
		return nil, nil
	case "descend":
	default:
		return nil, failed(17053, "the expression must be $$KEEP, $$PRUNE or $$DESCEND, not %s", show(v))
	}
	n := 0
	var out []byte
	for it := d.Iter(); it.Next(); {
		v, err := r.value(ctx, root, it.Value())
		if err != nil {
			return nil, err
		}
		if v != nil {
			n++
			out = append(doc.AppendText(out, it.Key()), v...)
		}
	}
	return append(doc.AppendMapHead(nil, n), out...), nil
}

func (r *redaction) value(ctx context.Context, root, v doc.Raw) (doc.Raw, error) {
	switch v.Kind() {
	case doc.KindMap:
		verdict, err := r.inner.Eval(ctx, root, v)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		return r.apply(ctx, verdict, root, v)
	case doc.KindArray:
		var kept []doc.Raw
		for it := v.Iter(); it.Next(); {
			e, err := r.value(ctx, root, it.Value())
			if err != nil {
				return nil, err
			}
			if e != nil {
				kept = append(kept, e)
			}
		}
		return array(kept), nil
	}
	return v, nil
}
