package query

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Expression computes a value from a document. It is read only and safe for
// concurrent use.
type Expression struct {
	root *expr
	opts Options
}

// shape is the kind of an expression node.
type shape uint8

const (
	shapeValue    shape = iota + 1 // value
	shapeField                     // path, in the document
	shapeVariable                  // slot, and path in it
	shapeObject                    // names and args
	shapeArray                     // args
	shapeCall                      // op of args
)

// Variables that are always there have slots below 0.
const (
	slotRoot = -1 - iota
	slotRemove
	slotNow
)

// expr is a part of an expression.
type expr struct {
	shape shape
	late  bool // a constant that MongoDB computes only when a document needs it

	foreign bool // of a call: Options.Foreign

	value doc.Raw
	path  path
	slot  int
	names []string
	args  []*expr // nil in a call: an argument that was left out
	op    *operator
	extra any // what the operator's parse function prepared
	at    *queryPath
}

// operator is an operator of expressions. It has run, or lazy if it decides
// itself which arguments are computed.
type operator struct {
	name     string
	min, max int  // number of arguments, unless parse reads them; max -1: any
	varies   bool // not always the same for the same arguments
	parse    func(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error)
	run      func(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error)
	lazy     func(e *evaluator, x *expr) (doc.Raw, error)
}

// operators has every operator by its name. Groups add theirs when the program
// starts: their functions lead back to the parser.
var operators = map[string]*operator{}

func register(group []operator) {
	for i := range group {
		operators[group[i].name] = &group[i]
	}
}

// ParseExpression reads an expression.
func ParseExpression(raw doc.Raw, opts Options) (*Expression, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	root, err := p.expression(nil, raw, 1)
	if err != nil {
		return nil, err
	}
	return &Expression{root: root, opts: p.Options}, nil
}

// Eval computes the value for a document; nil: it has none.
func (x *Expression) Eval(body doc.Raw, meta doc.Meta) (doc.Raw, error) {
	return x.EvalContext(context.Background(), body, meta)
}

// EvalContext is Eval that ends with the context's error when the context ends.
func (x *Expression) EvalContext(ctx context.Context, body doc.Raw, meta doc.Meta) (doc.Raw, error) {
	m := newMatcher(body, meta, &x.opts)
	defer m.done()
	m.eval.ctx = ctx
	v, err := m.eval.run(x.root)
	if v != nil {
		v = append(doc.Raw(nil), v...)
	}
	return v, err
}

// Descent is an expression for the objects within a document. Its field paths and $$CURRENT begin at such an
// object, while $$ROOT remains the document.
type Descent struct{ x Expression }

// ParseDescent reads one.
func ParseDescent(raw doc.Raw, opts Options) (*Descent, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	p.vars = []string{"CURRENT"}
	root, err := p.expression(nil, raw, 1)
	if err != nil {
		return nil, err
	}
	return &Descent{Expression{root: root, opts: p.Options}}, nil
}

// Eval computes the value for an object within a whole document; nil: it has none.
func (d *Descent) Eval(ctx context.Context, root, current doc.Raw) (doc.Raw, error) {
	m := newMatcher(root, doc.Meta{}, &d.x.opts)
	defer m.done()
	m.eval.ctx = ctx
	m.eval.set(0, current)
	v, err := m.eval.run(d.x.root)
	return bytes.Clone(v), err
}

// isLiteral reports whether a value evaluates to itself as an expression.
func isLiteral(v doc.Raw, depth int) bool {
	switch v.Kind() {
	case doc.KindString:
		text, _ := v.Text()
		return len(text) == 0 || text[0] != '$'
	case doc.KindArray, doc.KindMap:
		for it := v.Iter(); it.Next(); {
			if depth >= maxDepth || bytes.ContainsAny(it.Key(), "$.\x00") || !isLiteral(it.Value(), depth+1) {
				return false
			}
		}
	}
	return true
}

func constant(v doc.Raw) *expr { return &expr{shape: shapeValue, value: v} }

func (x *expr) isConstant() bool { return x == nil || x.shape == shapeValue }

