package query

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// TestRegexAsPCRE has the results of MongoDB 8.3: the match and its groups between bars, with "-" for
// a group that took no part.
func TestRegexAsPCRE(t *testing.T) {
	const none, rejected = "no match", "rejected"
	for _, c := range [][4]string{
		{`(?<y>\d{4})-(\d\d)(?=.)`, "", "2024-05 ", "2024-05|2024|05"}, {`(?<x>a)(b)\1`, "", "aba", "aba|a|b"}, {`(?<x>a)(b)\K\g{-1}`, "", "abb", "b|a|b"},
		{`(?<x>a)?(?(<x>)b|c)`, "", "ab", "ab|a"}, {`(a)?(?(1)b)c`, "", "c", "c|-"}, {`(?|(a)|(b))\1`, "", "bb", "bb|b"}, {`(?n)(a)(?<x>b)`, "", "ab", "ab|b"},
		{`^$`, "m", "a\n", none}, {`^\s*$`, "m", "a\n", none}, {`^$`, "m", "a\n\n", ""}, {`a$`, "", "a\n", "a"}, {`^a\_b$`, "", "a_b\n", "a_b"},
		{`[[:^alpha:]]`, "", "a1", "1"}, {`[[:^upper:]]`, "i", "aA1", "1"}, {`[[:<:]]bar[[:>:]]`, "", "foo bar", "bar"}, {`\w`, "i", "\u212a", none}, {`k`, "i", "\u212a", "\u212a"},
		{`\Qa b\E`, "x", "a b", "a b"}, {`a\x{20}b`, "x", "ab", none}, {`a #[\n b`, "x", "a", "a"}, {`[a\x{2d}z]`, "", "m", none}, {`[\Qa-c\E]`, "", "b", none}, {`[a-z-[b]]`, "", "b]", "b]"},
		{`\N{U+0061}\142\o{143}`, "", "abc", "abc"}, {`(?U)(a+)`, "", "aa", "a|a"}, {`a{,2}`, "", "aa{,2}", "a{,2}"}, {`(a*)*`, "", "aa", "aa|"}, {`a++a`, "", "aa", none},
		{`\p{Lu}`, "i", "a", none}, {`\p{ lu}$`, "", "A\n", "A"}, {`\p{Han}`, "", "、", "、"}, {`\p{sc=Han}`, "", "、", none}, {`(*UCP)[\W]`, "", "é-", "-"},
		{`(?=a\K)`, "", "a", rejected}, {`[:alpha:]`, "", "a", rejected}, {`[[:nothing:]]`, "", "a", rejected}, {`\1`, "", "a", rejected}, {`a**`, "", "a", rejected}, {`\y`, "", "y", rejected},
		// MongoDB has these, and idb does not.
		{`a(?R)?`, "", "a", rejected}, {`(a)\g<1>`, "", "aa", rejected}, {`a(*SKIP)b`, "", "ab", rejected}, {`(*CRLF)a`, "", "a", rejected},
	} {
		text, got := c[2], rejected
		if re, err := newPattern(nil, c[0], c[1], newAllowance(false)); err == nil {
			at, err := re.find(new(meter), text, 0)
			if matches, _ := re.match(new(meter), []byte(text)); err != nil || matches != (at != nil) {
				t.Errorf("/%s/%s of %q: it matches: %v, at %v, %v", c[0], c[1], text, matches, at, err)
			}
			var parts []string
			for pair := range slices.Chunk(at, 2) {
				if pair[0] < 0 {
					parts = append(parts, "-")
				} else {
					parts = append(parts, text[pair[0]:pair[1]])
				}
			}
			if got = strings.Join(parts, "|"); at == nil {
				got = none
			}
		}
		if got != c[3] {
			t.Errorf("/%s/%s of %q: %q, want %q", c[0], c[1], text, got, c[3])
		}
	}
}

// FuzzRegex: a pattern is rejected or runs on every text, and both engines find the same.
func FuzzRegex(f *testing.F) {
	f.Add(`(?<x>a|[^\W\d-])+?\b(?i)\p{Lu}{1,2}$`, "ab C\n")
	f.Add(`(?mx) ^ (a*) \Q#\E [[:^alpha:]] (?(1)\1|\K)`, "\naa#1aa")
	f.Fuzz(func(t *testing.T, pattern, text string) {
		re, err := newPattern(nil, pattern, "", newAllowance(false))
		if err != nil || !utf8.ValidString(pattern) || !utf8.ValidString(text) {
			return
		}
		if _, err := re.slow(); err != nil {
			t.Fatalf("only Go's engine accepts %q: %v", pattern, err)
		}
		first, err := re.find(new(meter), text, 0)
		re.fast = nil
		second, err2 := re.find(new(meter), text, 0)
		if err == nil && err2 == nil && !slices.Equal(first, second) || first != nil && first[0] > first[1] {
			t.Errorf("%q in %q: %v and %v", pattern, text, first, second)
		}
	})
}
