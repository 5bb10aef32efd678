package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"math"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// windows is a $setWindowFields: documents get fields that are computed from their
// neighbours in the order of a partition.
type windows struct {
	partition *query.Expression // nil: all documents are one
	sort      *query.Sort       // nil: they stay as they come
	axis      []string          // the path of the only field of the sort; nil: there are several, or none
	down      bool              // the axis goes down
	output    []windowed
	keys      *query.Keys
}

type windowed struct {
	path   []string
	values column // nil: it is an accumulator
	sum    *query.Accumulator
	frame  frame
}

// column computes a value for each document of a partition. What takes long for large partitions ends
// with the context.
type column func(ctx context.Context, p *partition) ([]doc.Raw, error)

// partition has the documents of one partition, in order.
type partition struct {
	docs  []doc.Raw
	order [][]byte // by their sort
	axis  []string

	memory *stageMemory
	bytes  int // of the documents, and of what was computed from them
}

// charge accounts for more bytes, or for fewer.
func (p *partition) charge(bytes int) error {
	p.bytes += bytes
	return p.memory.reserve(p.bytes)
}

// valueBytes is what a value in a slice takes beside its own bytes.
const valueBytes = 32

func (p *partition) at(i int) doc.Raw { return valueAt(p.docs[i], p.axis) }

func readWindows(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(9, "expected a document of partitionBy, sortBy and output, not %s", show(spec))
	}
	w := &windows{}
	var output doc.Raw
	err := readOptions(spec, 40415, map[string]func(doc.Raw) error{
		"partitionBy": p.keepExpression(&w.partition),
		"sortBy": func(v doc.Raw) (err error) {
			if v.IsNull() {
				return nil
			}
			if v.Kind() != doc.KindMap {
				return bad(14, "sortBy is a document such as {\"age\": 1}, not %s", show(v))
			}
			if w.sort, err = query.ParseSort(v, p.env.Query); err == nil && v.Len() == 1 {
				it := v.Iter()
				it.Next()
				w.axis, err = fieldPath(string(it.Key()))
				w.down = floatOf(it.Value()) < 0
			}
			return err
		},
		"output": keepKind(&output, doc.KindMap, 14, "output is a document of fields"),
	})
	if err != nil {
		return nil, err
	}
	if output == nil {
		return nil, bad(40414, "it needs the field output")
	}
	for it := output.Iter(); it.Next(); {
		path, err := fieldPath(string(it.Key()))
		if err != nil {
			return nil, err
		}
		one, err := w.function(p, it.Value())
		if err != nil {
			return nil, err
		}
		one.path = path
		w.output = append(w.output, one)
	}
	if w.keys, err = query.NewKeys(p.env.Query); err != nil {
		return nil, err
	}
	return w.stage, nil
}

func (w *windows) stage(env *Env, from Source) Source {
	s := &windowing{of: w, memory: stageMemory{env: env}}
	s.sorted = sortedByKey(env, from, func(ctx context.Context, d doc.Raw) ([]byte, error) {
		v := doc.Raw(nil)
		if w.partition != nil {
			var err error
			if v, err = w.partition.EvalContext(ctx, d, doc.Meta{}); err != nil {
				return nil, err
			}
			if v.Kind() == doc.KindArray {
				return nil, failed(14, "partitionBy cannot be an array, as %s", show(v))
			}
		}
		part := w.keys.Append(nil, v)
		key := append([]byte{byte(len(part) >> 24), byte(len(part) >> 16), byte(len(part) >> 8), byte(len(part))}, part...)
		if w.sort == nil {
			return key, nil
		}
		return w.sort.AppendKey(key, d, doc.Meta{})
	})
	return s
}

// windowing works on one partition at a time. It makes each result when that is asked for: together
// they can be far larger than the partition.
type windowing struct {
	*sorted
	of     *windows
	memory stageMemory
	part   *partition // nil: none is open
	fields []field    // one for each output
	at     int        // the next document of part
	room   [2][]byte  // for results
	next   item       // the first document of the next partition
	begun  bool
}

// field gives an output's value for each document of a partition in turn. It is valid until the next call.
type field func(ctx context.Context, i int) (doc.Raw, error)

// maxPartition is how many bytes the documents of one partition may have.
const maxPartition = 100 << 20

