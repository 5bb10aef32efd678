package vector

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// mongoUnknownError is the code with which MongoDB reports what its search server has rejected.
const mongoUnknownError = 8

func rejected(mongo int32, format string, args ...any) *query.Error {
	return &query.Error{Code: api.CodeBadQuery, Mongo: mongo, Text: fmt.Sprintf(format, args...)}
}

// options reads the fields of an object, and keeps the first error. Null counts as absent.
type options struct {
	raw  doc.Raw
	path string // of the object, with a final dot; empty: the outermost
	err  *error
}

// readOptions begins to read an object that has no other fields than the known ones.
func readOptions(raw doc.Raw, path string, err *error, known ...string) options {
	o := options{raw, path, err}
	if raw.Kind() != doc.KindMap {
		o.fail("", "expected an object, not %s", raw.Kind().Phrase())
		return options{nil, path, err}
	}
	for it := raw.Iter(); it.Next(); {
		if !slices.Contains(known, string(it.Key())) {
			o.fail("", "the option %.40q is not supported (use %s)", it.Key(), strings.Join(known, ", "))
		}
	}
	return o
}

func (o options) fail(name, format string, args ...any) {
	if *o.err == nil {
		e := rejected(mongoUnknownError, format, args...)
		e.Path = strings.TrimSuffix(o.path+name, ".")
		*o.err = e
	}
}

// value returns a field, or nil.
func (o options) value(name string) doc.Raw {
	if v, ok := doc.Field(o.raw, name); ok && !v.IsNull() {
		return v
	}
	return nil
}

// require rejects an object that lacks one of some fields.
func (o options) require(names ...string) {
	for _, name := range names {
		if o.value(name) == nil {
			o.fail(name, "the option is required")
		}
	}
}

// text returns a string that is not empty, and one of the choices if there are any. It is empty if the field is absent.
func (o options) text(name string, choices ...string) string {
	v := o.value(name)
	text, ok := v.Str()
	switch {
	case v == nil:
	case !ok:
		o.fail(name, "expected a string, not %s", v.Kind().Phrase())
	case len(choices) > 0 && !slices.Contains(choices, text):
		o.fail(name, "expected %s, not %.40q", strings.Join(choices, " or "), text)
	case text == "":
		o.fail(name, "the string is empty")
	}
	return text
}

func (o options) flag(name string) bool {
	v := o.value(name)
	on, ok := v.Bool()
	if v != nil && !ok {
		o.fail(name, "expected true or false, not %s", v.Kind().Phrase())
	}
	return on
}

// count returns a whole number from 1 to most, or 0 if the field is absent.
func (o options) count(name string, most int) int {
	v := o.value(name)
	x, ok := numberOf(v)
	if v != nil && (!ok || x != math.Floor(x) || x < 1 || x > float64(most)) {
		o.fail(name, "expected a whole number from 1 to %d, not %.40s", most, v)
		return 0
	}
	return int(x)
}

// object begins to read a field that is an object. If it is absent, so are all its fields.
func (o options) object(name string, known ...string) options {
	if v := o.value(name); v != nil {
		return readOptions(v, o.path+name+".", o.err, known...)
	}
	return options{nil, o.path + name + ".", o.err}
}

func numberOf(v doc.Raw) (float64, bool) {
	if n, ok := v.Int(); ok {
		return float64(n), true
	}
	return v.Float()
}
