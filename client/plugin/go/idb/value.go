// Package idb is the library for ImpossibleDB plugins in Go.
//
// Register handlers in an init function, and build with
//
//	GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -o plugin.wasm
package idb

import (
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"time"
)

// Value is a database value in MessagePack. It is decoded on demand, so what a plugin passes on keeps its
// exact type. A nil Value is null.
type Value []byte

// D is an object. Of sorts its fields by name; use With for another order.
type D = map[string]any

// Kind is the type of a Value.
type Kind int

const (
	Null Kind = iota
	Bool
	Int
	Float
	String
	Bytes
	Array
	Object
	Other // a time, decimal, object ID, and so on
)

// head returns the kind, the size of the header, and the number of bytes, elements or fields that follow.
func (v Value) head() (kind Kind, size, n int) {
	if len(v) == 0 {
		return Null, 0, 0
	}
	sized := func(kind Kind, width int) (Kind, int, int) { return kind, 1 + width, int(bigEndian(v[1 : 1+width])) }
	switch b := v[0]; {
	case b < 0x80 || b >= 0xe0:
		return Int, 1, 0
	case b < 0x90:
		return Object, 1, int(b & 15)
	case b < 0xa0:
		return Array, 1, int(b & 15)
	case b < 0xc0:
		return String, 1, int(b & 31)
	case b < 0xc2:
		return Null, 1, 0
	case b < 0xc4:
		return Bool, 1, 0
	case b < 0xc7:
		return sized(Bytes, 1<<(b-0xc4))
	case b < 0xca:
		kind, size, n = sized(Other, 1<<(b-0xc7))
		return kind, size, n + 1
	case b < 0xcc:
		return Float, 1, 4 << (b - 0xca)
	case b < 0xd4:
		return Int, 1, 1 << (b & 3)
	case b < 0xd9:
		return Other, 1, 1 + 1<<(b-0xd4)
	case b < 0xdc:
		return sized(String, 1<<(b-0xd9))
	case b < 0xde:
		return sized(Array, 2<<(b-0xdc))
	default:
		return sized(Object, 2<<(b-0xde))
	}
}

