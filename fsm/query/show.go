package query

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Raw is the document that the projection was parsed from.
func (p *Projection) Raw() doc.Raw { return p.raw }

// Positional reports whether Show needs the position that Filter.MatchAt returns.
func (p *Projection) Positional() bool { return p.position.names != nil }

// Show appends a document as the projection shows it. position is that of
// Filter.MatchAt, and matters to a positional $ only.
func (p *Projection) Show(dst []byte, body doc.Raw, meta doc.Meta, position int) (doc.Raw, error) {
	return p.ShowContext(context.Background(), dst, body, meta, position)
}

// ShowContext is Show that ends with the context's error when the context ends.
func (p *Projection) ShowContext(ctx context.Context, dst []byte, body doc.Raw, meta doc.Meta, position int) (doc.Raw, error) {
	m := newMatcher(body, meta, &p.opts)
	defer m.done()
	m.position, m.eval.ctx = position, ctx
	w := projector{Projection: p, m: m, e: &m.eval, pairs: m.pairs[:0]}
	defer func() { m.keepPairs(w.pairs[:max(w.used, len(w.pairs))]) }()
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
	if w.err == nil {
		w.err = m.failure()
	}
	if w.err != nil {
		return dst, w.err
	}
	if p.plain && p.showsID {
		return doc.AppendForeign(dst, meta.ID, v), nil
	}
	if dst == nil && len(v) > keepBuffer && (p.root.computes || !p.sets) {
		return v, nil // close has allocated it
	}
	return append(dst, v...), nil
}

// projector shows one document.
type projector struct {
	*Projection
	m     *matcher
	e     *evaluator
	pairs []pair // fields of the maps that are being made
	used  int    // the most pairs that close has seen
	err   error

	nested bool // within an array that is an element of an array, which $slice does not reach
}

type pair struct {
	name  []byte
	value doc.Raw // nil: it is left out
}

// close makes a map of the pairs from first on.
func (w *projector) close(first int) doc.Raw {
	pairs := w.pairs[first:]
	w.used = max(w.used, len(w.pairs))
	w.pairs = w.pairs[:first]
	n, size := 0, headBytes
	for _, f := range pairs {
		if f.value != nil {
			n, size = n+1, size+headBytes+len(f.name)+len(f.value)
		}
	}
	out := w.e.alloc(size)
	if out == nil {
		return null
	}
	out = doc.AppendMapHead(out, n)
	for _, f := range pairs {
		if f.value != nil {
			out = append(doc.AppendText(out, f.name), f.value...)
		}
	}
	return out
}

func (s *shown) find(name []byte) *shown {
	if s.index != nil {
		if i, ok := s.index[string(name)]; ok {
			return s.kids[i]
		}
		return nil
	}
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
		return w.elements(v, func(v doc.Raw) (doc.Raw, bool) {
			outer := w.nested
			w.nested = outer || v.Kind() == doc.KindArray
			v = w.project(s, v)
			w.nested = outer
			return v, v != nil || s.computes
		})
	case doc.KindMap:
	default:
		if w.exclude || mutant.On(mutant.QueryShowsMore) {
			return v
		}
		return nil
	}
	first := len(w.pairs)
	unseen := len(s.kids)
	for it := v.Iter(); (w.exclude || unseen > 0) && it.Next(); {
		kid, value := s.find(it.Key()), it.Value()
		if kid != nil {
			unseen--
		}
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
		case kid.computes && w.exclude: // computed later, in its place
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
	if v.Kind() != doc.KindArray || w.nested && w.opts.Foreign {
		return v
	}
	n := int64(v.Len())
	from := s.skip
	if from < 0 {
		from = max(0, n+from)
	}
	return w.e.part(v, min(from, n), min(from+s.most, n))
}

// elements builds an array of the results of f for the elements that f keeps.
func (w *projector) elements(array doc.Raw, f func(doc.Raw) (v doc.Raw, keep bool)) doc.Raw {
	w.e.loops++
	var out arrayBuilder
	for it := array.Iter(); w.err == nil && w.e.err == nil && it.Next(); {
		before := w.e.mark()
		v, keep := f(it.Value())
		if w.e.release(before); keep {
			w.e.push(&out, v)
		}
	}
	w.e.loops--
	return out.array()
}

func (w *projector) positioned(v doc.Raw) doc.Raw {
	if v.Kind() != doc.KindArray {
		return v
	}
	at := (*queryPath)(nil).field(w.position.text + ".$")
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
		return w.elements(v, func(v doc.Raw) (doc.Raw, bool) { return w.compute(s, v), true })
	}
	first := len(w.pairs)
	for it := v.Iter(); v.Kind() == doc.KindMap && it.Next(); {
		w.pairs = append(w.pairs, pair{it.Key(), it.Value()})
	}
	had := len(w.pairs)
	var places map[string]int // of the fields that were there, if both they and the kids are many
	if s.index != nil && had-first >= manyFields {
		places = make(map[string]int, had-first)
		for i := had - 1; i >= first; i-- {
			places[string(w.pairs[i].name)] = i
		}
	}
	for _, kid := range s.kids {
		if !kid.computes || w.err != nil {
			continue
		}
		at, ok := places[kid.name]
		if !ok {
			if at = first; places != nil {
				at = had
			}
		}
		for at < had && string(w.pairs[at].name) != kid.name {
			at++
		}
		if at == had {
			at = len(w.pairs)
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
