package analysis

import (
	_ "embed" // the stop words
	"strings"
	"sync"

	"github.com/blevesearch/snowballstem"
	"github.com/blevesearch/snowballstem/danish"
	"github.com/blevesearch/snowballstem/dutch"
	"github.com/blevesearch/snowballstem/english"
	"github.com/blevesearch/snowballstem/finnish"
	"github.com/blevesearch/snowballstem/french"
	"github.com/blevesearch/snowballstem/german"
	"github.com/blevesearch/snowballstem/hungarian"
	"github.com/blevesearch/snowballstem/italian"
	"github.com/blevesearch/snowballstem/norwegian"
	"github.com/blevesearch/snowballstem/portuguese"
	"github.com/blevesearch/snowballstem/romanian"
	"github.com/blevesearch/snowballstem/russian"
	"github.com/blevesearch/snowballstem/spanish"
	"github.com/blevesearch/snowballstem/swedish"
	"github.com/blevesearch/snowballstem/turkish"
)

//go:embed stopwords.txt
var stopWordsText string

// Language is a stemmer and a list of stop words. It is read only and safe for concurrent use.
type Language struct {
	name, code string
	stemmer    func(*snowballstem.Env) bool // nil: none
	stopWords  map[string]bool
}

var languages = sync.OnceValue(func() []*Language {
	all := []*Language{
		{name: "none", code: "none"},
		{name: "danish", code: "da", stemmer: danish.Stem},
		{name: "dutch", code: "nl", stemmer: dutch.Stem},
		{name: "english", code: "en", stemmer: english.Stem},
		{name: "finnish", code: "fi", stemmer: finnish.Stem},
		{name: "french", code: "fr", stemmer: french.Stem},
		{name: "german", code: "de", stemmer: german.Stem},
		{name: "hungarian", code: "hu", stemmer: hungarian.Stem},
		{name: "italian", code: "it", stemmer: italian.Stem},
		{name: "norwegian", code: "nb", stemmer: norwegian.Stem},
		{name: "portuguese", code: "pt", stemmer: portuguese.Stem},
		{name: "romanian", code: "ro", stemmer: romanian.Stem},
		{name: "russian", code: "ru", stemmer: russian.Stem},
		{name: "spanish", code: "es", stemmer: spanish.Stem},
		{name: "swedish", code: "sv", stemmer: swedish.Stem},
		{name: "turkish", code: "tr", stemmer: turkish.Stem},
	}
	lists := readSections(stopWordsText)
	for _, l := range all {
		l.stopWords = map[string]bool{}
		for _, word := range lists[l.name] {
			l.stopWords[word] = true
		}
	}
	return all
})

// LanguageNamed returns a language by its English name or its two-letter code, in any case; nil: there is none.
func LanguageNamed(name string) *Language {
	name = Lower(name)
	for _, l := range languages() {
		if name == l.name || name == l.code {
			return l
		}
	}
	return nil
}

// maxStemmed is the length of the longest word that is stemmed, in bytes. Some stemmers take quadratic time.
const maxStemmed = 1024

func (l *Language) stem(word string) (stem string) {
	if l.stemmer == nil || len(word) > maxStemmed {
		return word
	}
	// A defect in a stemmer would stop every replica at the same document, and the library cannot be updated.
	defer func() {
		if recover() != nil {
			stem = word
		}
	}()
	env := snowballstem.NewEnv(word)
	l.stemmer(env)
	return env.Current()
}

// Sensitivity says which differences between words count. An index ignores both.
type Sensitivity struct{ Case, Diacritics bool }

// Terms calls fn with the stem of each word of a text, in order, and whether it is a stop word.
func (l *Language) Terms(text string, s Sensitivity, fn func(term string, stopWord bool)) {
	t, isEnglish, isTurkish := tables(), l.code == "en", l.code == "tr"
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == 0 || t.class(r)&delimiter != 0 && !(isEnglish && r == '\'') }) {
		lower := t.lower(word, isTurkish)
		if !s.Case {
			word = lower
		}
		if word = l.stem(word); !s.Diacritics {
			word = t.strip(word)
		}
		fn(word, l.stopWords[lower])
	}
}

// Fold removes the differences that do not count from a text, so that a phrase is found as a substring.
func (l *Language) Fold(text string, s Sensitivity) string {
	if !s.Case {
		text = tables().lower(text, l.code == "tr")
	}
	if !s.Diacritics {
		text = tables().strip(text)
	}
	return text
}
