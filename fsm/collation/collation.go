// Package collation compares strings by the rules of a language.
//
// It replaces the strings in a value with collation keys, whose bytes have the language's order, so the code that
// compares values needs no knowledge of languages. Queries and indexes use the same keys.
//
// Indexes store the keys, and every replica computes them while it applies the log, so they must never change. They
// come from tables of golang.org/x/text/collate that have been the same since Unicode 6.2, and TestKeysStay pins
// them. A correction is a new version (version.go).
package collation

import (
	"fmt"
	"strconv"
	"sync"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"

	"github.com/impossibledb/idb/client/doc"
)

// Order is one way to compare strings. It is safe for concurrent use. nil compares by
// bytes.
type Order struct {
	tag language.Tag // of the language and the options
	options
	tailoring
	pool sync.Pool // of *state, which one goroutine uses at a time
}

// options are those for which the versions of keys differ (version.go).
type options struct{ numeric, shifted, identical, version1 bool }

func newOrder(tag language.Tag, opts options, more tailoring) *Order {
	o := &Order{tag: tag, options: opts, tailoring: more}
	o.pool.New = func() any {
		t := tag
		if opts.numeric && opts.shifted && !opts.version1 {
			t, _ = t.SetTypeForKey("kn", "false") // see withCounts
		}
		s := &state{options: opts, tailoring: more, by: collate.New(t, collate.OptionsFromTag(t))}
		s.prepareCases(t)
		return s
	}
	return o
}

type state struct {
	options
	tailoring
	key []byte
	by  *collate.Collator
	// tertiary has strength 3, from which the case of letters follows. It is nil unless the tailoring needs it.
	tertiary *collate.Collator
	buf      collate.Buffer
}

// Error is what is wrong with a collation.
type Error struct {
	Option string // empty: the whole
	Mongo  int32  // MongoDB's number of the mistake
	Text   string
}

func (e *Error) Error() string {
	if e.Option == "" {
		return "collation: " + e.Text
	}
	return "collation." + e.Option + ": " + e.Text
}

// MongoDB's numbers.
const (
	badValue     = 2
	typeMismatch = 14
	missing      = 40414
	unknown      = 40415
)

// New reads a collation as MongoDB has them: {"locale": "en", "strength": 2}. The order is
// nil if strings are to compare by their bytes.
func New(raw doc.Raw) (*Order, error) {
	if raw == nil || raw.Len() == 0 && raw.Kind() == doc.KindMap {
		return nil, nil
	}
	if raw.Kind() != doc.KindMap {
		return nil, &Error{"", typeMismatch, fmt.Sprintf(`a collation is a document such as {"locale": "en"}, not %s`, raw.Kind().Phrase())}
	}
	locale, strength := "", 3
	caseLevel, numeric, shifted := false, false, false
	backwards, spacesOnly, caseFirst := false, false, caseOff
	for it := raw.Iter(); it.Next(); {
		option, v := string(it.Key()), it.Value()
		bad := func(format string, args ...any) (*Order, error) {
			return nil, &Error{option, badValue, fmt.Sprintf(format, args...)}
		}
		if v.IsNull() {
			continue
		}
		on, isBool := v.Bool()
		text, isText := v.Str()
		ok := true
		switch option {
		case "locale":
			locale, ok = text, isText
		case "strength":
			if ok = v.Kind() == doc.KindInt || v.Kind() == doc.KindFloat || v.Kind() == doc.KindDecimal; !ok {
				break
			}
			for strength = 1; strength <= 5 && doc.Compare(v, doc.AppendInt(nil, int64(strength))) != 0; strength++ {
			}
			if strength > 5 {
				return bad("the strength is from 1 to 5, not %s", short(v.String()))
			}
		case "caseLevel":
			caseLevel, ok = on, isBool
		case "numericOrdering":
			numeric, ok = on, isBool
		case "normalization": // always done
			ok = isBool
		case "backwards":
			backwards, ok = on, isBool
		case "caseFirst":
			caseFirst, ok = text, isText
			if ok && text != caseOff && text != caseUpper && text != caseLower {
				return bad("expected upper, lower or off, not %q", short(text))
			}
		case "alternate":
			if shifted, ok = text == "shifted", isText; ok && !shifted && text != "non-ignorable" {
				return bad("expected non-ignorable or shifted, not %q", short(text))
			}
		case "maxVariable":
			spacesOnly, ok = text == "space", isText
			if ok && !spacesOnly && text != "punct" {
				return bad("expected punct or space, not %q", short(text))
			}
		case "version":
			ok = isText
		default:
			return nil, &Error{option, unknown, "a collation has no such option"}
		}
		if !ok {
			return nil, &Error{option, typeMismatch, "the value does not fit the option: " + short(v.String())}
		}
	}
	if _, ok := doc.Field(raw, "locale"); !ok {
		return nil, &Error{"", missing, "a collation needs a locale"}
	}
	if locale == "simple" {
		return nil, nil
	}
	tag, isVariant, known := parseLocale(locale)
	switch {
	case !known:
		return nil, &Error{"locale", badValue, fmt.Sprintf("%q is no locale whose order is known", short(locale))}
	case backwards && strength == 1:
		return nil, &Error{"backwards", badValue, "backwards needs a strength of 2 or more"}
	case caseFirst != caseOff && strength < 3 && !caseLevel:
		return nil, &Error{"caseFirst", badValue, "caseFirst needs caseLevel, or a strength of 3 or more"}
	}
	more := tailoring{
		caseFirst: caseFirst, caseOnly: caseLevel && strength == 1, backwards: backwards, variant: isVariant,
		skipsSpaces: shifted && spacesOnly, placesSpaces: shifted && spacesOnly && strength >= 4,
		namesSpaces: spacesOnly,
	}
	shifted = shifted && !spacesOnly
	if backwards {
		tag, _ = tag.SetTypeForKey("kb", "true") // the loop below reports a tag that takes no keys
	}
	if caseLevel && strength == 2 {
		strength = 3
	}
	for _, o := range [][2]string{
		{"ks", "level" + strconv.Itoa(min(strength, 4))},
		{"kn", strconv.FormatBool(numeric)},
		{"ka", map[bool]string{true: "shifted", false: "noignore"}[shifted]},
	} {
		var err error
		if tag, err = tag.SetTypeForKey(o[0], o[1]); err != nil {
			return nil, &Error{"", badValue, err.Error()}
		}
	}
	return newOrder(tag, options{numeric: numeric, shifted: shifted, identical: strength == 5}, more), nil
}