func (s *windowing) Next(ctx context.Context) (doc.Raw, error) {
	if !s.begun {
		s.begun = true
		if err := s.advance(ctx); err != nil {
			return nil, err
		}
	}
	if s.part == nil || s.at == len(s.part.docs) {
		if s.next.doc == nil {
			s.Close()
			return nil, nil
		}
		if err := s.gather(ctx); err != nil {
			return nil, err
		}
	}
	d := s.part.docs[s.at]
	for k, one := range s.of.output {
		v, err := s.fields[k](ctx, s.at)
		if err != nil {
			return nil, err
		}
		if v == nil {
			v = doc.AppendNull(nil)
		}
		if err := cmp.Or(checkDocument(len(d)+len(v)*targets(d, one.path)), ctx.Err()); err != nil {
			return nil, err
		}
		if len(one.path) > 1 {
			d = setEach(d, one.path, v)
			continue
		}
		room := &s.room[k%2] // not the one of the output before
		before := cap(*room)
		d = setPathIn(*room, d, one.path, v)
		*room = d
		if err := s.part.charge(cap(d) - before); err != nil {
			return nil, err
		}
	}
	s.at++
	return d, nil
}

func (s *windowing) advance(ctx context.Context) error {
	x, err := s.item(ctx)
	s.next = item{bytes.Clone(x.key), bytes.Clone(x.doc)}
	return err
}

func partitionOf(key []byte) []byte {
	n := int(key[0])<<24 | int(key[1])<<16 | int(key[2])<<8 | int(key[3])
	return key[:4+n]
}

func (s *windowing) gather(ctx context.Context) error {
	p := &partition{axis: s.of.axis, memory: &s.memory}
	s.part, s.fields, s.at, s.room = nil, make([]field, len(s.of.output)), 0, [2][]byte{}
	part, size := partitionOf(s.next.key), 0
	for s.next.doc != nil && bytes.Equal(partitionOf(s.next.key), part) {
		if size += len(s.next.doc); size > maxPartition {
			return failed(5414201, "one partition has more than %d MiB (divide by something narrower)", maxPartition>>20)
		}
		p.docs, p.order = append(p.docs, s.next.doc), append(p.order, s.next.key[len(part):])
		if err := cmp.Or(p.charge(len(s.next.doc)+len(s.next.key)+2*valueBytes), s.advance(ctx), ctx.Err()); err != nil {
			return err
		}
	}
	for i, one := range s.of.output {
		var err error
		if s.fields[i], err = one.begin(ctx, p); err != nil {
			return err
		}
	}
	s.part = p
	return nil
}

// begin prepares an output for a partition.
func (w *windowed) begin(ctx context.Context, p *partition) (field, error) {
	if err := cmp.Or(p.charge(len(p.docs)*valueBytes), ctx.Err()); err != nil {
		return nil, err
	}
	if w.sum == nil {
		values, err := w.values(ctx, p)
		return func(_ context.Context, i int) (doc.Raw, error) { return values[i], nil }, err
	}
	around, err := w.frame.windows(p)
	if w.sum.IsSmall() && !math.IsInf(w.frame.bounds[0].by, -1) {
		return slide(w.sum, p, around), err
	}
	return accumulate(w.sum, p, around), err
}

func (s *windowing) Held(lean bool) int { return s.sorted.Held(lean) + s.memory.reserved }

func (s *windowing) Close() {
	s.sorted.Close()
	s.memory.free()
	s.part, s.fields, s.room, s.next, s.begun = nil, nil, [2][]byte{}, item{}, true
}

// frame says which neighbours of a document count.
type frame struct {
	bounds [2]bound // the lower and the upper one
	ranged bool     // the documents have to have numbers or times on the axis
	unit   string   // of distances in time
}

type bound struct {
	by       float64 // documents; infinite: unbounded
	distance doc.Raw // on the axis; nil: documents are counted, as for "current"
}

var everything = frame{bounds: [2]bound{{by: math.Inf(-1)}, {by: math.Inf(1)}}}

