package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/geo"
)

// Predicate is the part of a filter that indexes can serve. Every document that matches the filter satisfies it; the
// reverse does not hold.
type Ask struct {
	Kind AskKind
	Path string    // of a comparison, as an index definition writes it (path.indexed)
	In   []doc.Raw // the operands: one value, except for PredIn
	Of   []Ask     // the children of PredAnd and PredOr; for PredNot, the negated comparison
	// Loose is set on a PredType if the filter also tests the value, as $mod does.
	Loose bool
	// Element is shared by the comparisons of one $elemMatch; nil: the comparison is in none.
	Element *Element
	// Region is that of a geospatial condition on RegionPath. Its Kind is PredNone, because only geospatial indexes
	// serve it.
	Region     *geo.Region
	RegionPath string
}

// Element is an element of an array that satisfies several comparisons.
type Element struct {
	Path  string   // of the array
	Paths []string // of the comparisons
}

// PredicateKind is the operator of a Predicate.
type AskKind uint8

// The kinds.
const (
	AskNothing AskKind = iota // no index can serve the condition
	AskAll                    // all of Of hold
	AskAny                    // at least one of Of holds
	AskEqual
	AskLess
	AskLessOrEqual
	AskGreater
	AskGreaterOrEqual
	AskIn     // the path has one of the values
	AskExists // the path exists
	AskPrefix // the path has a string that begins with the value, or a regular expression
	AskType   // the path has a value of one of the named types
	AskNot    // no value of the path satisfies Of[0]; with an Element, that element does not
)

// Predicate returns the filter's predicate. whole is set if the filter has no further conditions: a document that
// satisfies the predicate then matches, provided that the path meets no array.
func (f *Filter) Ask() (ask Ask, whole bool) {
	if f.opts.collator != nil {
		return Ask{}, false // strings that are not equal may match
	}
	return f.root.ask()
}

// CollatedPredicate is Predicate for a filter with a collation. Its strings are the filter's collation keys (package
// collation), as in an index with the same collation.
func (f *Filter) AskCollated() (ask Ask, whole bool) { return f.root.ask() }

var askKinds = map[op]AskKind{
	opEq: AskEqual, opLt: AskLess, opLte: AskLessOrEqual, opGt: AskGreater, opGte: AskGreaterOrEqual, opIn: AskIn, opExists: AskExists, opType: AskType,
}

func (n *node) ask() (ask Ask, whole bool) {
	if n.dated { // the times of a stored document are dates
		return n.kids[0].ask()
	}
	switch n.op {
	case opExpr:
		if len(n.implied) > 0 {
			ask, _ = (&node{op: opAnd, kids: n.implied}).ask()
		}
		return ask, false
	case opAnd, opOr:
		ask, whole = Ask{Kind: AskAll, Of: make([]Ask, 0, len(n.kids))}, true
		if n.op == opOr {
			ask.Kind = AskAny
		}
		for _, kid := range n.kids {
			one, all := kid.ask()
			whole = whole && all
			ask.Of = append(ask.Of, one)
		}
		return ask, whole
	case opElemObject, opElemValue:
		return n.askElement(""), false
	case opNot, opNor:
		ask, whole = Ask{Kind: AskAll}, true
		for _, kid := range n.kids {
			one, all := Ask{}, false
			if len(kid.path.names) > 0 {
				one, all = kid.askNegated()
			}
			ask.Of, whole = append(ask.Of, one), whole && all
		}
		return ask, whole
	}
	if len(n.path.names) == 0 {
		return Ask{}, false
	}
	if n.op == opGeo {
		return n.askRegion(n.path.indexed()), false
	}
	return n.askLeaf()
}

// elementPredicate returns the predicate of an $elemMatch on an array that lies below prefix. It omits null and paths
// with numbers, because the index keys for those come from other elements.
func (n *node) askElement(prefix string) Ask {
	ask := Ask{Kind: AskAll}
	array, ok := n.path.indexedBelow(prefix)
	if !ok {
		return ask
	}
	element := &Element{Path: array}
	for tests := slices.Clone(n.kids); len(tests) > 0; tests = tests[1:] {
		switch kid := tests[0]; kid.op {
		case opAnd:
			tests = append(tests, kid.kids...)
		case opElemObject, opElemValue:
			if len(kid.path.names) > 0 {
				ask.Of = append(ask.Of, kid.askElement(array))
			}
		case opOr:
			or := Ask{Kind: AskAny}
			for i := range kid.kids {
				or.Of = append(or.Of, (&node{path: n.path, kids: kid.kids[i : i+1]}).askElement(prefix))
			}
			ask.Of = append(ask.Of, or)
		case opGeo:
			ask.Of = append(ask.Of, kid.askRegion(kid.path.indexedBelow(array)))
		case opNot:
			// Only of the element itself: one that is not an object may have no key for its fields.
			if one, _ := kid.kids[0].askNegated(); n.op == opElemValue && one.Kind == AskNot {
				one.Path, one.Element = array, element
				ask.Of = append(ask.Of, one)
			}
		case opEq, opLt, opLte, opGt, opGte, opIn, opRegex, opType, opExists:
			one, _ := kid.askLeaf()
			one.Path, ok = kid.path.indexedBelow(array)
			if !ok || one.Kind == AskNothing || slices.ContainsFunc(one.In, isUnbounded) {
				continue
			}
			if one.Kind != AskExists { // which bounds no field
				one.Element, element.Paths = element, append(element.Paths, one.Path)
			}
			ask.Of = append(ask.Of, one)
		}
	}
	return ask
}

