package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"sort"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// countEach is what buckets have if they do not say.
var countEach = object("count", object("$sum", int64(1)))

// readBucket makes a $group of a $bucket.
func readBucket(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(40201, `expected a document of groupBy and boundaries, not %s`, show(spec))
	}
	keys, err := query.NewKeys(p.env.Query)
	if err != nil {
		return nil, err
	}
	var by, bounds, other, output doc.Raw
	err = readOptions(spec, 40197, map[string]func(doc.Raw) error{
		"groupBy":    func(v doc.Raw) error { by = v; return checkBy(v, 40202) },
		"boundaries": keepParsed(&bounds, func(v doc.Raw) (doc.Raw, error) { return p.boundaries(v, keys) }),
		"default":    keepParsed(&other, func(v doc.Raw) (doc.Raw, error) { return p.constant(v, 40195) }),
		"output":     keepKind(&output, doc.KindMap, 40196, "output is a document of accumulators"),
	})
	if err != nil {
		return nil, err
	}
	if by == nil || bounds == nil {
		return nil, bad(40198, "it needs groupBy and boundaries")
	}
	list := elements(bounds)
	if len(list)*len(by) > api.MaxDocumentBytes { // each bucket gets a copy of the expression
		return nil, bad(codeMemoryLimit, "groupBy is too long for %d boundaries (compute it in a $set before)", len(list))
	}
	lowest, highest := list[0], list[len(list)-1]
	if other != nil && sameType(other, lowest) && compareBy(keys, other, lowest) >= 0 && compareBy(keys, other, highest) < 0 {
		return nil, bad(40199, "default lies within the boundaries: %s", show(other))
	}
	literal := func(v doc.Raw) doc.Raw { return object("$literal", v) }
	var branches []doc.Raw
	for i := range list[1:] {
		within := object("$and", []doc.Raw{object("$gte", []doc.Raw{by, literal(list[i])}), object("$lt", []doc.Raw{by, literal(list[i+1])})})
		branches = append(branches, object("case", within, "then", literal(list[i])))
	}
	choice := object("branches", branches)
	if other != nil {
		choice = object("branches", branches, "default", literal(other))
	}
	group, err := withOutput(object("$switch", choice), output)
	if err != nil {
		return nil, err
	}
	return then(p, readGroup, group, object(doc.FieldID, int64(1)))
}

// withOutput is a $group by an _id with the fields of a bucket's output.
func withOutput(id, output doc.Raw) (doc.Raw, error) {
	if output == nil {
		output = countEach
	}
	group := append(doc.AppendString(doc.AppendMapHead(nil, 1+output.Len()), doc.FieldID), id...)
	for it := output.Iter(); it.Next(); {
		if string(it.Key()) == doc.FieldID {
			return nil, bad(15948, "output cannot have the field _id")
		}
		group = append(doc.AppendText(group, it.Key()), it.Value()...)
	}
	return group, nil
}

// checkBy refuses what is no expression of a document's fields.
func checkBy(v doc.Raw, code int32) error {
	text, isText := v.Str()
	if isText && len(text) > 0 && text[0] == '$' || v.Kind() == doc.KindMap {
		return nil
	}
	return bad(code, `groupBy is a field such as "$age", or an expression, not %s`, show(v))
}

// constant evaluates an expression that is the same for all documents.
func (p *parser) constant(v doc.Raw, code int32) (doc.Raw, error) {
	x, err := query.ParseExpression(v, p.env.Query)
	if err != nil {
		return nil, err
	}
	c, ok := x.Constant()
	if !ok || c == nil {
		return nil, bad(code, "expected a constant, not %s", show(v))
	}
	return c, nil
}

// compareBy compares two values under the collation of keys.
func compareBy(keys *query.Keys, a, b doc.Raw) int {
	return bytes.Compare(keys.Append(nil, a), keys.Append(nil, b))
}

func (p *parser) boundaries(v doc.Raw, keys *query.Keys) (doc.Raw, error) {
	if v.Kind() != doc.KindArray {
		return nil, bad(40200, "boundaries is an array of values, not %s", show(v))
	}
	var all []doc.Raw
	for it := v.Iter(); it.Next(); {
		c, err := p.constant(it.Value(), 40191)
		if err != nil {
			return nil, err
		}
		if n := len(all); n > 0 && !sameType(all[n-1], c) {
			return nil, bad(40193, "all boundaries are of one type, and not %s beside %s", show(c), show(all[n-1]))
		} else if n > 0 && compareBy(keys, all[n-1], c) >= 0 {
			return nil, bad(40194, "the boundaries must rise, and %s comes behind %s", show(c), show(all[n-1]))
		}
		all = append(all, c)
	}
	if len(all) < 2 {
		return nil, bad(40192, "there must be at least 2 boundaries, there are %d", len(all))
	}
	return array(all), nil
}

