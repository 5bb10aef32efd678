package query

import (
	"cmp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

// Filter is a parsed filter. It is read only and safe for concurrent use; it refers to the bytes it was parsed from.
type Filter struct {
	root *node
	raw  doc.Raw
	opts Options
	text *Text

	geospatial bool
}

// op is the operator of a node. The order is that in which MongoDB evaluates conditions.
type op uint8

const (
	opAnd op = iota + 1
	opOr

	// Leaves: the test of a value that a path leads to.
	opElemObject // $elemMatch with a filter of documents
	opElemValue  // $elemMatch with tests of the element itself
	opSize
	opEq
	opLte
	opLt
	opGt
	opGte
	opRegex
	opMod
	opExists
	opIn
	opBitsAllSet
	opBitsAllClear
	opBitsAnySet
	opBitsAnyClear
	opType
	opGeo

	opNot // of its only child
	opNor
	opExpr
	opNever
	opSchema
	opText
	opUnknown // only in the result of Within
)

// node is a part of a filter.
type node struct {
	op   op
	path path // of a leaf; without names inside an opElemValue
	kids []*node
	// placed is set on an $or that records which array element matched.
	placed bool
	dated  bool    // an $or that withDates has made
	value  doc.Raw // what to compare with
	class  uint8   // of value
	list   *list   // $in
	re     *pattern
	types  uint32 // $type: bits of typeBit
	div    int64  // $mod
	rem    int64  // $mod; $size
	bits   *bitMask
	geo    *geoTest
	expr   *Expression
	check  *schema
	// implied are the conditions of a $expr that an index can serve.
	implied []*node
	// tables have the kids of a long $or outside $elemMatch and updates.
	tables []*branchTable
}

// ParseFilter reads a filter: a map in canonical bytes (Form2).
func ParseFilter(raw doc.Raw, opts Options) (*Filter, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	if raw == nil {
		raw = doc.EmptyMap()
	}
	if raw.Kind() != doc.KindMap {
		return nil, (*queryPath)(nil).bad(codeBadValue, `a filter is a document such as {"age": {"$gt": 21}}, not %s`, raw.Kind().Phrase())
	}
	p.wholeFilter = true
	root, err := p.filter(nil, raw, 1)
	if err == nil {
		err = p.checkNear(root)
	}
	if err != nil {
		return nil, err
	}
	return &Filter{root: root, raw: raw, text: p.text, opts: p.Options, geospatial: p.geospatial}, nil
}

// ParseFilterJSON reads a filter from JSON, MongoDB's Extended JSON included.
func ParseFilterJSON(text []byte, opts Options) (*Filter, error) {
	raw, err := fromJSON(text)
	if err != nil {
		return nil, err
	}
	return ParseFilter(raw, opts)
}

// Raw is the document that the filter was parsed from.
func (f *Filter) Raw() doc.Raw { return f.raw }

// All reports whether every document matches.
func (f *Filter) All() bool { return f.root.op == opAnd && len(f.root.kids) == 0 }

// IDs returns values of _id, if only documents with one of them can match. The caller may look them up, but must
// still apply the filter.
func (f *Filter) IDs() (ids []doc.Raw, ok bool) {
	if ids, ok = f.root.ids(); f.opts.collator != nil && slices.ContainsFunc(ids, collation.HasText) {
		return nil, false // strings that are not equal may match
	}
	return ids, ok
}

func (n *node) ids() ([]doc.Raw, bool) {
	isID := n.path.kept == keptID && len(n.path.names) == 1
	switch {
	case n.op == opEq && isID && n.class != classNull:
		return []doc.Raw{n.value}, true
	case n.op == opIn && isID && !n.list.hasNull && len(n.list.patterns) == 0:
		return n.list.values, true
	case n.op == opExpr:
		return (&node{op: opAnd, kids: n.implied}).ids()
	case n.op == opOr:
		var all []doc.Raw
		for _, kid := range n.kids {
			ids, ok := kid.ids()
			if !ok {
				return nil, false
			}
			all = append(all, ids...)
		}
		return all, true
	case n.op == opAnd:
		for _, kid := range n.kids {
			if ids, ok := kid.ids(); ok {
				return ids, true
			}
		}
	}
	return nil, false
}

// filter reads a document of conditions, which all must hold.
func (p *parser) filter(at *queryPath, raw doc.Raw, depth int) (*node, error) {
	if err := p.enter(at, depth); err != nil {
		return nil, err
	}
	all := &node{op: opAnd}
	for it := raw.Iter(); it.Next(); {
		name := string(it.Key())
		here := at.field(name)
		n, err := p.condition(here, name, it.Value(), depth)
		if err != nil {
			return nil, err
		}
		if n != nil {
			all.kids = append(all.kids, n)
		}
	}
	return simplify(all), nil
}

// simplify removes an $and or $or around a single condition, and sorts conditions in MongoDB's order of evaluation,
// because the last one that meets an array decides which element a positional $ means. An $or decides that only if it
// is a list of values for one field.
func simplify(n *node) *node {
	if len(n.kids) == 1 && (n.op == opAnd || n.op == opOr) {
		return n.kids[0]
	}
	slices.SortStableFunc(n.kids, func(a, b *node) int {
		return cmp.Or(cmp.Compare(a.op, b.op), strings.Compare(a.path.text, b.path.text))
	})
	if n.op == opOr {
		n.placed = !slices.ContainsFunc(n.kids, func(kid *node) bool { return kid.op != opEq || kid.path.text != n.kids[0].path.text })
	}
	return n
}

// condition parses one field of a filter: an operator without a path, or a path and its conditions. It returns nil if
// the field imposes no condition.
func (p *parser) condition(at *queryPath, name string, v doc.Raw, depth int) (*node, error) {
	if name == "" || name[0] != '$' {
		return p.field(at, name, v, depth)
	}
	switch name {
	case "$and", "$or", "$nor":
		return p.logical(at, name, v, depth)
	case "$comment":
		return nil, nil
	case "$text":
		return p.parseText(at, v)
	case "$expr":
		if p.noExpr && p.inner == 1 {
			return nil, at.bad(codeNotAllowed, "$expr looks at the whole document and cannot stand in a filter of elements")
		}
		if p.inner > 0 {
			return nil, at.bad(codeBadValue, "$expr looks at the whole document and cannot stand inside $elemMatch")
		}
		x, err := p.expression(at, v, depth+1)
		if err != nil {
			return nil, err
		}
		return &node{op: opExpr, expr: &Expression{root: x}, implied: p.implied(x)}, nil
	case "$sampleRate":
		return p.sampleRate(at, v, depth)
	case "$jsonSchema":
		s, err := p.schema(at, v, depth+1)
		if err != nil {
			return nil, err
		}
		s.whole = p.inner == 0
		return &node{op: opSchema, check: s}, nil
	case "$alwaysTrue", "$alwaysFalse":
		if n, ok := wholeNumber(v); !ok || n != 1 {
			return nil, at.bad(codeFailedToParse, "%s wants 1, not %s", name, show(v))
		}
		if name == "$alwaysTrue" {
			return nil, nil
		}
		return &node{op: opNever}, nil
	case "$" + doc.FieldVersion, "$" + doc.FieldCreatedAt, "$" + doc.FieldUpdatedAt:
		if !p.Foreign && p.inner == 0 {
			return p.field(at, name, v, depth)
		}
	case "$ref", "$id", "$db": // fields of a DBRef
		return p.field(at, name, v, depth)
	case "$where", "$function":
		return nil, at.unknown(codeBadValue, name, "")
	}
	return nil, at.bad(codeBadValue, "%s is no operator at the top of a filter: expected a field, $and, $or, $nor, $expr, $jsonSchema or $comment", name)
}

func (p *parser) logical(at *queryPath, name string, v doc.Raw, depth int) (*node, error) {
	n := &node{op: map[string]op{"$and": opAnd, "$or": opOr, "$nor": opNor}[name]}
	if v.Kind() != doc.KindArray || v.Len() == 0 {
		return nil, at.bad(codeBadValue, "%s wants an array of at least one filter, not %s", name, show(v))
	}
	for it, i := v.Iter(), 0; it.Next(); i++ {
		here := at.element(i)
		if it.Value().Kind() != doc.KindMap {
			return nil, here.bad(codeBadValue, "%s wants filters, which are documents, not %s", name, it.Value().Kind().Phrase())
		}
		kid, err := p.filter(here, it.Value(), depth+1)
		if err != nil {
			return nil, err
		}
		n.kids = append(n.kids, kid)
	}
	if err := p.placeText(at, n); err != nil {
		return nil, err
	}
	if n = asList(simplify(n)); name == "$or" && p.inner == 0 && !p.noExpr {
		tabulate(n)
	}
	return n, nil
}

// field parses the conditions on a path.
func (p *parser) field(at *queryPath, name string, v doc.Raw, depth int) (*node, error) {
	where, err := p.parsePath(at, name)
	if err != nil {
		return nil, err
	}
	if isOperators(v, false) {
		return p.tests(at, where, v, depth+1)
	}
	return p.plain(at, where, v)
}

// plain is a path with a value: equality, or a regular expression.
func (p *parser) plain(at *queryPath, where path, v doc.Raw) (*node, error) {
	if v.Kind() == doc.KindRegex {
		return p.regex(at, where, v, nil)
	}
	return p.comparison(at, where, opEq, "$eq", v)
}

// IsOperators reports whether a filter would take a value for a document of operators.
func IsOperators(v doc.Raw) bool { return isOperators(v, false) }

// isOperators reports whether a value is a document of operators. A MongoDB DBRef ({"$ref": …, "$id": …}) is a value.
// If loose is set, so is a document with any one field of a DBRef.
func isOperators(v doc.Raw, loose bool) bool {
	if v.Kind() != doc.KindMap {
		return false
	}
	it := v.Iter()
	if !it.Next() || len(it.Key()) == 0 || it.Key()[0] != '$' {
		return false
	}
	_, ref := doc.Field(v, "$ref")
	_, id := doc.Field(v, "$id")
	_, db := doc.Field(v, "$db")
	if loose {
		return !ref && !id && !db
	}
	return !ref || !id
}

// tests reads a document of operators for a path, which all must hold.
func (p *parser) tests(at *queryPath, where path, v doc.Raw, depth int) (*node, error) {
	if err := p.enter(at, depth); err != nil {
		return nil, err
	}
	if isNear(firstName(v)) {
		return p.near(at, where, v)
	}
	all := &node{op: opAnd}
	for it := v.Iter(); it.Next(); {
		name := string(it.Key())
		here := at.field(name)
		if name == "$options" {
			if _, ok := doc.Field(v, "$regex"); !ok {
				return nil, here.bad(codeBadValue, "$options belongs to a $regex beside it")
			}
			continue
		}
		n, err := p.test(here, where, name, it.Value(), v, depth)
		if err != nil {
			return nil, err
		}
		if n != nil {
			all.kids = append(all.kids, n)
		}
	}
	return simplify(all), nil
}

var testOps = map[string]op{
	"$eq": opEq, "$gt": opGt, "$gte": opGte, "$lt": opLt, "$lte": opLte,
	"$bitsAllSet": opBitsAllSet, "$bitsAllClear": opBitsAllClear,
	"$bitsAnySet": opBitsAnySet, "$bitsAnyClear": opBitsAnyClear,
}

// test reads one operator for a path; beside is the document it stands in.
func (p *parser) test(at *queryPath, where path, name string, v, beside doc.Raw, depth int) (*node, error) {
	switch name {
	case "$eq", "$gt", "$gte", "$lt", "$lte":
		return p.comparison(at, where, testOps[name], name, v)
	case "$ne":
		if v.Kind() == doc.KindRegex {
			return nil, at.bad(codeBadValue, "$ne takes no regular expression: use $not")
		}
		return negated(p.comparison(at, where, opEq, name, v))
	case "$in":
		return p.in(at, where, name, v)
	case "$nin":
		return negated(p.in(at, where, name, v))
	case "$not":
		switch {
		case v.Kind() == doc.KindRegex:
			return negated(p.regex(at, where, v, nil))
		case v.Kind() != doc.KindMap:
			return nil, at.bad(codeBadValue, "$not wants a document of operators or a regular expression, not %s", v.Kind().Phrase())
		case v.Len() == 0:
			return nil, at.bad(codeBadValue, "$not wants at least one operator")
		}
		return negated(p.tests(at, where, v, depth+1))
	case "$exists":
		n := &node{op: opExists, path: where}
		if !truth(v) {
			return negated(n, nil)
		}
		return n, nil
	case "$type":
		types, err := p.types(at, v)
		return &node{op: opType, path: where, types: types}, err
	case "$size":
		return p.size(at, where, v)
	case "$mod":
		return p.mod(at, where, v)
	case "$regex":
		return p.regex(at, where, v, beside)
	case "$all":
		return p.all(at, where, v, depth)
	case "$elemMatch":
		return p.elemMatch(at, where, v, depth)
	case "$bitsAllSet", "$bitsAllClear", "$bitsAnySet", "$bitsAnyClear":
		return p.bits(at, where, testOps[name], name, v)
	case "$comment":
		return nil, nil
	case "$geoWithin", "$within", "$geoIntersects":
		return p.region(at, where, name, v, beside)
	case "$near", "$nearSphere", "$geoNear", "$maxDistance", "$minDistance":
		return nil, at.bad(codeBadValue, "$near or $nearSphere must be the first operator of its field, before $minDistance and $maxDistance")
	}
	return nil, at.bad(codeBadValue, "%q is no operator of a field", name)
}

func negated(n *node, err error) (*node, error) {
	if err != nil {
		return nil, err
	}
	return &node{op: opNot, kids: []*node{n}}, nil
}

func (p *parser) comparison(at *queryPath, where path, op op, name string, v doc.Raw) (*node, error) {
	switch kind := v.Kind(); {
	case kind == doc.KindUndefined:
		return nil, at.bad(codeBadValue, "nothing can be compared with undefined")
	case kind == doc.KindRegex && op != opEq:
		return nil, at.bad(codeBadValue, "%s takes no regular expression", name)
	}
	p.noteText(containsText(v))
	return withDates(&node{op: op, path: where, value: p.collated(v), class: classOf(v)}, v), nil
}

func (p *parser) size(at *queryPath, where path, v doc.Raw) (*node, error) {
	n, ok := wholeNumber(v)
	if !ok || n < 0 {
		return nil, at.bad(codeBadValue, "$size wants a whole number from 0, not %s", show(v))
	}
	return &node{op: opSize, path: where, rem: n}, nil
}

func (p *parser) mod(at *queryPath, where path, v doc.Raw) (*node, error) {
	if v.Kind() != doc.KindArray || v.Len() != 2 {
		return nil, at.bad(codeBadValue, "$mod wants an array of a divisor and a remainder, not %s", show(v))
	}
	n := &node{op: opMod, path: where}
	first, _ := doc.Element(v, 0)
	second, _ := doc.Element(v, 1)
	var ok, ok2 bool
	n.div, ok = truncated(first)
	n.rem, ok2 = truncated(second)
	switch {
	case !ok:
		return nil, at.element(0).bad(codeBadValue, "the divisor must be a number of at most 64 bits, not %s", show(first))
	case !ok2:
		return nil, at.element(1).bad(codeBadValue, "the remainder must be a number of at most 64 bits, not %s", show(second))
	case n.div == 0:
		return nil, at.element(0).bad(codeBadValue, "the divisor cannot be 0")
	}
	return n, nil
}

func (p *parser) all(at *queryPath, where path, v doc.Raw, depth int) (*node, error) {
	if v.Kind() != doc.KindArray {
		return nil, at.bad(codeBadValue, "$all wants an array, not %s", v.Kind().Phrase())
	}
	if v.Len() == 0 {
		return &node{op: opNever}, nil
	}
	n := &node{op: opAnd}
	elements := false // the list is one of $elemMatch
	for it, i := v.Iter(), 0; it.Next(); i++ {
		here, v := at.element(i), it.Value()
		if err := p.enter(here, depth); err != nil {
			return nil, err
		}
		inner, isElem := doc.Field(v, "$elemMatch")
		if i == 0 {
			elements = isElem && firstName(v) == "$elemMatch"
		}
		var kid *node
		var err error
		switch {
		case elements && !isElem:
			return nil, here.bad(codeBadValue, "$all wants values, or $elemMatch only, not both")
		case elements && v.Len() > 1:
			return nil, here.bad(codeBadValue, "$elemMatch must stand alone in an element of $all")
		case elements:
			kid, err = p.elemMatch(here.field("$elemMatch"), where, inner, depth+1)
		case isOperators(v, false):
			return nil, here.bad(codeBadValue, "$all takes values and no operators but $elemMatch, not %s", firstName(v))
		default:
			kid, err = p.plain(here, where, v)
		}
		if err != nil {
			return nil, err
		}
		n.kids = append(n.kids, kid)
	}
	return simplify(n), nil
}

func firstName(v doc.Raw) string {
	it := v.Iter()
	it.Next()
	return string(it.Key())
}

func (p *parser) elemMatch(at *queryPath, where path, v doc.Raw, depth int) (*node, error) {
	if v.Kind() != doc.KindMap {
		return nil, at.bad(codeBadValue, "$elemMatch wants a document, not %s", v.Kind().Phrase())
	}
	p.inner++
	defer func() { p.inner-- }()
	n := &node{op: opElemObject, path: where}
	var kid *node
	var err error
	switch name := firstName(v); {
	case isOperators(v, true) && name != "$and" && name != "$or" && name != "$nor" && name != "$where" && name != "$expr" && name != "$jsonSchema" && name != "$alwaysTrue" && name != "$alwaysFalse":
		n.op = opElemValue
		kid, err = p.tests(at, path{}, v, depth+1)
	default:
		kid, err = p.filter(at, v, depth+1)
	}
	if err != nil {
		return nil, err
	}
	n.kids = []*node{kid}
	return n, nil
}
