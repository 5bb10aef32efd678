package search

import (
	"encoding/binary"
	"math"

	"github.com/impossibledb/idb/client/api"
)

// maxPhraseSteps bounds the positions that the phrases of a query compare in one document.
const maxPhraseSteps = 200_000_000

// phraseWord is a word of a phrase: the leaves of its variants, and its position in the phrase.
type phraseWord struct {
	leaves []int
	offset int
	repeat int // the word before it that is the same; -1: none
}

func phraseScorer(words []phraseWord, slop int, s bm25) scorer {
	return func(c *candidate) (float64, match) {
		for _, w := range words {
			possible := false
			for _, leaf := range w.leaves {
				possible = possible || c.has[leaf] != no
			}
			if !possible {
				return 0, no
			}
		}
		if c.document == nil {
			return s.weight, maybe
		}
		frequency, length := phraseFrequency(c, words, slop)
		if frequency == 0 {
			return 0, no
		}
		return s.score(frequency, length), yes
	}
}

// phraseFrequency counts the occurrences of a phrase. One whose words are n moves away from their places counts
// 1/(n+1), as in Lucene.
func phraseFrequency(c *candidate, words []phraseWord, slop int) (frequency float64, length uint64) {
	positions := make([]wordPositions, len(words))
	for i, w := range words {
		for _, leaf := range w.leaves {
			if c.has[leaf] == yes {
				var distances []byte
				_, length, distances = readPosting(c.payloads[leaf])
				positions[i].add(distances)
			}
		}
		positions[i].advance()
	}
	for ; c.steps <= maxPhraseSteps; c.steps += len(words) {
		first, least, most := 0, math.MaxInt, math.MinInt
		for i, w := range words {
			word := &positions[i]
			for w.repeat >= 0 && word.current <= positions[w.repeat].current {
				c.steps += word.advance()
			}
			if word.current == noPosition {
				return frequency, length
			}
			start := word.current - w.offset
			most = max(most, start)
			if start < least {
				first, least = i, start
			}
		}
		if most-least <= slop {
			frequency += 1 / float64(most-least+1)
		}
		c.steps += positions[first].advance()
	}
	return 0, 0
}

// tooManySteps returns the error for a document whose phrases were not evaluated to the end, or nil.
func (c *candidate) tooManySteps() error {
	if c.steps <= maxPhraseSteps {
		return nil
	}
	const message = "a phrase needs more than %d comparisons of positions in one document (use a shorter phrase, or less frequent words)"
	return api.Refuse(api.CodeQueryTooLarge, message, maxPhraseSteps)
}

const noPosition = math.MaxInt

// wordPositions merges the positions of a word's variants in a document. It decodes them one at a time, because a
// phrase may repeat a word that a document has millions of times.
type wordPositions struct {
	current  int // noPosition: there are no more
	variants []variantPositions
}

type variantPositions struct {
	next      int
	distances []byte // between the positions after next
}

func (w *wordPositions) add(distances []byte) {
	v := variantPositions{distances: distances}
	v.advance()
	w.variants = append(w.variants, v)
}

// advance moves to the next position, and returns the steps that this took.
func (w *wordPositions) advance() (steps int) {
	var first *variantPositions
	w.current = noPosition
	for i := range w.variants {
		if v := &w.variants[i]; v.next < w.current {
			first, w.current = v, v.next
		}
	}
	if first != nil {
		first.advance()
	}
	return len(w.variants)
}

func (v *variantPositions) advance() {
	if len(v.distances) == 0 {
		v.next = noPosition
		return
	}
	distance, n := binary.Uvarint(v.distances)
	v.next += int(distance)
	v.distances = v.distances[max(n, 1):]
}
