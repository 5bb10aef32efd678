package pipeline

import (
	"bytes"
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

type windowReader func(w *windows, p *parser, name string, arg doc.Raw, f frame, bounded bool) (column, error)

// windowFunctions are those that are no accumulators.
var windowFunctions map[string]windowReader

func init() {
	windowFunctions = map[string]windowReader{
		"$rank": readRank, "$denseRank": readRank, "$documentNumber": readRank, "$shift": readShift, "$expMovingAvg": readMoving,
		"$derivative": readSlope, "$integral": readSlope, "$covariancePop": readCovariance, "$covarianceSamp": readCovariance,
		"$locf": readFilling, "$linearFill": readFilling,
	}
}

func readRank(w *windows, _ *parser, name string, arg doc.Raw, _ frame, bounded bool) (column, error) {
	switch {
	case bounded:
		return nil, bad(5371601, "%s has no window", name)
	case w.axis == nil:
		return nil, bad(5371602, "%s needs a sortBy of one field", name)
	case arg.Kind() != doc.KindMap || arg.Len() != 0:
		return nil, bad(5371603, "%s takes no argument: write {%q: {}}", name, name)
	}
	return func(_ context.Context, p *partition) ([]doc.Raw, error) {
		out := make([]doc.Raw, len(p.docs))
		rank := int64(0)
		for i := range out {
			same := i > 0 && bytes.Equal(p.order[i], p.order[i-1])
			switch {
			case name == "$documentNumber", name == "$rank" && !same:
				rank = int64(i) + 1
			case name == "$denseRank" && !same:
				rank++
			}
			out[i] = doc.AppendInt(nil, rank)
		}
		return out, nil
	}, nil
}

// evaluate computes an expression for every document.
func evaluate(ctx context.Context, x *query.Expression, p *partition) ([]doc.Raw, error) {
	out := make([]doc.Raw, len(p.docs))
	for i, d := range p.docs {
		var err error
		if out[i], err = x.EvalContext(ctx, d, doc.Meta{}); err != nil {
			return nil, err
		}
		if err := cmp.Or(p.charge(len(out[i])), ctx.Err()); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func readShift(w *windows, p *parser, name string, arg doc.Raw, _ frame, bounded bool) (column, error) {
	if bounded {
		return nil, bad(9, "%s has no window", name)
	}
	if w.sort == nil {
		return nil, bad(9, "%s needs a sortBy", name)
	}
	if arg.Kind() != doc.KindMap {
		return nil, bad(9, "%s takes a document of output, by and default, not %s", name, show(arg))
	}
	var x *query.Expression
	var by, other doc.Raw
	err := readOptions(arg, 9, map[string]func(doc.Raw) error{
		"output":  p.keepExpression(&x),
		"by":      keep(&by),
		"default": keepParsed(&other, func(v doc.Raw) (doc.Raw, error) { return p.constant(v, 9) }),
	})
	if err != nil {
		return nil, err
	}
	n, ok := wholeOf(by)
	if x == nil || !ok || n != int64(int32(n)) {
		return nil, bad(9, "%s needs output, and by: a whole number", name)
	}
	return func(ctx context.Context, p *partition) ([]doc.Raw, error) {
		values, err := evaluate(ctx, x, p)
		out := make([]doc.Raw, len(values))
		for i := range out {
			if out[i] = other; i+int(n) >= 0 && i+int(n) < len(values) {
				out[i] = values[i+int(n)]
			}
		}
		return out, err
	}, nil
}

// moved is the next mean: a is the new value.
var moved = newFormula(`{"$add": [{"$multiply": ["$a", "$b.alpha"]}, {"$multiply": ["$b.mean", {"$subtract": [1, "$b.alpha"]}]}]}`)

// readMoving reads $expMovingAvg.
func readMoving(w *windows, p *parser, name string, arg doc.Raw, _ frame, bounded bool) (column, error) {
	if bounded {
		return nil, bad(9, "%s has no window", name)
	}
	if w.sort == nil {
		return nil, bad(9, "%s needs a sortBy", name)
	}
	if arg.Kind() != doc.KindMap {
		return nil, bad(9, "%s takes a document of input, and N or alpha, not %s", name, show(arg))
	}
	var x *query.Expression
	alpha, given := 0.0, 0
	err := readOptions(arg, 9, map[string]func(doc.Raw) error{
		"input": p.keepExpression(&x),
		"N": func(v doc.Raw) error {
			n, ok := wholeOf(v)
			if given++; !ok || n <= 0 {
				return bad(9, "N is a whole number above 0, not %s", show(v))
			}
			alpha = 2 / (float64(n) + 1)
			return nil
		},
		"alpha": func(v doc.Raw) error {
			given++
			if alpha = floatOf(v); !(alpha > 0 && alpha < 1) {
				return bad(9, "alpha lies between 0 and 1, not at %s", show(v))
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	if x == nil || given != 1 {
		return nil, bad(9, "%s needs input, and either N or alpha", name)
	}
	return func(ctx context.Context, p *partition) ([]doc.Raw, error) {
		values, err := evaluate(ctx, x, p)
		if err != nil {
			return nil, err
		}
		var mean doc.Raw
		for i, v := range values {
			if !isNumber(v) { // the mean stays
				values[i] = mean
				continue
			}
			if mean == nil {
				mean, err = plus.of(v, doc.AppendFloat(nil, 0)) // no int
			} else {
				mean, err = moved.of(v, object("mean", mean, "alpha", doc.AppendFloat(nil, alpha)))
			}
			if err != nil {
				return nil, err
			}
			values[i] = mean
		}
		return values, nil
	}, nil
}

// Of a line from a to b: how steep it is, and the area below it.
var (
	slope = newFormula(`{"$divide": [{"$multiply": [{"$subtract": ["$b.y", "$a.y"]}, "$b.unit"]}, {"$subtract": ["$b.x", "$a.x"]}]}`)
	area  = newFormula(`{"$divide": [{"$multiply": [{"$add": ["$a.y", "$b.y"]}, {"$subtract": ["$b.x", "$a.x"]}]}, {"$multiply": [2, "$b.unit"]}]}`)
	total = newFormula(`{"$sum": "$a"}`)
)

// readSlope reads $derivative and $integral.
func readSlope(w *windows, p *parser, name string, arg doc.Raw, f frame, bounded bool) (column, error) {
	if w.axis == nil {
		return nil, bad(9, "%s needs a sortBy of one field", name)
	}
	if name == "$derivative" && !bounded {
		return nil, bad(9, "%s needs a window", name)
	}
	if arg.Kind() != doc.KindMap {
		return nil, bad(9, "%s takes a document of input and unit, not %s", name, show(arg))
	}
	var x *query.Expression
	unit := 0.0
	err := readOptions(arg, 9, map[string]func(doc.Raw) error{
		"input": p.keepExpression(&x),
		"unit": func(v doc.Raw) error {
			name, _ := v.Str()
			if unit = unitMillis[name]; unit == 0 {
				return bad(5490710, "unit is week, day, hour, minute, second or millisecond, not %s", show(v))
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	if x == nil {
		return nil, bad(9, "%s needs the argument input", name)
	}
	point := func(p *partition, values []doc.Raw, i int) doc.Raw {
		return object("x", p.at(i), "y", values[i], "unit", int64(max(1, unit)))
	}
	return func(ctx context.Context, p *partition) ([]doc.Raw, error) {
		values, err := evaluate(ctx, x, p)
		if err != nil {
			return nil, err
		}
		areas, last := make([]doc.Raw, len(values)), -1 // between a value and the last one before it
		for i, v := range values {
			switch here := p.at(i); {
			case here.Kind() == doc.KindTime && unit == 0:
				return nil, failed(5624901, "%s needs a unit where sortBy has times", name)
			case here.Kind() != doc.KindTime && (unit != 0 || !isNumber(here)):
				return nil, failed(5624900, "%s needs numbers or times in sortBy, and a unit for times only, not %s", name, show(here))
			}
			if areas[i] = doc.AppendNull(nil); !isNumber(v) || name == "$derivative" {
				continue
			}
			if last >= 0 {
				if areas[i], err = area.of(point(p, values, last), point(p, values, i)); err != nil {
					return nil, err
				}
			}
			last = i
		}
		around, err := f.windows(p)
		if err != nil {
			return nil, err
		}
		out := make([]doc.Raw, len(around))
		for i, w := range around {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			first, last := w.from, w.to-1
			if name == "$integral" {
				for first <= last && !isNumber(values[first]) {
					first++
				}
				if first == last && unit != 0 { // the division by the unit makes it a double
					out[i] = doc.AppendFloat(nil, 0)
				} else if first <= last {
					out[i], err = total.of(array(areas[first+1:w.to]), nil)
				}
			} else if first < last && query.Compare(p.at(first), p.at(last)) != 0 && isNumber(values[first]) && isNumber(values[last]) {
				out[i], err = slope.of(point(p, values, first), point(p, values, last))
			}
			if err != nil {
				return nil, err
			}
		}
		return out, nil
	}, nil
}

func readCovariance(_ *windows, p *parser, name string, arg doc.Raw, f frame, _ bool) (column, error) {
	pair, err := query.ParseExpression(arg, p.env.Query)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, p *partition) ([]doc.Raw, error) {
		values, err := evaluate(ctx, pair, p)
		if err != nil {
			return nil, err
		}
		around, err := f.windows(p)
		if err != nil {
			return nil, err
		}
		out := make([]doc.Raw, len(around))
		var sum query.Covariance
		var done window
		for i, w := range around {
			if w.from != done.from { // a window that only grows is not read again
				sum, done = query.Covariance{}, window{w.from, w.from}
			}
			for ; done.to < w.to; done.to++ {
				sum.Add(values[done.to])
			}
			out[i] = sum.Value(name == "$covarianceSamp")
			if err := ctx.Err(); err != nil {
				return nil, err
			}
		}
		return out, nil
	}, nil
}

// readFilling reads $locf, which repeats the last value, and $linearFill, which draws a line
// between two.
func readFilling(w *windows, p *parser, name string, arg doc.Raw, _ frame, bounded bool) (column, error) {
	if bounded {
		return nil, bad(9, "%s has no window", name)
	}
	if name == "$linearFill" && w.axis == nil {
		return nil, bad(605001, "%s needs a sortBy of one field", name)
	}
	x, err := query.ParseExpression(arg, p.env.Query)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, p *partition) ([]doc.Raw, error) {
		values, err := evaluate(ctx, x, p)
		if err != nil {
			return nil, err
		}
		last := -1
		for i, v := range values {
			if isNull(v) {
				if values[i] = nil; name == "$locf" && last >= 0 {
					values[i] = values[last]
				}
				continue
			}
			if name == "$linearFill" && last >= 0 && i > last+1 {
				if err := line(p, values, last, i); err != nil {
					return nil, err
				}
			}
			last = i
		}
		return values, nil
	}, nil
}

// along is the value at b of a line from a.
var along = newFormula(`{"$add": ["$a.y", {"$multiply": [{"$subtract": ["$b", "$a.x"]}, "$a.slope"]}]}`)

// line fills the values between two documents.
func line(p *partition, values []doc.Raw, from, to int) error {
	if !isNumber(values[from]) || !isNumber(values[to]) {
		return failed(605003, "$linearFill fills between numbers, not %s and %s", show(values[from]), show(values[to]))
	}
	for i := from; i <= to; i++ {
		if x := p.at(i); !isNumber(x) && x.Kind() != doc.KindTime {
			return failed(605002, "$linearFill needs numbers or times in sortBy, not %s", show(x))
		}
	}
	steep := doc.Raw(doc.AppendFloat(nil, 0))
	if query.Compare(p.at(from), p.at(to)) != 0 {
		var err error
		if steep, err = slope.of(object("x", p.at(from), "y", values[from]), object("x", p.at(to), "y", values[to], "unit", int64(1))); err != nil {
			return err
		}
	}
	start := object("x", p.at(from), "y", values[from], "slope", steep)
	for i := from + 1; i < to; i++ {
		var err error
		if values[i], err = along.of(start, p.at(i)); err != nil {
			return err
		}
	}
	return nil
}
