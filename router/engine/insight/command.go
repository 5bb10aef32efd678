package insight

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"

	"github.com/impossibledb/idb/client/doc"
)

var plainWord = regexp.MustCompile(`^[\w./:,%@+-]+$`)

// command returns a command line of idb for a POSIX shell. No argument can be mistaken for a flag.
func command(name string, args []string, flags ...string) string {
	words := slices.Concat(args, flags)
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = slices.Concat(flags, []string{"--"}, args)
	}
	line := "idb " + name
	for _, word := range words {
		if !plainWord.MatchString(word) {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		line += " " + word
	}
	return line
}

func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// jsonText returns a value as JSON, with escapes for all characters that a terminal would not show.
func jsonText(v doc.Raw) string {
	var b strings.Builder
	for _, r := range string(doc.Form2.AppendJSON(nil, v)) {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// quoted returns a JSON string.
func quoted(s string) string { return jsonText(doc.AppendString(nil, s)) }

// idJSON returns the value of an _id field.
func idJSON(id string) string {
	v, err := doc.IDValue(id)
	if err != nil {
		return quoted(strings.ToValidUTF8(id, "?"))
	}
	return jsonText(v)
}

// idText returns an ID as the command line takes it, in printable characters.
func idText(id string) string {
	if text := doc.FormatID(id); isPrintable(text) {
		return text
	}
	return ":" + idJSON(id)
}
