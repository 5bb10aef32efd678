package collation

import (
	"bytes"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"

	"github.com/impossibledb/idb/client/doc"
)

// The values of caseFirst.
const (
	caseOff   = "off"
	caseUpper = "upper"
	caseLower = "lower"
)

// tailoring has the options that need cluster level 5. golang.org/x/text lacks most of them, so they edit its keys:
//
//	primary weights | 00 00 | secondary weights, 2 bytes each | 00 00 | tertiary weights, 1 byte each | 00 | quaternary
type tailoring struct {
	caseFirst string
	caseOnly  bool // caseLevel with strength 1: case counts, and accents do not
	// skipsSpaces is maxVariable "space" with alternate "shifted". With placesSpaces they count at the last level.
	skipsSpaces, placesSpaces bool

	// The language tag has these, or they change no key.
	backwards, variant, namesSpaces bool
}

func (o *Order) sameTailoring(p *Order) bool {
	return o.caseFirst == p.caseFirst && o.caseOnly == p.caseOnly && o.skipsSpaces == p.skipsSpaces
}

// IsTailored reports whether a valid collation has an option that nodes below cluster level 5 reject.
func IsTailored(raw doc.Raw) bool {
	if len(raw) == 0 {
		return false
	}
	o, _ := New(raw)
	return o != nil && o.tailoring != tailoring{caseFirst: caseOff}
}

// parseLocale reads a locale such as de_AT, or with a variant de@collation=phonebook.
func parseLocale(locale string) (tag language.Tag, isVariant, known bool) {
	locale, variant, isVariant := strings.Cut(locale, "@collation=")
	if variant == "phonebook" {
		variant = "phonebk"
	}
	tag, err := language.Parse(locale)
	base, _ := tag.Base()
	known = err == nil && slices.ContainsFunc(collate.Supported(), func(t language.Tag) bool {
		b, _ := t.Base()
		return b == base && (!isVariant || variant != "" && t.TypeForKey("co") == variant)
	})
	if known && isVariant {
		tag, err = tag.SetTypeForKey("co", variant)
	}
	return tag, isVariant, known && err == nil
}

func (s *state) prepareCases(tag language.Tag) {
	if s.caseOnly || s.caseFirst != caseOff {
		tag, _ = tag.SetTypeForKey("ks", "level3") // it has the key already
		s.tertiary = collate.New(tag, collate.OptionsFromTag(tag))
	}
}

// commonSecondary is the secondary weight of a letter itself, as opposed to that of an accent.
const commonSecondary = 0x20

// withCases adds the case of letters to the key of a text. A letter is in upper case if its tertiary weight changes
// with the text in lower case, which holds in every locale's table.
func (s *state) withCases(key, text []byte) []byte {
	if s.caseOnly {
		text = bytes.Map(withoutMark, norm.NFD.Bytes(text))
	}
	secondaries, weights := levelsOf(s.tertiary.Key(&s.buf, text))
	_, lower := levelsOf(s.tertiary.Key(&s.buf, bytes.ToLower(text)))
	comesLater := func(i int) bool {
		isUpper := i < len(lower) && weights[i] != lower[i]
		return isUpper != (s.caseFirst == caseUpper)
	}
	if !s.caseOnly {
		_, own := levelsOf(key)
		for i := range own {
			if comesLater(i) {
				own[i] |= 0x80
			}
		}
		return key
	}
	key = append(slices.Clip(key), 0, 0)
	for i := range min(len(weights), len(secondaries)/2) {
		switch {
		case secondaries[2*i] != 0 || secondaries[2*i+1] != commonSecondary:
		case comesLater(i):
			key = append(key, 2)
		default:
			key = append(key, 1)
		}
	}
	return key
}

func withoutMark(r rune) rune {
	if unicode.Is(unicode.Mn, r) {
		return -1
	}
	return r
}

// levelsOf returns the secondary and the tertiary weights of a key that has both.
func levelsOf(key []byte) (secondaries, tertiaries []byte) {
	for weight, size := primary(key); size > 0; weight, size = primary(key) {
		key = key[size:]
		if weight == 0 {
			break
		}
	}
	end := 0
	for end+1 < len(key) && key[end]|key[end+1] != 0 {
		end += 2
	}
	tertiaries, _, _ = bytes.Cut(key[min(end+2, len(key)):], []byte{0})
	return key[:end], tertiaries
}

// isSpace reports whether MongoDB ignores a character with maxVariable "space".
func isSpace(r rune) bool {
	const noBreakSpace, mongolianSeparator = 0xa0, 0x180e
	return unicode.IsSpace(r) && r != noBreakSpace || r == mongolianSeparator
}

// withoutSpaces replaces white space by a character without weights, which still separates two numbers.
func withoutSpaces(text []byte) []byte {
	return bytes.Map(func(r rune) rune {
		if isSpace(r) {
			return 1
		}
		return r
	}, text)
}

// appendSpaces appends the fourth level for withoutSpaces, at which white space precedes all other characters.
func appendSpaces(key, text []byte) []byte {
	key = append(key, 0)
	for _, r := range norm.NFD.String(string(text)) {
		if isSpace(r) {
			key = append(key, byte(min(r, 0xfe)))
		} else {
			key = append(key, 0xff)
		}
	}
	return key
}
