package doc

import (
	"encoding/binary"
	"math"
	"math/bits"
	"unicode/utf8"
)

// AppendOrderedKey appends the encoding whose order is that of CompareOrdered.
// No key is a prefix of another. Typed IDs are made of it, and indexes.
//
//	value      class, as in CompareOrdered | payload
//	null, undefined, min key, max key      nothing
//	number     see appendNumber; 5 has 2 bytes
//	string, symbol                         bytes, 00 as 00 ff | 00 01
//	map        (class | name, as a string | payload)… | 00
//	array      value… | 00
//	bytes      length: 1, or from 255 on ff and 4 | subtype | bytes
//	object ID  12 bytes
//	bool       00 or 01
//	timestamp  seconds, order-preserving, 8 | nanoseconds, 4
//	MongoDB timestamp                      seconds, 4 | counter, 4
//	others     payload of the canonical encoding, as a string
func AppendOrderedKey(dst []byte, r Raw) []byte {
	type frame struct {
		left  int
		isMap bool
	}
	var inline [16]frame
	stack := inline[:0]
	cur := frame{left: 1}
	i := 0
	for {
		for cur.left == 0 {
			if len(stack) == 0 {
				return dst
			}
			dst = append(dst, keyEnd)
			cur = stack[len(stack)-1]
			stack = stack[:len(stack)-1]
		}
		cur.left--
		var name []byte
		if cur.isMap {
			kind, head, n := scan(r, i)
			if kind != KindString {
				return dst // broken bytes
			}
			name = r[i+head : i+head+n]
			i += head + n
		}
		kind, head, n := scan(r, i)
		class := asWritten.class(kind)
		if class == 0 {
			return dst // broken bytes
		}
		dst = append(dst, class)
		if cur.isMap {
			dst = appendEscaped(dst, name)
		}
		payload := r[i+head:]
		switch kind {
		case KindMap, KindArray:
			stack = append(stack, cur)
			cur = frame{left: n, isMap: kind == KindMap}
			i += head
			continue
		case KindNull, KindUndefined, KindMinKey, KindMaxKey:
		case KindInt:
			v, _ := intAt(r, i)
			dst = appendNumber(dst, v < 0, absolute(v), 0, decimal{})
		case KindFloat:
			f := floatAt(r, i)
			dst = appendNumber(dst, f < 0 || f != f, 0, math.Abs(f), decimal{})
		case KindDecimal:
			dst = appendDecimalNumber(dst, decimalAt(payload))
		case KindString:
			dst = appendEscaped(dst, payload[:n])
		case KindSymbol:
			dst = appendEscaped(dst, payload[1:n])
		case KindBytes:
			dst = appendSized(dst, 0, payload[:n])
		case KindBinary:
			dst = appendSized(dst, payload[0], payload[1:n])
		case KindObjectID:
			dst = append(dst, payload[:n]...)
		case KindMongoTime:
			dst = append(dst, payload[1:n]...)
		case KindBool:
			dst = append(dst, r[i]&1)
		case KindTime:
			sec, nsec := timeAt(payload[:n])
			dst = binary.BigEndian.AppendUint64(dst, uint64(sec)^1<<63)
			dst = binary.BigEndian.AppendUint32(dst, nsec)
		default:
			dst = appendEscaped(dst, payload[:n])
		}
		i += head + n
	}
}

func appendSized(dst []byte, subtype byte, p []byte) []byte {
	if len(p) < 0xff {
		dst = append(dst, byte(len(p)))
	} else {
		dst = binary.BigEndian.AppendUint32(append(dst, 0xff), uint32(len(p)))
	}
	return append(append(dst, subtype), p...)
}

// numberBytes is what a number is made of, without its sign:
//
//	the float at or below it, 8 | ints from there on, where floats are apart, 2 | its digits, if that is not all, 18
const numberBytes = 8 + 2 + 18

// appendNumber appends a number: u, or if that is 0 f, or if rest is not 0 that,
// which lies above them. Its bits are written 7 a byte until only zeros are
// left; the lowest bit of a byte says whether there are more. Below 0 all bits
// are inverted. NaN is below -Infinity.
func appendNumber(dst []byte, negative bool, u uint64, f float64, rest decimal) []byte {
	var p [numberBytes]byte
	if u > 0 {
		f = float64(u)
		if f >= 1<<64 || uint64(f) > u {
			f = math.Nextafter(f, 0)
		}
		binary.BigEndian.PutUint16(p[8:], uint16(u-uint64(f)))
	}
	if f != f {
		binary.BigEndian.PutUint64(p[:], canonicalNaN)
	} else {
		binary.BigEndian.PutUint64(p[:], math.Float64bits(f))
	}
	used := 10
	if rest != (decimal{}) {
		used = numberBytes
		rest.hi &^= decimalSign
		appendExactDecimal(p[10:10], rest)
	}
	for used > 1 && p[used-1] == 0 {
		used--
	}
	last := 8*used - 1 - bits.TrailingZeros8(p[used-1]) // of the bits that are 1
	start := len(dst)
	for bit := 0; ; bit += 7 {
		chunk := uint16(p[bit/8]) << 8
		if bit/8+1 < len(p) {
			chunk |= uint16(p[bit/8+1])
		}
		c := byte(chunk<<(bit%8)>>9) << 1
		if bit == 0 {
			c |= 0x80 // in place of the float's sign, so that inverted numbers are below
		}
		if bit+7 > last {
			dst = append(dst, c)
			break
		}
		dst = append(dst, c|1)
	}
	if negative {
		invert(dst[start:])
	}
	return dst
}

