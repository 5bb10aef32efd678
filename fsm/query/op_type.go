package query

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

func init() {
	register([]operator{
		{name: "$type", min: 1, max: 1, run: func(e *evaluator, _ *expr, args []doc.Raw) (doc.Raw, error) { return e.string(typeName(args[0])), nil }},
		{name: "$isNumber", min: 1, max: 1, run: func(e *evaluator, _ *expr, args []doc.Raw) (doc.Raw, error) { return e.bool(isNumber(args[0])), nil }},
		{name: "$convert", parse: parseConvert, lazy: opConvert},
		converter("$toBool", "bool"), converter("$toDate", "date"), converter("$toDecimal", "decimal"), converter("$toDouble", "double"),
		converter("$toInt", "int"), converter("$toLong", "long"), converter("$toObjectId", "objectId"), converter("$toString", "string"), converter("$toUUID", "binData"),
		{name: "$rand", varies: true, parse: parseRand, run: func(e *evaluator, _ *expr, _ []doc.Raw) (doc.Raw, error) { return e.float(rand.Float64()), nil }},
	})
}

func parseRand(_ *parser, at *queryPath, v doc.Raw, _ int) (*expr, error) {
	if kind := v.Kind(); kind != doc.KindMap && kind != doc.KindArray {
		return nil, at.bad(10065, "$rand takes an empty document, not %s", v.Kind().Phrase())
	}
	if v.Len() != 0 {
		return nil, at.bad(3040501, "$rand takes no arguments")
	}
	return &expr{shape: shapeCall}, nil
}

// conversion is the target of a type conversion.
type conversion struct {
	to        string
	subtype   int64
	format    doc.Raw
	bigEndian bool
}

// converter is an operator for one type, such as $toInt.
func converter(name, to string) operator {
	return operator{name: name, parse: func(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
		x, err := p.arguments(at, &operator{name: name, max: -1}, v, depth)
		if err == nil && len(x.args) != 1 {
			return nil, at.bad(50723, "%s takes 1 argument, %d were given", name, len(x.args))
		}
		return x, err
	}, run: func(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
		if nullish(args[0]) {
			return null, nil
		}
		c := conversion{to: to}
		if name == "$toUUID" {
			c.subtype, c.format = doc.SubtypeUUID, e.string("uuid")
		} else if name == "$toString" {
			c.format = e.string("auto")
		}
		return e.convert(x, args[0], c)
	}}
}

func parseConvert(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: codeFailedToParse, unknown: codeFailedToParse, list: []parameter{
		{"input", codeFailedToParse}, {"to", codeFailedToParse}, {"onError", 0}, {"onNull", 0}, {"format", 0}, {"byteOrder", 0}, {"base", 0},
	}})
}

func opConvert(e *evaluator, x *expr) (doc.Raw, error) {
	var args [7]doc.Raw
	for _, i := range []int{0, 1, 4, 5, 6} {
		if x.args[i] != nil {
			var err error
			if args[i], err = e.run(x.args[i]); err != nil {
				return nil, err
			}
		}
	}
	v, err := e.convertArguments(x, &args)
	if err != nil && slices.ContainsFunc(args[:], func(arg doc.Raw) bool { return checkString(x, arg) != nil }) {
		err = WithMongoCode(err, 16493) // MongoDB checks the size of strings first
	}
	return v, err
}

