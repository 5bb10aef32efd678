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
