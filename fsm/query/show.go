package query

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Raw is the document that the projection was parsed from.
func (p *Projection) Raw() doc.Raw { return p.raw }

// Positional says that Show needs the position that Filter.MatchAt answers.
func (p *Projection) Positional() bool { return p.position.names != nil }

// Show appends a document as the projection shows it. position is that of
// Filter.MatchAt, and matters to a positional $ only.
func (p *Projection) Show(dst []byte, body doc.Raw, meta doc.Meta, position int) (doc.Raw, error) {
	m := newMatcher(body, meta, &p.opts)
	defer m.done()
	m.position = position
	w := projector{Projection: p, m: m, e: &m.eval, pairs: m.pairs[:0]}
	defer func() { m.pairs = w.pairs[:0] }()
	v := m.body
	if !p.plain {
		v = m.document()
	}
	if !p.sets {
		v = w.project(p.root, v)
	}
	if w.err == nil && p.root.computes {
		v = w.compute(p.root, v)
	}
	if w.err != nil || m.err != nil {
		if w.err == nil {
			w.err = m.err
		}
		return dst, w.err
	}
	if p.plain && p.showsID {
		return doc.AppendForeign(dst, meta.ID, v), nil
	}
	return append(dst, v...), nil
}

// projector shows one document.
type projector struct {
	*Projection
	m     *matcher
	e     *evaluator
	pairs []pair // fields of the maps that are being made
	err   error
}

type pair struct {
	name  []byte
	value doc.Raw // nil: it is left out
}

// close makes a map of the pairs from first on.
func (w *projector) close(first int) doc.Raw {
	n := 0
	for _, f := range w.pairs[first:] {
		if f.value != nil {
			n++
		}
	}
	start := len(w.e.buf)
	w.e.buf = doc.AppendMapHead(w.e.buf, n)
	for _, f := range w.pairs[first:] {
		if f.value != nil {
			w.e.buf = append(doc.AppendText(w.e.buf, f.name), f.value...)
		}
	}
	w.pairs = w.pairs[:first]
	return w.e.since(start)
}

func (s *shown) find(name []byte) *shown {
	for _, kid := range s.kids {
		if kid.name == string(name) {
			return kid
		}
	}
	return nil
}

// project leaves out fields; what is computed comes later.
func (w *projector) project(s *shown, v doc.Raw) doc.Raw {
	switch v.Kind() {
	case doc.KindArray:
		first := len(w.e.args)
		for it := v.Iter(); it.Next(); {
			if element := w.project(s, it.Value()); element != nil || s.computes {
				w.e.args = append(w.e.args, element)
			}
		}
		v = w.e.array(w.e.args[first:])
		w.e.args = w.e.args[:first]
		return v
	case doc.KindMap:
	default:
		if w.exclude || mutant.On(mutant.QueryShowsMore) {
			return v
		}
		return nil
	}
	first := len(w.pairs)
	for it := v.Iter(); it.Next(); {
		kid, value := s.find(it.Key()), it.Value()
		switch {
		case kid == nil:
			if !w.exclude {
				continue
			}
		case kid.treat == treatInside:
			if value = w.project(kid, value); value == nil && kid.computes {
				value = doc.EmptyMap() // it keeps the place of what is computed
			}
		case kid.treat == treatSlice:
			value = w.slice(kid, value)
		case kid.treat == treatPosition:
			value = w.positioned(value)
		case kid.treat == treatElement && w.exclude: // computed later, in its place
		case kid.treat != treatInclude:
			continue
		}
		if value != nil {
			w.pairs = append(w.pairs, pair{it.Key(), value})
		}
	}
	return w.close(first)
}

func (w *projector) slice(s *shown, v doc.Raw) doc.Raw {
	if v.Kind() != doc.KindArray {
		return v
	}
	n := int64(v.Len())
	from := s.skip
	if from < 0 {
		from = max(0, n+from)
	}
	return w.e.part(v, min(from, n), min(from+s.most, n))
}

// part is an array's elements from one index up to another.
func (e *evaluator) part(v doc.Raw, from, to int64) doc.Raw {
	first := len(e.args)
	i := int64(0)
	for it := v.Iter(); it.Next() && i < to; i++ {
		if i >= from {
			e.args = append(e.args, it.Value())
		}
	}
	out := e.array(e.args[first:])
	e.args = e.args[:first]
	return out
}

func (w *projector) positioned(v doc.Raw) doc.Raw {
	if v.Kind() != doc.KindArray {
		return v
	}
	at := (*place)(nil).field(w.position.text + ".$")
	if w.m.position < 0 {
		w.err = at.failed(51246, "the filter did not match an element of an array, so there is none to show")
		return nil
	}
	element, ok := doc.Element(v, w.m.position)
	if !ok {
		w.err = at.failed(51247, "the filter matched element %d of another array, this one has %d", w.m.position, v.Len())
		return nil
	}
	return w.e.array([]doc.Raw{element})
}

// compute adds what expressions make to what was projected.
func (w *projector) compute(s *shown, v doc.Raw) doc.Raw {
	if v.Kind() == doc.KindArray {
		first := len(w.e.args)
		for it := v.Iter(); it.Next(); {
			w.e.args = append(w.e.args, w.compute(s, it.Value()))
		}
		v = w.e.array(w.e.args[first:])
		w.e.args = w.e.args[:first]
		return v
	}
	first := len(w.pairs)
	for it := v.Iter(); v.Kind() == doc.KindMap && it.Next(); {
		w.pairs = append(w.pairs, pair{it.Key(), it.Value()})
	}
	for _, kid := range s.kids {
		if !kid.computes || w.err != nil {
			continue
		}
		at := first
		for at < len(w.pairs) && string(w.pairs[at].name) != kid.name {
			at++
		}
		if at == len(w.pairs) {
			w.pairs = append(w.pairs, pair{name: []byte(kid.name)})
		}
		var value doc.Raw
		switch kid.treat {
		case treatInside:
			value = w.compute(kid, w.pairs[at].value)
		case treatElement:
			value = w.element(kid)
		default:
			if value, w.err = w.e.run(kid.expr); w.err != nil {
				return nil
			}
		}
		w.pairs[at].value = value
	}
	return w.close(first)
}

// element is the first element that an $elemMatch finds.
func (w *projector) element(s *shown) doc.Raw {
	v, _ := doc.Field(w.m.document(), s.name)
	if v.Kind() != doc.KindArray {
		return nil
	}
	position := w.m.position
	defer func() { w.m.position = position }()
	if !w.m.test(s.match, v) {
		return nil
	}
	found, _ := doc.Element(v, w.m.position)
	return w.e.array([]doc.Raw{found})
}
