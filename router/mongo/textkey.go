package mongo

import (
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// sameIndexKey reports whether two definitions have the same key. A client creates a text index with the key
// {title: "text"}, but MongoDB lists it, and so dumps have it, as {_fts: "text", _ftsx: 1} with weights.
func sameIndexKey(a, b doc.Raw) bool {
	keyA, textA := splitTextKey(a)
	keyB, textB := splitTextKey(b)
	return maps.Equal(textA, textB) && slices.EqualFunc(keyA, keyB, func(x, y field) bool {
		return x.name == y.name && doc.CompareOrdered(x.value, y.value) == 0
	})
}

// splitTextKey returns a definition's key with one field _fts in place of the text fields, and their weights.
func splitTextKey(index doc.Raw) (key []field, weights map[string]int64) {
	for it := indexKey(index).Iter(); it.Next(); {
		name := string(it.Key())
		if kind, _ := it.Value().Str(); kind != "text" {
			if name != "_ftsx" || weights == nil {
				key = append(key, field{name, it.Value()})
			}
			continue
		}
		if weights == nil {
			key, weights = append(key, field{"_fts", it.Value()}), map[string]int64{}
		}
		if name != "_fts" {
			weights[name] = 1
		}
	}
	for it := fieldOf(index, "weights").Iter(); weights != nil && it.Next(); {
		weights[string(it.Key())] = wholeOf(it.Value())
	}
	return key, weights
}
