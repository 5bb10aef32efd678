package catalog

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
)

// textOptions have the same names in a definition and in the options of a text index.
var textOptions = []string{"default_language", "language_override"}

// maxTextFields is how many text fields an index lists as its fields. Its weights name all of them.
const maxTextFields = 12

// textSpec completes the specification of a text index. ok is false if the definition is of another kind of index,
// or its key is invalid. MongoDB lists the text fields as {_fts: "text", _ftsx: 1}, and only their weights name them.
func textSpec(definition doc.Raw, s *api.IndexSpec) (ok bool) {
	var prefix, suffix []api.IndexField
	var paths []string
	weights := map[string]int64{}
	add := func(path string, weight int64) {
		if _, again := weights[path]; !again {
			paths = append(paths, path)
		}
		weights[path] = weight
	}
	for it := field(definition, "key").Iter(); it.Next(); {
		name := string(it.Key())
		kind, _ := it.Value().Str()
		f := api.IndexField{Path: index.QueryPath(name), Descending: doc.Compare(it.Value(), doc.AppendInt(nil, 0)) < 0}
		switch {
		case kind == api.TextIndex && suffix == nil:
			if ok = true; name != "_fts" {
				add(f.Path, 1)
			}
		case kind != "":
			return false
		case !ok:
			prefix = append(prefix, f)
		case name != "_ftsx":
			suffix = append(suffix, f)
		}
	}
	if all, _ := field(definition, "weights").Str(); all == WildcardPath {
		add(WildcardPath, 1)
	}
	for it := field(definition, "weights").Iter(); it.Next(); {
		weight, isInt := it.Value().Int()
		if f, _ := it.Value().Float(); !isInt {
			weight = int64(f)
		}
		add(index.QueryPath(string(it.Key())), weight)
	}
	if !ok {
		return false
	}
	var named doc.Raw
	s.Kind, s.Fields = api.TextIndex, prefix
	for _, path := range paths {
		isPath := func(f api.IndexField) bool { return f.Path == path }
		listed := len(s.Fields)-len(prefix) < maxTextFields && !slices.ContainsFunc(prefix, isPath) && !slices.ContainsFunc(suffix, isPath)
		if listed {
			s.Fields = append(s.Fields, api.IndexField{Path: path})
		}
		if !listed || weights[path] != 1 {
			named = WithOption(named, path, doc.AppendInt(nil, weights[path]))
		}
	}
	s.Fields = append(s.Fields, suffix...)
	set := func(name string, value doc.Raw, there bool) {
		if there {
			s.Options = WithOption(s.Options, name, value)
		}
	}
	set("weights", named, named != nil)
	for _, name := range textOptions {
		set(name, field(definition, name), field(definition, name) != nil)
	}
	set("prefix", doc.AppendInt(nil, int64(len(prefix))), prefix != nil)
	set("suffix", doc.AppendInt(nil, int64(len(suffix))), suffix != nil)
	return true
}

// isTextField reports whether a field of an index is one of a text index's text fields.
func isTextField(s *api.IndexSpec, i int) bool {
	prefix, _ := field(s.Options, "prefix").Int()
	suffix, _ := field(s.Options, "suffix").Int()
	return s.Kind == api.TextIndex && i >= int(prefix) && i < len(s.Fields)-int(suffix)
}

// withTextOptions completes the definition of a text index.
func withTextOptions(definition doc.Raw, s *api.IndexSpec) doc.Raw {
	for _, name := range append([]string{"weights"}, textOptions...) {
		if s.Kind == api.TextIndex {
			definition = WithOption(definition, name, field(s.Options, name))
		}
	}
	return definition
}
