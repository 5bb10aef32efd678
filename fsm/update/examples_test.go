package update

import (
	"os"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// An example has three lines: a document, an update, and the result or the error.
func TestExamples(t *testing.T) {
	text, err := os.ReadFile("testdata/examples.txt")
	if err != nil {
		t.Fatal(err)
	}
	blocks := strings.Split(strings.TrimSpace(string(text)), "\n\n")
	for _, block := range blocks {
		lines := strings.Split(block, "\n")
		if len(lines) != 3 {
			t.Errorf("not three lines: %s", block)
			continue
		}
		var before, after doc.Raw
		if lines[0] != "(nothing)" {
			before = raw2(t, lines[0])
		}
		u, err := Parse(raw2(t, lines[1]), doc.Form2)
		if err == nil {
			after, err = u.Apply(before, testNow, doc.Limits{})
		}
		got, want := "", strings.TrimPrefix(lines[2], "error ")
		if err != nil {
			got = err.Error()
		} else {
			got = string(doc.Form2.AppendJSON(nil, after))
			want = string(doc.Form2.AppendJSON(nil, raw2(t, want)))
		}
		if got != want {
			t.Errorf("%s\n  got %s", block, got)
		}
	}
	if len(blocks) < 10 {
		t.Errorf("only %d examples found", len(blocks))
	}
}
