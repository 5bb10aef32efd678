package search

import (
	"errors"
	"math"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/search/analysis"
)

func init() { plan.Register(api.SearchIndex, &searchIndex{}) }

// searchIndex is the kind of search indexes. Its options are a definition in the syntax of MongoDB Search.
type searchIndex struct {
	root    *mapping
	dynamic *mapping // of a field that a dynamic mapping does not name
	// expansion bounds the entries for one byte of a document.
	expansion int
}

// mapping says how the values at a path are indexed.
type mapping struct {
	strings      map[string]*textField // by the name of the multi; "": the field itself
	multis       []string              // the keys of strings
	autocomplete *textField

	kinds            map[doc.Kind]bool // of the values that are indexed whole
	lowercase, int64 bool              // of such strings and numbers

	fields  map[string]*mapping // of an object; nil: objects are not indexed
	dynamic bool
}

// textField says how strings are analyzed.
type textField struct {
	analyzer, searchAnalyzer *analysis.Analyzer
	ignoreAbove              int

	// Of autocomplete.
	tokenization       string
	minGrams, maxGrams int
	fold               func(string) string // removes diacritics; nil: they count

	version uint32 // of the index
}

// wholeTypes are the types of fields that have no options, with their values.
var wholeTypes = map[string]doc.Kind{"boolean": doc.KindBool, "date": doc.KindTime, "objectId": doc.KindObjectID, "uuid": doc.KindBinary}

// Spec validates the definition of a search index, and returns the index without a name.
func Spec(definition doc.Raw) (api.IndexSpec, error) {
	spec := api.IndexSpec{Kind: api.SearchIndex, Version: index.Version3, Fields: []api.IndexField{{Path: allPaths}}, Options: definition}
	_, err := index.New(&spec)
	return spec, err
}

// Ranges serves no filter: $search is a ranked find.
func (*searchIndex) Ranges(*index.Index, []query.Predicate) ([]index.Range, bool) { return nil, false }

func (*searchIndex) Configure(x *index.Index) (index.Kind, error) {
	spec := x.Spec()
	if spec.Unique || spec.Sparse || x.Partial() || x.Order() != nil || len(spec.Fields) != 1 || spec.Fields[0] != (api.IndexField{Path: allPaths}) {
		return nil, errors.New("a search index has the field $**, its definition, and no other options")
	}
	definition := newValue(spec.Options, "").object("mappings", "analyzer", "searchAnalyzer")
	standard := analysis.AnalyzerNamed("lucene.standard")
	text := readAnalyzers(definition, &textField{analyzer: standard, searchAnalyzer: standard, version: spec.Version})
	s := &searchIndex{root: &mapping{}, dynamic: &mapping{strings: map[string]*textField{"": text}, multis: []string{""}, fields: map[string]*mapping{}, dynamic: true}}
	s.dynamic.kinds = map[doc.Kind]bool{doc.KindNull: true, doc.KindInt: true, doc.KindFloat: true, doc.KindDecimal: spec.Version >= index.Version3}
	for _, kind := range wholeTypes {
		s.dynamic.kinds[kind] = true
	}
	mappings := definition.field("mappings").required().object("dynamic", "fields")
	if s.root.readObject(mappings, text); !s.root.dynamic && len(s.root.fields) == 0 {
		mappings.fail("must be dynamic or have fields")
	}
	s.expansion = s.root.expansion()
	return s, definition.err()
}

func (m *mapping) expansion() int {
	n := 2 + len(m.multis)
	if m.autocomplete != nil {
		n += m.autocomplete.maxGrams
	}
	for _, field := range m.fields {
		n = max(n, field.expansion())
	}
	return n
}

func readAnalyzers(v value, inherited *textField) *textField {
	read := func(v value, absent *analysis.Analyzer) *analysis.Analyzer {
		a := analysis.AnalyzerNamed(v.text(""))
		if v.text("") == analysis.Folding && inherited.version < index.Version3 {
			v.fail("the analyzer %s needs a new index at cluster level 5 (run idb cluster finalize)", analysis.Folding)
		}
		if a != nil {
			return a
		}
		if v.present() {
			v.fail("the analyzer %.40q is not supported (use lucene.standard, lucene.simple, lucene.whitespace, lucene.keyword, lucene.cjk, "+
				"idb.folding or a language such as lucene.english)", v.text(""))
		}
		return absent
	}
	return &textField{
		analyzer:       read(v.field("analyzer"), inherited.analyzer),
		searchAnalyzer: read(v.field("searchAnalyzer"), read(v.field("analyzer"), inherited.searchAnalyzer)),
		ignoreAbove:    v.field("ignoreAbove").integer(math.MaxInt32, 0, math.MaxInt32),
		version:        inherited.version,
	}
}

