package doc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"math/big"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// decimal is IEEE 754's decimal128 as BSON has it:
//
//	sign | exponent + 6176, 14 bits | digits, 113 bits
type decimal struct{ hi, lo uint64 }

const (
	decimalBias   = 6176
	decimalMaxExp = 6111
	decimalDigits = 34

	decimalSign     = 1 << 63
	decimalNaN      = 0x1f << 58
	decimalInfinity = 0x1e << 58
	decimalSpecial  = 0x1e << 58 // these bits are set in infinities and NaNs
	decimalLarge    = 3 << 61    // digits that begin behind the 34 that there are: 0

	tenTo19 = 10_000_000_000_000_000_000
	// The first number of 35 digits.
	limitHi, limitLo = 0x1ed09bead87c0, 0x378d8e6400000000
)

func decimalAt(p []byte) decimal {
	return decimal{binary.BigEndian.Uint64(p), binary.BigEndian.Uint64(p[8:])}
}

// decimalOf reads the decimal at b[i:], whose head scan has accepted.
func decimalOf(b []byte, i int) decimal {
	_, head, _ := scan(b, i)
	return decimalAt(b[i+head:])
}

// canonical is the one form of values that have many: NaN, infinities, and
// digits beyond 34, which mean 0.
func (d decimal) canonical() decimal {
	switch {
	case d.isNaN():
		return decimal{hi: decimalNaN}
	case d.hi&decimalSpecial == decimalInfinity:
		return decimal{hi: d.hi & (decimalSign | decimalInfinity)}
	case d.hi&decimalLarge == decimalLarge:
		return decimal{hi: d.hi&decimalSign | d.hi>>47&0x3fff<<49}
	}
	if hi := d.hi & (1<<49 - 1); hi > limitHi || hi == limitHi && d.lo >= limitLo {
		return decimal{hi: d.hi &^ (1<<49 - 1)}
	}
	return d
}

// isNaN says whether d is no number.
func (d decimal) isNaN() bool { return d.hi&decimalNaN == decimalNaN }

// isInf says whether d is an infinity.
func (d decimal) isInf() bool { return d.hi&decimalNaN == decimalInfinity }

// isZero says whether d is 0, however written.
func (d decimal) isZero() bool {
	d = d.canonical()
	return d.hi&decimalSpecial != decimalSpecial && d.hi&(1<<49-1) == 0 && d.lo == 0
}

// parts are the digits and the exponent of a finite number.
func (d decimal) parts() (hi, lo uint64, exp int) {
	d = d.canonical()
	return d.hi & (1<<49 - 1), d.lo, int(d.hi>>49&0x3fff) - decimalBias
}

// appendDigits appends the digits of an integer below 10^38 without leading zeros.
func appendDigits(dst []byte, hi, lo uint64) []byte {
	if hi == 0 {
		return strconv.AppendUint(dst, lo, 10)
	}
	high, low := bits.Div64(hi, lo, tenTo19)
	if high == 0 {
		return strconv.AppendUint(dst, low, 10)
	}
	dst = strconv.AppendUint(dst, high, 10)
	start := len(dst)
	dst = strconv.AppendUint(append(dst, "0000000000000000000"...), low, 10)
	n := len(dst) - start - 19 // digits of low
	copy(dst[start+19-n:], dst[start+19:])
	return dst[:start+19]
}

// append appends the text of the number, which parseDecimal reads back to the
// same bits: as BSON's specification writes it, 1.10 or 1.10E+40.
func (d decimal) append(dst []byte) []byte {
	if d.isNaN() {
		return append(dst, "NaN"...)
	}
	if d.hi&decimalSign != 0 {
		dst = append(dst, '-')
	}
	if d.isInf() {
		return append(dst, "Infinity"...)
	}
	hi, lo, exp := d.parts()
	start := len(dst)
	dst = appendDigits(dst, hi, lo)
	n := len(dst) - start
	first := exp + n - 1 // exponent of the first digit
	switch {
	case exp == 0:
		return dst
	case exp < 0 && first >= -6:
		// A point within the digits, or zeros in front of them.
		for ; n <= -exp; n++ {
			dst = slices.Insert(dst, start, '0')
		}
		return slices.Insert(dst, len(dst)+exp, '.')
	}
	if n > 1 {
		dst = slices.Insert(dst, start+1, '.')
	}
	dst = append(dst, 'E')
	if first >= 0 {
		dst = append(dst, '+')
	}
	return strconv.AppendInt(dst, int64(first), 10)
}

