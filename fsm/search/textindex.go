package search

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/search/analysis"
)

func init() { plan.Register(api.TextIndex, &textIndex{}) }

// textIndex is the kind of MongoDB's text indexes. Its fields are text, except for some at the beginning and
// the end. A document has one entry for each term:
//
//	keys of the prefix fields | term 00  →  the term's score in the document, float64
//
// A unique index compares, as in MongoDB, the key, the score and the suffix fields.
type textIndex struct {
	weights        map[string]float64 // by path
	parents        map[string]bool    // the paths that lead to those
	longest        int                // of those paths, in bytes
	wildcard       bool
	language       *analysis.Language
	override       string // the field that names the language of its object
	prefix, suffix int    // numbers of fields
}

const (
	allPaths  = "$**"
	maxWeight = 99_999
)

// Ranges serves no filter: $text is a ranked find.
func (*textIndex) Ranges(*index.Index, []query.Predicate) ([]index.Range, bool) { return nil, false }

func (*textIndex) Configure(x *index.Index) (index.Kind, error) {
	spec := x.Spec()
	if x.Order() != nil {
		return nil, errors.New("a text index has no collation")
	}
	o := newValue(spec.Options, "").object("weights", "default_language", "language_override", "prefix", "suffix")
	t := &textIndex{weights: map[string]float64{}, parents: map[string]bool{}, override: o.field("language_override").text("language")}
	t.prefix = o.field("prefix").integer(0, 0, len(spec.Fields)-1)
	t.suffix = o.field("suffix").integer(0, 0, len(spec.Fields)-1-t.prefix)
	language := o.field("default_language")
	if t.language = analysis.LanguageNamed(language.text("english")); t.language == nil {
		language.fail("the language %.40q is not supported", language.text(""))
	}
	if t.override == "" || t.override[0] == '$' || strings.Contains(t.override, ".") {
		o.field("language_override").fail("must be the name of a field, without a dot or a leading $")
	}
	add := func(path string, weight int) {
		t.wildcard = t.wildcard || path == allPaths
		t.longest = max(t.longest, len(index.BodyPath(path)))
		t.weights[index.BodyPath(path)] = float64(weight)
		for i := range path {
			if path[i] == '.' {
				t.parents[index.BodyPath(path[:i])] = true
			}
		}
	}
	for i, f := range spec.Fields {
		switch isText := i >= t.prefix && i < len(spec.Fields)-t.suffix; {
		case isText && f.Descending:
			return nil, fmt.Errorf("the text field %.40q has no direction", f.Path)
		case strings.HasSuffix(f.Path, "."+allPaths):
			return nil, errors.New("a text index has $** only for the whole document")
		case isText:
			add(f.Path, 1)
		case f.Path == allPaths:
			return nil, errors.New("only the text fields can be $**")
		}
	}
	o.field("weights").each(func(path string, weight value) {
		if path != allPaths && (strings.Contains("."+index.BodyPath(path), ".$") || slices.Contains(strings.Split(path, "."), "")) {
			weight.fail("is not a valid path")
		}
		add(path, weight.required().integer(1, 1, maxWeight))
	})
	return t, o.err()
}

// eachString calls fn with the strings that are indexed, in the document's order.
func (t *textIndex) eachString(body doc.Raw, fn func(text string, weight float64, language *analysis.Language)) (misfit *index.Misfit) {
	var visit func(v doc.Raw, path string, language *analysis.Language, inArray bool)
	object := func(v doc.Raw, prefix string, language *analysis.Language) {
		if override, ok := doc.Field(v, t.override); ok {
			name, isString := override.Str()
			switch named := analysis.LanguageNamed(name); {
			case !isString:
				misfit = &index.Misfit{Mongo: mongoLanguageType, Reason: fmt.Sprintf("the language in %.60s must be a string", prefix+t.override)}
			case named == nil:
				misfit = &index.Misfit{Mongo: mongoUnknownLanguage, Reason: fmt.Sprintf("language override unsupported: %+.20q in %.40s (use \"none\")", name, prefix+t.override)}
			default:
				language = named
			}
		}
		for it := v.Iter(); it.Next(); {
			if !t.wildcard || string(it.Key()) != t.override {
				visit(it.Value(), prefix+string(it.Key()), language, false)
			}
		}
	}
	visit = func(v doc.Raw, path string, language *analysis.Language, inArray bool) {
		path = path[:min(len(path), t.longest+256)] // every element copies it, and a longer one has no weight
		weight, named := t.weights[path]
		switch kind := v.Kind(); {
		case kind == doc.KindString && (named || t.wildcard):
			text, _ := v.Str()
			fn(text, max(weight, 1), language)
		case kind == doc.KindMap && (t.wildcard || t.parents[path]):
			object(v, path+".", language)
		case kind == doc.KindArray && (t.wildcard || !inArray && (named || t.parents[path])):
			for it := v.Iter(); it.Next(); {
				visit(it.Value(), path, language, true)
			}
		}
	}
	object(body, "", t.language)
	return misfit
}

