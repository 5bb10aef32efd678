package query

import (
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Values are what a path leads to in a document, for a list of distinct values. It
// is read only and safe for concurrent use.
type Values struct {
	path path
	raw  doc.Raw
	opts Options
}

// ParseValues reads a path, a string: "address.city".
func ParseValues(raw doc.Raw, opts Options) (*Values, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	text, ok := raw.Str()
	if !ok {
		return nil, (*queryPath)(nil).bad(codeTypeMismatch, `the field is a path such as "address.city", not %s`, raw.Kind().Phrase())
	}
	where, err := p.fieldPath(nil, text, true)
	if err != nil && p.Foreign && text != "" && !strings.Contains(text, "\x00") {
		where, err = p.parsePath(nil, text) // MongoDB allows empty names here, and those that begin with $
	}
	if err != nil {
		return nil, err
	}
	return &Values{path: where, raw: raw, opts: p.Options}, nil
}

// Raw is the string that the values were parsed from.
func (v *Values) Raw() doc.Raw { return v.raw }

// Each calls fn with every value, and with a key that equal values share. Of an
// array, at the end of the path too, the elements count. What is missing gives
// nothing. Both arguments are valid until fn returns.
func (v *Values) Each(body doc.Raw, meta doc.Meta, fn func(key []byte, value doc.Raw)) {
	m := newMatcher(body, meta, &v.opts)
	defer m.done()
	give := func(value doc.Raw) {
		fn(doc.AppendOrderedKey(nil, m.eval.collated(value)), value)
	}
	if v.path.kept == keptNothing {
		v.path.each(body, 0, give)
	} else if value, ok := m.kept(v.path.kept); ok {
		v.path.below(value, 1, give)
	}
}

// each follows the names from part on, the first of which is looked for in at.
func (p *path) each(at doc.Raw, part int, fn func(doc.Raw)) {
	if at.Kind() != doc.KindArray {
		if value, ok := doc.Field(at, p.names[part]); ok {
			p.below(value, part+1, fn)
		}
		return
	}
	i := 0
	for it := at.Iter(); it.Next(); i++ {
		if it.Value().Kind() == doc.KindMap {
			p.each(it.Value(), part, fn)
		}
		if i == p.index[part] {
			p.below(it.Value(), part+1, fn)
		}
	}
}

// below continues the path below a value to which the name before part has led.
func (p *path) below(value doc.Raw, part int, fn func(doc.Raw)) {
	switch {
	case part < len(p.names):
		p.each(value, part, fn)
	case value.Kind() == doc.KindArray:
		for it := value.Iter(); it.Next(); {
			fn(it.Value())
		}
	default:
		fn(value)
	}
}

// Keys makes keys of values. They are equal for values that a query with the same options
// takes to be equal, and in the order of the values.
type Keys struct{ opts Options }

// NewKeys reads the collation of the options.
func NewKeys(opts Options) (*Keys, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	return &Keys{p.Options}, nil
}

// Append appends the key of a value; nil counts as null.
func (k *Keys) Append(dst []byte, v doc.Raw) []byte {
	v = orNull(v)
	e := evaluator{collator: k.opts.collator}
	return doc.AppendOrderedKey(dst, e.collated(v))
}
