package analysis

import (
	"strings"
	"unicode/utf8"
)

// Token is an occurrence of a term in a text.
type Token struct {
	Term       string
	Position   int // counts words, stop words included
	Start, End int // in bytes
}

// Analyzer turns a text into tokens.
type Analyzer struct {
	splitter splitter
	language *Language // nil: no stemming and no stop words
	folds    bool      // it is Folding
}

type splitter uint8

const (
	byWords splitter = iota
	byLetters
	bySpaces
	whole
)

// maxWordRunes is the length at which a word is split.
const maxWordRunes = 255

// AnalyzerNamed returns an analyzer such as lucene.standard or lucene.english; nil: there is none.
func AnalyzerNamed(name string) *Analyzer {
	if name == Folding {
		return &Analyzer{folds: true}
	}
	name, ok := strings.CutPrefix(name, "lucene.")
	if !ok {
		return nil
	}
	switch name {
	case "standard", "cjk", "chinese", "japanese", "korean":
		return &Analyzer{}
	case "simple":
		return &Analyzer{splitter: byLetters}
	case "whitespace":
		return &Analyzer{splitter: bySpaces}
	case "keyword":
		return &Analyzer{splitter: whole}
	}
	if l := LanguageNamed(name); l != nil && l.stemmer != nil && l.name == name {
		return &Analyzer{language: l}
	}
	return nil
}

// Tokens calls fn with the tokens of a text, in order, until it returns false.
//
// Chinese, Japanese and Korean text is not split into words. Each character is a token, and so is each pair of
// adjacent characters, at the position of the first. A query has only the pairs, unless a character stands alone.
func (a *Analyzer) Tokens(text string, isQuery bool, fn func(Token) (more bool)) {
	if a.folds {
		foldedTokens(text, isQuery, fn)
		return
	}
	if a.splitter == whole {
		fn(Token{Term: text, End: len(text)})
		return
	}
	t, position, more, paired := tables(), 0, true, false
	for start, end := 0, 0; start < len(text) && more; start = end {
		r, size := utf8.DecodeRuneInString(text[start:])
		c := t.class(r)
		end = start + size
		switch {
		case a.splitter == byWords && c&cjk != 0:
			next, nextSize := utf8.DecodeRuneInString(text[end:])
			pairs := t.class(next)&cjk != 0
			if !isQuery || !pairs && !paired {
				more = fn(Token{text[start:end], position, start, end})
			}
			if paired = pairs; pairs && more {
				more = fn(Token{text[start : end+nextSize], position, start, end + nextSize})
			}
		case a.begins(r, c):
			end = start + a.wordLength(t, text[start:])
			if term := a.term(t, text[start:end]); term != "" {
				more = fn(Token{term, position, start, end})
			}
		default:
			continue
		}
		position++
	}
}

func (a *Analyzer) begins(r rune, c class) bool {
	switch a.splitter {
	case bySpaces:
		return c&space == 0
	case byLetters:
		return c&letter != 0
	}
	return c&(letter|digit) != 0 && c&cjk == 0 || r == '_'
}

// wordLength is the length in bytes of the word that begins a text. It follows Unicode Standard Annex 29: some
// punctuation joins two letters (can't) or two digits (3.14).
func (a *Analyzer) wordLength(t *characters, text string) int {
	runes, before := 0, class(0)
	for i, r := range text {
		c := t.class(r)
		if runes++; runes > maxWordRunes {
			return i
		}
		if a.begins(r, c) {
			before = c
			continue
		}
		if c&extender != 0 {
			continue
		}
		_, size := utf8.DecodeRuneInString(text[i:])
		next, _ := utf8.DecodeRuneInString(text[i+size:])
		after := t.class(next)
		letters := before&after&letter != 0 && after&cjk == 0 && strings.ContainsRune(".'’:·", r)
		digits := before&after&digit != 0 && strings.ContainsRune(".'’,;", r)
		if a.splitter != byWords || !letters && !digits {
			return i
		}
	}
	return len(text)
}

// term is what a word is indexed as; empty: nothing.
func (a *Analyzer) term(t *characters, word string) string {
	l := a.language
	switch {
	case a.splitter == bySpaces:
		return word
	case strings.Trim(word, "_") == "":
		return ""
	case l == nil:
		return t.lower(word, false)
	}
	word = strings.ReplaceAll(t.lower(word, l.code == "tr"), "’", "'")
	if article, rest, elided := strings.Cut(word, "'"); elided && (l.code == "fr" || l.code == "it") && l.stopWords[article] {
		word = rest
	}
	if l.stopWords[word] {
		return ""
	}
	return l.stem(word)
}
