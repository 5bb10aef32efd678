package query

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// Text is the $text condition of a filter. A text index decides it (package fsm/search), so the filter itself
// lets every document pass it, and only a find may have one: see Options.Text.
type Text struct {
	Search, Language                  string
	CaseSensitive, DiacriticSensitive bool
	// Optional: it is in one of several alternatives of an $or, so documents may match without it.
	Optional bool
}

// WithText returns the options with Text set.
func (o Options) WithText() Options {
	o.Text = true
	return o
}

// Text returns the filter's $text condition, or nil.
func (f *Filter) Text() *Text { return f.text }

// WithoutText returns the filter for documents that do not satisfy its $text condition.
func (f *Filter) WithoutText() *Filter {
	return &Filter{root: f.root.withoutText(), raw: f.raw, opts: f.opts}
}

func (n *node) withoutText() *node {
	if n.op == opText {
		return &node{op: opNever}
	}
	if !n.hasText() {
		return n
	}
	out := &node{op: n.op}
	for _, kid := range n.kids {
		if kid = kid.withoutText(); kid.op != opNever {
			out.kids = append(out.kids, kid)
		} else if n.op == opAnd {
			return kid
		}
	}
	if len(out.kids) == 0 {
		return &node{op: opNever}
	}
	return simplify(out)
}

func (n *node) hasText() bool { return n.op == opText || slices.ContainsFunc(n.kids, (*node).hasText) }

func (p *parser) parseText(at *queryPath, v doc.Raw) (*node, error) {
	switch {
	case !p.Text || p.inner > 0:
		return nil, at.bad(codeBadValue, "$text is not allowed in this context: it needs a query of a collection, and cannot be inside $elemMatch")
	case p.text != nil:
		return nil, at.bad(codeBadValue, "a filter can have only one $text")
	case v.Kind() != doc.KindMap:
		return nil, at.bad(codeBadValue, `$text takes a document such as {"$search": "words"}, not %s`, v.Kind().Phrase())
	}
	p.text = new(Text)
	if _, ok := doc.Field(v, "$search"); !ok {
		return nil, at.bad(4, "$text needs the field $search")
	}
	for it := v.Iter(); it.Next(); {
		name, ok := string(it.Key()), false
		switch name {
		case "$search":
			p.text.Search, ok = it.Value().Str()
		case "$language":
			p.text.Language, ok = it.Value().Str()
		case "$caseSensitive":
			p.text.CaseSensitive, ok = it.Value().Bool()
		case "$diacriticSensitive":
			p.text.DiacriticSensitive, ok = it.Value().Bool()
		default:
			return nil, at.field(name).bad(codeBadValue, "$text has the fields $search, $language, $caseSensitive and $diacriticSensitive")
		}
		if !ok {
			return nil, at.field(name).bad(codeTypeMismatch, "cannot be %s", it.Value().Kind().Phrase())
		}
	}
	return &node{op: opText}, nil
}

// placeText notes or rejects that the $text condition is in a logical operator.
func (p *parser) placeText(at *queryPath, n *node) error {
	switch {
	case p.text == nil || n.op == opAnd || !n.hasText():
	case n.op == opNor:
		return at.bad(codeBadValue, "$text cannot be inside $nor (negate words with a hyphen)")
	case len(n.kids) > 1:
		p.text.Optional = true
	}
	return nil
}
