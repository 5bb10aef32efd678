package doc

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"time"
	"unicode/utf8"
)

// Key encoding. bytes.Compare of two keys is Compare of their values; no key
// is a prefix of another, so keys can be concatenated, and inverted bit by bit
// for descending order. (The exception is a decimal that equals no int and no
// float: it begins with the key of the number below it. The next key begins
// with less than ff, so concatenated keys are still in order; inverted ones need
// something behind them.)
//
//	min key    01 00 01
//	undefined  01 00 02
//	null       02
//	number     03 | float64, order-preserving, 8 | residue, 2, if the float is beyond ±2^53 | ff and decimal, 18, if that is more
//	string     04 | bytes, 00 as 00 ff | 00 01
//	map        05 | (01 | name as a string without its 04 | value)… | 00
//	array      06 | value… | 00
//	bytes      07 | as a string
//	false      08
//	true       09
//	timestamp  0a | seconds, order-preserving, 8 | nanoseconds, 4
//	other      0b to 11, in the order of Compare | payload, as a string
//	max key    12
//
// The float of a number is the largest one that is not above it; the residue
// is what is left to an int between two floats. An int and a float of equal
// value have one key, so decoding yields an int wherever an int can hold it.
const (
	keyEnd    = 0x00
	keyField  = 0x01
	keyNull   = 0x02
	keyNumber = 0x03
	keyString = 0x04
	keyMap    = 0x05
	keyArray  = 0x06
	keyBytes  = 0x07
	keyFalse  = 0x08
	keyTrue   = 0x09
	keyTime   = 0x0a
	keyOther  = 0x0b // KindBinary; the others follow as their classes do
	keyMax    = 0x12

	keyLow       = 0x01 // before 00 and one of the next two; alone it is nobody's key
	keyMin       = 0x01
	keyUndefined = 0x02
	keyDecimal   = 0xff // behind a number

	keyEscape     = 0xff // after 00: a zero byte
	keyTerminator = 0x01 // after 00: the end
)

const exactInts = 1 << 53 // floats up to here hold every int

// AppendKey appends the order-preserving encoding of a value.
func AppendKey(dst []byte, r Raw) []byte {
	key, sorted := appendKey(dst, r)
	if !sorted {
		key, _ = appendKey(dst, Sorted(r))
	}
	return key
}

// appendKey stops where names do not ascend, and says so.
func appendKey(dst []byte, r Raw) (key []byte, sorted bool) {
	type frame struct {
		left  int
		isMap bool
		name  []byte // the last one
	}
	var inline [16]frame
	stack := inline[:0]
	cur := frame{left: 1}
	i := 0
	for {
		for cur.left == 0 {
			if len(stack) == 0 {
				return dst, true
			}
			dst = append(dst, keyEnd)
			cur = stack[len(stack)-1]
			stack = stack[:len(stack)-1]
		}
		cur.left--
		if cur.isMap {
			kind, head, n := scan(r, i)
			if kind != KindString {
				return dst, true // broken bytes
			}
			name := r[i+head : i+head+n]
			if bytes.Compare(cur.name, name) > 0 {
				return dst, false
			}
			cur.name = name
			dst = appendEscaped(append(dst, keyField), name)
			i += head + n
		}
		kind, head, n := scan(r, i)
		payload := r[min(i+head, len(r)):]
		switch kind {
		case KindNull:
			dst = append(dst, keyNull)
		case KindBool:
			if r[i] == tagTrue {
				dst = append(dst, keyTrue)
			} else {
				dst = append(dst, keyFalse)
			}
		case KindInt:
			v, _ := intAt(r, i)
			dst = appendIntKey(dst, v)
		case KindFloat:
			dst = appendFloatKey(dst, floatAt(r, i), 0)
		case KindString:
			dst = appendEscaped(append(dst, keyString), payload[:n])
		case KindBytes:
			dst = appendEscaped(append(dst, keyBytes), payload[:n])
		case KindTime:
			sec, nsec := timeAt(payload[:n])
			dst = binary.BigEndian.AppendUint64(append(dst, keyTime), uint64(sec)^1<<63)
			dst = binary.BigEndian.AppendUint32(dst, nsec)
		case KindMap, KindArray:
			if kind == KindMap {
				dst = append(dst, keyMap)
			} else {
				dst = append(dst, keyArray)
			}
			stack = append(stack, cur)
			cur = frame{left: n, isMap: kind == KindMap}
			i += head
			continue
		case KindDecimal:
			dst = appendDecimalKey(dst, decimalAt(payload))
		case KindMinKey:
			dst = append(dst, keyLow, 0, keyMin)
		case KindUndefined:
			dst = append(dst, keyLow, 0, keyUndefined)
		case KindMaxKey:
			dst = append(dst, keyMax)
		case KindInvalid, kindExt:
			return dst, true // broken bytes
		default:
			dst = appendEscaped(append(dst, keyOther+byName.class(kind)-byName.classes[KindBinary]), payload[:n])
		}
		i += head + n
	}
}

