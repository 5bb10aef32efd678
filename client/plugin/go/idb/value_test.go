//go:build !wasip1

package idb

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// TestValues reads what the database encodes, and encodes what the database reads.
func TestValues(t *testing.T) {
	values := []any{nil, true, false, 1.5, time.Unix(-5, 7).UTC(), []any{}, D{"b": []any{D{}}, "a": nil}}
	for _, n := range []int64{0, 127, 128, 255, 256, 65536, math.MaxInt32, math.MaxUint32, math.MaxInt64} {
		values = append(values, n, -n, -n-1)
	}
	for _, n := range []int{0, 15, 16, 31, 32, 256, 65536} {
		object := D{}
		for i := range n {
			object[fmt.Sprint(i)] = i
		}
		values = append(values, strings.Repeat("x", n), make([]byte, n), make([]any, n), object)
	}
	for _, want := range values {
		raw, err := doc.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range []Value{Of(want), Of(decode(Value(raw)))} {
			if got, err := doc.Canonicalize(v, doc.Limits{Form: doc.Form2}); err != nil || !bytes.Equal(got, raw) {
				t.Errorf("%.40x became %.40x, %v", raw, got, err)
			}
		}
	}

	// Types that the library does not decode keep their bytes.
	decimal, _ := doc.ParseDecimal("1.10")
	foreign := []any{doc.Long(1), decimal, doc.ObjectID{1}, doc.UUID{2}, doc.MinKey{}, doc.Regex{Pattern: strings.Repeat("x", 300)}}
	before, _ := doc.Form2.Marshal(doc.Ordered{{Name: "z", Value: foreign}, {Name: "a", Value: 1}})
	want, _ := doc.Form2.Marshal(doc.Ordered{{Name: "z", Value: foreign}, {Name: "a", Value: 2}, {Name: "b", Value: doc.Long(1)}})
	v := Value(before)
	got, err := doc.Canonicalize(v.With("a", 2).With("b", v.Get("z").At(0)), doc.Limits{Form: doc.Form2})
	if err != nil || len(want) == 0 || !bytes.Equal(got, want) {
		t.Errorf("got %x, %v\nwant %x", got, err, want)
	}
}

func decode(v Value) (value any) {
	switch v.Kind() {
	case Bool:
		value = v.Bool()
	case Int:
		value, _ = v.Int()
	case Float:
		value, _ = v.Float()
	case String:
		value, _ = v.Str()
	case Bytes:
		value, _ = v.Bytes()
	case Other:
		value, _ = v.Time()
	case Array:
		items := []any{}
		for _, item := range v.Items() {
			items = append(items, decode(item))
		}
		return items
	case Object:
		object := D{}
		for name, field := range v.Fields() {
			object[name] = decode(field)
		}
		return object
	}
	return value
}
