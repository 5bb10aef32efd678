package analysis

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestTerms(t *testing.T) {
	for _, tc := range []struct {
		language, text string
		s              Sensitivity
		want           string
	}{
		{"english", "The RUNNERS' well-known cafés don't snake_case", Sensitivity{}, "(the) runner well known cafe (don't) snake_cas"},
		{"EN", "Cafés\x00Running", Sensitivity{Case: true, Diacritics: true}, "Café Run"},
		{"french", "l'été des chevaux", Sensitivity{}, "(l) (ete) (de) cheval"},
		{"turkish", "IRMAK İstanbul", Sensitivity{}, "ırmak istanbul"},
		{"russian", "Ёжики и книги", Sensitivity{}, "ежик (и) книг"},
		{"none", "こんにちは世界。ΣΊΓΜΑς", Sensitivity{}, "こんにちは世界 σιγμασ"},
	} {
		var got []string
		LanguageNamed(tc.language).Terms(tc.text, tc.s, func(term string, stopWord bool) {
			if stopWord {
				term = "(" + term + ")"
			}
			got = append(got, term)
		})
		if got := strings.Join(got, " "); got != tc.want {
			t.Errorf("%s %q: %s, want %s", tc.language, tc.text, got, tc.want)
		}
	}
}

func TestTokens(t *testing.T) {
	for _, tc := range []struct {
		analyzer, text string
		isQuery        bool
		want           string
	}{
		{"standard", "Can't pay $3.14, e.g. at a_b.com!", false, "can't:0 pay:1 3.14:2 e.g:3 at:4 a_b.com:5"},
		{"standard", "東京都 in 春", false, "東:0 東京:0 京:1 京都:1 都:2 in:3 春:4"},
		{"japanese", "東京都 in 春", true, "東京:0 京都:1 in:3 春:4"},
		{"english", "The dog’s running", false, "dog:1 run:2"},
		{"french", "l'avion", false, "avion:0"},
		{"simple", "R2-D2 isn't", false, "r:0 d:1 isn:2 t:3"},
		{"whitespace", "R2-D2 isn't", false, "R2-D2:0 isn't:1"},
		{"keyword", "New York", false, "New York:0"},
	} {
		var got []string
		AnalyzerNamed("lucene."+tc.analyzer).Tokens(tc.text, tc.isQuery, func(token Token) bool {
			got = append(got, fmt.Sprint(token.Term, ":", token.Position))
			return true
		})
		if got := strings.Join(got, " "); got != tc.want {
			t.Errorf("%s %q: %s, want %s", tc.analyzer, tc.text, got, tc.want)
		}
	}
}

// TestFrozen pins everything that stored index entries depend on. If it fails, undo the change: replicas of
// different builds would diverge.
func TestFrozen(t *testing.T) {
	h := sha256.New()
	fmt.Fprint(h, unicodeText, stopWordsText)
	endings := strings.Fields("ing ed s ies ation ly ness en er heit ung ement ées ando ción mente issimo ões ssa lla nak ban ului ilor lar ında ами ость ет ene arna lijk 's")
	rng := rand.NewPCG(1, 2)
	pick := func(n int) int { return int(rng.Uint64() % uint64(n)) }
	var text strings.Builder
	for range 1500 {
		letters := []rune([]string{"aeioubcdglmnrsty", "aäeéıioöuüAIçşklnrt", "аеиоуёбвклнрст"}[pick(3)])
		for range 2 + pick(6) {
			text.WriteRune(letters[pick(len(letters))])
		}
		fmt.Fprintf(&text, "%s%c ", endings[pick(len(endings))], []rune{' ', ' ', ' ', rune(pick(0x3100))}[pick(4)])
	}
	names := []string{"standard", "simple", "whitespace", "keyword"}
	for _, l := range languages() {
		l.Terms(text.String(), Sensitivity{}, func(term string, stopWord bool) { fmt.Fprintln(h, term, stopWord) })
		if l.stemmer != nil {
			names = append(names, l.name)
		}
	}
	for _, name := range names {
		AnalyzerNamed("lucene."+name).Tokens(text.String(), false, func(token Token) bool {
			fmt.Fprintln(h, token)
			return true
		})
	}
	if got, want := fmt.Sprintf("%x", h.Sum(nil)[:12]), "470a162f968050d71bab3fb4"; got != want {
		t.Errorf("the analysis has changed: its hash is %s, want %s", got, want)
	}
}

func FuzzTokens(f *testing.F) {
	f.Add("Can't 3.14 東京都 l'été_\u0301", uint8(3))
	f.Fuzz(func(t *testing.T, text string, n uint8) {
		l := languages()[int(n)%len(languages())]
		l.Terms(text, Sensitivity{}, func(string, bool) {})
		last := Token{}
		(&Analyzer{splitter(n >> 6), l, n&16 != 0}).Tokens(text, n&32 != 0, func(token Token) bool {
			if token.Position < last.Position || token.Start < last.Start || utf8.ValidString(text) && !utf8.ValidString(text[token.Start:token.End]) {
				t.Fatalf("%+v follows %+v", token, last)
			}
			last = token
			return true
		})
	})
}
