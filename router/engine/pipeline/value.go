package pipeline

import (
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

func isNumber(v doc.Raw) bool {
	kind := v.Kind()
	return kind == doc.KindInt || kind == doc.KindFloat || kind == doc.KindDecimal
}

func isNull(v doc.Raw) bool {
	kind := v.Kind()
	return kind == doc.KindInvalid || kind == doc.KindNull || kind == doc.KindUndefined
}

// wholeOf is a number without a fraction; false: it is no such number, or does not fit 64 bits.
func wholeOf(v doc.Raw) (int64, bool) {
	switch v.Kind() {
	case doc.KindInt:
		return v.Int()
	case doc.KindFloat:
		if f, _ := v.Float(); f == math.Trunc(f) && f >= -1<<63 && f < 1<<63 {
			return int64(f), true
		}
	case doc.KindDecimal:
		d, _ := v.Decimal()
		if r, ok := d.Rat(); ok && r.IsInt() && r.Num().IsInt64() {
			return r.Num().Int64(), true
		}
	}
	return 0, false
}

// floatOf is the nearest double of a number.
func floatOf(v doc.Raw) float64 {
	switch v.Kind() {
	case doc.KindInt:
		n, _ := v.Int()
		return float64(n)
	case doc.KindFloat:
		f, _ := v.Float()
		return f
	case doc.KindDecimal:
		d, _ := v.Decimal()
		if r, ok := d.Rat(); ok {
			f, _ := r.Float64()
			return f
		}
	}
	return math.NaN()
}

// show is a value for a message.
func show(v doc.Raw) string {
	if v == nil {
		return "nothing"
	}
	if len(v) <= 240 {
		if text := string(doc.Form2.AppendJSON(nil, v)); len(text) <= 60 {
			return text
		}
	}
	return v.Kind().Phrase()
}

// object makes a document of names and values; what is nil is left out.
func object(pairs ...any) doc.Raw {
	n := 0
	var out []byte
	for i := 0; i < len(pairs); i += 2 {
		var v doc.Raw
		switch x := pairs[i+1].(type) {
		case doc.Raw:
			v = x
		case []byte:
			v = x
		case string:
			v = doc.AppendString(nil, x)
		case int64:
			v = doc.AppendInt(nil, x)
		case bool:
			v = doc.AppendBool(nil, x)
		case []doc.Raw:
			v = array(x)
		}
		if v != nil {
			n++
			out = append(doc.AppendString(out, pairs[i].(string)), v...)
		}
	}
	return append(doc.AppendMapHead(nil, n), out...)
}

func array(values []doc.Raw) doc.Raw {
	size := 5
	for _, v := range values {
		size += len(v)
	}
	out := doc.AppendArrayHead(make([]byte, 0, size), len(values))
	for _, v := range values {
		out = append(out, v...)
	}
	return out
}

func elements(v doc.Raw) (out []doc.Raw) {
	for it := v.Iter(); it.Next(); {
		out = append(out, it.Value())
	}
	return out
}

// Stage returns a stage with its argument.
func Stage(name string, argument doc.Raw) doc.Raw { return object(name, argument) }

// Array returns the array of some values, such as stages.
func Array(values []doc.Raw) doc.Raw { return array(values) }

// Elements returns the elements of an array.
func Elements(v doc.Raw) []doc.Raw { return elements(v) }

// fieldPath checks a path of names, and takes it apart.
func fieldPath(path string) ([]string, error) {
	switch {
	case path == "":
		return nil, bad(40352, "a path cannot be empty")
	case strings.HasSuffix(path, "."):
		return nil, bad(40353, "the path %q ends with a dot", path)
	case strings.IndexByte(path, 0) >= 0:
		return nil, bad(16411, "a path cannot have a zero byte")
	}
	names := strings.Split(path, ".")
	for _, name := range names {
		if name == "" {
			return nil, bad(15998, "the path %q has an empty name", path)
		}
		if name[0] == '$' && !query.IsDBRefField(name) {
			return nil, bad(16410, "the path %q has a name that begins with $", path)
		}
	}
	return names, nil
}

// SetField is a document with another value of a field; nil: without it.
func SetField(d doc.Raw, name string, v doc.Raw) doc.Raw { return setPath(d, []string{name}, v) }

// setPath is a map with another value at a path; nil: without the field. Maps that are
// missing on the way are made; what is no map on the way gives place to one.
func setPath(d doc.Raw, path []string, v doc.Raw) doc.Raw { return setPathIn(nil, d, path, v) }

// setPathIn is setPath that may overwrite room, in which neither d nor v lies.
func setPathIn(room []byte, d doc.Raw, path []string, v doc.Raw) doc.Raw {
	name := path[0]
	old, there := doc.Field(d, name)
	if len(path) > 1 {
		if old.Kind() != doc.KindMap {
			if v == nil {
				return d
			}
			old = doc.EmptyMap()
		}
		v = setPath(old, path[1:], v)
	}
	n := 0
	if d.Kind() == doc.KindMap {
		n = d.Len()
	}
	switch {
	case there && v == nil:
		n--
	case !there && v != nil:
		n++
	}
	if size := len(d) + len(v) + len(name) + 8; size > cap(room) {
		room = make([]byte, 0, max(size, min(2*cap(room), maxDocument)))
	}
	out := doc.AppendMapHead(room[:0], n)
	for it := d.Iter(); it.Next(); {
		if string(it.Key()) != name {
			out = append(doc.AppendText(out, it.Key()), it.Value()...)
		} else if v != nil {
			out = append(doc.AppendString(out, name), v...)
		}
	}
	if !there && v != nil {
		out = append(doc.AppendString(out, name), v...)
	}
	return out
}

// setEach is setPath as $set does it: an array on the way stays, and each of its elements gets
// the value.
func setEach(d doc.Raw, path []string, v doc.Raw) doc.Raw {
	if d.Kind() == doc.KindArray {
		all := elements(d)
		for i := range all {
			all[i] = setEach(all[i], path, v)
		}
		return array(all)
	}
	if len(path) > 1 {
		inner, _ := doc.Field(d, path[0])
		v = setEach(inner, path[1:], v)
	}
	return setPath(d, path[:1], v)
}

// targets is how many times setEach sets its value.
func targets(d doc.Raw, path []string) (n int) {
	switch {
	case d.Kind() == doc.KindArray:
		for it := d.Iter(); it.Next(); {
			n += targets(it.Value(), path)
		}
		return n
	case len(path) > 1:
		inner, _ := doc.Field(d, path[0])
		return targets(inner, path[1:])
	}
	return 1
}

// locate is where the value at a path of maps lies in a document that has it.
func locate(d doc.Raw, path []string) (start, end int) {
	end = len(d)
	for _, name := range path {
		it := d[start:end].Iter()
		for it.Next() && string(it.Key()) != name {
		}
		end = start + it.End()
		start = end - len(it.Value())
	}
	return start, end
}

// valueAt follows a path through maps only.
func valueAt(d doc.Raw, path []string) doc.Raw {
	for _, name := range path {
		d, _ = doc.Field(d, name)
	}
	return d
}

// formula is an expression of the variables a and b, for arithmetic as the language does it.
type formula struct{ x *query.Expression }

func newFormula(text string) formula {
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err == nil {
		var x *query.Expression
		if x, err = query.ParseExpression(raw, query.Options{}); err == nil {
			return formula{x}
		}
	}
	panic(err) // the program's own text
}

func (f formula) of(a, b doc.Raw) (doc.Raw, error) {
	return f.x.Eval(object("a", a, "b", b), doc.Meta{})
}

var plus = newFormula(`{"$add": ["$a", "$b"]}`)

// read gives each field to its function. A name that has none is refused.
func readOptions(spec doc.Raw, unknown int32, known map[string]func(v doc.Raw) error) error {
	seen := map[string]bool{}
	for it := spec.Iter(); it.Next(); {
		name := string(it.Key())
		read := known[name]
		if read == nil {
			return bad(unknown, "there is no option %s", name)
		}
		if seen[name] {
			return bad(40413, "the option %s is there twice", name)
		}
		seen[name] = true
		if err := read(it.Value()); err != nil {
			return err
		}
	}
	return nil
}

// withoutNulls is a stage's document without the options that are null: they count as left
// out. No names: all may be.
func withoutNulls(spec doc.Raw, names ...string) doc.Raw {
	out := spec
	for it := spec.Iter(); it.Next(); {
		if name := string(it.Key()); it.Value().IsNull() && (len(names) == 0 || slices.Contains(names, name)) {
			out = setPath(out, []string{name}, nil)
		}
	}
	return out
}

// text reads a string.
func text(name string, to *string, code int32) func(doc.Raw) error {
	return func(v doc.Raw) error {
		s, ok := v.Str()
		if !ok {
			return bad(code, "%s is a string, not %s", name, show(v))
		}
		*to = s
		return nil
	}
}

func keep(to *doc.Raw) func(doc.Raw) error {
	return func(v doc.Raw) error { *to = v; return nil }
}

// keepKind returns the reader of an option of one kind. what begins the error for another one.
func keepKind(to *doc.Raw, kind doc.Kind, code int32, what string) func(doc.Raw) error {
	return func(v doc.Raw) error {
		if v.Kind() != kind {
			return bad(code, "%s, not %s", what, show(v))
		}
		*to = v
		return nil
	}
}

// keepParsed returns the reader of an option that a function parses.
func keepParsed[T any](to *T, parse func(doc.Raw) (T, error)) func(doc.Raw) error {
	return func(v doc.Raw) (err error) {
		*to, err = parse(v)
		return err
	}
}

// keepPath returns the reader of an option that is the name of a field.
func keepPath(name string, to *[]string, code int32) func(doc.Raw) error {
	return keepParsed(to, func(v doc.Raw) ([]string, error) {
		path, ok := v.Str()
		if !ok {
			return nil, bad(code, "%s is the name of a field, not %s", name, show(v))
		}
		return fieldPath(path)
	})
}

// keepExpression returns the reader of an option that is an expression.
func (p *parser) keepExpression(to **query.Expression) func(doc.Raw) error {
	return keepParsed(to, func(v doc.Raw) (*query.Expression, error) { return query.ParseExpression(v, p.env.Query) })
}
