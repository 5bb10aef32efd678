package query

import (
	"math"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

// Covariance computes $covariancePop and $covarianceSamp in one pass, by Welford's method. It computes with decimals
// once it has seen one. The zero value has seen no pair.
//
// As in MongoDB, a pair with an infinity or a NaN is not counted, and decides the result if other pairs define one.
type Covariance struct {
	x, y     total // of the finite pairs
	products total // of their distances from the means
}

// Add takes an array of two numbers, and ignores any other value.
func (c *Covariance) Add(pair doc.Raw) {
	if pair.Kind() != doc.KindArray || pair.Len() != 2 {
		return
	}
	both := items(pair)
	x, okX := numberOf(both[0])
	y, okY := numberOf(both[1])
	if !okX || !okY {
		return
	}
	if outside := notFinite(x) + notFinite(y); outside != 0 {
		n := number{width: widthFloat, f: outside}
		if max(x.width, y.width) == widthDecimal {
			n = number{width: widthDecimal, d: n.decimal()}
		}
		c.products.add(n)
		return
	}
	c.y.add(y)
	if c.x.count > 0 { // x from the earlier mean, y from the new one
		c.products.add(product(distance(x, &c.x), distance(y, &c.y)))
	}
	c.x.add(x)
}

// Value returns the covariance of the population or of a sample, or nil if there are too few pairs.
func (c *Covariance) Value(sample bool) doc.Raw {
	n := c.x.count
	if sample {
		n--
	}
	switch {
	case n <= 0:
		return nil
	case c.x.count == 1:
		return doc.AppendFloat(nil, 0)
	}
	var e evaluator
	return e.number(divided(c.products.number(), number{width: widthFloat, f: float64(n)}))
}

// notFinite returns an infinity or a NaN as a double, and 0 for any other number.
func notFinite(n number) float64 {
	if n.width == widthDecimal && n.d.Form == apd.Finite {
		return 0
	}
	if f := n.float(); math.IsInf(f, 0) || math.IsNaN(f) {
		return f
	}
	return 0
}

// distance is a number less the mean of a total.
func distance(n number, t *total) number {
	mean := divided(t.number(), number{width: widthLong, i: int64(t.count)})
	if max(n.width, mean.width) < widthDecimal {
		return number{width: widthFloat, f: n.float() - mean.f}
	}
	d := new(apd.Decimal)
	_, _ = decimals.Sub(d, n.decimal(), mean.decimal())
	return number{width: widthDecimal, d: d}
}

// product and divided return a double or a decimal.
func product(a, b number) number {
	if max(a.width, b.width) < widthDecimal {
		return number{width: widthFloat, f: a.float() * b.float()}
	}
	d := new(apd.Decimal)
	_, _ = decimals.Mul(d, a.decimal(), b.decimal())
	return number{width: widthDecimal, d: d}
}

func divided(a, b number) number {
	if max(a.width, b.width) < widthDecimal {
		return number{width: widthFloat, f: a.float() / b.float()}
	}
	return number{width: widthDecimal, d: quotient(a.decimal(), b.decimal())}
}
