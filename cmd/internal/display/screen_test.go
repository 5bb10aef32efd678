package display

import (
	"slices"
	"strings"
	"testing"
)

// The result does not depend on where the writes end.
func TestScreen(t *testing.T) {
	for text, want := range map[string]string{
		"é\t😀\ufffd\n":              "é\t😀\ufffd\n",
		"\x1b]52;c;eA==\a\r\b\x7f":  `\u001b]52;c;eA==\u0007\u000d\u0008\u007f`,
		"\u009b2J \x9b2J \xe2\x80!": `\u009b2J \x9b2J \xe2\x80!`,
		"a\u202eb\u2066":            `a\u202eb\u2066`,
	} {
		for size := 1; size <= len(text); size++ {
			var got strings.Builder
			s := &screen{terminal: &got}
			for part := range slices.Chunk([]byte(text), size) {
				if n, err := s.Write(part); n != len(part) || err != nil {
					t.Fatal(n, err)
				}
			}
			if got.String() != want {
				t.Errorf("%q in parts of %d bytes is %q", text, size, got.String())
			}
		}
	}
}

func TestProgressKeepsOnlyItsOwnSequences(t *testing.T) {
	var got strings.Builder
	p := &Progress{w: &screen{terminal: &got}, columns: 80, text: func(int) string { return "a\x1b[2J" }}
	p.drawLocked()
	p.Line("%s", "b\r")
	if want := "\r" + `a\u001b[2J` + "\x1b[K\r\x1b[K" + `b\u000d` + "\n"; got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}
