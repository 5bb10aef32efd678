package query

import (
	"bytes"
	"cmp"
	"flag"
	"math"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
)

var queries = flag.Int("query.n", 20_000, "how many queries TestAgainstNaive makes")

// maker makes documents and filters from few names and values, so that they meet.
type maker struct{ *rand.Rand }

func pick[T any](m maker, list ...T) T { return list[m.IntN(len(list))] }

func (m maker) scalar() any {
	decimal := func(s string) doc.Decimal { d, _ := doc.ParseDecimal(s); return d }
	day := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	return pick[any](m, nil, nil, true, false, int64(0), int64(1), int64(1), int64(2), int64(-1), int64(5), doc.Long(1), 1.0, 1.5, 0.1, -3.0, math.NaN(), math.Inf(1),
		decimal("1.0"), decimal("1.5"), decimal("0.1"), decimal("NaN"), int64(1<<53+1), int64(1<<62), float64(1<<53), "", "a", "a", "b", "ab", "B", []byte("a"), []byte("ab"),
		doc.ObjectID{1}, doc.ObjectID{2}, day, day.Add(time.Hour), doc.MinKey{}, doc.MaxKey{})
}

func (m maker) value(depth int) any {
	switch n := m.IntN(10); {
	case depth > 0 && n < 2:
		return m.document(depth - 1)
	case depth > 0 && n < 5:
		array := make([]any, m.IntN(4))
		for i := range array {
			array[i] = m.value(depth - 1)
		}
		return array
	case depth > 0 && n == 9: // equal but for their order
		a, b := doc.E{Name: "a", Value: int64(1)}, doc.E{Name: "b", Value: int64(1)}
		return pick(m, doc.Ordered{a, b}, doc.Ordered{b, a})
	}
	return m.scalar()
}

func (m maker) document(depth int) doc.Ordered {
	out := doc.Ordered{}
	for _, i := range m.Perm(3)[:m.IntN(4)] {
		out = append(out, doc.E{Name: []string{"a", "b", "0"}[i], Value: m.value(depth)})
	}
	return out
}

func (m maker) path() string {
	return pick(m, "a", "a", "b", "a.b", "b.a", "a.0", "b.1", "a.0.b", "a.b.0", "a.a.b", "a.1.0", "0", "c")
}

func (m maker) filter(depth int) doc.Ordered {
	out := doc.Ordered{}
	for range 1 + m.IntN(2) {
		name := m.path()
		var asked any
		if depth > 0 && m.IntN(4) == 0 {
			name = pick(m, "$and", "$or", "$nor")
			list := make([]any, 1+m.IntN(2))
			for i := range list {
				list[i] = m.filter(depth - 1)
			}
			asked = list
		} else if m.IntN(4) == 0 {
			asked = m.value(2)
		} else {
			asked = m.operators(depth)
		}
		twice := false
		for _, f := range out {
			twice = twice || f.Name == name
		}
		if !twice {
			out = append(out, doc.E{Name: name, Value: asked})
		}
	}
	return out
}

func (m maker) operators(depth int) doc.Ordered {
	name := pick(m, "$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$all", "$not", "$exists", "$type", "$size", "$regex", "$mod", "$elemMatch", "$elemMatch")
	var with any
	switch name {
	case "$in", "$nin", "$all":
		list := make([]any, m.IntN(4))
		for i := range list {
			list[i] = m.value(1)
		}
		with = list
	case "$not":
		with = m.operators(depth)
	case "$exists":
		with = m.IntN(2) == 0
	case "$type":
		with = pick(m, "number", "string", "array", "bool", "null")
	case "$size":
		with = int64(m.IntN(3))
	case "$regex":
		with = pick(m, "^a", "b", "^ab$", "[A-Z]", "")
	case "$mod":
		with = []any{int64(pick(m, 2, 3, -1)), int64(m.IntN(2))}
	case "$elemMatch":
		with = m.operators(0)
		if m.IntN(2) == 0 {
			with = m.filter(0)
		}
	default:
		with = m.value(2)
	}
	return doc.Ordered{{Name: name, Value: with}}
}

