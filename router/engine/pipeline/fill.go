package pipeline

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// partitionBy reads an array of the names of fields, and makes an expression of them.
func partitionBy(v doc.Raw) (doc.Raw, error) {
	if v.Kind() != doc.KindArray {
		return nil, bad(14, "partitionByFields is an array of the names of fields, not %s", show(v))
	}
	var names []any
	for it := v.Iter(); it.Next(); {
		name, ok := it.Value().Str()
		if !ok {
			return nil, bad(14, "partitionByFields has the names of fields, not %s", show(it.Value()))
		}
		if _, err := fieldPath(name); err != nil {
			return nil, err
		}
		names = append(names, bytesName(len(names)), "$"+name)
	}
	return object(names...), nil
}

func bytesName(i int) string { return "f" + string(rune('a'+i%26)) + string(rune('a'+i/26%26)) }

// readFill makes a $setWindowFields and a $set of a $fill.
func readFill(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(14, "expected a document of sortBy and output, not %s", show(spec))
	}
	var by, sort, output doc.Raw
	err := readOptions(spec, 40415, map[string]func(doc.Raw) error{
		"partitionBy": keep(&by), "sortBy": keep(&sort), "output": keep(&output),
		"partitionByFields": keepParsed(&by, partitionBy),
	})
	if err != nil {
		return nil, err
	}
	if output.Kind() != doc.KindMap || output.Len() == 0 {
		return nil, bad(40414, "it needs output: a document of fields")
	}
	var neighbours, values []any
	for it := output.Iter(); it.Next(); {
		name := string(it.Key())
		how, value := "", doc.Raw(nil)
		if it.Value().Kind() != doc.KindMap || it.Value().Len() != 1 {
			return nil, bad(6050202, `%s has {"value": …} or {"method": …}, not %s`, name, show(it.Value()))
		}
		if err := readOptions(it.Value(), 40415, map[string]func(doc.Raw) error{"value": keep(&value), "method": text("method", &how, 14)}); err != nil {
			return nil, err
		}
		switch {
		case value != nil:
			values = append(values, name, object("$ifNull", []doc.Raw{doc.AppendString(nil, "$"+name), value}))
		case how == "locf":
			neighbours = append(neighbours, name, object("$locf", "$"+name))
		case how == "linear":
			neighbours = append(neighbours, name, object("$linearFill", "$"+name))
		default:
			return nil, bad(6050202, "the method is linear or locf, not %q", how)
		}
	}
	var all []stage
	if neighbours != nil {
		s, err := readWindows(p, object("partitionBy", by, "sortBy", sort, "output", object(neighbours...)))
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	if values != nil {
		s, err := readSet(p, object(values...))
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return func(env *Env, from Source) Source {
		for _, s := range all {
			from = s(env, from)
		}
		return from
	}, nil
}

// densifying is a $densify: it makes documents where values are missing.
type densifying struct {
	field     []string
	by        *query.Expression // nil: all documents are one partition
	names     [][]string        // of the partition's fields
	step      doc.Raw
	unit      string // of steps in time
	low, high doc.Raw
	full      bool // every partition has the values of all
	keys      *query.Keys
}

func readDensify(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(5733401, "expected a document of field and range, not %s", show(spec))
	}
	d := &densifying{}
	var ranged doc.Raw
	err := readOptions(spec, 40415, map[string]func(doc.Raw) error{
		"field": keepPath("field", &d.field, 14),
		"partitionByFields": func(v doc.Raw) error {
			by, err := partitionBy(v)
			if err != nil || v.Len() == 0 {
				return err
			}
			for it := v.Iter(); it.Next(); {
				t, _ := it.Value().Str()
				path, _ := fieldPath(t)
				d.names = append(d.names, path)
			}
			d.by, err = query.ParseExpression(by, p.env.Query)
			return err
		},
		"range": keep(&ranged),
	})
	if err != nil {
		return nil, err
	}
	if d.field == nil || ranged.Kind() != doc.KindMap {
		return nil, bad(40414, "it needs field, and range: a document of step and bounds")
	}
	var bounds doc.Raw
	err = readOptions(ranged, 40415, map[string]func(doc.Raw) error{"step": keep(&d.step), "bounds": keep(&bounds), "unit": text("unit", &d.unit, 14)})
	if err != nil {
		return nil, err
	}
	if !isNumber(d.step) || floatOf(d.step) <= 0 {
		return nil, bad(5733401, "step is a number above 0, not %s", show(d.step))
	}
	if _, whole := wholeOf(d.step); d.unit != "" && !whole {
		return nil, bad(6586400, "a step in time is a whole number, not %s", show(d.step))
	}
	switch word, _ := bounds.Str(); {
	case word == "full":
		d.full = true
	case word == "partition":
	case bounds.Kind() == doc.KindArray && bounds.Len() == 2:
		d.low, _ = doc.Element(bounds, 0)
		d.high, _ = doc.Element(bounds, 1)
		if !d.fits(d.low) || !d.fits(d.high) || query.Compare(d.low, d.high) > 0 {
			return nil, bad(5733402, "the bounds are two numbers, or two times with a unit, that rise, not %s", show(bounds))
		}
	default:
		return nil, bad(5946802, `the bounds are "full", "partition" or an array of two, not %s`, show(bounds))
	}
	if d.keys, err = query.NewKeys(p.env.Query); err != nil {
		return nil, err
	}
	return func(env *Env, from Source) Source {
		s := &dense{of: d}
		s.sorted = sortedByKey(env, from, s.keyOf)
		return s
	}, nil
}

