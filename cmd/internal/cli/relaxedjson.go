package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const (
	stringPattern = `"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'`
	regexPattern  = `/(?:\\[^\n]|\[(?:\\[^\n]|[^\]\\\n])*\]|[^/\\\[\n])+/[a-z]*`
	callPattern   = `(?:new\s+)?([A-Z]\w*)\(\s*(` + stringPattern + `|-?\d[\d.eE+-]*)\s*\)`
)

// relaxedToken matches a string, a regular expression, a constructor call, an unquoted field name with its
// colon, or a trailing comma with its closing bracket.
var relaxedToken = regexp.MustCompile(
	`(?s)` + stringPattern + `|` + regexPattern + `|` + callPattern + `|[A-Za-z_$][\w$.]*\s*:|,\s*[}\]]`)

var leadingRegex = regexp.MustCompile(`^` + regexPattern)

// constructors maps those of mongosh to the keys of Extended JSON.
var constructors = map[string]string{
	"ObjectId": "$oid", "ISODate": "$date", "Date": "$date", "UUID": "$uuid",
	"NumberDecimal": "$numberDecimal", "NumberLong": "$numberLong",
}

// shortDate matches a quoted date whose time, seconds and zone are optional.
var shortDate = regexp.MustCompile(`^"(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:[\d.]+)?(Z|[+-]\d\d:\d\d)?)?"$`)

// quotedEscape matches what has to be rewritten when single quotes become double quotes.
var quotedEscape = regexp.MustCompile(`(?s)\\.|["\n\r\t]`)

// strictJSON converts the notation of mongosh to JSON: unquoted field names, single quotes, trailing commas,
// constructors and regular expressions. Other mistakes are left for the JSON parser to report.
//
// The dashboard does the same in the browser (web/src/lib/json.js and literals.js). Both are tested against
// testdata/relaxed.json.
func strictJSON(text string) string {
	if json.Valid([]byte(text)) {
		return text
	}
	return relaxedToken.ReplaceAllStringFunc(text, strictToken)
}

// strictID converts a word such as ObjectId("…") to the ID of the command line. Other words stay as they are.
func strictID(word string) string {
	call := relaxedToken.FindStringSubmatch(word)
	if call == nil || call[0] != word || constructors[call[1]] == "" {
		return word
	}
	return ":" + strictCall(word)
}

func strictToken(token string) string {
	switch token[0] {
	case '"':
		return token
	case '\'':
		return `"` + quotedEscape.ReplaceAllStringFunc(token[1:len(token)-1], strictEscape) + `"`
	case ',':
		return token[1:]
	case '/':
		return strictRegex(token)
	}
	if name, ok := strings.CutSuffix(token, ":"); ok {
		return `"` + strings.TrimSpace(name) + `":`
	}
	return strictCall(token)
}

func strictRegex(literal string) string {
	end := strings.LastIndexByte(literal, '/')
	pattern, _ := json.Marshal(literal[1:end]) // a string always encodes
	options := []byte(literal[end+1:])
	slices.Sort(options)
	return fmt.Sprintf(`{"$regularExpression":{"pattern":%s,"options":"%s"}}`, pattern, options)
}

func strictCall(call string) string {
	parts := relaxedToken.FindStringSubmatch(call)
	key, argument := constructors[parts[1]], parts[2]
	switch {
	case key == "":
		return call
	case argument[0] == '"' || argument[0] == '\'':
		argument = strictToken(argument)
	case key != "$date": // a date takes Unix milliseconds as a number
		argument = `"` + argument + `"`
	}
	if d := shortDate.FindStringSubmatch(argument); d != nil && key == "$date" {
		argument = `"` + d[1] + "T" + cmp.Or(d[2], "00:00") + cmp.Or(d[3], ":00") + cmp.Or(d[4], "Z") + `"`
	}
	return `{"` + key + `":` + argument + `}`
}

func strictEscape(s string) string {
	switch {
	case s == `\'`:
		return "'"
	case s[0] != '\\':
		quoted, _ := json.Marshal(s) // a string always encodes
		return string(quoted[1 : len(quoted)-1])
	case strings.Contains(`"\/bfnrtu`, s[1:]):
		return s
	}
	return `\` + s // not a JSON escape, as in '\d+': a literal backslash
}
