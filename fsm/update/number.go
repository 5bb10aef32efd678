package update

import (
	"math"
	"math/bits"

	"github.com/impossibledb/idb/client/doc"
)

// arithmetic writes the result of $inc or $mul. Two ints give an int, and an overflow is an error. With a decimal on
// either side the result is a decimal, and otherwise with a float a float. In Form2 the result is typed as 64-bit if
// either int is. A missing field counts as the zero of the operand's kind.
func (a *applier) arithmetic(act *action, old doc.Raw) error {
	switch k := old.Kind(); {
	case len(old) == 0:
		switch {
		case act.op == opInc:
			a.dst = append(a.dst, act.value...)
		case act.value.Kind() == doc.KindInt:
			a.int(0, act.value.IntBits())
		case act.value.Kind() == doc.KindDecimal:
			a.dst = doc.AppendDecimal(a.dst, multiplyDecimals(doc.Decimal{}, decimalOf(act.value)))
		default:
			a.dst = doc.AppendFloat(a.dst, 0)
		}
		return nil
	case !isNumber(k):
		return a.fail(act, "the field is %s, not a number", k.Phrase())
	case k == doc.KindDecimal || act.value.Kind() == doc.KindDecimal:
		x, y := decimalOf(old), decimalOf(act.value)
		if act.op == opInc {
			x = addDecimals(x, y)
		} else {
			x = multiplyDecimals(x, y)
		}
		a.dst = doc.AppendDecimal(a.dst, x)
		return nil
	}
	x, xInt := old.Int()
	y, yInt := act.value.Int()
	if xInt && yInt {
		var result int64
		var ok bool
		if act.op == opInc {
			result = x + y
			ok = (result > x) == (y > 0)
		} else {
			result, ok = multiply(x, y)
		}
		if !ok {
			return a.fail(act, "the result is beyond a 64-bit integer")
		}
		a.int(result, max(old.IntBits(), act.value.IntBits()))
		return nil
	}
	fx, _ := old.Float()
	if xInt {
		fx = float64(x)
	}
	fy, _ := act.value.Float()
	if yInt {
		fy = float64(y)
	}
	// Each result is stored in a variable of its own: a product and a sum are
	// never fused, so that every processor computes the same bits.
	var result float64
	if act.op == opInc {
		result = fx + fy
	} else {
		result = fx * fy
	}
	a.dst = doc.AppendFloat(a.dst, result)
	return nil
}

// int writes an int whose type has at least the given number of bits.
func (a *applier) int(v int64, bits int) {
	if a.u.form >= doc.Form2 && bits > 32 {
		a.dst = doc.AppendLong(a.dst, v)
	} else {
		a.dst = doc.AppendInt(a.dst, v)
	}
}

// multiply returns x*y, and false if that overflows an int64.
func multiply(x, y int64) (int64, bool) {
	hi, lo := bits.Mul64(magnitude(x), magnitude(y))
	if hi != 0 {
		return 0, false
	}
	if (x < 0) != (y < 0) {
		return -int64(lo), lo <= 1<<63
	}
	return int64(lo), lo <= math.MaxInt64
}

func magnitude(x int64) uint64 {
	if x < 0 {
		return -uint64(x)
	}
	return uint64(x)
}
