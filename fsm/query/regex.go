package query

import (
	"bytes"
	"cmp"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dlclark/regexp2/v2"
	"github.com/dlclark/regexp2/v2/syntax"

	"github.com/impossibledb/idb/client/doc"
)

// matchTime is how long one text may take where a pattern needs backtracking.
const matchTime = 250 * time.Millisecond

// pattern is a regular expression as PCRE has them, which MongoDB uses. Go's own
// engine runs what means the same to both, in time that grows with the text only;
// an engine that goes back and tries again runs the rest: look-around, references,
// and $ before a last line break.
type pattern struct {
	text, options string // as in a regular expression that is stored

	fast    *regexp.Regexp // nil if it cannot do all of it
	mode    regexMode
	parsed  *translation
	prefix  []byte // ^ and literal text: the whole pattern
	literal []byte // literal text: the whole pattern

	once   sync.Once
	exact  *regexp2.Regexp
	broken error
}

// Codes of MongoDB for regular expressions.
const (
	codeRegexOptions = 51108
	codeRegexCompile = 51091
)

func newPattern(at *place, text, options string) (*pattern, error) {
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
	if re.parsed, source = translate(text, re.mode, nil); re.parsed.err == nil && !re.parsed.backtracks {
		re.fast, _ = regexp.Compile(source)
	}
	if re.fast == nil {
		if _, err := re.slow(); err != nil {
			return nil, at.bad(codeRegexCompile, "the regular expression %s is wrong: %v", strconv.Quote(clip(text)), err)
		}
	}
	return re, nil
}

func clip(s string) string {
	if len(s) <= 100 {
		return s
	}
	return strings.ToValidUTF8(s[:100], "") + "…"
}

// slow is the backtracking engine, made when it is first needed.
func (re *pattern) slow() (*regexp2.Regexp, error) {
	re.once.Do(func() {
		t, source := translate(re.text, re.mode, re.parsed)
		if re.broken = cmp.Or(re.parsed.err, t.err); re.broken != nil {
			return
		}
		re.exact, re.broken = regexp2.Compile(source)
		if bad := (*syntax.Error)(nil); errors.As(re.broken, &bad) {
			bad.Expr = clip(re.text) // not the translation
		}
		if re.exact != nil {
			re.exact.MatchTimeout = matchTime
		}
	})
	return re.exact, re.broken
}

// usesFast says whether Go's engine gives PCRE's answer for a text.
func (re *pattern) usesFast(text []byte) bool {
	switch {
	case re.fast == nil:
		return false
	case !bytes.HasSuffix(text, []byte("\n")):
		return true
	case re.parsed.lineStart && !re.parsed.newline:
		at := re.fast.FindIndex(text)
		return at == nil || at[1] < len(text)
	}
	return !re.parsed.newline
}

func (re *pattern) match(text []byte) (bool, error) {
	switch {
	case re.prefix != nil:
		return bytes.HasPrefix(text, re.prefix), nil
	case re.literal != nil:
		return bytes.Contains(text, re.literal), nil
	case re.usesFast(text):
		return re.fast.Match(text), nil
	}
	exact, err := re.slow()
	if err != nil {
		return false, err
	}
	ok, err := exact.MatchString(string(text))
	return ok, re.explain(err)
}

// explain words an error of the backtracking engine.
func (re *pattern) explain(err error) error {
	if err == nil {
		return nil
	}
	why := "needs too many tries"
	if !errors.Is(err, regexp2.ErrMatchTimeout) && !errors.Is(err, regexp2.ErrBacktrackingStackLimit) {
		why = err.Error()
	}
	return (*place)(nil).failed(codeRegexCompile, "the regular expression %s %s for a text that it met: make it simpler, as by repeating what cannot match in two ways", strconv.Quote(clip(re.text)), why)
}

// find is the first match from an offset on: pairs of offsets of the match and its
// groups, -1 where a group took no part; nil: none.
func (re *pattern) find(text string, from int) ([]int, error) {
	if from == 0 && !re.parsed.emptyLoop && re.usesFast([]byte(text)) {
		return re.fast.FindStringSubmatchIndex(text), nil
	}
	exact, err := re.slow()
	if err != nil {
		return nil, err
	}
	match, err := exact.FindStringMatchStartingAt(text, from)
	if match == nil || err != nil {
		return nil, re.explain(err)
	}
	var at []int
	for _, group := range match.Groups() {
		if len(group.Captures) == 0 {
			at = append(at, -1, -1)
			continue
		}
		i, n := group.ByteRange()
		at = append(at, i, i+n)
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
	ok, err := re.match(text)
	if err != nil && m.err == nil {
		m.err = err
	}
	return ok
}

// regex reads $regex, and $options in the same document. beside is nil for a regular expression that is a value.
func (p *parser) regex(at *place, where path, v, beside doc.Raw) (*node, error) {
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
	re, err := newPattern(at, x.Pattern, x.Options)
	if err != nil {
		return nil, err
	}
	return &node{op: opRegex, path: where, re: re}, nil
}