func appendDecimalNumber(dst []byte, d decimal) []byte {
	negative := d.hi&decimalSign != 0
	switch d.rank() {
	case -3:
		return appendNumber(dst, true, 0, math.NaN(), decimal{})
	case 0:
		return appendNumber(dst, false, 0, 0, decimal{})
	case -2, 2:
		return appendNumber(dst, negative, 0, math.Inf(1), decimal{})
	}
	d.hi &^= decimalSign
	var space [9]byte
	var below []byte
	f, n, isInt := d.floor()
	if isInt {
		below = AppendInt(space[:0], n)
	} else {
		n = 0
		below = AppendFloat(space[:0], f)
	}
	rest := d
	if compareDecimal(d, Raw(below).Kind(), below, 0) == 0 {
		rest = decimal{}
	}
	return appendNumber(dst, negative, uint64(n), f, rest)
}

// decodeNumberBits reads what appendNumber wrote as an int where that is
// possible, else as a float, else as a decimal.
func decodeNumberBits(dst, key []byte) (value Raw, rest []byte, ok bool) {
	value, rest, ok = decodeValidNumber(dst, key)
	if !ok {
		return nil, nil, false
	}
	// One form only: what it would be written as.
	var space [40]byte
	again := AppendOrderedKey(space[:0], value)[1:]
	if string(again) != string(key[:len(key)-len(rest)]) {
		return nil, nil, false
	}
	return value, rest, true
}

// decodeValidNumber is decodeNumberBits for a key that is known to have its canonical form.
func decodeValidNumber(dst, key []byte) (value Raw, rest []byte, ok bool) {
	if len(key) == 0 {
		return nil, nil, false
	}
	negative := key[0]&0x80 == 0
	var p [numberBytes + 1]byte
	bit := 0
	for i := 0; ; i++ {
		if i >= len(key) || bit >= numberBytes*8 {
			return nil, nil, false
		}
		c := key[i]
		if negative {
			c = ^c
		}
		if i == 0 {
			c &^= 0x80
		}
		chunk := uint16(c>>1) << 9 >> (bit % 8)
		p[bit/8] |= byte(chunk >> 8)
		p[bit/8+1] |= byte(chunk)
		bit += 7
		if c&1 == 0 {
			rest = key[i+1:]
			break
		}
	}
	f := math.Float64frombits(binary.BigEndian.Uint64(p[:]))
	between := binary.BigEndian.Uint16(p[8:])
	switch {
	case [18]byte(p[10:]) != [18]byte{}:
		d, ok := exactDecimal(p[10:28], false)
		if !ok {
			return nil, nil, false
		}
		if negative {
			d.hi |= decimalSign
		}
		value = appendDecimal(dst, d)
	case f == math.Trunc(f) && (f < 1<<63 || f == 1<<63 && negative):
		u := uint64(f) + uint64(between)
		if u > 1<<63 || u == 1<<63 && !negative {
			return nil, nil, false
		}
		if negative {
			u = -u
		}
		value = AppendInt(dst, int64(u))
	case negative && f == f:
		value = AppendFloat(dst, -f)
	default:
		value = AppendFloat(dst, f)
	}
	return value, rest, true
}

// DecodeOrderedKey reads one key from the front of key and answers a value that
// is equal by CompareOrdered to the one it was made of, and the bytes behind. A
// number comes back as an int where one is equal, else as a float, else as a
// decimal; a symbol as a string. It is safe on any bytes, and accepts only keys
// that AppendOrderedKey makes.
func DecodeOrderedKey(key []byte) (Raw, []byte, error) {
	bd := builders.Get().(*Builder)
	defer putBuilder(bd)
	bd.Reset(make([]byte, 0, min(len(key)+16, 4<<10)), len(key)+1)
	bd.KeepOrder()
	rest, ok := bd.decodeOrderedKey(key)
	out, err := bd.Finish()
	if !ok || err != nil {
		return nil, nil, errorf(ErrInvalid, "", "these bytes are not a key, or they are damaged")
	}
	return out, rest, nil
}