// convertArguments is $convert with its evaluated arguments, which are in the order of parseConvert.
func (e *evaluator) convertArguments(x *expr, args *[7]doc.Raw) (doc.Raw, error) {
	onNull := func() (doc.Raw, error) {
		if x.args[3] == nil {
			return null, nil
		}
		return e.run(x.args[3])
	}
	to := args[1]
	c := conversion{format: args[4]}
	known := true
	if to.Kind() == doc.KindMap {
		inner, ok := doc.Field(to, "type")
		if !ok {
			return nil, x.at.failed(codeFailedToParse, "the document in to needs the field type")
		}
		if subtype, ok := doc.Field(to, "subtype"); ok && !nullish(args[0]) {
			if !isNumber(subtype) {
				return nil, x.at.failed(4341108, "the subtype must be a number, not %s", phrase(subtype))
			}
			if c.subtype, ok = wholeNumber(subtype); !ok {
				return nil, x.at.failed(4341106, "the subtype must be a whole number, not %s", show(subtype))
			}
			if c.subtype < 0 || c.subtype > 255 || c.subtype > 9 && c.subtype < 128 {
				return nil, x.at.failed(4341107, "there is no subtype %d", c.subtype)
			}
		}
		if nullish(inner) {
			return nil, x.at.failed(codeFailedToParse, "the type must be the name or the number of one, not %s", phrase(inner))
		}
		to = inner
	}
	switch {
	case nullish(to):
		known = false
	case to.Kind() == doc.KindString:
		name, _ := to.Str()
		if _, err := oneType(x.at, to); err != nil || name == "number" {
			return nil, x.at.failed(codeBadValue, "%q is no type", clip(name))
		}
		c.to = name
	case isNumber(to):
		number, ok := wholeNumber(to)
		for _, t := range typeNames {
			if ok && t.number == number {
				c.to = t.name
			}
		}
		if c.to == "" && !(ok && number == 0) {
			return nil, x.at.failed(codeFailedToParse, "%s is the number of no type", show(to))
		}
	default:
		return nil, x.at.failed(codeFailedToParse, "the type must be the name or the number of one, not %s", phrase(to))
	}
	if nullish(args[0]) {
		return onNull()
	}
	if !known {
		return null, nil
	}
	if !nullish(args[5]) {
		order, ok := args[5].Str()
		if !ok {
			return nil, x.at.failed(9130001, "byteOrder must be \"little\" or \"big\", not %s", phrase(args[5]))
		}
		if order != "little" && order != "big" {
			return nil, x.at.failed(9130002, "byteOrder must be \"little\" or \"big\", not %q", clip(order))
		}
		c.bigEndian = order == "big"
	}
	if !nullish(c.format) {
		format, ok := c.format.Str()
		if !ok {
			return nil, x.at.failed(4341114, "format must be a string, not %s", phrase(c.format))
		}
		switch format {
		case "base64", "base64url", "utf8", "hex", "uuid", "auto":
		default:
			return nil, x.at.failed(4341125, "%q is no format: expected base64, base64url, utf8, hex, uuid or auto", clip(format))
		}
	}
	v, err := e.convert(x, args[0], c)
	if e2, ok := err.(*Error); ok && x.args[2] != nil && e2.Mongo != 4341115 {
		return e.run(x.args[2])
	}
	return v, err
}

