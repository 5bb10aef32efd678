package client

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func TestDifferenceFields(t *testing.T) {
	for _, tc := range []struct{ old, now, want string }{
		{`{"a":1,"b":{"c":2,"d":3}}`, `{"a":1,"b":{"c":4,"e":null}}`, "b.c 2 4; b.d 3 -; b.e - null"},
		{`{"a":[1,{"b":2},3]}`, `{"a":[1,{"b":5}]}`, "a.1.b 2 5; a.2 3 -"},
		{`{"a":1}`, `{"a":1.0}`, "a 1 1.0"},
		{`{"a":{}}`, `{"a":[]}`, "a {} []"},
		{`{"x":{"a":1,"b":2}}`, `{"x":{"b":2,"a":1}}`, `x {"a":1,"b":2} {"b":2,"a":1}`},
		{`{"a":1}`, `{"a":1}`, ""},
	} {
		var d Difference
		d.Old, _ = doc.Form2.FromJSON([]byte(tc.old))
		d.New, _ = doc.Form2.FromJSON([]byte(tc.now))
		text := func(v Raw) []byte {
			if v == nil {
				return []byte("-")
			}
			return doc.Form2.AppendJSON(nil, v)
		}
		var got []string
		for _, f := range d.Fields() {
			got = append(got, fmt.Sprintf("%s %s %s", f.Path, text(f.Old), text(f.New)))
		}
		if got := strings.Join(got, "; "); got != tc.want {
			t.Errorf("%s to %s: %s, want %s", tc.old, tc.now, got, tc.want)
		}
	}
}

func TestDefinitionParts(t *testing.T) {
	parts := definitionParts(&api.Descriptor{
		Collection: api.CollectionInfo{Options: api.CollectionOptions{RetentionSeconds: RetainForever}},
		Indexes:    []api.IndexInfo{{Spec: api.IndexSpec{Name: "x", Fields: []api.IndexField{{Path: "a", Descending: true}}, Expires: true, ExpireAfter: 60, Version: 2}}},
		Policies:   []api.Policy{{Kind: api.PolicyBranch, Body: doc.EmptyMap()}},
	})
	got := fmt.Sprint(len(parts), " ", parts["options "].New, " ", parts["index x"].New)
	if want := `2 {"retentionSeconds":"forever"} {"expire":true,"expireAfter":"1m0s","fields":["-a"]}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