func (bd *Builder) decodeOrderedKey(key []byte) ([]byte, bool) {
	var inline [16]bool
	open := inline[:0] // whether each open container is a map
	for bd.err == nil {
		if len(key) == 0 {
			return nil, false
		}
		class := key[0]
		key = key[1:]
		if n := len(open); n > 0 {
			if class == keyEnd {
				open = open[:n-1]
				if bd.End(); len(open) == 0 {
					return key, true
				}
				continue
			}
			if open[n-1] {
				name, rest, ok := readEscaped(bd, key)
				if !ok || !utf8.Valid(name) {
					return nil, false
				}
				bd.Key(name)
				key = rest
			}
		}
		switch class {
		case asWritten.classes[KindMap], asWritten.classes[KindArray]:
			isMap := class == asWritten.classes[KindMap]
			if isMap {
				bd.BeginMap()
			} else {
				bd.BeginArray()
			}
			open = append(open, isMap)
			continue
		default:
			rest, ok := bd.orderedScalar(class, key)
			if !ok {
				return nil, false
			}
			key = rest
		}
		if len(open) == 0 {
			return key, true
		}
	}
	return nil, false
}

// orderedScalar writes the value of a class whose payload begins key.
func (bd *Builder) orderedScalar(class byte, key []byte) (rest []byte, ok bool) {
	fixed := func(n int) []byte {
		if len(key) < n {
			return nil
		}
		p := key[:n]
		key = key[n:]
		return p
	}
	switch class {
	case asWritten.classes[KindNull]:
		bd.Null()
	case asWritten.classes[KindUndefined]:
		bd.Append(AppendUndefined)
	case asWritten.classes[KindMinKey]:
		bd.Append(AppendMinKey)
	case asWritten.classes[KindMaxKey]:
		bd.Append(AppendMaxKey)
	case asWritten.classes[KindInt]:
		var space [18]byte
		value, rest, ok := decodeNumberBits(space[:0], key)
		if !ok {
			return nil, false
		}
		bd.Raw(value)
		key = rest
	case asWritten.classes[KindString]:
		p, rest, ok := readEscaped(bd, key)
		if !ok || !utf8.Valid(p) {
			return nil, false
		}
		bd.Text(p)
		key = rest
	case asWritten.classes[KindBytes]:
		size := fixed(1)
		if size == nil {
			return nil, false
		}
		n := int(size[0])
		if n == 0xff {
			if size = fixed(4); size == nil {
				return nil, false
			}
			if n = int(binary.BigEndian.Uint32(size)); n < 0xff {
				return nil, false
			}
		}
		p := fixed(1 + n)
		if p == nil {
			return nil, false
		}
		bd.Append(func(dst []byte) []byte { return AppendBinary(dst, p[0], p[1:]) })
	case asWritten.classes[KindObjectID]:
		p := fixed(12)
		if p == nil {
			return nil, false
		}
		bd.Append(func(dst []byte) []byte { return AppendObjectID(dst, ObjectID(p)) })
	case asWritten.classes[KindBool]:
		p := fixed(1)
		if p == nil || p[0] > 1 {
			return nil, false
		}
		bd.Bool(p[0] == 1)
	case asWritten.classes[KindTime]:
		p := fixed(12)
		if p == nil {
			return nil, false
		}
		sec, nsec := int64(binary.BigEndian.Uint64(p)^1<<63), binary.BigEndian.Uint32(p[8:])
		if !timeInRange(sec, nsec) && !farTime(sec, nsec) {
			return nil, false
		}
		bd.Append(func(dst []byte) []byte { return appendTime(dst, sec, nsec) })
	case asWritten.classes[KindMongoTime]:
		p := fixed(8)
		if p == nil {
			return nil, false
		}
		bd.Append(func(dst []byte) []byte { return appendExtension(dst, extBSON, []byte{bsonMongoTime}, p) })
	case asWritten.classes[KindRegex], asWritten.classes[KindDBPointer], asWritten.classes[KindCode]:
		p, rest, ok := readEscaped(bd, key)
		if !ok || len(p) == 0 {
			return nil, false
		}
		kind := extKind(append([]byte{extBSON}, p...), len(p))
		if asWritten.class(kind) != class || !bd.other(kind, p) {
			return nil, false
		}
		key = rest
	default:
		return nil, false
	}
	return key, true
}

// other writes a value of one of BSON's types from its payload.
func (bd *Builder) other(kind Kind, p []byte) bool {
	value := appendExtension(make([]byte, 0, len(p)+8), extBSON, p, nil)
	if Raw(value).Kind() != kind || Check(value, Limits{MaxBytes: maxBuild, MaxDepth: maxBuild, Form: Form2}) != nil {
		return false
	}
	bd.Raw(value)
	return true
}