func (m *mapping) readObject(v value, text *textField) {
	m.dynamic, m.fields = v.field("dynamic").flag(false), map[string]*mapping{}
	v.field("fields").each(func(name string, types value) {
		if name == "" || strings.Contains(name, ".") {
			types.fail("is not the name of a field (nest the fields of an object in the type document)")
		}
		field, seen := &mapping{kinds: map[doc.Kind]bool{doc.KindNull: true}}, map[string]bool{}
		for _, one := range types.required().list() {
			one.is(doc.KindMap)
			name := one.field("type").required().text("")
			if seen[name] {
				one.fail("repeats the type %s", name)
			}
			seen[name] = true
			field.readType(name, one, text)
		}
		m.fields[name] = field
	})
}

func (m *mapping) readType(name string, v value, text *textField) {
	switch name {
	case "document":
		m.readObject(v.object("type", "dynamic", "fields"), text)
	case "string":
		// Positions are always stored and highlights come from the document, which serves every indexOptions and store.
		options := []string{"type", "analyzer", "searchAnalyzer", "ignoreAbove", "indexOptions", "store", "norms", "multi"}
		read := func(v value, options []string) *textField {
			v.object(options...).field("type").required().choice("string")
			v.field("indexOptions").choice("offsets", "positions", "freqs")
			v.field("store").flag(true)
			v.field("norms").choice("include")
			return readAnalyzers(v, text)
		}
		m.strings, m.multis = map[string]*textField{"": read(v, options)}, []string{""}
		v.field("multi").each(func(name string, multi value) {
			if name == "" || !isIndexable(name) {
				multi.fail("is not a valid name")
			}
			m.strings[name], m.multis = read(multi, options[:len(options)-1]), append(m.multis, name)
		})
	case "autocomplete":
		t := readAnalyzers(v.object("type", "analyzer", "tokenization", "minGrams", "maxGrams", "foldDiacritics"), &textField{version: text.version})
		if !v.field("analyzer").present() {
			t.analyzer = analysis.AnalyzerNamed("lucene.standard")
		}
		t.searchAnalyzer, t.tokenization = t.analyzer, v.field("tokenization").choice("edgeGram", "rightEdgeGram", "nGram")
		t.maxGrams = v.field("maxGrams").integer(15, 1, maxGrams)
		t.minGrams = v.field("minGrams").integer(min(2, t.maxGrams), 1, t.maxGrams)
		switch {
		case !v.field("foldDiacritics").flag(true):
		case t.version < index.Version3:
			t.fold = analysis.WithoutDiacritics
		default:
			t.fold = analysis.WithoutAccents
		}
		m.autocomplete = t
	case "token":
		m.kinds[doc.KindString] = true
		m.lowercase = v.object("type", "normalizer").field("normalizer").choice("none", "lowercase") == "lowercase"
	case "number":
		v.object("type", "representation", "indexIntegers", "indexDoubles")
		m.kinds[doc.KindInt], m.kinds[doc.KindFloat] = v.field("indexIntegers").flag(true), v.field("indexDoubles").flag(true)
		m.kinds[doc.KindDecimal] = m.kinds[doc.KindFloat] && text.version >= index.Version3
		m.int64 = v.field("representation").choice("double", "int64") == "int64"
	case "stringFacet", "numberFacet", "dateFacet": // a facet reads the documents
		if text.version >= index.Version3 {
			v.object("type")
			return
		}
		fallthrough
	default:
		v.field("type").choice("string", "autocomplete", "token", "number", "date", "boolean", "objectId", "uuid", "document")
		v.object("type")
		m.kinds[wholeTypes[name]] = true
	}
}

// child returns the mapping of a field of an object; nil: it is not indexed.
func (s *searchIndex) child(m *mapping, name string) *mapping {
	if field := m.fields[name]; field != nil || !m.dynamic {
		return field
	}
	return s.dynamic
}

// at returns the mapping of a path. It is empty if the path is not indexed.
func (s *searchIndex) at(path string) *mapping {
	m := s.root
	for name := range strings.SplitSeq(path, ".") {
		if m = s.child(m, name); m == nil || !isIndexable(path) {
			return &mapping{}
		}
	}
	return m
}

// Normalizer returns the function that a search index applies to the tokens at a path, or nil.
func Normalizer(x *index.Index, path string) func(string) string {
	if s, ok := x.Derived().(*searchIndex); ok && s.at(path).lowercase {
		return analysis.Lower
	}
	return nil
}

// walk calls fn with each value that has a mapping. An array stands for its elements.
func (s *searchIndex) walk(v doc.Raw, path string, m *mapping, fn func(v doc.Raw, path string, m *mapping)) {
	switch v.Kind() {
	case doc.KindArray:
		for it := v.Iter(); it.Next(); {
			s.walk(it.Value(), path, m, fn)
		}
		return
	case doc.KindMap:
		for it := v.Iter(); it.Next(); {
			name := string(it.Key())
			child := s.child(m, name)
			if m != s.root {
				name = path + "." + name
			}
			if child != nil && isIndexable(name) {
				s.walk(it.Value(), name, child, fn)
			}
		}
	}
	if m != s.root {
		fn(v, path, m)
	}
}