// Every answer of the package is the naive evaluator's, for filters and sorts.
func TestAgainstNaive(t *testing.T) {
	m := maker{rand.New(rand.NewPCG(testutil.Seed(t), 0))}
	marshal := func(v any) doc.Raw {
		raw, err := doc.Form2.Marshal(v)
		if err != nil {
			t.Fatalf("%v: %v", v, err)
		}
		return raw
	}
	const perFilter = 10
	matched := 0
	for range *queries / perFilter {
		plain := m.filter(2)
		raw := marshal(plain)
		filter, err := ParseFilter(raw, Options{Foreign: true})
		if err != nil {
			t.Fatalf("%s: %v", raw, err)
		}
		by, down := pick(m, "a", "b", "a.b", "c"), m.IntN(2) == 0
		sort, err := ParseSort(marshal(doc.Ordered{{Name: by, Value: map[bool]int64{true: -1, false: 1}[down]}}), Options{Foreign: true})
		if err != nil {
			t.Fatal(err)
		}
		var before doc.Ordered
		for i := range perFilter {
			document := m.document(3)
			body := marshal(document)
			got, err := filter.Match(body, doc.Meta{})
			if want := naiveMatch(plain, document); got != want || err != nil {
				t.Fatalf("the filter %s\nof the document %s\nanswers %v, %v; the naive evaluator %v", raw, body, got, err, want)
			}
			if got {
				matched++
			}
			if i > 0 {
				keys := [2][]byte{}
				for i, d := range []doc.Ordered{before, document} {
					if keys[i], err = sort.AppendKey(nil, marshal(d), doc.Meta{}); err != nil {
						t.Fatal(err)
					}
				}
				want := naiveCompare(naiveSortValue(before, by, down), naiveSortValue(document, by, down))
				if down {
					want = -want
				}
				if got := bytes.Compare(keys[0], keys[1]); got != cmp.Compare(want, 0) {
					t.Fatalf("sorted by %s, down %v:\n%s\n%s\nis %d, the naive evaluator has %d", by, down, marshal(before), body, got, want)
				}
			}
			before = document
		}
	}
	if share := float64(matched) / float64(*queries); share < 0.1 || share > 0.9 {
		t.Errorf("%.0f %% of the filters match: the documents do not test them", 100*share)
	}
}

// expression is a call of the table with other arguments, which may be calls.
func (m maker) expression(calls []doc.Ordered, depth int) any {
	if depth == 0 || m.IntN(3) == 0 {
		if m.IntN(2) == 0 {
			return pick[any](m, "$n", "$s", "$list", "$maps", "$m", "$d", "$none", "$maps.v", "$$ROOT", "$$REMOVE", "$$NOW")
		}
		return m.value(2)
	}
	call := pick(m, calls...)
	var args any
	switch given := call[0].Value.(type) {
	case []any:
		list := make([]any, m.IntN(len(given)+2))
		for i := range list {
			list[i] = m.expression(calls, depth-1)
			if i < len(given) && m.IntN(2) == 0 {
				list[i] = given[i]
			}
		}
		args = list
	case doc.Ordered:
		named := make(doc.Ordered, len(given))
		copy(named, given)
		for i := range named {
			if m.IntN(3) == 0 {
				named[i].Value = m.expression(calls, depth-1)
			}
		}
		args = named
	default:
		args = m.expression(calls, depth-1)
	}
	return doc.Ordered{{Name: call[0].Name, Value: args}}
}

// No expression panics, and each makes a value that can be stored, or an error that
// has a text and a number.
func TestRandomExpressions(t *testing.T) {
	m := maker{rand.New(rand.NewPCG(testutil.Seed(t), 1))}
	var table []doc.Ordered
	for _, text := range calls {
		var call doc.Ordered
		if err := parse(t, text).Decode(&call); err != nil {
			t.Fatal(err)
		}
		table = append(table, call)
	}
	body := parse(t, fixture)
	values := 0
	for range *queries {
		raw, err := doc.Form2.Marshal(m.expression(table, 3))
		if err != nil {
			t.Fatal(err)
		}
		var answer string
		func() {
			defer func() {
				if p := recover(); p != nil {
					t.Fatalf("%s: %v\n%s", raw, p, debug.Stack())
				}
			}()
			answer = evaluate(t, raw, body, Options{Foreign: true, Now: time.UnixMilli(5)})
		}()
		if !strings.HasPrefix(answer, "error") {
			values++
		}
	}
	if values < *queries/10 {
		t.Errorf("%d of %d expressions have a value: too few test anything", values, *queries)
	}
}
