package plan

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// TestBehind: an ordered plan that goes on behind a sort key passes no entry before it again, in
// either direction, with and without a field of a single value before the sorted ones.
func TestBehind(t *testing.T) {
	x, err := index.New(&api.IndexSpec{Name: "x", Fields: []api.IndexField{{Path: "a"}, {Path: "b"}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ filter, sort, entry string }{
		{`{"a":1}`, `{"b":1}`, `{"a":1,"b":%d}`},
		{`{"a":1}`, `{"b":-1}`, `{"a":1,"b":%d}`},
		{`{"a":{"$gte":1}}`, `{"a":1}`, `{"a":%d}`},
		{`{"a":{"$gte":1}}`, `{"a":-1}`, `{"a":%d}`},
	} {
		filter, err := query.ParseFilter(raw(t, test.filter), query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		sort, err := query.ParseSort(raw(t, test.sort), query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		p := Choose(Query{Filter: filter, Sort: sort, First: 1, InOrder: true, Documents: 1_000_000}, []Index{{Number: 1, Index: x}})
		if !p.Ordered {
			t.Fatalf("%s, sorted by %s: %s", test.filter, test.sort, &p)
		}
		past, err := sort.AppendKey(nil, raw(t, fmt.Sprintf(test.entry, 50)), doc.Meta{})
		if err != nil {
			t.Fatal(err)
		}
		for n := range 100 {
			var keys index.Keys
			x.KeysOf(&keys, "x", raw(t, fmt.Sprintf(test.entry, n+1)))
			passed := false
			for _, r := range p.RangesFrom(past) {
				passed = passed || r.Has(keys.List()[0])
			}
			if want := n+1 == 50 || (n+1 > 50) != p.Reverse; passed != want {
				t.Errorf("%s, sorted by %s behind 50: the entry of %d is passed: %v, want %v", test.filter, test.sort, n+1, passed, want)
				break
			}
		}
	}
}
