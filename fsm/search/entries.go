package search

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/big"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/search/analysis"
)

// The entries of a document in a search index. Numbers in payloads are uvarints.
//
//	'd'                          every document
//	'e' path 00                  the path has an indexed value
//	'f' field 00                 → the field's length in tokens
//	'p' field 00 term 00         → occurrences, the field's length, the distance of each position from the one before
//	'v' path 00 key of a value   a number, date, token, …
//
// A field is 's' path for a string, 'm' name 01 path for a multi, or 'a' path for autocomplete.
const (
	keyDocument = 'd'
	keyExists   = 'e'
	keyField    = 'f'
	keyPosting  = 'p'
	keyValue    = 'v'
)

const (
	// maxEntries bounds a document's entries in one index, and maxOccurrences the positions in all of them.
	maxEntries     = 500_000
	maxOccurrences = 16 << 20
	maxPathBytes   = 512
	// A longer term or token is stored as its beginning and a hash.
	maxTermBytes = 512
	maxGrams     = 64
	// arrayGap is the distance between the elements of an array, which keeps a phrase within one of them.
	arrayGap = 100
)

var tooManyEntries = &index.Misfit{Reason: fmt.Sprintf("the document has more than %d different terms or %d million occurrences", maxEntries, maxOccurrences>>20)}

func isIndexable(path string) bool {
	return len(path) <= maxPathBytes && !strings.ContainsAny(path, "\x00\x01")
}

func shorten(term string) string {
	if len(term) <= maxTermBytes {
		return term
	}
	return fmt.Sprintf("%s%016x", strings.ToValidUTF8(term[:maxTermBytes], ""), xxhash.Sum64String(term))
}

// appendTerm writes a zero byte, which would end the term, as the invalid UTF-8 byte c0.
func appendTerm(dst []byte, term string) []byte {
	return append(append(dst, strings.ReplaceAll(shorten(term), "\x00", "\xc0")...), 0)
}

func keyOf(kind byte, name string) []byte {
	return append(append(append(make([]byte, 0, len(name)+32), kind), name...), 0)
}

func stringField(path, multi string) string {
	if multi != "" {
		return "m" + multi + "\x01" + path
	}
	return "s" + path
}

func autocompleteField(path string) string { return "a" + path }

// valueKey returns the key of a value that is indexed whole. Numbers are compared as doubles, unless the
// mapping says int64.
func (m *mapping) valueKey(path string, v doc.Raw) []byte {
	if s, ok := v.Str(); ok {
		if m.lowercase {
			s = analysis.Lower(s)
		}
		v = doc.AppendString(nil, shorten(s))
	} else if n, ok := numberOf(v); ok && !m.int64 {
		v = doc.AppendFloat(nil, n)
	}
	return doc.AppendOrderedKey(keyOf(keyValue, path), v)
}

func isUUID(v doc.Raw) bool {
	subtype, b, _ := v.Binary()
	return subtype == 4 && len(b) == 16
}

// indexesWhole returns a value as it is indexed whole; nil: it is not.
func (m *mapping) indexesWhole(v doc.Raw) doc.Raw {
	n, isNumber := numberOf(v)
	switch kind := v.Kind(); {
	case !m.kinds[kind], isNumber && !isFinite(n), kind == doc.KindBinary && !isUUID(v):
		return nil
	case (kind == doc.KindFloat || kind == doc.KindDecimal) && m.int64:
		return truncate(v, n)
	}
	return v
}

// truncate returns the integer part of a finite number, whose nearest double is n.
func truncate(v doc.Raw, n float64) doc.Raw {
	if d, ok := v.Decimal(); ok {
		exact, _ := d.Rat()
		whole := new(big.Int).Quo(exact.Num(), exact.Denom())
		if whole.IsInt64() {
			return doc.AppendInt(nil, whole.Int64())
		}
	}
	return doc.AppendFloat(nil, math.Trunc(n))
}

// terms calls fn with the terms that a token is indexed as. Edge grams begin with one character whatever
// minGrams says, because the last word of a sequential query may be that short.
func (t *textField) terms(term string, fn func(string)) {
	if t.tokenization == "" {
		fn(term)
		return
	}
	if t.fold != nil {
		term = t.fold(term)
	}
	if t.tokenization == "rightEdgeGram" {
		for n, start := 0, len(term); n < t.maxGrams && start > 0; n++ {
			_, size := utf8.DecodeLastRuneInString(term[:start])
			start -= size
			fn(term[start:])
		}
		return
	}
	for start := range term {
		if start > 0 && t.tokenization == "edgeGram" {
			return
		}
		for n, end := 1, start; n <= t.maxGrams && end < len(term); n++ {
			_, size := utf8.DecodeRuneInString(term[end:])
			if end += size; start == 0 || n >= t.minGrams {
				fn(term[start:end])
			}
		}
	}
}

