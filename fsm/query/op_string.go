package query

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

func init() {
	register([]operator{
		{name: "$concat", max: -1, run: opConcat},
		{name: "$toLower", min: 1, max: 1, run: opCase},
		{name: "$toUpper", min: 1, max: 1, run: opCase},
		{name: "$strcasecmp", min: 2, max: 2, run: opStrcasecmp},
		{name: "$strLenBytes", min: 1, max: 1, run: opStrLen},
		{name: "$strLenCP", min: 1, max: 1, run: opStrLen},
		{name: "$substr", min: 3, max: 3, run: opSubstrBytes},
		{name: "$substrBytes", min: 3, max: 3, run: opSubstrBytes},
		{name: "$substrCP", min: 3, max: 3, run: opSubstrCP},
		{name: "$indexOfBytes", min: 2, max: 4, run: opIndexOf},
		{name: "$indexOfCP", min: 2, max: 4, run: opIndexOf},
		{name: "$split", min: 2, max: 2, run: opSplit},
		{name: "$trim", parse: parseTrim, run: opTrim},
		{name: "$ltrim", parse: parseTrim, run: opTrim},
		{name: "$rtrim", parse: parseTrim, run: opTrim},
		{name: "$replaceOne", parse: parseReplace, run: opReplace},
		{name: "$replaceAll", parse: parseReplace, run: opReplace},
		{name: "$regexMatch", parse: parseRegexCall, run: opRegexCall},
		{name: "$regexFind", parse: parseRegexCall, run: opRegexCall},
		{name: "$regexFindAll", parse: parseRegexCall, run: opRegexCall},
	})
}

// textOf is a string or a symbol.
func textOf(v doc.Raw) (string, bool) {
	if v.Kind() == doc.KindSymbol {
		var s doc.Symbol
		return string(s), v.Decode(&s) == nil
	}
	return v.Str()
}

func opConcat(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	size := 0
	for i, v := range args {
		if v.Kind() == doc.KindSymbol {
			text, _ := textOf(v)
			args[i] = e.string(text)
		}
		text, ok := args[i].Text()
		if !ok {
			return x.mismatch(args[i], 16702, "strings")
		}
		size += len(text)
	}
	if size >= maxString {
		return nil, longString(x, size)
	}
	out := e.alloc(headBytes + size)
	if out == nil {
		return nil, e.err
	}
	out = appendStringHead(out, size)
	for _, v := range args {
		text, _ := v.Text()
		out = append(out, text...)
	}
	return out, nil
}

// appendStringHead begins a string of n bytes, as doc.AppendString does.
func appendStringHead(dst []byte, n int) []byte {
	switch {
	case n < 1<<5:
		return append(dst, 0xa0|byte(n))
	case n < 1<<8:
		return append(dst, 0xd9, byte(n))
	case n < 1<<16:
		return binary.BigEndian.AppendUint16(append(dst, 0xda), uint16(n))
	}
	return binary.BigEndian.AppendUint32(append(dst, 0xdb), uint32(n))
}

// coerced is a value as text, for operators that are not strict.
func coerced(x *expr, v doc.Raw) (string, error) {
	if nullish(v) {
		return "", nil
	}
	switch v.Kind() {
	case doc.KindString, doc.KindSymbol:
		text, _ := textOf(v)
		return text, nil
	case doc.KindInt, doc.KindDecimal, doc.KindTime:
		return scalarText(v), nil
	case doc.KindFloat: // with 6 digits, unlike $toString
		f, _ := v.Float()
		switch {
		case f != f:
			return "nan", nil
		case f > math.MaxFloat64:
			return "inf", nil
		case f < -math.MaxFloat64:
			return "-inf", nil
		}
		return strconv.FormatFloat(f, 'g', 6, 64), nil
	case doc.KindCode:
		var c doc.Code
		if v.Decode(&c) == nil && c.Scope == nil {
			return c.Text, nil
		}
	case doc.KindMongoTime:
		t, _ := v.MongoTime()
		return time.Unix(int64(t.Seconds), 0).UTC().Format("Jan _2 15:04:05:") + strconv.FormatUint(uint64(t.Counter), 10), nil
	}
	return "", x.at.failed(16007, "%s cannot make a string of %s", x.op.name, v.Kind().Phrase())
}

// scalarText is a number, a bool or a timestamp as MongoDB writes it.
func scalarText(v doc.Raw) string {
	switch v.Kind() {
	case doc.KindInt:
		n, _ := v.Int()
		return strconv.FormatInt(n, 10)
	case doc.KindFloat:
		f, _ := v.Float()
		return floatText(f)
	case doc.KindDecimal:
		d, _ := v.Decimal()
		return d.String()
	case doc.KindBool:
		b, _ := v.Bool()
		return strconv.FormatBool(b)
	}
	t, _ := v.Time()
	return dateText(t)
}

