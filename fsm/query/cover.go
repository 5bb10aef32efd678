package query

import (
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
)

// An index key preserves the values of some fields, but does not distinguish null from a missing field, or 1 from
// 1.0. The functions in this file return the fields that a part of a query reads, provided that it does not depend on
// those distinctions.

// equalityPreserving lists the tests that have the same result for all equal values, including null and a missing
// value.
var equalityPreserving = map[op]bool{opEq: true, opLt: true, opLte: true, opGt: true, opGte: true, opIn: true, opRegex: true, opMod: true}

// Paths returns the fields that the filter reads, except _id. ok is false if index keys cannot evaluate the filter.
func (f *Filter) Paths() (paths []string, ok bool) {
	if f.opts.collator != nil {
		return nil, false
	}
	return f.root.paths(nil)
}

func (n *node) paths(all []string) ([]string, bool) {
	switch {
	case n.op == opAnd || n.op == opOr || n.op == opNot || n.op == opNor:
		ok := true
		for _, kid := range n.kids {
			if all, ok = kid.paths(all); !ok {
				return nil, false
			}
		}
		return all, true
	case !equalityPreserving[n.op] && !n.testsForArray():
		return nil, false
	case n.path.kept == keptID && len(n.path.names) == 1:
		return all, true
	case n.path.kept != keptNothing || len(n.path.names) == 0:
		return nil, false
	}
	return append(all, n.path.text), true
}

// Paths returns the fields that the projection includes unchanged, except _id. ok is false if it returns anything
// else.
func (p *Projection) Paths() (paths []string, ok bool) {
	if p.exclude || p.stage || p.sets || p.Positional() {
		return nil, false
	}
	var walk func(s *shown, before string) bool
	walk = func(s *shown, before string) bool {
		for _, kid := range s.kids {
			switch {
			case before == "" && kid.name == doc.FieldID && (kid.treat == treatInclude || kid.treat == treatExclude):
			case before == "" && strings.HasPrefix(kid.name, "_"), strings.HasPrefix(kid.name, "$"):
				return false // it may be a system field
			case kid.treat == treatInclude:
				paths = append(paths, before+kid.name)
			case kid.treat != treatInside || !walk(kid, before+kid.name+"."):
				return false
			}
		}
		return true
	}
	ok = walk(p.root, "")
	return paths, ok
}

// Path returns the field whose distinct values are requested. ok is false for a system field, or with a collation.
func (v *Values) Path() (path string, ok bool) {
	return v.path.text, v.path.kept == keptNothing && v.opts.collator == nil
}

// IDPrefix returns a prefix of the IDs of all matching documents. It may be empty.
func (f *Filter) IDPrefix() string {
	if f.opts.collator != nil {
		return ""
	}
	tests := []*node{f.root}
	if f.root.op == opAnd {
		tests = f.root.kids
	}
	prefix, from, to := "", "", ""
	for i := 0; i < len(tests); i++ {
		n := tests[i]
		if n.op == opAnd {
			tests = append(tests[:len(tests):len(tests)], n.kids...)
			continue
		}
		if n.path.kept != keptID || len(n.path.names) != 1 {
			continue
		}
		text, _ := n.value.Str()
		switch n.op {
		case opRegex:
			if len(n.re.prefix) > len(prefix) {
				prefix = string(n.re.prefix)
			}
		case opGt, opGte:
			from = max(from, text)
		case opLt, opLte:
			if to == "" || text < to {
				to = text
			}
		}
	}
	same := 0 // a string between two others has their common prefix
	for same < min(len(from), len(to)) && from[same] == to[same] {
		same++
	}
	if same > len(prefix) {
		prefix = from[:same]
	}
	for !utf8.ValidString(prefix) {
		prefix = prefix[:len(prefix)-1]
	}
	return prefix
}
