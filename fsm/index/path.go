package index

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
)

// path is a parsed dotted path.
type path struct {
	names []string
	index []int // for each name, its value as an array index, or -1
}

func newPath(text string) path {
	p := path{names: strings.Split(BodyPath(text), ".")}
	p.index = make([]int, len(p.names))
	for i, name := range p.names {
		index, ok := doc.ParseIndex(name)
		if !ok {
			index = -1
		}
		p.index[i] = index
	}
	return p
}

// CheckPath returns an error if a path cannot be indexed.
func CheckPath(text string) error {
	first, _, _ := strings.Cut(text, ".")
	switch {
	case text == "":
		return fmt.Errorf("a field without a name (use the name of a field, or names with dots between them)")
	case !utf8.ValidString(text) || strings.IndexByte(text, 0) >= 0:
		return fmt.Errorf("the field %.40q is no UTF-8, or has a zero byte", text)
	case strings.HasPrefix(first, "$"):
		return fmt.Errorf("the field %.40q begins with '$'", text)
	case first == doc.FieldID:
		return fmt.Errorf("the field %.40q is found by its value without an index (leave it out)", text)
	case IsTime(text):
		return fmt.Errorf("%s is a system field, which only the key of an ordinary index can have", text)
	case isMetadata(first):
		return fmt.Errorf("the field %.40q is the database's, and there is no index by it", text)
	}
	for name := range strings.SplitSeq(text, ".") {
		if name == "" {
			return fmt.Errorf("the field %.40q has an empty name between its dots", text)
		}
	}
	return nil
}

// plain returns the value that a path leads to through objects only, or nil. array is set if the path meets an array.
func (p *path) plain(v doc.Raw) (value doc.Raw, array bool) {
	last := len(p.names) - 1
	for i, name := range p.names {
		next, ok := doc.Field(v, name)
		if !ok {
			return nil, false
		}
		if next.Kind() == doc.KindArray {
			return nil, true
		}
		if i < last && next.Kind() != doc.KindMap {
			return nil, false
		}
		v = next
	}
	return v, false
}

// each calls fn with every value that a filter tests at this path, except whole arrays. It passes nil for a missing
// value and undefined for an empty array, and calls fn at least once.
func (p *path) each(v doc.Raw, fn func(doc.Raw)) {
	any := false
	p.follow(v, 0, func(v doc.Raw) { any = true; fn(v) })
	if !any {
		fn(nil)
	}
}

func (p *path) follow(v doc.Raw, part int, fn func(doc.Raw)) {
	for last := len(p.names) - 1; ; part++ {
		next, ok := doc.Field(v, p.names[part])
		if !ok {
			fn(nil)
			return
		}
		switch kind := next.Kind(); {
		case kind == doc.KindArray:
			p.elements(next, part+1, fn)
			return
		case part == last:
			fn(next)
			return
		case kind != doc.KindMap:
			fn(nil)
			return
		}
		v = next
	}
}

func (p *path) elements(array doc.Raw, part int, fn func(doc.Raw)) {
	if part == len(p.names) {
		if array.Len() == 0 {
			fn(undefined)
		}
		for it := array.Iter(); it.Next(); {
			fn(it.Value())
		}
		return
	}
	i := 0
	for it := array.Iter(); it.Next(); i++ {
		v := it.Value()
		kind := v.Kind()
		if kind == doc.KindMap {
			p.follow(v, part, fn)
		}
		if i != p.index[part] {
			continue
		}
		switch {
		case kind == doc.KindArray:
			p.elements(v, part+1, fn)
			if part+1 == len(p.names) {
				fn(v) // a filter also tests the array as a whole
			}
		case part+1 == len(p.names):
			fn(v)
		case kind == doc.KindMap:
			p.follow(v, part+1, fn)
		}
	}
}

// compared calls fn with the values that a query's comparison tests, from a part of the path on. It passes nil for a
// missing value. For an array at the end of the path, it passes the elements and the array.
func (p *path) compared(v doc.Raw, part int, fn func(doc.Raw)) {
	v, _ = doc.Field(v, p.names[part])
	p.comparedIn(v, part+1, fn)
}

// comparedIn is compared for a value that the names before part have led to.
func (p *path) comparedIn(v doc.Raw, part int, fn func(doc.Raw)) {
	end := part == len(p.names)
	switch {
	case v.Kind() == doc.KindArray:
	case end:
		fn(v)
		return
	case v.Kind() == doc.KindMap:
		p.compared(v, part, fn)
		return
	default:
		fn(nil)
		return
	}
	for it, i := v.Iter(), 0; it.Next(); i++ {
		element := it.Value()
		if end {
			fn(element)
			continue
		}
		if element.Kind() == doc.KindMap {
			p.compared(element, part, fn)
		}
		switch {
		case i != p.index[part]:
		case part+1 == len(p.names):
			fn(element)
		case element.Kind() == doc.KindMap || element.Kind() == doc.KindArray:
			p.comparedIn(element, part+1, fn)
		}
	}
	if end {
		fn(v)
	}
}
