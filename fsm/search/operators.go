package search

import (
	"bytes"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/search/analysis"
)

const (
	// maxClauses bounds the words and values that a query names, as in MongoDB.
	maxClauses = 1024
	// maxLeaves bounds them after wildcard paths and fuzzy terms have been expanded.
	maxLeaves = 16384
)

var operators = []string{"text", "phrase", "autocomplete", "compound", "equals", "in", "range", "exists"}

// EveryDocument is an operator that matches all documents. No entry has its path.
var EveryDocument, _ = doc.FromJSON([]byte(`{"compound": {"mustNot": {"exists": {"path": "\u0001"}}}}`))

// leaf is the documents with a key in a range.
type leaf struct {
	keys    index.Range
	docs    int64 // in the whole cluster, if it is a term
	negated bool
	// averageLength is that of a term's field, if the term is scored alone.
	averageLength float64
}

// compiler turns the operators of a query into scorers and their leaves.
type compiler struct {
	index      *searchIndex // nil: the query is only validated
	dictionary dictionary
	leaves     []leaf
	leafOf     map[leafKey]int // a repeated word is read once
	expanded   int             // leaves, with the repeated ones
	clauses    int
	negated    bool
	hasPhrase  bool
}

type leafKey struct {
	from, to string
	negated  bool
}

func (c *compiler) leaf(keys index.Range, docs int64) int {
	c.expanded++
	key := leafKey{string(keys.From), string(keys.To), c.negated}
	if i, ok := c.leafOf[key]; ok {
		return i
	}
	if c.leafOf == nil {
		c.leafOf = map[leafKey]int{}
	}
	c.leafOf[key] = len(c.leaves)
	c.leaves = append(c.leaves, leaf{keys: keys, docs: docs, negated: c.negated})
	return len(c.leaves) - 1
}

// presence matches the documents in a range. Their number is not counted, and assumed to be large.
func (c *compiler) presence(v value, keys index.Range) scorer {
	c.count(v, 1)
	return presence(c.leaf(keys, math.MaxInt64))
}

// count reports whether the query is within its limits.
func (c *compiler) count(v value, clauses int) bool {
	if c.clauses += clauses; c.clauses > maxClauses {
		v.fail("the query has more than %d words and values", maxClauses)
	}
	if c.expanded > maxLeaves {
		v.fail("the query expands to more than %d terms (name fewer paths, or lower maxExpansions)", maxLeaves)
	}
	return v.err() == nil
}

// operator compiles the one operator that an object has.
func (c *compiler) operator(v value) scorer {
	name, o := v.one(operators...)
	if !o.is(doc.KindMap) || v.err() != nil {
		return never
	}
	var s scorer
	switch name {
	case "text":
		s = c.text(o.object("query", "path", "fuzzy", "matchCriteria", "score"))
	case "phrase":
		s = c.phrase(o.object("query", "path", "slop", "score"))
	case "autocomplete":
		s = c.autocomplete(o.object("query", "path", "fuzzy", "tokenOrder", "score"))
	case "compound":
		s = c.compound(o.object("must", "mustNot", "should", "filter", "minimumShouldMatch", "score", "doesNotAffect"))
	case "equals":
		o.object("path", "value", "score", "doesNotAffect")
		s = c.equals(o.field("path").required().text(""), o.field("value"))
	case "in":
		var all []scorer
		for _, path := range o.object("path", "value", "score", "doesNotAffect").field("path").required().list() {
			for _, one := range o.field("value").required().list() {
				all = append(all, c.equals(path.text(""), one))
			}
		}
		s = best(all)
	case "range":
		var all []scorer
		for _, path := range o.object("path", "gt", "gte", "lt", "lte", "score", "doesNotAffect").field("path").required().list() {
			all = append(all, c.between(path.text(""), o))
		}
		s = best(all)
	case "exists":
		path := o.object("path", "score").field("path").required().text("")
		if s = never; isIndexable(path) {
			s = c.presence(o, index.PointOf(keyOf(keyExists, path)))
		}
	}
	for _, facet := range o.field("doesNotAffect").list() { // there are no facets to affect
		facet.text("")
	}
	return parseScore(o.field("score"))(s)
}

func (c *compiler) compound(o value) scorer {
	clauses := func(name string) (all []scorer) {
		for _, clause := range o.field(name).list() {
			all = append(all, c.operator(clause.object(operators...)))
		}
		return all
	}
	q := &boolean{must: clauses("must"), filter: clauses("filter"), should: clauses("should")}
	c.negated = !c.negated
	q.mustNot = clauses("mustNot")
	c.negated = !c.negated
	q.minimumShould = o.field("minimumShouldMatch").integer(0, 0, len(q.should))
	switch {
	case len(q.must)+len(q.filter) > 0:
	case len(q.should) > 0:
		q.minimumShould = max(q.minimumShould, 1)
	case len(q.mustNot) > 0:
		q.filter = []scorer{c.presence(o, index.PointOf([]byte{keyDocument}))}
	default:
		o.fail("must have one of must, mustNot, should and filter")
	}
	return q.score
}

// field is a field of the index that a query searches.
type field struct {
	name string
	*textField
}

