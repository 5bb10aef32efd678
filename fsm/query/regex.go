package query

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/dlclark/regexp2/v2/syntax"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query/backtrack"
)

// A search by backtracking may take matchSteps, and matchStepsPerByte for each byte of the text.
const (
	matchSteps        = 30_000_000
	matchStepsPerByte = 16
)

// pattern is a regular expression with the semantics of PCRE, which MongoDB uses. Go's linear-time engine runs the
// patterns that mean the same to both. A backtracking engine runs the rest: lookaround, backreferences, and $ before
// a final line break.
type pattern struct {
	text, options string // as in a regular expression that is stored

	fast    *regexp.Regexp // nil if it cannot do all of it
	mode    regexMode
	parsed  *translation
	prefix  []byte // ^ and literal text: the whole pattern
	literal []byte // literal text: the whole pattern

	once   sync.Once
	exact  *backtrack.Program
	broken error
}

// Codes of MongoDB for regular expressions.
const (
	codeRegexOptions = 51108
	codeRegexCompile = 51091
)

func newPattern(at *queryPath, text, options string, a *allowance) (*pattern, error) {
	if len(text) > maxPattern {
		return nil, at.bad(codeRegexCompile, "a regular expression has at most %d bytes, this one has %d", maxPattern, len(text))
	}
	if strings.IndexByte(text, 0) >= 0 {
		return nil, at.bad(codeBadValue, "a regular expression cannot have a zero byte")
	}
	re := &pattern{text: text, options: options}
	for _, c := range options {
		switch c {
		case 'i':
			re.mode.caseless = true
		case 'm':
			re.mode.multiline = true
		case 's':
			re.mode.dotAll = true
		case 'x':
			re.mode.extended = true
		case 'u': // always on
		default:
			return nil, at.bad(codeRegexOptions, "%q is no option of a regular expression: expected i, m, s, x or u", c)
		}
	}
	if rest, anchored := strings.CutPrefix(text, "^"); re.mode == (regexMode{}) && regexp.QuoteMeta(rest) == rest {
		if anchored {
			re.prefix = []byte(rest)
		} else {
			re.literal = []byte(rest)
		}
	}
	var source string
	re.parsed, source = translate(text, re.mode, nil)
	// Go's programs can be far larger than their patterns. A request that has many gets the other engine.
	size, linearSize := re.sizes()
	linear := re.parsed.err == nil && !re.parsed.backtracks && re.parsed.instructions <= maxInstructions && linearSize <= a.linear
	if linear {
		a.linear -= linearSize
		size += linearSize
	}
	if err := a.charge(at, size); err != nil {
		return nil, err
	}
	if linear {
		re.fast, _ = regexp.Compile(source)
	}
	if re.fast == nil {
		if _, err := re.slow(); err != nil {
			return nil, at.bad(codeRegexCompile, "the regular expression %s is wrong: %v", strconv.Quote(clip(text)), err)
		}
	}
	return re, nil
}

// sizes estimates the bytes of the programs for the backtracking engine and for Go's.
func (re *pattern) sizes() (backtracking, linear int) {
	t := re.parsed
	backtracking = 512 + 128*len(re.text) + 8*t.size
	linear = 2048 + 128*t.instructions + 8*t.ranges
	const onePassInstructions = 2000 // an anchored program up to this size has a table of ranges for each instruction
	if t.anchors && t.instructions < onePassInstructions {
		linear += 6 * t.instructions * (t.ranges + len(re.text))
	}
	return backtracking, linear
}

func clip(s string) string {
	if len(s) <= 100 {
		return s
	}
	return strings.ToValidUTF8(s[:100], "") + "…"
}

// slow is the backtracking engine, made when it is first needed.
func (re *pattern) slow() (*backtrack.Program, error) {
	re.once.Do(func() {
		t, source := translate(re.text, re.mode, re.parsed)
		if re.broken = cmp.Or(re.parsed.err, t.err); re.broken != nil {
			return
		}
		re.exact, re.broken = backtrack.Compile(source)
		if bad := (*syntax.Error)(nil); errors.As(re.broken, &bad) {
			bad.Expr = clip(re.text) // not the translation
		}
	})
	return re.exact, re.broken
}

// usesFast reports whether Go's engine gives the same result as PCRE for a text.
func (re *pattern) usesFast(m *meter, text []byte) bool {
	switch {
	case re.fast == nil:
		return false
	case !bytes.HasSuffix(text, []byte("\n")):
		return true
	case re.parsed.lineStart && !re.parsed.newline:
		at := re.findFast(m, text)
		return at == nil || at[1] < len(text)
	}
	return !re.parsed.newline
}

