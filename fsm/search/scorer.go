package search

import (
	"encoding/binary"
	"math"

	"github.com/impossibledb/idb/client/doc"
)

// match is whether a document matches, as far as its postings have been read.
type match uint8

const (
	no match = iota
	maybe
	yes
)

// candidate is what is known of a document: for each leaf of the query, whether it has a posting there.
type candidate struct {
	has      []match
	payloads [][]byte
	shares   []float64      // of their highest scores, which the terms that are not read may have; nil: all
	document func() doc.Raw // nil until all leaves are known
	steps    int            // that phrases have taken for this document; see maxPhraseSteps
}

// scorer evaluates a part of a query. Unless all leaves are known, the score is an upper bound. The conversions
// in scorers prevent fused operations, so that every node computes the same score.
type scorer func(c *candidate) (score float64, m match)

func never(*candidate) (float64, match) { return 0, no }

// The parameters of BM25, as in Lucene.
const (
	k1 = 1.2
	b  = 0.75
)

// bm25 scores a term or a phrase in one field.
type bm25 struct{ weight, averageLength float64 }

func inverseFrequency(docs, of int64) float64 {
	return math.Log(1 + (float64(max(of-docs, 0))+0.5)/(float64(docs)+0.5))
}

func (s bm25) score(frequency float64, length uint64) float64 {
	norm := float64(k1 * (1 - b + float64(b*float64(length))/s.averageLength))
	return float64(s.weight * (frequency / (frequency + norm)))
}

func readPosting(payload []byte) (count, length uint64, distances []byte) {
	count, n := binary.Uvarint(payload)
	length, m := binary.Uvarint(payload[max(n, 0):])
	return count, length, payload[max(n, 0)+max(m, 0):]
}

func termScorer(leaf int, s bm25) scorer {
	return func(c *candidate) (float64, match) {
		if c.has[leaf] != yes && c.shares != nil {
			return s.weight * c.shares[leaf], c.has[leaf]
		}
		if c.has[leaf] != yes {
			return s.weight, c.has[leaf]
		}
		count, length, _ := readPosting(c.payloads[leaf])
		return s.score(float64(count), length), yes
	}
}

// storedScorer scores a term of a text index, in a windowSearch only. A share is the score itself.
func storedScorer(leaf int) scorer {
	return func(c *candidate) (float64, match) {
		if c.shares != nil {
			return c.shares[leaf], c.has[leaf]
		}
		bits, _, _ := readPosting(c.payloads[leaf]) // see impact
		return math.Float64frombits(bits), c.has[leaf]
	}
}

// presence gives every document with a posting the score 1.
func presence(leaf int) scorer {
	return func(c *candidate) (float64, match) { return 1, c.has[leaf] }
}

// best is the highest score of some alternatives.
func best(all []scorer) scorer {
	if len(all) == 1 {
		return all[0]
	}
	return func(c *candidate) (score float64, m match) {
		for _, s := range all {
			if one, has := s(c); has != no {
				score, m = max(score, one), max(m, has)
			}
		}
		return score, m
	}
}

// boolean combines clauses. Its score is the sum of those in must and should.
type boolean struct {
	must, filter, should, mustNot []scorer
	minimumShould                 int
}

func anyOf(all []scorer) scorer {
	if len(all) == 1 {
		return all[0]
	}
	return (&boolean{should: all, minimumShould: 1}).score
}

func (q *boolean) score(c *candidate) (score float64, m match) {
	m = yes
	for _, s := range q.must {
		one, has := s(c)
		if score, m = score+one, min(m, has); m == no {
			return 0, no
		}
	}
	for _, s := range q.filter {
		_, has := s(c)
		m = min(m, has)
	}
	for _, s := range q.mustNot {
		_, has := s(c)
		m = min(m, yes-has)
	}
	var count [yes + 1]int
	for i := 0; i < len(q.should) && m != no; i++ {
		one, has := q.should[i](c)
		if count[has]++; has != no {
			score += one
		}
	}
	switch {
	case count[yes]+count[maybe] < q.minimumShould:
		m = no
	case count[yes] < q.minimumShould:
		m = min(m, maybe)
	}
	return score, m
}

