package query

import (
	"iter"
	"math"
	"slices"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

func init() {
	register([]operator{
		{name: "$sum", max: -1, run: opSum},
		{name: "$avg", max: -1, run: opSum},
		{name: "$min", max: -1, run: opExtreme},
		{name: "$max", max: -1, run: opExtreme},
		{name: "$stdDevPop", max: -1, run: opStdDev},
		{name: "$stdDevSamp", max: -1, run: opStdDev},
		{name: "$median", parse: parsePercentile, run: opPercentile},
		{name: "$percentile", parse: parsePercentile, run: opPercentile},
		trigonometric("$sin", math.Sin, nil), trigonometric("$cos", math.Cos, nil), trigonometric("$tan", math.Tan, nil),
		trigonometric("$asin", math.Asin, within(-1, 1)), trigonometric("$acos", acos, within(-1, 1)), trigonometric("$atan", math.Atan, anywhere),
		trigonometric("$sinh", math.Sinh, anywhere), trigonometric("$cosh", math.Cosh, anywhere), trigonometric("$tanh", math.Tanh, anywhere),
		trigonometric("$asinh", math.Asinh, anywhere), trigonometric("$acosh", math.Acosh, within(1, math.Inf(1))), trigonometric("$atanh", math.Atanh, within(-1, 1)),
		unary("$degreesToRadians", nil, func(x float64) float64 { return x * (math.Pi / 180) }, scaled("0.01745329251994329576923690768488613")),
		unary("$radiansToDegrees", nil, func(x float64) float64 { return x * (180 / math.Pi) }, scaled("57.29577951308232087679815481410517")),
		{name: "$atan2", min: 2, max: 2, run: opAtan2},
	})
}

// spread yields the input values of an accumulator: the elements of its only argument if that is an array, and
// otherwise its arguments.
func spread(args []doc.Raw) iter.Seq[doc.Raw] {
	return func(yield func(doc.Raw) bool) {
		if len(args) == 1 && args[0].Kind() == doc.KindArray {
			for it := args[0].Iter(); it.Next() && yield(it.Value()); {
			}
			return
		}
		for i := 0; i < len(args) && yield(args[i]); i++ {
		}
	}
}

// opSum is $sum and $avg.
func opSum(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	t := sumTally{mean: x.op.name == "$avg"}
	for v := range spread(args) {
		if n, ok := numberOf(v); ok {
			t.total.add(n)
		}
	}
	return t.result(e), nil
}

// opExtreme is $min and $max.
func opExtreme(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	var found doc.Raw
	for v := range spread(args) {
		if nullish(v) {
			continue
		}
		if found == nil {
			found = v
		} else if c := e.order(v, found); c != 0 && c > 0 == (x.op.name == "$max") {
			found = v
		}
	}
	if found == nil {
		return null, nil
	}
	return found, nil
}

func opStdDev(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	n, mean, squares := 0.0, 0.0, 0.0 // Welford's algorithm
	for v := range spread(args) {
		if value, ok := numberOf(v); ok {
			n++
			delta := value.float() - mean
			mean += delta / n
			squares += delta * (value.float() - mean)
		}
	}
	if x.op.name == "$stdDevSamp" {
		n--
	}
	if n <= 0 {
		return null, nil
	}
	return e.float(math.Sqrt(squares / n)), nil
}

func parsePercentile(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	want := parameters{notMap: 7429703, unknown: 40415, list: []parameter{{"input", 40414}, {"method", 40414}, {"p", 40414}}}
	if at.name == "$median" {
		want.list = want.list[:2]
	}
	x, err := p.named(at, v, depth, want)
	if err != nil {
		return nil, err
	}
	if method, _ := doc.Field(v, "method"); method.String() != `"approximate"` {
		return nil, at.field("method").bad(codeBadValue, `the method must be "approximate", not %s`, show(method))
	}
	if at.name == "$median" {
		return x, nil
	}
	list := x.args[2]
	if list.shape != shapeValue || list.value.Kind() != doc.KindArray || list.value.Len() == 0 {
		return nil, at.field("p").bad(7750301, "p must be an array of numbers from 0 to 1 that is the same for all documents")
	}
	for it := list.value.Iter(); it.Next(); {
		if n, ok := numberOf(it.Value()); !ok || !(n.float() >= 0 && n.float() <= 1) {
			return nil, at.field("p").bad(7750303, "a percentile is a number from 0 to 1, not %s", show(it.Value()))
		}
	}
	return x, nil
}

// opPercentile is $percentile and $median.
func opPercentile(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if !e.borrow(16 * args[0].Len()) {
		return nil, e.err
	}
	var all []float64
	for v := range spread(args[:1]) {
		if n, ok := numberOf(v); ok && !isNaN(v) {
			all = append(all, n.float())
		}
	}
	slices.Sort(all)
	rank := func(p float64) doc.Raw {
		if len(all) == 0 {
			return null
		}
		return e.float(all[max(0, int(math.Ceil(p*float64(len(all))))-1)])
	}
	if x.op.name == "$median" {
		return rank(0.5), nil
	}
	var out []doc.Raw
	for it := args[2].Iter(); it.Next(); {
		n, _ := numberOf(it.Value())
		out = append(out, rank(n.float()))
	}
	return e.array(out), nil
}

func anywhere(float64) bool { return true }

func within(least, most float64) func(float64) bool {
	return func(x float64) bool { return x >= least && x <= most }
}

// trigonometric is an operator whose decimals have the digits of a double. Without
// an own domain it takes all finite numbers.
func trigonometric(name string, f func(float64) float64, domain func(float64) bool) operator {
	if domain == nil {
		domain = func(x float64) bool { return !math.IsInf(x, 0) }
	}
	check := func(_ *evaluator, x *expr, v doc.Raw, n number) (doc.Raw, error) {
		if value := n.float(); value == value && !domain(value) {
			return nil, x.at.failed(50989, "%s has no value for %s", name, show(v))
		}
		return nil, nil
	}
	return unary(name, check, f, func(z, x *apd.Decimal) error {
		z.Set(floatDecimal(f(number{width: widthDecimal, d: x}.float()), 17))
		return nil
	})
}

func scaled(factor string) func(z, x *apd.Decimal) error {
	by, _, _ := apd.NewFromString(factor)
	return func(z, x *apd.Decimal) error {
		_, err := decimals.Mul(z, x, by)
		return err
	}
}

func opAtan2(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	a, okA := numberOf(args[0])
	b, okB := numberOf(args[1])
	if !okA || !okB {
		return nil, x.at.failed(51044, "$atan2 takes numbers, not %s and %s", args[0].Kind().Phrase(), args[1].Kind().Phrase())
	}
	f := math.Atan2(a.float(), b.float())
	if max(a.width, b.width) == widthDecimal {
		return e.number(number{width: widthDecimal, d: floatDecimal(f, 17)}), nil
	}
	return e.float(f), nil
}
