package query

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

const incrementalGroup = `{"_id":"$k","n":{"$count":{}},"sum":{"$sum":"$v"},"avg":{"$avg":"$v"}}`

func incrementalValue(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := fromJSON([]byte(text))
	if err != nil {
		t.Fatal(text, err)
	}
	return raw
}

func incrementalOf(t testing.TB) *Incremental {
	t.Helper()
	g, err := ParseIncremental(incrementalValue(t, incrementalGroup), Options{})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// After any additions and removals, a group has the bytes that $group computes from the remaining documents.
func TestIncrementalEqualsRecomputation(t *testing.T) {
	g := incrementalOf(t)
	ints := []string{`1`, `-7`, `2147483647`, `{"$numberLong":"5"}`, `"text"`, `null`, `[1]`}
	pools := [][]string{
		append([]string{`9223372036854775807`, `-9223372036854775807`}, ints...),
		append([]string{`0.1`, `0.7`, `-0.3`, `1e9`, `0.0`, `123456.789`}, ints...),
		append([]string{`{"$numberDecimal":"0.10"}`, `{"$numberDecimal":"-19.999"}`, `{"$numberDecimal":"1E+3"}`}, ints...),
		{`1`, `0.5`, `{"$numberDecimal":"2.50"}`, `{"$numberDouble":"NaN"}`, `{"$numberDouble":"Infinity"}`, `{"$numberDecimal":"-Infinity"}`},
	}
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 1))
		pool, state := pools[int(seed)%len(pools)], g.NewGroup()
		var docs []doc.Raw
		for range 60 {
			d := incrementalValue(t, fmt.Sprintf(`{"k":%s,"v":%s}`, []string{"1", "1.0"}[r.IntN(2)], pool[r.IntN(len(pool))]))
			change := state.Add
			if len(docs) > 0 && r.IntN(5) < 2 {
				i := r.IntN(len(docs))
				d, change = docs[i], state.Remove
				docs = slices.Delete(docs, i, i+1)
			} else {
				docs = append(docs, d)
			}
			row, err := g.Row(d, doc.Meta{})
			if err != nil {
				t.Fatal(err)
			}
			change(row)
			if state, err = g.LoadGroup(state.AppendState(nil)); err != nil {
				t.Fatal(err)
			}
			if state.Empty() != (len(docs) == 0) {
				t.Fatalf("seed %d: Empty is %v with %d documents", seed, state.Empty(), len(docs))
			}
			if len(docs) == 0 {
				continue
			}
			again := g.by.Begin()
			for _, d := range docs {
				if err := again.Add(d, doc.Meta{}); err != nil {
					t.Fatal(err)
				}
			}
			if got, want := state.Result(), again.Result(0); !bytes.Equal(got, want) {
				t.Fatalf("seed %d: got %s, want %s", seed, doc.Form2.AppendJSON(nil, got), doc.Form2.AppendJSON(nil, want))
			}
		}
	}
}

func TestIncrementalDoesNotDrift(t *testing.T) {
	g := incrementalOf(t)
	row := func(v string) GroupRow {
		row, err := g.Row(incrementalValue(t, `{"v":`+v+`}`), doc.Meta{})
		if err != nil {
			t.Fatal(err)
		}
		return row
	}
	state := g.NewGroup()
	state.Add(row("0.1"))
	stored := state.AppendState(nil)
	passing := []string{"1e300", "1e100", "1.7e308", "1.7e308", "5e-324", `{"$numberDecimal":"1E+6000"}`}
	for _, v := range passing {
		state.Add(row(v))
	}
	state.Result()
	for _, v := range passing {
		state.Remove(row(v))
	}
	want := incrementalValue(t, `{"_id":null,"n":1,"sum":0.1,"avg":0.1}`)
	if got := state.Result(); !bytes.Equal(got, want) || !bytes.Equal(state.AppendState(nil), stored) {
		t.Errorf("got %s", doc.Form2.AppendJSON(nil, got))
	}
}

func TestIncrementalRejects(t *testing.T) {
	for _, group := range []string{`{"_id":null,"m":{"$max":"$v"}}`, `{"_id":{"$rand":{}}}`, `{"_id":"$$NOW"}`} {
		_, err := ParseIncremental(incrementalValue(t, group), Options{})
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != api.CodeNotLive {
			t.Errorf("%s: %v", group, err)
		}
	}
	if _, err := incrementalOf(t).LoadGroup([]byte{groupStateVersion + 1}); !errors.Is(err, ErrNewer) {
		t.Errorf("a newer state: %v", err)
	}
}

func FuzzLoadGroup(f *testing.F) {
	g := incrementalOf(f)
	state := g.NewGroup()
	for _, text := range []string{`{"v":-1.5}`, `{"v":{"$numberDecimal":"2.50"}}`} {
		row, _ := g.Row(incrementalValue(f, text), doc.Meta{})
		state.Add(row)
		f.Add(state.AppendState(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := g.LoadGroup(b); err == nil && !s.Empty() {
			s.Result()
		}
	})
}
