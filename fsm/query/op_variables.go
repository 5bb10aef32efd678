package query

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// bind reads an operator's argument body, which can see more variables. They get the next free slots, from x.slot on.
func (p *parser) bind(
	x *expr, namesAt *queryPath, names []string, at *queryPath, body doc.Raw, depth int,
) (*expr, error) {
	for _, name := range names {
		if err := checkVariable(namesAt, name); err != nil {
			return nil, err
		}
	}
	x.slot = len(p.vars)
	p.vars = append(p.vars, names...)
	arg, err := p.expression(at, body, depth+1)
	p.vars = p.vars[:x.slot]
	return arg, err
}

func checkVariable(at *queryPath, name string) error {
	if name == "CURRENT" {
		return nil
	}
	if name == "" {
		return at.bad(codeFailedToParse, "the name of a variable cannot be empty")
	}
	if c := name[0]; c < 0x80 && (c < 'a' || c > 'z') {
		return at.bad(codeFailedToParse, "the name of a variable begins with a lower-case letter, not as %q", clip(name))
	}
	for i := range len(name) {
		if c := name[i]; c < 0x80 && c != '_' && (c < '0' || c > '9') && (c|0x20 < 'a' || c|0x20 > 'z') {
			return at.bad(codeFailedToParse, "the name of a variable has letters, digits and _ only, not as %q", clip(name))
		}
	}
	return nil
}

func (e *evaluator) set(slot int, v doc.Raw) {
	for len(e.vars) <= slot {
		e.vars = append(e.vars, nil)
	}
	e.vars[slot] = v
}

func parseLet(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	want := parameters{notMap: 16874, unknown: 16875, list: []parameter{{"vars", 16876}, {"in", 16877}}}
	if err := want.each(at, v, func(int, *queryPath, doc.Raw) error { return nil }); err != nil {
		return nil, err
	}
	vars, _ := doc.Field(v, "vars")
	in, _ := doc.Field(v, "in")
	if vars.Kind() != doc.KindMap {
		code := int32(10065)
		if vars.Kind() == doc.KindArray {
			code = codeFailedToParse
		}
		return nil, at.field("vars").bad(code, "the variables are a document, not %s", vars.Kind().Phrase())
	}
	x := &expr{shape: shapeCall}
	var names []string
	for it := vars.Iter(); it.Next(); {
		arg, err := p.expression(at.field("vars").field(string(it.Key())), it.Value(), depth+1)
		if err != nil {
			return nil, err
		}
		names, x.args = append(names, string(it.Key())), append(x.args, arg)
	}
	arg, err := p.bind(x, at.field("vars"), names, at.field("in"), in, depth)
	x.args = append(x.args, arg)
	return x, err
}

func opLet(e *evaluator, x *expr) (doc.Raw, error) {
	first, last := len(e.args), len(x.args)-1
	for _, arg := range x.args[:last] {
		v, err := e.run(arg)
		if err != nil {
			return nil, err
		}
		e.args = append(e.args, v)
	}
	for i, v := range e.args[first:] { // only now: an argument's own variables use the same slots
		e.set(x.slot+i, v)
	}
	clear(e.args[first:])
	e.args = e.args[:first]
	return e.run(x.args[last])
}

// parseEach reads an operator that binds an element of input to a variable.
func (p *parser) parseEach(at *queryPath, v doc.Raw, depth int, want parameters, body string) (_ *expr, err error) {
	if v.Kind() != doc.KindMap {
		return nil, at.bad(want.notMap, "%s takes a document of %s, not %s", at.name, want.names(), v.Kind().Phrase())
	}
	x := &expr{shape: shapeCall, args: make([]*expr, 3)} // input, body, limit
	as := "this"
	names := make([]string, 0, 2)
	for it := v.Iter(); it.Next(); {
		name := string(it.Key())
		if !slices.ContainsFunc(want.list, func(one parameter) bool { return one.name == name }) {
			return nil, at.field(name).bad(want.unknown, "%s has no such argument: expected %s", at.name, want.names())
		}
	}
	for i, one := range want.list {
		arg, ok := doc.Field(v, one.name)
		here := at.field(one.name)
		switch {
		case !ok && one.missing != 0:
			return nil, at.bad(one.missing, "%s needs the argument %s", at.name, one.name)
		case !ok:
		case one.name == "as" || one.name == "arrayIndexAs":
			text, isText := arg.Str()
			if !isText {
				return nil, here.bad(codeFailedToParse, "the name of a variable is a string, not %s", arg.Kind().Phrase())
			}
			if one.name == "as" {
				as = text
			} else {
				names = append(names, text)
			}
		case one.name != body:
			inner, err := p.expression(here, arg, depth+1)
			if err != nil {
				return nil, err
			}
			x.args[min(i*2, 2)] = inner
		}
	}
	names = append([]string{as}, names...)
	if len(names) == 2 {
		x.extra = true
	}
	inner, _ := doc.Field(v, body)
	x.args[1], err = p.bind(x, at.field("as"), names, at.field(body), inner, depth)
	return x, err
}