func (d decimal) String() string { return string(d.append(nil)) }

// parseDecimal reads a number, "NaN", or "Infinity" with or without a sign. What
// has more than 34 digits, or is out of range, is refused rather than rounded;
// zeros at its end may be more.
func parseDecimal(s string) (decimal, error) {
	bad := func(why string) (decimal, error) {
		return decimal{}, errorf(ErrInvalid, "", "%s is no decimal: %s", quotePath(s), why)
	}
	var sign uint64
	rest := s
	if rest != "" && (rest[0] == '-' || rest[0] == '+') {
		if rest[0] == '-' {
			sign = decimalSign
		}
		rest = rest[1:]
	}
	switch {
	case strings.EqualFold(rest, "nan"):
		return decimal{hi: decimalNaN}, nil
	case strings.EqualFold(rest, "inf"), strings.EqualFold(rest, "infinity"):
		return decimal{hi: sign | decimalInfinity}, nil
	}
	// Digits are kept from the first that is not 0; zeros at the end wait until
	// another digit needs them.
	var digits [decimalDigits]byte
	n, zeros, exp := 0, 0, 0
	seen, point := false, false
	i := 0
scan:
	for ; i < len(rest); i++ {
		c := rest[i]
		switch {
		case c == '.' && !point:
			point = true
			continue
		case c == '0':
			zeros++
		case c >= '1' && c <= '9':
			if n == 0 {
				zeros = 0
			}
			if n+zeros >= decimalDigits {
				return bad("it has more than 34 digits")
			}
			for ; zeros > 0; zeros-- {
				digits[n] = '0'
				n++
			}
			digits[n] = c
			n++
		default:
			break scan
		}
		seen = true
		if point {
			exp--
		}
	}
	if !seen {
		return bad("it has no digits")
	}
	if i < len(rest) {
		if rest[i] != 'e' && rest[i] != 'E' {
			return bad("a number is digits, with a point and an exponent such as E+5 if need be")
		}
		e, err := strconv.Atoi(rest[i+1:])
		if err != nil && !errors.Is(err, strconv.ErrRange) {
			return bad("an exponent is digits, with a sign if need be")
		}
		// Beyond this it is out of range whatever the digits are.
		most := len(s) + 2*decimalBias
		exp += min(max(e, -most), most)
	}
	if n == 0 {
		exp = min(max(exp, -decimalBias), decimalMaxExp)
		return decimal{hi: sign | uint64(exp+decimalBias)<<49}, nil
	}
	// Zeros at the end belong to the number as written, while there is room.
	kept := min(zeros, decimalDigits-n)
	exp += zeros - kept
	for ; exp < -decimalBias && kept > 0; exp++ {
		kept--
	}
	for ; exp > decimalMaxExp && n+kept < decimalDigits; exp-- {
		kept++
	}
	if exp < -decimalBias || exp > decimalMaxExp {
		return bad("its exponent is out of range")
	}
	hi, lo := paddedDigits(digits[:n], n+kept)
	return decimal{hi: sign | uint64(exp+decimalBias)<<49 | hi, lo: lo}, nil
}

// paddedDigits is the integer of n digits that begins with the given ones, and ends with zeros.
func paddedDigits(digits []byte, n int) (hi, lo uint64) {
	for i := range n {
		digit := uint64(0)
		if i < len(digits) {
			digit = uint64(digits[i] - '0')
		}
		over, low := bits.Mul64(lo, 10)
		var carry uint64
		lo, carry = bits.Add64(low, digit, 0)
		hi = hi*10 + over + carry
	}
	return hi, lo
}

