package query

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// Grouping is a parsed $group: the expression for the group key, and the fields that are computed from each group's
// documents. It is read only and safe for concurrent use.
type Grouping struct {
	id     *expr
	names  []string
	fields []*Accumulator
	places []int      // of each field in a group's sums, or in its rest
	sums   int        // how many fields are in sums
	before []rowStage // see unwind.go
	raw    doc.Raw
	opts   Options

	firstKey bool // see WithFirstKey
}

// ParseGrouping reads a $group: {"_id": "$country", "people": {"$sum": "$population"}}.
func ParseGrouping(raw doc.Raw, opts Options) (*Grouping, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	return p.grouping(raw)
}

func (p *parser) grouping(raw doc.Raw) (_ *Grouping, err error) {
	var top *queryPath
	if raw.Kind() != doc.KindMap {
		return nil, top.bad(15947, `a group is a document such as {"_id": "$country", "n": {"$count": {}}}, not %s`, show(raw))
	}
	g := &Grouping{raw: raw, opts: p.Options}
	for it := raw.Iter(); it.Next(); {
		name := string(it.Key())
		at := top.field(name)
		if name == doc.FieldID {
			if g.id, err = p.groupID(at, it.Value()); err != nil {
				return nil, err
			}
			continue
		}
		a, err := p.accumulator(at, name, it.Value())
		if err != nil {
			return nil, err
		}
		place := len(g.fields) - g.sums
		if a.op.isSum {
			place = g.sums
			g.sums++
		}
		g.names, g.fields, g.places = append(g.names, name), append(g.fields, a), append(g.places, place)
	}
	if g.id == nil {
		return nil, top.bad(15955, "a group needs the field _id, which tells groups apart (null: all documents are one)")
	}
	return g, nil
}

// groupID parses the group key.
func (p *parser) groupID(at *queryPath, v doc.Raw) (*expr, error) {
	if v.Kind() == doc.KindMap && v.Len() > 0 && firstName(v)[:min(1, len(firstName(v)))] != "$" {
		for it := v.Iter(); it.Next(); {
			if len(it.Key()) == 0 {
				return nil, at.bad(15998, "the name of a field is empty")
			}
			if kind := it.Value().Kind(); isNumber(it.Value()) || kind == doc.KindBool {
				return nil, at.field(string(it.Key())).bad(17390, "a group's _id has expressions: write {$literal: %s} for the value itself", show(it.Value()))
			}
		}
	}
	return p.expression(at, v, 1)
}

// Raw is the document that the grouping was parsed from.
func (g *Grouping) Raw() doc.Raw { return g.raw }

// WithFirstKey returns an Ordered grouping. Of _ids that are equal, as "a" and "A" can be, the first document's names
// the group.
func (g *Grouping) WithFirstKey() *Grouping {
	ordered := *g
	ordered.firstKey = true
	return &ordered
}

// Ordered reports whether the result depends on the order of the documents.
func (g *Grouping) Ordered() bool {
	return g.firstKey || slices.ContainsFunc(g.fields, func(a *Accumulator) bool {
		switch a.op.name {
		case "$first", "$last", "$firstN", "$lastN", "$push", "$concatArrays", "$mergeObjects":
			return true
		}
		return false
	})
}

// TakesFirstBy reports whether the groups are the values of a path, and have nothing but $first accumulators.
func (g *Grouping) TakesFirstBy(path string) bool {
	other := slices.ContainsFunc(g.fields, func(a *Accumulator) bool { return a.op.name != "$first" })
	return g.before == nil && g.id.shape == shapeField && g.id.path.text == path && !other
}

// IgnoresDuplicates reports whether a document changes nothing if an earlier one had the same values in the
// fields that the grouping reads.
func (g *Grouping) IgnoresDuplicates() bool {
	other := slices.ContainsFunc(g.fields, func(a *Accumulator) bool {
		return a.op.name != "$min" && a.op.name != "$max" || a.of.shape != shapeField
	})
	return g.before == nil && g.id.shape == shapeField && !other
}

// Groups gathers the groups of documents. It is for one goroutine.
type Groups struct {
	// Overflow is called after each row of a grouping that unwinds, and may Flush the groups. If it is nil,
	// a document with too many rows fails with CodeQueryTooLarge.
	Overflow func() error

	groupTable
	by    *Grouping
	size  int
	fixed int // of size: the part that partials do not have

	m    matcher // for one document after the other
	rows int     // that the current document was unwound into
	// written has groups by their _ids as documents have them, which saves making their keys. It has
	// the first maxWritten short ones, and is of no use if the groups are more.
	written map[string]*group
	// pushed has the bytes that large lists of $push and $concatArrays had when they were flushed.
	pushed map[pushedList]int
	queue  rowQueue
}

