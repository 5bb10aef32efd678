package query

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// IndexOrder is the last field of a sort that gives the order in which MongoDB scans an index:
//
//	{"tags": 1, "at": -1, "$index": {"collation": {"locale": "simple"}, "min": ["b", 7]}}
//
// Such a sort has the index's collation, whatever the query's is. A document with arrays takes the position of its
// first key within the scan's bounds, which are min or else follow from the filter (Sort.Within). No document fails
// the sort. Only an index without arrays serves a sort, so the planner can treat it as any other.
const IndexOrder = "$index"

const (
	// maxIndexOrderKey is the length at which keys are truncated, because a shard group would reject longer ones.
	maxIndexOrderKey = 512 << 10
	// maxBoundsSteps is how many conditions are tested for the keys of a document. Later keys count as within bounds.
	maxBoundsSteps = 1 << 20
)

type indexOrder struct {
	min    []byte // a sort key; nil: none
	filter *node  // nil: none
}

// IndexSort returns the sort for a scan of an index. fields is a sort, and min has a value for each field or is nil.
func IndexSort(fields doc.Ordered, collation doc.Raw, min []doc.Raw) (doc.Raw, error) {
	var options doc.Ordered
	if collation != nil {
		options = append(options, doc.E{Name: "collation", Value: collation})
	}
	if min != nil {
		options = append(options, doc.E{Name: "min", Value: min})
	}
	encoded := doc.EmptyMap()
	if options != nil {
		var err error
		if encoded, err = doc.Form2.Marshal(options); err != nil {
			return nil, err
		}
	}
	return doc.Form2.Marshal(append(slices.Clip(fields), doc.E{Name: IndexOrder, Value: encoded}))
}

// readIndexOrder reads the value of IndexOrder, after the sort's keys.
func (s *Sort) readIndexOrder(at *queryPath, v doc.Raw) (err error) {
	collation, _ := doc.Field(v, "collation")
	min, hasMin := doc.Field(v, "min")
	if v.Kind() != doc.KindMap || hasMin && (min.Kind() != doc.KindArray || min.Len() != len(s.keys)) {
		return at.bad(codeBadValue, "expected a collation, and as min a value for each field, not %s", show(v))
	}
	if s.opts.collator, err = newCollator(collation); err != nil {
		return err
	}
	s.index = &indexOrder{}
	e := evaluator{collator: s.opts.collator}
	for i, value := range items(min) {
		s.index.min = s.keys[i].append(s.index.min, e.collated(value))
	}
	return nil
}

// Within returns an IndexSort with the bounds of a filter, and any other sort as it is. s may be nil.
func (s *Sort) Within(f *Filter) *Sort {
	if s == nil || s.index == nil || s.index.min != nil || f.All() || !f.Order().Same(s.opts.collator) {
		return s
	}
	bounded := *s
	bounded.index = &indexOrder{filter: f.root}
	return &bounded
}

// indexKey is arrayKey for an IndexSort. Unlike MongoDB, idb indexes two unrelated arrays of a document, with a key
// for each combination. The first combination has the first key of each field.
func (s *Sort) indexKey(m *matcher, dst []byte) ([]byte, error) {
	key, err := s.arrayKey(m, dst)
	if err == nil {
		return key, nil
	}
	for i := range s.keys {
		one := Sort{keys: s.keys[i : i+1], index: &indexOrder{filter: s.index.filter}}
		if dst, err = one.arrayKey(m, dst); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

// boundsCheck tests the keys of one document.
type boundsCheck struct {
	*Sort
	m     *matcher
	steps int
}

// contain reports whether a key is within the bounds. values are its fields. An ordinary sort has no bounds.
func (b *boundsCheck) contain(key []byte, values []cursor) bool {
	switch {
	case b.index == nil:
		return true
	case b.index.filter == nil:
		return bytes.Compare(key, b.index.min) >= 0
	}
	collated := len(b.m.eval.buf)
	ok := b.allows(b.index.filter, "", values)
	b.m.eval.buf = b.m.eval.buf[:collated]
	return ok
}

// allows reports whether no condition on an indexed field excludes a key. prefix is the path of an $elemMatch.
func (b *boundsCheck) allows(n *node, prefix string, values []cursor) bool {
	b.steps++
	switch {
	case b.steps > maxBoundsSteps:
		return true
	case n.op == opAnd:
		return !slices.ContainsFunc(n.kids, func(kid *node) bool { return !b.allows(kid, prefix, values) })
	case n.op == opOr:
		return slices.ContainsFunc(n.kids, func(kid *node) bool { return b.allows(kid, prefix, values) })
	case n.op == opElemObject:
		return b.allows(n.kids[0], prefix+n.path.text+".", values)
	}
	// The other elements of a matching array satisfy a negation too, so it excludes nothing.
	i := slices.IndexFunc(b.keys, func(k sortKey) bool { return k.path.text == prefix+n.path.text })
	if i < 0 {
		return true
	}
	switch n.op {
	case opElemValue:
		return b.m.match(n.kids[0], orNull(values[i].at))
	case opEq, opLt, opLte, opGt, opGte, opIn, opRegex, opType:
		return b.m.test(n, values[i].at)
	}
	return true
}
