package reference

import (
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func TestValuesAndClear(t *testing.T) {
	r := Reference{Field: "a.b"}
	for _, tc := range []struct{ body, values, cleared string }{
		{`{"a":{"b":"x"},"z":"x"}`, `["x"]`, `{"a":{"b":null},"z":"x"}`},
		{`{"a":[{"b":["x",null,2]},{"c":"x"},{"b":"x"},"x"]}`, `["x" 2 "x"]`, `{"a":[{"b":[null,null,2]},{"c":"x"},{"b":null},"x"]}`},
		{`{"a":[[{"b":"x"}]]}`, `[]`, `{"a":[[{"b":"x"}]]}`},
		{`{"a":{"b":{"":"x"}}}`, `[{"":"x"}]`, `{"a":{"b":{"":"x"}}}`},
		{`{"a":{"b":null},"a.b":"x"}`, `[]`, `{"a":{"b":null},"a.b":"x"}`},
	} {
		body, err := doc.Form2.FromJSON([]byte(tc.body))
		if err != nil {
			t.Fatal(err)
		}
		cleared := r.Clear(body, func(v doc.Raw) bool { return Target(v) == "x" })
		if values := fmt.Sprint(r.Values(body)); values != tc.values || string(cleared.JSON()) != tc.cleared {
			t.Errorf("%s has the values %s and becomes %s, want %s and %s", tc.body, values, cleared.JSON(), tc.values, tc.cleared)
		}
	}
}

func TestCheck(t *testing.T) {
	for _, field := range []string{"", "a.", "a..b", "a.0", "$a", "a.$b", "_id", "_version.x"} {
		if (&Reference{Field: field, To: "c", OnDelete: Cascade}).Check() == nil {
			t.Errorf("the field %q is accepted", field)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(Encode([]Reference{{Field: "a.b", To: "c", OnDelete: SetNull, State: Valid}})))
	f.Fuzz(func(t *testing.T, body []byte) {
		if doc.Check(body, doc.Limits{Form: doc.Form2, MaxBytes: 1 << 20, MaxDepth: 100}) != nil {
			return
		}
		if all, err := Decode(body); err == nil {
			if again, err := Decode(Encode(all)); err != nil || !slices.Equal(all, again) {
				t.Errorf("%v becomes %v, %v", all, again, err)
			}
		}
	})
}
