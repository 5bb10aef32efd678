package jsonschema

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func parse(t *testing.T, text string) doc.Raw {
	t.Helper()
	v, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestPaths(t *testing.T) {
	for text, want := range map[string]string{
		`{"validator":{"$jsonSchema":{"required":["a","b.c"]}}}`:                                      "b.c",
		`{"validator":{"$or":[{"$jsonSchema":{"properties":{"a":{"items":{"required":["b.c"]}}}}}]}}`: "b.c",
		`{"validator":{"$jsonSchema":{"dependencies":{"a":["b.c"]}}},"validationLevel":"off"}`:        "b.c",
		`{"validator":{"a.b":1,"$jsonSchema":{"enum":[{"required":["b.c"]}],"pattern":"a.b"}}}`:       "",
		`{"jsonSchema":{"required":["b.c"]}}`:                                                         "",
	} {
		body := parse(t, text)
		marked := WithPaths(body)
		if got := LiteralName(body); got != want || LiteralName(marked) != "" || marked.Equal(body) != (want == "") {
			t.Errorf("%s has the name %q, want %q, and becomes %s", text, got, want, marked)
		}
		if !WithPaths(marked).Equal(marked) || !WithoutPaths(marked).Equal(body) {
			t.Errorf("%s does not survive being marked twice, or unmarked", text)
		}
	}
}

func TestWarnings(t *testing.T) {
	for schema, want := range map[string]string{
		`{"requierd":["a"]}`:                                                   "required",
		`{"properties":{"a":{"minlength":1}}}`:                                 "minLength",
		`{"anyOf":[{"property":{}}]}`:                                          "properties",
		`{"$defs":{"a":{"ref":"#"}}}`:                                          "$ref",
		`{"properties":{"tipe":{},"b":{"const":{"tipe":1}}},"x-ui":1,"id":""}`: "",
	} {
		got := strings.Join(Warnings(parse(t, `{"jsonSchema":`+schema+`}`)), "\n")
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", schema, got, want)
		}
	}
}