func parseMap(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.parseEach(at, v, depth, parameters{notMap: 16878, unknown: 16879, list: []parameter{{"input", 16880}, {"in", 16882}, {"as", 0}, {"arrayIndexAs", 0}}}, "in")
}

func parseFilterArray(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.parseEach(at, v, depth, parameters{notMap: 28646, unknown: 28647, list: []parameter{{"input", 28648}, {"cond", 28650}, {"limit", 0}, {"as", 0}, {"arrayIndexAs", 0}}}, "cond")
}

// each computes the body of a $map or $filter for every element of the input in turn, and releases what
// that has made. f must not make values.
func (e *evaluator) each(x *expr, input doc.Raw, f func(element, result doc.Raw) (more bool)) error {
	e.loops++
	defer func() { e.loops-- }()
	i := 0
	for it := input.Iter(); it.Next(); i++ {
		before := e.mark()
		e.set(x.slot, it.Value())
		if x.extra != nil {
			e.set(x.slot+1, e.int(int64(i)))
		}
		v, err := e.run(x.args[1])
		if e.release(before); err != nil || !e.spend(stepWork) || !f(it.Value(), v) {
			return err
		}
	}
	return nil
}

func opMap(e *evaluator, x *expr) (doc.Raw, error) {
	input, err := e.run(x.args[0])
	switch {
	case err != nil:
		return nil, err
	case input.Kind() != doc.KindArray:
		return x.mismatch(input, 16883, "an array")
	}
	var out arrayBuilder
	if err := e.each(x, input, func(_, v doc.Raw) bool { return e.push(&out, v) }); err != nil {
		return nil, err
	}
	return out.array(), nil
}

func opFilter(e *evaluator, x *expr) (doc.Raw, error) {
	input, err := e.run(x.args[0])
	limit := int64(1) << 62
	if err == nil && x.args[2] != nil && input.Kind() == doc.KindArray && input.Len() > 0 {
		var v doc.Raw
		if v, err = e.run(x.args[2]); err == nil && !nullish(v) {
			var ok bool
			if limit, ok = wholeNumber(v); !ok || limit != int64(int32(limit)) {
				return nil, x.at.failed(327391, "the limit is a whole number of 32 bits, not %s", show(v))
			}
			if limit <= 0 {
				return nil, x.at.failed(327392, "the limit is a number above 0, not %d", limit)
			}
		}
	}
	switch {
	case err != nil:
		return nil, err
	case input.Kind() != doc.KindArray:
		return x.mismatch(input, 28651, "an array")
	}
	var out arrayBuilder
	err = e.each(x, input, func(element, v doc.Raw) bool { return !truth(v) || e.push(&out, element) && int64(out.n) < limit })
	if err != nil {
		return nil, err
	}
	return out.array(), nil
}

func parseReduce(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	list := []parameter{{"input", 40077}, {"initialValue", 40078}, {"in", 40079}}
	want := parameters{notMap: 40075, unknown: 40076, list: list}
	x := &expr{shape: shapeCall, args: make([]*expr, 3)}
	err := want.each(at, v, func(i int, here *queryPath, arg doc.Raw) (err error) {
		if here.name != "in" {
			x.args[i], err = p.expression(here, arg, depth+1)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	in, _ := doc.Field(v, "in")
	x.args[2], err = p.bind(x, at, []string{"this", "value"}, at.field("in"), in, depth)
	return x, err
}

func opReduce(e *evaluator, x *expr) (doc.Raw, error) {
	input, err := e.run(x.args[0])
	switch {
	case err != nil:
		return nil, err
	case input.Kind() != doc.KindArray:
		return x.mismatch(input, 40080, "an array")
	}
	value, err := e.run(x.args[1])
	e.loops++
	defer func() { e.loops-- }()
	start := e.mark()
	for it, i := input.Iter(), 1; err == nil && e.spend(stepWork) && it.Next(); i++ {
		e.set(x.slot, it.Value())
		e.set(x.slot+1, value)
		value, err = e.run(x.args[2])
		// Only the latest value is needed. It is moved when the others take more memory than it does.
		if made := e.used - start.used + len(e.buf) - start.buf; made > 2*len(value)+keepBuffer/4 {
			value = bytes.Clone(value)
			e.release(start)
			e.charge(len(value))
		}
		if (i&(i-1) == 0 || it.Left() == 0) && len(value) > maxNesting && e.mark() != start && doc.Depth(value) > maxNesting {
			return nil, x.at.failed(codeOverflow, "the value is nested deeper than %d", maxNesting)
		}
	}
	return value, err
}