// fieldTerms are the terms of one field of a document.
type fieldTerms struct {
	length, next int // tokens, and the position of the next string
	terms        map[string]*occurrences
}

type occurrences struct {
	count, last int
	distances   []byte
}

// analyzed is a document that is being added to a search index.
type analyzed struct {
	fields               map[string]*fieldTerms
	keys                 map[string]bool // without a payload
	entries, occurrences int
	bytes, maxBytes      int // of the terms and their fields' names; maxBytes is index.Keys.Limit
}

func (a *analyzed) full() bool {
	return a.entries+len(a.keys) > maxEntries || a.occurrences > maxOccurrences ||
		a.maxBytes > 0 && a.bytes > a.maxBytes
}

func (a *analyzed) addText(field string, t *textField, text string) {
	if len(text) > t.ignoreAbove && utf8.RuneCountInString(text) > t.ignoreAbove {
		return
	}
	f := a.fields[field]
	if f == nil {
		f = &fieldTerms{terms: map[string]*occurrences{}}
		a.fields[field] = f
	}
	first, position := f.next, -1
	add := func(term string) {
		if a.full() {
			return
		}
		o := f.terms[term]
		if o == nil {
			o = &occurrences{}
			f.terms[term] = o
			a.entries++
			a.bytes += len(field) + min(len(term), maxTermBytes)
		}
		if o.count == 0 || o.last != position {
			o.count, o.last, o.distances = o.count+1, position, binary.AppendUvarint(o.distances, uint64(position-o.last))
		}
		a.occurrences++
	}
	t.analyzer.Tokens(text, false, func(token analysis.Token) bool {
		if first+token.Position != position {
			position = first + token.Position
			f.length, f.next = f.length+1, position+1+arrayGap
		}
		t.terms(token.Term, add)
		return !a.full()
	})
}

func (s *searchIndex) analyze(body doc.Raw, maxBytes int) *analyzed {
	a := &analyzed{fields: map[string]*fieldTerms{}, keys: map[string]bool{string(keyDocument): true}}
	a.maxBytes = maxBytes
	s.walk(body, "", s.root, func(v doc.Raw, path string, m *mapping) {
		if a.full() {
			return
		}
		exists := v.Kind() == doc.KindMap && m.fields != nil
		if whole := m.indexesWhole(v); whole != nil {
			exists, a.keys[string(m.valueKey(path, whole))] = true, true
		}
		if text, ok := v.Str(); ok {
			for _, multi := range m.multis {
				a.addText(stringField(path, multi), m.strings[multi], text)
			}
			if m.autocomplete != nil {
				a.addText(autocompleteField(path), m.autocomplete, text)
			}
			exists = exists || m.strings != nil || m.autocomplete != nil
		}
		if exists {
			a.keys[string(keyOf(keyExists, path))] = true
		}
	})
	return a
}

// Analyzes implements index.Analyzer.
func (*searchIndex) Analyzes() {}

func (s *searchIndex) Keys(_ *index.Index, k *index.Keys, body doc.Raw) {
	a := s.analyze(body, k.Limit)
	for key := range a.keys {
		k.Add([]byte(key), nil)
	}
	var payload []byte
	for field, f := range a.fields {
		if f.length > 0 {
			k.Add(keyOf(keyField, field), binary.AppendUvarint(payload[:0], uint64(f.length)))
		}
		prefix := keyOf(keyPosting, field)
		for term, o := range f.terms {
			payload = binary.AppendUvarint(binary.AppendUvarint(payload[:0], uint64(o.count)), uint64(f.length))
			payload = append(payload, o.distances...)
			k.Add(appendTerm(prefix, term), payload)
		}
	}
}

func (s *searchIndex) Check(_ *index.Index, body doc.Raw) *index.Misfit {
	if len(body)*s.expansion > maxEntries && s.analyze(body, 0).full() {
		return tooManyEntries
	}
	return nil
}

// Reads implements index.Reader.
func (s *searchIndex) Reads(*index.Index) []string {
	if s.root.dynamic {
		return nil
	}
	return slices.Collect(maps.Keys(s.root.fields))
}