// mayTakeLong reports whether Go's engine may need more than about a second for a text. It counts that work.
func (re *pattern) mayTakeLong(m *meter, text []byte) bool {
	work := re.parsed.instructions * len(text)
	m.spend(work)
	return work > 1<<27
}

func (re *pattern) findFast(m *meter, text []byte) []int {
	if re.mayTakeLong(m, text) {
		return re.fast.FindReaderSubmatchIndex(&cancelableText{m, text, re.parsed.instructions})
	}
	return re.fast.FindSubmatchIndex(text)
}

// cancelableText ends early when its evaluation is canceled.
type cancelableText struct {
	meter *meter
	rest  []byte
	work  int // for each character
}

func (t *cancelableText) ReadRune() (r rune, size int, err error) {
	if len(t.rest) == 0 || !t.meter.spend(t.work) {
		return 0, 0, io.EOF
	}
	r, size = utf8.DecodeRune(t.rest)
	t.rest = t.rest[size:]
	return r, size, nil
}

func (re *pattern) match(m *meter, text []byte) (ok bool, err error) {
	switch {
	case re.prefix != nil:
		return bytes.HasPrefix(text, re.prefix), nil
	case re.literal != nil:
		return bytes.Contains(text, re.literal), nil
	case !re.usesFast(m, text):
		at, err := re.findSlow(m, string(text), 0)
		return at != nil, err
	case re.mayTakeLong(m, text):
		ok = re.fast.MatchReader(&cancelableText{m, text, re.parsed.instructions})
	default:
		ok = re.fast.Match(text)
	}
	return ok && m.err == nil, m.err
}

// find is the first match from an offset on: pairs of offsets of the match and its
// groups, -1 where a group took no part; nil: none.
func (re *pattern) find(m *meter, text string, from int) ([]int, error) {
	if from == 0 && !re.parsed.emptyLoop && re.usesFast(m, []byte(text)) {
		at := re.findFast(m, []byte(text))
		return at, m.err
	}
	return re.findSlow(m, text, from)
}

func (re *pattern) findSlow(m *meter, text string, from int) ([]int, error) {
	exact, err := re.slow()
	if err != nil {
		return nil, err
	}
	if !m.poll() {
		return nil, m.err
	}
	at, err := exact.Find(text, from, matchSteps+matchStepsPerByte*len(text))
	if err != nil {
		const message = "the regular expression %s needs too many tries for a text that it met: make it simpler, as by repeating what cannot match in two ways"
		return nil, (*queryPath)(nil).failed(codeRegexCompile, message, strconv.Quote(clip(re.text)))
	}
	if at == nil {
		return nil, nil
	}
	if re.parsed.reset { // the last group is where the match begins
		if last := len(at) - 2; at[last] >= 0 {
			at[0] = at[last]
		}
		at = at[:len(at)-2]
	}
	return at, nil
}

// matchesValue is the test of a value that a path leads to.
func (re *pattern) matchesValue(m *matcher, v doc.Raw) bool {
	text, ok := v.Text()
	if !ok {
		switch v.Kind() {
		case doc.KindSymbol:
			var s doc.Symbol
			ok = v.Decode(&s) == nil
			text = []byte(s)
		case doc.KindRegex:
			var x doc.Regex
			return v.Decode(&x) == nil && x.Pattern == re.text && x.Options == re.options
		}
		if !ok {
			return false
		}
	}
	ok, err := re.match(&m.eval.meter, text)
	if err != nil && m.err == nil {
		m.err = err
	}
	return ok
}

// regex reads $regex, and $options in the same document. beside is nil for a regular expression that is a value.
func (p *parser) regex(at *queryPath, where path, v, beside doc.Raw) (*node, error) {
	var x doc.Regex
	switch v.Kind() {
	case doc.KindString:
		x.Pattern, _ = v.Str()
	case doc.KindRegex:
		if err := v.Decode(&x); err != nil {
			return nil, at.bad(codeBadValue, "%v", err)
		}
	default:
		return nil, at.bad(codeBadValue, "$regex wants a string or a regular expression, not %s", v.Kind().Phrase())
	}
	if options, ok := doc.Field(beside, "$options"); ok {
		text, isText := options.Str()
		if !isText {
			return nil, at.up.field("$options").bad(codeBadValue, "$options wants a string such as \"i\", not %s", options.Kind().Phrase())
		}
		if x.Options != "" {
			code := int32(51075)
			for it := beside.Iter(); it.Next(); {
				if string(it.Key()) == "$options" {
					code = 51074
				}
				if string(it.Key()) == "$regex" {
					break
				}
			}
			return nil, at.bad(code, "the regular expression has options of its own: leave one of them out")
		}
		x.Options = text
	}
	re, err := newPattern(at, x.Pattern, x.Options, p.allowance)
	if err != nil {
		return nil, err
	}
	return &node{op: opRegex, path: where, re: re}, nil
}
