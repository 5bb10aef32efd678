package index

import (
	"bytes"
	"sort"

	"github.com/impossibledb/idb/client/doc"
)

// Entry is a key of a global index in two parts. The first field's part decides where the entry
// is placed, and the other fields' part orders it there.
type Entry struct{ First, Rest []byte }

// byFirst is the index by its first field alone.
func (x *Index) byFirst() *Index {
	first := *x
	first.spec.Fields, first.fields, first.spec.Sparse = x.spec.Fields[:1], x.fields[:1], false
	return &first
}

// Entries are a document's keys in a global index. A document whose first field is null or missing
// has none, for there are many such documents, and no query finds them by an entry. ok is false if
// the document has more than MaxKeys.
func (x *Index) Entries(id string, body doc.Raw) (all []Entry, ok bool) {
	var keys, firsts Keys
	x.KeysOf(&keys, id, body)
	x.first.KeysOf(&firsts, id, body)
	if keys.Traits&Wild != 0 {
		return nil, false
	}
	for _, key := range keys.list {
		// No field's key is a prefix of another one, so the key begins with one of them: the last
		// that is not above it.
		i := sort.Search(len(firsts.list), func(i int) bool { return bytes.Compare(firsts.list[i], key) > 0 })
		first := firsts.list[i-1]
		if !x.nothing(first) {
			all = append(all, Entry{First: first, Rest: key[len(first):]})
		}
	}
	return all, true
}

// nothing says that a key of the first field is that of null or of a missing field.
func (x *Index) nothing(first []byte) bool {
	class := first[0]
	if x.spec.Fields[0].Descending {
		class = ^class
	}
	return class >= Nothing.From[0] && class < Nothing.To[0]
}