type pushedList struct {
	key   string
	field int
}

const (
	maxWritten      = 4096
	maxWrittenBytes = 64
	maxSumState     = 64 // bytes
)

// Begin gives an empty gathering.
func (g *Grouping) Begin() *Groups {
	return &Groups{by: g, written: map[string]*group{}}
}

// Len is the number of groups.
func (g *Groups) Len() int {
	g.drain()
	return len(g.all)
}

// Size is about how many bytes the groups take.
func (g *Groups) Size() int { return g.size }

// Weight is about how many bytes the partials of the groups have, and at least a quarter of Size.
func (g *Groups) Weight() int { return max(g.size-g.fixed, g.size/4) }

// Adopt takes all groups from another gathering, if this one has none. It reports whether it has done so.
func (g *Groups) Adopt(from *Groups) bool {
	if len(g.all) > 0 || g.by != from.by {
		return false
	}
	from.drain()
	g.groupTable, from.groupTable = from.groupTable, g.groupTable
	g.written, from.written = from.written, g.written
	g.size, g.fixed = from.size, from.fixed
	from.size, from.fixed = 0, 0
	return true
}

// Add takes a document.
func (g *Groups) Add(body doc.Raw, meta doc.Meta) error {
	return g.AddContext(context.Background(), body, meta)
}

// AddContext is Add that ends with the context's error when the context ends.
func (g *Groups) AddContext(ctx context.Context, body doc.Raw, meta doc.Meta) (err error) {
	m := &g.m
	m.next(body, &meta, &g.by.opts)
	m.eval.ctx = ctx
	if g.by.before == nil {
		err = g.add(m)
	} else {
		g.rows, m.eval.loops = 0, 1
		err = g.addRows(m, g.by.before)
	}
	if m.eval.tier > 0 || len(body) > keepBuffer {
		m.end()
	}
	return err
}

func (g *Groups) add(m *matcher) error {
	id, err := m.eval.run(g.by.id)
	if err != nil {
		return err
	}
	if nullish(id) {
		id = null
	}
	if g.queuesRows() {
		return g.enqueue(&m.eval, id)
	}
	one, err := g.find(&m.eval, id)
	if err != nil {
		return err
	}
	for i, a := range g.by.fields {
		if a.op.isSum { // its size is fixed
			v, err := m.eval.run(a.of)
			if err != nil {
				return err
			}
			one.sums[g.by.places[i]].addNumber(v)
			continue
		}
		t := g.tally(one, i)
		before, start := t.size(), m.eval.mark()
		if err := a.take(m, t); err != nil {
			return err
		}
		m.eval.release(start)
		grown := t.size() - before
		// The caller accounts for the groups after each document, which many accumulators may copy.
		if g.size += grown; !m.eval.charge(max(grown, 0)) {
			return m.eval.err
		}
	}
	return nil
}

// Flush forgets the groups, after the caller has stored their partials to merge them later. It fails
// if the merged value of a group is already certain to be too large.
func (g *Groups) Flush() error {
	g.drain()
	for _, one := range g.all {
		for i := range g.by.fields {
			list, ok := g.tally(one, i).(*listTally)
			if !ok || len(list.all) < keepBuffer {
				continue
			}
			if g.pushed == nil {
				g.pushed = map[pushedList]int{}
			}
			at := pushedList{string(one.key), i}
			g.pushed[at] += len(list.all)
			if err := g.by.fields[i].tooLarge(g.pushed[at]); err != nil {
				return err
			}
		}
	}
	g.size, g.fixed = 0, 0
	g.groupTable, g.written = groupTable{}, map[string]*group{}
	return nil
}

// tally returns a group's state of the field with an index.
func (g *Groups) tally(one *group, field int) tally {
	if g.by.fields[field].op.isSum {
		return &one.sums[g.by.places[field]]
	}
	return one.rest[g.by.places[field]]
}

