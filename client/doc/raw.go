package doc

import (
	"encoding/binary"
	"math"
	"time"
)

// Raw is one value in canonical encoding; a document is a Raw that is a map.
// Methods expect checked bytes (see the package comment).
type Raw []byte

// D is a document as a Go map.
type D = map[string]any

// Kind is the type of a value. Kinds are not in the order of values: an int
// and a float are two kinds of one class, numbers (see Compare).
type Kind uint8

// Kinds of values.
const (
	KindInvalid Kind = iota // not a value, or bytes that end too soon
	KindNull
	KindInt
	KindFloat
	KindString
	KindMap
	KindArray
	KindBytes
	KindBool
	KindTime

	// What only Form2 has.
	KindDecimal   // 34 decimal digits and an exponent
	KindObjectID  // 12 bytes
	KindBinary    // bytes with a subtype other than 0; UUIDs have 4
	KindMongoTime // MongoDB's internal timestamp: seconds and a counter
	KindRegex     // a regular expression
	KindCode      // JavaScript, with or without a scope
	KindSymbol
	KindDBPointer
	KindUndefined
	KindMinKey // below every other value
	KindMaxKey // above every other value

	numKinds = iota
)

var kindNames = [numKinds]string{"invalid", "null", "int", "float", "string", "map", "array", "bytes", "bool", "timestamp",
	"decimal", "object ID", "binary", "MongoDB timestamp", "regular expression", "code", "symbol", "database pointer", "undefined", "min key", "max key"}

// String is the kind's name as documented for users.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return "invalid"
}

// Phrase is the kind's name for the middle of a sentence: "a string", "null".
func (k Kind) Phrase() string {
	switch k {
	case KindInt, KindArray, KindObjectID:
		return "an " + k.String()
	case KindNull, KindBytes, KindCode, KindUndefined:
		return k.String()
	case KindBinary:
		return "bytes with a subtype"
	case KindInvalid:
		return "broken bytes"
	}
	if int(k) < len(kindNames) {
		return "a " + k.String()
	}
	return "broken bytes"
}

// Bytes of msgpack that the package looks at directly.
const (
	tagNull    = 0xc0
	tagFalse   = 0xc2
	tagTrue    = 0xc3
	tagBin8    = 0xc4
	tagBin16   = 0xc5
	tagBin32   = 0xc6
	tagExt8    = 0xc7
	tagExt16   = 0xc8
	tagExt32   = 0xc9
	tagFloat32 = 0xca
	tagFloat64 = 0xcb
	tagUint8   = 0xcc
	tagUint16  = 0xcd
	tagUint32  = 0xce
	tagUint64  = 0xcf
	tagInt8    = 0xd0
	tagInt16   = 0xd1
	tagInt32   = 0xd2
	tagInt64   = 0xd3
	tagFixExt1 = 0xd4
	tagStr8    = 0xd9
	tagStr16   = 0xda
	tagStr32   = 0xdb
	tagArray16 = 0xdc
	tagArray32 = 0xdd
	tagMap16   = 0xde
	tagMap32   = 0xdf

	fixMap   = 0x80
	fixArray = 0x90
	fixStr   = 0xa0

	extTime = 0xff // -1
)

// Codes of msgpack extensions that Form2 has. 4 is reserved for hybrid logical
// timestamps.
const (
	extDecimal  = 1
	extObjectID = 2
	extBinary   = 3
	extBSON     = 5 // the rest of BSON's types: payload[0] is the type, as BSON numbers it
)

// Types of extBSON.
const (
	bsonUndefined  = 0x06
	bsonRegex      = 0x0b // pattern, 00, options
	bsonDBPointer  = 0x0c // object ID, 12 bytes; name of the collection
	bsonCode       = 0x0d // text
	bsonSymbol     = 0x0e // text
	bsonScopedCode = 0x0f // a string, and a map: both as values
	bsonMongoTime  = 0x11 // seconds u32, counter u32
	bsonMaxKey     = 0x7f
	bsonMinKey     = 0xff
)

// kindExt is an extension that no value has. It never leaves the package:
// outside it is KindInvalid.
const kindExt Kind = 100