// convert converts a value that is not null to another type.
func (e *evaluator) convert(x *expr, v doc.Raw, c conversion) (doc.Raw, error) {
	fail := func(why string) (doc.Raw, error) {
		return nil, x.at.failed(codeConversionFailed, "%s cannot become %s: %s", showOr(v), c.to, why)
	}
	text, isText := v.Str()
	n, isNumber := numberOf(v)
	truth, isBool := v.Bool()
	when, isTime := v.Time()
	subtype, data, isBytes := v.Binary()
	const unsupported = "there is no such conversion"
	switch c.to {
	case "bool":
		return e.bool(toBool(v)), nil
	case "double":
		switch {
		case isNumber:
			f := n.float()
			if n.width == widthDecimal && math.IsInf(f, 0) && n.d.Form == apd.Finite {
				return fail("it is out of range")
			}
			return e.float(f), nil
		case isBool:
			return e.float(map[bool]float64{true: 1}[truth]), nil
		case isTime:
			return e.float(float64(when.UnixMilli())), nil
		case isBytes:
			switch len(data) {
			case 4:
				return e.float(float64(math.Float32frombits(c.order().Uint32(data)))), nil
			case 8:
				return e.float(math.Float64frombits(c.order().Uint64(data))), nil
			}
			return fail("it has neither 4 nor 8 bytes")
		case isText:
			f, err := parseDouble(text)
			if err != nil || strings.Contains(text, "_") {
				return fail("it is no number")
			}
			return e.float(f), nil
		}
	case "decimal":
		switch {
		case isNumber:
			return e.number(number{width: widthDecimal, d: n.decimal()}), nil
		case isBool:
			return e.number(number{width: widthDecimal, d: apd.New(map[bool]int64{true: 1}[truth], 0)}), nil
		case isTime:
			return e.number(number{width: widthDecimal, d: apd.New(when.UnixMilli(), 0)}), nil
		case isText:
			d, ok := parseDecimal(text)
			if !ok {
				return fail("it is no number")
			}
			return e.number(number{width: widthDecimal, d: d}), nil
		}
	case "int", "long":
		var i int64
		switch {
		case isNumber:
			if n.width == widthFloat && (math.IsInf(n.f, 0) || n.f != n.f) || n.width == widthDecimal && n.d.Form != apd.Finite {
				return fail("it is no finite number")
			}
			var ok bool
			if i, ok = truncated(v); !ok {
				return fail("it is out of range")
			}
		case isBool:
			i = map[bool]int64{true: 1}[truth]
		case isTime && c.to == "long":
			i = when.UnixMilli()
		case isText:
			var err error
			if i, err = strconv.ParseInt(text, 10, 64); err != nil || strings.Contains(text, "_") {
				return fail("it is no whole number of 64 bits")
			}
		case isBytes:
			switch {
			case len(data) == 1:
				i = int64(int8(data[0]))
			case len(data) == 2:
				i = int64(int16(c.order().Uint16(data)))
			case len(data) == 4:
				i = int64(int32(c.order().Uint32(data)))
			case len(data) == 8 && c.to == "long":
				i = int64(c.order().Uint64(data))
			default:
				return fail("it has another number of bytes")
			}
		default:
			return fail(unsupported)
		}
		if c.to == "long" {
			return e.long(i), nil
		}
		if i != int64(int32(i)) {
			return fail("it is out of range")
		}
		return e.int(i), nil
	case "date":
		switch {
		case isTime:
			return v, nil
		case isNumber && n.width != widthInt:
			ms, ok := truncated(v)
			if !ok {
				return fail("it is out of range")
			}
			return e.date(ms), nil
		case isText:
			t, _, err := readDate(text, time.UTC)
			if err != nil {
				return fail(err.Error())
			}
			return e.date(t.UnixMilli()), nil
		}
		if t, ok := instant(v); ok {
			return e.date(t.UnixMilli()), nil
		}
	case "objectId":
		switch {
		case v.Kind() == doc.KindObjectID:
			return v, nil
		case isText:
			id, err := doc.ParseObjectID(text)
			if err != nil {
				return fail("it has not 24 hexadecimal digits")
			}
			start := len(e.buf)
			e.buf = doc.AppendObjectID(e.buf, id)
			return e.since(start), nil
		}
	case "string":
		return e.convertText(x, v, c, fail)
	case "binData":
		switch {
		case isBytes && int64(subtype) == c.subtype:
			return v, nil
		case isBytes:
			return fail("its subtype is " + strconv.Itoa(int(subtype)) + ", not " + strconv.FormatInt(c.subtype, 10))
		case isText:
			return e.textBytes(x, text, c, fail)
		case isNumber && n.width != widthDecimal:
			if c.subtype == doc.SubtypeUUID {
				return fail("a UUID is made of a string")
			}
			var out []byte
			switch n.width {
			case widthInt:
				out = make([]byte, 4)
				c.order().PutUint32(out, uint32(n.i))
			case widthLong:
				out = make([]byte, 8)
				c.order().PutUint64(out, uint64(n.i))
			default:
				out = make([]byte, 8)
				c.order().PutUint64(out, math.Float64bits(n.f))
			}
			return e.binary(c.subtype, out), nil
		}
	}
	return fail(unsupported)
}

func (c conversion) order() binary.ByteOrder {
	if c.bigEndian {
		return binary.BigEndian
	}
	return binary.LittleEndian
}

func (e *evaluator) binary(subtype int64, data []byte) doc.Raw {
	out := e.alloc(2*headBytes + len(data))
	if out == nil {
		return null
	}
	return doc.AppendBinary(out, byte(subtype), data)
}