func bigEndian(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

// split returns the first value and the bytes after it.
func (v Value) split() (first, rest Value) {
	end := 0
	for left := 1; left > 0; left-- {
		kind, size, n := v[end:].head()
		end += size
		switch kind {
		case Array:
			left += n
		case Object:
			left += 2 * n
		default:
			end += n
		}
	}
	return v[:end:end], v[end:]
}

func (v Value) payload(want Kind) ([]byte, bool) {
	if kind, size, n := v.head(); kind == want {
		return v[size : size+n], true
	}
	return nil, false
}

// Kind returns the value's type.
func (v Value) Kind() Kind {
	kind, _, _ := v.head()
	return kind
}

// IsNull reports whether the value is null or missing.
func (v Value) IsNull() bool { return v.Kind() == Null }

// Bool reports whether the value is true.
func (v Value) Bool() bool { return len(v) > 0 && v[0] == 0xc3 }

// Int returns an integer.
func (v Value) Int() (int64, bool) {
	b, ok := v.payload(Int)
	switch {
	case !ok:
		return 0, false
	case len(b) == 0:
		return int64(int8(v[0])), true
	case v[0] < 0xd0:
		return int64(bigEndian(b)), true
	}
	shift := 64 - 8*len(b)
	return int64(bigEndian(b)<<shift) >> shift, true
}

// Float returns a float or an integer.
func (v Value) Float() (float64, bool) {
	if b, _ := v.payload(Float); len(b) == 8 {
		return math.Float64frombits(bigEndian(b)), true
	}
	n, ok := v.Int()
	return float64(n), ok
}

// Str returns a string.
func (v Value) Str() (string, bool) {
	b, ok := v.payload(String)
	return string(b), ok
}

// Bytes returns binary data.
func (v Value) Bytes() ([]byte, bool) { return v.payload(Bytes) }

// Time returns a timestamp.
func (v Value) Time() (time.Time, bool) {
	if b, _ := v.payload(Other); len(b) == 13 && b[0] == 0xff {
		return time.Unix(int64(bigEndian(b[5:])), int64(bigEndian(b[1:5]))).UTC(), true
	}
	return time.Time{}, false
}

// Items returns the elements of an array. Other values have none.
func (v Value) Items() []Value {
	kind, size, n := v.head()
	if kind != Array {
		return nil
	}
	items, rest := make([]Value, n), v[size:]
	for i := range items {
		items[i], rest = rest.split()
	}
	return items
}

// At returns an element of an array, or null.
func (v Value) At(i int) Value {
	if items := v.Items(); i >= 0 && i < len(items) {
		return items[i]
	}
	return nil
}

// Fields yields the fields of an object in order. Other values have none.
func (v Value) Fields() iter.Seq2[string, Value] {
	return func(yield func(string, Value) bool) {
		kind, size, n := v.head()
		for rest := v[size:]; kind == Object && n > 0; n-- {
			var key, value Value
			key, rest = rest.split()
			value, rest = rest.split()
			if name, _ := key.Str(); !yield(name, value) {
				return
			}
		}
	}
}

// Get returns a field of an object, or null.
func (v Value) Get(name string) Value {
	for key, value := range v.Fields() {
		if key == name {
			return value
		}
	}
	return nil
}

// With returns a copy of an object with one field replaced or appended. Other values count as empty objects.
func (v Value) With(name string, value any) Value {
	var fields []byte
	n, found := 0, false
	for key, old := range v.Fields() {
		if key == name {
			old, found = Of(value), true
		}
		fields, n = encode(encode(fields, key), old), n+1
	}
	if !found {
		fields, n = encode(encode(fields, name), value), n+1
	}
	return append(appendHead(nil, 0xdf, n), fields...)
}

// Of encodes nil, a bool, int, int64, float64, string, []byte, time.Time, Value, D, or a slice of any, Value
// or string. It panics for other types.
func Of(value any) Value { return encode(nil, value) }

// appendHead writes the widest header. The database shortens it.
func appendHead(dst []byte, tag byte, n int) []byte {
	return binary.BigEndian.AppendUint32(append(dst, tag), uint32(n))
}

func encode(dst []byte, value any) []byte {
	switch v := value.(type) {
	case nil:
		return append(dst, 0xc0)
	case Value:
		if len(v) == 0 {
			return append(dst, 0xc0)
		}
		return append(dst, v...)
	case bool:
		if v {
			return append(dst, 0xc3)
		}
		return append(dst, 0xc2)
	case int:
		return encode(dst, int64(v))
	case int64:
		if v == int64(int32(v)) { // the wider form would be typed as 64-bit
			return appendHead(dst, 0xd2, int(v))
		}
		return binary.BigEndian.AppendUint64(append(dst, 0xd3), uint64(v))
	case float64:
		return binary.BigEndian.AppendUint64(append(dst, 0xcb), math.Float64bits(v))
	case string:
		return append(appendHead(dst, 0xdb, len(v)), v...)
	case []byte:
		return append(appendHead(dst, 0xc6, len(v)), v...)
	case time.Time:
		return binary.BigEndian.AppendUint64(appendHead(append(dst, 0xc7, 12), 0xff, v.Nanosecond()), uint64(v.Unix()))
	case []any:
		return encodeArray(dst, v)
	case []Value:
		return encodeArray(dst, v)
	case []string:
		return encodeArray(dst, v)
	case D:
		dst = appendHead(dst, 0xdf, len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			dst = encode(encode(dst, name), v[name])
		}
		return dst
	}
	panic(fmt.Sprintf("idb.Of cannot encode a %T", value))
}

func encodeArray[T any](dst []byte, items []T) []byte {
	dst = appendHead(dst, 0xdd, len(items))
	for _, item := range items {
		dst = encode(dst, item)
	}
	return dst
}
