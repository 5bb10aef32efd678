package pipeline

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// Windows that move give the same as each of them by itself.
func TestWindowsSlide(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	values := []any{nil, int64(1), int64(-7), int64(1 << 62), 0.5, -2.25, "text", []doc.Raw{doc.AppendInt(nil, 3)}}
	var docs []doc.Raw
	for i := range 120 {
		d := object("_id", int64(i))
		if v := values[r.IntN(len(values))]; v != nil {
			d = object("_id", int64(i), "v", v)
		}
		docs = append(docs, d)
	}
	for _, function := range []string{`"$sum":"$v"`, `"$avg":"$v"`, `"$count":{}`, `"$min":"$v"`, `"$max":"$v"`, `"$first":"$v"`, `"$last":"$v"`, `"$push":"$v"`, `"$top":{"sortBy":{"v":1},"output":"$_id"}`, `"$bottom":{"sortBy":{"v":1},"output":"$_id"}`} {
		spec := fromJSON(t, "{"+function+"}").Iter()
		spec.Next()
		a, err := query.ParseAccumulator(string(spec.Key()), spec.Value(), query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		for _, bounds := range [][2]any{{"current", "unbounded"}, {-3, 0}, {-3, "unbounded"}, {0, 0}, {-9, -4}, {2, 30}, {-200, 2}} {
			window := fmt.Sprintf(`[%s,%s]`, boundJSON(bounds[0]), boundJSON(bounds[1]))
			got, err := run(t, &Env{Dir: t.TempDir()}, "", fmt.Sprintf(`[{"$documents":%s},{"$setWindowFields":{"sortBy":{"_id":1},"output":{"x":{%s,"window":{"documents":%s}}}}}]`, array(docs).JSON(), function, window))
			if err != nil {
				t.Fatal(function, window, err)
			}
			for i, d := range got {
				low, high := 0, len(docs)
				if n, ok := bounds[0].(int); ok {
					low = min(max(i+n, 0), len(docs))
				} else {
					low = i
				}
				if n, ok := bounds[1].(int); ok {
					high = min(max(i+n+1, 0), len(docs))
				}
				sum, err := a.Begin()
				if err != nil {
					t.Fatal(err)
				}
				for _, one := range docs[low:high] {
					if err := sum.Add(t.Context(), one); err != nil {
						t.Fatal(err)
					}
				}
				if x, _ := doc.Field(d, "x"); query.Compare(x, sum.AppendValue(nil)) != 0 {
					t.Fatalf("%s over %s, document %d: %s, want %s", function, window, i, show(x), show(sum.AppendValue(nil)))
				}
			}
		}
	}
}

func boundJSON(v any) string {
	if n, ok := v.(int); ok {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%q", v)
}

// A window up to the end of a large partition does not have all of it read anew for every document.
func TestWindowsOfManyDocuments(t *testing.T) {
	var docs []doc.Raw
	for i := range 50_000 {
		docs = append(docs, object("_id", int64(i)))
	}
	p, err := Parse(fromJSON(t, `[{"$setWindowFields":{"sortBy":{"_id":1},"output":{"x":{"$sum":"$_id","window":{"documents":["current","unbounded"]}}}}}]`), &Env{Dir: t.TempDir()}, "")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second) // it would take minutes
	defer cancel()
	from := p.Over(List(docs))
	defer from.Close()
	d, err := from.Next(ctx)
	if x, _ := doc.Field(d, "x"); err != nil || floatOf(x) != 49_999*25_000 {
		t.Errorf("the first document has %s, %v", show(d), err)
	}
}
