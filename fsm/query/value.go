package query

import (
	"math"

	"github.com/impossibledb/idb/client/doc"
)

// Classes of values, within which $lt and the like compare. Their order is that of
// sorting.
const (
	classMissing = iota // also undefined
	classNull
	classNumber
	classString
	classMap
	classArray
	classBytes
	classObjectID
	classBool
	classTime
	classMongoTime
	classRegex
	classDBPointer
	classCode
	classMinKey
	classMaxKey
)

var classes = [...]uint8{
	doc.KindNull: classNull, doc.KindInt: classNumber, doc.KindFloat: classNumber, doc.KindDecimal: classNumber,
	doc.KindString: classString, doc.KindSymbol: classString, doc.KindMap: classMap, doc.KindArray: classArray,
	doc.KindBytes: classBytes, doc.KindBinary: classBytes, doc.KindObjectID: classObjectID, doc.KindBool: classBool,
	doc.KindTime: classTime, doc.KindMongoTime: classMongoTime, doc.KindRegex: classRegex, doc.KindDBPointer: classDBPointer,
	doc.KindCode: classCode, doc.KindMinKey: classMinKey, doc.KindMaxKey: classMaxKey,
}

// classOf is the class of a value; nil is one that is missing.
func classOf(v doc.Raw) uint8 {
	if kind := v.Kind(); int(kind) < len(classes) {
		return classes[kind]
	}
	return classMissing
}

// Compare is the order in which documents are sorted: MongoDB's over all its
// types. A missing value (nil) counts as null.
func Compare(a, b doc.Raw) int {
	a = orNull(a)
	b = orNull(b)
	return doc.CompareOrdered(a, b)
}

var (
	null = doc.Raw(doc.AppendNull(nil))
	yes  = doc.Raw(doc.AppendBool(nil, true))
	no   = doc.Raw(doc.AppendBool(nil, false))
)

func isNaN(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindFloat:
		f, _ := v.Float()
		return f != f
	case doc.KindDecimal:
		d, _ := v.Decimal()
		hi, _ := d.Bits()
		return hi>>58&0x1f == 0x1f
	}
	return false
}

// isNumber reports whether a value is of a number type, NaN included.
func isNumber(v doc.Raw) bool { return classOf(v) == classNumber }

// truth converts a value to a bool as MongoDB does: false, 0, null, undefined and a missing value are false.
func truth(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindBool:
		b, _ := v.Bool()
		return b
	case doc.KindInt:
		n, _ := v.Int()
		return n != 0
	case doc.KindFloat:
		f, _ := v.Float()
		return f != 0
	case doc.KindDecimal:
		d, _ := v.Decimal()
		return !d.IsZero()
	case doc.KindNull, doc.KindUndefined, doc.KindInvalid:
		return false
	}
	return true
}

// wholeNumber is a number without a fraction that fits 64 bits, whatever its type.
func wholeNumber(v doc.Raw) (int64, bool) {
	n, ok := truncated(v)
	if !ok {
		return 0, false
	}
	if v.Kind() == doc.KindInt {
		return n, true
	}
	var buf [9]byte
	return n, doc.CompareOrdered(v, doc.AppendInt(buf[:0], n)) == 0
}

// truncated is a number without its fraction, if that fits 64 bits.
func truncated(v doc.Raw) (int64, bool) {
	switch v.Kind() {
	case doc.KindInt:
		return v.Int()
	case doc.KindFloat:
		f, _ := v.Float()
		f = math.Trunc(f)
		return int64(f), f >= -1<<63 && f < 1<<63
	case doc.KindDecimal:
		return decimalInt(v)
	}
	return 0, false
}

// show formats a value for a message, truncated to fit a line.
func show(v doc.Raw) string {
	const most = 60
	if len(v) == 0 {
		return "nothing"
	}
	if len(v) > 4*most {
		return v.Kind().Phrase()
	}
	text := string(doc.Form2.AppendJSON(nil, v))
	if len(text) > most {
		return v.Kind().Phrase()
	}
	return text
}