// toBool is truth, but that a string or anything else that is there counts.
func toBool(v doc.Raw) bool { return truth(v) }

// parseDouble also reads a hexadecimal number without an exponent. As in MongoDB, that needs a sign.
func parseDouble(text string) (float64, error) {
	prefix := strings.ToLower(text[:min(3, len(text))])
	if (prefix == "+0x" || prefix == "-0x") && !strings.ContainsAny(text, "pP") {
		text += "p0"
	}
	return strconv.ParseFloat(text, 64)
}

func parseDecimal(text string) (*apd.Decimal, bool) {
	if text == "" || strings.ContainsAny(text, "_ ") {
		return nil, false
	}
	d, problems, err := decimals.NewFromString(text)
	if d == nil || err != nil && d.Form == apd.Finite || problems.Overflow() || problems.Underflow() && d.IsZero() {
		return nil, false
	}
	return d, true
}

// convertText makes a string.
func (e *evaluator) convertText(x *expr, v doc.Raw, c conversion, fail func(string) (doc.Raw, error)) (doc.Raw, error) {
	switch v.Kind() {
	case doc.KindString:
		return v, nil
	case doc.KindTime:
		t, _ := v.Time()
		if year := t.Year(); year < 0 || year > 9999 {
			return nil, x.at.failed(18537, "the year %d has no text: it must be from 0 to 9999", year)
		}
		return e.string(dateText(t)), nil
	case doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindBool:
		return e.string(scalarText(v)), nil
	case doc.KindObjectID:
		id, _ := v.ObjectID()
		return e.string(id.String()), nil
	case doc.KindArray, doc.KindMap:
		text, err := e.appendJSON(nil, x, v)
		if err != nil {
			return nil, err
		}
		return e.string(string(text)), nil
	}
	if text, ok := markerText(v); ok {
		return e.string(text), nil
	}
	subtype, data, ok := v.Binary()
	if !ok {
		return fail("there is no such conversion")
	}
	if nullish(c.format) {
		return nil, x.at.failed(4341115, "bytes become a string in a format: name one")
	}
	if len(data) > maxWork {
		return fail("it is too long")
	}
	format, _ := c.format.Str()
	if format == "auto" {
		format = "base64"
		if subtype == doc.SubtypeUUID && len(data) == 16 {
			format = "uuid"
		}
	}
	switch format {
	case "base64":
		return e.string(base64.StdEncoding.EncodeToString(data)), nil
	case "base64url":
		return e.string(base64.RawURLEncoding.EncodeToString(data)), nil
	case "hex":
		return e.string(strings.ToUpper(hex.EncodeToString(data))), nil
	case "utf8":
		if !utf8.Valid(data) {
			return fail("it is no UTF-8")
		}
		return e.string(string(data)), nil
	default:
		if subtype != doc.SubtypeUUID || len(data) != 16 {
			return fail("it is no UUID")
		}
		return e.string(doc.UUID(data).String()), nil
	}
}

// textBytes makes bytes of a string.
func (e *evaluator) textBytes(x *expr, text string, c conversion, fail func(string) (doc.Raw, error)) (doc.Raw, error) {
	if nullish(c.format) {
		return nil, x.at.failed(4341115, "a string becomes bytes by a format: name one")
	}
	format, _ := c.format.Str()
	var data []byte
	var err error
	if (format == "uuid") != (c.subtype == doc.SubtypeUUID) {
		return fail("the format uuid and the subtype 4 belong together")
	}
	switch format {
	case "base64":
		data, err = base64.StdEncoding.DecodeString(text)
	case "base64url":
		data, err = base64.RawURLEncoding.DecodeString(strings.TrimRight(text, "="))
	case "hex":
		data, err = hex.DecodeString(text)
	case "utf8":
		data = []byte(text)
	case "uuid":
		var id doc.UUID
		if id, err = doc.ParseUUID(text); len(text) != 36 {
			return fail("it is no UUID")
		}
		data = id[:]
	default:
		return fail("the format auto is for strings only")
	}
	if err != nil {
		return fail("it is not in the format " + format)
	}
	return e.binary(c.subtype, data), nil
}
