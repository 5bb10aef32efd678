package typegen

import (
	"fmt"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// reservedTypes are the names that the generated code uses, or that a language reserves, with a capital letter.
const reservedTypes = `Any Array Binary Box BTreeMap Date Decimal128 Deserialize False Literal None NotRequired Object ObjectId
	Option Record Result Self Serialize String True TypedDict Vec`

// maxNameRunes bounds an identifier. The name of a nested type begins with that of its parent.
const maxNameRunes = 80

// names hands out distinct identifiers. It maps those that are taken to the last suffix that was tried.
type names map[string]int

func newNames(reserved string) names {
	n := names{}
	for _, name := range strings.Fields(reserved) {
		n[name] = 1
	}
	return n
}

func (n names) take(wanted string) string {
	name := wanted
	for n[name] != 0 {
		n[wanted]++
		name = fmt.Sprint(wanted, n[wanted])
	}
	n[name] = 1
	return name
}

// words splits a name at punctuation and before capitals. It keeps only what all four languages allow in
// identifiers.
func words(name string) (all []string) {
	var previous rune
	runes := []rune(name)
	for _, r := range runes[:min(len(runes), maxNameRunes)] {
		letter := unicode.IsLetter(r) && !unicode.Is(unicode.Lm, r) && norm.NFKC.IsNormalString(string(r))
		switch {
		case !letter && (r < '0' || r > '9'):
			r = 0
		case previous == 0 || unicode.IsUpper(r) && !unicode.IsUpper(previous):
			all = append(all, string(r))
		default:
			all[len(all)-1] += string(r)
		}
		previous = r
	}
	return all
}

// pascalCase returns an identifier that begins with a capital letter, with the prefix if it needs one.
func pascalCase(name, prefix string) string {
	var out []rune
	for _, word := range words(name) {
		runes := []rune(word)
		out = append(append(out, unicode.ToUpper(runes[0])), runes[1:]...)
	}
	if len(out) == 0 || !unicode.IsUpper(out[0]) {
		return prefix + string(out)
	}
	return string(out)
}

// goName is pascalCase with Go's spelling of initialisms.
func goName(name, prefix string) string {
	all := words(name)
	for i, word := range all {
		switch upper := strings.ToUpper(word); upper {
		case "API", "HTML", "HTTP", "ID", "IP", "JSON", "SKU", "URI", "URL", "UUID":
			all[i] = upper
		}
	}
	return pascalCase(strings.Join(all, " "), prefix)
}

func snakeCase(name string) string {
	out := strings.ToLower(strings.Join(words(name), "_"))
	if out == "" || out[0] <= '9' {
		return strings.TrimSuffix("field_"+out, "_")
	}
	return out
}

// isIdentifier reports whether a name consists of ASCII letters, digits and underscores, and begins with no digit.
func isIdentifier(name string) bool {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789"
	return name != "" && name[0] > '9' && strings.Trim(name, letters) == ""
}

// quote returns a string literal. escape is the format of a character that is not printable.
func quote(s, escape string) string {
	var b strings.Builder
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			fmt.Fprintf(&b, escape, r)
		}
	}
	return `"` + b.String() + `"`
}

// commentOf returns a subschema's description as one line that cannot end a comment.
func commentOf(p part) string {
	text, _ := p.get("description").Str()
	words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return strings.ReplaceAll(strings.Join(words, " "), "*/", "* /")
}
