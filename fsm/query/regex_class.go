package query

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// charSet is the characters of a class.
type charSet struct {
	ranges     []runeRange
	properties string // \p{…} as both engines read them
}

// runeRange includes both ends.
type runeRange struct{ lo, hi rune }

// rangesIn reads a string of pairs of characters.
func rangesIn(pairs string) (all []runeRange) {
	for ends := []rune(pairs); len(ends) > 0; ends = ends[2:] {
		all = append(all, runeRange{ends[0], ends[1]})
	}
	return all
}

func rangesOfTables(tables ...*unicode.RangeTable) (all []runeRange) {
	add := func(lo, hi, stride rune) {
		if stride == 1 {
			all = append(all, runeRange{lo, hi})
		}
		for ; stride > 1 && lo <= hi; lo += stride {
			all = append(all, runeRange{lo, lo})
		}
	}
	for _, table := range tables {
		for _, r := range table.R16 {
			add(rune(r.Lo), rune(r.Hi), rune(r.Stride))
		}
		for _, r := range table.R32 {
			add(rune(r.Lo), rune(r.Hi), rune(r.Stride))
		}
	}
	return all
}

// merged sorts ranges in place, and joins those that touch.
func merged(all []runeRange) []runeRange {
	slices.SortFunc(all, func(a, b runeRange) int { return cmp.Compare(a.lo, b.lo) })
	out := all[:0]
	for _, r := range all {
		if n := len(out); n > 0 && r.lo <= out[n-1].hi+1 {
			out[n-1].hi = max(out[n-1].hi, r.hi)
		} else {
			out = append(out, r)
		}
	}
	return out
}

func complement(all []runeRange) (out []runeRange) {
	next := rune(0)
	for _, r := range append(merged(all), runeRange{unicode.MaxRune + 1, unicode.MaxRune}) {
		if r.lo > next {
			out = append(out, runeRange{next, r.lo - 1})
		}
		next = r.hi + 1
	}
	return out
}

// cased is a range, with the other cases of its characters if case is ignored.
func (t *translation) cased(lo, hi rune) []runeRange {
	all := []runeRange{{lo, hi}}
	fold := func(from, to rune) {
		for r := max(lo, from); r <= min(hi, to); r++ {
			for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
				if other < lo || other > hi {
					all = append(all, runeRange{other, other})
				}
			}
		}
	}
	switch {
	case !t.mode.caseless:
	case hi-lo < 256:
		fold(lo, hi)
	default:
		for _, c := range unicode.CaseRanges {
			fold(rune(c.Lo), rune(c.Hi))
		}
		fold('ß', 'ß') // it has no simple mapping, but folds to ẞ
	}
	return all
}

const (
	horizontalSpace = "\t\t  \u00a0\u00a0\u1680\u1680\u180e\u180e\u2000\u200a\u202f\u202f\u205f\u205f\u3000\u3000"
	verticalSpace   = "\n\r\u0085\u0085\u2028\u2029"
	decimalDigits   = "0123456789"
	octalDigits     = "01234567"
	hexDigits       = "0123456789abcdefABCDEF"
)

// posixClasses are pairs for rangesIn.
var posixClasses = map[string]string{
	"alpha": "AZaz", "digit": "09", "alnum": "09AZaz", "upper": "AZ", "lower": "az", "space": "\t\r  ", "blank": "\t\t  ",
	"punct": "!/:@[`{~", "cntrl": "\x00\x1f\x7f\x7f", "print": " ~", "graph": "!~", "xdigit": "09AFaf", "word": "09AZ__az", "ascii": "\x00\x7f",
}

// named is a POSIX class.
func (t *translation) named(name string) []runeRange {
	if t.ucp && name != "ascii" && name != "xdigit" {
		return t.namedUnicode(name)
	}
	if t.mode.caseless && (name == "upper" || name == "lower") {
		name = "alpha"
	}
	pairs, ok := posixClasses[name]
	if !ok {
		t.fail("%.20q is not the name of a POSIX class", name)
	}
	return rangesIn(pairs)
}

// namedUnicode is a POSIX class after (*UCP).
func (t *translation) namedUnicode(name string) []runeRange {
	switch name {
	case "alpha":
		return rangesOfTables(unicode.L)
	case "digit":
		return rangesOfTables(unicode.Nd)
	case "alnum":
		return rangesOfTables(unicode.L, unicode.N)
	case "word":
		return append(rangesOfTables(unicode.L, unicode.N), runeRange{'_', '_'})
	case "upper":
		return rangesOfTables(unicode.Lu)
	case "lower":
		return rangesOfTables(unicode.Ll)
	case "cntrl":
		return rangesOfTables(unicode.Cc)
	case "space":
		return rangesIn(horizontalSpace + verticalSpace)
	case "blank":
		return rangesIn(horizontalSpace)
	case "punct":
		return append(rangesOfTables(unicode.P), rangesIn(posixClasses[name])...)
	}
	t.fail("the class %.20q is not supported with (*UCP)", name)
	return nil
}

