package doc

import (
	"encoding/base64"
	"math"
	"strconv"
	"strings"
	"time"
)

// dialect says which names make a JSON object stand for something else than a
// map. 0 is Form1: $date, $bytes, $float and $literal as json_read.go has them.
type dialect uint8

const (
	dialectOwn    dialect = 1 << iota // $bytes, $float, $literal
	dialectMongo                      // Extended JSON, version 2, and of 1 what is no map in 2
	dialectLegacy                     // {"$regex": "a", "$options": "i"} is a regular expression, as in version 1
)

// foreign says that the text was written for MongoDB.
func (d dialect) foreign() bool { return d != 0 && d&dialectOwn == 0 }

// wraps says whether a name means that its object is no map. $type, $options,
// $scope, $ref and $id do so only beside another.
func (d dialect) wraps(name []byte) bool {
	if len(name) < 4 || name[0] != '$' {
		return false
	}
	switch string(name) {
	case jsonBytes, jsonFloat, jsonLiteral:
		return d&dialectOwn != 0
	case jsonDate, "$oid", "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal", "$binary", "$uuid", "$timestamp",
		"$regularExpression", "$dbPointer", "$code", "$symbol", "$undefined", "$minKey", "$maxKey":
		return true
	}
	return false
}

// FromExtendedJSON reads MongoDB's Extended JSON: version 2, canonical and
// relaxed, and the forms of version 1 that cannot be taken for others. With
// legacy {"$regex": "^a", "$options": "i"} is a regular expression too; in
// version 2 that is a map. An integer beyond 64 bits is a float, as the
// specification has it.
func FromExtendedJSON(src []byte, legacy bool) (Raw, error) {
	d := dialectMongo
	if legacy {
		d |= dialectLegacy
	}
	return appendFromJSON(make([]byte, 0, len(src)), src, Form2, d)
}

// wrapper replaces the innermost map by what it stands for, or says that it is a
// map. f is its frame.
func (p *jsonParser) wrapper(f buildFrame) bool {
	entries := p.entries[f.entries:]
	var names [2]string // of a map with one or two fields
	found := ""
	for i, e := range entries {
		if e.key == e.keyEnd || p.dst[e.key] != '$' {
			continue
		}
		name := p.dst[e.key:e.keyEnd]
		if i < len(names) {
			names[i] = string(name)
		}
		if found == "" && p.dialect.wraps(name) {
			found = string(name)
		}
	}
	legacy := p.dialect&dialectLegacy != 0 && len(entries) == 2 && names[0] != names[1] &&
		(names[0] == "$regex" || names[0] == "$options") && (names[1] == "$regex" || names[1] == "$options")
	if found == "" && !legacy {
		return false
	}
	value := func(i int) Raw {
		if i+1 < len(entries) {
			return Raw(p.dst[entries[i].keyEnd:entries[i+1].start])
		}
		return Raw(p.dst[entries[i].keyEnd:])
	}
	var out []byte
	wants := ""
	switch {
	case len(entries) == 1:
		out, wants = p.unwrap(found, value(0))
	case len(entries) == 2 && names[0] > names[1]: // the order has no meaning
		out, wants = p.unwrapTwo(names[1], names[0], value(1), value(0))
	case len(entries) == 2:
		out, wants = p.unwrapTwo(names[0], names[1], value(0), value(1))
	}
	switch {
	case wants != "":
		p.syntax(p.at-1, found+" wants "+wants)
	case out == nil && found == "":
		return false
	case out == nil && p.dialect.foreign():
		p.syntax(p.at-1, found+" must be alone in its object")
	case out == nil:
		p.syntax(p.at-1, found+" must be alone in its object (wrap the object in $literal to store it as it is)")
	default:
		p.replace(f, out)
	}
	return true
}

// unwrapTwo is what an object with two names stands for, which are in order.
func (p *jsonParser) unwrapTwo(name, other string, v, w Raw) (out []byte, wants string) {
	a, isText := v.Str()
	b, isText2 := w.Str()
	switch {
	case name == "$code" && other == "$scope":
		if !isText || w.Kind() != KindMap {
			return nil, `a string, and beside it $scope an object`
		}
		return AppendCode(p.scratch[:0], a, w), ""
	case name == "$binary" && other == "$type": // version 1
		if n, ok := w.Int(); ok && n >= 0 { // as some tools wrote it
			b, isText2 = strconv.FormatInt(n, 16), true
		}
		return p.binary(a, b, isText && isText2)
	case name == "$options" && other == "$regex" && isText && isText2:
		return AppendRegex(p.scratch[:0], b, a), ""
	}
	return nil, ""
}

func (p *jsonParser) binary(text, subtype string, ok bool) (out []byte, wants string) {
	const form = `{"base64": "AQI=", "subType": "00"}`
	data, err := base64.StdEncoding.DecodeString(text)
	t, err2 := strconv.ParseUint(subtype, 16, 8)
	if !ok || err != nil || err2 != nil {
		return nil, form
	}
	return AppendBinary(p.scratch[:0], byte(t), data), ""
}

