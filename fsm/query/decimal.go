package query

import (
	"math/big"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

// decimals is arithmetic as MongoDB does it: 34 digits, half to even.
var decimals = apd.Context{Precision: 34, MaxExponent: 6144, MinExponent: -6143, Rounding: apd.RoundHalfEven}

const decimalBias = 6176

// toAPD is a decimal for arithmetic.
func toAPD(d doc.Decimal) *apd.Decimal {
	hi, lo := d.Bits()
	out := &apd.Decimal{Negative: hi>>63 == 1}
	switch {
	case hi>>58&0x1f == 0x1f:
		out.Form, out.Negative = apd.NaN, false
	case hi>>58&0x1f == 0x1e:
		out.Form = apd.Infinite
	default: // digits beyond 34 are gone in canonical bytes
		out.Exponent = int32(hi>>49&0x3fff) - decimalBias
		if top := hi & (1<<49 - 1); top == 0 {
			out.Coeff.SetUint64(lo)
		} else {
			n := new(big.Int).Lsh(new(big.Int).SetUint64(top), 64)
			out.Coeff.SetMathBigInt(n.Or(n, new(big.Int).SetUint64(lo)))
		}
	}
	return out
}

// fromAPD rounds to what a decimal can hold.
func fromAPD(d *apd.Decimal) doc.Decimal {
	var sign uint64
	if d.Negative {
		sign = 1 << 63
	}
	switch d.Form {
	case apd.NaN, apd.NaNSignaling:
		return doc.DecimalFromBits(0x1f<<58, 0)
	case apd.Infinite:
		return doc.DecimalFromBits(sign|0x1e<<58, 0)
	}
	var rounded apd.Decimal
	if _, err := decimals.Round(&rounded, d); err != nil || rounded.Form != apd.Finite {
		if rounded.Form == apd.Infinite {
			return doc.DecimalFromBits(sign|0x1e<<58, 0)
		}
	}
	if rounded.Exponent > 6111 && !rounded.IsZero() { // zeros at the end make up for it
		n := rounded.Exponent - 6111
		if rounded.NumDigits()+int64(n) > 34 {
			return doc.DecimalFromBits(sign|0x1e<<58, 0)
		}
		scale := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil)
		rounded.Coeff.SetMathBigInt(scale.Mul(scale, rounded.Coeff.MathBigInt()))
		rounded.Exponent = 6111
	}
	exp := min(max(int(rounded.Exponent), -decimalBias), 6111)
	n := rounded.Coeff.MathBigInt()
	lo := new(big.Int).And(n, new(big.Int).SetUint64(1<<64-1)).Uint64()
	hi := new(big.Int).Rsh(n, 64).Uint64()
	return doc.DecimalFromBits(sign|uint64(exp+decimalBias)<<49|hi, lo)
}

// decimalInt is a decimal without its fraction, if that fits 64 bits.
func decimalInt(v doc.Raw) (int64, bool) {
	d, _ := v.Decimal()
	x := toAPD(d)
	if x.Form != apd.Finite || x.NumDigits()+int64(x.Exponent) > 19 && !x.IsZero() {
		return 0, false
	}
	if x.IsZero() {
		return 0, true
	}
	var whole, fraction apd.Decimal
	x.Modf(&whole, &fraction)
	n, err := whole.Int64()
	return n, err == nil
}
