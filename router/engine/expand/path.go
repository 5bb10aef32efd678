package expand

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// path names a field through nested objects. No method modifies its arguments.
type path []string

// within reports whether p is parent or lies below it.
func (p path) within(parent path) bool {
	return len(p) >= len(parent) && slices.Equal(p[:len(parent)], parent)
}

// get returns the value, or nil.
func (p path) get(v doc.Raw) doc.Raw {
	for _, name := range p {
		v, _ = doc.Field(v, name)
	}
	return v
}

func (p path) crossesArray(v doc.Raw) bool {
	for i := 1; i < len(p); i++ {
		if p[:i].get(v).Kind() == doc.KindArray {
			return true
		}
	}
	return false
}

// set stores a value. A new field goes in front of the field before, so that it takes that field's place
// when the other shape is removed.
func (p path) set(object, value doc.Raw, before path) (_ doc.Raw, err error) {
	if object == nil {
		object = doc.EmptyMap()
	}
	if object.Kind() != doc.KindMap {
		return nil, fmt.Errorf("its parent is %s, not an object", object.Kind().Phrase())
	}
	if len(p) > 1 {
		var inner path
		if before.within(p[:1]) {
			inner = before[1:]
		}
		if value, err = p[1:].set(p[:1].get(object), value, inner); err != nil {
			return nil, err
		}
	}
	entry, at := append(doc.AppendString(nil, p[0]), value...), len(object)
	for it := object.Iter(); it.Next(); {
		if string(it.Key()) == p[0] {
			return splice(object, 0, it.Start(), it.End(), entry), nil
		}
		if len(before) > 0 && string(it.Key()) == before[0] {
			at = it.Start()
		}
	}
	return splice(object, 1, at, at, entry), nil
}

// remove deletes the field, and the parents that it leaves empty.
func (p path) remove(object doc.Raw) doc.Raw {
	if p.get(object) == nil {
		return object
	}
	it := object.Iter()
	for it.Next() && string(it.Key()) != p[0] {
	}
	if len(p) > 1 {
		if rest := p[1:].remove(it.Value()); rest.Len() > 0 {
			return splice(object, 0, it.Start(), it.End(), append(doc.AppendString(nil, p[0]), rest...))
		}
	}
	return splice(object, -1, it.Start(), it.End(), nil)
}

// splice replaces bytes of an object, which thereby gains added fields.
func splice(object doc.Raw, added, from, to int, entry []byte) doc.Raw {
	first := object.Iter()
	out := doc.AppendMapHead(make([]byte, 0, len(object)+len(entry)+4), object.Len()+added)
	return append(append(append(out, object[first.End():from]...), entry...), object[to:]...)
}