// setEscape consumes what follows a backslash if that stands for several characters.
func (t *translation) setEscape() (set charSet, ok bool) {
	if t.rest == "" || !strings.Contains("dDwWsShHvVpP", t.rest[:1]) {
		return set, false
	}
	letter := t.next()
	negated := unicode.IsUpper(letter)
	switch unicode.ToLower(letter) {
	case 'd':
		set.ranges = t.named("digit")
	case 'w':
		set.ranges = t.named("word")
	case 's':
		set.ranges = t.named("space")
	case 'h':
		set.ranges = rangesIn(horizontalSpace)
	case 'v':
		set.ranges = rangesIn(verticalSpace)
	default:
		return t.property(negated), true
	}
	if negated {
		set.ranges = complement(set.ranges)
	}
	return set, true
}

var propertyName = regexp.MustCompile(`^[\w =:&-]+$`)

var nameSeparators = strings.NewReplacer(" ", "", "_", "", "-", "")

func looseName(name string) string { return strings.ToLower(nameSeparators.Replace(name)) }

// unicodeNames are the categories and scripts by their looseName.
var unicodeNames = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for _, tables := range []map[string]*unicode.RangeTable{unicode.Categories, unicode.Scripts} {
		for name := range tables {
			all[looseName(name)] = name
		}
	}
	return all
})

// property consumes what follows \p or \P.
func (t *translation) property(negated bool) (set charSet) {
	var name string
	if t.eat("{") {
		negated = negated != t.eat("^")
		name = t.upTo("}")
	} else {
		name = string(t.next())
	}
	loose := looseName(name)
	kind, script, qualified := strings.Cut(strings.Replace(loose, ":", "=", 1), "=")
	if qualified && slices.Contains([]string{"sc", "script", "scx", "scriptextensions"}, kind) {
		loose = script
	}
	known := unicodeNames()[loose]
	switch loose {
	case "ascii":
		set.ranges = t.named("ascii")
	case "any":
		set.ranges = complement(nil)
	case "l&", "lc":
		set.ranges = rangesOfTables(unicode.Lu, unicode.Ll, unicode.Lt)
	case "xan":
		set.ranges = t.namedUnicode("alnum")
	case "xwd":
		set.ranges = t.namedUnicode("word")
	case "xsp", "xps":
		set.ranges = t.namedUnicode("space")
	default:
		if shared := scriptExtensions[known]; shared != nil && kind != "sc" && kind != "script" {
			set.ranges = append(rangesOfTables(unicode.Scripts[known]), shared...)
			break
		}
		if !propertyName.MatchString(name) {
			t.fail("%.40q is not the name of a Unicode property", name)
		}
		name, t.backtracks = cmp.Or(known, name), t.backtracks || known == "" // that engine knows more properties
		if negated {
			return charSet{properties: `\P{` + name + `}`}
		}
		return charSet{properties: `\p{` + name + `}`}
	}
	if negated {
		set.ranges = complement(set.ranges)
	}
	return set
}

// charEscape consumes what follows a backslash and stands for one character.
func (t *translation) charEscape() rune {
	switch {
	case t.rest == "":
		t.fail(`\ at the end of the pattern`)
		return 0
	case t.eat("x{"), t.eat("N{U+"):
		return t.codePoint(t.upTo("}"), 16)
	case t.eat("o{"):
		return t.codePoint(t.upTo("}"), 8)
	case t.eat("x"):
		return t.codePoint("0"+t.span(hexDigits, 2), 16)
	case strings.Contains(octalDigits, t.rest[:1]):
		return t.codePoint(t.span(octalDigits, 3), 8)
	case len(t.rest) > 4 && strings.Trim(t.rest[1:5], hexDigits) == "" && t.eat("u"): // of JavaScript; an error in PCRE
		return t.codePoint(t.span(hexDigits, 4), 16)
	case len(t.rest) > 1 && t.rest[1] >= ' ' && t.rest[1] <= '~' && t.eat("c"):
		return unicode.ToUpper(t.next()) ^ 0x40
	}
	r := t.next()
	if i := strings.IndexRune("abefnrt", r); i >= 0 {
		return rune("\a\b\x1b\f\n\r\t"[i])
	}
	if r < utf8.RuneSelf && unicode.IsLetter(r) {
		t.fail(`\%c is unknown or not supported here`, r)
	}
	return r
}

