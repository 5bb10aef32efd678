package vector

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/impossibledb/idb/client/doc"
)

// A BSON binary vector has subtype 9:
//
//	element type u8 | unused bits of the last byte u8 | elements
const (
	binaryVector = 9

	float32Elements = 0x27 // little endian
	int8Elements    = 0x03
	bitElements     = 0x10 // the highest bit of a byte first
)

// float64Tag begins an encoded double, which has 8 more bytes.
const float64Tag = 0xcb

// appendVector appends the elements of an array of numbers or of a binary vector, rounded to 32 bits. It reads at
// most MaxDimensions, and accepts decimals only if decimals is set. Errors continue a sentence about the value.
func appendVector(dst []float32, v doc.Raw, decimals bool) ([]float32, error) {
	start := len(dst)
	subtype, data, isBinary := v.Binary()
	var err error
	switch {
	case isBinary && subtype == binaryVector:
		dst, err = appendBinary(dst, data)
	case v.Kind() == doc.KindArray:
		dst, err = appendArray(dst, v, decimals)
	default:
		err = fmt.Errorf("is %s, not an array of numbers or a binary vector", v.Kind().Phrase())
	}
	for i, x := range dst[start:] {
		if math.Float32bits(x)&0x7f800000 == 0x7f800000 && err == nil {
			err = fmt.Errorf("has NaN, an infinity or a number beyond 32 bits at position %d", i)
		}
	}
	return dst, err
}

var errTooLong = fmt.Errorf("has more than %d dimensions", MaxDimensions)

func appendArray(dst []float32, v doc.Raw, decimals bool) ([]float32, error) {
	n := v.Len()
	if n > MaxDimensions {
		return dst, errTooLong
	}
	var head [5]byte
	rest := v[len(doc.AppendArrayHead(head[:0], n)):]
	for i := range n {
		if len(rest) >= 9 && rest[0] == float64Tag { // as most are
			dst, rest = append(dst, round32(math.Float64frombits(binary.BigEndian.Uint64(rest[1:])))), rest[9:]
			continue
		}
		if x, ok := rest.Float(); ok {
			dst = append(dst, round32(x))
		} else if x, ok := rest.Int(); ok {
			dst = append(dst, round32(float64(x)))
		} else if d, ok := rest.Decimal(); ok && decimals {
			x, _ := strconv.ParseFloat(d.String(), 64) // beyond the range it is infinite
			dst = append(dst, round32(x))
		} else {
			return dst, fmt.Errorf("has %s at position %d, not an integer or a double", rest.Kind().Phrase(), i)
		}
		rest = rest[doc.Size(rest):]
	}
	return dst, nil
}

// round32 rounds to 32 bits. Go leaves the result of a conversion that overflows to the CPU.
func round32(x float64) float32 {
	if math.Abs(x) >= 0x1p128-0x1p103 {
		return float32(math.Inf(1))
	}
	return float32(x)
}

func appendBinary(dst []float32, data []byte) ([]float32, error) {
	if len(data) < 2 || data[1] != 0 {
		return dst, errors.New("is a binary vector without a header, or with padding")
	}
	switch kind, data := data[0], data[2:]; {
	case kind == float32Elements && len(data)%4 == 0:
		if len(data) > 4*MaxDimensions {
			return dst, errTooLong
		}
		for ; len(data) > 0; data = data[4:] {
			dst = append(dst, math.Float32frombits(binary.LittleEndian.Uint32(data)))
		}
	case kind == int8Elements && len(data) <= MaxDimensions:
		for _, b := range data {
			dst = append(dst, float32(int8(b)))
		}
	case kind == bitElements && 8*len(data) <= MaxDimensions:
		for i := range 8 * len(data) {
			dst = append(dst, float32(data[i/8]>>(7-i%8)&1))
		}
	case kind == int8Elements || kind == bitElements:
		return dst, errTooLong
	default:
		return dst, fmt.Errorf("is a binary vector of the unknown element type %#x, or is cut short", kind)
	}
	return dst, nil
}

// isEmpty reports whether a value is a vector without elements.
func isEmpty(v doc.Raw) bool {
	subtype, data, isBinary := v.Binary()
	return v.Kind() == doc.KindArray && v.Len() == 0 || isBinary && subtype == binaryVector && len(data) == 2
}

// hasBits reports whether a value is a binary vector of single bits.
func hasBits(v doc.Raw) bool {
	_, data, _ := v.Binary()
	return len(data) > 0 && data[0] == bitElements
}

// products returns a·b, b·b and the squared distance. Products of 32-bit numbers are exact in 64 bits.
func products(a, b []float32) (dot, square, distance float64) {
	b = b[:len(a)]
	for i := range a {
		x, y := float64(a[i]), float64(b[i])
		dot, square, distance = dot+float64(x*y), square+float64(y*y), distance+float64((x-y)*(x-y))
	}
	return dot, square, distance
}

func length(v []float32) float64 {
	_, square, _ := products(v, v)
	return math.Sqrt(square)
}
