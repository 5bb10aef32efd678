package merge

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/impossibledb/idb/client/doc"
)

// TestMain fixes rapid's seed. -rapid.seed and -rapid.checks still override it.
func TestMain(m *testing.M) {
	for name, value := range map[string]string{"rapid.seed": "1", "rapid.nofailfile": "true"} {
		if err := flag.Set(name, value); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

var (
	clusters = []string{"a", "b", "c"}
	ruleSets = []string{"merge", "lww", "prefer:b", "x=lww", "x=counter y.x=counter", "x=set y.x=set", "x=min y=max", "x=prefer:a y=prefer:c"}
)

// world is three clusters with skewed clocks that write one document and exchange states.
type world struct {
	t      *rapid.T
	rules  Rules
	now    uint64
	skew   map[string]uint64
	states map[string]State
	sent   []State    // every state that a cluster has had
	listed []Conflict // at any join
}

func newWorld(t *rapid.T, rules Rules) *world {
	w := &world{t: t, rules: rules, skew: map[string]uint64{}, states: map[string]State{}, sent: []State{{}}}
	for _, c := range clusters {
		w.skew[c] = rapid.Uint64Range(0, 20).Draw(t, "skew")
	}
	return w
}

// run calls write for random clusters, and delivers old and new states in between.
func (w *world) run(write func(cluster string)) {
	for range rapid.IntRange(5, 40).Draw(w.t, "steps") {
		cluster := rapid.SampledFrom(clusters).Draw(w.t, "cluster")
		if rapid.Bool().Draw(w.t, "writes") {
			write(cluster)
		} else {
			age := rapid.IntRange(1, len(w.sent)).Draw(w.t, "age")
			w.keep(cluster, w.join(w.states[cluster], w.sent[len(w.sent)-age]))
		}
	}
}

func (w *world) keep(cluster string, s State) {
	decoded, err := Decode(s.Append(nil))
	if err != nil || !decoded.Body().Equal(s.Body()) {
		w.t.Fatalf("%s is decoded as %s: %v", show(s.Body()), show(decoded.Body()), err)
	}
	w.states[cluster], w.sent = decoded, append(w.sent, s)
}

func (w *world) write(cluster string, body doc.Raw, existing bool) {
	w.now++
	s, _ := w.states[cluster].Record(w.rules, Write{Dot: Dot{cluster, w.now + w.skew[cluster]}, Body: body, Existing: existing})
	if !s.Body().Equal(body) {
		w.t.Fatalf("%s wrote %s and has %s", cluster, show(body), show(s.Body()))
	}
	w.keep(cluster, s)
}

// set writes one field, and leaves the others.
func (w *world) set(cluster, name string, value doc.Raw) {
	body := w.states[cluster].Body()
	if body == nil {
		body = doc.EmptyMap()
	}
	body, err := Pick(body, []string{name}, value)
	if err != nil {
		w.t.Fatal(err)
	}
	w.write(cluster, body, false)
}

func (w *world) join(a, b State) State {
	s, changed := a.Join(b)
	if changed == same(a, s) {
		w.t.Fatalf("Join reports changed=%v", changed)
	}
	if body := s.Body(); body != nil {
		if err := doc.Check(body, doc.Limits{Form: doc.Form2}); err != nil {
			w.t.Fatalf("the merged document: %v", err)
		}
	}
	w.listed = append(w.listed, s.ConflictsSince(a)...)
	return s
}

// result delivers every state in a random order.
func (w *world) result() (s State) {
	for _, o := range rapid.Permutation(w.sent).Draw(w.t, "order") {
		s = w.join(s, o)
	}
	return s
}

func same(a, b State) bool {
	return bytes.Equal(a.Append(nil), b.Append(nil)) && a.Body().Equal(b.Body()) && losers(a.Conflicts()) == losers(b.Conflicts())
}

func TestJoinIsASemilattice(t *testing.T) {
	var values []doc.Raw
	for _, json := range []string{
		`deleted`, `1`, `2`, `7`, `0.1`, `9223372036854775807`, `{"$numberDecimal":"0.3"}`, `"s"`, `null`, `[]`, `[1,2]`, `[3,2,2]`,
		`{}`, `{"x":1}`, `{"x":5,"y":1}`, `{"y":2,"x":[1]}`, `{"x":[2],"z":{"x":1}}`,
	} {
		values = append(values, parse(t, json))
	}
	var all []Rules
	for _, specs := range ruleSets {
		all = append(all, mustRules(t, specs))
	}
	for i, specs := range ruleSets {
		t.Run(specs, rapid.MakeCheck(func(t *rapid.T) {
			w := newWorld(t, all[i])
			w.run(func(cluster string) {
				value := rapid.SampledFrom(values).Draw(t, "value")
				switch action := rapid.IntRange(0, 14).Draw(t, "action"); {
				case action == 14:
					w.keep(cluster, w.states[cluster].Compact())
				case action == 13:
					w.now++
					s, _ := w.states[cluster].Record(w.rules, Write{Dot: Dot{cluster, w.now + w.skew[cluster]}, Expired: true})
					w.keep(cluster, s)
				case action == 12:
					w.rules = rapid.SampledFrom(all).Draw(t, "rules")
				case action > 8 && (value == nil || value.Kind() == doc.KindMap):
					w.write(cluster, value, action > 9)
				default:
					w.set(cluster, []string{"x", "y"}[action%2], value)
				}
			})
			state := rapid.SampledFrom(w.sent)
			for range 5 {
				a, b, c := state.Draw(t, "a"), state.Draw(t, "b"), state.Draw(t, "c")
				switch ab := w.join(a, b); {
				case !same(ab, w.join(b, a)):
					t.Fatal("not commutative")
				case !same(w.join(ab, c), w.join(a, w.join(b, c))):
					t.Fatal("not associative")
				case !same(w.join(a, a), a) || !same(w.join(ab, b), ab):
					t.Fatal("not idempotent")
				}
			}
			if a, b := w.result(), w.result(); !same(a, b) {
				t.Fatalf("two orders of delivery give %s and %s", show(a.Body()), show(b.Body()))
			}
		}))
	}
}

// texts returns the strings in a value.
func texts(value doc.Raw) map[string]bool {
	found := map[string]bool{}
	if s, ok := value.Str(); ok {
		found[s] = true
	}
	for it := value.Iter(); it.Next(); {
		maps.Copy(found, texts(it.Value()))
	}
	return found
}

// Every write has a value of its own. It must be in the result, be replaced by a write that saw it,
// or be listed. A value that a delete saw must not be in the result.
func TestNoWriteDisappears(t *testing.T) {
	for _, specs := range []string{"merge", "lww", "prefer:b", "x=lww", "x=set y=counter"} {
		rules := mustRules(t, specs)
		t.Run(specs, rapid.MakeCheck(func(t *rapid.T) {
			w := newWorld(t, rules)
			missing, deleted := map[string]bool{}, map[string]bool{}
			w.run(func(cluster string) {
				before, token := texts(w.states[cluster].Body()), fmt.Sprint("w", w.now)
				name := rapid.SampledFrom([]string{"x", "y"}).Draw(t, "field")
				switch action := rapid.IntRange(0, 6).Draw(t, "action"); action {
				case 6:
					w.write(cluster, nil, false)
					maps.Copy(deleted, before)
				case 5:
					w.set(cluster, name, nil)
				default:
					shape := []any{token, token, []any{token}, doc.D{"p": token}, doc.D{"q": token}}[action]
					value, _ := doc.Marshal(shape)
					w.set(cluster, name, value)
					missing[token] = true
				}
				after := texts(w.states[cluster].Body())
				maps.DeleteFunc(missing, func(s string, _ bool) bool { return before[s] && !after[s] })
			})
			// Only the current states are joined: older ones would list more losers.
			var result State
			for _, c := range clusters {
				result = w.join(result, w.states[c])
			}
			for s := range texts(result.Body()) {
				if deleted[s] {
					t.Fatalf("%s was deleted and is in %s", s, show(result.Body()))
				}
				delete(missing, s)
			}
			for _, c := range w.listed {
				for s := range texts(c.Loser.Value) {
					delete(missing, s)
				}
			}
			if len(missing) > 0 {
				t.Fatalf("%v disappeared: the result is %s, the losers are %s", missing, show(result.Body()), losers(w.listed))
			}
		}))
	}
}

func TestCountersAndSetsKeepEveryChange(t *testing.T) {
	rules := mustRules(t, "n=counter s=set high=max")
	rapid.Check(t, func(t *rapid.T) {
		type document struct {
			N    int64   `idb:"n"`
			S    []int64 `idb:"s"`
			High int64   `idb:"high"`
		}
		read := func(s State) (d document) {
			if body := s.Body(); body != nil {
				if err := body.Decode(&d); err != nil {
					t.Fatal(err)
				}
			}
			return d
		}
		w := newWorld(t, rules)
		var want document
		w.run(func(cluster string) {
			if rapid.Bool().Draw(t, "compacts") {
				w.keep(cluster, w.states[cluster].Compact())
			}
			d, delta := read(w.states[cluster]), rapid.Int64Range(-50, 50).Filter(func(n int64) bool { return n != 0 }).Draw(t, "delta")
			d.N, want.N = d.N+delta, want.N+delta
			d.High, want.High = max(d.High, delta), max(want.High, delta)
			if delta < 0 && len(d.S) > 0 {
				want.S = slices.DeleteFunc(want.S, func(e int64) bool { return e == d.S[0] })
				d.S = d.S[1:]
			}
			d.S, want.S = append(d.S, int64(w.now)), append(want.S, int64(w.now))
			body, _ := doc.Marshal(d)
			w.write(cluster, body, false)
		})
		got := read(w.result())
		slices.Sort(got.S)
		if got.N != want.N || got.High != want.High || !slices.Equal(got.S, want.S) || len(w.listed) > 0 {
			t.Fatalf("got %+v with losers %q, want %+v", got, losers(w.listed), want)
		}
	})
}

// Without the rule counter, concurrent increments cannot add up. Then a conflict must say so.
func TestLostIncrementIsListed(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, Rules{})
		count := func(s State) int64 {
			value, _ := doc.Field(s.Body(), "n")
			n, _ := value.Int()
			return n
		}
		increments := int64(0)
		w.run(func(cluster string) {
			increments++
			w.set(cluster, "n", doc.AppendInt(nil, count(w.states[cluster])+1))
		})
		if got := count(w.result()); got != increments && len(w.listed) == 0 {
			t.Fatalf("%d increments give %d, and no conflict", increments, got)
		}
	})
}

func TestSizeIsIndependentOfWrites(t *testing.T) {
	rules := mustRules(t, "n=counter s=set")
	states := make([]State, len(clusters))
	size := func(from, to int) (largest int) {
		for n := from; n < to; n++ {
			i := n % len(states)
			body := parse(t, fmt.Sprintf(`{"f%d":1,"n":%d,"s":[%d]}`, n, n%7, n))
			states[i], _ = states[i].Record(rules, Write{Dot: Dot{clusters[i], uint64(n)}, Body: body})
			if n%4 == 0 {
				states[i], _ = states[i].Join(states[(i+1)%len(states)])
			}
			largest = max(largest, len(states[i].Append(nil)))
		}
		return largest
	}
	if early, late := size(1000, 1100), size(1100, 3000); late > early+early/10 {
		t.Errorf("the state grew from %d to %d bytes", early, late)
	}
}
