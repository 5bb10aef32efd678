package query

import "github.com/impossibledb/idb/client/doc"

// Ask is what a filter asks of a document, as far as indexes can help with it. A
// document that matches the filter satisfies it; the reverse does not hold.
type Ask struct {
	Kind AskKind
	Path string    // of a comparison, as it stands in the filter
	In   []doc.Raw // what the path is compared with: one value, but for AskIn
	Of   []Ask     // of AskAll and AskAny
}

// AskKind is what an Ask is.
type AskKind uint8

// The kinds.
const (
	AskNothing AskKind = iota // an index cannot help
	AskAll                    // all of Of hold
	AskAny                    // one of them does
	AskEqual
	AskLess
	AskLessOrEqual
	AskGreater
	AskGreaterOrEqual
	AskIn     // the path has one of the values
	AskExists // the path leads somewhere
	AskPrefix // a string there begins with the value, or a regular expression is there
)

// Ask is what the filter asks. whole says that nothing else is asked: a document that
// satisfies it matches, if the path meets no array.
func (f *Filter) Ask() (ask Ask, whole bool) {
	if f.opts.collator != nil {
		return Ask{}, false // strings that are not equal may match
	}
	return f.root.ask()
}

// AskCollated is Ask of a filter with a collation: strings in it are keys of the order that
// the filter has (package collation), as an index with the same collation has them.
func (f *Filter) AskCollated() (ask Ask, whole bool) { return f.root.ask() }

var askKinds = map[op]AskKind{
	opEq: AskEqual, opLt: AskLess, opLte: AskLessOrEqual, opGt: AskGreater, opGte: AskGreaterOrEqual, opIn: AskIn, opExists: AskExists,
}

func (n *node) ask() (ask Ask, whole bool) {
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
	}
	kind := askKinds[n.op]
	if n.op == opRegex && len(n.re.prefix) > 0 {
		kind = AskPrefix
	}
	if kind == AskNothing || len(n.path.names) == 0 || n.path.kept != keptNothing {
		return Ask{}, false
	}
	ask = Ask{Kind: kind, Path: n.path.text}
	switch kind {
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

// Fields are what the sort orders by. ok is false if that is more than documents' own
// values as they are stored: an index does not have this order.
func (s *Sort) Fields() (fields []SortField, ok bool) {
	if s.opts.collator != nil {
		return nil, false
	}
	for i := range s.keys {
		if s.keys[i].path.kept != keptNothing {
			return nil, false
		}
		fields = append(fields, SortField{s.keys[i].path.text, s.keys[i].down})
	}
	return fields, true
}