// find gives the group of an _id.
func (g *Groups) find(e *evaluator, id doc.Raw) (*group, error) {
	few := len(g.all) <= maxWritten
	if few {
		if one := g.written[string(id)]; one != nil {
			return one, nil
		}
	}
	start := len(e.buf)
	one, err := g.findKey(e.groupKey(id), id)
	if err == nil && few && len(id) <= maxWrittenBytes && len(g.written) < maxWritten {
		g.written[string(id)] = one
	}
	e.buf = e.buf[:start]
	return one, err
}

// groupKey appends the key of an _id to the evaluator's buffer, and returns it.
func (e *evaluator) groupKey(id doc.Raw) []byte {
	collated := e.collated(id)
	from := len(e.buf)
	e.buf = doc.AppendOrderedKey(e.buf, collated)
	return e.buf[from:]
}

// findKey gives the group of a key, which it begins if there is none.
func (g *Groups) findKey(key []byte, id doc.Raw) (*group, error) {
	s := g.slot(key)
	if s.group != nil {
		if !bytes.Equal(id, s.group.id) && !g.by.Ordered() { // otherwise the first document names the group
			s.group.named(id)
		}
		return s.group, nil
	}
	rest := make([]tally, 0, len(g.by.fields)-g.by.sums)
	for _, a := range g.by.fields {
		if a.op.isSum {
			continue
		}
		t, err := a.tally(id)
		if err != nil {
			return nil, err
		}
		rest = append(rest, t)
		g.size += t.size() + 16
	}
	one := g.insert(s, key, id, g.by.sums)
	one.rest = rest
	for i, a := range g.by.fields {
		if a.op.isSum {
			one.sums[g.by.places[i]].mean = a.op.name == "$avg"
		}
	}
	g.size += 2*len(key) + len(id) + 120 + g.by.sums*(sumBytes+16)
	g.fixed += len(key) + 110 + g.by.sums*(sumBytes+16-maxSumState)
	return one, nil
}

// named takes another _id of the group, which is equal. Of equal ones that are written differently,
// as 1 and 1.0, the same stays whatever the order is in which documents come.
func (g *group) named(id doc.Raw) {
	if bytes.Compare(id, g.id) < 0 {
		g.id = bytes.Clone(id)
	}
}

// Partial is a group as a value, which Merge of another gathering takes:
//
//	[key, _id, state …]
func (g *Groups) Partial(dst []byte, i int) []byte {
	g.drain()
	one := g.all[i]
	dst = append(doc.AppendBytes(doc.AppendArrayHead(dst, 2+len(g.by.fields)), one.key), one.id...)
	for k := range g.by.fields {
		dst = g.tally(one, k).state(dst)
	}
	return dst
}

// PartialKey is the key of a group that Partial made. Keys are equal for equal _ids.
func PartialKey(partial doc.Raw) []byte {
	v, _ := doc.Element(partial, 0)
	key, _ := v.Bytes()
	return key
}

// Merge adds a partial group from another Groups, whose documents come after those that were already added.
func (g *Groups) Merge(partial doc.Raw) error {
	g.drain()
	if partial.Kind() != doc.KindArray || partial.Len() != 2+len(g.by.fields) {
		return (*queryPath)(nil).failed(1, "a group of another node cannot be read")
	}
	parts := partial.Iter()
	parts.Next()
	key, _ := parts.Value().Bytes()
	parts.Next()
	one, err := g.findKey(key, parts.Value())
	if err != nil {
		return err
	}
	var e *evaluator // sums need none
	if len(one.rest) > 0 {
		m := newMatcher(doc.EmptyMap(), doc.Meta{}, &g.by.opts)
		defer m.done()
		e = &m.eval
	}
	for k, a := range g.by.fields {
		parts.Next()
		t := g.tally(one, k)
		before := t.size()
		if err := t.merge(e, a, parts.Value()); err != nil {
			return err
		}
		g.size += t.size() - before
	}
	return nil
}

// Sort puts the groups in the order of their keys.
func (g *Groups) Sort() {
	g.drain()
	slices.SortFunc(g.all, func(a, b *group) int { return bytes.Compare(a.key, b.key) })
}

// Result is the document of a group.
func (g *Groups) Result(i int) doc.Raw {
	g.drain()
	one := g.all[i]
	m := newMatcher(doc.EmptyMap(), doc.Meta{}, &g.by.opts)
	defer m.done()
	out := append(doc.AppendString(doc.AppendMapHead(nil, 1+len(g.by.names)), doc.FieldID), one.id...)
	for k, a := range g.by.fields {
		out = g.tally(one, k).value(doc.AppendString(out, g.by.names[k]), &m.eval, a)
	}
	return out
}
