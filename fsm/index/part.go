package index

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Part selects some fields of documents, and _id if a body has it. A query that reads only these fields gets the same
// result from a document's part as from the document.
type Part []partField

// partField is a field of a Part, and what the part has of its value.
type partField struct {
	name string
	all  bool // the whole value
	in   Part // otherwise these fields of an object; any other value is kept whole
}

// PartOf returns the part with the fields at these paths.
func PartOf(paths []string) (p Part) {
	p.add([]string{doc.FieldID}) // in its original encoding; Append expects it first
	for _, path := range paths {
		p.add(strings.Split(path, "."))
	}
	return p
}

func (p *Part) add(path []string) {
	i := slices.IndexFunc(*p, func(f partField) bool { return f.name == path[0] })
	if i < 0 {
		i, *p = len(*p), append(*p, partField{name: path[0]})
	}
	f := &(*p)[i]
	if f.all = f.all || len(path) == 1; !f.all {
		f.in.add(path[1:])
	}
}

// Has reports whether the part includes the field at a path.
func (p Part) Has(path string) bool {
	for name := range strings.SplitSeq(path, ".") {
		f := p.find([]byte(name))
		if f == nil || f.all {
			return f != nil
		}
		p = f.in
	}
	return false
}

func (p Part) find(name []byte) *partField {
	for i := range p {
		if p[i].name == string(name) {
			return &p[i]
		}
	}
	return nil
}

// Append appends the part of a document's body: its fields in the body's order, and as the body has them.
func (p Part) Append(dst []byte, body doc.Raw) []byte {
	if _, ok := doc.BodyID(body); !ok {
		p = p[1:] // _id would be the first field, so the search may end sooner
	}
	return p.appendMap(dst, body)
}

func (p Part) appendMap(dst []byte, v doc.Raw) []byte {
	start, n := len(dst), 0
	dst = append(dst, 0) // the header of a small object
	for it := v.Iter(); n < len(p) && it.Next(); {
		f := p.find(it.Key())
		if f == nil {
			continue
		}
		n++
		if value := it.Value(); !f.all && value.Kind() == doc.KindMap {
			dst = append(dst, v[it.Start():it.End()-len(value)]...)
			dst = f.in.appendMap(dst, value)
		} else {
			dst = append(dst, v[it.Start():it.End()]...)
		}
	}
	var buf [5]byte
	return slices.Replace(dst, start, start+1, doc.AppendMapHead(buf[:0], n)...)
}
