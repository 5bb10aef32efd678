package index

import (
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// An index with included fields stores a part of the document with each entry: its own fields and the included ones,
// in the document's order and encoding. A query that reads only these fields can use the part in place of the
// document. A hashed field is stored only if it is included.

const (
	// MaxStoredBytes is the maximum size of the part. If it is larger, the entries store nothing.
	MaxStoredBytes = 4 << 10
	// maxStoredOften limits the total size of the parts in all entries of one document.
	maxStoredOften = 64 << 10
)

// readStored determines which fields the entries store.
func (x *Index) readStored() error {
	s := &x.spec
	if len(s.Include) == 0 {
		return nil
	}
	if x.wild != nil {
		return fmt.Errorf("an index by all paths ($**) includes no fields")
	}
	if len(s.Include) > api.MaxIncluded {
		return fmt.Errorf("an index includes at most %d fields, not %d", api.MaxIncluded, len(s.Include))
	}
	size := 0
	var paths []string
	for _, f := range s.Fields {
		if !f.Hashed {
			paths = append(paths, BodyPath(f.Path))
		}
		size += len(f.Path)
	}
	for i, path := range s.Include {
		if err := CheckPath(path); err != nil {
			return err
		}
		for _, o := range s.Include[:i] {
			if path == o {
				return fmt.Errorf("the included field %.40q is there twice", path)
			}
		}
		if size += len(path); size > api.MaxIndexPathsBytes {
			return fmt.Errorf("the names of the fields and of the included ones have %d bytes together, at most %d are possible", size, api.MaxIndexPathsBytes)
		}
		paths = append(paths, path)
	}
	x.stored = PartOf(paths)
	return nil
}

// Stores reports whether entries store the field at a path.
func (x *Index) Stores(path string) bool { return x.stored.Has(path) }

// storeOf computes what the document's entries store.
func (x *Index) storeOf(k *Keys, body doc.Raw) {
	if x.stored == nil || len(k.list) == 0 {
		return
	}
	k.part = x.stored.Append(k.part[:0], body)
	if len(k.part) <= MaxStoredBytes && len(k.part)*len(k.list) <= maxStoredOften {
		k.Stored = k.part
	}
}
