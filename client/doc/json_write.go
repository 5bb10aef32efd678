package doc

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"math"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"
)

// jsonStyle is one way to print values.
type jsonStyle uint8

const (
	styleForm1 jsonStyle = iota
	styleForm2
	styleRelaxed   // Extended JSON
	styleCanonical // Extended JSON
)

// dialect is what a reader of the style takes for more than a map.
func (s jsonStyle) dialect() dialect {
	switch s {
	case styleForm1:
		return 0
	case styleForm2:
		return dialectOwn | dialectMongo
	}
	return dialectMongo
}

// AppendJSON appends a value as extended JSON, which FromJSON reads back to
// the same bytes. Of broken bytes it writes null. (What only Form2 has is printed
// as people read it: ints have no width. See Form.AppendJSON.)
func AppendJSON(dst []byte, r Raw) []byte { return Form1.AppendJSON(dst, r) }

// AppendJSON appends a value as the form's FromJSON reads it back to the same
// bytes. Form2 wraps ints that were written with 64 bits and would fit 32, and
// maps that have names of MongoDB's Extended JSON.
func (f Form) AppendJSON(dst []byte, r Raw) []byte {
	w := jsonWriter{style: styleForm1}
	if f >= Form2 {
		w.style = styleForm2
	}
	return w.append(dst, r, false, 0)
}

// ExtendedJSON says how AppendExtendedJSON writes.
type ExtendedJSON uint8

const (
	Relaxed   ExtendedJSON = 0         // numbers and dates as people read them; ints lose their width
	Canonical ExtendedJSON = 1 << iota // every type can be told
	// CutTimes cuts timestamps to the millisecond, which is all that MongoDB has.
	// Without it a finer one is an error.
	CutTimes
)

// AppendExtendedJSON appends a value as MongoDB's Extended JSON, version 2. What
// that has no form for is an *Error of kind ErrForm: maps with names that mean a
// type there, such as $oid, and timestamps finer than a millisecond.
func AppendExtendedJSON(dst []byte, r Raw, how ExtendedJSON) ([]byte, error) {
	w := jsonWriter{style: styleRelaxed, cut: how&CutTimes != 0}
	if how&Canonical != 0 {
		w.style = styleCanonical
	}
	out := w.append(dst, r, false, 0)
	if w.err != nil {
		return dst, w.err
	}
	return out, nil
}

// JSON is the value as extended JSON.
func (r Raw) JSON() []byte { return AppendJSON(make([]byte, 0, len(r)+len(r)/2), r) }

// String is the value as extended JSON, for tests and messages.
func (r Raw) String() string { return string(r.JSON()) }

// MarshalJSON lets encoding/json print a Raw.
func (r Raw) MarshalJSON() ([]byte, error) {
	if len(r) == 0 {
		return []byte("null"), nil
	}
	return r.JSON(), nil
}

// UnmarshalJSON lets encoding/json read a Raw.
func (r *Raw) UnmarshalJSON(b []byte) error {
	v, err := FromJSON(b)
	if err != nil {
		return err
	}
	*r = v
	return nil
}

// jsonWriter prints one value.
type jsonWriter struct {
	style jsonStyle
	cut   bool   // CutTimes
	err   *Error // the first
}

// maxScopes bounds the recursion into scopes of code in bytes nobody checked.
const maxScopes = 200

// append writes a value; with fieldsOnly, the fields of the map r without
// braces. scopes is how many scopes of code are open around it.
func (w *jsonWriter) append(dst []byte, r Raw, fieldsOnly bool, scopes int) []byte {
	type frame struct {
		left    int
		begin   int // of the map in dst
		isMap   bool
		first   bool
		literal bool // the map is wrapped, or cannot be
		closes  string
	}
	var inline [16]frame
	stack := inline[:0]
	cur := frame{left: 1, first: true}
	i := 0
	if fieldsOnly {
		kind, head, n := scan(r, 0)
		if kind != KindMap {
			return dst
		}
		cur = frame{left: n, isMap: true, first: true, literal: true}
		i = head
	}
	for {
		for cur.left == 0 {
			dst = append(dst, cur.closes...)
			if len(stack) == 0 {
				return dst
			}
			cur = stack[len(stack)-1]
			stack = stack[:len(stack)-1]
		}
		cur.left--
		if !cur.first {
			dst = append(dst, ',')
		}
		cur.first = false
		if cur.isMap {
			kind, head, n := scan(r, i)
			if kind != KindString {
				cur.left = 0
				dst = append(dst, `"":null`...)
				continue
			}
			name := r[i+head : i+head+n]
			if n > 0 && name[0] == '$' && !cur.literal && w.clashes(name) {
				if w.style >= styleRelaxed {
					w.refuse(r, i, "a map with the name %s cannot be told from a value of another type in MongoDB's Extended JSON (use BSON)", quotePath(string(name)))
				} else {
					const wrap = `{"$literal":`
					dst = slices.Insert(dst, cur.begin, []byte(wrap)...)
					cur.closes = "}}"
				}
				cur.literal = true
			}
			dst = appendJSONString(dst, name)
			dst = append(dst, ':')
			i += head + n
		}
		kind, head, n := scan(r, i)
		switch kind {
		case KindNull:
			dst = append(dst, "null"...)
		case KindBool:
			dst = strconv.AppendBool(dst, r[i] == tagTrue)
		case KindInt:
			v, _ := intAt(r, i)
			dst = w.int(dst, v, isWide(r, i))
		case KindFloat:
			dst = w.float(dst, floatAt(r, i))
		case KindString:
			dst = appendJSONString(dst, r[i+head:i+head+n])
		case KindTime:
			dst = w.time(dst, r, i)
		case KindMap, KindArray:
			stack = append(stack, cur)
			i += head
			cur = frame{left: n, begin: len(dst), isMap: kind == KindMap, first: true}
			if kind == KindArray {
				dst = append(dst, '[')
				cur.closes = "]"
			} else {
				dst = append(dst, '{')
				cur.closes = "}"
			}
			continue
		case KindInvalid, kindExt: // broken bytes
			dst = append(dst, "null"...)
			cur.left, i = 0, len(r)
			continue
		default:
			dst = w.wrapped(dst, kind, r[i+head:i+head+n], scopes)
		}
		i += head + n
	}
}

