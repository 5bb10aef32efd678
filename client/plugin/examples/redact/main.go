//go:build wasip1

// Redact replaces personal data in text by its kind.
package main

import (
	"bytes"
	"regexp"
	"strings"

	"github.com/impossibledb/idb/client/plugin/go/idb"
)

func init() {
	idb.Function("redact", func(args idb.Value) (any, error) { return redact(args.At(0)), nil })
	idb.Hook("redact", func(write idb.Value) (any, error) {
		document := write.Get("new")
		for _, field := range idb.Settings().Get("fields").Items() {
			name, _ := field.Str()
			if value := document.Get(name); !value.IsNull() {
				document = document.With(name, redact(value))
			}
		}
		return document, nil
	})
}

func main() {}

// redact changes the strings in a value, at any depth.
func redact(value idb.Value) idb.Value {
	switch value.Kind() {
	case idb.String:
		text, _ := value.Str()
		if redacted := redactText(text); redacted != text {
			return idb.Of(redacted)
		}
	case idb.Array:
		items := value.Items()
		for i := range items {
			items[i] = redact(items[i])
		}
		return idb.Of(items)
	case idb.Object:
		for name, field := range value.Fields() {
			if redacted := redact(field); !bytes.Equal(redacted, field) {
				value = value.With(name, redacted)
			}
		}
	}
	return value
}

var (
	email  = regexp.MustCompile(`[\pL\pN._%+-]+@[\pL\pN-]+(\.[\pL\pN-]+)+`)
	card   = regexp.MustCompile(`\b(\d{13,19}|\d{4}[ -]\d{6}[ -]\d{4,5}|\d{4}([ -]\d{4}){3})\b`)
	ssn    = regexp.MustCompile(`\b\d{3}-\d{2}-\d{4}\b`)
	ipv4   = regexp.MustCompile(`\b((25[0-5]|2[0-4]\d|1?\d?\d)\.){3}(25[0-5]|2[0-4]\d|1?\d?\d)\b`)
	phone  = regexp.MustCompile(`\+\d([ ().-]{0,2}\d){7,14}\b|(\(\d{3}\) ?|\b\d{3}[.-])\d{3}[.-]\d{4}\b`)
	digits = "0123456789"
)

// redactText searches only around the characters that a match must have, because a regular expression costs
// much fuel for each byte.
func redactText(text string) string {
	text = replaceRuns(text, func(c byte) bool { return c > ' ' }, func(word string) string {
		if !strings.Contains(word, "@") {
			return word
		}
		return email.ReplaceAllString(word, "[email]")
	})
	return replaceRuns(text, func(c byte) bool { return c >= '0' && c <= '9' || strings.IndexByte(" +().-", c) >= 0 }, redactNumbers)
}

func redactNumbers(run string) string {
	if len(run) < len("1.1.1.1") || !strings.ContainsAny(run, digits) {
		return run
	}
	run = card.ReplaceAllStringFunc(run, func(number string) string {
		if passesLuhn(number) {
			return "[card]"
		}
		return number
	})
	return phone.ReplaceAllString(ipv4.ReplaceAllString(ssn.ReplaceAllString(run, "[ssn]"), "[ip]"), "[phone]")
}

// replaceRuns replaces each longest run of accepted bytes.
func replaceRuns(text string, accept func(byte) bool, replace func(string) string) string {
	var out strings.Builder
	for start, end := 0, 0; start < len(text); start = end {
		accepted := accept(text[start])
		for end < len(text) && accept(text[end]) == accepted {
			end++
		}
		if accepted {
			out.WriteString(replace(text[start:end]))
		} else {
			out.WriteString(text[start:end])
		}
	}
	return out.String()
}

func passesLuhn(number string) bool {
	sum, double := 0, false
	for i := len(number) - 1; i >= 0; i-- {
		if digit := strings.IndexByte(digits, number[i]); digit >= 0 {
			if double {
				digit = digit*2%10 + digit/5
			}
			sum, double = sum+digit, !double
		}
	}
	return sum%10 == 0
}
