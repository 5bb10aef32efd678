package query

import (
	"math"
	"math/big"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

var nanValue = doc.Raw(doc.AppendFloat(nil, math.NaN()))

// ln is exact for the smallest numbers too, which the compiler's own is not.
func ln(x float64) float64 {
	if x > 0 && x < 0x1p-1000 {
		return math.Log(x*0x1p100) - 100*math.Ln2
	}
	return math.Log(x)
}

// log10 is exact for powers of ten.
func log10(x float64) float64 {
	power := ln(x) / math.Ln10
	if whole := math.Round(power); math.Abs(power-whole) < 1e-9 && math.Pow10(int(whole)) == x {
		return whole
	}
	return power
}

// acos is accurate near 1, where math.Acos loses half of its digits.
func acos(x float64) float64 { return 2 * math.Atan2(math.Sqrt(1-x), math.Sqrt(1+x)) }

// intPower is the double nearest to a power. math.Pow rounds after each multiplication.
func intPower(base, exponent int64) float64 {
	f := math.Pow(float64(base), float64(exponent))
	if f == 0 || math.IsInf(f, 0) { // this bounds the size of n
		return f
	}
	n, _ := big.NewFloat(float64(base)).Int(nil)
	exact := new(big.Rat).SetInt(n.Exp(n, new(big.Int).SetUint64(magnitude(exponent)), nil))
	if exponent < 0 {
		exact.Inv(exact)
	}
	f, _ = exact.Float64()
	return f
}

// wide has guard digits, which are rounded away at the end.
var wide = apd.Context{Precision: 45, MaxExponent: apd.MaxExponent, MinExponent: apd.MinExponent, Rounding: apd.RoundHalfEven}

func decimalPower(a, b number) *apd.Decimal {
	base, exponent := a.decimal(), b.decimal()
	one := apd.New(1, 0)
	if exponent.IsZero() || base.Form == apd.Finite && base.Cmp(one) == 0 { // as in IEEE 754, even with NaN
		return one
	}
	z := new(apd.Decimal)
	if exponent.Form == apd.Infinite && base.Form != apd.NaN { // the library takes that exponent for 0
		side := z.Abs(base).Cmp(one)
		return floatDecimal(math.Pow(float64(1+side), b.float()), 1)
	}
	_, err := decimals.Pow(z, base, exponent)
	if err != nil || base.Form == apd.Infinite && z.Form == apd.NaN { // out of range, or no number
		return floatDecimal(math.Pow(a.float(), b.float()), 17)
	}
	return z
}

func decimalSqrt(z, x *apd.Decimal) error {
	if _, err := wide.Sqrt(z, x); err != nil {
		return err
	}
	_, err := decimals.Round(z, z)
	shortenExact(z, x.Exponent>>1)
	return err
}

func decimalLn(z, x *apd.Decimal) error { return decimalLogarithm(z, x, wide.Ln) }

func decimalLog10(z, x *apd.Decimal) error { return decimalLogarithm(z, x, wide.Log10) }

func decimalLogarithm(z, x *apd.Decimal, log func(z, x *apd.Decimal) (apd.Condition, error)) error {
	if x.Form == apd.Infinite {
		z.Set(x)
		return nil
	}
	if _, err := log(z, x); err != nil {
		return err
	}
	_, err := decimals.Round(z, z)
	shortenExact(z, 0)
	return err
}

// shorten removes trailing zeros, up to an exponent.
func shorten(d *apd.Decimal, exp int32) {
	if d.Form != apd.Finite {
		return
	}
	if d.IsZero() {
		d.Exponent = exp
		return
	}
	ten := apd.NewBigInt(10)
	var whole, rest apd.BigInt
	for d.Exponent < exp {
		if whole.QuoRem(&d.Coeff, ten, &rest); rest.Sign() != 0 {
			break
		}
		d.Coeff.Set(&whole)
		d.Exponent++
	}
}

// shortenExact is shorten for a result that seems to be exact: most of its digits
// are zeros.
func shortenExact(d *apd.Decimal, exp int32) {
	var short apd.Decimal
	short.Set(d)
	shorten(&short, apd.MaxExponent)
	if short.NumDigits() <= 17 {
		shorten(d, exp)
	}
}

// padded returns the same number with the most trailing zeros that a decimal can have.
func padded(d *apd.Decimal) *apd.Decimal {
	if d.IsZero() {
		return apd.New(0, -decimalBias)
	}
	out := new(apd.Decimal).Set(d)
	ten := apd.NewBigInt(10)
	for n := d.NumDigits(); n < 34 && out.Exponent > -decimalBias; n++ {
		out.Coeff.Mul(&out.Coeff, ten)
		out.Exponent--
	}
	return out
}

// rounded makes a whole number; one of more than 34 digits is none to MongoDB.
func rounded(z, x *apd.Decimal, how apd.Rounder) error {
	if x.Form != apd.Finite || x.NumDigits()+int64(x.Exponent) > 34 && !x.IsZero() {
		z.Form = apd.NaN
		return nil
	}
	if x.Exponent > 0 {
		_, err := decimals.Quantize(z, x, 0)
		return err
	}
	return roundedAt(z, x, 0, how)
}

// roundedAt rounds to a power of ten.
func roundedAt(z, x *apd.Decimal, exp int32, how apd.Rounder) error {
	if x.Form != apd.Finite || x.Exponent >= exp {
		z.Set(x)
		return nil
	}
	if x.NumDigits()+int64(x.Exponent) < int64(exp) { // far below one unit
		up := !x.IsZero() && (how == apd.RoundCeiling && !x.Negative || how == apd.RoundFloor && x.Negative)
		*z = apd.Decimal{Negative: x.Negative, Exponent: exp}
		if up {
			z.Coeff.SetInt64(1)
		}
		return nil
	}
	wide := apd.Context{Precision: 6200, MaxExponent: apd.MaxExponent, MinExponent: apd.MinExponent, Rounding: how}
	_, err := wide.Quantize(z, x, exp)
	return err
}

func decimalExp(z, x *apd.Decimal) error {
	switch {
	case x.Form == apd.Infinite && x.Negative:
		z.Set(apd.New(0, 0))
		return nil
	case x.Form == apd.Infinite:
		z.Set(x)
		return nil
	}
	_, err := decimals.Exp(z, x)
	return err
}

func decimalSigmoid(z, x *apd.Decimal) error {
	var minus, power apd.Decimal
	minus.Neg(x)
	if err := decimalExp(&power, &minus); err != nil && power.Form == apd.Finite {
		return err
	}
	if _, err := decimals.Add(&power, &power, apd.New(1, 0)); err != nil {
		return err
	}
	_, err := decimals.Quo(z, apd.New(1, 0), &power)
	shortenExact(z, 0)
	return err
}

// quotient has the exponent that IEEE 754 prefers, where it is exact.
func quotient(a, b *apd.Decimal) *apd.Decimal {
	d := new(apd.Decimal)
	if result, _ := decimals.Quo(d, a, b); !result.Inexact() && b.Form == apd.Finite {
		shorten(d, a.Exponent-b.Exponent)
	}
	return d
}

// remainder is exact also where the quotient has more than 34 digits.
func remainder(a, b *apd.Decimal) *apd.Decimal {
	switch {
	case a.Form != apd.Finite || b.Form == apd.NaN:
		return &apd.Decimal{Form: apd.NaN}
	case b.Form == apd.Infinite:
		return a
	}
	exp := min(a.Exponent, b.Exponent)
	scale := func(d *apd.Decimal) *big.Int {
		n := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(d.Exponent-exp)), nil)
		return n.Mul(n, d.Coeff.MathBigInt())
	}
	out := &apd.Decimal{Exponent: exp, Negative: a.Negative}
	out.Coeff.SetMathBigInt(new(big.Int).Rem(scale(a), scale(b)))
	return out
}