func (w *windows) frame(v doc.Raw) (f frame, err error) {
	if v.Kind() != doc.KindMap {
		return f, bad(9, "window is a document of documents or range, not %s", show(v))
	}
	var documents, ranged doc.Raw
	err = readOptions(v, 9, map[string]func(doc.Raw) error{"documents": keep(&documents), "range": keep(&ranged), "unit": func(v doc.Raw) error {
		f.unit, _ = v.Str()
		if unitMillis[f.unit] == 0 && f.unit != "month" && f.unit != "quarter" && f.unit != "year" {
			return bad(9, "%s is no unit of time", show(v))
		}
		return nil
	}})
	switch {
	case err != nil:
		return f, err
	case documents != nil && ranged != nil:
		return f, bad(9, "a window has documents or range, not both")
	case ranged == nil && f.unit != "":
		return f, bad(9, "unit is for a range")
	case documents == nil && ranged == nil:
		return everything, nil
	}
	bounds := documents
	if ranged != nil {
		f.ranged, bounds = true, ranged
		if w.axis == nil || w.down {
			code := int32(5339902)
			if w.axis != nil {
				code = 8947401
			}
			return f, bad(code, "a range needs a sortBy of one field that goes up")
		}
	} else if w.sort == nil && !bounds.Equal(array([]doc.Raw{doc.AppendString(nil, "unbounded"), doc.AppendString(nil, "unbounded")})) {
		return f, bad(5339901, "a window of documents needs a sortBy")
	}
	list := elements(bounds)
	if bounds.Kind() != doc.KindArray || len(list) != 2 {
		return f, bad(9, "the bounds of a window are an array of two, not %s", show(bounds))
	}
	for i := range f.bounds {
		word, isText := list[i].Str()
		_, whole := wholeOf(list[i])
		switch {
		case word == "unbounded":
			f.bounds[i].by = math.Inf(2*i - 1)
		case word == "current":
		case isText || !isNumber(list[i]):
			return f, bad(9, `a bound is a number, "current" or "unbounded", not %s`, show(list[i]))
		case !whole && (!f.ranged || f.unit != ""):
			return f, bad(9, "a bound of documents or times is a whole number, not %s", show(list[i]))
		case f.ranged:
			f.bounds[i] = bound{floatOf(list[i]), list[i]}
		default:
			f.bounds[i].by = floatOf(list[i])
		}
	}
	if f.bounds[0].by > f.bounds[1].by {
		return f, bad(5339900, "the lower bound of a window is above the upper one")
	}
	return f, nil
}

// unitMillis has the units of time of fixed length.
var unitMillis = map[string]float64{
	"week":        7 * 24 * 3600 * 1000,
	"day":         24 * 3600 * 1000,
	"hour":        3600 * 1000,
	"minute":      60 * 1000,
	"second":      1000,
	"millisecond": 1,
}

// window are documents that stand side by side: [from, to).
type window struct{ from, to int }

// windows are the documents that count for each one. No end of them moves back.
func (f *frame) windows(p *partition) ([]window, error) {
	out := make([]window, len(p.docs))
	var last window
	for i := range out {
		here := p.at(i)
		switch {
		case f.unit != "" && here.Kind() != doc.KindTime:
			return nil, failed(5429513, "a range with a unit needs times in sortBy, not %s", show(here))
		case f.ranged && f.unit == "" && !isNumber(here):
			return nil, failed(5429414, "a range needs numbers in sortBy, not %s", show(here))
		}
		for side, end := range []*int{&last.from, &last.to} {
			b := f.bounds[side]
			if b.distance == nil {
				*end = int(max(0, min(float64(len(out)), float64(i+side)+b.by)))
				continue
			}
			edge, err := f.away(here, b.distance)
			if err != nil {
				return nil, err
			}
			for *end < len(out) && query.Compare(p.at(*end), edge) < side { // the upper edge counts
				*end++
			}
		}
		out[i] = last
	}
	return out, nil
}

// away is the value at a distance on the axis.
func (f *frame) away(here, distance doc.Raw) (doc.Raw, error) {
	if f.unit != "" {
		return addTime(here, f.unit, distance)
	}
	return plus.of(here, distance)
}

var dateAdd = newFormula(`{"$dateAdd": {"startDate": "$a", "unit": "$b.unit", "amount": "$b.amount"}}`)

func addTime(t doc.Raw, unit string, amount doc.Raw) (doc.Raw, error) {
	return dateAdd.of(t, object("unit", unit, "amount", amount))
}

