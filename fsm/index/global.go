package index

import (
	"bytes"
	"slices"
	"sort"

	"github.com/impossibledb/idb/client/doc"
)

// Entry is a key of a global index in two parts. The first field's part determines the entry's partition, and the
// other fields' part its order there.
type Entry struct{ First, Rest []byte }

// byFirst derives an index on the first field alone.
func (x *Index) byFirst() *Index {
	first := *x
	first.spec.Fields, first.fields, first.spec.Sparse = x.spec.Fields[:1], x.fields[:1], false
	return &first
}

// byRest derives an index without the first field and without the filter. It returns nil if there is only one field.
func (x *Index) byRest() *Index {
	if len(x.fields) == 1 {
		return nil
	}
	rest := *x
	rest.spec.Fields, rest.fields, rest.spec.Sparse = x.spec.Fields[1:], x.fields[1:], false
	rest.spec.Partial, rest.partial = nil, Condition{}
	return &rest
}

// First returns an index on the first field of a global index.
func (x *Index) First() *Index { return x.first }

// Rest returns an index of all documents on the other fields of a global index, or nil if there are none.
func (x *Index) Rest() *Index { return x.rest }

// HasArrayInRest reports whether one of a global index's other fields leads to or through an array.
func (x *Index) HasArrayInRest(id string, body doc.Raw) bool {
	if x.rest == nil {
		return false
	}
	var keys Keys
	x.rest.keysOf(&keys, id, body)
	return keys.Traits&Multikey != 0
}

// MayBeTruncated reports whether a field of a key may have been truncated.
func (x *Index) MayBeTruncated(key []byte) bool { return len(key) >= x.maxFieldBytes }

// HoldsAllMatches reports whether every document that a query finds under a key, other than null, has that key
// among its Values. $type and a number in a path are narrower for a constraint than for a query.
func (x *Index) HoldsAllMatches() bool { return !x.positional() && !x.partial.hasType() }

func (c *Condition) hasType() bool {
	return c.types != nil || slices.ContainsFunc(c.Of, func(part Condition) bool { return part.hasType() })
}

// Entries returns a document's keys in a global index. A document whose first field is null or missing has none,
// because there are many such documents and no query looks them up by an entry. ok is false if the document has more
// than MaxKeys keys.
func (x *Index) Entries(id string, body doc.Raw) (all []Entry, ok bool) {
	var keys, firsts Keys
	x.KeysOf(&keys, id, body)
	x.first.KeysOf(&firsts, id, body)
	if keys.Traits&Overflow != 0 {
		return nil, false
	}
	for _, key := range keys.list {
		// No field's key is a prefix of another one, so the key begins with one of them: the last
		// that is not above it.
		i := sort.Search(len(firsts.list), func(i int) bool { return bytes.Compare(firsts.list[i], key) > 0 })
		first := firsts.list[i-1]
		if !x.isNullish(first) {
			all = append(all, Entry{First: first, Rest: key[len(first):]})
		}
	}
	return all, true
}

// isNullish reports whether a key of the first field is that of null or of a missing field.
func (x *Index) isNullish(first []byte) bool {
	class := first[0]
	if x.spec.Fields[0].Descending {
		class = ^class
	}
	return class >= Nullish.From[0] && class < Nullish.To[0]
}