// scores returns MongoDB's score of each term of a document, or of some more than maxEntries of them. The
// conversions prevent fused operations, whose results would depend on the CPU.
func (t *textIndex) scores(body doc.Raw) map[string]float64 {
	scores, counts := map[string]float64{}, map[string]int{}
	t.eachString(body, func(text string, weight float64, language *analysis.Language) {
		words := 0
		language.Terms(text, analysis.Sensitivity{}, func(term string, stopWord bool) {
			if !stopWord && len(scores)+len(counts) <= 2*maxEntries {
				counts[term]++
				words++
			}
		})
		for term, count := range counts {
			frequency := 2 - math.Ldexp(1, 1-count) // 1 + 1/2 + 1/4 …
			coefficient := float64(0.5*float64(count))/float64(words) + 0.5
			score := float64(weight*frequency) * coefficient
			if equalASCIIFold(text, term) {
				score *= 1.1
			}
			scores[term] += float64(score)
		}
		if clear(counts); words > maxChunk { // clearing a large map again for each short string would be quadratic
			counts = map[string]int{}
		}
	})
	return scores
}

func equalASCIIFold(text, term string) bool {
	if len(text) != len(term) {
		return false
	}
	for i := range len(text) {
		if c := text[i]; c != term[i] && (c < 'A' || c > 'Z' || c+'a'-'A' != term[i]) {
			return false
		}
	}
	return true
}

// fieldKeys returns the keys of some fields that are not text, and whether one of them has an array.
func fieldKeys(x *index.Index, k *index.Keys, body doc.Raw, from, to int) (keys []byte, array string) {
	for i := from; i < to; i++ {
		v, path := body, index.BodyPath(x.Spec().Fields[i].Path)
		for name := range strings.SplitSeq(path, ".") {
			if v, _ = doc.Field(v, name); v.Kind() == doc.KindArray {
				return nil, path
			}
		}
		keys = x.AppendField(keys, i, v, k)
	}
	return keys, ""
}

// Analyzes implements index.Analyzer.
func (*textIndex) Analyzes() {}

func (t *textIndex) Keys(x *index.Index, k *index.Keys, body doc.Raw) {
	prefix, _ := fieldKeys(x, k, body, 0, t.prefix)
	var suffix, key, payload []byte
	if n := len(x.Spec().Fields); k.Exact() {
		suffix, _ = fieldKeys(x, k, body, n-t.suffix, n)
	}
	for term, score := range t.scores(body) {
		key = textKey(key[:0], prefix, term)
		if payload = binary.BigEndian.AppendUint64(payload[:0], math.Float64bits(score)); k.Exact() {
			key = append(append(key, payload...), suffix...)
		}
		k.Add(key, payload)
	}
}

func textKey(dst, prefix []byte, term string) []byte {
	return appendTerm(append(append(dst, prefix...), keyPosting), term)
}

func (t *textIndex) Check(x *index.Index, body doc.Raw) *index.Misfit {
	n, k := len(x.Spec().Fields), new(index.Keys)
	for _, fields := range [][2]int{{0, t.prefix}, {n - t.suffix, n}} {
		if _, path := fieldKeys(x, k, body, fields[0], fields[1]); path != "" {
			return &index.Misfit{Mongo: mongoCannotBuildKeys, Reason: fmt.Sprintf("the field %+.60q of a text index cannot be an array", path)}
		}
	}
	if len(body) > 2*maxEntries && len(t.scores(body)) > maxEntries {
		return tooManyEntries
	}
	return t.eachString(body, func(string, float64, *analysis.Language) {})
}

// Reads implements index.Reader.
func (t *textIndex) Reads(x *index.Index) []string {
	if t.wildcard {
		return nil
	}
	return slices.AppendSeq(append(x.Names(), t.override), maps.Keys(t.weights))
}