func (p *parser) expression(at *queryPath, v doc.Raw, depth int) (*expr, error) {
	if err := p.enter(at, depth); err != nil {
		return nil, err
	}
	switch v.Kind() {
	case doc.KindString:
		text, _ := v.Str()
		if strings.HasPrefix(text, "$") {
			return p.reference(at, text)
		}
	case doc.KindArray:
		if isLiteral(v, depth) { // its elements do not count as parts of the query
			break
		}
		x := &expr{shape: shapeArray, at: at}
		fixed := true
		for it, i := v.Iter(), 0; it.Next(); i++ {
			arg, err := p.expression(at.element(i), it.Value(), depth+1)
			if err != nil {
				return nil, err
			}
			fixed = fixed && arg.isConstant()
			x.args = append(x.args, arg)
		}
		if fixed {
			return p.fold(x)
		}
		return x, nil
	case doc.KindMap:
		if it := v.Iter(); it.Next() && len(it.Key()) > 0 && it.Key()[0] == '$' {
			if v.Len() != 1 {
				return nil, at.bad(15983, "an expression has one operator; %s stands beside other fields", it.Key())
			}
			return p.call(at.field(string(it.Key())), string(it.Key()), it.Value(), depth)
		}
		return p.object(at, v, depth)
	}
	return constant(v), nil
}

func (p *parser) object(at *queryPath, v doc.Raw, depth int) (*expr, error) {
	x := &expr{shape: shapeObject, at: at}
	fixed := true
	for it := v.Iter(); it.Next(); {
		name := string(it.Key())
		here := at.field(name)
		switch {
		case strings.HasPrefix(name, "$") && !IsDBRefField(name):
			return nil, here.bad(16410, "a field's name cannot begin with $ here")
		case strings.Contains(name, "."):
			return nil, here.bad(16412, "a field's name cannot have a dot here")
		case strings.IndexByte(name, 0) >= 0:
			return nil, here.bad(16411, "a field's name cannot have a zero byte")
		}
		arg, err := p.expression(here, it.Value(), depth+1)
		if err != nil {
			return nil, err
		}
		fixed = fixed && arg.isConstant()
		x.names = append(x.names, name)
		x.args = append(x.args, arg)
	}
	if fixed {
		return p.fold(x)
	}
	return x, nil
}

// clusterTime returns $$CLUSTER_TIME, or a field below it: the last timestamp in the millisecond of $$NOW,
// in the form in which the MongoDB port reports operation times.
func (p *parser) clusterTime(at *queryPath, deeper bool) (*expr, error) {
	switch {
	case p.Deterministic:
		return nil, at.notLive("$$CLUSTER_TIME changes without a write (pass the time as a value)")
	case p.Now.IsZero():
		return nil, at.bad(10071200, "$$CLUSTER_TIME is not known here")
	case deeper:
		return constant(nil), nil
	}
	millis := uint32(p.Now.Nanosecond() / 1e6)
	return constant(doc.AppendMongoTime(nil, doc.MongoTime{Seconds: uint32(p.Now.Unix()), Counter: millis<<16 | 0xffff})), nil
}

// reference reads "$field.path" or "$$variable.path".
func (p *parser) reference(at *queryPath, text string) (*expr, error) {
	x := &expr{shape: shapeField, at: at}
	if text == "$" {
		return nil, at.bad(16872, "a $ alone is no field: write {$literal: \"$\"} for the text")
	}
	inner := text[1:]
	if strings.HasPrefix(inner, "$") {
		name, rest, deeper := strings.Cut(inner[1:], ".")
		if deeper && rest == "" {
			return nil, at.bad(variableCode(name, 40353), "the path %q ends with a dot", clip(text))
		}
		if name == "" {
			return nil, at.bad(codeFailedToParse, "%q names no variable", clip(text))
		}
		slot, ok := p.variable(name)
		if !ok {
			if v, ok := doc.Field(p.Let, name); ok {
				if v.Kind() == doc.KindUndefined { // a value that was missing
					v = nil
				}
				x := constant(v)
				if deeper {
					return p.below(at, x, rest)
				}
				return x, nil
			}
			if name == "CLUSTER_TIME" {
				return p.clusterTime(at, deeper)
			}
			return nil, at.bad(variableCode(name, 17276), "the variable $$%s is not defined", clip(name))
		}
		if slot == slotNow && p.Deterministic {
			return nil, at.notLive("$$NOW changes without a write (pass the time as a value)")
		}
		if slot == slotNow && p.Now.IsZero() {
			return nil, at.bad(51144, "$$NOW is not known here")
		}
		x.shape, x.slot = shapeVariable, slot
		if !deeper {
			if slot == slotRemove {
				return constant(nil), nil
			}
			return x, nil
		}
		if slot == slotRoot {
			x.shape = shapeField
		}
		inner = rest
	} else if slot, ok := p.variable("CURRENT"); ok && slot >= 0 {
		x.shape, x.slot = shapeVariable, slot
	}
	var err error
	x.path, err = p.fieldPath(at, inner, x.shape == shapeField)
	if err == nil && x.shape == shapeField {
		p.bindUnwound(x)
	}
	return x, err
}