// eachPath calls fn with the paths of an operator or a highlight: a path and the name of a multi, or a pattern.
func eachPath(v value, fn func(at value, path, multi string, isPattern bool)) {
	for _, one := range v.required().list() {
		if one.raw.Kind() != doc.KindMap {
			fn(one, one.text(""), "", false)
		} else if name, path := one.object("value", "multi", "wildcard").one("value", "wildcard"); name == "value" {
			fn(one, path.text(""), one.field("multi").text(""), false)
		} else {
			fn(one.object("wildcard"), path.text(""), "", true)
		}
	}
}

// at returns the mapping of a path.
func (c *compiler) at(path string) *mapping {
	if c.index == nil {
		return &mapping{}
	}
	return c.index.at(path)
}

func (c *compiler) fields(paths value) (all []field) {
	eachPath(paths, func(at value, path, multi string, isPattern bool) {
		some := []string{path}
		if isPattern {
			some = stringPaths(c.dictionary, path)
		}
		for _, path := range some {
			if t := c.at(path).strings[multi]; t != nil {
				all = append(all, field{stringField(path, multi), t})
			} else if multi != "" && c.index != nil {
				at.fail("the index has no multi %.40q for the path %.80q", multi, path)
			}
		}
	})
	return all
}

// eachQuery calls fn with the tokens of each string of a query, in each field that has documents.
func (c *compiler) eachQuery(v value, fields []field, fn func(f field, tokens []analysis.Token) scorer) scorer {
	var all []scorer
	for _, one := range v.required().list() {
		text, most := one.text(""), 0
		if text == "" {
			one.fail("cannot be empty")
		}
		for _, f := range fields {
			var tokens []analysis.Token
			f.searchAnalyzer.Tokens(text, true, func(t analysis.Token) bool {
				tokens = append(tokens, t)
				return len(tokens) <= maxClauses
			})
			if c.count(one, max(len(tokens)-most, 0)) && len(tokens) > 0 && c.dictionary.total(keyOf(keyField, f.name)).Entries > 0 {
				all = append(all, fn(f, tokens))
			}
			most = max(most, len(tokens))
		}
		c.count(one, 0)
	}
	return anyOf(all)
}

// word returns the variants of a term, and how the most frequent of them is scored. So a rare misspelling does not
// outrank the word itself.
func (c *compiler) word(f field, term string, options fuzzy) (variants []variant, s bm25) {
	if c.expanded > maxLeaves {
		return nil, s
	}
	variants = options.variants(c.dictionary, f.name, term)
	docs, all := int64(0), c.dictionary.total(keyOf(keyField, f.name))
	for _, v := range variants {
		docs = max(docs, v.docs)
	}
	return variants, bm25{inverseFrequency(docs, all.Entries), float64(all.Sum) / float64(all.Entries)}
}

func (c *compiler) words(f field, tokens []analysis.Token, options fuzzy) (all []scorer) {
	for _, t := range tokens {
		variants, s := c.word(f, t.Term, options)
		var alternatives []scorer
		for _, v := range variants {
			similarity := 1 - float64(v.edits)/float64(max(utf8.RuneCountInString(t.Term), v.edits+1))
			leaf := c.leaf(index.PointOf(v.key), v.docs)
			c.leaves[leaf].averageLength = s.averageLength
			alternatives = append(alternatives, termScorer(leaf, bm25{s.weight * similarity, s.averageLength}))
		}
		all = append(all, best(alternatives))
	}
	return all
}

func (c *compiler) sequence(f field, tokens []analysis.Token, options fuzzy, slop int) scorer {
	if len(tokens) == 1 {
		return c.words(f, tokens, options)[0]
	}
	words, last, sum := make([]phraseWord, len(tokens)), map[string]int{}, bm25{}
	for i, t := range tokens {
		variants, s := c.word(f, t.Term, options)
		sum = bm25{sum.weight + s.weight, s.averageLength}
		words[i] = phraseWord{offset: t.Position, repeat: last[t.Term] - 1}
		last[t.Term] = i + 1
		for _, v := range variants {
			words[i].leaves = append(words[i].leaves, c.leaf(index.PointOf(v.key), v.docs))
		}
	}
	c.hasPhrase = true
	return phraseScorer(words, slop, sum)
}

func parseFuzzy(v value) fuzzy {
	if !v.object("maxEdits", "prefixLength", "maxExpansions").present() {
		return fuzzy{}
	}
	return fuzzy{v.field("maxEdits").integer(2, 1, 2), v.field("prefixLength").integer(0, 0, math.MaxInt32), v.field("maxExpansions").integer(50, 1, 1000)}
}

func (c *compiler) text(o value) scorer {
	options, all := parseFuzzy(o.field("fuzzy")), o.field("matchCriteria").choice("any", "all") == "all"
	return c.eachQuery(o.field("query"), c.fields(o.field("path")), func(f field, tokens []analysis.Token) scorer {
		if all {
			return (&boolean{must: c.words(f, tokens, options)}).score
		}
		return anyOf(c.words(f, tokens, options))
	})
}

