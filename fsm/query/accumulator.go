package query

import (
	"cmp"
	"context"
	"math"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Accumulator computes one value from many documents: {"$sum": "$total"}. It is read
// only and safe for concurrent use.
type Accumulator struct {
	op   *accumulation
	at   *queryPath
	of   *expr // what it takes of each document
	n    *expr // of $topN and the like: how many; computed from the group's _id
	sort *Sort // of $top and the like
	p    []float64
	opts Options
}

// accumulation is an operator of accumulators.
type accumulation struct {
	name  string
	parse func(p *parser, a *Accumulator, v doc.Raw) error // nil: the argument is one expression
	begin func(a *Accumulator, n int) tally
	small bool // its state is no larger for many documents than for one
	isSum bool // its tally is a sumTally
}

// tally is the state of an accumulator for one group. It retains none of the evaluator's memory.
type tally interface {
	// add adds the value of one document; nil means that it has none. key is its sort key, if the accumulator sorts.
	add(e *evaluator, a *Accumulator, v doc.Raw, key []byte) error
	// state appends the state as a value, for another tally to merge. If order matters, its documents come after
	// those of the other tally.
	state(dst []byte) []byte
	merge(e *evaluator, a *Accumulator, state doc.Raw) error
	value(dst []byte, e *evaluator, a *Accumulator) []byte
	size() int // in bytes, about
}

// accumulations has every accumulator by its name.
var accumulations = map[string]*accumulation{}

func init() {
	for _, op := range []accumulation{
		{name: "$sum", begin: func(*Accumulator, int) tally { return &sumTally{} }, small: true, isSum: true},
		{name: "$avg", begin: func(*Accumulator, int) tally { return &sumTally{mean: true} }, small: true, isSum: true},
		{name: "$count", parse: parseCount, begin: func(*Accumulator, int) tally { return &sumTally{} }, small: true, isSum: true},
		{name: "$min", begin: func(*Accumulator, int) tally { return &extremeTally{sign: -1} }, small: true},
		{name: "$max", begin: func(*Accumulator, int) tally { return &extremeTally{sign: 1} }, small: true},
		{name: "$first", begin: func(*Accumulator, int) tally { return &endTally{} }, small: true},
		{name: "$last", begin: func(*Accumulator, int) tally { return &endTally{last: true} }, small: true},
		{name: "$push", begin: func(*Accumulator, int) tally { return &listTally{} }},
		{name: "$concatArrays", begin: func(*Accumulator, int) tally { return &listTally{spread: true} }},
		{name: "$addToSet", begin: func(*Accumulator, int) tally { return &setTally{} }},
		{name: "$setUnion", begin: func(*Accumulator, int) tally { return &setTally{spread: true} }},
		{name: "$mergeObjects", begin: func(*Accumulator, int) tally { return &mergeTally{} }},
		{name: "$stdDevPop", begin: func(*Accumulator, int) tally { return &deviationTally{} }, small: true},
		{name: "$stdDevSamp", begin: func(*Accumulator, int) tally { return &deviationTally{less: 1} }, small: true},
		{name: "$median", parse: parseRanks, begin: func(*Accumulator, int) tally { return &rankTally{} }},
		{name: "$percentile", parse: parseRanks, begin: func(*Accumulator, int) tally { return &rankTally{} }},
		{name: "$firstN", parse: parseSome, begin: func(_ *Accumulator, n int) tally { return &someTally{most: n} }},
		{name: "$lastN", parse: parseSome, begin: func(_ *Accumulator, n int) tally { return &someTally{most: n, last: true} }},
		{name: "$minN", parse: parseSome, begin: func(_ *Accumulator, n int) tally { return &bestTally{most: n, sign: 1} }},
		{name: "$maxN", parse: parseSome, begin: func(_ *Accumulator, n int) tally { return &bestTally{most: n, sign: -1} }},
		{name: "$top", parse: parseTop, begin: func(*Accumulator, int) tally { return &bestTally{most: 1, sign: 1, one: true} }, small: true},
		{name: "$bottom", parse: parseTop, begin: func(*Accumulator, int) tally { return &bestTally{most: 1, sign: -1, one: true} }, small: true},
		{name: "$topN", parse: parseTop, begin: func(_ *Accumulator, n int) tally { return &bestTally{most: n, sign: 1} }},
		{name: "$bottomN", parse: parseTop, begin: func(_ *Accumulator, n int) tally { return &bestTally{most: n, sign: -1} }},
	} {
		accumulations[op.name] = &op
	}
}

// MongoDB's codes of accumulators.
const (
	codeNoAccumulator   = 40234
	codeDottedOutput    = 40235
	codeDollarOutput    = 40236
	codeUnary           = 40237
	codeTwoAccumulators = 40238
	codeUnknownGroup    = 15952
	codeBadCount        = 7548606
)

// accumulator reads {"$sum": "$total"}, the value of the field name.
func (p *parser) accumulator(at *queryPath, name string, v doc.Raw) (*Accumulator, error) {
	switch {
	case strings.Contains(name, "."):
		return nil, at.bad(codeDottedOutput, "the name of a field cannot have a dot here")
	case name != "" && name[0] == '$':
		return nil, at.bad(codeDollarOutput, "the name of a field cannot begin with $ here")
	case v.Kind() != doc.KindMap || v.Len() == 0:
		return nil, at.bad(codeNoAccumulator, `expected an accumulator such as {"$sum": "$total"}, not %s`, show(v))
	case v.Len() > 1:
		return nil, at.bad(codeTwoAccumulators, "a field has one accumulator")
	}
	it := v.Iter()
	it.Next()
	if len(it.Key()) == 0 || it.Key()[0] != '$' {
		return nil, at.bad(codeNoAccumulator, `expected an accumulator such as {"$sum": "$total"}, not %s`, show(v))
	}
	operator := string(it.Key())
	if it.Value().Kind() == doc.KindArray {
		return nil, at.field(operator).bad(codeUnary, "%s takes one expression here, not an array of them", clip(operator))
	}
	return p.accumulation(at.field(operator), operator, it.Value())
}

// accumulation reads an accumulator's argument.
func (p *parser) accumulation(at *queryPath, name string, v doc.Raw) (*Accumulator, error) {
	op := accumulations[name]
	if op == nil {
		return nil, at.unknown(codeUnknownGroup, name, "accumulator")
	}
	a := &Accumulator{op: op, at: at, opts: p.Options}
	if op.parse != nil {
		return a, op.parse(p, a, v)
	}
	var err error
	a.of, err = p.expression(at, v, 2)
	return a, err
}

func parseCount(_ *parser, a *Accumulator, v doc.Raw) error {
	if v.Kind() != doc.KindMap || v.Len() != 0 {
		return a.at.bad(codeTypeMismatch, "$count takes no argument: write {$count: {}}")
	}
	a.of = constant(doc.AppendInt(nil, 1))
	return nil
}

// arguments reads the named arguments of an accumulator.
func (a *Accumulator) arguments(v doc.Raw, notMap, unknown int32, known map[string]func(at *queryPath, v doc.Raw) error) error {
	if v.Kind() != doc.KindMap {
		return a.at.bad(notMap, "%s takes a document of arguments, not %s", a.op.name, show(v))
	}
	for it := v.Iter(); it.Next(); {
		read := known[string(it.Key())]
		if read == nil {
			return a.at.field(string(it.Key())).bad(unknown, "%s has no such argument", a.op.name)
		}
		if err := read(a.at.field(string(it.Key())), it.Value()); err != nil {
			return err
		}
	}
	return nil
}

func (p *parser) into(to **expr) func(at *queryPath, v doc.Raw) error {
	return func(at *queryPath, v doc.Raw) (err error) {
		*to, err = p.expression(at, v, 3)
		return err
	}
}

// parseSome reads $firstN, $lastN, $minN and $maxN.
func parseSome(p *parser, a *Accumulator, v doc.Raw) error {
	if err := a.arguments(v, 5787801, 5787901, map[string]func(*queryPath, doc.Raw) error{"n": p.into(&a.n), "input": p.into(&a.of)}); err != nil {
		return err
	}
	switch {
	case a.n == nil:
		return a.at.bad(5787906, "%s needs the argument n", a.op.name)
	case a.of == nil:
		return a.at.bad(5787907, "%s needs the argument input", a.op.name)
	}
	return a.checkN()
}

// parseTop reads $top, $bottom, $topN and $bottomN.
func parseTop(p *parser, a *Accumulator, v doc.Raw) error {
	known := map[string]func(*queryPath, doc.Raw) error{
		"output": p.into(&a.of),
		"sortBy": func(at *queryPath, v doc.Raw) (err error) {
			if v.Kind() != doc.KindMap {
				return at.bad(10065, "sortBy is a document such as {\"age\": -1}, not %s", show(v))
			}
			a.sort, err = ParseSort(v, p.Options)
			return err
		},
	}
	many := a.op.name == "$topN" || a.op.name == "$bottomN"
	if many {
		known["n"] = p.into(&a.n)
	}
	if err := a.arguments(v, 5788001, 5788002, known); err != nil {
		return err
	}
	switch {
	case many && a.n == nil:
		return a.at.bad(5788003, "%s needs the argument n", a.op.name)
	case a.of == nil:
		return a.at.bad(5788004, "%s needs the argument output", a.op.name)
	case a.sort == nil:
		return a.at.bad(5788005, "%s needs the argument sortBy", a.op.name)
	}
	return a.checkN()
}

// checkN rejects a constant that is not a valid number of documents.
func (a *Accumulator) checkN() error {
	if a.n == nil || !a.n.isConstant() {
		return nil
	}
	_, err := a.count(a.n.value)
	return err
}

func (a *Accumulator) count(v doc.Raw) (int, error) {
	n, ok := wholeNumber(v)
	if !isNumber(v) || !ok || n <= 0 {
		return 0, a.at.failed(codeBadCount, "n must be a whole number above 0, not %s", show(v))
	}
	return int(min(n, 1<<31)), nil
}

// parseRanks reads $median and $percentile.
func parseRanks(p *parser, a *Accumulator, v doc.Raw) error {
	at := a.at
	if v.Kind() != doc.KindMap {
		return at.bad(7436100, "%s takes a document of arguments, not %s", a.op.name, show(v))
	}
	x, err := parsePercentile(p, at, v, 2)
	if err != nil {
		return err
	}
	a.of, a.p = x.args[0], []float64{0.5}
	if a.op.name == "$median" {
		return nil
	}
	a.p = a.p[:0]
	for it := x.args[2].value.Iter(); it.Next(); {
		n, _ := numberOf(it.Value())
		a.p = append(a.p, n.float())
	}
	return nil
}

// tally begins one for a group; id is the group's _id.
func (a *Accumulator) tally(id doc.Raw) (tally, error) {
	if a.n == nil {
		return a.op.begin(a, 0), nil
	}
	if id.Kind() != doc.KindMap {
		id = doc.EmptyMap()
	}
	m := newMatcher(id, doc.Meta{}, &a.opts)
	defer m.done()
	m.eval.limit = tiers[0].above // the caller's evaluation may hold slots, and must not wait for more
	v, err := m.eval.run(a.n)
	if err == errNotConstant {
		err = a.at.failed(codeMemory, "n takes more than %d MiB to compute", m.eval.limit>>20)
	}
	if err != nil {
		return nil, err
	}
	n, err := a.count(v)
	if err != nil {
		return nil, err
	}
	return a.op.begin(a, n), nil
}

// take adds a document to a tally.
func (a *Accumulator) take(m *matcher, t tally) error {
	if first, ok := t.(*endTally); ok && first.met && !first.last {
		return nil
	}
	v, err := m.eval.run(a.of)
	if err != nil {
		return err
	}
	var key []byte
	if a.sort != nil {
		if key, err = a.sort.AppendKey(nil, m.body, m.meta); err != nil {
			return err
		}
	}
	return cmp.Or(t.add(&m.eval, a, v, key), m.eval.err)
}

// ParseAccumulator reads an accumulator of a window: its name, and its argument, which may be an array.
func ParseAccumulator(name string, v doc.Raw, opts Options) (*Accumulator, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	return p.accumulation((*queryPath)(nil).field(name), name, v)
}

// IsAccumulator reports whether an accumulator has this name.
func IsAccumulator(name string) bool { return accumulations[name] != nil }

// Sum is the running state of an accumulator. It is not safe for concurrent use.
type Sum struct {
	of *Accumulator
	t  tally
}

// Begin gives one that has seen nothing.
func (a *Accumulator) Begin() (*Sum, error) {
	t, err := a.tally(nil)
	return &Sum{a, t}, err
}

// Add takes a document.
func (s *Sum) Add(ctx context.Context, body doc.Raw) error {
	m := newMatcher(body, doc.Meta{}, &s.of.opts)
	defer m.done()
	m.eval.ctx = ctx
	return s.of.take(m, s.t)
}

// IsSmall reports whether the size of a State is independent of the number of documents.
func (a *Accumulator) IsSmall() bool { return a.op.small }

// State returns the encoded state, for Merge.
func (s *Sum) State() doc.Raw { return s.t.state(nil) }

// Merge adds the State of another Sum of the accumulator, whose documents come after its own.
func (s *Sum) Merge(state doc.Raw) error {
	m := newMatcher(doc.EmptyMap(), doc.Meta{}, &s.of.opts)
	defer m.done()
	return s.t.merge(&m.eval, s.of, state)
}

// Size is about how many bytes it holds.
func (s *Sum) Size() int { return s.t.size() }

// AppendValue appends the result. More documents may be added after it.
func (s *Sum) AppendValue(dst []byte) doc.Raw {
	m := newMatcher(doc.EmptyMap(), doc.Meta{}, &s.of.opts)
	defer m.done()
	return s.t.value(dst, &m.eval, s.of)
}

// AppendSlidingValue is AppendValue for a window whose beginning moves. There MongoDB's standard deviation is null
// with an infinity or a NaN, and the integer 0 for a single number.
func (s *Sum) AppendSlidingValue(dst []byte) doc.Raw {
	switch t, ok := s.t.(*deviationTally); {
	case ok && math.IsNaN(t.squares):
		return doc.AppendNull(dst)
	case ok && t.n == 1 && t.less == 0:
		return doc.AppendInt(dst, 0)
	}
	return s.AppendValue(dst)
}
