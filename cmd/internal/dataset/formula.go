package dataset

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// EscapeCell returns a string as a CSV cell that a spreadsheet shows as text. It puts an apostrophe in front of
// a string that could start a formula. A string that only looks escaped gets one more, so that the import, which
// removes one, restores every string.
func EscapeCell(s string) string {
	if needsEscape(s) {
		return "'" + s
	}
	return s
}

func unescapeCell(cell string) string {
	if rest, ok := strings.CutPrefix(cell, "'"); ok && needsEscape(rest) {
		return rest
	}
	return cell
}

func needsEscape(s string) bool {
	// Spreadsheets may trim white space before they look for a formula, and East Asian ones accept full-width signs.
	const starts = "=+-@\t\r＝＋－＠"
	s = strings.TrimLeftFunc(s, func(r rune) bool { return r == '\'' || unicode.IsSpace(r) && r != '\t' && r != '\r' })
	first, _ := utf8.DecodeRuneInString(s)
	return s == `\N` || strings.ContainsRune(starts, first)
}