func (c *compiler) phrase(o value) scorer {
	slop := o.field("slop").integer(0, 0, math.MaxInt32)
	return c.eachQuery(o.field("query"), c.fields(o.field("path")), func(f field, tokens []analysis.Token) scorer {
		return c.sequence(f, tokens, fuzzy{}, slop)
	})
}

func (c *compiler) autocomplete(o value) scorer {
	options, sequential := parseFuzzy(o.field("fuzzy")), o.field("tokenOrder").choice("any", "sequential") == "sequential"
	var fields []field
	path := o.field("path").required().text("")
	if t := c.at(path).autocomplete; t != nil {
		fields = []field{{autocompleteField(path), t}}
	} else if c.index != nil {
		o.field("path").fail("the index does not map %.80q to the type autocomplete", path)
	}
	return c.eachQuery(o.field("query"), fields, func(f field, tokens []analysis.Token) scorer {
		isSequence := len(tokens) > 1 && (sequential || f.isShortMixedWord(tokens))
		if !isSequence {
			tokens = slices.DeleteFunc(tokens, f.isTooShort)
		}
		for i := range tokens {
			tokens[i].Term = f.gram(tokens[i].Term)
		}
		// A half-width voicing mark is a token, of which folding leaves nothing.
		tokens = slices.DeleteFunc(tokens, func(t analysis.Token) bool { return t.Term == "" })
		isSequence = isSequence && len(tokens) > 0
		if !isSequence {
			return anyOf(c.words(f, tokens, options))
		}
		return c.sequence(f, tokens, options, 0)
	})
}

// isShortMixedWord reports whether a query is one word in several scripts, each part of which is too short by itself.
func (t *textField) isShortMixedWord(tokens []analysis.Token) bool {
	for i, token := range tokens {
		if !t.isTooShort(token) || i > 0 && token.Start != tokens[i-1].End {
			return false
		}
	}
	return len(tokens) >= t.minGrams
}

// isTooShort reports whether a word has fewer characters than a gram. A long vowel counts, even if the index lacks it.
func (t *textField) isTooShort(token analysis.Token) bool {
	if t.fold != nil {
		token.Term = analysis.WithoutAccents(token.Term)
	}
	return utf8.RuneCountInString(token.Term) < t.minGrams
}

// gram is the longest term that the index has of a word.
func (t *textField) gram(word string) string {
	if t.fold != nil {
		word = t.fold(word)
	}
	runes := []rune(word)
	n := min(len(runes), t.maxGrams)
	if t.tokenization == "rightEdgeGram" {
		return string(runes[len(runes)-n:])
	}
	return string(runes[:n])
}

func (c *compiler) equals(path string, v value) scorer {
	if !isIndexable(path) || v.err() != nil {
		return never
	}
	m := c.at(path)
	switch kind := v.raw.Kind(); {
	case len(v.raw) == 0:
		v.required()
	case kind == doc.KindString && !m.kinds[kind] && c.index != nil:
		v.fail("the index does not map %.80q to the type token", path)
	case isUUID(v.raw) || slices.Contains([]doc.Kind{doc.KindNull, doc.KindBool}, kind) || isOrdered(v.raw):
		return c.presence(v, index.PointOf(m.valueKey(path, v.raw)))
	default:
		v.fail("must be a boolean, number, string, date, ObjectId, UUID or null, not %s", kind.Phrase())
	}
	return never
}

func isOrdered(v doc.Raw) bool {
	return slices.Contains([]doc.Kind{doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindString, doc.KindTime, doc.KindObjectID}, v.Kind())
}

func (c *compiler) between(path string, o value) scorer {
	m, head := c.at(path), len(keyOf(keyValue, path))
	var keys index.Range
	var class []byte
	for _, bound := range []struct {
		name, other string
		end         *[]byte
	}{{"gt", "gte", &keys.From}, {"gte", "gt", &keys.From}, {"lt", "lte", &keys.To}, {"lte", "lt", &keys.To}} {
		v := o.field(bound.name)
		if !v.present() {
			continue
		}
		key := m.valueKey(path, v.raw)
		switch {
		case !isOrdered(v.raw):
			v.fail("must be a number, string, date or ObjectId, not %s", v.raw.Kind().Phrase())
		case o.field(bound.other).present():
			v.fail("cannot be combined with %s", bound.other)
		case class != nil && !bytes.HasPrefix(key, class):
			v.fail("must have the type of the other bound")
		case v.raw.Kind() == doc.KindString && !m.kinds[doc.KindString] && (m.strings != nil || m.kinds[doc.KindTime]):
			v.fail("the index does not map %.80q to the type token", path)
		}
		if n, ok := numberOf(v.raw); ok && math.IsNaN(n) {
			return never
		}
		if class, *bound.end = key[:head+1], key; bound.name == "gt" || bound.name == "lte" {
			*bound.end = index.After(key)
		}
	}
	switch {
	case class == nil:
		o.fail("must have one of gt, gte, lt and lte")
	case keys.From == nil:
		keys.From = class
	case keys.To == nil:
		keys.To = index.After(class)
	case keys.Empty():
		o.fail("has no value between its bounds")
	}
	return c.presence(o, keys)
}
