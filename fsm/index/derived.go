package index

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Configurable is a Kind with settings. It validates a definition itself: its Options, Unique, Sparse and
// Collation, the direction of its fields, and paths with $**.
type Configurable interface {
	// Configure returns the kind for one index. It runs when the rest of the definition has been read.
	Configure(x *Index) (Kind, error)
}

// Derived returns the index's kind. For a Configurable kind, that is the result of Configure.
func (x *Index) Derived() Kind { return x.kind }

// Configured reports whether the index is of a Configurable kind. Its keys are not values of its fields,
// and a document may have any number of them.
func (x *Index) Configured() bool {
	_, ok := kinds[x.spec.Kind].(Configurable)
	return ok
}

// Analyzer is a Kind with an entry for each term of a text, whose entries can be thousands of times as large
// as their document. The leader bounds them before it proposes a write.
type Analyzer interface{ Analyzes() }

// Reader is a Kind whose keys are so expensive that an update first compares the fields that they depend on.
type Reader interface {
	// Reads returns the paths of those fields, or nil if the index may read any.
	Reads(x *Index) []string
}

// topLevel returns the names of the top-level fields of a body at which the paths may begin.
func topLevel(paths []string) (names []string) {
	for _, path := range paths {
		name, _, _ := strings.Cut(path, ".")
		names = append(names, name, BodyPath(name))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Unchanged reports whether two versions of a document are known to have the same entries.
func (x *Index) Unchanged(before, after doc.Raw) bool {
	if x.reads == nil || len(before) == 0 || len(after) == 0 {
		return false
	}
	return !slices.ContainsFunc(x.reads, func(name string) bool {
		was, _ := doc.Field(before, name)
		is, _ := doc.Field(after, name)
		return !bytes.Equal(was, is)
	})
}

// checkConfigurable rejects the options that no Configurable kind has.
func (x *Index) checkConfigurable() error {
	s := &x.spec
	switch {
	case x.version1():
		return fmt.Errorf("an index of the kind %.40q needs index version %d", s.Kind, Version2)
	case s.Global || s.Expires || s.ExpireAfter != 0 || len(s.Include) > 0 || len(s.Projection) > 0 ||
		slices.ContainsFunc(s.Fields, func(f api.IndexField) bool { return f.Hashed }):
		return fmt.Errorf("an index of the kind %.40q cannot be global or a TTL index, and has no projection and no hashed or included fields", s.Kind)
	case len(s.Options) == 0:
		return nil
	case checkPart(s, s.Options, doc.Form2.MaxDepth()) != nil || doc.Raw(s.Options).Kind() != doc.KindMap:
		return fmt.Errorf("the options of an index are an object of at most 16 KiB")
	}
	return nil
}

// Indexed returns a body as the index's kind sees it: with its _id, if the definition may read that.
func (x *Index) Indexed(id string, body doc.Raw) doc.Raw {
	if x.byID {
		return doc.AppendForeign(nil, id, body)
	}
	return body
}

// AppendField appends the key of a value of one of the index's fields, as AppendRange finds it. nil is a missing value.
func (x *Index) AppendField(dst []byte, field int, v doc.Raw, k *Keys) []byte {
	return x.appendField(dst, field, v, &k.Traits)
}

// added is a key in Keys.buf, and the payload that follows it.
type added struct{ start, payload, end int }

// Add adds a key, and the payload that its entry stores. It copies both. No key of an index may be a prefix
// of another one, and all lie in All. Of equal keys, the lowest payload is kept. MaxKeys does not apply.
func (k *Keys) Add(key, payload []byte) {
	start := len(k.buf)
	if k.Limit > 0 && start > k.Limit {
		return
	}
	k.buf = append(append(k.buf, key...), payload...)
	k.added = append(k.added, added{start, start + len(key), len(k.buf)})
}

// Exact reports whether the keys are wanted for a unique index to compare (Index.Values).
func (k *Keys) Exact() bool { return k.exact }

// Payload is what the entry of List()[i] stores.
func (k *Keys) Payload(i int) []byte {
	if len(k.added) == 0 {
		return k.Stored
	}
	return k.buf[k.added[i].payload:k.added[i].end]
}

// listAdded sorts the added keys, removes duplicates and fills the list.
func (k *Keys) listAdded() {
	compare := func(a, b added) int { return bytes.Compare(k.buf[a.start:a.payload], k.buf[b.start:b.payload]) }
	slices.SortFunc(k.added, func(a, b added) int {
		if c := compare(a, b); c != 0 {
			return c
		}
		return bytes.Compare(k.buf[a.payload:a.end], k.buf[b.payload:b.end]) // kinds may add keys in any order
	})
	k.added = slices.CompactFunc(k.added, func(a, b added) bool { return compare(a, b) == 0 })
	for _, a := range k.added {
		k.list = append(k.list, k.buf[a.start:a.payload:a.payload])
	}
	if len(k.list) > 1 {
		k.Traits |= Multikey
	}
	if k.exact && len(k.list) > MaxKeys {
		k.Traits |= Overflow
	}
}
