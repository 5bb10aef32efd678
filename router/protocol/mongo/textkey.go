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

// ListedIndex returns a definition as MongoDB lists it. Object mappers recognize a text index by the key
// {_fts: "text", _ftsx: 1}, and read its fields from the weights.
func ListedIndex(definition doc.Raw) doc.Raw {
	definition = catalog.WithoutImpliedUnique(definition)
	fields, weights := splitTextKey(definition)
	if weights == nil {
		return definition
	}
	var key, all doc.Raw
	for _, f := range fields {
		if key = catalog.WithOption(key, f.name, f.value); f.name == "_fts" {
			key = catalog.WithOption(key, "_ftsx", doc.AppendInt(nil, 1))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(weights)) {
		all = catalog.WithOption(all, path, doc.AppendInt(nil, weights[path]))
	}
	var out doc.Raw
	for it := definition.Iter(); it.Next(); {
		value := it.Value()
		if string(it.Key()) == "key" {
			value = key
		}
		out = catalog.WithOption(out, string(it.Key()), value)
	}
	out = catalog.WithOption(out, "weights", all)
	for _, option := range []field{
		{"default_language", doc.AppendString(nil, "english")}, {"language_override", doc.AppendString(nil, "language")}, {"textIndexVersion", doc.AppendInt(nil, 3)},
	} {
		if given := fieldOf(definition, option.name); given != nil {
			option.value = given
		}
		out = catalog.WithOption(out, option.name, option.value)
	}
	return out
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
	if all, _ := fieldOf(index, "weights").Str(); weights != nil && all == wildcardPath {
		weights[wildcardPath] = 1
	}
	for it := fieldOf(index, "weights").Iter(); weights != nil && it.Next(); {
		weights[string(it.Key())] = wholeOf(it.Value())
	}
	return key, weights
}