// function reads {"$sum": "$total", "window": {…}}.
func (w *windows) function(p *parser, v doc.Raw) (out windowed, err error) {
	if v.Kind() != doc.KindMap || v.Len() == 0 {
		return out, bad(9, `expected a function such as {"$sum": "$total"}, not %s`, show(v))
	}
	f, bounded := everything, false
	var name string
	var arg doc.Raw
	for it := v.Iter(); it.Next(); {
		key := string(it.Key())
		switch {
		case key == "window":
			if f, err = w.frame(it.Value()); err != nil {
				return out, err
			}
			bounded = true
		case name == "" && key != "" && key[0] == '$':
			name, arg = key, it.Value()
		default:
			code := int32(9)
			if name == "$rank" || name == "$denseRank" || name == "$documentNumber" {
				code = 5371601
			}
			return out, bad(code, "a field has one function and a window, and not %q", key)
		}
	}
	if read := windowFunctions[name]; read != nil {
		out.values, err = read(w, p, name, arg, f, bounded)
		return out, err
	}
	if !query.IsAccumulator(name) {
		return out, bad(9, "%q is no function of windows that is supported", name)
	}
	out.frame = f
	out.sum, err = query.ParseAccumulator(name, arg, p.env.Query)
	return out, err
}

// accumulate computes one accumulator for every document's window. A window that only grows
// is not read anew.
func accumulate(a *query.Accumulator, p *partition, around []window) field {
	var sum *query.Sum
	var done window
	var value doc.Raw
	charged := 0
	charge := func() error {
		before := charged
		charged = sum.Size() + cap(value)
		return p.charge(charged - before)
	}
	return func(ctx context.Context, i int) (_ doc.Raw, err error) {
		w := around[i]
		if i > 0 && w == done {
			return value, nil
		}
		if sum == nil || w.from != done.from {
			if sum, err = a.Begin(); err != nil {
				return nil, err
			}
			done = window{w.from, w.from}
		}
		for ; done.to < w.to; done.to++ {
			if err := cmp.Or(sum.Add(ctx, p.docs[done.to]), charge(), ctx.Err()); err != nil {
				return nil, err
			}
		}
		value = sum.AppendValue(value[:0])
		return value, charge()
	}
}

// slide is accumulate for windows that move. It adds every document twice at most, however large the
// windows are: a window is the end of a front part, whose ends are all summed up, and a back part that
// grows.
//
//	from ──►           to ──►
//	  │ front[from-begin]  │ back  │
//	begin                 mid     done
func slide(a *query.Accumulator, p *partition, around []window) field {
	var front []doc.Raw
	var back *query.Sum
	var value doc.Raw
	begin, mid, done := 0, 0, 0
	frontBytes, backBytes := 0, 0
	renew := func(ctx context.Context, w window) (err error) {
		front, begin, mid, done = make([]doc.Raw, w.to-w.from), w.from, w.to, w.to
		p.bytes, frontBytes = p.bytes-frontBytes, 0
		for k := len(front) - 1; k >= 0; k-- {
			sum, err := a.Begin()
			if err == nil {
				err = sum.Add(ctx, p.docs[begin+k])
			}
			if err == nil && k+1 < len(front) {
				err = sum.Merge(front[k+1])
			}
			if err != nil {
				return err
			}
			front[k] = sum.State()
			frontBytes += len(front[k]) + valueBytes
			if err := cmp.Or(p.charge(len(front[k])+valueBytes), ctx.Err()); err != nil {
				return err
			}
		}
		back, err = a.Begin()
		return err
	}
	return func(ctx context.Context, i int) (doc.Raw, error) {
		w := around[i]
		if i > 0 && w == around[i-1] {
			return value, nil
		}
		if w.from >= mid { // the front is used up
			if err := renew(ctx, w); err != nil {
				return nil, err
			}
		}
		for ; done < w.to; done++ {
			if err := cmp.Or(back.Add(ctx, p.docs[done]), ctx.Err()); err != nil {
				return nil, err
			}
		}
		sum, err := a.Begin()
		if err == nil && w.from < mid {
			err = sum.Merge(front[w.from-begin])
		}
		if err == nil && done > mid {
			err = sum.Merge(back.State())
		}
		if err != nil {
			return nil, err
		}
		before := backBytes
		value = sum.AppendSlidingValue(value[:0])
		backBytes = back.Size() + cap(value)
		return value, p.charge(backBytes - before)
	}
}