// extKind is the kind of an extension of n bytes; p begins with its code. (Its
// payload may be cut: that is for the caller to see.)
func extKind(p []byte, n int) Kind {
	switch p[0] {
	case extTime:
		if n == 4 || n == 8 || n == 12 {
			return KindTime
		}
	case extDecimal:
		if n == 16 {
			return KindDecimal
		}
	case extObjectID:
		if n == 12 {
			return KindObjectID
		}
	case extBinary:
		if n >= 1 {
			return KindBinary
		}
	case extBSON:
		if n < 1 || len(p) < 2 {
			break
		}
		switch t := p[1]; {
		case t == bsonUndefined && n == 1:
			return KindUndefined
		case t == bsonMinKey && n == 1:
			return KindMinKey
		case t == bsonMaxKey && n == 1:
			return KindMaxKey
		case t == bsonMongoTime && n == 9:
			return KindMongoTime
		case t == bsonRegex && n >= 2:
			return KindRegex
		case t == bsonDBPointer && n >= 13:
			return KindDBPointer
		case t == bsonSymbol:
			return KindSymbol
		case t == bsonCode, t == bsonScopedCode && n >= 3:
			return KindCode
		}
	}
	return kindExt
}

// scan reads the head of the value at b[i:], in any form that msgpack has.
// For arrays and maps n is the number of elements or pairs; for the rest it is
// the number of payload bytes after the head, all of which are within b. The
// type byte of an extension is the last byte of its head.
func scan(b []byte, i int) (kind Kind, head, n int) {
	if uint(i) >= uint(len(b)) {
		return KindInvalid, 0, 0
	}
	rest := len(b) - i
	c := b[i]
	if t := &tags[c]; t.size != 0 && t.kind != kindExt {
		if int(t.size) > rest {
			return KindInvalid, 0, 0
		}
		return t.kind, 1, int(t.n)
	}
	var lengthBytes int
	switch c {
	case tagBin8, tagBin16, tagBin32:
		kind, lengthBytes = KindBytes, 1<<(c-tagBin8)
	case tagExt8, tagExt16, tagExt32:
		kind, lengthBytes = kindExt, 1<<(c-tagExt8)
	case tagFixExt1, tagFixExt1 + 1, tagFixExt1 + 2, tagFixExt1 + 3, tagFixExt1 + 4:
		kind, head, n = kindExt, 1, 1<<(c-tagFixExt1)
	case tagStr8, tagStr16, tagStr32:
		kind, lengthBytes = KindString, 1<<(c-tagStr8)
	case tagArray16, tagArray32:
		kind, lengthBytes = KindArray, 2<<(c-tagArray16)
	case tagMap16, tagMap32:
		kind, lengthBytes = KindMap, 2<<(c-tagMap16)
	default: // c1 is not used
		return KindInvalid, 0, 0
	}
	if lengthBytes > 0 {
		head = 1 + lengthBytes
		if rest < head {
			return KindInvalid, 0, 0
		}
		switch lengthBytes {
		case 1:
			n = int(b[i+1])
		case 2:
			n = int(binary.BigEndian.Uint16(b[i+1:]))
		default:
			n = int(binary.BigEndian.Uint32(b[i+1:]))
		}
	}
	switch kind {
	case KindArray:
		if n > rest-head {
			return KindInvalid, 0, 0
		}
		return kind, head, n
	case KindMap:
		if n > (rest-head)/2 {
			return KindInvalid, 0, 0
		}
		return kind, head, n
	case kindExt:
		if rest <= head {
			return KindInvalid, 0, 0
		}
		head++
		kind = extKind(b[i+head-1:], n)
	}
	if n > rest-head {
		return KindInvalid, 0, 0
	}
	return kind, head, n
}

// tagInfo is what the first byte says about a value. A table of them saves the branches that mixed types mispredict.
type tagInfo struct {
	kind     Kind
	size     uint8 // in bytes, without the children; 0: a length follows the first byte
	n        uint8 // as scan returns it
	children uint8 // the elements of an array, or the names and values of a map
}

var tags = func() (all [256]tagInfo) {
	scalar := func(kind Kind, payload uint8) tagInfo { return tagInfo{kind: kind, size: 1 + payload, n: payload} }
	for i := range all {
		switch c := uint8(i); {
		case c < fixMap || c >= 0xe0:
			all[c] = scalar(KindInt, 0)
		case c < fixArray:
			all[c] = tagInfo{kind: KindMap, size: 1, n: c - fixMap, children: 2 * (c - fixMap)}
		case c < fixStr:
			all[c] = tagInfo{kind: KindArray, size: 1, n: c - fixArray, children: c - fixArray}
		case c < tagNull:
			all[c] = scalar(KindString, c-fixStr)
		case c == tagNull:
			all[c] = scalar(KindNull, 0)
		case c == tagFalse || c == tagTrue:
			all[c] = scalar(KindBool, 0)
		case c == tagFloat32 || c == tagFloat64:
			all[c] = scalar(KindFloat, 4<<(c-tagFloat32))
		case c >= tagUint8 && c <= tagUint64:
			all[c] = scalar(KindInt, 1<<(c-tagUint8))
		case c >= tagInt8 && c <= tagInt64:
			all[c] = scalar(KindInt, 1<<(c-tagInt8))
		case c >= tagFixExt1 && c < tagStr8:
			all[c] = scalar(kindExt, 1+1<<(c-tagFixExt1))
		}
	}
	return all
}()