// fits says whether a value can be on the way from one step to the next.
func (d *densifying) fits(v doc.Raw) bool {
	if d.unit != "" {
		return v.Kind() == doc.KindTime
	}
	return isNumber(v)
}

func (d *densifying) next(v doc.Raw) (doc.Raw, error) {
	if d.unit != "" {
		return addTime(v, d.unit, d.step)
	}
	return plus.of(v, d.step)
}

// dense gives the documents in order, and those that are missing between them.
type dense struct {
	*sorted
	of    *densifying
	begun bool
	low   doc.Raw // of all values
	high  doc.Raw

	part   []byte  // the partition's key; nil: none is open
	fields doc.Raw // its fields
	due    doc.Raw // the value of the next document that may have to be made
	next   item    // the next document
	made   int
}

// maxMade is how many documents a $densify makes, as in MongoDB.
const maxMade = 500_000

// keyOf returns a document's partition and value as its sort key, and notes the range of all values.
func (s *dense) keyOf(ctx context.Context, d doc.Raw) ([]byte, error) {
	part := []byte{}
	if s.of.by != nil {
		v, err := s.of.by.EvalContext(ctx, d, doc.Meta{})
		if err != nil {
			return nil, err
		}
		part = s.of.keys.Append(part, v)
	}
	v := valueAt(d, s.of.field)
	if !isNull(v) && !s.of.fits(v) {
		return nil, failed(5733201, "$densify steps from number to number, or with a unit from time to time, and not over %s", show(v))
	}
	if !isNull(v) && (s.low == nil || query.Compare(v, s.low) < 0) {
		s.low = bytes.Clone(v)
	}
	if !isNull(v) && (s.high == nil || query.Compare(v, s.high) > 0) {
		s.high = bytes.Clone(v)
	}
	key := append([]byte{byte(len(part) >> 24), byte(len(part) >> 16), byte(len(part) >> 8), byte(len(part))}, part...)
	return s.of.keys.Append(key, v), nil
}

func (s *dense) advance(ctx context.Context) error {
	x, err := s.item(ctx)
	s.next = item{bytes.Clone(x.key), bytes.Clone(x.doc)}
	return err
}

func (s *dense) Next(ctx context.Context) (doc.Raw, error) {
	if !s.begun {
		s.begun = true
		if err := s.advance(ctx); err != nil {
			return nil, err
		}
		if s.next.doc == nil && s.of.by == nil {
			s.begin(make([]byte, 4), nil) // no documents at all are a partition, too
		}
	}
	for {
		var part []byte
		if s.next.doc != nil {
			part = partitionOf(s.next.key)
		}
		if s.part != nil && !bytes.Equal(part, s.part) { // the partition ends here
			if s.due != nil && s.wanted() {
				return s.make()
			}
			s.part, s.due = nil, nil
		}
		if s.next.doc == nil {
			s.Close()
			return nil, nil
		}
		v := valueAt(s.next.doc, s.of.field)
		if s.part == nil {
			s.begin(part, v)
		}
		if !isNull(v) && s.due != nil {
			switch c := query.Compare(s.due, v); {
			case c < 0 && s.wanted():
				return s.make()
			case c == 0:
				if err := s.step(); err != nil {
					return nil, err
				}
			}
		} else if !isNull(v) && s.due == nil && s.of.low == nil && !s.of.full {
			s.due = v
			continue
		}
		d := s.next.doc
		return d, s.advance(ctx)
	}
}

func (s *dense) begin(part []byte, first doc.Raw) {
	s.part, s.fields = bytes.Clone(part), doc.EmptyMap()
	for _, path := range s.of.names {
		if v := valueAt(s.next.doc, path); v != nil {
			s.fields = setPath(s.fields, path, v)
		}
	}
	switch {
	case s.of.low != nil:
		s.due = s.of.low
	case s.of.full:
		s.due = s.low
	case !isNull(first):
		s.due = first
	}
}

// wanted says whether the due value lies within the bounds.
func (s *dense) wanted() bool {
	switch {
	case s.of.high != nil:
		return query.Compare(s.due, s.of.high) < 0
	case s.of.full:
		return query.Compare(s.due, s.high) <= 0
	}
	return s.next.doc != nil && bytes.Equal(partitionOf(s.next.key), s.part)
}

func (s *dense) step() (err error) {
	s.due, err = s.of.next(s.due)
	return err
}

func (s *dense) make() (doc.Raw, error) {
	if s.made++; s.made > maxMade {
		return nil, failed(5897900, "$densify would make more than %d documents (take larger steps)", maxMade)
	}
	d := setPath(s.fields, s.of.field, s.due)
	return d, s.step()
}

func (s *dense) Close() {
	s.sorted.Close()
	s.begun, s.part, s.due, s.next = true, nil, nil, item{}
}
