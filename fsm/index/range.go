package index

import (
	"bytes"
	"math"

	"github.com/impossibledb/idb/client/doc"
)

// Range is a range of index keys: From <= key < To. No key is a prefix of another, so a prefix stands for all keys
// that begin with it.
type Range struct {
	From, To []byte
	Point    bool // From is the key of one value
	Whole    bool // From is also a complete key: no further field follows
}

// Op compares a field with a constant. Its values are stored on disk.
type Op uint8

// The comparisons.
const (
	Equal          Op = 1
	Less           Op = 2
	LessOrEqual    Op = 3
	Greater        Op = 4
	GreaterOrEqual Op = 5
)

// Classes of keys (doc.AppendOrderedKey).
const (
	lowest       = 0x01
	classMissing = 0x10 // undefined, which an empty array counts as
	classNull    = 0x18 // also a missing field
	classNumber  = 0x20
	highest      = 0xff
)

var (
	null      = doc.Raw(doc.AppendNull(nil))
	undefined = doc.Raw(doc.AppendUndefined(nil))

	// All has the keys of all values.
	All = Range{From: []byte{lowest}, To: []byte{highest}}
	// Nullish has the keys of null, undefined, empty arrays and missing fields.
	Nullish = Range{From: []byte{classMissing}, To: []byte{classNull + 1}}
	// NonNull has the keys above those.
	NonNull = Range{From: []byte{classNull + 1}, To: []byte{highest}}
	// Null is Nullish without undefined and empty arrays.
	Null = Range{From: []byte{classNull}, To: []byte{classNull + 1}}
)

// Compared returns the key range of the values for which a comparison holds. ok is false if no range expresses it, as
// for an array, which is indexed by its elements.
func Compared(op Op, v doc.Raw) (r Range, ok bool) {
	switch v.Kind() {
	case doc.KindNull:
		return Nullish, op == Equal || op == LessOrEqual || op == GreaterOrEqual
	case doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindString, doc.KindMap, doc.KindBytes, doc.KindBinary,
		doc.KindObjectID, doc.KindBool, doc.KindTime, doc.KindMongoTime:
	default:
		return Range{}, false
	}
	key := doc.AppendOrderedKey(nil, v)
	class := Range{From: key[:1:1], To: []byte{key[0] + 1}}
	if key[0] == classNumber {
		if bytes.Compare(key, leastNumber) < 0 { // NaN equals itself, and is neither above nor below anything
			return PointOf(key), op == Equal || op == LessOrEqual || op == GreaterOrEqual
		}
		class.From = leastNumber
	}
	return comparedIn(op, key, class), op >= Equal && op <= GreaterOrEqual
}

// comparedIn returns the keys of a class for which a comparison with a key holds.
func comparedIn(op Op, key []byte, class Range) Range {
	switch op {
	case Less:
		return Range{From: class.From, To: key}
	case LessOrEqual:
		return Range{From: class.From, To: After(key)}
	case Greater:
		return Range{From: After(key), To: class.To}
	case GreaterOrEqual:
		return Range{From: key, To: class.To}
	}
	return PointOf(key)
}

// leastNumber is the first key after that of NaN.
var leastNumber = After(doc.AppendOrderedKey(nil, doc.AppendFloat(nil, math.NaN())))

// PointOf returns the range of one key.
func PointOf(key []byte) Range { return Range{From: key, To: After(key), Point: true} }

// After returns the smallest key that is larger than every key with this prefix.
func After(prefix []byte) []byte {
	n := len(prefix)
	for n > 0 && prefix[n-1] == 0xff {
		n--
	}
	out := bytes.Clone(prefix[:n])
	if n == 0 {
		return []byte{highest, highest} // no key has this prefix
	}
	out[n-1]++
	return out
}

// Has reports whether a key lies in the range.
func (r *Range) Has(key []byte) bool {
	return bytes.Compare(key, r.From) >= 0 && bytes.Compare(key, r.To) < 0
}

// Empty reports whether no key lies in the range.
func (r *Range) Empty() bool { return bytes.Compare(r.From, r.To) >= 0 }

// Within reports whether all keys of the range lie in another one.
func (r *Range) Within(o *Range) bool {
	return r.Empty() || bytes.Compare(r.From, o.From) >= 0 && bytes.Compare(r.To, o.To) <= 0
}

// Intersect returns the intersection of two ranges. If further fields follow, that may be only a part of a point's
// keys.
func Intersect(a, b Range) Range {
	if a.Point && a.Within(&b) {
		return a
	}
	if b.Point && b.Within(&a) {
		return b
	}
	if bytes.Compare(a.From, b.From) < 0 {
		a.From = b.From
	}
	if bytes.Compare(a.To, b.To) > 0 {
		a.To = b.To
	}
	a.Point, a.Whole = false, false
	return a
}