func floatText(f float64) string {
	switch {
	case f != f:
		return "NaN"
	case f > math.MaxFloat64:
		return "Infinity"
	case f < -math.MaxFloat64:
		return "-Infinity"
	}
	text := strconv.FormatFloat(f, 'e', -1, 64)
	_, exp, _ := strings.Cut(text, "e")
	if n, _ := strconv.Atoi(exp); n >= -4 && n < 16 {
		return strconv.FormatFloat(f, 'f', -1, 64)
	}
	return text
}

func opCase(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	text, err := coerced(x, args[0])
	if err != nil {
		return nil, err
	}
	out := []byte(text) // letters of ASCII only, as MongoDB
	for i, c := range out {
		switch {
		case x.op.name == "$toUpper" && c >= 'a' && c <= 'z', x.op.name == "$toLower" && c >= 'A' && c <= 'Z':
			out[i] = c ^ 0x20
		}
	}
	return e.string(string(out)), nil
}

func opStrcasecmp(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	var text [2][]byte
	for i, v := range args {
		s, err := coerced(x, v)
		if err != nil {
			return nil, err
		}
		text[i] = []byte(s)
		for j, c := range text[i] {
			if c >= 'a' && c <= 'z' {
				text[i][j] = c ^ 0x20
			}
		}
	}
	return e.int(int64(bytes.Compare(text[0], text[1]))), nil
}

func opStrLen(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	text, ok := args[0].Text()
	if x.op.name == "$strLenCP" {
		if !ok {
			return nil, x.at.failed(34471, "$strLenCP takes a string, not %s", phrase(args[0]))
		}
		return e.int(int64(utf8.RuneCount(text))), nil
	}
	if !ok {
		return nil, x.at.failed(34473, "$strLenBytes takes a string, not %s", phrase(args[0]))
	}
	return e.int(int64(len(text))), nil
}

func opSubstrBytes(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	text, err := coerced(x, args[0])
	if err != nil {
		return nil, err
	}
	from, err := x.bytes(args[1], 16034, "start")
	if err != nil {
		return nil, err
	}
	n, err := x.bytes(args[2], 16035, "length")
	if err != nil {
		return nil, err
	}
	size := int64(len(text))
	if from < 0 {
		return nil, x.at.failed(50752, "the start must be 0 or more, not %d", from)
	}
	if from >= size {
		return e.string(""), nil
	}
	to := size
	if n >= 0 {
		to = min(size, from+min(n, size))
	}
	if !utf8.RuneStart(text[from]) {
		return nil, x.at.failed(28656, "the start is within a character")
	}
	if to < size && !utf8.RuneStart(text[to]) {
		return nil, x.at.failed(28657, "the end is within a character")
	}
	return e.string(text[from:to]), nil
}

// bytes is a number of bytes; a decimal that is too large is one below 0.
func (x *expr) bytes(v doc.Raw, notNumber int32, what string) (int64, error) {
	if !isNumber(v) {
		return 0, x.at.failed(notNumber, "the %s must be a number, not %s", what, phrase(v))
	}
	if v.Kind() == doc.KindDecimal {
		n, ok := halfEven(v)
		if !ok {
			n = math.MinInt64
		}
		return n, nil
	}
	n, ok := truncated(v)
	if !ok {
		return 0, x.at.failed(31109, "the %s must be a number of 64 bits, not %s", what, show(v))
	}
	return n, nil
}

// halfEven is a decimal as a whole number, as $substrBytes takes it.
func halfEven(v doc.Raw) (int64, bool) {
	d, _ := v.Decimal()
	x := toAPD(d)
	if x.Form != apd.Finite || roundedAt(x, x, 0, apd.RoundHalfEven) != nil {
		return 0, false
	}
	n, err := x.Int64()
	return n, err == nil
}

func opSubstrCP(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	text, err := coerced(x, args[0])
	if err != nil {
		return nil, err
	}
	var n [2]int64
	for i, what := range []string{"start", "length"} {
		if !isNumber(args[i+1]) {
			return nil, x.at.failed(34450+int32(2*i), "the %s must be a number, not %s", what, phrase(args[i+1]))
		}
		var ok bool
		if n[i], ok = wholeNumber(args[i+1]); !ok || n[i] != int64(int32(n[i])) {
			return nil, x.at.failed(34451+int32(2*i), "the %s must be a whole number of 32 bits, not %s", what, show(args[i+1]))
		}
	}
	if n[1] < 0 {
		return nil, x.at.failed(34454, "the length must be 0 or more, not %d", n[1])
	}
	if n[0] < 0 {
		return nil, x.at.failed(34455, "the start must be 0 or more, not %d", n[0])
	}
	from := runeOffset(text, n[0])
	return e.string(text[from : from+runeOffset(text[from:], n[1])]), nil
}