// rat is the exact value of a finite number.
func (d decimal) rat() (*big.Rat, bool) {
	if d.hi&decimalSpecial == decimalSpecial {
		return nil, false
	}
	r, ok := new(big.Rat).SetString(d.String())
	return r, ok
}

// A magnitude is the exact size of a number of any kind that is finite and not
// 0: 0.d₁d₂d₃… × 10^exp. Its digits neither begin nor end with a 0.
type magnitude struct {
	exp    int
	digits []byte
}

// magnitudeRoom is enough for the digits of every float64, and their text.
const magnitudeRoom = 800

func magnitudeOf(digits []byte, exp int) magnitude {
	return magnitude{exp + len(digits), bytes.TrimRight(digits, "0")}
}

func (d decimal) magnitude(space []byte) magnitude {
	hi, lo, exp := d.parts()
	return magnitudeOf(appendDigits(space[:0], hi, lo), exp)
}

func uintMagnitude(v uint64, space []byte) magnitude {
	return magnitudeOf(strconv.AppendUint(space[:0], v, 10), 0)
}

// floatMagnitude needs magnitudeRoom. The digits are all that f has: 767 at most.
func floatMagnitude(f float64, space []byte) magnitude {
	f = math.Abs(f)
	if f < 1e9 && 64*f == math.Trunc(64*f) { // an exact number of millionths
		return magnitudeOf(strconv.AppendUint(space[:0], uint64(f*1e6), 10), -6)
	}
	text := strconv.AppendFloat(space[:0], f, 'e', 766, 64)
	e := bytes.IndexByte(text, 'e')
	exp, _ := strconv.Atoi(string(text[e+1:]))
	text[1] = text[0] // in place of the point
	return magnitude{exp + 1, bytes.TrimRight(text[1:e], "0")}
}

func (m magnitude) compare(o magnitude) int {
	if c := cmp.Compare(m.exp, o.exp); c != 0 {
		return c
	}
	return bytes.Compare(m.digits, o.digits)
}

// rank puts numbers that need no digits to be compared in order:
// NaN, -Infinity, below 0, 0, above 0, Infinity.
func (d decimal) rank() int {
	switch {
	case d.isNaN():
		return -3
	case d.isZero():
		return 0
	case d.isInf():
		if d.hi&decimalSign != 0 {
			return -2
		}
		return 2
	case d.hi&decimalSign != 0:
		return -1
	}
	return 1
}

func floatRank(f float64) int {
	switch {
	case f != f:
		return -3
	case f == 0:
		return 0
	case f > math.MaxFloat64:
		return 2
	case f < -math.MaxFloat64:
		return -2
	case f < 0:
		return -1
	}
	return 1
}

// compareDecimal compares a decimal with the number at b[i:].
func compareDecimal(d decimal, kind Kind, b []byte, i int) int {
	var space, other [magnitudeRoom]byte
	var o magnitude
	rank := d.rank()
	var otherRank int
	switch kind {
	case KindDecimal:
		x := decimalOf(b, i)
		if otherRank = x.rank(); otherRank == rank {
			o = x.magnitude(other[:])
		}
	case KindInt:
		v, _ := intAt(b, i)
		otherRank = cmp.Compare(v, 0)
		if otherRank == rank {
			o = uintMagnitude(absolute(v), other[:])
		}
	default:
		f := floatAt(b, i)
		if otherRank = floatRank(f); otherRank == rank && (rank == 1 || rank == -1) {
			o = floatMagnitude(f, other[:])
		}
	}
	if rank != otherRank || rank != 1 && rank != -1 {
		return cmp.Compare(rank, otherRank)
	}
	return rank * d.magnitude(space[:]).compare(o)
}

func absolute(v int64) uint64 {
	if v < 0 {
		return -uint64(v)
	}
	return uint64(v)
}