// skipScalar is skip for a value whose tag tells its size, and -1 for others. Unlike skip, it is inlined.
func skipScalar(b []byte, i int) int {
	if uint(i) < uint(len(b)) {
		if t := &tags[b[i]]; t.size != 0 && t.children == 0 && int(t.size) <= len(b)-i {
			return i + int(t.size)
		}
	}
	return -1
}

// skip is the offset behind the value at b[i:], or -1.
func skip(b []byte, i int) int {
	pending := 1
	for pending > 0 {
		if uint(i) >= uint(len(b)) {
			return -1
		}
		if t := &tags[b[i]]; t.size != 0 {
			i += int(t.size)
			pending += int(t.children) - 1
			if pending > len(b)-i {
				return -1
			}
			continue
		}
		kind, head, n := scan(b, i)
		switch kind {
		case KindInvalid:
			return -1
		case KindArray:
			pending += n
			i += head
		case KindMap:
			pending += 2 * n
			i += head
		default:
			i += head + n
		}
		pending--
		if pending > len(b)-i {
			return -1
		}
	}
	return i
}

// intAt reads the integer at b[i:], whose head scan has accepted. ok is false
// if it is above MaxInt64.
func intAt(b []byte, i int) (v int64, ok bool) {
	p := b[i+1:]
	switch c := b[i]; c {
	case tagUint8:
		return int64(p[0]), true
	case tagUint16:
		return int64(binary.BigEndian.Uint16(p)), true
	case tagUint32:
		return int64(binary.BigEndian.Uint32(p)), true
	case tagUint64:
		u := binary.BigEndian.Uint64(p)
		return int64(u), u <= math.MaxInt64
	case tagInt8:
		return int64(int8(p[0])), true
	case tagInt16:
		return int64(int16(binary.BigEndian.Uint16(p))), true
	case tagInt32:
		return int64(int32(binary.BigEndian.Uint32(p))), true
	case tagInt64:
		return int64(binary.BigEndian.Uint64(p)), true
	default:
		return int64(int8(c)), true
	}
}

// floatAt reads the float at b[i:], whose head scan has accepted.
func floatAt(b []byte, i int) float64 {
	if b[i] == tagFloat32 {
		return float64(math.Float32frombits(binary.BigEndian.Uint32(b[i+1:])))
	}
	return math.Float64frombits(binary.BigEndian.Uint64(b[i+1:]))
}

// timeAt reads the payload of a timestamp: seconds and nanoseconds.
func timeAt(p []byte) (sec int64, nsec uint32) {
	switch len(p) {
	case 4:
		return int64(binary.BigEndian.Uint32(p)), 0
	case 8:
		v := binary.BigEndian.Uint64(p)
		return int64(v & (1<<34 - 1)), uint32(v >> 34)
	default:
		return int64(binary.BigEndian.Uint64(p[4:])), binary.BigEndian.Uint32(p)
	}
}

// Bounds of timestamps: the years that RFC 3339 can write and Go's zero time.
const (
	minSeconds = -62135596800 // 0001-01-01T00:00:00Z
	maxSeconds = 253402300799 // 9999-12-31T23:59:59Z
)

func timeInRange(sec int64, nsec uint32) bool {
	return sec >= minSeconds && sec <= maxSeconds && nsec < 1e9
}

// farTime says whether a time is outside those years and still one that BSON
// has: milliseconds since 1970 in 64 bits.
func farTime(sec int64, nsec uint32) bool {
	const first, last = math.MinInt64/1000 - 1, math.MaxInt64 / 1000
	switch {
	case sec >= minSeconds && sec <= maxSeconds || sec < first || sec > last || nsec >= 1e9 || nsec%1e6 != 0:
		return false
	case sec == first:
		return nsec/1e6 >= 1000+math.MinInt64%1000
	case sec == last:
		return nsec/1e6 <= math.MaxInt64%1000
	}
	return true
}

// Kind is the type of the value.
func (r Raw) Kind() Kind {
	kind, _, _ := scan(r, 0)
	if kind == kindExt {
		return KindInvalid
	}
	return kind
}

