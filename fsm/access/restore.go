package access

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// restore undoes the redaction of a written value. It gets the stored value at a path, what the user saw of
// it, and what the user wrote. Nil is a missing value.
func (f *field) restore(path string, stored, seen, next doc.Raw) (doc.Raw, *api.Error) {
	switch {
	case path == api.ExpansionMarker: // it tells what the writer has read, and a hook adds the new one
		return nil, nil
	case f.hidden:
		return stored, nil
	case f.masked:
		// Any mask counts, because the real value may have changed since the user read it.
		if isMask(next) {
			return stored, nil
		}
		return next, nil
	case seen.Kind() == doc.KindMap && (next.Kind() == doc.KindMap || next == nil && f.hides()):
		return f.restoreObject(path, stored, seen, next)
	case seen.Kind() == doc.KindArray && next.Kind() == doc.KindArray:
		return f.restoreArray(path, stored, seen, next)
	case f.hides() && holdsObjects(seen):
		return nil, denied("protects fields inside %s, so it cannot be removed or change its type", path)
	}
	return next, nil
}

// hides reports whether f or a field inside it is hidden.
func (f *field) hides() bool {
	for _, inner := range f.inside {
		if inner.hides() {
			return true
		}
	}
	return f.hidden
}

// restoreObject puts hidden fields back at their stored positions.
func (f *field) restoreObject(path string, stored, seen, next doc.Raw) (doc.Raw, *api.Error) {
	type member struct {
		name  string
		value doc.Raw
	}
	var members []member
	for it := next.Iter(); it.Next(); {
		members = append(members, member{string(it.Key()), it.Value()})
	}
	for position, it := 0, stored.Iter(); it.Next(); position++ {
		name := string(it.Key())
		inner := f.inside[name]
		if inner == nil {
			continue
		}
		was, _ := doc.Field(seen, name)
		is, written := doc.Field(next, name)
		value, e := inner.restore(strings.TrimPrefix(path+"."+name, "."), it.Value(), was, is)
		switch {
		case e != nil:
			return nil, e
		case written:
			members[slices.IndexFunc(members, func(m member) bool { return m.name == name })].value = value
		case value != nil && inner.hidden:
			members = slices.Insert(members, min(position, len(members)), member{name, value})
		case value != nil: // the user sees this field, so its position must not depend on hidden ones
			members = append(members, member{name, value})
		}
	}
	out := doc.AppendMapHead(nil, len(members))
	for _, m := range members {
		out = append(doc.AppendString(out, m.name), m.value...)
	}
	return out, nil
}

// restoreArray pairs elements by position. They have no identity, so one that moved would get the concealed
// fields of another.
func (f *field) restoreArray(path string, stored, seen, next doc.Raw) (doc.Raw, *api.Error) {
	out := doc.AppendArrayHead(nil, next.Len())
	moved := movesObjects(seen, next) || replacesObjects(seen, next)
	for old, was, is := stored.Iter(), seen.Iter(), next.Iter(); !moved && is.Next(); {
		value := is.Value()
		if old.Next() && was.Next() {
			var e *api.Error
			if value, e = f.restore(path, old.Value(), was.Value(), value); e != nil {
				return nil, e
			}
		} else {
			moved = f.holdsMask(value) // a new element has no stored value that a mask could stand for
		}
		out = append(out, value...)
	}
	if moved {
		return nil, denied("protects fields in the elements of %s, so they cannot be removed or moved", path)
	}
	return out, nil
}

// movesObjects reports whether a write shortens an array of objects, or puts one of them at another position.
// An appended copy is no move if its original stays.
func movesObjects(seen, next doc.Raw) bool {
	// Drivers preserve neither the order of fields nor the types of numbers.
	keys := func(array doc.Raw) (all []string) {
		for it := array.Iter(); it.Next(); {
			var key []byte
			if holdsObjects(it.Value()) {
				key = doc.AppendKey(nil, doc.Sorted(it.Value()))
			}
			all = append(all, string(key))
		}
		return all
	}
	if next.Len() < seen.Len() {
		return holdsObjects(seen)
	}
	if next.Equal(seen) {
		return false
	}
	was, is := keys(seen), keys(next)
	displaced := map[string]bool{} // for each object: whether one of its positions has another value now
	for i, key := range was {
		if key != "" {
			displaced[key] = displaced[key] || is[i] != key
		}
	}
	for i, key := range is {
		left, known := displaced[key]
		if i < len(was) && known && key != was[i] || i >= len(was) && left {
			return true
		}
	}
	return false
}

// replacesObjects reports whether a write puts another object in the place of one, as far as their visible fields
// tell. That is so if none of several fields keeps its value. It is also so if the object loses all the values
// that set it apart from the other elements, and gets such a value of another, as after a move with an edit.
func replacesObjects(seen, next doc.Raw) bool {
	if next.Equal(seen) {
		return false
	}
	was, is := membersOf(seen), membersOf(next)
	holders := map[string]int{}
	for _, members := range was {
		for member := range members {
			holders[member]++
		}
	}
	for i := range min(len(was), len(is)) {
		keepsAny, keepsOwn, takes := false, false, false
		for member := range is[i] {
			unique := holders[member] == 1
			keepsAny = keepsAny || was[i][member]
			keepsOwn = keepsOwn || was[i][member] && unique
			takes = takes || !was[i][member] && unique
		}
		if len(was[i]) > 1 && (!keepsAny || takes && !keepsOwn && hasOwn(was[i], holders)) {
			return true
		}
	}
	return false
}

func hasOwn(members map[string]bool, holders map[string]int) bool {
	for member := range members {
		if holders[member] == 1 {
			return true
		}
	}
	return false
}

// membersOf returns, for each element of an array, the set of its fields with their values.
func membersOf(array doc.Raw) (all []map[string]bool) {
	for element := array.Iter(); element.Next(); {
		members := map[string]bool{}
		for it := element.Value().Iter(); element.Value().Kind() == doc.KindMap && it.Next(); {
			members[string(doc.AppendKey(doc.AppendText(nil, it.Key()), doc.Sorted(it.Value())))] = true
		}
		all = append(all, members)
	}
	return all
}

// copiesOf counts the strings in a value that are among some masks, and are not in a masked field. f may be nil.
func (f *field) copiesOf(masks map[string]bool, v doc.Raw) (n int) {
	if f != nil && f.masked {
		return 0
	}
	if text, ok := v.Text(); ok && masks[string(text)] {
		return 1
	}
	for it := v.Iter(); it.Next(); {
		inner := f
		if f != nil && v.Kind() != doc.KindArray {
			inner = f.inside[string(it.Key())]
		}
		n += inner.copiesOf(masks, it.Value())
	}
	return n
}

// holdsMask reports whether a value has a mask in a masked field.
func (f *field) holdsMask(v doc.Raw) bool {
	if f.masked {
		return isMask(v)
	}
	for it := v.Iter(); it.Next(); {
		inner := f
		if v.Kind() != doc.KindArray {
			inner = f.inside[string(it.Key())]
		}
		if inner != nil && inner.holdsMask(it.Value()) {
			return true
		}
	}
	return false
}

func isMask(v doc.Raw) bool {
	text, _ := v.Text()
	return bytes.HasPrefix(text, []byte(stars))
}

// holdsObjects reports whether a value is an object, or an array that contains one at any depth.
func holdsObjects(v doc.Raw) bool {
	if v.Kind() != doc.KindArray {
		return v.Kind() == doc.KindMap
	}
	for it := v.Iter(); it.Next(); {
		if holdsObjects(it.Value()) {
			return true
		}
	}
	return false
}
