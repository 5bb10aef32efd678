package update

import (
	"math/big"
	"strconv"

	"github.com/impossibledb/idb/client/doc"
)

// Decimal arithmetic follows IEEE 754 decimal128, as MongoDB does: exact up to 34 digits, then rounded to nearest,
// ties to even. It uses only integers, so every processor computes the same bits.

// The parts of a decimal's bits, see doc.Decimal.Bits:
//
//	sign | exponent + 6176, 14 bits | digits, 113 bits
const (
	decimalDigits = 34
	decimalBias   = 6176
	decimalMaxExp = 6111

	decimalSign     = 1 << 63
	decimalInfinity = 0x1e << 58
	decimalNaN      = 0x1f << 58
)

// finite is a decimal that is a number: digits * 10^exp.
type finite struct {
	negative bool
	digits   *big.Int // not negative
	exp      int
}

// decimalOf converts a number to a decimal. A float is rounded to 15 digits.
func decimalOf(v doc.Raw) doc.Decimal {
	d, ok := v.Decimal()
	if ok {
		return d
	}
	text := "0"
	if n, ok := v.Int(); ok {
		text = strconv.FormatInt(n, 10)
	} else if f, _ := v.Float(); f != 0 {
		text = strconv.FormatFloat(f, 'e', 14, 64)
	}
	d, _ = doc.ParseDecimal(text) // no int and no float is out of range
	return d
}

// decompose splits a decimal into sign, digits and exponent. ok is false for an infinity or NaN.
func decompose(d doc.Decimal) (f finite, ok bool) {
	hi, lo := d.Bits()
	if hi&decimalInfinity == decimalInfinity {
		return finite{}, false
	}
	f.negative, f.exp = hi&decimalSign != 0, int(hi>>49&0x3fff)-decimalBias
	f.digits = new(big.Int).SetUint64(hi & (1<<49 - 1))
	f.digits.Lsh(f.digits, 64).Or(f.digits, new(big.Int).SetUint64(lo))
	return f, true
}

func isDecimalNaN(d doc.Decimal) bool {
	hi, _ := d.Bits()
	return hi&decimalNaN == decimalNaN
}

func negative(d doc.Decimal) bool {
	hi, _ := d.Bits()
	return hi&decimalSign != 0
}

func infinity(negative bool) doc.Decimal {
	if negative {
		return doc.DecimalFromBits(decimalSign|decimalInfinity, 0)
	}
	return doc.DecimalFromBits(decimalInfinity, 0)
}

func addDecimals(a, b doc.Decimal) doc.Decimal {
	x, xFinite := decompose(a)
	y, yFinite := decompose(b)
	switch {
	case isDecimalNaN(a) || isDecimalNaN(b) || !xFinite && !yFinite && negative(a) != negative(b):
		return doc.DecimalFromBits(decimalNaN, 0)
	case !xFinite:
		return a
	case !yFinite:
		return b
	}
	if x.exp < y.exp {
		x, y = y, x
	}
	// An operand this far below the digits of the sum affects only the direction of rounding, so a single digit can
	// replace it.
	if most := 2*decimalDigits + 4; x.digits.Sign() > 0 && y.digits.Sign() > 0 && length(x.digits)+x.exp-y.exp > most {
		y.digits, y.exp = big.NewInt(1), x.exp+length(x.digits)-decimalDigits-4
	}
	sum := finite{exp: y.exp}
	if x.digits.Sign() == 0 {
		sum.digits = signed(y)
	} else {
		// Trailing zeros beyond 34 digits would be dropped again.
		sum.digits = signed(x)
		if y.digits.Sign() == 0 {
			sum.exp = max(y.exp, x.exp-(decimalDigits-length(x.digits)))
		}
		sum.digits.Mul(sum.digits, power(x.exp-sum.exp))
		if y.digits.Sign() > 0 {
			sum.digits.Add(sum.digits, signed(y))
		}
	}
	sum.negative = sum.digits.Sign() < 0 || sum.digits.Sign() == 0 && x.negative && y.negative
	sum.digits.Abs(sum.digits)
	return sum.rounded()
}

func multiplyDecimals(a, b doc.Decimal) doc.Decimal {
	x, xFinite := decompose(a)
	y, yFinite := decompose(b)
	sign := negative(a) != negative(b)
	switch {
	case isDecimalNaN(a) || isDecimalNaN(b) || !xFinite && b.IsZero() || !yFinite && a.IsZero():
		return doc.DecimalFromBits(decimalNaN, 0)
	case !xFinite || !yFinite:
		return infinity(sign)
	}
	return finite{sign, x.digits.Mul(x.digits, y.digits), x.exp + y.exp}.rounded()
}

// signed is the digits with the number's sign.
func signed(f finite) *big.Int {
	if f.negative {
		return new(big.Int).Neg(f.digits)
	}
	return new(big.Int).Set(f.digits)
}

func power(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

// length returns the number of digits, which is 1 for zero.
func length(v *big.Int) int { return len(v.String()) }

// rounded is the decimal nearest to a number.
func (f finite) rounded() doc.Decimal {
	if drop := max(length(f.digits)-decimalDigits, -decimalBias-f.exp); drop > 0 && f.digits.Sign() > 0 {
		f.drop(drop)
		if length(f.digits) > decimalDigits { // 99…9 was rounded up
			f.drop(1)
		}
	}
	if f.digits.Sign() == 0 {
		f.exp = min(max(f.exp, -decimalBias), decimalMaxExp)
	}
	if zeros := f.exp - decimalMaxExp; zeros > 0 {
		if length(f.digits)+zeros > decimalDigits {
			return infinity(f.negative)
		}
		f.digits.Mul(f.digits, power(zeros))
		f.exp = decimalMaxExp
	}
	hi := new(big.Int).Rsh(f.digits, 64).Uint64() | uint64(f.exp+decimalBias)<<49
	if f.negative {
		hi |= decimalSign
	}
	return doc.DecimalFromBits(hi, new(big.Int).And(f.digits, new(big.Int).SetUint64(1<<64-1)).Uint64())
}

// drop rounds away the last n digits, ties to even.
func (f *finite) drop(n int) {
	f.exp += n
	if n > length(f.digits) {
		f.digits.SetInt64(0) // less than half a unit in the last place
		return
	}
	unit, rest := power(n), new(big.Int)
	f.digits.QuoRem(f.digits, unit, rest)
	if c := rest.Lsh(rest, 1).Cmp(unit); c > 0 || c == 0 && f.digits.Bit(0) == 1 {
		f.digits.Add(f.digits, big.NewInt(1))
	}
}