func (w *jsonWriter) clashes(name []byte) bool {
	if w.style == styleForm1 {
		switch string(name) {
		case jsonDate, jsonBytes, jsonFloat, jsonLiteral:
			return true
		}
		return false
	}
	return w.style.dialect().wraps(name)
}

// refuse keeps the first error; it is of the value at r[i:].
func (w *jsonWriter) refuse(r Raw, i int, format string, args ...any) {
	if w.err == nil {
		w.err = errorf(ErrForm, pathAt(r, i), format, args...)
	}
}

func (w *jsonWriter) int(dst []byte, v int64, wide bool) []byte {
	switch {
	case w.style == styleCanonical && (wide || v != int64(int32(v))), w.style == styleForm2 && wide:
		dst = append(dst, `{"$numberLong":"`...)
	case w.style == styleCanonical:
		dst = append(dst, `{"$numberInt":"`...)
	default:
		return strconv.AppendInt(dst, v, 10)
	}
	return append(strconv.AppendInt(dst, v, 10), `"}`...)
}

func (w *jsonWriter) float(dst []byte, v float64) []byte {
	finite := math.Abs(v) <= math.MaxFloat64
	switch {
	case w.style < styleRelaxed, w.style == styleRelaxed && finite:
		return appendJSONFloat(dst, v)
	case finite:
		return append(appendJSONFloat(append(dst, `{"$numberDouble":"`...), v), `"}`...)
	case v != v:
		return append(dst, `{"$numberDouble":"NaN"}`...)
	case v < 0:
		return append(dst, `{"$numberDouble":"-Infinity"}`...)
	}
	return append(dst, `{"$numberDouble":"Infinity"}`...)
}

func (w *jsonWriter) time(dst []byte, r Raw, i int) []byte {
	_, head, n := scan(r, i)
	sec, nsec := timeAt(r[i+head : i+head+n])
	if nsec%1e6 != 0 && w.style >= styleRelaxed {
		if !w.cut {
			w.refuse(r, i, "MongoDB keeps timestamps to the millisecond, this one is finer")
		}
		nsec -= nsec % 1e6
	}
	dst = append(dst, `{"$date":`...)
	switch {
	case !timeInRange(sec, nsec), w.style == styleCanonical, w.style == styleRelaxed && sec < 0:
		dst = append(dst, `{"$numberLong":"`...)
		dst = strconv.AppendInt(dst, sec*1000+int64(nsec/1e6), 10)
		dst = append(dst, `"}`...)
	case w.style == styleRelaxed && nsec == 0:
		dst = time.Unix(sec, 0).UTC().AppendFormat(dst, `"2006-01-02T15:04:05Z"`)
	default:
		dst = appendJSONTime(dst, time.Unix(sec, int64(nsec)))
	}
	return append(dst, '}')
}

