package unique

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

func globalSet(fields ...string) (*Set, *placement.Index) {
	info := api.IndexInfo{ID: 7, Spec: api.IndexSpec{Name: "x", Global: true}}
	for _, f := range fields {
		path, down := strings.CutPrefix(f, "-")
		info.Spec.Fields = append(info.Spec.Fields, api.IndexField{Path: path, Descending: down})
	}
	x := placement.IndexOf(&info)
	return SetOf(&placement.Collection{ID: 1, Indexes: []placement.Index{x}}), &x
}

// TestSpans: the entry of every document that matches a filter lies where the filter is looked up,
// and those of documents that certainly do not match lie elsewhere.
func TestSpans(t *testing.T) {
	long := strings.Repeat("long ", 300)
	var docs []doc.Raw
	for _, a := range []any{1, 1.5, "x", long, long + "y", doc.D{"b": 1}, []any{1, "x"}} {
		for _, b := range []any{nil, 1, 2, 3, "x", long, long + "y", []any{1, 3}} {
			docs = append(docs, raw(t, doc.D{"a": a, "b": b}))
		}
	}
	for _, fields := range [][]string{{"a"}, {"a", "b"}, {"-a", "b"}, {"a", "-b"}, {"-a", "-b"}} {
		set, x := globalSet(fields...)
		for _, filter := range []doc.D{
			{"a": 1}, {"a": "x"}, {"a": long}, {"a": doc.D{"b": 1}}, {"a": 1, "b": 2}, {"a": 1, "b": doc.D{"$gt": 1}}, {"a": 1, "b": doc.D{"$lte": 2, "$gte": 2}},
			{"a": "x", "b": doc.D{"$gte": long}}, {"a": "x", "b": doc.D{"$lt": long + "y"}}, {"a": doc.D{"$in": []any{1, "x"}}, "b": 1}, {"a": 1, "b": nil},
			{"a": 1, "b": doc.D{"$ne": 2}}, {"a": 1, "b": doc.D{"$type": "string"}}, {"a": 1, "b": doc.D{"$exists": false}}, {"a": 1, "b": doc.D{"$elemMatch": doc.D{"$gt": 1, "$lt": 4}}},
		} {
			f, err := query.ParseFilter(raw(t, filter), query.Options{})
			if err != nil {
				t.Fatal(err)
			}
			lookup := plan.ByValue(f, x.Keys(), 10)
			if lookup == nil {
				t.Fatalf("%v does not serve %v", fields, filter)
			}
			for i, d := range docs {
				in := false
				for _, h := range set.Values("d", d) {
					for _, v := range lookup.Values {
						s := SpanOf(x, v.First, v.Rest)
						in = in || strings.HasPrefix(h.Entry, s.Prefix) && h.Entry > s.After && h.Entry < s.Until
					}
				}
				matches, err := f.Match(d, doc.Meta{ID: "d"})
				if err != nil {
					t.Fatal(err)
				}
				if matches && !in {
					t.Errorf("%v: %v finds %.80s, and its entry is not looked up", fields, filter, d)
				}
				if first, _ := doc.Field(d, "a"); in && i < 8 && filter["a"] == "x" {
					t.Errorf("%v: %v looks up the entry of %s", fields, filter, first)
				}
			}
		}
		for _, filter := range []doc.D{{}, {"a": nil}, {"a": doc.D{"$gt": 1}}, {"b": 1}, {"a": doc.D{"$in": []any{1, nil}}}, {"a": doc.D{"$ne": 1}}} {
			f, err := query.ParseFilter(raw(t, filter), query.Options{})
			if err != nil {
				t.Fatal(err)
			}
			if lookup := plan.ByValue(f, x.Keys(), 10); lookup != nil {
				t.Errorf("%v is looked up under %v", filter, lookup.Values)
			}
		}
	}
}

// TestGlobalEntries: each document has its own, in the partition of the first value; one without
// the first field has none.
func TestGlobalEntries(t *testing.T) {
	set, _ := globalSet("a", "b")
	one := func(id string, d doc.D) string {
		held := set.Values(id, raw(t, d))
		if len(held) != 1 || held[0].Collection != IndexEntries(7) || len(held[0].Entry) > api.MaxIDBytes {
			t.Fatalf("%v holds %+v", d, held)
		}
		return held[0].Entry
	}
	x, y := one("x", doc.D{"a": 1, "b": 2}), one("y", doc.D{"a": 1.0, "b": strings.Repeat("z", 3000)})
	if x == y || Partition("c", x, 1<<16) != Partition("c", y, 1<<16) || x > y {
		t.Errorf("%s and %s", x, y)
	}
	for _, d := range []doc.D{{}, {"b": 1}, {"a": nil}, {"a": []any{}}} {
		if held := set.Values("x", raw(t, d)); len(held) > 0 {
			t.Errorf("%v holds %+v", d, held)
		}
	}
	many := make([]any, index.MaxKeys+1)
	for i := range many {
		many[i] = i
	}
	if no := set.Check("x", raw(t, doc.D{"a": many}), placement.LatestLevel); no != fmt.Sprintf("the document has more than %d values in the global index x", index.MaxKeys) {
		t.Errorf("too many values: %q", no)
	}
	if no := set.Check("x", raw(t, doc.D{"a": many[1:]}), placement.LatestLevel); no != "" {
		t.Error(no)
	}
}

// TestEntryIDs: the IDs of entries are stored, and never change.
func TestEntryIDs(t *testing.T) {
	const value, document = "Kq6n4xeoDECSASAGg7aTFA/", ".GKw-c0PwFokMUQ6T-TUmEQ"
	set, x := globalSet("a", "b")
	for _, tc := range []struct {
		globalAt uint64
		b        any
		want     string
	}{
		{0, 2, value + "20c0" + document}, {0, []any{2}, value + "20c0" + document},
		{1295, 2, "zz:" + value + "20c0" + document}, {1295, []any{2, 3}, "zz:" + value + "~" + document},
	} {
		x.GlobalAt = tc.globalAt
		set.indexes[0] = x
		if held := set.Values("d", raw(t, doc.D{"a": 1, "b": tc.b})); len(held) != 1 || held[0].Entry != tc.want {
			t.Errorf("%+v has the entries %+v", tc, held)
		}
	}
}
