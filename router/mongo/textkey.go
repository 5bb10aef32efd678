package mongo

import (
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/router/catalog"
)

// checkText validates the definition of a text index.
func (s *indexSpec) checkText() error {
	if !s.is("text") {
		return nil
	}
	if w := s.get("weights"); w != nil && w.Kind() != doc.KindMap && s.text("weights") != wildcardPath {
		return cannot("the weights of a text index are an object, or %q", wildcardPath)
	}
	if v := s.number("textIndexVersion"); s.has("textIndexVersion") && (v < 1 || v > 3) {
		return cannot("textIndexVersion %d is not supported", v)
	}
	definition, err := s.kept()
	if err != nil {
		return err
	}
	x := catalog.Index(definition)
	if x.Unbuilt {
		return cannot("the text fields of an index must be adjacent, and it cannot have fields of another kind")
	}
	x.Spec.Version = index.Version
	if _, err := index.New(&x.Spec); err != nil {
		return cannot("%v", err)
	}
	return nil
}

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
