package query

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/fsm/testutil/race"
)

// A sum of ints is the same in whatever order documents and parts of groups come, also if it leaves
// the 64 bits on the way.
func TestSumInAnyOrder(t *testing.T) {
	by, err := ParseGrouping(parse(t, `{"_id":null,"sum":{"$sum":"$n"}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		numbers [3]string
		want    string
	}{
		{[3]string{"9223372036854775807", "1", "-1"}, `{"_id":null,"sum":9223372036854775807}`},
		{[3]string{"9223372036854775807", "1", "-9223372036854775808"}, `{"_id":null,"sum":{"$numberLong":"0"}}`},
		{[3]string{"9223372036854775807", "7", `{"$numberDecimal":"0"}`}, `{"_id":null,"sum":{"$numberDecimal":"9223372036854775814"}}`},
	} {
		for _, order := range [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
			one, parts := by.Begin(), by.Begin()
			for _, i := range order {
				d, part := parse(t, fmt.Sprintf(`{"n":%s}`, c.numbers[i])), by.Begin()
				for _, groups := range []*Groups{one, part} {
					if err := groups.Add(d, doc.Meta{}); err != nil {
						t.Fatal(err)
					}
				}
				if err := parts.Merge(part.Partial(nil, 0)); err != nil {
					t.Fatal(err)
				}
			}
			for _, groups := range []*Groups{one, parts} {
				if got := string(doc.Form2.AppendJSON(nil, groups.Result(0))); got != c.want {
					t.Errorf("%v in the order %v: got %s, want %s", c.numbers, order, got, c.want)
				}
			}
		}
	}
}

// A long $or between an $unwind and a $group tests each element, not the whole document.
func TestLongOrAfterUnwind(t *testing.T) {
	or := `{"$or":[` + strings.Repeat(`{"l.a":0,"l.b":0},`, manyBranches) + `{"l.a":1,"l.b":2}]}`
	by, err := ParsePushedGrouping(parse(t, `[{"$unwind":["l",false,""]},{"$match":`+or+`},{"_id":null,"n":{"$sum":1}}]`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	groups := by.Begin()
	if err := groups.Add(parse(t, `{"l":[{"a":1,"b":2},{"a":1,"b":1},{"a":2,"b":2}]}`), doc.Meta{}); err != nil || groups.Len() != 1 {
		t.Fatalf("%d groups, %v", groups.Len(), err)
	}
	if got, want := string(doc.Form2.AppendJSON(nil, groups.Result(0))), `{"_id":null,"n":1}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// keyedDocuments returns documents whose field k takes random values of several types and lengths, and the number of
// documents for each value.
func keyedDocuments(t testing.TB, rng *rand.Rand, n, keys int) (docs []doc.Raw, counts map[string]int) {
	counts = map[string]int{}
	for range n {
		k := rng.IntN(keys)
		key := fmt.Sprint(k)
		written := key + []string{"", ".0"}[rng.IntN(2)]
		if k%2 == 1 {
			key = fmt.Sprintf(`"%d%s"`, k, strings.Repeat("x", k%7*(k%100)))
			written = key
		}
		counts[key]++
		docs = append(docs, parse(t, fmt.Sprintf(`{"k":%s,"v":%d}`, written, k)))
	}
	return docs, counts
}

// Each key has one group, also after partial groups were sorted and merged.
func TestManyGroups(t *testing.T) {
	rng := rand.New(rand.NewPCG(testutil.Seed(t), 0))
	by, err := ParseGrouping(parse(t, `{"_id":"$k","min":{"$min":"$v"},"n":{"$sum":1},"max":{"$max":"$v"},"avg":{"$avg":"$v"}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, keys := range []int{1, 7, 300, 3 * maxWritten} {
		docs, counts := keyedDocuments(t, rng, 3*keys, keys)
		direct, merged, part := by.Begin(), by.Begin(), by.Begin()
		for i, d := range docs {
			if err := errors.Join(direct.Add(d, doc.Meta{}), part.Add(d, doc.Meta{})); err != nil {
				t.Fatal(err)
			}
			if rng.IntN(keys) == 0 {
				part.Sort()
			}
			if rng.IntN(keys) > 0 && i < len(docs)-1 {
				continue
			}
			for n := range part.Len() {
				if err := merged.Merge(part.Partial(nil, n)); err != nil {
					t.Fatal(err)
				}
			}
			if err := part.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		if direct.Len() != len(counts) || merged.Len() != len(counts) {
			t.Fatalf("%d keys have %d groups, and %d after merging", len(counts), direct.Len(), merged.Len())
		}
		direct.Sort()
		merged.Sort()
		for i := range direct.Len() {
			var got struct {
				ID          any `json:"_id"`
				N, Min, Max int
				Avg         float64
			}
			text := doc.Form2.AppendJSON(nil, direct.Result(i))
			if err := json.Unmarshal(text, &got); err != nil {
				t.Fatal(err)
			}
			key, _ := json.Marshal(got.ID)
			if got.N != counts[string(key)] || got.Min != got.Max || got.Avg != float64(got.Min) || !merged.Result(i).Equal(direct.Result(i)) {
				t.Fatalf("got %s, and %s after merging; want the count %d", text, merged.Result(i), counts[string(key)])
			}
		}
	}
}

// A large $group begins and merges about as many partial groups as it reads documents.
func TestGroupsShareAllocations(t *testing.T) {
	by, err := ParseGrouping(parse(t, `{"_id":"$k","n":{"$sum":1},"avg":{"$avg":"$v"}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	const n = 100_000
	var docs []doc.Raw
	for i := range n {
		docs = append(docs, parse(t, fmt.Sprintf(`{"k":%d,"v":1}`, i)))
	}
	allocations := testing.AllocsPerRun(1, func() {
		part, all := by.Begin(), by.Begin()
		var partial []byte
		for i, d := range docs {
			err = cmp.Or(err, part.Add(d, doc.Meta{}))
			partial = part.Partial(partial[:0], i)
			err = cmp.Or(err, all.Merge(partial))
		}
	})
	if err != nil || allocations > n/5 && !race.Enabled {
		t.Errorf("%d groups take %.0f allocations: %v", n, allocations, err)
	}
}
