package dataset

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/width"
)

// The spellings of numbers in tables. What else looks like a number, is text:
// 007 and +49 30 1234 (codes), 1E5 (an article), 12345678901234567890 (a card).
var (
	plainInteger = regexp.MustCompile(`^-?(0|[1-9][0-9]{0,17})$`)
	pointNumber  = regexp.MustCompile(`^-?(0|[1-9][0-9]{0,17})?\.[0-9]+([eE][+-]?[0-9]{1,3})?$`) // 1.5E7 is Java's
	powerNumber  = regexp.MustCompile(`^-?[0-9][eE][+-][0-9]{1,3}$`)
	// longNumber has any number of digits. Only a column of decimals takes it.
	longNumber = regexp.MustCompile(`^-?[1-9][0-9]*(\.[0-9]+)?$`)
	// groupedNumber has thousands apart, by commas; and then a decimal point.
	groupedNumber = regexp.MustCompile(`^-?[1-9][0-9]{0,2}(,[0-9]{3}){1,5}(\.[0-9]+)?$`)
	// spacedNumber has them apart by what is no delimiter anywhere.
	spacedNumber = regexp.MustCompile(`^-?[1-9][0-9]{0,2}(\x{a0}[0-9]{3}|\x{202f}[0-9]{3}|['’][0-9]{3}){1,5}([.,][0-9]+)?$`)
	spaces       = strings.NewReplacer("\u00a0", "", "\u202f", "", "'", "", "’", "")
	swapMarks    = strings.NewReplacer(".", ",", ",", ".")
)

// number reads a cell as a number whose decimal mark is a point or a comma, and
// writes it as JSON does.
func number(cell string, decimal rune) (string, bool) {
	if usual(cell, decimal) {
		return cell, true
	}
	s := strings.TrimSpace(cell)
	if strings.IndexFunc(s, func(r rune) bool { return r >= '！' && r <= '～' }) >= 0 {
		s = width.Narrow.String(s) // digits as wide as Chinese characters
	}
	s, _ = leadingMinus(s)
	if spacedNumber.MatchString(s) {
		s = spaces.Replace(s)
	}
	if decimal == ',' {
		s = swapMarks.Replace(s)
	}
	switch {
	case plainInteger.MatchString(s), pointNumber.MatchString(s), powerNumber.MatchString(s):
	case groupedNumber.MatchString(s):
		s = strings.ReplaceAll(s, ",", "")
	default:
		return "", false
	}
	sign, digits := "", s
	if s[0] == '-' {
		sign, digits = "-", s[1:]
	}
	if digits[0] == '.' { // as some databases write 0.5
		digits = "0" + digits
	}
	return sign + digits, true
}

// leadingMinus is a number with its minus in front; odd says that a book-keeper
// wrote it as (5) or 5-, which is a number only among others.
func leadingMinus(s string) (_ string, odd bool) {
	if inside, ok := strings.CutPrefix(s, "("); ok && strings.HasSuffix(inside, ")") {
		return "-" + inside[:len(inside)-1], true
	}
	if before, ok := strings.CutSuffix(s, "-"); ok && before != "" {
		return "-" + before, true
	}
	if digits, ok := strings.CutPrefix(s, "\u2212"); ok {
		return "-" + digits, false
	}
	return s, false
}

// withoutCurrency is a cell without signs such as $ and €.
func withoutCurrency(cell string) string {
	if strings.IndexFunc(cell, isCurrency) < 0 {
		return cell
	}
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if isCurrency(r) {
			return -1
		}
		return r
	}, cell))
}

func isCurrency(r rune) bool { return r == '$' || r >= 0x80 && unicode.Is(unicode.Sc, r) }

// usual says that a cell is a number as most are, 12 or 12.5, which JSON writes
// alike. It saves the regular expressions.
func usual(cell string, decimal rune) bool {
	digits := strings.TrimPrefix(cell, "-")
	if digits == "" || len(digits) > 18 || digits[0] == '0' && len(digits) > 1 && digits[1] != '.' {
		return false
	}
	point := -1
	for i := range len(digits) {
		switch c := digits[i]; {
		case c >= '0' && c <= '9':
		case c == '.' && decimal != ',' && point < 0 && i > 0 && i < len(digits)-1:
			point = i
		default:
			return false
		}
	}
	return true
}

// reading is what a cell can be.
type reading uint8

const (
	asPoint   reading = 1 << iota // a number with a decimal point
	asComma                       // a number with a decimal comma
	asBool                        // true or false
	ambiguous                     // another number with a point than with a comma
	unsure                        // a number only among others: thousands twice and no decimals, 1.234.567, or see leadingMinus
)

func readingOf(cell string) (r reading) {
	if _, ok := boolean(cell); ok {
		return asBool
	}
	if cell != "" && cell[0] > '9' && cell[0] < 0x80 {
		return 0 // a word
	}
	point, okPoint := number(cell, '.')
	comma, okComma := number(cell, ',')
	if okPoint {
		r |= asPoint
	}
	if okComma {
		r |= asComma
	}
	switch {
	case okPoint && okComma && point != comma:
		r |= ambiguous
	case okPoint != okComma:
		marks := strings.Count(cell, ".") + strings.Count(cell, ",")
		if marks > 1 && (strings.Count(cell, ".") == 0 || strings.Count(cell, ",") == 0) {
			r |= unsure
		}
	}
	if _, odd := leadingMinus(strings.TrimSpace(cell)); odd && r != 0 {
		r |= unsure
	}
	return r
}

// truths are true and false as spreadsheets write them, by the language of their user.
var truths = map[string]string{
	"true": "true", "false": "false", "wahr": "true", "falsch": "false", "vrai": "true", "faux": "false",
	"verdadero": "true", "verdadeiro": "true", "vero": "true", "falso": "false", "waar": "true", "onwaar": "false",
	"prawda": "true", "fałsz": "false", "sant": "true", "falskt": "false", "sand": "true", "falsk": "false", "истина": "true", "ложь": "false",
}

func boolean(cell string) (string, bool) {
	if len(cell) > 40 {
		return "", false
	}
	s, ok := truths[strings.ToLower(strings.TrimSpace(cell))]
	return s, ok
}

// code is a word with a digit that is no number: 007, 12a, 2024-01-31, 10.0.0.1.
// A column that has one is text.
var code = regexp.MustCompile(`^\+?[\pL\pN./:_-]*[0-9][\pL\pN./:_-]*$`)

// absences are what people and programs write where a number is missing.
var absences = []string{"", "-", "--", "–", "—", "n/a", "na", "n.a.", "#n/a", "null", "none", "nil", "nan", `\n`}

func absent(cell string) bool {
	if cell != "" && cell[0] >= '0' && cell[0] <= '9' {
		return false
	}
	return slices.Contains(absences, strings.ToLower(strings.TrimSpace(cell)))
}