func appendEscaped(dst, p []byte) []byte {
	for {
		zero := bytes.IndexByte(p, 0)
		if zero < 0 {
			break
		}
		dst = append(dst, p[:zero+1]...)
		dst = append(dst, keyEscape)
		p = p[zero+1:]
	}
	dst = append(dst, p...)
	return append(dst, 0, keyTerminator)
}

func appendIntKey(dst []byte, v int64) []byte {
	if v >= -exactInts && v <= exactInts {
		return appendFloatKey(dst, float64(v), 0)
	}
	f := float64(v)
	if compareIntFloat(v, f) < 0 {
		f = math.Nextafter(f, math.Inf(-1))
	}
	return appendFloatKey(dst, f, uint16(v-int64(f)))
}

// floor is the largest of the numbers that are not above a finite decimal, and
// have a key without a decimal: floats, and ints where floats are further apart.
func (d decimal) floor() (f float64, n int64, isInt bool) {
	var space [64]byte
	text := d.append(space[:0])
	f, _ = strconv.ParseFloat(string(text), 64) // out of range: infinite
	if compareDecimal(d, KindFloat, AppendFloat(space[:0], f), 0) < 0 {
		f = math.Nextafter(f, math.Inf(-1))
	}
	if math.Abs(f) < exactInts || f < -1<<63 || f >= 1<<63 {
		return f, 0, false
	}
	// f is an int; so many are between it and d.
	hi, lo, exp := d.parts()
	whole := appendDigits(space[:0], hi, lo)
	for ; exp > 0; exp-- {
		whole = append(whole, '0')
	}
	whole, fraction := whole[:len(whole)+exp], whole[len(whole)+exp:]
	u, _ := strconv.ParseUint(string(whole), 10, 64)
	if d.hi&decimalSign == 0 {
		return f, int64(u), true
	}
	if len(bytes.Trim(fraction, "0")) > 0 {
		u++
	}
	return f, int64(-u), true
}

// appendExactDecimal appends exponent and digits of a finite number that is not
// 0: in order of their size, inverted below 0, 18 bytes, the same however the
// number is written.
//
//	exponent of the first digit + 8192, u16 | digits as an integer of 34, u128
func appendExactDecimal(dst []byte, d decimal) []byte {
	var space [magnitudeRoom]byte
	m := d.magnitude(space[:])
	hi, lo := paddedDigits(m.digits, decimalDigits)
	start := len(dst)
	dst = binary.BigEndian.AppendUint16(dst, uint16(m.exp-1+1<<13))
	dst = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, hi), lo)
	if d.hi&decimalSign != 0 {
		invert(dst[start:])
	}
	return dst
}

// exactDecimal reads what appendExactDecimal wrote; not ok if it did not.
func exactDecimal(p []byte, negative bool) (decimal, bool) {
	var own [18]byte
	copy(own[:], p)
	if negative {
		invert(own[:])
	}
	exp := int(binary.BigEndian.Uint16(own[:])) - 1<<13
	hi, lo := binary.BigEndian.Uint64(own[2:]), binary.BigEndian.Uint64(own[10:])
	if hi > limitHi || hi == limitHi && lo >= limitLo {
		return decimal{}, false
	}
	var space [80]byte
	text := space[:0]
	if negative {
		text = append(text, '-')
	}
	digits := bytes.TrimRight(appendDigits(space[1:1], hi, lo), "0")
	text = append(text, digits...)
	text = append(text, 'E')
	text = strconv.AppendInt(text, int64(exp-len(digits)+1), 10)
	d, err := parseDecimal(string(text))
	if err != nil || len(digits) == 0 {
		return decimal{}, false
	}
	var again [18]byte
	return d, bytes.Equal(appendExactDecimal(again[:0], d), p[:18])
}

func invert(p []byte) {
	for i := range p {
		p[i] = ^p[i]
	}
}

func appendDecimalKey(dst []byte, d decimal) []byte {
	switch d.rank() {
	case -3:
		return appendFloatKey(dst, math.NaN(), 0)
	case 0:
		return appendFloatKey(dst, 0, 0)
	case -2:
		return appendFloatKey(dst, math.Inf(-1), 0)
	case 2:
		return appendFloatKey(dst, math.Inf(1), 0)
	}
	var space [9]byte
	f, n, isInt := d.floor()
	var below []byte
	if isInt {
		dst = appendIntKey(dst, n)
		below = AppendInt(space[:0], n)
	} else {
		dst = appendFloatKey(dst, f, 0)
		below = AppendFloat(space[:0], f)
	}
	if compareDecimal(d, Raw(below).Kind(), below, 0) == 0 {
		return dst
	}
	return appendExactDecimal(append(dst, keyDecimal), d)
}

func appendFloatKey(dst []byte, f float64, residue uint16) []byte {
	var bits uint64 // NaN is 0, before -Inf
	switch {
	case f != f:
	case f == 0:
		bits = 1 << 63
	default:
		if bits = math.Float64bits(f); bits>>63 == 0 {
			bits |= 1 << 63
		} else {
			bits = ^bits
		}
	}
	dst = binary.BigEndian.AppendUint64(append(dst, keyNumber), bits)
	if math.Abs(f) >= exactInts {
		dst = binary.BigEndian.AppendUint16(dst, residue)
	}
	return dst
}

