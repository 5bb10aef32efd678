package query

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// translation parses a pattern of PCRE2 and writes it for one of the two engines. It resolves
// options, names, escapes and classes itself, and writes only syntax that the engine reads as PCRE
// does. What it does not know is an error.
type translation struct {
	rest    string // of the pattern
	err     error  // the first one; rest is empty then
	mode    regexMode
	ucp     bool // \d, \w, \s and POSIX classes are those of Unicode
	quoted  bool // between \Q and \E
	depth   int  // of groups
	looking int  // how many of them are look-around assertions
	size    int  // of the classes written
	ranges  int  // of characters in them, about

	// first is the finished translation for Go's engine, which knows all groups. It is nil while
	// that one is made, and set for the backtracking engine.
	first  *translation
	groups int // so far
	names  map[string]int

	backtracks bool // Go's engine cannot run the pattern
	newline    bool // Go's engine differs for a text that ends with a line break
	lineStart  bool // it differs only for a match that ends after such a line break
	emptyLoop  bool // Go's engine may choose another match: something repeated can be empty
	reset      bool // \K
	anchors    bool // it has \A, or ^ without the option m

	instructions int // of Go's engine, about
}

// regexMode are the options, which a pattern can change up to the end of a group.
type regexMode struct{ caseless, multiline, dotAll, extended, extendedMore, ungreedy, noCapture bool }

// fragment is a translated part of a pattern.
type fragment struct {
	text       string
	empty      bool // it can match the empty string
	repeatable bool
	inner      int // instructions of Go's engine, beyond the first
}

const (
	maxRegexDepth  = 250   // as in PCRE
	maxRegexRepeat = 65535 // as in PCRE
	maxRegexSize   = 1 << 20
	// maxInstructions is the largest program for Go's engine, which unrolls counted repetitions. No pattern
	// without those is as large.
	maxInstructions = 50_000
)

func translate(pattern string, mode regexMode, first *translation) (*translation, string) {
	t := &translation{rest: pattern, mode: mode, first: first, names: map[string]int{}}
	for {
		if t.eat("(*UCP)") {
			t.ucp = true
		} else if !t.eat("(*UTF8)") && !t.eat("(*UTF)") {
			break
		}
	}
	all, _ := t.alternatives(false)
	if t.rest != "" {
		t.fail("unmatched closing parenthesis")
	}
	t.instructions = all.inner
	return t, all.text
}

func (t *translation) fail(format string, args ...any) fragment {
	t.rest, t.err = "", cmp.Or(t.err, fmt.Errorf(format, args...))
	return fragment{}
}

func (t *translation) eat(prefix string) (ok bool) {
	t.rest, ok = strings.CutPrefix(t.rest, prefix)
	return ok
}

func (t *translation) next() rune {
	r, size := utf8.DecodeRuneInString(t.rest)
	t.rest = t.rest[size:]
	return r
}

// upTo consumes the text up to a delimiter, and the delimiter.
func (t *translation) upTo(end string) (text string) {
	text, rest, ok := strings.Cut(t.rest, end)
	if t.rest = rest; !ok {
		t.fail("missing %s", end)
	}
	return text
}

// span consumes at most so many of some ASCII characters.
func (t *translation) span(chars string, most int) string {
	n := min(most, len(t.rest)-len(strings.TrimLeft(t.rest, chars)))
	text := t.rest[:n]
	t.rest = t.rest[n:]
	return text
}

// quoting consumes \Q or \E.
func (t *translation) quoting() bool {
	switch {
	case t.eat(`\E`):
		t.quoted = false
	case !t.quoted && t.eat(`\Q`):
		t.quoted = true
	default:
		return false
	}
	return true
}

// skip consumes what has no meaning between items: comments, \Q, \E, and white space with x.
func (t *translation) skip() {
	for t.rest != "" {
		r, _ := utf8.DecodeRuneInString(t.rest)
		switch {
		case t.quoting():
		case t.quoted:
			return
		case t.eat("(?#"):
			t.upTo(")")
		case t.mode.extended && r == '#':
			_, t.rest, _ = strings.Cut(t.rest, "\n")
		case t.mode.extended && strings.ContainsRune("\t\n\v\f\r \u0085\u200e\u200f\u2028\u2029", r):
			t.next()
		default:
			return
		}
	}
}

