package index

import (
	"bytes"
	"math"

	"github.com/impossibledb/idb/client/doc"
)

// Range is a range of the keys that one field's values have: From <= key < To. No key
// is a prefix of another one, so a prefix stands for all that begin with it.
type Range struct {
	From, To []byte
	Point    bool // From is the key of one value
	Whole    bool // and of a document: no further field follows
}

// Op compares a field with a constant. Numbers are on disk.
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

	// All are the keys of all values.
	All = Range{From: []byte{lowest}, To: []byte{highest}}
	// Nothing are the keys of null and of missing fields.
	Nothing = Range{From: []byte{classMissing}, To: []byte{classNull + 1}}
	// Something are the keys of all other values.
	Something = Range{From: []byte{classNull + 1}, To: []byte{highest}}
	// Null is Nothing without undefined and empty arrays.
	Null = Range{From: []byte{classNull}, To: []byte{classNull + 1}}
)

// Compared is where the keys lie of the values that a comparison holds for. ok is false
// if the keys do not tell: an array is not found by its key, for its elements have the
// keys.
func Compared(op Op, v doc.Raw) (r Range, ok bool) {
	switch v.Kind() {
	case doc.KindNull:
		return Nothing, op == Equal || op == LessOrEqual || op == GreaterOrEqual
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

// comparedIn are the keys of a class for which a comparison with a key holds.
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

// leastNumber is behind the key of NaN.
var leastNumber = After(doc.AppendOrderedKey(nil, doc.AppendFloat(nil, math.NaN())))

// PointOf is the range of one key.
func PointOf(key []byte) Range { return Range{From: key, To: After(key), Point: true} }

// After is the smallest key that is larger than every key with this prefix.
func After(prefix []byte) []byte {
	n := len(prefix)
	for n > 0 && prefix[n-1] == 0xff {
		n--
	}
	out := bytes.Clone(prefix[:n])
	if n == 0 {
		return []byte{highest, highest} // no key begins so
	}
	out[n-1]++
	return out
}

// Has says whether a key lies in the range.
func (r *Range) Has(key []byte) bool {
	return bytes.Compare(key, r.From) >= 0 && bytes.Compare(key, r.To) < 0
}

// Empty says that no key lies in the range.
func (r *Range) Empty() bool { return bytes.Compare(r.From, r.To) >= 0 }

// Within says whether all keys of the range lie in another one.
func (r *Range) Within(o *Range) bool {
	return r.Empty() || bytes.Compare(r.From, o.From) >= 0 && bytes.Compare(r.To, o.To) <= 0
}

// Both are the keys that lie in two ranges. Where further fields follow, a part of a point's keys
// may.
func Both(a, b Range) Range {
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
