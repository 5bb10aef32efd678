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
type Predicate struct {
	Kind PredicateKind
	Path string      // of a comparison, as an index definition writes it (path.indexed)
	In   []doc.Raw   // the operands: one value, except for PredIn
	Of   []Predicate // the children of PredAnd and PredOr; for PredNot, the negated comparison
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
type PredicateKind uint8

// The kinds.
const (
	PredNone PredicateKind = iota // no index can serve the condition
	PredAnd                       // all of Of hold
	PredOr                        // at least one of Of holds
	PredEqual
	PredLess
	PredLessOrEqual
	PredGreater
	PredGreaterOrEqual
	PredIn     // the path has one of the values
	PredExists // the path exists
	PredPrefix // the path has a string that begins with the value, or a regular expression
	PredType   // the path has a value of one of the named types
	PredNot    // no value of the path satisfies Of[0]; with an Element, that element does not
)

// Predicate returns the filter's predicate. whole is set if the filter has no further conditions: a document that
// satisfies the predicate then matches, provided that the path meets no array.
func (f *Filter) Predicate() (pred Predicate, whole bool) {
	if f.opts.collator != nil {
		return Predicate{}, false // strings that are not equal may match
	}
	return f.root.predicate()
}

// CollatedPredicate is Predicate for a filter with a collation. Its strings are the filter's collation keys (package
// collation), as in an index with the same collation.
func (f *Filter) CollatedPredicate() (pred Predicate, whole bool) { return f.root.predicate() }

var predicateKinds = map[op]PredicateKind{
	opEq: PredEqual, opLt: PredLess, opLte: PredLessOrEqual, opGt: PredGreater, opGte: PredGreaterOrEqual, opIn: PredIn, opExists: PredExists, opType: PredType,
}

func (n *node) predicate() (pred Predicate, whole bool) {
	if n.dated { // the times of a stored document are dates
		return n.kids[0].predicate()
	}
	switch n.op {
	case opExpr:
		if len(n.implied) > 0 {
			pred, _ = (&node{op: opAnd, kids: n.implied}).predicate()
		}
		return pred, false
	case opAnd, opOr:
		pred, whole = Predicate{Kind: PredAnd, Of: make([]Predicate, 0, len(n.kids))}, true
		if n.op == opOr {
			pred.Kind = PredOr
		}
		for _, kid := range n.kids {
			one, all := kid.predicate()
			whole = whole && all
			pred.Of = append(pred.Of, one)
		}
		return pred, whole
	case opElemObject, opElemValue:
		return n.elementPredicate(""), false
	case opNot, opNor:
		pred, whole = Predicate{Kind: PredAnd}, true
		for _, kid := range n.kids {
			one, all := Predicate{}, false
			if len(kid.path.names) > 0 {
				one, all = kid.negatedPredicate()
			}
			pred.Of, whole = append(pred.Of, one), whole && all
		}
		return pred, whole
	}
	if len(n.path.names) == 0 {
		return Predicate{}, false
	}
	if n.op == opGeo {
		return n.regionPredicate(n.path.indexed()), false
	}
	return n.leafPredicate()
}

// elementPredicate returns the predicate of an $elemMatch on an array that lies below prefix. It omits null and paths
// with numbers, because the index keys for those come from other elements.
func (n *node) elementPredicate(prefix string) Predicate {
	pred := Predicate{Kind: PredAnd}
	array, ok := n.path.indexedBelow(prefix)
	if !ok {
		return pred
	}
	element := &Element{Path: array}
	for tests := slices.Clone(n.kids); len(tests) > 0; tests = tests[1:] {
		switch kid := tests[0]; kid.op {
		case opAnd:
			tests = append(tests, kid.kids...)
		case opElemObject, opElemValue:
			if len(kid.path.names) > 0 {
				pred.Of = append(pred.Of, kid.elementPredicate(array))
			}
		case opOr:
			or := Predicate{Kind: PredOr}
			for i := range kid.kids {
				or.Of = append(or.Of, (&node{path: n.path, kids: kid.kids[i : i+1]}).elementPredicate(prefix))
			}
			pred.Of = append(pred.Of, or)
		case opGeo:
			pred.Of = append(pred.Of, kid.regionPredicate(kid.path.indexedBelow(array)))
		case opNot:
			// Only of the element itself: one that is not an object may have no key for its fields.
			if one, _ := kid.kids[0].negatedPredicate(); n.op == opElemValue && one.Kind == PredNot {
				one.Path, one.Element = array, element
				pred.Of = append(pred.Of, one)
			}
		case opEq, opLt, opLte, opGt, opGte, opIn, opRegex, opType, opExists:
			one, _ := kid.leafPredicate()
			one.Path, ok = kid.path.indexedBelow(array)
			if !ok || one.Kind == PredNone || slices.ContainsFunc(one.In, isUnbounded) {
				continue
			}
			if one.Kind != PredExists { // which bounds no field
				one.Element, element.Paths = element, append(element.Paths, one.Path)
			}
			pred.Of = append(pred.Of, one)
		}
	}
	return pred
}

// negatedPredicate returns the predicate for the negation of a comparison.
func (n *node) negatedPredicate() (pred Predicate, whole bool) {
	of, whole := n.leafPredicate()
	if of.Kind == PredNone || of.Kind == PredPrefix || of.Kind == PredType {
		return Predicate{}, false // other values have keys in the same ranges
	}
	if of.Kind != PredEqual && of.Kind != PredIn && slices.ContainsFunc(of.In, isUnbounded) {
		return Predicate{}, false
	}
	return Predicate{Kind: PredNot, Path: of.Path, Of: []Predicate{of}}, whole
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
func (n *node) leafPredicate() (pred Predicate, whole bool) {
	kind, types := predicateKinds[n.op], n.types
	if n.op == opRegex && len(n.re.prefix) > 0 {
		kind = PredPrefix
	} else if operandTypes[n.op] != 0 {
		kind, types = PredType, operandTypes[n.op]
	}
	pred, ok := Predicate{Kind: kind}, true
	if len(n.path.names) > 0 {
		pred.Path, ok = n.path.indexed()
	}
	if kind == PredNone || !ok {
		return Predicate{}, false
	}
	switch kind {
	case PredType:
		pred.Loose = n.op != opType
		for i := range typeNames {
			if types&(1<<i) != 0 {
				pred.In = append(pred.In, doc.AppendString(nil, typeNames[i].name))
			}
		}
		return pred, false
	case PredExists:
		return pred, false
	case PredPrefix:
		pred.In = []doc.Raw{doc.AppendText(nil, n.re.prefix)}
		return pred, false
	case PredIn:
		if len(n.list.patterns) > 0 {
			return Predicate{}, false
		}
		pred.In = n.list.values
	default:
		pred.In = []doc.Raw{n.value}
	}
	return pred, true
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