// alternatives translates up to the end of a group, and counts the branches. In a branch reset
// group each branch numbers its groups from the same start.
func (t *translation) alternatives(branchReset bool) (all fragment, branches int) {
	var b strings.Builder
	before, most := t.groups, t.groups
	for {
		empty := true
		for t.skip(); t.rest != "" && (t.quoted || t.rest[0] != '|' && t.rest[0] != ')'); t.skip() {
			item := t.repeated(t.atom())
			b.WriteString(item.text)
			empty = empty && item.empty
			all.inner += item.inner + 1
		}
		all.inner++
		all.empty, most = all.empty || empty, max(most, t.groups)
		if branches++; !t.eat("|") {
			all.text, t.groups = b.String(), most
			return all, branches
		}
		if b.WriteByte('|'); branchReset {
			t.groups = before
		}
	}
}

var countedRepeat = regexp.MustCompile(`^\{(\d+)(,(\d*))?\}`)

// quantifier consumes one. most is -1 if there is no upper bound.
func (t *translation) quantifier() (least, most int, ok bool) {
	switch {
	case t.quoted:
		return 0, 0, false
	case t.eat("*"):
		return 0, -1, true
	case t.eat("+"):
		return 1, -1, true
	case t.eat("?"):
		return 0, 1, true
	case !strings.HasPrefix(t.rest, "{"):
		return 0, 0, false
	}
	m := countedRepeat.FindStringSubmatch(t.rest)
	if m == nil {
		return 0, 0, false
	}
	t.rest = t.rest[len(m[0]):]
	least, _ = strconv.Atoi(m[1]) // too large a number gives the largest int
	if most = least; m[2] != "" {
		most, _ = strconv.Atoi(cmp.Or(m[3], "-1"))
	}
	if max(least, most) > maxRegexRepeat || most >= 0 && most < least {
		t.fail("the numbers in %.20s are out of order or above %d", m[0], maxRegexRepeat)
	}
	return least, most, true
}

// repeated applies the quantifier that follows an item, if there is one.
func (t *translation) repeated(item fragment) fragment {
	t.skip()
	least, most, ok := t.quantifier()
	if !ok {
		return item
	}
	if !item.repeatable {
		return t.fail("%v", errNothingToRepeat)
	}
	t.emptyLoop = t.emptyLoop || item.empty
	text := item.text + "{" + strconv.Itoa(least) + ","
	if most >= 0 {
		text += strconv.Itoa(most)
	}
	text += "}"
	t.skip()
	if !t.quoted && t.eat("+") {
		t.backtracks, text = true, "(?>"+text+")"
	} else if lazy := !t.quoted && t.eat("?"); lazy != t.mode.ungreedy {
		text += "?"
	}
	unrolled := (item.inner + 1) * max(least, most, 1)
	return fragment{text: text, empty: item.empty || least == 0, inner: min(unrolled+max(most-least, 0), maxInstructions+1)}
}

var errNothingToRepeat = errors.New("a quantifier does not follow a repeatable item")

// assertion is one that the engines write differently. Go's has none if linear is empty.
func (t *translation) assertion(linear, backtracking string) fragment {
	t.anchors = t.anchors || linear == `\A`
	if t.backtracks = t.backtracks || linear == ""; t.first != nil {
		return fragment{text: backtracking, empty: true}
	}
	return fragment{text: linear, empty: true}
}

func (t *translation) atom() fragment {
	if _, _, ok := t.quantifier(); ok {
		return t.fail("%v", errNothingToRepeat)
	}
	r := t.next()
	switch {
	case t.quoted:
	case r == '\\':
		return t.escape()
	case r == '[':
		return t.class()
	case r == '(':
		return t.group()
	case r == '.' && t.mode.dotAll:
		return t.set(charSet{}, true)
	case r == '.':
		return fragment{text: `[^\n]`, repeatable: true}
	case r == '^' && t.mode.multiline: // no line begins after the last line break
		t.lineStart = true
		return t.assertion(`(?m:^)`, `(?:\A|(?<=\n)(?!\z))`)
	case r == '^':
		return t.assertion(`\A`, `\A`)
	case r == '$' && t.mode.multiline:
		return t.assertion(`(?m:$)`, `(?![^\n])`)
	case r == '$':
		t.newline = true
		return t.assertion(`\z`, `\Z`)
	}
	return t.literal(r)
}

