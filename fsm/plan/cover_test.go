package plan

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// TestCoverPreservesRepresentation: 1 and 1.0 have the same index key, so an index with such values must
// not cover a query that returns them. Random queries rarely reach this case.
func TestCoverPreservesRepresentation(t *testing.T) {
	x, err1 := index.New(&api.IndexSpec{Name: "a", Fields: []api.IndexField{{Path: "a"}}})
	filter, err2 := query.ParseFilter(raw(t, `{"a":{"$gte":1}}`), query.Options{})
	fields, err3 := query.ParseProjection(raw(t, `{"a":1}`), query.Options{})
	values, err4 := query.ParseValues(doc.AppendString(nil, "a"), query.Options{})
	group, err5 := query.ParseGrouping(raw(t, `{"_id":"$a"}`), query.Options{})
	if err := errors.Join(err1, err2, err3, err4, err5); err != nil {
		t.Fatal(err)
	}
	for value, exact := range map[string]bool{`1`: true, `2.5`: true, `1.0`: false, `{"$numberDecimal":"2.50"}`: false} {
		for name, q := range map[string]Query{"projection": {Fields: fields}, "distinct": {Values: values}, "group": {Group: group}} {
			q.Filter, q.FieldsOnly, q.Explain = filter, true, true
			c := trial{t: t, name: name + " of " + value, q: q, docs: []doc.Raw{raw(t, `{"a":3}`), raw(t, `{"a":`+value+`}`)}}
			c.all = []indexed{{Index: Index{Index: x}}}
			for n, body := range c.docs {
				c.all[0].add(n, body)
			}
			slices.SortFunc(c.all[0].entries, func(a, b entry) int { return bytes.Compare(a.key, b.key) })
			covered := false
			for _, p := range enumerate(&c.q, []Index{c.all[0].Index}, nil).plans {
				if p.Scans != nil {
					c.check(&p)
					covered = covered || p.Cover != nil
				}
			}
			if exact && !covered {
				t.Errorf("%s: the index does not cover the query", c.name)
			}
		}
	}
}
