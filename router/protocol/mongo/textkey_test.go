package mongo

import (
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// An application can create its text index again after the index has been imported from MongoDB.
func TestImportedTextIndexExists(t *testing.T) {
	parse := func(text string) doc.Raw {
		raw, err := doc.Form2.FromJSON([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	imported := parse(`{"name":"t","key":{"shop":1,"_fts":"text","_ftsx":1},"weights":{"body":1,"title":5}}`)
	for requested, want := range map[string]bool{
		`{"name":"t","key":{"shop":1,"title":"text","body":"text"},"weights":{"title":5}}`: true,
		`{"name":"t","key":{"shop":1,"title":"text","body":"text"}}`:                       false,
		`{"name":"t","key":{"title":"text","body":"text","shop":1},"weights":{"title":5}}`: false,
		`{"name":"t","key":{"shop":1,"title":"text"},"weights":{"title":5}}`:               false,
	} {
		if exists, err := conflicts([]doc.Raw{imported}, parse(requested)); exists != want || (err == nil) != want {
			t.Errorf("%s: exists %v, %v", requested, exists, err)
		}
	}
}

// The listings are those of MongoDB 8.3. Each one names the same index as its definition.
func TestListedTextIndex(t *testing.T) {
	const defaults = `"default_language":"english","language_override":"language","textIndexVersion":3}`
	for definition, want := range map[string]string{
		`{"key":{"a":1},"name":"t"}`:                      `{"key":{"a":1},"name":"t"}`,
		`{"key":{"$**":"text"},"name":"t"}`:               `{"key":{"_fts":"text","_ftsx":1},"name":"t","weights":{"$**":1},` + defaults,
		`{"key":{"a":"text"},"name":"t","weights":"$**"}`: `{"key":{"_fts":"text","_ftsx":1},"name":"t","weights":{"$**":1,"a":1},` + defaults,
		`{"key":{"shop":1,"title":"text","body":"text","at":-1},"name":"t","weights":{"title":5},"default_language":"german"}`: `{"key":{"shop":1,"_fts":"text","_ftsx":1,"at":-1},"name":"t",` +
			`"weights":{"body":1,"title":5},"default_language":"german","language_override":"language","textIndexVersion":3}`,
	} {
		have := []doc.Raw{parsed(t, definition)}
		got := ListedIndex(have[0])
		if doc.CompareOrdered(got, parsed(t, want)) != 0 || doc.CompareOrdered(ListedIndex(got), got) != 0 {
			t.Errorf("%s is listed as %s, want %s", definition, shown(got), want)
		}
		if exists, err := conflicts(have, got); !exists {
			t.Errorf("creating %s again: %v", want, err)
		}
		if names, err := chosen(have, indexKey(got)); len(names) != 1 {
			t.Errorf("dropping %s by its key: %v", want, err)
		}
	}
}
