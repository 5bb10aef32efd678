package query

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// markerText is the string that MongoDB converts some rare types to; ok is false for the others.
func markerText(v doc.Raw) (text string, ok bool) {
	switch v.Kind() {
	case doc.KindMinKey:
		return "MinKey", true
	case doc.KindMaxKey:
		return "MaxKey", true
	case doc.KindMongoTime:
		t, _ := v.MongoTime()
		return fmt.Sprintf("Timestamp(%d, %d)", t.Seconds, t.Counter), true
	case doc.KindRegex:
		var r doc.Regex
		_ = v.Decode(&r) // it is one
		return "/" + r.Pattern + "/" + r.Options, true
	}
	return "", false
}

// appendJSON appends the string that MongoDB converts an array or an object to. What JSON has no type for is
// converted to a string.
func (e *evaluator) appendJSON(dst []byte, x *expr, v doc.Raw) (_ []byte, err error) {
	if kind := v.Kind(); kind == doc.KindArray || kind == doc.KindMap {
		brackets := "[]"
		if kind == doc.KindMap {
			brackets = "{}"
		}
		dst = append(dst, brackets[0])
		for it, first := v.Iter(), true; it.Next() && err == nil; first = false {
			if !first {
				dst = append(dst, ',')
			}
			if kind == doc.KindMap {
				dst = append(appendQuoted(dst, it.Key()), ':')
			}
			dst, err = e.appendJSON(dst, x, it.Value())
		}
		return append(dst, brackets[1]), err
	}
	if nullish(v) {
		return append(dst, "null"...), nil
	}
	defer e.release(e.mark())
	converted, err := e.convert(x, v, conversion{to: "string", format: e.string("auto")})
	text, _ := converted.Text()
	if err == nil && len(dst)+len(text) >= doc.Form2.MaxBytes() {
		err = x.at.failed(codeConversionFailed, "the string would have more than %d MiB", doc.Form2.MaxBytes()>>20)
	}
	if last := len(text) - 1; v.Kind() == doc.KindBool || isNumber(v) && last >= 0 && text[last] <= '9' { // not NaN or Infinity
		return append(dst, text...), err
	}
	return appendQuoted(dst, text), err
}

func appendQuoted(dst, text []byte) []byte {
	const escaped, letters = "\"\\\b\f\n\r\t", `"\bfnrt`
	dst = append(dst, '"')
	for _, c := range text {
		if i := strings.IndexByte(escaped, c); i >= 0 {
			dst = append(dst, '\\', letters[i])
		} else if c < ' ' || c == 0x7f {
			dst = fmt.Appendf(dst, `\u%04x`, c)
		} else {
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}