func (t *translation) codePoint(digits string, base int) rune {
	n, err := strconv.ParseUint(digits, base, 31)
	if err != nil || !utf8.ValidRune(rune(n)) {
		t.fail("%.20q is not the number of a character", digits)
		return 0
	}
	return rune(n)
}

// posixItem is [:name:], and the collating elements [.x.] and [=x=], without the first bracket.
var posixItem = regexp.MustCompile(`^(?::([^\]\[]*):|\.[^\]\[]*\.|=[^\]\[]*=)\]`)

// class translates what follows an opening bracket.
func (t *translation) class() fragment {
	switch {
	case t.eat("[:<:]]"):
		return t.boundary("", `(?<!w)(?=w)`)
	case t.eat("[:>:]]"):
		return t.boundary("", `(?<=w)(?!w)`)
	case posixItem.MatchString(t.rest):
		return t.fail("a POSIX class stands inside brackets, as in [[:alpha:]]")
	}
	t.skipInClass()
	negated := !t.quoted && t.eat("^")
	var all charSet
	for first := true; ; first = false {
		if t.skipInClass(); t.rest == "" {
			return t.fail("missing ] at the end of a class")
		}
		if !first && !t.quoted && t.eat("]") {
			return t.set(all, negated)
		}
		item := t.classRange()
		if all.ranges = append(all.ranges, item.ranges...); len(all.ranges) > 4096 {
			all.ranges = merged(all.ranges)
		}
		all.properties += item.properties
	}
}

func (t *translation) skipInClass() {
	for t.quoting() || !t.quoted && t.mode.extendedMore && t.span(" \t", 1) != "" {
	}
}

// classRange consumes a member of a class, or a range. A hyphen next to a set is a character.
func (t *translation) classRange() charSet {
	lo, set := t.classMember()
	if lo < 0 {
		return set
	}
	if t.skipInClass(); t.quoted || !t.eat("-") {
		return charSet{ranges: t.cased(lo, lo)}
	}
	if t.skipInClass(); t.rest != "" && (t.quoted || t.rest[0] != ']') {
		var hi rune
		if hi, set = t.classMember(); hi >= lo {
			return charSet{ranges: t.cased(lo, hi)}
		} else if hi >= 0 {
			t.fail("a range in a class is out of order")
		}
	}
	set.ranges = append(append(set.ranges, t.cased(lo, lo)...), runeRange{'-', '-'})
	return set
}

// classMember consumes a character, or a set and returns -1.
func (t *translation) classMember() (r rune, set charSet) {
	r = t.next()
	switch {
	case t.quoted:
	case r == '\\':
		if set, ok := t.setEscape(); ok {
			return -1, set
		}
		return t.charEscape(), set
	case r == '[':
		m := posixItem.FindStringSubmatch(t.rest)
		if m == nil {
			break
		}
		t.rest = t.rest[len(m[0]):]
		name, negated := strings.CutPrefix(m[1], "^")
		if set.ranges = t.named(name); negated {
			set.ranges = complement(set.ranges)
		}
		return -1, set
	}
	return r, set
}

func (t *translation) literal(r rune) fragment {
	if all := t.cased(r, r); len(all) > 1 {
		return t.set(charSet{ranges: all}, false)
	}
	return fragment{text: string(appendChar(nil, r)), repeatable: true}
}

// set writes a class.
func (t *translation) set(s charSet, negated bool) fragment {
	if len(s.ranges) == 0 && s.properties == "" {
		s.ranges, negated = complement(nil), !negated
	}
	b := []byte("[")
	if negated {
		b = append(b, '^')
	}
	for _, r := range merged(s.ranges) {
		if b = appendChar(b, r.lo); r.hi > r.lo {
			b = appendChar(append(b, '-'), r.hi)
		}
	}
	const propertyRanges = 700 // those of \pL
	t.ranges += len(s.ranges) + propertyRanges*strings.Count(s.properties, "{")
	if t.size += len(b); t.size > maxRegexSize {
		return t.fail("its classes are too large")
	}
	return fragment{text: string(b) + s.properties + "]", repeatable: true}
}

func appendChar(b []byte, r rune) []byte {
	if unicode.IsLetter(r) || unicode.IsDigit(r) {
		return utf8.AppendRune(b, r)
	}
	return append(strconv.AppendInt(append(b, `\x{`...), int64(r), 16), '}')
}