func short(s string) string {
	if len(s) > 60 {
		return s[:60] + "…"
	}
	return s
}

// Same says whether two orders are one.
func (o *Order) Same(p *Order) bool {
	if o == nil || p == nil {
		return o == p
	}
	return o.tag.String() == p.tag.String() && o.options == p.options && o.sameTailoring(p)
}

// HasText says whether a value may have strings, which compare by the order.
func HasText(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindString, doc.KindSymbol, doc.KindMap, doc.KindArray:
		return true
	}
	return false
}

// Append appends a value whose strings are keys, for comparisons only.
func (o *Order) Append(dst []byte, v doc.Raw) []byte {
	s := o.pool.Get().(*state)
	defer o.pool.Put(s)
	return s.append(dst, v)
}

func (s *state) append(dst []byte, v doc.Raw) []byte {
	switch v.Kind() {
	case doc.KindString:
		text, _ := v.Text()
		return s.text(dst, text)
	case doc.KindSymbol:
		var text doc.Symbol
		_ = v.Decode(&text) // it is one
		return s.text(dst, []byte(text))
	case doc.KindArray:
		dst = doc.AppendArrayHead(dst, v.Len())
	case doc.KindMap:
		dst = doc.AppendMapHead(dst, v.Len())
	default:
		return append(dst, v...)
	}
	for it := v.Iter(); it.Next(); {
		if it.Key() != nil {
			dst = doc.AppendText(dst, it.Key())
		}
		dst = s.append(dst, it.Value())
	}
	return dst
}

func (s *state) text(dst, text []byte) []byte {
	s.buf.Reset()
	compared := text
	if s.skipsSpaces {
		compared = withoutSpaces(text)
	}
	if s.numeric && s.shifted && !s.version1 {
		compared = withCounts(compared)
	}
	key := s.by.Key(&s.buf, compared)
	if s.tertiary != nil {
		key = s.withCases(key, compared)
	}
	switch {
	case s.version1 || !s.numeric && !s.identical && !s.placesSpaces:
		return doc.AppendText(dst, key)
	case s.numeric && !s.shifted:
		s.key = appendWithZeros(s.key[:0], key)
	default:
		s.key = append(s.key[:0], key...)
	}
	if s.placesSpaces {
		s.key = appendSpaces(s.key, text)
	}
	if s.identical {
		s.key = appendIdentical(s.key, text)
	}
	return doc.AppendText(dst, s.key)
}