// negatedPredicate returns the predicate for the negation of a comparison.
func (n *node) askNegated() (ask Ask, whole bool) {
	of, whole := n.askLeaf()
	if of.Kind == AskNothing || of.Kind == AskPrefix || of.Kind == AskType {
		return Ask{}, false // other values have keys in the same ranges
	}
	if of.Kind != AskEqual && of.Kind != AskIn && slices.ContainsFunc(of.In, isUnbounded) {
		return Ask{}, false
	}
	return Ask{Kind: AskNot, Path: of.Path, Of: []Ask{of}}, whole
}

// isUnbounded reports whether a comparison with a value may hold for a missing field or a whole array.
func isUnbounded(v doc.Raw) bool {
	kind := v.Kind()
	return kind == doc.KindNull || kind == doc.KindMinKey || kind == doc.KindMaxKey || kind == doc.KindArray
}

// indexedBelow returns the path below a prefix, as an index definition writes it. ok is false if it has a number.
func (p *path) indexedBelow(prefix string) (text string, ok bool) {
	switch {
	case len(p.names) == 0:
		return prefix, prefix != ""
	case slices.Max(p.index) >= 0:
		return "", false
	case prefix == "":
		return p.indexed()
	}
	return prefix + "." + p.text, true
}

// indexed returns the path as an index definition writes it, where a document's own _version is $_version. ok is
// false for metadata that no index has.
func (p *path) indexed() (text string, ok bool) {
	if p.kept != keptNothing {
		return p.text, p.kept == keptID || p.isTime()
	}
	switch name := p.names[0]; {
	case name == doc.FieldVersion || name == doc.FieldCreatedAt || name == doc.FieldUpdatedAt:
		return "$" + strings.TrimPrefix(p.text, "$"), true
	case strings.HasPrefix(name, "$_"): // a field of that very name
		return "", false
	}
	return p.text, true
}

var (
	bitTypes = numberTypes | typesNamed("binData")
	// operandTypes are the types of the values that can satisfy an operator.
	operandTypes = map[op]uint32{
		opRegex: typesNamed("string", "symbol", "regex"), opMod: numberTypes,
		opBitsAllSet: bitTypes, opBitsAllClear: bitTypes, opBitsAnySet: bitTypes, opBitsAnyClear: bitTypes,
	}
)

func typesNamed(names ...string) (types uint32) {
	for i := range typeNames {
		if slices.Contains(names, typeNames[i].name) {
			types |= 1 << i
		}
	}
	return types
}

// leafPredicate returns the predicate of a comparison. That of a comparison of an array element itself has no path.
func (n *node) askLeaf() (ask Ask, whole bool) {
	kind, types := askKinds[n.op], n.types
	if n.op == opRegex && len(n.re.prefix) > 0 {
		kind = AskPrefix
	} else if operandTypes[n.op] != 0 {
		kind, types = AskType, operandTypes[n.op]
	}
	ask, ok := Ask{Kind: kind}, true
	if len(n.path.names) > 0 {
		ask.Path, ok = n.path.indexed()
	}
	if kind == AskNothing || !ok {
		return Ask{}, false
	}
	switch kind {
	case AskType:
		ask.Loose = n.op != opType
		for i := range typeNames {
			if types&(1<<i) != 0 {
				ask.In = append(ask.In, doc.AppendString(nil, typeNames[i].name))
			}
		}
		return ask, false
	case AskExists:
		return ask, false
	case AskPrefix:
		ask.In = []doc.Raw{doc.AppendText(nil, n.re.prefix)}
		return ask, false
	case AskIn:
		if len(n.list.patterns) > 0 {
			return Ask{}, false
		}
		ask.In = n.list.values
	default:
		ask.In = []doc.Raw{n.value}
	}
	return ask, true
}

// SortField is a field of a sort.
type SortField struct {
	Path string
	Down bool
}

// Fields returns the fields of the sort. ok is false if it orders by anything but the documents' stored values, so
// that no index can provide the order.
func (s *Sort) Fields() (fields []SortField, ok bool) { return s.FieldsIn(nil) }

// FieldsIn is Fields for an index with a collation, which must be the sort's.
func (s *Sort) FieldsIn(order *collation.Order) (fields []SortField, ok bool) {
	if !order.Same(s.opts.collator) {
		return nil, false
	}
	for i := range s.keys {
		if s.keys[i].meta != "" {
			return nil, false
		}
		text, ok := s.keys[i].path.indexed()
		if !ok {
			return nil, false
		}
		fields = append(fields, SortField{text, s.keys[i].down})
	}
	return fields, true
}