// wrapped writes a value that JSON has no form for; p is its payload.
func (w *jsonWriter) wrapped(dst []byte, kind Kind, p []byte, scopes int) []byte {
	text := func(before string, s []byte) {
		dst = appendJSONString(append(dst, before...), s)
	}
	switch kind {
	case KindBytes, KindBinary:
		var subtype byte
		if kind == KindBinary {
			subtype, p = p[0], p[1:]
		}
		switch {
		case w.style < styleRelaxed && kind == KindBytes:
			dst = append(dst, `{"$bytes":"`...)
			return append(base64.StdEncoding.AppendEncode(dst, p), `"}`...)
		case w.style < styleRelaxed && subtype == SubtypeUUID && len(p) == 16:
			dst = append(dst, `{"$uuid":"`...)
			return append(UUID(p).Append(dst), `"}`...)
		}
		dst = append(dst, `{"$binary":{"base64":"`...)
		dst = base64.StdEncoding.AppendEncode(dst, p)
		dst = append(dst, `","subType":"`...)
		return append(hex.AppendEncode(dst, []byte{subtype}), `"}}`...)
	case KindObjectID:
		dst = append(dst, `{"$oid":"`...)
		return append(hex.AppendEncode(dst, p), `"}`...)
	case KindDecimal:
		dst = append(dst, `{"$numberDecimal":"`...)
		return append(decimalAt(p).append(dst), `"}`...)
	case KindMongoTime:
		dst = append(dst, `{"$timestamp":{"t":`...)
		dst = strconv.AppendUint(dst, uint64(binary.BigEndian.Uint32(p[1:])), 10)
		dst = append(dst, `,"i":`...)
		dst = strconv.AppendUint(dst, uint64(binary.BigEndian.Uint32(p[5:])), 10)
		return append(dst, `}}`...)
	case KindRegex:
		pattern, options, _ := bytes.Cut(p[1:], []byte{0})
		text(`{"$regularExpression":{"pattern":`, pattern)
		text(`,"options":`, options)
		return append(dst, `}}`...)
	case KindDBPointer:
		text(`{"$dbPointer":{"$ref":`, p[13:])
		dst = append(dst, `,"$id":{"$oid":"`...)
		return append(hex.AppendEncode(dst, p[1:13]), `"}}}`...)
	case KindSymbol:
		text(`{"$symbol":`, p[1:])
	case KindCode:
		if p[0] == bsonCode {
			text(`{"$code":`, p[1:])
			break
		}
		code, scope := scopedCode(p)
		s, _ := code.Text()
		text(`{"$code":`, s)
		dst = append(dst, `,"$scope":`...)
		if scopes >= maxScopes || scope.Kind() != KindMap {
			dst = append(dst, "null"...)
		} else {
			dst = w.append(dst, scope, false, scopes+1)
		}
	case KindUndefined:
		return append(dst, `{"$undefined":true}`...)
	case KindMinKey:
		return append(dst, `{"$minKey":1}`...)
	case KindMaxKey:
		return append(dst, `{"$maxKey":1}`...)
	}
	return append(dst, '}')
}

func appendJSONFloat(dst []byte, v float64) []byte {
	switch {
	case v != v:
		return append(dst, `{"$float":"NaN"}`...)
	case v > math.MaxFloat64:
		return append(dst, `{"$float":"Infinity"}`...)
	case v < -math.MaxFloat64:
		return append(dst, `{"$float":"-Infinity"}`...)
	}
	if abs := math.Abs(v); abs != 0 && (abs < 1e-6 || abs >= 1e21) {
		return strconv.AppendFloat(dst, v, 'e', -1, 64)
	}
	start := len(dst)
	dst = strconv.AppendFloat(dst, v, 'f', -1, 64)
	if slices.Contains(dst[start:], '.') {
		return dst
	}
	return append(dst, ".0"...) // so that it is read back as a float
}

// appendJSONTime writes milliseconds, or nanoseconds where they are needed.
func appendJSONTime(dst []byte, t time.Time) []byte {
	layout := `"2006-01-02T15:04:05.000Z"`
	if t.Nanosecond()%1e6 != 0 {
		layout = `"2006-01-02T15:04:05.000000000Z"`
	}
	return t.UTC().AppendFormat(dst, layout)
}

const hexDigits = "0123456789abcdef"

// jsonPlain has the bytes that stand for themselves in a JSON string.
var jsonPlain = func() (plain [256]bool) {
	for c := range plain {
		plain[c] = c >= ' ' && c != '"' && c != '\\' && c < utf8.RuneSelf
	}
	return plain
}()

func appendJSONString(dst, s []byte) []byte {
	dst = append(dst, '"')
	start := 0
	for i := 0; i < len(s); {
		c := s[i]
		if jsonPlain[c] {
			i++
			continue
		}
		if c >= utf8.RuneSelf {
			// Canonical strings are valid; others must not make invalid JSON.
			r, size := utf8.DecodeRune(s[i:])
			if r == utf8.RuneError && size == 1 {
				dst = append(dst, s[start:i]...)
				dst = append(dst, `\ufffd`...)
				i++
				start = i
				continue
			}
			i += size
			continue
		}
		dst = append(dst, s[start:i]...)
		switch c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\n':
			dst = append(dst, '\\', 'n')
		case '\r':
			dst = append(dst, '\\', 'r')
		case '\t':
			dst = append(dst, '\\', 't')
		default:
			dst = append(dst, '\\', 'u', '0', '0', hexDigits[c>>4], hexDigits[c&15])
		}
		i++
		start = i
	}
	dst = append(dst, s[start:]...)
	return append(dst, '"')
}
