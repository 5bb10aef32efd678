package query

import (
	"cmp"
	"strconv"
	"strings"
)

// part is one name of an updated path.
type part struct {
	name   string // as it is stored; of the others as it was written
	index  int    // of an array's element, if the name is one; else -1
	kind   partKind
	filter *arrayFilter // of $[name]
}

type partKind uint8

const (
	partName    partKind = iota
	partMatched          // $: the element that the filter matched
	partAll              // $[]: every element
	partSome             // $[name]: those that an array filter matches
)

// each reports whether the part refers to any number of elements.
func (p *part) each() bool { return p.kind >= partAll }

// namedPart is a plain name. Unlike a filter's, an index may have zeros in front.
func namedPart(name string) part {
	index := -1
	if n, err := strconv.ParseUint(name, 10, 31); err == nil {
		index = int(n)
	}
	return part{name: name, index: index}
}

// path takes an updated path apart.
func (b *updateParser) path(at *queryPath, text string) ([]part, error) {
	if text == "" {
		return nil, at.bad(codeEmptyName, "a path cannot be empty")
	}
	if n := strings.Count(text, ".") + 1; n > maxParts {
		return nil, at.bad(codeOverflow, "a path has at most %d names, this one has %d", maxParts, n)
	}
	names := strings.Split(text, ".")
	parts := make([]part, len(names))
	positions := 0
	for i, name := range names {
		switch {
		case name == "":
			return nil, at.bad(codeEmptyName, "the path %q has an empty name", clip(text))
		case strings.IndexByte(name, 0) >= 0:
			return nil, at.bad(9867600, "a path cannot have a zero byte")
		case name == "$":
			parts[i] = part{name: name, index: -1, kind: partMatched}
			positions++
		case strings.HasPrefix(name, "$[") && strings.HasSuffix(name, "]"):
			parts[i] = part{name: name, index: -1, kind: partAll}
			if identifier := name[2 : len(name)-1]; identifier != "" {
				filter := b.filters[identifier]
				if filter == nil {
					return nil, at.bad(codeBadValue, "there is no array filter for %q", clip(identifier))
				}
				filter.used = true
				parts[i].kind, parts[i].filter = partSome, filter
			}
		case i == 0:
			own, kept := b.keptName(name)
			if kept > keptID {
				return nil, at.bad(codeImmutable, "the database keeps %s: write a field of your own as $%s", name, name)
			}
			b.out.touchesID = b.out.touchesID || kept == keptID
			parts[i] = namedPart(own)
		default:
			parts[i] = namedPart(name)
		}
	}
	switch {
	case parts[0].kind != partName:
		return nil, at.bad(codeBadValue, "a path cannot begin with %s", parts[0].name)
	case positions > 1:
		return nil, at.bad(codeBadValue, "a path has one $ at most")
	}
	b.out.positional = b.out.positional || positions > 0
	return parts, nil
}

// pathText is a path as it was written.
func pathText(parts []part) string {
	var text strings.Builder
	for i := range parts {
		if i > 0 {
			text.WriteByte('.')
		}
		text.WriteString(parts[i].name)
	}
	return clip(text.String())
}

func comparePaths(a, b *change) int { return compareParts(a.parts, b.parts) }

// compareParts is the order of paths, name by name, and that in which new fields are
// added. One path that lies in another comes next to it.
func compareParts(a, b []part) int {
	for i := range min(len(a), len(b)) {
		if c := compareNames(a[i].name, b[i].name); c != 0 {
			return c
		}
	}
	return cmp.Compare(len(a), len(b))
}

// compareNames is the order of names: by their bytes, but whole numbers by their
// value, in the place of the digits.
func compareNames(a, b string) int {
	digitsA, digitsB := isDigits(a), isDigits(b)
	switch {
	case digitsA && digitsB:
		x, y := strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
		return cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y), cmp.Compare(a, b))
	case digitsA:
		return cmp.Or(cmp.Compare("0", b[:1]), -1)
	case digitsB:
		return cmp.Or(cmp.Compare(a[:1], "0"), 1)
	}
	return cmp.Compare(a, b)
}

func isDigits(name string) bool { return strings.TrimLeft(name, decimalDigits) == "" }

// disjoint rejects two changes of the same value, or of values of which one contains the other. The changes are
// sorted, so only neighbors need to be compared.
func disjoint(list []*change) error {
	for i := 1; i < len(list); i++ {
		a, b := list[i-1], list[i]
		at := 0
		for at < min(len(a.parts), len(b.parts)) && a.parts[at].name == b.parts[at].name {
			at++
		}
		if at == len(a.parts) || at < len(b.parts) && a.parts[at].each() != b.parts[at].each() {
			return b.at.bad(codeConflict, "the update also changes %q", pathText(a.parts))
		}
	}
	return nil
}