// expression computes a score from the relevance and the document.
type expression func(relevance float64, body doc.Raw) float64

// parseScore reads the option score of an operator, and returns what it does to a scorer.
func parseScore(v value) func(scorer) scorer {
	if !v.present() {
		return func(s scorer) scorer { return s }
	}
	var compute expression
	monotonic := true
	switch name, option := v.object("boost", "constant", "function").one("boost", "constant", "function"); {
	case name == "function":
		compute, monotonic = parseExpression(option), false
	case name == "boost" && option.field("path").present():
		path := pathExpression(option.object("path", "undefined").field("path"), option.field("undefined"))
		compute, monotonic = func(relevance float64, body doc.Raw) float64 { return relevance * path(0, body) }, false
	default:
		n := option.object("value").field("value").required().number(1)
		if n < 0 || n == 0 && name == "boost" {
			option.field("value").fail("must be positive")
		}
		if compute = func(relevance float64, _ doc.Raw) float64 { return relevance * n }; name == "constant" {
			compute = func(float64, doc.Raw) float64 { return n }
		}
	}
	return func(s scorer) scorer {
		return func(c *candidate) (float64, match) {
			score, m := s(c)
			switch {
			case m == no:
				return 0, no
			case monotonic:
				return compute(score, nil), m
			case c.document == nil:
				return math.Inf(1), m
			}
			if score = compute(score, c.document()); score > 0 { // not NaN
				return score, m
			}
			return 0, m
		}
	}
}

func pathExpression(path, undefined value) expression {
	name, absent := path.required().text(""), undefined.number(0)
	return func(_ float64, body doc.Raw) float64 {
		v, _ := doc.Get(body, name)
		if n, ok := numberOf(v); ok && isFinite(n) {
			return n
		}
		return absent
	}
}

func parseExpression(v value) expression {
	names := []string{"add", "multiply", "constant", "score", "path", "log", "log1p", "gauss"}
	path := func(v value) expression {
		if v.raw.Kind() != doc.KindMap {
			return pathExpression(v, value{})
		}
		return pathExpression(v.object("value", "undefined").field("value"), v.field("undefined"))
	}
	switch name, arg := v.object(names...).one(names...); name {
	case "add", "multiply":
		var parts []expression
		for _, part := range arg.list() {
			parts = append(parts, parseExpression(part))
		}
		return func(relevance float64, body doc.Raw) float64 {
			result := parts[0](relevance, body)
			for _, part := range parts[1:] {
				if n := part(relevance, body); name == "add" {
					result += n
				} else {
					result *= n
				}
			}
			return result
		}
	case "constant":
		n := arg.number(0)
		return func(float64, doc.Raw) float64 { return n }
	case "score":
		arg.choice("relevance")
		return func(relevance float64, _ doc.Raw) float64 { return relevance }
	case "path":
		return path(arg)
	case "log", "log1p":
		of, plus := parseExpression(arg), map[string]float64{"log1p": 1}[name]
		return func(relevance float64, body doc.Raw) float64 {
			if n := of(relevance, body) + plus; n > 0 {
				return math.Log10(n)
			}
			return 0
		}
	case "gauss":
		of := path(arg.object("path", "origin", "scale", "offset", "decay").field("path"))
		origin, scale := arg.field("origin").required().number(0), arg.field("scale").required().number(1)
		offset, decay := arg.field("offset").number(0), arg.field("decay").number(0.5)
		if scale == 0 || decay <= 0 || decay >= 1 {
			arg.fail("needs a scale other than 0, and a decay between 0 and 1")
		}
		return func(_ float64, body doc.Raw) float64 {
			away := max(0, math.Abs(of(0, body)-origin)-offset) / scale
			return math.Pow(decay, away*away)
		}
	}
	return nil
}
