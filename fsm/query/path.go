package query

import (
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// path is a dotted path, taken apart.
type path struct {
	text  string
	names []string
	index []int // of a name that is an array's index, else -1
	kept  kept  // what the database keeps under the first name
}

// kept identifies a system field, which the database stores outside a document's body.
type kept uint8

const (
	keptNothing kept = iota // the body has it
	keptID
	keptVersion
	keptCreated
	keptUpdated
)

// parsePath takes a path apart. ownNames: the first name is one of the whole
// document, not of an element of an array.
func (p *parser) parsePath(at *queryPath, text string) (path, error) {
	n := strings.Count(text, ".") + 1
	if n > maxParts {
		return path{}, at.bad(codeOverflow, "a path has at most %d names, this one has %d", maxParts, n)
	}
	if strings.IndexByte(text, 0) >= 0 {
		return path{}, at.bad(codeBadValue, "a path cannot have a zero byte")
	}
	out := path{text: text, names: strings.Split(text, "."), index: make([]int, n)}
	for i, name := range out.names {
		index, ok := doc.ParseIndex(name)
		if !ok {
			index = -1
		}
		out.index[i] = index
	}
	if p.inner == 0 {
		out.names[0], out.kept = p.keptName(out.names[0])
	}
	return out, nil
}

// IsDBRefField reports whether a name is $ref, $id or $db. Paths may have these, although they begin with $.
func IsDBRefField(name string) bool { return name == "$ref" || name == "$id" || name == "$db" }

// keptName resolves a top-level name to a system field, if it is one. A document's own field of such a name is
// written as $_version.
func (p *parser) keptName(name string) (string, kept) {
	switch {
	case name == doc.FieldID:
		return name, keptID
	case p.Foreign:
		return name, keptNothing
	}
	switch name {
	case doc.FieldVersion:
		return name, keptVersion
	case doc.FieldCreatedAt:
		return name, keptCreated
	case doc.FieldUpdatedAt:
		return name, keptUpdated
	case "$" + doc.FieldVersion, "$" + doc.FieldCreatedAt, "$" + doc.FieldUpdatedAt:
		return name[1:], keptNothing
	}
	return name, keptNothing
}

// member is a field of a map, or an element of an array by its index.
func member(v doc.Raw, name string, index int) (doc.Raw, bool) {
	if index >= 0 && v.Kind() == doc.KindArray {
		return doc.Element(v, index)
	}
	return doc.Field(v, name)
}
