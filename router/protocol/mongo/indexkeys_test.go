package mongo

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/routertest"
)

// The shortcut for plain keys agrees with the index, and the filter for a max admits every document below it.
func TestKeysBelowMax(t *testing.T) {
	values := []string{
		`null`, `1`, `7.5`, `{"$numberDouble":"NaN"}`, `{"$numberDecimal":"NaN"}`, `{"$numberDecimal":"2.50"}`, `"a"`, `"z"`, `true`,
		`[]`, `[9]`, `{"x":1}`, `{"$minKey":1}`, `{"$maxKey":1}`, `{"$undefined":true}`, `{"$symbol":"b"}`, `{"$date":"2020-01-01T00:00:00Z"}`,
	}
	documents := []string{`{}`}
	for _, v := range values {
		documents = append(documents, `{"a":`+v+`}`, `{"a":[`+v+`]}`, `{"a":[false,`+v+`]}`)
	}
	for _, bound := range []string{`5`, `"m"`, `{"$date":"2021-01-01T00:00:00Z"}`} {
		k := new(keyedFind)
		if err := k.readIndex(routertest.Value(t, `{"key":{"a":1}}`), nil, query.Options{}); err != nil {
			t.Fatal(err)
		}
		if err := k.readBounds(nil, routertest.Value(t, `{"a":`+bound+`}`), true); err != nil {
			t.Fatal(err)
		}
		raw, _ := doc.Form2.Marshal(k.narrowing())
		filter, err := query.ParseFilter(raw, query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range documents {
			d := routertest.Value(t, text)
			want, _ := k.derivedKeys(d)
			got, _ := k.keysOf(d)
			if !slices.EqualFunc(got, want, func(a, b []doc.Raw) bool { return k.compare(a, b) == 0 }) {
				t.Errorf("%s: the keys are %x, want %x", text, got, want)
			}
			if ok, _ := filter.Match(d, doc.Meta{}); !ok && k.compare(want[0], k.max) < 0 {
				t.Errorf("%s is below %s, and the filter excludes it", text, bound)
			}
		}
	}
}
