package query

import (
	"github.com/impossibledb/idb/client/doc"
)

func init() {
	register([]operator{
		compared("$eq", func(c int) bool { return c == 0 }),
		compared("$ne", func(c int) bool { return c != 0 }),
		compared("$gt", func(c int) bool { return c > 0 }),
		compared("$gte", func(c int) bool { return c >= 0 }),
		compared("$lt", func(c int) bool { return c < 0 }),
		compared("$lte", func(c int) bool { return c <= 0 }),
		{name: "$cmp", min: 2, max: 2, run: func(e *evaluator, _ *expr, args []doc.Raw) (doc.Raw, error) {
			return e.int(int64(e.compare(args[0], args[1]))), nil
		}},
		{name: "$and", parse: parseUntil, lazy: func(e *evaluator, x *expr) (doc.Raw, error) { return e.until(x, false) }},
		{name: "$or", parse: parseUntil, lazy: func(e *evaluator, x *expr) (doc.Raw, error) { return e.until(x, true) }},
		{name: "$not", min: 1, max: 1, run: func(e *evaluator, _ *expr, args []doc.Raw) (doc.Raw, error) { return e.bool(!truth(args[0])), nil }},
		{name: "$cond", parse: parseCond, lazy: opCond},
		{name: "$ifNull", parse: parseIfNull, lazy: opIfNull},
		{name: "$switch", parse: parseSwitch, lazy: opSwitch},
		{name: "$literal", parse: func(_ *parser, _ *queryPath, v doc.Raw, _ int) (*expr, error) {
			return constant(v), nil
		}},
		{name: "$const", parse: func(_ *parser, _ *queryPath, v doc.Raw, _ int) (*expr, error) {
			return constant(v), nil
		}},
		{name: "$expr", parse: func(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
			return p.expression(at, v, depth+1)
		}},
	})
}

// compare compares for expressions, where a missing value is below null.
func (e *evaluator) compare(a, b doc.Raw) int {
	switch {
	case a == nil && b == nil:
		return 0
	case a == nil && b.Kind() != doc.KindMinKey:
		if b.Kind() == doc.KindUndefined {
			return 0
		}
		return -1
	case a == nil:
		return 1
	case b == nil:
		return -e.compare(b, a)
	}
	return e.order(a, b)
}

func compared(name string, holds func(int) bool) operator {
	return operator{name: name, min: 2, max: 2, run: func(e *evaluator, _ *expr, args []doc.Raw) (doc.Raw, error) {
		return e.bool(holds(e.compare(args[0], args[1]))), nil
	}}
}

func parseUntil(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	p.late++
	defer func() { p.late-- }()
	x, err := p.arguments(at, &operator{max: -1}, v, depth)
	if err != nil {
		return nil, err
	}
	for _, arg := range x.args {
		if arg.shape == shapeValue && truth(arg.value) == (at.name == "$or") { // whatever the others are
			return constant(doc.AppendBool(nil, at.name == "$or")), nil
		}
	}
	return x, nil
}

// until computes arguments until one counts as stop.
func (e *evaluator) until(x *expr, stop bool) (doc.Raw, error) {
	for _, arg := range x.args {
		v, err := e.run(arg)
		if err != nil {
			return nil, err
		}
		if truth(v) == stop {
			return e.bool(stop), nil
		}
	}
	return e.bool(!stop), nil
}

var condParameters = parameters{notMap: 16020, unknown: 17083, list: []parameter{{"if", 17080}, {"then", 17081}, {"else", 17082}}}

func parseCond(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	if v.Kind() == doc.KindMap {
		return p.named(at, v, depth, condParameters)
	}
	return p.arguments(at, &operator{name: "$cond", min: 3, max: 3}, v, depth)
}

func opCond(e *evaluator, x *expr) (doc.Raw, error) {
	v, err := e.run(x.args[0])
	if err != nil {
		return nil, err
	}
	if truth(v) {
		return e.run(x.args[1])
	}
	return e.run(x.args[2])
}

func parseIfNull(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	x, err := p.arguments(at, &operator{name: "$ifNull", max: -1}, v, depth)
	if err == nil && len(x.args) < 2 {
		return nil, at.bad(1257300, "$ifNull takes at least 2 arguments, %d were given", len(x.args))
	}
	return x, err
}

func opIfNull(e *evaluator, x *expr) (v doc.Raw, err error) {
	for _, arg := range x.args {
		if v, err = e.run(arg); err != nil || !nullish(v) {
			return v, err
		}
	}
	return v, nil
}

// parseSwitch makes a list of conditions and results, and the default last.
func parseSwitch(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	if v.Kind() != doc.KindMap {
		return nil, at.bad(40060, "$switch takes a document of branches and default, not %s", v.Kind().Phrase())
	}
	p.late++
	defer func() { p.late-- }()
	x := &expr{shape: shapeCall}
	var otherwise *expr
	for it := v.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		here := at.field(name)
		switch name {
		case "default":
			p.late-- // MongoDB computes a constant one at once
			var err error
			otherwise, err = p.expression(here, v, depth+1)
			if p.late++; err != nil {
				return nil, err
			}
		case "branches":
			if v.Kind() != doc.KindArray {
				return nil, here.bad(40061, "the branches are an array, not %s", v.Kind().Phrase())
			}
			for it, i := v.Iter(), 0; it.Next(); i++ {
				here := here.element(i)
				here.name = ""
				if it.Value().Kind() != doc.KindMap {
					return nil, here.bad(40062, "a branch is a document of case and then, not %s", it.Value().Kind().Phrase())
				}
				branch, err := p.named(here, it.Value(), depth+1, parameters{unknown: 40063, list: []parameter{{"case", 40064}, {"then", 40065}}})
				if err != nil {
					return nil, err
				}
				x.args = append(x.args, branch.args...)
			}
		default:
			return nil, here.bad(40067, "$switch has no such argument: expected branches, default")
		}
	}
	if len(x.args) == 0 {
		return nil, at.bad(40068, "$switch needs at least one branch")
	}
	x.args = append(x.args, otherwise)
	return x, nil
}

func opSwitch(e *evaluator, x *expr) (doc.Raw, error) {
	last := len(x.args) - 1
	for i := 0; i < last; i += 2 {
		v, err := e.run(x.args[i])
		if err != nil {
			return nil, err
		}
		if truth(v) {
			return e.run(x.args[i+1])
		}
	}
	if x.args[last] == nil {
		return nil, x.at.failed(40069, "no branch of $switch holds, and it has no default")
	}
	return e.run(x.args[last])
}
