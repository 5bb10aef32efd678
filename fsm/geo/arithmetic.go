package geo

import (
	"math"

	"github.com/golang/geo/r3"
	"github.com/golang/geo/s2"
)

// vector is a position on the unit sphere, or a direction. Its methods Dot, Cross, Mul and Norm are not frozen.
type vector = r3.Vector

// mul is a product that the compiler does not fuse with an addition.
func mul(a, b float64) float64 { return float64(a * b) }

func dot(a, b vector) float64 { return mul(a.X, b.X) + mul(a.Y, b.Y) + mul(a.Z, b.Z) }

func cross(a, b vector) vector {
	return vector{X: mul(a.Y, b.Z) - mul(a.Z, b.Y), Y: mul(a.Z, b.X) - mul(a.X, b.Z), Z: mul(a.X, b.Y) - mul(a.Y, b.X)}
}

func scale(a vector, by float64) vector {
	return vector{X: mul(a.X, by), Y: mul(a.Y, by), Z: mul(a.Z, by)}
}

func length(a vector) float64 { return math.Sqrt(dot(a, a)) }

// unit returns a direction with length 1. The zero vector stays as it is.
func unit(a vector) vector {
	if n := length(a); n > 0 {
		return scale(a, 1/n)
	}
	return a
}

// chord is the straight distance between two positions.
func chord(a, b vector) float64 { return length(a.Sub(b)) }

// normal is the axis of the great circle from a to b. It is accurate even if they are close.
func normal(a, b vector) vector { return unit(cross(a.Add(b), b.Sub(a))) }

// angle is the distance between two directions in radians.
func angle(a, b vector) float64 { return atan2(length(cross(a, b)), dot(a, b)) }

func point(a vector) s2.Point { return s2.Point{Vector: a} }

const radiansPerDegree = math.Pi / 180

// onSphere is the position at a longitude and a latitude in degrees.
func onSphere(lng, lat float64) vector {
	sinLng, cosLng := sincos(mul(lng, radiansPerDegree))
	sinLat, cosLat := sincos(mul(lat, radiansPerDegree))
	return vector{X: mul(cosLng.high, cosLat.high), Y: mul(sinLng.high, cosLat.high), Z: sinLat.high}
}

// wide is a number with twice the precision of a float64: high + low. With it the functions below are
// nearly always correctly rounded, so distances equal MongoDB's to the last digit.
type wide struct{ high, low float64 }

func sum(a, b float64) wide {
	s := a + b
	part := s - a
	return wide{s, (a - (s - part)) + (b - part)}
}

// product is exact. math.FMA has one result on all CPUs.
func product(a, b float64) wide {
	p := mul(a, b)
	return wide{p, math.FMA(a, b, -p)}
}

func (a wide) negated() wide { return wide{-a.high, -a.low} }

func (a wide) minus(b wide) wide {
	s := sum(a.high, -b.high)
	return sum(s.high, s.low+(a.low-b.low))
}

func (a wide) times(b wide) wide {
	p := product(a.high, b.high)
	return sum(p.high, p.low+(mul(a.high, b.low)+mul(a.low, b.high)))
}

func (a wide) over(b float64) wide {
	q := a.high / b
	return sum(q, a.minus(product(q, b)).high/b)
}

// halfPiLow is what the float64 of π/2 lacks.
const halfPiLow = 6.123233995736766e-17

// sincos sums Taylor series. x is a few turns at most.
func sincos(x float64) (sin, cos wide) {
	quarters := math.Round(mul(x, 2/math.Pi))
	r := wide{high: x}.minus(product(quarters, math.Pi/2)).minus(product(quarters, halfPiLow))
	z := r.times(r)
	sinRest, cosRest := 1.0, 1.0 // the series from the third term on, divided by that term
	for n := 20.0; n >= 6; n -= 2 {
		sinRest = 1 - mul(z.high/mul(n, n+1), sinRest)
		cosRest = 1 - mul(z.high/mul(n-1, n), cosRest)
	}
	sin = r.times(wide{high: 120}.minus(z.times(wide{high: 20}.minus(z.times(wide{high: sinRest}))))).over(120)
	cos = wide{high: 24}.minus(z.times(wide{high: 12}.minus(z.times(wide{high: cosRest})))).over(24)
	if int(quarters)&1 != 0 {
		sin, cos = cos, sin.negated()
	}
	if int(quarters)&2 != 0 {
		sin, cos = sin.negated(), cos.negated()
	}
	return sin, cos
}

// atan2 is the angle of a direction with y >= 0. It corrects an estimate twice, which cubes the error each time.
func atan2(y, x float64) float64 {
	var a float64
	switch {
	case x == 0 && y == 0:
		return 0
	case y > math.Abs(x):
		a = math.Pi/2 - roughAtan(x/y)
	case x < 0:
		a = math.Pi + roughAtan(y/x)
	default:
		a = roughAtan(y / x)
	}
	for range 2 {
		sin, cos := sincos(a)
		a += cos.times(wide{high: y}).minus(sin.times(wide{high: x})).high / (mul(x, cos.high) + mul(y, sin.high))
	}
	return a
}

// roughAtan is within 0.005 of the arc tangent, from -1 to 1.
func roughAtan(t float64) float64 { return t / (1 + mul(0.28, mul(t, t))) }