// below is a path into a value that is not a document's.
func (p *parser) below(at *queryPath, of *expr, text string) (*expr, error) {
	path, err := p.fieldPath(at, text, false)
	if err != nil {
		return nil, err
	}
	return p.fold(&expr{shape: shapeCall, op: &pathOperator, args: []*expr{of}, path: path, at: at})
}

var pathOperator = operator{name: "a path", run: func(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	return e.descend(args[0], x.path.names)
}}

// fieldPath reads the path of a field in an expression.
func (p *parser) fieldPath(at *queryPath, text string, top bool) (path, error) {
	if text == "" {
		return path{}, at.bad(40352, "a path cannot be empty")
	}
	if strings.HasSuffix(text, ".") {
		return path{}, at.bad(40353, "the path %q ends with a dot", clip(text))
	}
	if strings.IndexByte(text, 0) >= 0 {
		return path{}, at.bad(16411, "a path cannot have a zero byte")
	}
	if !top {
		p.inner++
		defer func() { p.inner-- }()
	}
	out, err := p.parsePath(at, text)
	if err != nil {
		return path{}, err
	}
	for i, name := range out.names {
		switch {
		case name == "":
			return path{}, at.bad(15998, "the path %q has an empty name", clip(text))
		case name[0] == '$' && !IsDBRefField(name) && !(i == 0 && out.kept != keptNothing):
			return path{}, at.bad(16410, "the path %q has a name that begins with $ (use $getField)", clip(text))
		}
	}
	return out, nil
}

// variable finds a variable that is in sight, the innermost first.
func (p *parser) variable(name string) (int, bool) {
	for i := len(p.vars) - 1; i >= 0; i-- {
		if p.vars[i] == name {
			return i, true
		}
	}
	switch name {
	case "ROOT", "CURRENT":
		return slotRoot, true
	case "REMOVE":
		return slotRemove, true
	case "NOW":
		return slotNow, true
	}
	return 0, false
}

func (p *parser) call(at *queryPath, name string, v doc.Raw, depth int) (*expr, error) {
	op := operators[name]
	if op == nil {
		return nil, at.unknown(codeUnknownOperator, name, "operator of expressions")
	}
	if op.varies && p.Deterministic {
		return nil, at.notLive(name + " does not follow from the document, so its value cannot be kept up to date")
	}
	if slices.Contains(lateWithArguments, name) {
		p.late++
		defer func() { p.late-- }()
	}
	var x *expr
	var err error
	if op.parse != nil {
		x, err = op.parse(p, at, v, depth)
	} else {
		x, err = p.arguments(at, op, v, depth)
	}
	if err != nil || x.shape != shapeCall || x.op != nil { // or another call in place of this one
		return x, err
	}
	x.op, x.at, x.foreign = op, at, p.Foreign
	p.noteCall(x)
	commutes := slices.Contains([]string{"$setIntersection", "$bitAnd", "$bitOr", "$bitXor", "$min", "$max"}, name)
	if commutes || name == "$setUnion" && p.collator == nil { // MongoDB evaluates their constants last
		x.args = slices.Concat(slices.DeleteFunc(slices.Clone(x.args), (*expr).isConstant), slices.DeleteFunc(x.args, func(arg *expr) bool { return !arg.isConstant() }))
	}
	if op.varies {
		return x, nil
	}
	for _, arg := range x.args {
		if !arg.isConstant() {
			if name == "$in" {
				x.extra = p.members(x.args[1])
			}
			return x, nil
		}
	}
	return p.fold(x)
}

// members returns the keys of a constant array's elements. It returns nil if the array is short, too long, or not
// constant.
func (p *parser) members(x *expr) map[string]struct{} {
	const short = 16
	if !x.isConstant() || x.value.Kind() != doc.KindArray || x.value.Len() < short {
		return nil
	}
	cost := x.value.Len() + len(x.value)/entryBytes
	if cost > p.allowance.members {
		return nil
	}
	p.allowance.members -= cost
	e := evaluator{collator: p.collator}
	out := make(map[string]struct{}, x.value.Len())
	for it := x.value.Iter(); it.Next(); {
		e.buf = e.buf[:0]
		out[string(doc.AppendOrderedKey(nil, e.collated(it.Value())))] = struct{}{}
	}
	return out
}

