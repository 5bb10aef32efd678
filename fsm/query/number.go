package query

import (
	"math"
	"slices"
	"strconv"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

// width is a number's type; of two, the result of arithmetic has the greater.
type width uint8

const (
	widthInt width = iota
	widthLong
	widthFloat
	widthDecimal
)

// number is a value for arithmetic.
type number struct {
	width width
	i     int64        // widthInt, widthLong
	f     float64      // widthFloat
	d     *apd.Decimal // widthDecimal
}

func numberOf(v doc.Raw) (number, bool) {
	if i, bits := v.IntOf(); bits == 32 {
		return number{width: widthInt, i: i}, true
	}
	switch v.Kind() {
	case doc.KindInt:
		i, _ := v.Int()
		return number{width: widthLong, i: i}, true
	case doc.KindFloat:
		f, _ := v.Float()
		return number{width: widthFloat, f: f}, true
	case doc.KindDecimal:
		d, _ := v.Decimal()
		return number{width: widthDecimal, d: toAPD(d)}, true
	}
	return number{}, false
}

// float is the nearest double.
func (n number) float() float64 {
	switch n.width {
	case widthFloat:
		return n.f
	case widthDecimal:
		switch n.d.Form {
		case apd.NaN:
			return math.NaN()
		case apd.Infinite:
			return math.Inf(map[bool]int{true: -1, false: 1}[n.d.Negative])
		}
		f, _ := strconv.ParseFloat(n.d.String(), 64)
		return f
	}
	return float64(n.i)
}

// decimal is the number for arithmetic with decimals. A double counts with the 15
// digits that it surely has.
func (n number) decimal() *apd.Decimal {
	switch n.width {
	case widthDecimal:
		return n.d
	case widthFloat:
		return floatDecimal(n.f, 15)
	}
	return apd.New(n.i, 0)
}

func floatDecimal(f float64, digits int) *apd.Decimal {
	switch {
	case f != f:
		return &apd.Decimal{Form: apd.NaN}
	case math.IsInf(f, 0):
		return &apd.Decimal{Form: apd.Infinite, Negative: f < 0}
	case f == 0:
		return apd.New(0, 0)
	}
	d, _, _ := apd.NewFromString(strconv.FormatFloat(f, 'e', digits-1, 64))
	return d
}

// number makes the value. An int that needs 64 bits has them.
func (e *evaluator) number(n number) doc.Raw {
	switch n.width {
	case widthInt:
		return e.int(n.i)
	case widthLong:
		return e.long(n.i)
	case widthFloat:
		return e.float(n.f)
	}
	start := len(e.buf)
	e.buf = doc.AppendDecimal(e.buf, fromAPD(n.d))
	return e.since(start)
}

// nullish reports whether a value is null or missing. Most operators then return null.
func nullish(v doc.Raw) bool { return classOf(v) <= classNull }

func anyNullish(args []doc.Raw) bool {
	return slices.ContainsFunc(args, nullish)
}

// sum adds doubles with twice their precision, so that the order hardly matters.
type sum struct{ high, low float64 }

func (s *sum) add(f float64) {
	total := s.high + f
	if math.IsInf(total, 0) || total != total {
		s.high, s.low = total, 0
		return
	}
	back := total - s.high
	s.low += (s.high - (total - back)) + (f - back)
	s.high = total
}

func (s *sum) value() float64 { return s.high + s.low }