// unwrap is what an object with one name stands for.
func (p *jsonParser) unwrap(name string, v Raw) (out []byte, wants string) {
	dst := p.scratch[:0]
	if name == jsonBytes { // first, because Str would copy its text
		text, ok := v.Text()
		data := make([]byte, base64.StdEncoding.DecodedLen(len(text)))
		n, err := base64.StdEncoding.Strict().Decode(data, text)
		if !ok || err != nil {
			return nil, "a string of standard base64 with padding"
		}
		return AppendBytes(dst, data[:n]), ""
	}
	text, isText := v.Str()
	n, isInt := v.Int()
	if isText && (name == "$numberInt" || name == "$numberLong") {
		var err error
		n, err = strconv.ParseInt(text, 10, 64)
		isInt = err == nil
	}
	switch name {
	case "$oid":
		if id, err := ParseObjectID(text); isText && err == nil {
			return AppendObjectID(dst, id), ""
		}
		return nil, "24 hexadecimal digits"
	case "$numberInt":
		if isInt && n == int64(int32(n)) {
			return AppendInt(dst, n), ""
		}
		return nil, `an integer of 32 bits such as "5"`
	case "$numberLong":
		if isInt {
			return AppendLong(dst, n), ""
		}
		return nil, `an integer of 64 bits such as "5"`
	case "$numberDouble", jsonFloat:
		switch text {
		case "NaN":
			return AppendFloat(dst, math.NaN()), ""
		case "Infinity":
			return AppendFloat(dst, math.Inf(1)), ""
		case "-Infinity":
			return AppendFloat(dst, math.Inf(-1)), ""
		}
		if name == jsonFloat {
			return nil, `"NaN", "Infinity" or "-Infinity"`
		}
		if isText {
			if f, err := strconv.ParseFloat(text, 64); err == nil && isNumberText(text) {
				return AppendFloat(dst, f), ""
			}
		}
		if f, ok := v.Float(); ok {
			return AppendFloat(dst, f), ""
		}
		if isInt && compareIntFloat(n, float64(n)) == 0 {
			return AppendFloat(dst, float64(n)), ""
		}
		return nil, `a number such as "1.5", "NaN", "Infinity" or "-Infinity"`
	case "$numberDecimal":
		if d, err := parseDecimal(text); isText && err == nil {
			return appendDecimal(dst, d), ""
		}
		return nil, `a number of at most 34 digits such as "1.50"`
	case "$binary":
		data, ok := Field(v, "base64")
		subtype, ok2 := Field(v, "subType")
		a, isText := data.Str()
		b, isText2 := subtype.Str()
		return p.binary(a, b, ok && ok2 && isText && isText2 && v.Len() == 2)
	case "$uuid":
		if id, err := ParseUUID(text); isText && err == nil {
			return AppendBinary(dst, SubtypeUUID, id[:]), ""
		}
		return nil, "a UUID such as c8edabc3-f738-4ca3-b68d-ab92a91478a3"
	case "$timestamp":
		a, ok := Field(v, "t")
		b, ok2 := Field(v, "i")
		t, isInt := a.Int()
		i, isInt2 := b.Int()
		if ok && ok2 && isInt && isInt2 && v.Len() == 2 && t == int64(uint32(t)) && i == int64(uint32(i)) {
			return AppendMongoTime(dst, MongoTime{uint32(t), uint32(i)}), ""
		}
		return nil, `{"t": 1700000000, "i": 1}, both of 32 bits`
	case "$regularExpression":
		a, ok := Field(v, "pattern")
		b, ok2 := Field(v, "options")
		pattern, isText := a.Str()
		options, isText2 := b.Str()
		if ok && ok2 && isText && isText2 && v.Len() == 2 {
			if out := AppendRegex(dst, pattern, options); Check(out, Limits{MaxBytes: maxBuild, Form: Form2}) == nil {
				return out, ""
			}
		}
		return nil, `{"pattern": "^a", "options": "i"}, without zero bytes`
	case "$dbPointer":
		a, ok := Field(v, "$ref")
		b, ok2 := Field(v, "$id")
		ref, isText := a.Str()
		id, isID := b.ObjectID()
		if ok && ok2 && isText && isID && v.Len() == 2 {
			return AppendDBPointer(dst, ref, id), ""
		}
		return nil, `{"$ref": "people", "$id": {"$oid": "507f1f77bcf86cd799439011"}}`
	case "$code", "$symbol":
		if !isText {
			return nil, "a string"
		}
		if name == "$symbol" {
			return AppendSymbol(dst, text), ""
		}
		return AppendCode(dst, text, nil), ""
	case "$undefined":
		if yes, ok := v.Bool(); ok && yes {
			return AppendUndefined(dst), ""
		}
		return nil, "true"
	case "$minKey", "$maxKey":
		if !isInt || n != 1 {
			return nil, "1"
		}
		if name == "$minKey" {
			return AppendMinKey(dst), ""
		}
		return AppendMaxKey(dst), ""
	case jsonLiteral:
		if v.Kind() == KindMap {
			return append(dst, v...), ""
		}
		return nil, "an object"
	}
	return unwrapDate(dst, v, text)
}

// isNumberText keeps out what strconv takes beside decimal numbers: 0x10, 1_0.
func isNumberText(s string) bool { return strings.Trim(s, "0123456789.-+eE") == "" }

func unwrapDate(dst []byte, v Raw, text string) (out []byte, wants string) {
	if ms, ok := v.Int(); ok {
		return AppendMillis(dst, ms), ""
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		t, err = time.Parse("2006-01-02T15:04:05.999999999Z0700", text) // version 1
	}
	switch sec, nsec := t.Unix(), uint32(t.Nanosecond()); {
	case err != nil:
		return nil, `an RFC 3339 time such as "2026-01-02T03:04:05.678Z", or Unix milliseconds`
	case !timeInRange(sec, nsec) && !farTime(sec, nsec):
		return nil, "a time in the years 1 to 9999, or one to the millisecond"
	default:
		return appendTime(dst, sec, nsec), ""
	}
}
