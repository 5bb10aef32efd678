package index

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// In Version2, fields that lead through one array take their values from the same element:
//
//	{l.a: 1, l.b: 1}   {l: [{a: 1, b: 2}, {a: 3}]}   1,2  3,null

// tuple is a key under construction.
type tuple struct {
	parts [][]byte // by field; nil: another branch of the document has the field
	found bool     // one of the fields exists
}

// cursor is a field of the index, and how many names of its path were followed.
type cursor struct{ field, part int }

// expansion computes the keys of one document that has arrays.
type expansion struct {
	*Index
	traits   *Traits
	combined int  // tuples made by combining two arrays, duplicates included
	overflow bool // the document has too many keys
}

// maxCombined bounds the work for a document whose nested arrays repeat the same combinations.
const maxCombined = 100 * MaxKeys

// elementKeys is arrayKeys for Version2.
func (x *Index) elementKeys(k *Keys, body doc.Raw) {
	k.Traits, k.list = Multikey, k.list[:0]
	isPosition := func(i int) bool { return i >= 0 }
	simple := len(x.fields) == 1 && !x.spec.Sparse && !slices.ContainsFunc(x.fields[0].index, isPosition)
	if simple && x.pathKeys(k, body, x.fields[0].names) {
		k.list = distinct(k.list)
		return
	}
	x.expandedKeys(k, body)
}

// pathKeys is expansion.members for an index of one field, whose keys need no tuples. It gives up when the keys,
// with their duplicates, exceed a limit.
func (x *Index) pathKeys(k *Keys, v doc.Raw, names []string) (fits bool) {
	if len(names) == 0 {
		start := len(k.buf)
		k.buf = x.appendField(k.buf, 0, v, &k.Traits)
		k.list = append(k.list, slices.Clip(k.buf[start:]))
		return len(k.list) <= x.maxKeys && len(k.buf) <= MaxValuesBytes
	}
	if v.Kind() != doc.KindMap {
		return x.pathKeys(k, nil, nil)
	}
	child, _ := doc.Field(v, names[0])
	switch {
	case child.Kind() != doc.KindArray:
		return x.pathKeys(k, child, names[1:])
	case child.Len() == 0:
		return x.pathKeys(k, undefined, names[1:])
	}
	for it := child.Iter(); it.Next(); {
		if !x.pathKeys(k, it.Value(), names[1:]) {
			return false
		}
	}
	return true
}

// expandedKeys is elementKeys for any index.
func (x *Index) expandedKeys(k *Keys, body doc.Raw) {
	k.Traits, k.list = Multikey, k.list[:0]
	all := make([]cursor, len(x.fields))
	for i := range all {
		all[i].field = i
	}
	e := expansion{Index: x, traits: &k.Traits}
	tuples := e.members(body, all)
	if e.overflow {
		k.Traits |= Overflow
		k.list = append(k.list, OverflowKey)
		return
	}
	if x.spec.Sparse && !slices.ContainsFunc(tuples, func(t tuple) bool { return t.found }) {
		return
	}
	for _, t := range tuples {
		if t.found || !x.spec.Sparse || !x.exact {
			k.list = append(k.list, slices.Concat(t.parts...))
		}
	}
	k.list = distinct(k.list)
}

// rest returns the names that a cursor has yet to follow.
func (e *expansion) rest(c cursor) []string { return e.fields[c.field].names[c.part:] }

// value returns the tuples of a value that the cursors have reached; nil is a missing value.
func (e *expansion) value(v doc.Raw, at []cursor) []tuple {
	if v.Kind() == doc.KindArray {
		return e.array(v, at)
	}
	return e.members(v, at)
}