// escape translates what follows a backslash outside a class.
func (t *translation) escape() fragment {
	if set, ok := t.setEscape(); ok {
		return t.set(set, false)
	}
	if digits := t.rest[:len(t.rest)-len(strings.TrimLeft(t.rest, decimalDigits))]; digits != "" && digits[0] != '0' {
		if n, _ := strconv.Atoi(digits); n < 10 || digits[0] >= '8' || n <= t.groups { // else it is octal
			return t.reference(t.span(decimalDigits, len(digits)))
		}
	}
	switch {
	case t.eat("A"):
		return t.assertion(`\A`, `\A`)
	case t.eat("z"):
		return t.assertion(`\z`, `\z`)
	case t.eat("Z"):
		t.newline = true
		return t.assertion(`\z`, `\Z`)
	case t.eat("G"):
		return t.assertion("", `\G`)
	case t.eat("K"):
		if t.reset = true; t.looking > 0 {
			return t.fail(`\K is not allowed in a look-around assertion`)
		}
		return t.assertion("", `(?<K>)`) // the engine numbers it after all others
	case t.eat("b"):
		return t.boundary(`\b`, `(?:(?<=w)(?!w)|(?<!w)(?=w))`)
	case t.eat("B"):
		return t.boundary(`\B`, `(?:(?<=w)(?=w)|(?<!w)(?!w))`)
	case t.eat("R"):
		t.backtracks = true
		return fragment{text: `(?>\r\n|[\n-\r\u0085\u2028\u2029])`, repeatable: true}
	case t.eat("X"):
		t.backtracks = true
		return fragment{text: `\X`, repeatable: true}
	case !strings.HasPrefix(t.rest, "N{U+") && t.eat("N"):
		if strings.HasPrefix(t.rest, "{") && !countedRepeat.MatchString(t.rest) {
			return t.fail(`\N{name} is not supported`)
		}
		return fragment{text: `[^\n]`, repeatable: true}
	case t.eat("g<"), t.eat("g'"):
		return t.fail("recursion and subroutine calls are not supported")
	case t.eat("g{"), t.eat("k{"):
		return t.reference(t.upTo("}"))
	case t.eat("k<"):
		return t.reference(t.upTo(">"))
	case t.eat("k'"):
		return t.reference(t.upTo("'"))
	case t.eat("g"):
		return t.reference(t.span("+-", 1) + t.span(decimalDigits, maxPattern))
	}
	return t.literal(t.charEscape())
}

// boundary is an assertion about word characters, which are w in its backtracking form.
func (t *translation) boundary(linear, backtracking string) fragment {
	if t.ucp {
		linear = ""
	}
	word := t.set(charSet{ranges: t.named("word")}, false).text
	t.size += 3 * len(word)
	return t.assertion(linear, strings.ReplaceAll(backtracking, "w", word))
}

// groupNumber resolves a name, a number or a relative number.
func (t *translation) groupNumber(name string) int {
	t.backtracks = true
	if t.first == nil {
		return 0 // the group may follow
	}
	n, err := strconv.Atoi(name)
	switch {
	case err != nil:
		n = t.first.names[name]
	case name[0] == '-' && n != 0:
		n += t.groups + 1
	case name[0] == '+' && n != 0:
		n += t.groups
	}
	if n < 1 || n > t.first.groups {
		t.fail("there is no group %.40q", name)
	}
	return n
}

func (t *translation) reference(name string) fragment {
	text := `\k<` + strconv.Itoa(t.groupNumber(name)) + `>`
	if t.mode.caseless {
		text = "(?:(?i:" + text + "))" // the engine rejects options right inside a conditional
	}
	return fragment{text: text, empty: true, repeatable: true}
}

