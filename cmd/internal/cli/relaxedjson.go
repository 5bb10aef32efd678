package cli

import (
	"encoding/json"
	"regexp"
	"strings"
)

// relaxedToken matches a JSON string, a string in single quotes, an unquoted field name with its
// colon, or a trailing comma with its closing bracket.
var relaxedToken = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[A-Za-z_$][\w$.]*\s*:|,\s*[}\]]`)

// quotedEscape matches what has to be rewritten when single quotes become double quotes.
var quotedEscape = regexp.MustCompile(`(?s)\\.|["\n\r\t]`)

// strictJSON converts the notation of mongosh to JSON: unquoted field names, single quotes and
// trailing commas. Other mistakes are left for the JSON parser to report.
//
// The dashboard does the same in the browser (web/src/lib/json.js). Both are tested against
// testdata/relaxed.json.
func strictJSON(text string) string {
	if json.Valid([]byte(text)) {
		return text
	}
	return relaxedToken.ReplaceAllStringFunc(text, func(token string) string {
		switch token[0] {
		case '"':
			return token
		case '\'':
			return `"` + quotedEscape.ReplaceAllStringFunc(token[1:len(token)-1], strictEscape) + `"`
		case ',':
			return token[1:]
		}
		return `"` + strings.TrimSpace(token[:len(token)-1]) + `":`
	})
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