// IsNull says whether the value is null.
func (r Raw) IsNull() bool { return len(r) > 0 && r[0] == tagNull }

// Int is the value of an int.
func (r Raw) Int() (int64, bool) {
	if kind, _, _ := scan(r, 0); kind != KindInt {
		return 0, false
	}
	return intAt(r, 0)
}

// IntOf is Int and IntBits at once; no bits: it is no int, or above MaxInt64.
func (r Raw) IntOf() (v int64, bits int) {
	if len(r) == 0 {
		return 0, 0
	}
	ok := false
	switch c := r[0]; {
	case c < fixMap || c >= 0xe0:
		return int64(int8(c)), 32
	case c >= tagUint8 && c <= tagInt64 && len(r) >= int(tags[c].size):
		v, ok = intAt(r, 0)
	}
	switch {
	case !ok:
		return 0, 0
	case isWide(r, 0) || v != int64(int32(v)):
		return v, 64
	}
	return v, 32
}

// IntBits is the width that an int has for typed languages: 64 where it was
// written as such (see Long), or is too large for 32. 0: it is no int.
func (r Raw) IntBits() int {
	_, bits := r.IntOf()
	return bits
}

// isWide says that the int at b[i:] would fit 32 bits, and has 64.
func isWide(b []byte, i int) bool {
	return b[i] == tagInt64 && int64(int32(binary.BigEndian.Uint64(b[i+1:]))) == int64(binary.BigEndian.Uint64(b[i+1:]))
}

// Float is the value of a float. An int is not a float.
func (r Raw) Float() (float64, bool) {
	if kind, _, _ := scan(r, 0); kind != KindFloat {
		return 0, false
	}
	return floatAt(r, 0), true
}

// Text is the bytes of a string, inside r.
func (r Raw) Text() ([]byte, bool) { return r.payload(KindString) }

// Str is a string's value; it allocates.
func (r Raw) Str() (string, bool) {
	p, ok := r.payload(KindString)
	return string(p), ok
}

// Bytes is the value of bytes, inside r.
func (r Raw) Bytes() ([]byte, bool) { return r.payload(KindBytes) }

// Bool is the value of a bool.
func (r Raw) Bool() (value, ok bool) {
	if len(r) == 0 || r[0] != tagTrue && r[0] != tagFalse {
		return false, false
	}
	return r[0] == tagTrue, true
}

// Time is the value of a timestamp, in UTC.
func (r Raw) Time() (time.Time, bool) {
	p, ok := r.payload(KindTime)
	if !ok {
		return time.Time{}, false
	}
	sec, nsec := timeAt(p)
	return time.Unix(sec, int64(nsec)).UTC(), true
}

// Len is the number of elements of an array or of fields of a map, else 0.
func (r Raw) Len() int {
	if kind, _, n := scan(r, 0); kind == KindArray || kind == KindMap {
		return n
	}
	return 0
}

// Depth is how many arrays and maps are open at once at most: 0 of a scalar, 1
// of a flat map. The scope of code counts as a map.
func Depth(r Raw) int { return depth(r, 0) }

// depth is Depth of a value in so many scopes of code.
func depth(r Raw, scopes int) int {
	var inline [16]int // values still to come at each level
	left := append(inline[:0], 1)
	deepest := 0
	for i := 0; ; {
		for left[len(left)-1] == 0 {
			if left = left[:len(left)-1]; len(left) == 0 {
				return deepest
			}
		}
		left[len(left)-1]--
		kind, head, n := scan(r, i)
		switch kind {
		case KindInvalid:
			return deepest
		case KindMap, KindArray:
			if kind == KindMap {
				n *= 2
			}
			left = append(left, n)
			deepest = max(deepest, len(left)-1)
			i += head
		default:
			if kind == KindCode && r[i+head] == bsonScopedCode && scopes < maxScopes {
				_, scope := scopedCode(r[i+head : i+head+n])
				deepest = max(deepest, len(left)-1+depth(scope, scopes+1))
			}
			i += head + n
		}
	}
}

// Equal says whether two canonical values are the same value of the same kind.
// (Compare treats the int 1 and the float 1.0 as equal, Equal does not.)
func (r Raw) Equal(o Raw) bool { return string(r) == string(o) }

func (r Raw) payload(want Kind) ([]byte, bool) {
	kind, head, n := scan(r, 0)
	if kind != want {
		return nil, false
	}
	return r[head : head+n : head+n], true
}

// Size is the number of bytes of the first value in b, which may have others
// behind it; len(b) if b is broken.
func Size(b []byte) int {
	if n := skip(b, 0); n > 0 {
		return n
	}
	return len(b)
}
