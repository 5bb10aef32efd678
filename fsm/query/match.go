package query

import (
	"bytes"
	"context"
	"sync"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// matcher runs one query over one document. Its memory is kept for the next.
type matcher struct {
	body    doc.Raw
	meta    doc.Meta
	ranked  doc.Raw // the $meta values; nil: the document has none
	foreign bool
	scratch []byte  // what the database keeps, as a value
	shown   doc.Raw // the whole document, built on first use
	whole   []byte  // memory for shown
	pairs   []pair  // memory of a projector
	eval    evaluator

	// position is the index of the element that the last path with an array in it
	// matched at; -1: none. The projection $ shows it.
	position int
	err      error // of an expression or a regular expression; it ends the match
}

var matchers = sync.Pool{New: func() any { return new(matcher) }}

func newMatcher(body doc.Raw, meta doc.Meta, opts *Options) *matcher {
	m := matchers.Get().(*matcher)
	m.next(body, &meta, opts)
	return m
}

// next advances to a document.
func (m *matcher) next(body doc.Raw, meta *doc.Meta, opts *Options) {
	m.body, m.shown, m.err, m.foreign, m.position = body, nil, nil, opts.Foreign, -1
	if m.ranked = MetaValues(body); m.ranked != nil {
		m.body, _ = SplitMeta(body)
	}
	// Field by field: a copy of the whole waits for the caller's writes, a tenth of the time of a $group.
	m.meta.ID, m.meta.Version, m.meta.Created, m.meta.Updated = meta.ID, meta.Version, meta.Created, meta.Updated
	m.eval.begin(m, opts)
}

// done gives the matcher back to those that others take.
func (m *matcher) done() {
	m.end()
	matchers.Put(m)
}

// end lets go of the document.
func (m *matcher) end() {
	m.body, m.meta, m.ranked, m.shown, m.err = nil, doc.Meta{}, nil, nil, nil
	if cap(m.whole) > keepBuffer {
		m.whole = nil
	}
	m.eval.end()
}

// keepPairs keeps the memory of a projector for the next one.
func (m *matcher) keepPairs(pairs []pair) {
	if cap(pairs) > keepBuffer/itemBytes {
		pairs = nil
	}
	clear(pairs)
	m.pairs = pairs[:0]
}

// Match reports whether a document matches, given its body and its metadata. Without an ID in meta, body is the whole
// document. An error comes from an expression that fails on this document.
func (f *Filter) Match(body doc.Raw, meta doc.Meta) (bool, error) {
	ok, _, err := f.MatchAt(body, meta)
	return ok, err
}

// MatchAt also returns the index of the array element that matched, which the positional projection and updates use.
// It is -1 if no condition met an array.
func (f *Filter) MatchAt(body doc.Raw, meta doc.Meta) (ok bool, position int, err error) {
	return f.MatchContext(context.Background(), body, meta)
}

// MatchContext is MatchAt that ends with the context's error when the context ends.
func (f *Filter) MatchContext(ctx context.Context, body doc.Raw, meta doc.Meta) (ok bool, position int, err error) {
	if f.All() {
		return true, -1, nil
	}
	m := newMatcher(body, meta, &f.opts)
	m.eval.ctx = ctx
	ok = m.match(f.root, body)
	position, err = m.position, m.failure()
	m.done()
	if err != nil || !ok {
		return false, -1, err
	}
	return true, position, nil
}

// failure is the error that has ended the match, if any.
func (m *matcher) failure() error {
	if m.eval.err != nil {
		return m.eval.err
	}
	return m.err
}

// kept returns the value of a system field. It is valid until the next call.
func (m *matcher) kept(which kept) (doc.Raw, bool) {
	whole := m.meta.ID == ""
	switch which {
	case keptID:
		if whole {
			return doc.Field(m.body, doc.FieldID)
		}
		if id, ok := doc.BodyID(m.body); ok {
			return id, true
		}
		m.scratch = doc.AppendIDValue(m.scratch[:0], m.meta.ID)
		return m.scratch, true
	case keptVersion:
		if m.meta.Version == 0 && whole {
			return doc.Field(m.body, doc.FieldVersion)
		}
		m.scratch = doc.AppendInt(m.scratch[:0], int64(m.meta.Version))
		return m.scratch, m.meta.Version != 0
	case keptCreated:
		if m.meta.Created == 0 && whole {
			return doc.Field(m.body, doc.FieldCreatedAt)
		}
		m.scratch = doc.AppendTime(m.scratch[:0], m.meta.Created.Time())
		return m.scratch, m.meta.Created != 0
	default:
		if m.meta.Updated == 0 && whole {
			return doc.Field(m.body, doc.FieldUpdatedAt)
		}
		m.scratch = doc.AppendTime(m.scratch[:0], m.meta.Updated.Time())
		return m.scratch, m.meta.Updated != 0
	}
}

// document returns the whole document as clients see it.
func (m *matcher) document() doc.Raw {
	switch {
	case m.shown != nil:
	case m.meta.ID == "":
		m.shown = m.body
	case m.foreign:
		m.whole = doc.AppendForeign(m.whole[:0], m.meta.ID, m.body)
		m.shown = m.whole
	default:
		m.whole = doc.Form2.AppendDocument(m.whole[:0], m.meta, m.body)
		m.shown = m.whole
	}
	return m.shown
}

// match reports whether a node holds for v, which is the document or, inside $elemMatch, an element.
func (m *matcher) match(n *node, v doc.Raw) bool {
	switch n.op {
	case opAnd:
		for _, kid := range n.kids {
			if !m.match(kid, v) {
				return false
			}
		}
		return true
	case opOr:
		if n.tables != nil {
			return m.matchTables(n, v)
		}
		position := m.position
		for _, kid := range n.kids {
			if m.match(kid, v) {
				if !n.placed {
					m.position = position
				}
				return true
			}
			if m.err != nil {
				return false
			}
		}
		return false
	case opNor, opNot:
		// What does not match has no position.
		position := m.position
		for _, kid := range n.kids {
			if m.match(kid, v) || m.err != nil {
				m.position = position
				return false
			}
		}
		m.position = position
		return true
	case opText:
		return true
	case opNever:
		return false
	case opExpr:
		before := m.eval.mark()
		result, err := m.eval.run(n.expr.root)
		if m.eval.release(before); err != nil {
			m.err = err
			return false
		}
		return truth(result)
	}
	if !m.eval.spend(stepWork/8 + len(v)) {
		return false
	}
	var ok bool
	keys := len(m.eval.buf) // of a collation
	switch {
	case n.op == opSchema:
		ok = n.check.matches(m, v)
	case len(n.path.names) == 0:
		ok = m.test(n, v) // of an element itself
	default:
		ok = m.follow(n, v, 0)
	}
	m.eval.buf = m.eval.buf[:keys]
	return ok
}

// follow tests the values to which the path leads in an object, from part on. If v is an array (an element that
// $elemMatch tests), a name that is a number also leads into it.
func (m *matcher) follow(n *node, v doc.Raw, part int) bool {
	last := len(n.path.names) - 1
	for ; ; part++ {
		var ok bool
		if part == 0 && n.path.kept != keptNothing {
			v, ok = m.kept(n.path.kept)
		} else {
			v, ok = member(v, n.path.names[part], n.path.index[part])
		}
		if !ok {
			return m.test(n, nil)
		}
		switch v.Kind() {
		case doc.KindArray:
			return m.followArray(n, v, part+1)
		case doc.KindMap:
		default:
			if part < last {
				v = nil
			}
			return m.test(n, v)
		}
		if part == last {
			return m.test(n, v)
		}
	}
}

// followArray tests what the names from part on lead to in an array's elements,
// and the array itself where the path ends at it.
func (m *matcher) followArray(n *node, array doc.Raw, part int) bool {
	if part == len(n.path.names) {
		if n.op != opSize && n.op != opElemObject && n.op != opElemValue {
			i := 0
			for it := array.Iter(); it.Next(); i++ {
				if m.test(n, it.Value()) {
					m.position = i
					return true
				}
			}
		}
		return !mutant.On(mutant.QueryArrayWhole) && m.test(n, array)
	}
	index := n.path.index[part]
	i := 0
	for it := array.Iter(); it.Next(); i++ {
		v := it.Value()
		kind := v.Kind()
		if kind == doc.KindMap && m.follow(n, v, part) {
			m.position = i
			return true
		}
		if i != index {
			continue
		}
		ok := false
		switch {
		case part+1 == len(n.path.names):
			ok = m.test(n, v)
		case kind == doc.KindMap:
			ok = m.follow(n, v, part+1)
		case kind == doc.KindArray:
			ok = m.followArray(n, v, part+1)
		}
		if ok {
			return true
		}
	}
	return false
}

// test applies a leaf's test to one value; nil is a missing value.
func (m *matcher) test(n *node, v doc.Raw) bool {
	switch n.op {
	case opEq:
		return n.equals(m.eval.collated(v))
	case opLt, opLte, opGt, opGte:
		return n.compares(m.eval.collated(v))
	case opIn:
		return n.list.has(m, v)
	case opRegex:
		return m.err == nil && m.eval.poll() && n.re.matchesValue(m, v)
	case opExists:
		return v != nil
	case opType:
		return v != nil && n.types&typeBit(v) != 0
	case opGeo:
		return m.eval.poll() && n.geo.holdsAt(m, v)
	case opSize:
		return v.Kind() == doc.KindArray && int64(v.Len()) == n.rem
	case opMod:
		x, ok := truncated(v)
		return ok && (n.div == -1 && n.rem == 0 || n.div != -1 && x%n.div == n.rem)
	case opBitsAllSet, opBitsAllClear, opBitsAnySet, opBitsAnyClear:
		return n.bits.test(n.op, v)
	case opElemObject, opElemValue:
		if v.Kind() != doc.KindArray {
			return false
		}
		i := 0
		for it := v.Iter(); it.Next(); i++ {
			element := it.Value()
			if n.op == opElemObject {
				if kind := element.Kind(); kind != doc.KindMap && kind != doc.KindArray {
					continue
				}
			}
			if m.match(n.kids[0], element) {
				m.position = i
				return true
			}
		}
		return false
	}
	return m.match(n, v) // an $and or $not of tests
}

func (n *node) equals(v doc.Raw) bool {
	if v == nil {
		return n.class == classNull && !mutant.On(mutant.QueryMissing)
	}
	if mutant.On(mutant.QueryOrder) {
		return doc.Compare(v, n.value) == 0
	}
	if mutant.On(mutant.QueryNumberRound) && n.class == classNumber && classOf(v) == classNumber {
		a, _ := numberOf(v)
		b, _ := numberOf(n.value)
		return a.float() == b.float()
	}
	if bytes.Equal(v, n.value) {
		return true
	}
	// Only some classes have equal values that are not equal bytes.
	class := classOf(v)
	return class == n.class && (class == classNumber || class == classMap || class == classArray || class == classString || class == classBytes) &&
		doc.CompareOrdered(v, n.value) == 0
}

func (n *node) compares(v doc.Raw) bool {
	class := classOf(v)
	if class != n.class && !mutant.On(mutant.QueryClasses) {
		switch n.class {
		case classNull:
			return class == classMissing && (n.op == opLte || n.op == opGte)
		case classMinKey:
			return n.op == opGt || n.op == opGte
		case classMaxKey:
			return n.op == opLt || n.op == opLte
		}
		return false
	}
	if class == classNumber && (isNaN(v) || isNaN(n.value)) {
		return (n.op == opLte || n.op == opGte) && isNaN(v) && isNaN(n.value)
	}
	switch c := doc.CompareOrdered(v, n.value); n.op {
	case opLt:
		return c < 0
	case opLte:
		return c <= 0
	case opGt:
		return c > 0
	default:
		return c >= 0
	}
}