// group translates what follows an opening parenthesis.
func (t *translation) group() fragment {
	for _, look := range [...]string{"?=", "?!", "?<=", "?<!"} {
		if t.eat(look) {
			t.backtracks = true
			t.looking++
			inner, _ := t.body("("+look, false)
			t.looking--
			inner.empty = true
			return inner
		}
	}
	open, branchReset := "(?:", false
	switch {
	case t.eat("*FAIL)"), t.eat("*F)"):
		return t.assertion("", `(?!)`)
	case t.eat("*"):
		return t.fail("verbs such as (*SKIP) are not supported")
	case t.eat("?>"):
		t.backtracks, open = true, "(?>"
	case t.eat("?|"):
		t.backtracks, branchReset = true, true
	case t.eat("?P="):
		return t.reference(t.upTo(")"))
	case t.eat("?P<"), t.eat("?<"):
		open = t.namedCapture(t.upTo(">"))
	case t.eat("?'"):
		open = t.namedCapture(t.upTo("'"))
	case t.eat("?("):
		return t.conditional()
	case t.eat("?"):
		outer := t.mode
		if t.options(); t.eat(")") {
			return fragment{empty: true}
		}
		if !t.eat(":") {
			return t.fail("what follows (? is unknown, or a recursion, which is not supported")
		}
		defer func() { t.mode = outer }()
	case !t.mode.noCapture:
		open = t.capture()
	}
	inner, _ := t.body(open, branchReset)
	return inner
}

// body translates the inside of a group and its closing parenthesis.
func (t *translation) body(open string, branchReset bool) (group fragment, branches int) {
	if t.depth++; t.depth > maxRegexDepth {
		return t.fail("parentheses are nested more than %d deep", maxRegexDepth), 0
	}
	outer := t.mode
	inner, branches := t.alternatives(branchReset)
	if t.mode, t.depth = outer, t.depth-1; !t.eat(")") {
		t.fail("missing closing parenthesis")
	}
	return fragment{text: open + inner.text + ")", empty: inner.empty, repeatable: true, inner: inner.inner}, branches
}

// capture numbers a group, and returns how it opens.
func (t *translation) capture() string {
	if t.groups++; t.first == nil {
		return "("
	}
	return "(?<" + strconv.Itoa(t.groups) + ">"
}

var groupName = regexp.MustCompile(`^[\pL_][\pL\p{Nd}_]*$`)

func (t *translation) namedCapture(name string) string {
	open := t.capture()
	if n, again := t.names[name]; again && n != t.groups || !groupName.MatchString(name) {
		t.fail("the group name %.40q is invalid or used twice", name)
	}
	t.names[name] = t.groups
	return open
}

// conditional translates what follows "(?(".
func (t *translation) conditional() fragment {
	var condition string
	if strings.HasPrefix(t.rest, "?=") || strings.HasPrefix(t.rest, "?!") || strings.HasPrefix(t.rest, "?<=") || strings.HasPrefix(t.rest, "?<!") {
		condition = t.group().text
	} else {
		condition = "(" + strconv.Itoa(t.groupNumber(strings.Trim(t.upTo(")"), "<>'"))) + ")"
	}
	group, branches := t.body("(?"+condition, false)
	switch {
	case branches > 2:
		return t.fail("a conditional group has more than two branches")
	case branches == 1:
		group.text, group.empty = strings.TrimSuffix(group.text, ")")+"|)", true
	}
	return group
}

// options consumes the letters of (?i-x) or (?^s:…).
func (t *translation) options() {
	m := &t.mode
	if t.eat("^") {
		*m = regexMode{ungreedy: m.ungreedy}
	}
	for on := true; ; {
		switch {
		case on && t.eat("-"):
			on = false
		case t.eat("i"):
			m.caseless = on
		case t.eat("m"):
			m.multiline = on
		case t.eat("s"):
			m.dotAll = on
		case t.eat("n"):
			m.noCapture = on
		case t.eat("U"):
			m.ungreedy = on
		case t.eat("xx"):
			m.extended, m.extendedMore = on, on
		case t.eat("x"):
			m.extended, m.extendedMore = on, false
		default:
			return
		}
	}
}
