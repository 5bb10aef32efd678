package dataset

import "strings"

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
	s = strings.TrimLeft(s, "' \n") // spreadsheets may trim white space before they look for a formula
	return s == `\N` || s != "" && strings.IndexByte("=+-@\t\r", s[0]) >= 0
}