// runeOffset is where the nth character begins, or the end.
func runeOffset(text string, n int64) int {
	for i := range text {
		if n == 0 {
			return i
		}
		n--
	}
	return len(text)
}

// opIndexOf is $indexOfBytes and $indexOfCP.
func opIndexOf(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	code, characters := int32(40091), x.op.name == "$indexOfCP"
	if characters {
		code = 40093
	}
	text, ok := args[0].Str()
	switch {
	case nullish(args[0]):
		return null, nil
	case !ok:
		return nil, x.at.failed(code, "%s looks in a string, not in %s", x.op.name, args[0].Kind().Phrase())
	}
	what, ok := args[1].Str()
	if !ok {
		return nil, x.at.failed(code+1, "%s looks for a string, not for %s", x.op.name, phrase(args[1]))
	}
	size := int64(len(text))
	if characters {
		size = int64(utf8.RuneCountInString(text))
	}
	from, to, err := x.searchRange(args[2:], size)
	if err != nil {
		return nil, err
	}
	if from > to {
		return e.int(-1), nil
	}
	if characters { // one that begins before the end counts, also if it goes beyond
		begin, end := runeOffset(text, from), runeOffset(text, to)
		i := strings.Index(text[begin:], what)
		if i < 0 || begin+i >= end && text != "" {
			return e.int(-1), nil
		}
		return e.int(from + int64(utf8.RuneCountInString(text[begin:begin+i]))), nil
	}
	if i := strings.Index(text[from:to], what); i >= 0 {
		return e.int(from + int64(i)), nil
	}
	return e.int(-1), nil
}

func opSplit(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	text, ok := args[0].Str()
	if !ok {
		return nil, x.at.failed(40085, "$split takes a string, not %s", args[0].Kind().Phrase())
	}
	by, ok := args[1].Str()
	switch {
	case !ok:
		return nil, x.at.failed(10503900, "the separator must be a string, not %s", args[1].Kind().Phrase())
	case by == "":
		return nil, x.at.failed(40087, "the separator cannot be empty")
	}
	var parts arrayBuilder
	var buf []byte
	for part := range strings.SplitSeq(text, by) {
		if buf = doc.AppendString(buf[:0], part); !e.push(&parts, buf) {
			return nil, e.err
		}
	}
	return parts.array(), nil
}

func parseTrim(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 50696, unknown: 50694, list: []parameter{{"input", 50695}, {"chars", 0}}})
}

// spaces are the characters that $trim removes by default.
const spaces = "\x00 \t\n\v\f\r\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"

func opTrim(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	text, ok := args[0].Str()
	if !ok {
		return x.mismatch(args[0], 50699, "a string")
	}
	chars := spaces
	if x.args[1] != nil {
		if nullish(args[1]) {
			return null, nil
		}
		if chars, ok = args[1].Str(); !ok {
			return nil, x.at.failed(50700, "chars must be a string, not %s", args[1].Kind().Phrase())
		}
	}
	trimmed := func(r rune) bool { return e.spend(len(chars)) && strings.ContainsRune(chars, r) }
	if x.op.name != "$rtrim" {
		text = strings.TrimLeftFunc(text, trimmed)
	}
	if x.op.name != "$ltrim" {
		text = strings.TrimRightFunc(text, trimmed)
	}
	return e.string(text), nil
}

func parseReplace(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 51751, unknown: 51750, list: []parameter{{"input", 51749}, {"find", 51748}, {"replacement", 51747}}})
}

func opReplace(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	var text [3]string
	for i, what := range []string{"input", "find", "replacement"} {
		var ok bool
		if text[i], ok = args[i].Str(); !ok && !nullish(args[i]) {
			return nil, x.at.failed([]int32{10503904, 10503901, 10503902}[i], "%s must be a string, not %s", what, args[i].Kind().Phrase())
		}
	}
	if anyNullish(args) {
		return null, nil
	}
	n := 1
	if x.op.name == "$replaceAll" {
		n = -1
		if size := len(text[0]) + strings.Count(text[0], text[1])*(len(text[2])-len(text[1])); size >= maxString {
			return nil, longString(x, size)
		}
	}
	return e.string(strings.Replace(text[0], text[1], text[2], n)), nil
}