// sameType says that two values are of a type within which values compare: all numbers are.
func sameType(a, b doc.Raw) bool {
	return isNumber(a) && isNumber(b) || a.Kind() == b.Kind()
}

// autoBucket is a $bucketAuto.
type autoBucket struct {
	by      *query.Expression
	keys    *query.Keys
	group   *query.Grouping
	buckets int64
	series  series // nil: boundaries are values of documents
}

func readBucketAuto(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(40240, "expected a document of groupBy and buckets, not %s", show(spec))
	}
	b := &autoBucket{}
	var by, output doc.Raw
	err := readOptions(spec, 40245, map[string]func(doc.Raw) error{
		"groupBy": func(v doc.Raw) error { by = v; return checkBy(v, 40239) },
		"buckets": func(v doc.Raw) error {
			n, ok := wholeOf(v)
			switch {
			case !isNumber(v):
				return bad(40241, "buckets is a number, not %s", show(v))
			case !ok || n != int64(int32(n)):
				return bad(40242, "buckets is a whole number of 32 bits, not %s", show(v))
			case n <= 0:
				return bad(40243, "buckets must be above 0, not %d", n)
			}
			b.buckets = n
			return nil
		},
		"output": keepKind(&output, doc.KindMap, 40244, "output is a document of accumulators"),
		"granularity": func(v doc.Raw) error {
			name, ok := v.Str()
			if !ok {
				return bad(40261, "granularity is a string, not %s", show(v))
			}
			if b.series = seriesOf(name); b.series == nil {
				return bad(40257, "there is no series of preferred numbers %q", name)
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	if by == nil || b.buckets == 0 {
		return nil, bad(40246, "it needs groupBy and buckets")
	}
	if b.by, err = query.ParseExpression(by, p.env.Query); err != nil {
		return nil, err
	}
	if b.keys, err = query.NewKeys(p.env.Query); err != nil {
		return nil, err
	}
	if output.Len() == 0 { // unlike in $bucket
		output = nil
	}
	group, err := withOutput(doc.AppendNull(nil), output)
	if err != nil {
		return nil, err
	}
	if b.group, err = query.ParseGrouping(group, p.env.Query); err != nil {
		return nil, err
	}
	return func(env *Env, from Source) Source {
		s := &buckets{of: b}
		s.sorted = sortedByKey(env, &each{from, s.withValue}, func(_ context.Context, d doc.Raw) ([]byte, error) {
			return b.keys.Append(nil, valueAt(d, []string{"v"})), nil
		})
		return s
	}, nil
}

// buckets puts documents in order, and then into buckets of about equal size.
type buckets struct {
	*sorted
	of     *autoBucket
	begun  bool
	count  int64
	number int64 // of the next bucket
	next   bucketed
	upper  doc.Raw // the last bucket's max
}

// bucketed is a document with what it is put in order by; no value: there is none.
type bucketed struct{ value, doc doc.Raw }

func (b *buckets) Next(ctx context.Context) (doc.Raw, error) {
	if !b.begun {
		b.begun = true
		if err := b.advance(ctx); err != nil {
			return nil, err
		}
	}
	if b.next.value == nil {
		b.Close()
		return nil, nil
	}
	return b.fill(ctx)
}

// withValue counts a document, and returns it as d beside the value v by which it is sorted.
func (b *buckets) withValue(ctx context.Context, d doc.Raw) (doc.Raw, error) {
	v, err := b.of.by.EvalContext(ctx, d, doc.Meta{})
	if err != nil {
		return nil, err
	}
	if v == nil {
		v = doc.AppendNull(nil)
	}
	if b.of.series != nil {
		switch f := floatOf(v); {
		case !isNumber(v):
			return nil, failed(40258, "with a granularity groupBy must be a number, not %s", show(v))
		case f != f:
			return nil, failed(40259, "with a granularity groupBy cannot be NaN")
		case f < 0:
			return nil, failed(40260, "with a granularity groupBy cannot be below 0, as %s", show(v))
		}
	}
	b.count++
	return object("v", v, "d", d), nil
}

func (b *buckets) advance(ctx context.Context) error {
	x, err := b.item(ctx)
	whole := doc.Raw(bytes.Clone(x.doc))
	b.next.value, _ = doc.Field(whole, "v")
	b.next.doc, _ = doc.Field(whole, "d")
	return err
}

func (b *buckets) fill(ctx context.Context) (doc.Raw, error) {
	b.number++
	size := max(1, int64(math.Round(float64(b.count)/float64(b.of.buckets))))
	groups := b.of.group.Begin()
	least, most := b.next.value, b.next.value
	memory := stageMemory{env: b.sorter.memory.env}
	defer memory.free()
	take := func() error {
		most = b.next.value
		if err := cmp.Or(groups.AddContext(ctx, b.next.doc, doc.Meta{}), memory.reserve(groups.Size()), ctx.Err()); err != nil {
			return err
		}
		return b.advance(ctx)
	}
	for n := int64(0); b.next.value != nil && (n < size || b.number == b.of.buckets); n++ {
		if err := take(); err != nil {
			return nil, err
		}
	}
	upper := most
	if b.of.series != nil {
		upper = b.of.series.above(most)
	}
	for b.next.value != nil {
		c := compareBy(b.of.keys, b.next.value, upper)
		if b.of.series == nil && c != 0 || b.of.series != nil && c >= 0 {
			break
		}
		if err := take(); err != nil {
			return nil, err
		}
	}
	if b.of.series == nil && b.next.value != nil {
		upper = b.next.value
	}
	if b.of.series != nil {
		if least = b.of.series.below(least); b.upper != nil {
			least = b.upper
		}
	}
	b.upper = upper
	return setPath(groups.Result(0), []string{doc.FieldID}, object("min", least, "max", upper)), nil
}

func (b *buckets) Close() {
	b.sorted.Close()
	b.begun, b.next = true, bucketed{}
}

// series are preferred numbers from 1 up to 10, in order; those of other magnitudes follow.
// An empty series has the powers of 2.
type series []float64

// renard are the Renard series R80; every second one is R40, and so on. ISO 3 rounds them.
var renard = series{
	1.00, 1.03, 1.06, 1.09, 1.12, 1.15, 1.18, 1.22, 1.25, 1.28, 1.32, 1.36, 1.40, 1.45, 1.50, 1.55, 1.60, 1.65, 1.70, 1.75,
	1.80, 1.85, 1.90, 1.95, 2.00, 2.06, 2.12, 2.18, 2.24, 2.30, 2.36, 2.43, 2.50, 2.58, 2.65, 2.72, 2.80, 2.90, 3.00, 3.07,
	3.15, 3.25, 3.35, 3.45, 3.55, 3.65, 3.75, 3.87, 4.00, 4.12, 4.25, 4.37, 4.50, 4.62, 4.75, 4.87, 5.00, 5.15, 5.30, 5.45,
	5.60, 5.75, 6.00, 6.15, 6.30, 6.50, 6.70, 6.90, 7.10, 7.30, 7.50, 7.75, 8.00, 8.25, 8.50, 8.75, 9.00, 9.25, 9.50, 9.75,
}

func seriesOf(name string) series {
	every := func(all series, n int) (out series) {
		for i := 0; i < len(all); i += n {
			out = append(out, all[i])
		}
		return out
	}
	e24 := series{1.0, 1.1, 1.2, 1.3, 1.5, 1.6, 1.8, 2.0, 2.2, 2.4, 2.7, 3.0, 3.3, 3.6, 3.9, 4.3, 4.7, 5.1, 5.6, 6.2, 6.8, 7.5, 8.2, 9.1}
	e192 := make(series, 192) // IEC 60063
	for i := range e192 {
		e192[i] = math.Round(100*math.Pow(10, float64(i)/192)) / 100
	}
	e192[185] = 9.20
	return map[string]series{
		"R5":        {1, 1.6, 2.5, 4, 6.3},
		"R10":       every(renard, 8),
		"R20":       every(renard, 4),
		"R40":       every(renard, 2),
		"R80":       renard,
		"1-2-5":     {1, 2, 5},
		"E6":        every(e24, 4),
		"E12":       every(e24, 2),
		"E24":       e24,
		"E48":       every(e192, 4),
		"E96":       every(e192, 2),
		"E192":      e192,
		"POWERSOF2": {},
	}[name]
}

// above is the least preferred number above a value, below the greatest one below it. Zero
// stays.
func (s series) above(v doc.Raw) doc.Raw { return s.near(v, true) }
func (s series) below(v doc.Raw) doc.Raw { return s.near(v, false) }

func (s series) near(v doc.Raw, up bool) doc.Raw {
	f := floatOf(v)
	if f == 0 || math.IsInf(f, 0) {
		return v
	}
	out := 0.0
	if len(s) == 0 {
		if out = math.Exp2(math.Floor(math.Log2(f))); up {
			for out <= f {
				out *= 2
			}
		} else if out == f {
			out /= 2
		}
	} else {
		power := math.Floor(math.Log10(f)) - 2 // s has up to three digits
		at := func(i int) float64 {
			p := power + math.Floor(float64(i)/float64(len(s)))
			n := math.Round(s[i%len(s)] * 100)
			if p < 0 {
				return n / math.Pow(10, -p)
			}
			return n * math.Pow(10, p)
		}
		power-- // begin one magnitude lower
		i := sort.Search(4*len(s), func(i int) bool { return at(i) > f })
		if !up {
			i = sort.Search(4*len(s), func(i int) bool { return at(i) >= f }) - 1
		}
		out = at(i)
	}
	if len(s) == 0 && v.Kind() != doc.KindFloat && out == math.Trunc(out) && math.Abs(out) < 1<<53 {
		return doc.AppendInt(nil, int64(out))
	}
	return doc.AppendFloat(nil, out)
}
