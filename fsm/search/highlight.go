package search

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/search/analysis"
)

// highlighter finds the sentences of a document that have terms of the query.
type highlighter struct {
	index                 *searchIndex
	paths                 []highlightPath
	weights               map[string]float64 // by the key of a term
	maxChars, maxPassages int                // of each path
}

type highlightPath struct {
	path, multi string
	isPattern   bool
}

func newHighlighter(v value, c *compiler) *highlighter {
	if !v.object("path", "maxCharsToExamine", "maxNumPassages").present() {
		return nil
	}
	h := &highlighter{index: c.index, weights: map[string]float64{},
		maxChars: v.field("maxCharsToExamine").integer(500_000, 1, math.MaxInt32), maxPassages: v.field("maxNumPassages").integer(5, 1, math.MaxInt32)}
	eachPath(v.field("path"), func(at value, path, multi string, isPattern bool) {
		if m := c.at(path); c.index != nil && !isPattern && m.strings[multi] == nil && (multi != "" || m.autocomplete == nil) {
			at.fail("the index does not map %.80q to the type string or autocomplete", path)
		}
		h.paths = append(h.paths, highlightPath{path, multi, isPattern})
	})
	for _, l := range c.leaves {
		if !l.negated && l.keys.Point {
			h.weights[string(l.keys.From)] = 1 + 1/math.Sqrt(float64(l.docs))
		}
	}
	return h
}

// passage is a sentence with hits.
type passage struct {
	path, text string
	hits       [][2]int // in text, in order
	score      float64
}

// meta returns {searchHighlights: [{score, path, texts: [{value, type}]}]}, the best passages first.
func (h *highlighter) meta(body doc.Raw) doc.Raw {
	var all []passage
	examined := map[string]int{}
	h.index.walk(body, "", h.index.root, func(v doc.Raw, path string, m *mapping) {
		text, ok := v.Str()
		i := slices.IndexFunc(h.paths, func(p highlightPath) bool { return p.path == path || p.isPattern && matchesWildcard(p.path, path) })
		if !ok || i < 0 {
			return
		}
		for at := range text {
			if examined[path]++; examined[path] > h.maxChars {
				text = text[:at]
				break
			}
		}
		multi := h.paths[i].multi
		all = h.passages(all, path, text, field{stringField(path, multi), m.strings[multi]}, field{autocompleteField(path), m.autocomplete})
	})
	slices.SortStableFunc(all, func(a, b passage) int { return cmp.Compare(b.score, a.score) })
	taken := map[string]int{}
	all = slices.DeleteFunc(all, func(p passage) bool {
		taken[p.path]++
		return taken[p.path] > h.maxPassages
	})
	meta := doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(nil, 1), "searchHighlights"), len(all))
	for i := range all {
		meta = all[i].append(meta)
	}
	return meta
}

// passages appends those of a string.
func (h *highlighter) passages(all []passage, path, text string, fields ...field) []passage {
	type hit struct {
		start, end int
		weight     float64
	}
	var hits []hit
	for _, f := range fields {
		if f.textField == nil {
			continue
		}
		prefix := keyOf(keyPosting, f.name)
		f.analyzer.Tokens(text, false, func(t analysis.Token) bool {
			f.terms(t.Term, func(term string) {
				if weight := h.weights[string(appendTerm(prefix, term))]; weight > 0 && t.End > t.Start {
					hits = append(hits, hit{t.Start, t.End, weight})
				}
			})
			return true
		})
	}
	slices.SortStableFunc(hits, func(a, b hit) int { return a.start - b.start })
	for start := 0; len(hits) > 0; {
		p, end := passage{path: path}, sentenceEnd(text, start)
		for ; len(hits) > 0 && hits[0].start < end; hits = hits[1:] {
			one := hits[0]
			if one.end > end {
				end = sentenceEnd(text, one.end)
			}
			if last := len(p.hits) - 1; last >= 0 && one.start-start <= p.hits[last][1] {
				p.hits[last][1] = max(p.hits[last][1], one.end-start)
			} else {
				p.hits = append(p.hits, [2]int{one.start - start, one.end - start})
			}
			p.score += one.weight
		}
		if p.text, start = text[start:end], end; p.hits != nil {
			all = append(all, p)
		}
	}
	return all
}

// sentenceEnd returns the end of the sentence that has an offset, with the space that follows it.
func sentenceEnd(text string, from int) int {
	for i, r := range text[from:] {
		end := from + i + utf8.RuneLen(r)
		if strings.ContainsRune("\n。！？", r) {
			return end
		}
		if strings.ContainsRune(".!?", r) && strings.HasPrefix(text[end:], " ") {
			return end + 1
		}
	}
	return len(text)
}

func (p *passage) append(dst []byte) []byte {
	var texts []byte
	n, at := 0, 0
	add := func(end int, kind string) {
		if end > at {
			texts = doc.AppendString(doc.AppendString(doc.AppendMapHead(texts, 2), "value"), p.text[at:end])
			texts = doc.AppendString(doc.AppendString(texts, "type"), kind)
			n, at = n+1, end
		}
	}
	for _, hit := range p.hits {
		add(hit[0], "text")
		add(hit[1], "hit")
	}
	add(len(p.text), "text")
	dst = doc.AppendFloat(doc.AppendString(doc.AppendMapHead(dst, 3), "score"), p.score)
	dst = doc.AppendString(doc.AppendString(dst, "path"), p.path)
	return append(doc.AppendArrayHead(doc.AppendString(dst, "texts"), n), texts...)
}