func parseRegexCall(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	x, err := p.named(at, v, depth, parameters{notMap: 51103, unknown: 31024, list: []parameter{{"input", 31022}, {"regex", 31023}, {"options", 0}}})
	if err != nil {
		return nil, err
	}
	// The usual pattern is the same for all documents.
	if x.args[1].isConstant() && x.args[2].isConstant() {
		var options doc.Raw
		if x.args[2] != nil {
			options = x.args[2].value
		}
		re, err := callPattern(at, x.args[1].value, options, p.allowance)
		if err != nil {
			return nil, err
		}
		x.extra = re
	}
	return x, nil
}

// callPattern compiles the pattern of a call. A nil pattern means that the operator returns its result for a null
// input.
func callPattern(at *queryPath, regex, options doc.Raw, a *allowance) (*pattern, error) {
	text, ok := regex.Str()
	var own doc.Regex
	switch {
	case nullish(regex):
		ok = true
	case regex.Kind() == doc.KindRegex:
		if err := regex.Decode(&own); err != nil {
			return nil, at.bad(codeBadValue, "%v", err)
		}
		text, ok = own.Pattern, true
	}
	if !ok {
		return nil, at.failed(51105, "regex must be a string or a regular expression, not %s", phrase(regex))
	}
	if strings.IndexByte(text, 0) >= 0 {
		return nil, at.failed(51109, "a regular expression cannot have a zero byte")
	}
	flags := own.Options
	if !nullish(options) {
		given, ok := options.Str()
		switch {
		case !ok:
			return nil, at.failed(51106, "options must be a string, not %s", options.Kind().Phrase())
		case own.Options != "":
			return nil, at.failed(51107, "the regular expression has options of its own")
		case strings.IndexByte(given, 0) >= 0:
			return nil, at.failed(51110, "options cannot have a zero byte")
		}
		flags = given
	}
	if nullish(regex) {
		return nil, nil
	}
	re, err := newPattern(at, text, flags, a)
	if err != nil && err.(*Error).Mongo == codeRegexCompile {
		err.(*Error).Mongo = 51111
	}
	return re, err
}

// opRegexCall is $regexMatch, $regexFind and $regexFindAll.
func opRegexCall(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	text, ok := textOf(args[0])
	if !ok && !nullish(args[0]) {
		return nil, x.at.failed(51104, "input must be a string, not %s", args[0].Kind().Phrase())
	}
	if !e.poll() { // a match can take long, however short the text
		return nil, e.err
	}
	re, fixed := x.extra.(*pattern)
	if !fixed {
		var err error
		if re, err = callPattern(x.at, args[1], args[2], newAllowance(e.stored)); err != nil {
			return nil, err
		}
	}
	nothing := nullish(args[0]) || re == nil
	switch x.op.name {
	case "$regexMatch":
		if nothing {
			return no, nil
		}
		ok, err := re.match(&e.meter, []byte(text))
		return e.bool(ok), err
	case "$regexFind":
		if nothing {
			return null, nil
		}
		at, err := re.find(&e.meter, text, 0)
		if at == nil || err != nil {
			return null, err
		}
		return e.found(text, at, utf8.RuneCountInString(text[:at[0]])), nil
	}
	var all arrayBuilder
	characters, counted := 0, 0 // of the text up to counted
	for from := 0; !nothing && from <= len(text) && e.poll(); {
		at, err := re.find(&e.meter, text, from)
		if err != nil {
			return nil, err
		}
		if at == nil {
			break
		}
		if at[0] >= counted {
			characters += utf8.RuneCountInString(text[counted:at[0]])
			counted = at[0]
		}
		before := e.mark()
		found := e.found(text, at, characters)
		e.release(before)
		e.push(&all, found)
		if from = at[1]; at[1] <= at[0] {
			_, size := utf8.DecodeRuneInString(text[from:])
			from += max(size, 1)
		}
		if from >= len(text) {
			break
		}
	}
	return all.array(), nil
}

// found returns one match with its position, counted in characters, and its groups.
func (e *evaluator) found(text string, at []int, index int) doc.Raw {
	captures := make([]doc.Raw, 0, len(at)/2-1)
	for i := 2; i < len(at); i += 2 {
		if at[i] < 0 {
			captures = append(captures, null)
		} else {
			captures = append(captures, e.string(text[at[i]:at[i+1]]))
		}
	}
	return e.object([]string{"match", "idx", "captures"}, []doc.Raw{e.string(text[at[0]:at[1]]), e.int(int64(index)), e.array(captures)})
}