// DecodeKey reads one key from the front of key and answers a value that
// compares equal to the one it was made of, and the bytes behind. It accepts
// only keys that AppendKey makes of Form1, and is safe on any bytes.
func DecodeKey(key []byte) (Raw, []byte, error) {
	bd := builders.Get().(*Builder)
	defer putBuilder(bd)
	bd.Reset(make([]byte, 0, min(len(key)+16, 4<<10)), len(key)+1)
	rest, ok := bd.decodeKey(key)
	if bd.err != nil {
		return nil, nil, bd.err
	}
	if !ok {
		return nil, nil, errorf(ErrInvalid, "", "these bytes are not a key, or they are damaged")
	}
	out, err := bd.Finish()
	return out, rest, err
}

func (bd *Builder) decodeKey(key []byte) ([]byte, bool) {
	var inline [16]bool
	open := inline[:0] // whether each open container is a map
	for {
		if len(key) == 0 {
			return nil, false
		}
		if n := len(open); n > 0 {
			if key[0] == keyEnd {
				key = key[1:]
				open = open[:n-1]
				if bd.End(); len(open) == 0 {
					return key, true
				}
				continue
			}
			if open[n-1] {
				name, rest, ok := readEscaped(bd, key[1:])
				if key[0] != keyField || !ok || len(rest) == 0 || !utf8.Valid(name) {
					return nil, false
				}
				key = rest
				if bd.Key(name); bd.err != nil || bd.frames[len(bd.frames)-1].unsorted {
					return nil, false
				}
			}
		}
		tag := key[0]
		switch tag {
		case keyNull:
			bd.Null()
			key = key[1:]
		case keyFalse, keyTrue:
			bd.Bool(tag == keyTrue)
			key = key[1:]
		case keyNumber:
			rest, ok := bd.decodeNumberKey(key[1:])
			if !ok {
				return nil, false
			}
			key = rest
		case keyString, keyBytes:
			p, rest, ok := readEscaped(bd, key[1:])
			if !ok {
				return nil, false
			}
			if tag == keyBytes {
				bd.Bytes(p)
			} else if bd.Text(p); !utf8.Valid(p) {
				return nil, false
			}
			key = rest
		case keyTime:
			if len(key) < 13 {
				return nil, false
			}
			sec, nsec := int64(binary.BigEndian.Uint64(key[1:])^1<<63), binary.BigEndian.Uint32(key[9:])
			if !timeInRange(sec, nsec) {
				return nil, false
			}
			bd.Time(time.Unix(sec, int64(nsec)))
			key = key[13:]
		case keyMap, keyArray:
			if tag == keyMap {
				bd.BeginMap()
			} else {
				bd.BeginArray()
			}
			if bd.err != nil {
				return nil, false
			}
			open = append(open, tag == keyMap)
			key = key[1:]
			continue
		default:
			return nil, false
		}
		if len(open) == 0 {
			return key, true
		}
	}
}

func (bd *Builder) decodeNumberKey(key []byte) ([]byte, bool) {
	if len(key) < 8 {
		return nil, false
	}
	bits := binary.BigEndian.Uint64(key)
	key = key[8:]
	if bits == 0 {
		bd.Float(math.NaN())
		return key, true
	}
	raw := bits
	if bits>>63 == 1 {
		bits &^= 1 << 63
	} else {
		bits = ^bits
	}
	f := math.Float64frombits(bits)
	if f != f || f == 0 && raw != 1<<63 {
		return nil, false
	}
	var residue int64
	if math.Abs(f) >= exactInts {
		if len(key) < 2 {
			return nil, false
		}
		residue = int64(binary.BigEndian.Uint16(key))
		key = key[2:]
	}
	if f >= -1<<63 && f < 1<<63 && f == math.Trunc(f) {
		v := int64(f) + residue
		// The residue must be what AppendKey would write for v.
		if residue != 0 {
			next := math.Nextafter(f, math.Inf(1))
			if v < int64(f) || next < 1<<63 && v >= int64(next) {
				return nil, false
			}
		}
		bd.Int(v)
		return key, true
	}
	if residue != 0 {
		return nil, false
	}
	bd.Float(f)
	return key, true
}

// readEscaped reads a string that appendEscaped wrote. The answer lies in key or
// in the builder's scratch.
func readEscaped(bd *Builder, key []byte) (p, rest []byte, ok bool) {
	scratch := bd.scratch[:0]
	for {
		zero := bytes.IndexByte(key, 0)
		if zero < 0 || zero+1 >= len(key) {
			return nil, nil, false
		}
		mark := key[zero+1]
		switch {
		case mark == keyTerminator && len(scratch) == 0:
			p, rest = key[:zero], key[zero+2:]
		case mark == keyTerminator:
			scratch = append(scratch, key[:zero]...)
			p, rest = scratch, key[zero+2:]
		case mark == keyEscape:
			scratch = append(scratch, key[:zero+1]...)
			key = key[zero+2:]
			continue
		default:
			return nil, nil, false
		}
		bd.scratch = scratch
		return p, rest, true
	}
}
