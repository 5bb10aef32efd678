package search

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// MongoDB's error codes.
const (
	mongoBadValue        = 2
	mongoUnknown         = 8 // of every error of its search service
	mongoIndexNotFound   = 27
	mongoCannotBuildKeys = 201
	mongoNoPlan          = 291
	mongoNotBoolean      = 13111
	mongoLanguageType    = 17261
	mongoUnknownLanguage = 17262
)

func badQuery(mongo int32, format string, args ...any) *query.Error {
	return &query.Error{Code: api.CodeBadQuery, Mongo: mongo, Text: fmt.Sprintf(format, args...)}
}

// value is a part of a definition or a query that is being read. A null counts as absent. After the first
// error, which all parts share, the results are meaningless.
type value struct {
	raw   doc.Raw
	path  string
	first *error
}

func newValue(raw doc.Raw, path string) value { return value{raw, path, new(error)} }

func (v value) present() bool { return len(v.raw) > 0 && !v.raw.IsNull() }

func (v value) err() error { return *v.first }

func (v value) fail(format string, args ...any) {
	if *v.first == nil {
		e := badQuery(mongoUnknown, format, args...)
		e.Path, *v.first = v.path, e
	}
}

func (v value) child(name string, raw doc.Raw) value {
	if len(name) > 80 {
		name = fmt.Sprintf("%.80s", name)
	}
	return value{raw, strings.TrimPrefix(v.path+"."+name, "."), v.first}
}

func (v value) field(name string) value {
	raw, _ := doc.Field(v.raw, name)
	return v.child(name, raw)
}

func (v value) required() value {
	if !v.present() {
		v.fail("is required")
	}
	return v
}

// is reports whether the value is present and of a kind. Another kind is an error.
func (v value) is(kind doc.Kind) bool {
	if v.present() && v.raw.Kind() != kind {
		v.fail("must be %s, not %s", kind.Phrase(), v.raw.Kind().Phrase())
	}
	return v.raw.Kind() == kind
}

// each calls fn with the fields of an object.
func (v value) each(fn func(name string, field value)) {
	for it, ok := v.raw.Iter(), v.is(doc.KindMap); ok && v.err() == nil && it.Next(); {
		fn(string(it.Key()), v.child(string(it.Key()), it.Value()))
	}
}

// object rejects anything but an object with some of these fields.
func (v value) object(names ...string) value {
	v.each(func(name string, field value) {
		if field.present() && !slices.Contains(names, name) {
			field.fail("is not supported (expected %s)", strings.Join(names, ", "))
		}
	})
	return v
}

// one returns the only one of some fields that an object has.
func (v value) one(names ...string) (name string, field value) {
	found := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		raw, _ := doc.Field(v.raw, name) // without a path, which would be allocated
		return !value{raw: raw}.present()
	})
	if len(found) != 1 {
		v.fail("must have exactly one of %s", strings.Join(names, ", "))
		return "", v
	}
	return found[0], v.field(found[0])
}

// list returns the elements of an array, which cannot be empty, or else the value itself.
func (v value) list() (all []value) {
	if !v.present() {
		return nil
	}
	if v.raw.Kind() != doc.KindArray {
		return []value{v}
	}
	if n := v.raw.Len(); n == 0 || n > maxClauses {
		v.fail("must have 1 to %d elements, not %d", maxClauses, n)
		return nil
	}
	for it := v.raw.Iter(); it.Next(); {
		all = append(all, value{it.Value(), fmt.Sprintf("%s[%d]", v.path, len(all)), v.first}.required())
	}
	return all
}

func (v value) text(absent string) string {
	if !v.is(doc.KindString) {
		return absent
	}
	s, _ := v.raw.Str()
	return s
}

// choice returns one of some strings. The first is the default.
func (v value) choice(all ...string) string {
	s := v.text(all[0])
	if !slices.Contains(all, s) {
		v.fail("must be one of %s, not %.40q", strings.Join(all, ", "), s)
	}
	return s
}

func (v value) flag(absent bool) bool {
	if !v.is(doc.KindBool) {
		return absent
	}
	on, _ := v.raw.Bool()
	return on
}

func (v value) number(absent float64) float64 {
	if !v.present() {
		return absent
	}
	n, ok := numberOf(v.raw)
	if !ok || !isFinite(n) || v.raw.Kind() == doc.KindDecimal {
		v.fail("must be a finite integer or double")
	}
	return n
}

func (v value) integer(absent, least, most int) int {
	n := v.number(float64(absent))
	if n != math.Trunc(n) || n < float64(least) || n > float64(most) {
		v.fail("must be an integer from %d to %d", least, most)
		return absent
	}
	return int(n)
}

func numberOf(v doc.Raw) (float64, bool) {
	if v.Kind() == doc.KindInt {
		n, _ := v.Int()
		return float64(n), true
	}
	if d, ok := v.Decimal(); ok {
		n, _ := strconv.ParseFloat(d.String(), 64) // beyond the range it is infinite
		return n, true
	}
	return v.Float()
}

func isFinite(n float64) bool { return !math.IsNaN(n) && !math.IsInf(n, 0) }