// arguments reads an array of arguments, or a single one.
func (p *parser) arguments(at *queryPath, op *operator, v doc.Raw, depth int) (*expr, error) {
	x := &expr{shape: shapeCall}
	if v.Kind() == doc.KindArray {
		for it, i := v.Iter(), 0; it.Next(); i++ {
			arg, err := p.expression(at.element(i), it.Value(), depth+1)
			if err != nil {
				return nil, err
			}
			x.args = append(x.args, arg)
		}
	} else {
		arg, err := p.expression(at, v, depth+1)
		if err != nil {
			return nil, err
		}
		x.args = []*expr{arg}
	}
	n := len(x.args)
	switch {
	case op.min == op.max && n != op.min:
		return nil, at.bad(16020, "%s takes %s, %d were given", op.name, plural(op.min, "argument"), n)
	case n < op.min || op.max >= 0 && n > op.max:
		return nil, at.bad(28667, "%s takes %d to %d arguments, %d were given", op.name, op.min, op.max, n)
	}
	return x, nil
}

// mismatch is the result of an operator for an argument of another type than it wants: null if that is null or
// missing, and otherwise an error.
func (x *expr) mismatch(v doc.Raw, code int32, want string) (doc.Raw, error) {
	if nullish(v) {
		return null, nil
	}
	return nil, x.at.failed(code, "%s takes %s, not %s", x.op.name, want, v.Kind().Phrase())
}

// parameter is a named argument.
type parameter struct {
	name    string
	missing int32 // MongoDB's code if it is left out; 0: it may be
}

// parameters are an operator's named arguments, and MongoDB's codes for a mistake.
type parameters struct {
	notMap  int32
	unknown int32
	list    []parameter
}

// named reads named arguments, in the order of the list; nil: left out.
func (p *parser) named(at *queryPath, v doc.Raw, depth int, want parameters) (*expr, error) {
	x := &expr{shape: shapeCall, args: make([]*expr, len(want.list))}
	err := want.each(at, v, func(i int, here *queryPath, arg doc.Raw) (err error) {
		x.args[i], err = p.expression(here, arg, depth+1)
		return err
	})
	return x, err
}

// each calls read with every argument and its index in the list, and then checks that none is missing.
func (w parameters) each(at *queryPath, v doc.Raw, read func(i int, here *queryPath, arg doc.Raw) error) error {
	if v.Kind() != doc.KindMap {
		return at.bad(w.notMap, "%s takes a document of %s, not %s", at.name, w.names(), v.Kind().Phrase())
	}
	for it := v.Iter(); it.Next(); {
		here := at.field(string(it.Key()))
		i := slices.IndexFunc(w.list, func(one parameter) bool { return one.name == here.name })
		if i < 0 {
			return here.bad(w.unknown, "%s has no such argument: expected %s", at.name, w.names())
		}
		if err := read(i, here, it.Value()); err != nil {
			return err
		}
	}
	for _, one := range w.list {
		if _, ok := doc.Field(v, one.name); !ok && one.missing != 0 {
			return at.bad(one.missing, "%s needs the argument %s", at.name, one.name)
		}
	}
	return nil
}

func (w parameters) names() string {
	var names []string
	for _, one := range w.list {
		names = append(names, one.name)
	}
	return strings.Join(names, ", ")
}

// fold computes what is the same for every document. What is too large for the request's allowance is
// left to the evaluation, which has limits and can be cancelled.
func (p *parser) fold(x *expr) (*expr, error) {
	var e evaluator
	e.now, e.collator = p.Now, p.collator
	e.limit = max(p.allowance.constants, smallValue/4)
	v, err := e.run(x)
	p.allowance.constants -= min(e.used, e.limit)
	late := x.op != nil && slices.Contains(lateOperators, x.op.name) || slices.ContainsFunc(x.args, func(arg *expr) bool { return arg != nil && arg.late })
	if err == errNotConstant || err != nil && (late || p.late > 0) {
		return x, nil
	}
	if err != nil {
		return nil, err
	}
	return &expr{shape: shapeValue, value: v, late: late}, nil
}

// MongoDB does not compute lateOperators in advance, so they cannot fail in an unused branch. For some, that also
// holds for their arguments.
var (
	lateWithArguments = []string{"$firstN", "$lastN", "$minN", "$maxN", "$getField", "$setField", "$unsetField"}
	lateOperators     = append([]string{
		"$map", "$filter", "$reduce", "$zip", "$sortArray", "$regexMatch", "$regexFind", "$regexFindAll", "$replaceOne", "$replaceAll",
	}, lateWithArguments...)
)

func plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return itoa(n) + " " + what + "s"
}

// Constant is the expression's value, if it is the same for all documents; nil: it has none.
func (x *Expression) Constant() (v doc.Raw, ok bool) {
	return x.root.value, x.root.isConstant()
}