// members is value without expanding v itself.
func (e *expansion) members(v doc.Raw, at []cursor) []tuple {
	out := []tuple{{parts: make([][]byte, len(e.fields))}}
	var deeper []cursor
	for _, c := range at {
		switch {
		case len(e.rest(c)) == 0:
			out[0].parts[c.field] = e.appendField(nil, c.field, v, e.traits)
			out[0].found = out[0].found || v != nil
		case v.Kind() != doc.KindMap:
			out[0].parts[c.field] = e.appendField(nil, c.field, nil, e.traits)
		default:
			deeper = append(deeper, c)
		}
	}
	for len(deeper) > 0 && !e.overflow {
		child, _ := doc.Field(v, e.rest(deeper[0])[0])
		var same []cursor
		same, deeper = e.advance(deeper)
		out = e.product(out, e.value(child, same))
	}
	return out
}

// advance moves on the cursors whose next name is that of the first one, and returns the others unchanged.
func (e *expansion) advance(at []cursor) (same, others []cursor) {
	for _, c := range at {
		if e.rest(c)[0] == e.rest(at[0])[0] {
			same = append(same, cursor{c.field, c.part + 1})
		} else {
			others = append(others, c)
		}
	}
	return same, others
}

// array returns the tuples of an array's elements. A name that is a number selects one element.
func (e *expansion) array(array doc.Raw, at []cursor) []tuple {
	var each, selecting []cursor
	out := e.members(nil, nil)
	for _, c := range at {
		p := &e.fields[c.field]
		switch {
		case c.part == len(p.names) || p.index[c.part] < 0 || e.exact && p.index[c.part] >= array.Len():
			each = append(each, c)
		case !e.exact: // a filter also matches a field of that name in every element
			var u union
			end := []cursor{{c.field, len(p.names)}}
			p.elements(array, c.part, func(v doc.Raw) { e.add(&u, e.members(v, end)) })
			if len(u.tuples) == 0 {
				e.add(&u, e.members(nil, end))
			}
			out = e.product(out, u.tuples)
		case c.part+1 == len(p.names):
			v, _ := doc.Element(array, p.index[c.part])
			out = e.product(out, e.members(v, []cursor{{c.field, c.part + 1}}))
		default:
			selecting = append(selecting, c)
		}
	}
	for len(selecting) > 0 {
		v, _ := doc.Element(array, e.fields[selecting[0].field].index[selecting[0].part])
		var same []cursor
		same, selecting = e.advance(selecting)
		out = e.product(out, e.value(v, same))
	}
	if array.Len() == 0 {
		return e.product(out, e.members(undefined, each))
	}
	var u union
	for it := array.Iter(); it.Next() && !e.overflow; {
		e.add(&u, e.members(it.Value(), each))
	}
	return e.product(out, u.tuples)
}

// union is a set of tuples of the same fields.
type union struct {
	tuples   []tuple
	position map[string]int // in tuples, by key
	size     int
}

func (e *expansion) add(u *union, tuples []tuple) {
	if u.position == nil {
		u.position = map[string]int{}
	}
	for _, t := range tuples {
		if e.overflow {
			return
		}
		key := string(slices.Concat(t.parts...))
		if i, again := u.position[key]; again {
			u.tuples[i].found = u.tuples[i].found || t.found
			continue
		}
		u.position[key] = len(u.tuples)
		u.tuples, u.size = append(u.tuples, t), u.size+len(key)
		e.overflow = len(u.tuples) > e.maxKeys || u.size > MaxValuesBytes
	}
}

// product combines each tuple of a with each of b, which has other fields.
func (e *expansion) product(a, b []tuple) []tuple {
	if len(a) > 1 && len(b) > 1 {
		e.combined += len(a) * len(b)
	}
	if e.overflow = e.overflow || len(a)*len(b) > e.maxKeys || e.combined > maxCombined; e.overflow {
		return nil
	}
	out, size := make([]tuple, 0, len(a)*len(b)), 0
	for _, s := range a {
		for _, t := range b {
			both := tuple{slices.Clone(s.parts), s.found || t.found}
			for i, part := range t.parts {
				if part != nil {
					both.parts[i] = part
				}
				size += len(both.parts[i])
			}
			out = append(out, both)
		}
	}
	e.overflow = size > MaxValuesBytes
	return out
}
