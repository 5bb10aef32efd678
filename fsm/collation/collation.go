// Package collation compares strings as people of a language do.
//
// It replaces the strings in a value by keys whose bytes have the language's order, so
// that whoever compares values need not know of languages. Queries and indexes use the
// same keys.
//
// Indexes store the keys, and every replica computes them while it applies the log. So
// they never change: they come from tables of golang.org/x/text/collate that have been the
// same since Unicode 6.2, and TestKeysStay holds them. A correction is a new version (version.go).
package collation

import (
	"fmt"
	"slices"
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
	pool sync.Pool // of *state, which one goroutine uses at a time
}

// options are those for which the versions of keys differ (version.go).
type options struct{ numeric, shifted, identical, version1 bool }

func newOrder(tag language.Tag, opts options) *Order {
	o := &Order{tag: tag, options: opts}
	o.pool.New = func() any {
		t := tag
		if opts.numeric && opts.shifted && !opts.version1 {
			t, _ = t.SetTypeForKey("kn", "false") // see withCounts
		}
		return &state{options: opts, by: collate.New(t, collate.OptionsFromTag(t))}
	}
	return o
}

type state struct {
	options
	key []byte
	by  *collate.Collator
	buf collate.Buffer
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
			if ok = isBool; on {
				return bad("the collation's option backwards is not supported")
			}
		case "caseFirst":
			if ok = isText; text != "off" && ok {
				return bad("the collation's option caseFirst is not supported")
			}
		case "alternate":
			if shifted, ok = text == "shifted", isText; ok && !shifted && text != "non-ignorable" {
				return bad("expected non-ignorable or shifted, not %q", short(text))
			}
		case "maxVariable":
			if ok = isText; ok && text != "punct" {
				return bad("of the collation's option maxVariable only punct is supported")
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
	tag, err := language.Parse(locale)
	if base, _ := tag.Base(); err != nil || !slices.ContainsFunc(collate.Supported(), func(t language.Tag) bool { b, _ := t.Base(); return b == base }) {
		return nil, &Error{"locale", badValue, fmt.Sprintf("%q is no locale whose order is known", short(locale))}
	}
	if caseLevel && strength == 1 {
		return nil, &Error{"caseLevel", badValue, "the collation's option caseLevel is not supported with strength 1"}
	}
	if caseLevel && strength == 2 {
		strength = 3
	}
	for _, o := range [][2]string{
		{"ks", "level" + strconv.Itoa(min(strength, 4))},
		{"kn", strconv.FormatBool(numeric)},
		{"ka", map[bool]string{true: "shifted", false: "noignore"}[shifted]},
	} {
		if tag, err = tag.SetTypeForKey(o[0], o[1]); err != nil {
			return nil, &Error{"", badValue, err.Error()}
		}
	}
	return newOrder(tag, options{numeric: numeric, shifted: shifted, identical: strength == 5}), nil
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
	return o.tag.String() == p.tag.String() && o.options == p.options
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
	switch {
	case s.version1 || !s.numeric && !s.identical:
		return doc.AppendText(dst, s.by.Key(&s.buf, text))
	case !s.numeric:
		s.key = append(s.key[:0], s.by.Key(&s.buf, text)...)
	case s.shifted:
		s.key = append(s.key[:0], s.by.Key(&s.buf, withCounts(text))...)
	default:
		s.key = appendWithZeros(s.key[:0], s.by.Key(&s.buf, text))
	}
	if s.identical {
		s.key = appendIdentical(s.key, text)
	}
	return doc.AppendText(dst, s.key)
}
