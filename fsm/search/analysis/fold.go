package analysis

import (
	"strings"
	"unicode/utf8"
)

// Folding is the name of the analyzer that is lucene.standard for a text without accents and width variants.
const Folding = "idb.folding"

// longVowel lengthens the vowel before it in Japanese. Unicode classes it as a diacritic, but it is part of the spelling.
const (
	longVowel          = 'ー'
	halfWidthLongVowel = 'ｰ'
)

// fullWidth has the usual forms of the half-width characters from U+FF61 on.
var fullWidth = []rune("。「」、・ヲァィゥェォャュョッーアイウエオカキクケコサシスセソタチツテトナニヌネノハヒフヘホマミムメモヤユヨラリルレロワン")

// unaccented has letters that Unicode does not decompose, ligatures, and the typographic apostrophe.
var unaccented = map[rune]string{
	'ß': "ss", 'ẞ': "ss", 'æ': "ae", 'Æ': "ae", 'œ': "oe", 'Œ': "oe", 'ø': "o", 'Ø': "o", 'ł': "l", 'Ł': "l",
	'đ': "d", 'Đ': "d", 'ð': "d", 'Ð': "d", 'þ': "th", 'Þ': "th", 'ı': "i", 'ħ': "h", 'Ħ': "h",
	'ﬀ': "ff", 'ﬁ': "fi", 'ﬂ': "fl", 'ﬃ': "ffi", 'ﬄ': "ffl", '’': "'",
}

// WithoutAccents is WithoutDiacritics, but keeps long vowels.
func WithoutAccents(s string) string {
	var out strings.Builder
	start := 0
	for at, r := range s {
		if r == longVowel || r == halfWidthLongVowel {
			out.WriteString(WithoutDiacritics(s[start:at]))
			out.WriteRune(r)
			start = at + utf8.RuneLen(r)
		}
	}
	return out.String() + WithoutDiacritics(s[start:])
}

// appendFolded appends a character without its accent, in the usual width.
func (t *characters) appendFolded(dst []byte, r rune) []byte {
	switch {
	case r < utf8.RuneSelf:
		return append(dst, byte(r))
	case r >= 0xff01 && r <= 0xff5e:
		r -= 0xff01 - '!'
	case r >= 0xff61 && int(r-0xff61) < len(fullWidth):
		r = fullWidth[r-0xff61]
	case t.class(r)&diacritic != 0 && r != longVowel:
		return dst
	case t.base[r] != 0:
		r = t.base[r]
	}
	if letters, ok := unaccented[r]; ok {
		return append(dst, letters...)
	}
	return utf8.AppendRune(dst, r)
}

// foldedTokens is Tokens for the analyzer Folding. The tokens have their places in the original text.
func foldedTokens(text string, isQuery bool, fn func(Token) (more bool)) {
	t, folded := tables(), make([]byte, 0, len(text))
	origins := make([]int32, 0, len(text)+1) // of each folded byte
	for at, r := range text {
		folded = t.appendFolded(folded, r)
		for len(origins) < len(folded) {
			origins = append(origins, int32(at))
		}
	}
	origins = append(origins, int32(len(text)))
	new(Analyzer).Tokens(string(folded), isQuery, func(token Token) bool {
		token.Start, token.End = int(origins[token.Start]), int(origins[token.End])
		return fn(token)
	})
}
