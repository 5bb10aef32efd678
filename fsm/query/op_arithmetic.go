package query

import (
	"errors"
	"math"
	"math/big"
	"math/bits"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

func init() {
	register([]operator{
		{name: "$add", max: -1, run: opAdd},
		{name: "$subtract", min: 2, max: 2, run: opSubtract},
		{name: "$multiply", max: -1, run: opMultiply},
		{name: "$divide", min: 2, max: 2, run: opDivide},
		{name: "$mod", min: 2, max: 2, run: opModulo},
		{name: "$pow", min: 2, max: 2, run: opPow},
		{name: "$log", min: 2, max: 2, run: opLog},
		{name: "$abs", min: 1, max: 1, run: opAbs},
		{name: "$round", min: 1, max: 2, run: opRound},
		{name: "$trunc", min: 1, max: 2, run: opRound},
		unary("$ceil", keepInts, math.Ceil, func(z, x *apd.Decimal) error { return rounded(z, x, apd.RoundCeiling) }),
		unary("$floor", keepInts, math.Floor, func(z, x *apd.Decimal) error { return rounded(z, x, apd.RoundFloor) }),
		unary("$exp", nil, math.Exp, decimalExp),
		unary("$sqrt", positive(28714, true), math.Sqrt, decimalSqrt),
		unary("$ln", positive(28766, false), ln, decimalLn),
		unary("$log10", positive(28761, false), log10, decimalLog10),
		unary("$sigmoid", nil, func(x float64) float64 { return 1 / (1 + math.Exp(-x)) }, decimalSigmoid),
		{name: "$bitAnd", max: -1, run: bitwise(-1, func(a, b int64) int64 { return a & b })},
		{name: "$bitOr", max: -1, run: bitwise(0, func(a, b int64) int64 { return a | b })},
		{name: "$bitXor", max: -1, run: bitwise(0, func(a, b int64) int64 { return a ^ b })},
		{name: "$bitNot", min: 1, max: 1, run: opBitNot},
	})
}

// total adds numbers of any types. A double among decimals counts with all its digits.
type total struct {
	widest   width
	count    int // of all numbers
	ints     int64
	overflow bool // some of the ints are in floats
	floats   sum
	decimal  apd.Decimal
}

func (t *total) add(n number) {
	t.count++
	t.widest = max(t.widest, n.width)
	switch n.width {
	case widthFloat:
		t.floats.add(n.f)
	case widthDecimal:
		_, _ = decimals.Add(&t.decimal, &t.decimal, n.d)
	default:
		next := t.ints + n.i
		if (next > t.ints) != (n.i > 0) && n.i != 0 { // beyond 64 bits
			addInt(&t.floats, t.ints)
			next, t.overflow = n.i, true
		}
		t.ints = next
	}
}

// number is the sum, of the widest type that there was, or a double where ints
// do not fit 64 bits.
func (t *total) number() number {
	switch {
	case t.widest == widthDecimal:
		d := new(apd.Decimal).Set(&t.decimal)
		all := t.floats
		addInt(&all, t.ints)
		floats := sum{high: all.high}
		floats.add(all.low) // so that high is the nearest double
		if floats.high != 0 || floats.low != 0 {
			f := nearestDecimal(floats.high)
			_, _ = decimals.Add(f, f, nearestDecimal(floats.low))
			_, _ = decimals.Add(d, d, f)
		}
		return number{width: widthDecimal, d: d}
	case t.widest == widthFloat || t.overflow:
		if n, ok := t.whole(); ok {
			return number{width: widthLong, i: n}
		}
		floats := t.floats
		addInt(&floats, t.ints)
		return number{width: widthFloat, f: floats.value()}
	case t.ints != int64(int32(t.ints)):
		return number{width: widthLong, i: t.ints}
	}
	return number{width: t.widest, i: t.ints}
}

// nearestDecimal converts a double with 34 digits. An exact result has no zeros at the end of its fraction.
func nearestDecimal(f float64) *apd.Decimal {
	d := floatDecimal(f, 34)
	exact, isFinite := new(big.Rat).SetString(d.String())
	if isFinite && exact.Cmp(new(big.Rat).SetFloat64(f)) == 0 {
		shorten(d, 0)
	}
	return d
}

// whole is a sum of ints that left the 64 bits on the way and has come back. So the sum is the same
// whatever the order of the ints is. false: there were other numbers, or it does not fit.
func (t *total) whole() (int64, bool) {
	if t.widest == widthFloat || math.IsInf(t.floats.high, 0) {
		return 0, false
	}
	high, _ := new(big.Float).SetFloat64(t.floats.high).Int(nil)
	low, _ := new(big.Float).SetFloat64(t.floats.low).Int(nil)
	high.Add(high.Add(high, low), big.NewInt(t.ints))
	return high.Int64(), high.IsInt64()
}

// plus adds two numbers in the wider of their types. Ints that overflow 64 bits become a double.
func plus(a, b number) number {
	widest := max(a.width, b.width)
	if widest == widthDecimal {
		d := new(apd.Decimal)
		_, _ = decimals.Add(d, a.decimal(), b.decimal())
		return number{width: widthDecimal, d: d}
	}
	if i := a.i + b.i; widest < widthFloat && (i > a.i) == (b.i > 0) {
		return number{width: widest, i: i}
	}
	return number{width: widthFloat, f: a.float() + b.float()}
}

// opAdd rounds after each argument, unlike $sum.
func opAdd(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	var t number
	var date doc.Raw
	for _, v := range args {
		n, ok := numberOf(v)
		switch {
		case v.Kind() == doc.KindTime && date != nil:
			return nil, x.at.failed(16612, "$add takes one timestamp at most")
		case v.Kind() == doc.KindTime:
			by, ok := nearest(t)
			if !ok {
				return nil, x.at.failed(codeOverflow, "the timestamp would be out of range")
			}
			date, t = v, number{width: widthLong, i: by}
		case !ok:
			return x.mismatch(v, codeTypeMismatch, "numbers and one timestamp")
		default:
			if date != nil { // what follows a date is rounded by itself
				if n.i, ok = nearest(n); !ok {
					return nil, x.at.failed(codeOverflow, "the timestamp would be out of range")
				}
				n.width = widthLong
			}
			t = plus(t, n)
		}
	}
	if date == nil {
		return e.number(t), nil
	}
	by, ok := nearest(t)
	if !ok {
		return nil, x.at.failed(codeOverflow, "the timestamp would be out of range")
	}
	when, _ := date.Time()
	return e.millis(x, when.UnixMilli(), by)
}

// addInt adds all 64 bits of an int.
func addInt(s *sum, n int64) {
	high := n >> 32 << 32
	s.add(float64(high))
	s.add(float64(n - high))
}

// whole is an int of a width, or of 64 bits where it needs them.
func (e *evaluator) whole(n int64, w width) doc.Raw {
	if w == widthInt && n == int64(int32(n)) {
		return e.int(n)
	}
	return e.long(n)
}

// millis is a timestamp that is moved by milliseconds.
func (e *evaluator) millis(x *expr, ms, by int64) (doc.Raw, error) {
	total := ms + by
	if (total > ms) != (by > 0) && by != 0 {
		return nil, x.at.failed(codeOverflow, "the timestamp would be out of range")
	}
	return e.date(total), nil
}

func opSubtract(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	a, okA := numberOf(args[0])
	b, okB := numberOf(args[1])
	if args[0].Kind() == doc.KindTime {
		t, _ := args[0].Time()
		if args[1].Kind() == doc.KindTime {
			u, _ := args[1].Time()
			return e.long(t.UnixMilli() - u.UnixMilli()), nil
		}
		if okB {
			by, ok := nearest(b)
			if ok && by == math.MinInt64 && t.UnixMilli() < 0 { // by has no negation, but the difference fits
				return e.date(t.UnixMilli() - by), nil
			}
			if !ok || by == math.MinInt64 {
				return nil, x.at.failed(codeOverflow, "the timestamp would be out of range")
			}
			return e.millis(x, t.UnixMilli(), -by)
		}
	}
	if !okA || !okB {
		return nil, x.at.failed(codeTypeMismatch, "$subtract cannot take %s from %s", args[1].Kind().Phrase(), args[0].Kind().Phrase())
	}
	switch widest := max(a.width, b.width); widest {
	case widthDecimal:
		var d apd.Decimal
		_, _ = decimals.Sub(&d, a.decimal(), b.decimal())
		return e.number(number{width: widthDecimal, d: &d}), nil
	case widthFloat:
		return e.float(a.float() - b.float()), nil
	default:
		total := a.i - b.i
		if (total < a.i) != (b.i > 0) && b.i != 0 {
			return e.float(float64(a.i) - float64(b.i)), nil
		}
		return e.whole(total, widest), nil
	}
}

// nearest is the whole number next to n. Half a double is rounded away from 0, and half a decimal to even.
func nearest(n number) (int64, bool) {
	switch n.width {
	case widthFloat:
		return int64(math.Round(n.f)), n.f >= -1<<63 && n.f < 1<<63
	case widthDecimal:
		var whole apd.Decimal
		if n.d.Form != apd.Finite || rounded(&whole, n.d, apd.RoundHalfEven) != nil {
			return 0, false
		}
		i, err := whole.Int64()
		return i, err == nil
	}
	return n.i, true
}

func opMultiply(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	total := number{i: 1}
	for _, v := range args {
		n, ok := numberOf(v)
		if !ok {
			return x.mismatch(v, codeTypeMismatch, "numbers")
		}
		widest := max(total.width, n.width)
		switch widest {
		case widthDecimal:
			var d apd.Decimal
			_, _ = decimals.Mul(&d, total.decimal(), n.decimal())
			total.d = &d
		case widthFloat:
			total.f = total.float() * n.float()
		default:
			high, low := bits.Mul64(magnitude(total.i), magnitude(n.i))
			negative := (total.i < 0) != (n.i < 0)
			if high != 0 || low > 1<<63-1 && !(negative && low == 1<<63) {
				total.f, widest = float64(total.i)*float64(n.i), widthFloat
			} else {
				total.i *= n.i
			}
		}
		total.width = widest
	}
	return e.number(total), nil
}

func magnitude(n int64) uint64 {
	if n < 0 {
		return -uint64(n)
	}
	return uint64(n)
}

func opDivide(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	a, okA := numberOf(args[0])
	b, okB := numberOf(args[1])
	if !okA || !okB {
		return nil, x.at.failed(codeTypeMismatch, "$divide cannot divide %s by %s", args[0].Kind().Phrase(), args[1].Kind().Phrase())
	}
	if !truth(args[1]) {
		return nil, x.at.failed(codeBadValue, "$divide cannot divide by zero")
	}
	if max(a.width, b.width) < widthDecimal {
		return e.float(a.float() / b.float()), nil
	}
	return e.number(number{width: widthDecimal, d: quotient(a.decimal(), b.decimal())}), nil
}

func opModulo(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	a, okA := numberOf(args[0])
	b, okB := numberOf(args[1])
	if !okA || !okB {
		return nil, x.at.failed(16611, "$mod takes numbers, not %s and %s", args[0].Kind().Phrase(), args[1].Kind().Phrase())
	}
	widest := max(a.width, b.width)
	if !truth(args[1]) {
		code := int32(16610)
		if widest == widthDecimal {
			code = 5733415
		}
		return nil, x.at.failed(code, "$mod cannot divide by zero")
	}
	switch widest {
	case widthDecimal:
		return e.number(number{width: widthDecimal, d: remainder(a.decimal(), b.decimal())}), nil
	case widthFloat:
		return e.float(math.Mod(a.float(), b.float())), nil
	}
	if b.i == -1 {
		return e.whole(0, widest), nil
	}
	return e.whole(a.i%b.i, widest), nil
}

func opPow(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	a, okA := numberOf(args[0])
	b, okB := numberOf(args[1])
	switch {
	case !okA:
		return nil, x.at.failed(28762, "the base must be a number, not %s", args[0].Kind().Phrase())
	case !okB:
		return nil, x.at.failed(28763, "the exponent must be a number, not %s", args[1].Kind().Phrase())
	case !truth(args[0]) && Compare(args[1], doc.AppendInt(nil, 0)) < 0 && !isNaN(args[1]):
		return nil, x.at.failed(28764, "$pow cannot raise 0 to a negative exponent")
	}
	switch widest := max(a.width, b.width); widest {
	case widthDecimal:
		d := decimalPower(a, b)
		if x.foreign {
			d = padded(d)
		}
		return e.number(number{width: widthDecimal, d: d}), nil
	case widthFloat:
		return e.float(math.Pow(a.float(), b.float())), nil
	default:
		if b.i < 0 && a.i != 1 && a.i != -1 {
			return e.float(intPower(a.i, b.i)), nil
		}
		if a.i == 1 || a.i == -1 || a.i == 0 {
			n := a.i
			if b.i%2 == 0 && a.i == -1 || b.i == 0 {
				n = 1
			}
			return e.whole(n, widest), nil
		}
		n := new(big.Int)
		if b.i < 64 {
			n.Exp(big.NewInt(a.i), big.NewInt(b.i), nil)
		}
		if b.i >= 64 || !n.IsInt64() {
			return e.float(intPower(a.i, b.i)), nil
		}
		return e.whole(n.Int64(), widest), nil
	}
}

func opLog(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	a, okA := numberOf(args[0])
	b, okB := numberOf(args[1])
	zero, one := doc.AppendInt(nil, 0), doc.AppendInt(nil, 1)
	switch {
	case !okA:
		return nil, x.at.failed(28756, "$log takes a number, not %s", args[0].Kind().Phrase())
	case !okB:
		return nil, x.at.failed(28757, "the base must be a number, not %s", args[1].Kind().Phrase())
	case Compare(args[0], zero) <= 0 && !isNaN(args[0]):
		return nil, x.at.failed(28758, "$log takes a number above 0, not %s", show(args[0]))
	case (Compare(args[1], zero) <= 0 || Compare(args[1], one) == 0) && !isNaN(args[1]):
		return nil, x.at.failed(28759, "the base must be above 0 and not 1, it is %s", show(args[1]))
	}
	if isNaN(args[0]) || isNaN(args[1]) {
		return nanValue, nil
	}
	if max(a.width, b.width) < widthDecimal {
		if b.float() == 10 {
			return e.float(log10(a.float())), nil
		}
		return e.float(ln(a.float()) / ln(b.float())), nil
	}
	var p, q apd.Decimal
	if err := errors.Join(decimalLn(&p, a.decimal()), decimalLn(&q, b.decimal())); err != nil {
		return nil, x.at.failed(codeOverflow, "%v", err)
	}
	_, _ = decimals.Quo(&p, &p, &q)
	shorten(&p, 0)
	return e.number(number{width: widthDecimal, d: &p}), nil
}

func opAbs(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	n, ok := numberOf(args[0])
	switch {
	case !ok:
		return x.mismatch(args[0], 28765, "a number")
	case n.width == widthDecimal:
		n.d.Negative = false
		return e.number(n), nil
	case n.width == widthFloat:
		return e.float(math.Abs(n.f)), nil
	case n.i == math.MinInt64:
		return nil, x.at.failed(28680, "the result of $abs does not fit 64 bits")
	case n.i < 0:
		return e.whole(-n.i, n.width), nil
	}
	return args[0], nil
}

// unary defines an operator of one number, which returns a double or a decimal. check may supply the result instead.
func unary(name string, check func(e *evaluator, x *expr, v doc.Raw, n number) (doc.Raw, error), float func(float64) float64, decimal func(z, x *apd.Decimal) error) operator {
	return operator{name: name, min: 1, max: 1, run: func(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
		v := args[0]
		n, ok := numberOf(v)
		if !ok {
			code := int32(28765)
			if name == "$sigmoid" {
				code = codeTypeMismatch
			}
			return x.mismatch(v, code, "a number")
		}
		if check != nil {
			if out, err := check(e, x, v, n); out != nil || err != nil {
				return out, err
			}
		}
		if n.width < widthDecimal {
			return e.float(float(n.float())), nil
		}
		if n.d.Form == apd.NaN {
			return v, nil
		}
		z := new(apd.Decimal)
		if err := decimal(z, n.d); err != nil && z.Form == apd.Finite {
			z.Form = apd.NaN
		}
		return e.number(number{width: widthDecimal, d: z}), nil
	}}
}

func keepInts(_ *evaluator, _ *expr, v doc.Raw, n number) (doc.Raw, error) {
	if n.width <= widthLong {
		return v, nil
	}
	return nil, nil
}

// positive rejects negative numbers, and 0 unless orZero is set.
func positive(code int32, orZero bool) func(*evaluator, *expr, doc.Raw, number) (doc.Raw, error) {
	return func(_ *evaluator, x *expr, v doc.Raw, _ number) (doc.Raw, error) {
		if isNaN(v) && !orZero { // of logarithms it is a double, whatever the type was
			return nanValue, nil
		}
		if c := Compare(v, doc.AppendInt(nil, 0)); !isNaN(v) && (c < 0 || c == 0 && !orZero) {
			return nil, x.at.failed(code, "%s takes a number above 0, not %s", x.op.name, show(v))
		}
		return nil, nil
	}
}

// opRound is $round and $trunc.
func opRound(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	v := args[0]
	n, ok := numberOf(v)
	switch {
	case nullish(v) || ok && len(args) > 1 && nullish(args[1]):
		return null, nil
	case !ok:
		return nil, x.at.failed(51081, "%s takes a number, not %s", x.op.name, v.Kind().Phrase())
	}
	places := int64(0)
	if len(args) > 1 {
		p, ok := numberOf(args[1])
		if !ok {
			return nil, x.at.failed(16004, "the number of places must be a number, not %s", args[1].Kind().Phrase())
		}
		places, ok = wholeNumber(args[1])
		switch {
		case !ok && p.width == widthFloat && (isNaN(args[1]) || math.IsInf(p.f, 0)):
			return nil, x.at.failed(31109, "the number of places must be a whole number, not %s", show(args[1]))
		case !ok:
			return nil, x.at.failed(51082, "the number of places must be a whole number, not %s", show(args[1]))
		case places < -20 || places > 100:
			return nil, x.at.failed(51083, "the number of places must be from -20 to 100, not %d", places)
		}
	}
	how := apd.RoundHalfEven
	if x.op.name == "$trunc" {
		how = apd.RoundDown
	}
	switch n.width {
	case widthDecimal:
		z := new(apd.Decimal)
		if err := roundedAt(z, n.d, int32(-places), how); err != nil {
			return nil, x.at.failed(codeOverflow, "%v", err)
		}
		if z.IsZero() {
			z.Exponent = int32(-places)
		} else if zeros := min(int64(z.Exponent)+places, 34-z.NumDigits()); z.Form == apd.Finite && zeros > 0 {
			_, _ = decimals.Quantize(z, z, z.Exponent-int32(zeros))
		}
		return e.number(number{width: widthDecimal, d: z}), nil
	case widthFloat:
		switch {
		case math.IsInf(n.f, 0) || n.f != n.f:
			return v, nil
		case places == 0 && how == apd.RoundDown:
			return e.float(math.Trunc(n.f)), nil
		case places == 0:
			return e.float(math.RoundToEven(n.f)), nil
		}
		z := new(apd.Decimal)
		if err := roundedAt(z, floatDecimal(n.f, 34), int32(-places), how); err != nil {
			return nil, x.at.failed(codeOverflow, "%v", err)
		}
		return e.float(number{width: widthDecimal, d: z}.float()), nil
	}
	if places >= 0 {
		return v, nil
	}
	z := new(apd.Decimal)
	if err := roundedAt(z, apd.New(n.i, 0), int32(-places), how); err != nil {
		return nil, x.at.failed(codeOverflow, "%v", err)
	}
	i, err := z.Int64()
	if err != nil {
		return nil, x.at.failed(51080, "the result of %s does not fit 64 bits", x.op.name)
	}
	return e.whole(i, n.width), nil
}

func bitwise(start int64, f func(a, b int64) int64) func(*evaluator, *expr, []doc.Raw) (doc.Raw, error) {
	return func(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
		total, widest := start, widthInt
		for _, v := range args {
			n, ok := numberOf(v)
			if !ok || n.width > widthLong {
				return x.mismatch(v, codeTypeMismatch, "ints")
			}
			total, widest = f(total, n.i), max(widest, n.width)
		}
		return e.whole(total, widest), nil
	}
}

func opBitNot(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	n, ok := numberOf(args[0])
	if !ok || n.width > widthLong {
		return x.mismatch(args[0], codeTypeMismatch, "an int")
	}
	return e.whole(^n.i, n.width), nil
}
