package mcpserver

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
)

func TestShorten(t *testing.T) {
	var wide strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&wide, `"f%d":0,`, i)
	}
	for large, mark := range map[string]string{
		`"` + strings.Repeat("€", 5000) + `"`:                                          "€… ",
		`[` + strings.Repeat(`{"a":[1,2]},`, 5000) + `0]`:                              `]},"… `,
		`{` + wide.String() + `"z":0}`:                                                 `0,"…":"… `,
		`{"` + strings.Repeat("k", 5000) + `":1}`:                                      `more bytes":1`,
		`{"$binary":{"base64":"` + strings.Repeat("AAAA", 5000) + `","subType":"00"}}`: "bytes of type",
	} {
		value, err := doc.Form2.FromJSON([]byte(`{"_id":"a","large":` + large + `,"last":true}`))
		if err != nil {
			t.Fatal(err)
		}
		got := shorten(value, 1000)
		keepsSmall := strings.HasPrefix(string(got), `{"_id":"a",`) && strings.HasSuffix(string(got), `,"last":true}`)
		if len(got) > 1000 || !json.Valid(got) || !utf8.Valid(got) || !keepsSmall || !strings.Contains(string(got), mark) {
			t.Errorf("%.20s is shortened to %s", large, got)
		}
		if got := shorten(value, 1); !json.Valid(got) {
			t.Errorf("with a tiny limit: %s", got)
		}
	}
}
