package analysis

import (
	_ "embed" // the tables
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

//go:embed unicode.txt
var unicodeText string

// class is a set of character properties.
type class uint8

// In the order of classNames.
const (
	delimiter class = 1 << iota
	diacritic
	letter
	digit
	extender
	cjk
	space
)

var classNames = []string{"delimiter", "diacritic", "letter", "digit", "extender", "cjk", "space"}

// characters is unicode.txt, parsed.
type characters struct {
	classes    [0x20000]class // of the first two planes
	fold, base map[rune]rune
}

var tables = sync.OnceValue(func() *characters {
	t, sections := &characters{}, readSections(unicodeText)
	pair := func(item, separator string) (rune, rune) {
		first, second, _ := strings.Cut(item, separator)
		a, _ := strconv.ParseInt(first, 16, 32)
		b, err := strconv.ParseInt(second, 16, 32)
		if err != nil {
			b = a
		}
		return rune(a), rune(b)
	}
	for bit, name := range classNames {
		for _, item := range sections[name] {
			for r, last := pair(item, "-"); r <= last; r++ {
				t.classes[r] |= 1 << bit
			}
		}
	}
	mapping := func(name string) map[rune]rune {
		m := map[rune]rune{}
		for _, item := range sections[name] {
			from, to := pair(item, ">")
			m[from] = to
		}
		return m
	}
	t.fold, t.base = mapping("fold"), mapping("base")
	return t
})

// readSections reads lists of words. A line such as [name] begins a list, and one that begins with # is a comment.
func readSections(text string) map[string][]string {
	sections, name := map[string][]string{}, ""
	for line := range strings.Lines(text) {
		switch line[0] {
		case '#':
		case '[':
			name = strings.Trim(line, "[]\r\n")
		default:
			sections[name] = append(sections[name], strings.FieldsFunc(line, func(r rune) bool { return r <= ' ' })...)
		}
	}
	return sections
}

func (t *characters) class(r rune) class {
	switch {
	case int(r) < len(t.classes):
		return t.classes[r]
	case r < 0x40000: // the planes of ideographs
		return letter | cjk
	case r >= 0xe0000 && r < 0xe1000: // tags and variation selectors
		return extender
	}
	return 0
}

// lower applies simple case folding.
func (t *characters) lower(s string, turkish bool) string {
	return strings.Map(func(r rune) rune {
		switch {
		case turkish && r == 'I':
			return 'ı'
		case turkish && r == 'İ':
			return 'i'
		case r >= 'A' && r <= 'Z':
			return r + 'a' - 'A'
		case r >= utf8.RuneSelf && t.fold[r] != 0:
			return t.fold[r]
		}
		return r
	}, s)
}

// strip removes diacritics.
func (t *characters) strip(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case t.class(r)&diacritic != 0:
			return -1
		case r >= utf8.RuneSelf && t.base[r] != 0:
			return t.base[r]
		}
		return r
	}, s)
}

// Lower returns a string with its case folded.
func Lower(s string) string { return tables().lower(s, false) }

// WithoutDiacritics returns a string without its diacritics.
func WithoutDiacritics(s string) string { return tables().strip(s) }
