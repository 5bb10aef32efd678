package backtrack

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/dlclark/regexp2/v2"

	"github.com/impossibledb/idb/fsm/testutil"
)

// libraryFind is Find by the matcher of the library that parses the patterns.
func libraryFind(t *testing.T, re *regexp2.Regexp, text string, from int) (offsets []int) {
	match, err := re.FindStringMatchStartingAt(text, from)
	if err != nil {
		t.Fatal(err)
	}
	if match == nil {
		return nil
	}
	for _, group := range match.Groups() {
		start, length := -1, 0
		if len(group.Captures) > 0 {
			start, length = group.ByteRange()
		}
		offsets = append(offsets, start, start+length)
	}
	return offsets
}

func pick(r *rand.Rand, choices ...string) string { return choices[r.IntN(len(choices))] }

func randomPattern(r *rand.Rand, depth int) string {
	var b strings.Builder
	for range 1 + r.IntN(3) {
		switch kind := r.IntN(10); {
		case kind < 4 || depth == 0:
			b.WriteString(pick(r, "a", "b", "é", "(?:ab)", "[ab]", `[^\n]`, "[^a]", `\p{Lu}`, `\X`, `\k<1>`, `(?:(?i:\k<1>))`))
		case kind < 5:
			b.WriteString(pick(r, `\A`, `\z`, `\Z`, `\G`, "(?!)", "ab", "ba"))
			continue
		case kind < 6: // after a character, because the library misses matches that begin in a conditional group
			b.WriteString("[ab]" + pick(r, "(?(1)", "(?(?=a)", "(?(?<!b)") + randomPattern(r, 0) + "|" + randomPattern(r, 0) + ")")
		default:
			b.WriteString(pick(r, "(?:", "(?:", "(?<1>", "(?<2>", "(?>", "(?=", "(?!", "(?<=", "(?<!") + randomPattern(r, depth-1))
			if r.IntN(3) == 0 {
				b.WriteString("|" + randomPattern(r, depth-1))
			}
			b.WriteString(")")
		}
		b.WriteString(pick(r, "", "", "", "", "*", "+", "?", "*?", "+?", "??", "{2}", "{1,2}", "{0,2}?"))
	}
	return b.String()
}

func TestSameMatchesAsLibrary(t *testing.T) {
	r := rand.New(rand.NewPCG(testutil.Seed(t), 0))
	matches := 0
	rounds := testutil.Rounds(20_000, 1_500)
	for range rounds {
		pattern := randomPattern(r, 2) + "(?<1>)?(?<2>)?"
		if r.IntN(2) == 0 { // without references, repetitions remember their outcomes
			pattern = strings.NewReplacer(`\k<1>`, "[ab]", "(?(1)", "(?(?=b)").Replace(pattern)
		}
		library, err := regexp2.Compile(pattern)
		if err != nil {
			t.Fatalf("%s: %v", pattern, err)
		}
		program, err := Compile(pattern)
		if err != nil {
			t.Fatalf("%s: %v", pattern, err)
		}
		for range 4 {
			text := ""
			for range r.IntN(7) {
				text += pick(r, "a", "a", "b", "b", "A", "é", "É", "\n", "\u0301")
			}
			from := 0
			if strings.HasPrefix(text, "a") {
				from = r.IntN(2)
			}
			got, err := program.Find(text, from, 1<<16)
			if errors.Is(err, ErrLimit) {
				continue
			}
			if want := libraryFind(t, library, text, from); !slices.Equal(got, want) {
				t.Fatalf("%s in %q from %d: %v, want %v", pattern, text, from, got, want)
			}
			if got != nil {
				matches++
			}
		}
	}
	if matches < rounds/2 {
		t.Errorf("only %d searches found a match", matches)
	}
}

func TestLimits(t *testing.T) {
	long := strings.Repeat("ab", 50_000)
	for _, c := range []struct {
		pattern, text string
		steps         int
		exceeds       bool
	}{
		{`(?:a|aa)+(?=b)`, strings.Repeat("a", 50), 100_000, true},
		{`\A(?:ab)*(?=c)`, long + long, 1 << 30, true}, // by its stack
		{`\A(?:ab)*\z`, long, 4 * len(long), false},
		{`[^\n]*c(?=d)`, long, 4 * len(long), false},
		{`(?<=c[^\n]*)d`, long + "d", 3 * len(long), false},
		{`(?=[^\n]{50}c)`, long, 16 * len(long), false},
		{`(?<!c)(?:` + strings.Repeat(`[Cc][Dd]|[Ee][Ff]|`, 100) + `g)`, long, 1000, false},
		{`(?=[^\n]*c)(?=[^\n]*a)`, long, 8 * len(long), false},
		{`(?=[^\n]*(c|d))(?=[^\n]*e)`, long + "c", 24 * len(long), false},
		{`(?=[^\n]*?c)(?![^\n]+c)[^\n]*e`, long + "c", 24 * len(long), false},
		{`[ab]+(?=@)`, long, 8 * len(long), false},
		{`(?<!c)a[^\n]*b[^\n]*c`, long, 16 * len(long), false},
		{`cd(?=e)`, long, 10, false},
		{`\X`, "a" + strings.Repeat("\u0301", 1000), 10_000, false},
	} {
		program, err := Compile(c.pattern)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := program.Find(c.text, 0, c.steps); errors.Is(err, ErrLimit) != c.exceeds {
			t.Errorf("%.50s: %v", c.pattern, err)
		}
	}
}
