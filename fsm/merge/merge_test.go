package merge

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/field"
)

func parse(t testing.TB, json string) doc.Raw {
	t.Helper()
	if json == "deleted" {
		return nil
	}
	body, err := doc.Form2.FromJSON([]byte(json))
	if err != nil {
		t.Fatalf("%s: %v", json, err)
	}
	return body
}

func show(value doc.Raw) string {
	if value == nil {
		return "deleted"
	}
	return string(doc.Form2.AppendJSON(nil, value))
}

func mustRules(t testing.TB, specs string) Rules {
	t.Helper()
	rules, err := ParseRules(strings.Fields(specs))
	if err != nil {
		t.Fatal(err)
	}
	return rules
}

func losers(conflicts []Conflict) string {
	var lines []string
	for _, c := range conflicts {
		lines = append(lines, fmt.Sprintf("%s:%s=%s", c.Loser.Cluster, strings.Join(c.Path, "."), show(c.Loser.Value)))
	}
	return strings.Join(lines, " ")
}

// play runs steps that are separated by semicolons, and returns the join of all states:
//
//	a BODY        cluster a writes; later steps have later timestamps
//	a had BODY    it had the document before the link
//	a expires     it deletes the document, which has expired
//	a < b         it receives the state of b
//	rules RULES   the rules change
func play(t testing.TB, script string) State {
	t.Helper()
	var rules Rules
	states := map[string]State{}
	for i, step := range strings.Split(script, ";") {
		cluster, rest, _ := strings.Cut(strings.TrimSpace(step), " ")
		if cluster == "rules" {
			rules = mustRules(t, rest)
		} else if from, ok := strings.CutPrefix(rest, "< "); ok {
			states[cluster], _ = states[cluster].Join(states[from])
		} else if rest == "expires" {
			states[cluster], _ = states[cluster].Record(rules, Write{Dot: Dot{cluster, uint64(i + 1)}, Expired: true})
		} else {
			body, existing := strings.CutPrefix(rest, "had ")
			states[cluster], _ = states[cluster].Record(rules, Write{Dot: Dot{cluster, uint64(i + 1)}, Body: parse(t, body), Existing: existing})
		}
	}
	var all State
	for _, s := range states {
		decoded, err := Decode(s.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		all, _ = all.Join(decoded)
	}
	return all
}

var examples = []struct{ name, script, body, losers string }{
	{"different fields", `a {"x":1,"y":1}; b < a; a {"x":2,"y":1}; b {"x":1,"y":3}`, `{"x":2,"y":3}`, ``},
	{"same field", `a {"x":1}; b < a; a {"x":2}; b {"x":3}`, `{"x":3}`, `a:x=2`},
	{"equal values", `a {"x":"p"}; b < a; a {"x":"q"}; b {"x":"q"}`, `{"x":"q"}`, ``},
	{"equal increments", `a {"x":1}; b < a; a {"x":2}; b {"x":2}`, `{"x":2}`, `a:x=2`},
	{"equal decrements to zero", `a {"x":1}; b < a; a {"x":0}; b {"x":0}`, `{"x":0}`, `a:x=0`},
	{"equal upserts", `a {"x":1}; b {"x":1}`, `{"x":1}`, `a:x=1`},
	{"equal pushes", `a {"l":[]}; b < a; a {"l":[1]}; b {"l":[1]}`, `{"l":[1]}`, `a:l=[1]`},
	{"equal increments under lww", `rules lww; a {"x":1}; b < a; a {"x":2}; b {"x":2}`, `{"x":2}`, `a:={"x":2}`},
	{"equal defaults", `a {}; b < a; a {"l":[],"x":0}; b {"l":[],"x":0}`, `{"l":[],"x":0}`, ``},
	{"equal copies from before the link", `a had {"x":1}; b had {"x":1}; a {"x":1,"y":"p"}`, `{"x":1,"y":"p"}`, ``},
	{"equal increments of such copies", `a had {"x":1}; b had {"x":1}; a {"x":2}; b {"x":2}`, `{"x":2}`, `a:x=2`},
	{"expiry against renewal", `a {"t":1,"x":1}; b < a; a {"t":2,"x":1}; b expires`, `{"t":2,"x":1}`, ``},
	{"expiry after renewal", `a {"t":1}; b < a; a {"t":2}; b expires; b < a; b expires`, `deleted`, ``},
	{"two expiries", `a {"t":1}; b < a; a expires; b expires`, `deleted`, ``},
	{"delete after a lost expiry", `a {"t":1}; b < a; a {"t":2}; b expires; b < a; b deleted; a {"t":3}`, `deleted`, `a:={"t":3}`},
	{"one of two equal values is overwritten", `a {"x":1}; b {"x":1}; c < a; c < b; c {"x":1,"y":1}; b {"x":2}`, `{"x":2,"y":1}`, `a:x=1`},
	{"nested fields", `a {"o":{"x":1}}; b < a; a {"o":{"x":1,"z":2}}; b {"o":{"x":1,"y":3}}`, `{"o":{"x":1,"y":3,"z":2}}`, ``},
	{"object against scalar", `a {"o":{"x":1,"y":1}}; b < a; a {"o":5}; b {"o":{"x":2,"y":1}}`, `{"o":{"x":2,"y":1}}`, `a:o=5`},
	{"scalar against object", `a {"o":{"x":1}}; b < a; b {"o":{"x":2}}; a {"o":5}`, `{"o":5}`, `b:o={"x":2}`},
	{"arrays", `a {"l":[1]}; b < a; a {"l":[1,2]}; b {"l":[1,3]}`, `{"l":[1,3]}`, `a:l=[1,2]`},
	{"field order", `a {"z":1,"m":1}; b < a; a {"z":1,"m":1,"a":1}; b {"z":1,"m":1,"b":1}`, `{"z":1,"m":1,"b":1,"a":1}`, ``},
	{"removed field", `a {"x":1,"y":1}; b < a; a {"y":1}; b {"x":1,"y":2}`, `{"y":2}`, ``},
	{"removal against change", `a {"x":1}; b < a; a {}; b {"x":2}`, `{}`, `b:x=2`},
	{"delete against update", `a {"x":1,"y":1}; b < a; a deleted; b {"x":2,"y":1}`, `deleted`, `b:={"x":2,"y":1}`},
	{"two deletes", `a {"x":1}; b < a; a deleted; b deleted`, `deleted`, ``},
	{"created again", `a {"x":1}; b < a; a deleted; a {"y":1}; b {"x":2}`, `{"y":1}`, `b:={"x":2}`},
	{"delete against unseen insert", `a {"x":1}; b {"y":1}; a deleted`, `{"y":1}`, ``},
	{"delete against a copy from before the link", `a had {"x":1}; b had {"x":1}; a deleted`, `deleted`, `b:={"x":1}`},
	{"later write", `a {"x":1}; b {"x":2}; a < b; a {"x":2,"y":1}`, `{"x":2,"y":1}`, ``},
	{"lww", `rules lww; a {"x":1,"y":1}; b < a; a {"x":2,"y":1}; b {"x":1,"y":3}`, `{"x":1,"y":3}`, `a:={"x":2,"y":1}`},
	{"lww of a field", `rules o=lww; a {"o":{"x":1}}; b {"o":{"y":1},"p":1}`, `{"o":{"y":1},"p":1}`, `a:o={"x":1}`},
	{"preferred", `rules prefer:a y=merge; a {"o":{"x":1},"y":1}; b {"o":{"x":2},"y":2,"z":2}`, `{"o":{"x":1},"y":2,"z":2}`, `b:o.x=2 a:y=1`},
	{"counter", `rules n=counter; a {"n":5}; b < a; a {"n":6}; a {"n":7}; b {"n":15}`, `{"n":17}`, ``},
	{"new counters", `rules o.n=counter; a {"o":{"n":1}}; b {"o":{"n":1}}`, `{"o":{"n":2}}`, ``},
	{"counters from before the link", `rules n=counter; a had {"n":10}; b had {"n":10}; a {"n":11}; b {"n":12}`, `{"n":13}`, ``},
	{"unequal counters from before the link", `rules n=counter; a had {"n":10}; b had {"n":7}; b {"n":8}`, `{"n":11}`, `b:n=8`},
	{"counter is reset", `rules n=counter; a {"n":5}; b < a; a {"n":0}; b {"n":6}`, `{"n":1}`, ``},
	{"counter is removed and set", `rules n=counter; a {"n":5}; b < a; a {}; a {"n":1}; b {"n":6}`, `{"n":1}`, `b:n=6`},
	{"counter becomes text", `rules n=counter; a {"n":5}; b < a; a {"n":"x"}; b {"n":6}`, `{"n":"x"}`, `b:n=6`},
	{"floats are rounded once", `rules n=counter; a {"n":1e100}; b {"n":0.5}; c {"n":-1e100}`, `{"n":0.5}`, ``},
	{"decimals", `rules n=counter; a {"n":{"$numberDecimal":"0.1"}}; b {"n":{"$numberDecimal":"0.2"}}`, `{"n":{"$numberDecimal":"0.3"}}`, ``},
	{"longs", `rules n=counter; a {"n":{"$numberLong":"1"}}; b {"n":2}`, `{"n":{"$numberLong":"3"}}`, ``},
	{"overflow", `rules n=counter; a {"n":9223372036854775807}; b {"n":1}`, `{"n":1}`, `a:n=9223372036854775807`},
	{"set", `rules s=set; a {"s":[1,2]}; b < a; a {"s":[2,3]}; b {"s":[1,2,4]}`, `{"s":[2,4,3]}`, ``},
	{"adding wins", `rules s=set; a {"s":[1]}; b < a; b {"s":[]}; b {"s":[1]}; a {"s":[]}`, `{"s":[1]}`, ``},
	{"min and max", `rules l=min h=max; a {"h":9,"l":1}; b {"h":5,"l":2.5}`, `{"h":9,"l":1}`, ``},
	{"max of different classes", `rules h=max; a {"h":"x"}; b {"h":5}`, `{"h":5}`, `a:h="x"`},
	{"new rules", `a {"n":5,"s":[1,2]}; b < a; rules n=counter s=set; a {"n":6,"s":[2]}; b {"n":6,"s":[1,2,3]}`, `{"n":7,"s":[2,3]}`, ``},
	{"different rules", `a {"n":5}; b < a; a {"n":6}; rules n=counter; b {"n":7}`, `{"n":7}`, `a:n=6`},
}

func TestExamples(t *testing.T) {
	for _, e := range examples {
		t.Run(e.name, func(t *testing.T) {
			s := play(t, e.script)
			if !s.Body().Equal(parse(t, e.body)) || losers(s.Conflicts()) != e.losers {
				t.Errorf("got %s with losers %q, want %s with %q", show(s.Body()), losers(s.Conflicts()), e.body, e.losers)
			}
		})
	}
}

func TestCausalityIgnoresTimestamps(t *testing.T) {
	s, _ := State{}.Record(Rules{}, Write{Dot: Dot{"fast", 1000}, Body: parse(t, `{"x":1}`)})
	later, _ := s.Record(Rules{}, Write{Dot: Dot{"slow", 1}, Body: parse(t, `{"x":2}`)})
	s, _ = s.Join(later)
	if show(s.Body()) != `{"x":2}` || len(s.Conflicts()) != 0 {
		t.Errorf("got %s with losers %q", show(s.Body()), losers(s.Conflicts()))
	}
	if _, changed := s.Record(Rules{}, Write{Dot: Dot{"fast", 1000}, Body: parse(t, `{"x":1}`)}); changed {
		t.Error("a write was recorded twice")
	}
}

func TestCompact(t *testing.T) {
	for _, e := range examples {
		s := play(t, e.script)
		compact, err := Decode(s.Compact().Append(nil))
		if joined, _ := s.Join(compact); err != nil || !compact.Body().Equal(s.Body()) || !same(joined, compact) {
			t.Errorf("%s: %s is compacted to %s, and joined with that %s: %v", e.name, show(s.Body()), show(compact.Body()), show(joined.Body()), err)
		}
	}
}

func TestTombstones(t *testing.T) {
	deleted := play(t, `a had {"x":1}; b < a; b deleted`)
	if deleted.Collectable(Clock{"a": 9, "b": 2}) || !deleted.Collectable(Clock{"a": 1, "b": 3}) || play(t, `a {}`).Collectable(Clock{"a": 9}) {
		t.Error("a state is collectable exactly if it is deleted and stable")
	}
}

func TestPick(t *testing.T) {
	for _, c := range []struct{ body, path, value, want string }{
		{`{"x":1}`, ``, `{"y":1}`, `{"y":1}`},
		{`{"x":1}`, ``, `deleted`, `deleted`},
		{`{"z":1,"o":{"x":1}}`, `o x`, `2`, `{"z":1,"o":{"x":2}}`},
		{`{"a":1,"z":1}`, `m`, `2`, `{"a":1,"m":2,"z":1}`},
		{`{"z":1,"a":1}`, `m`, `2`, `{"z":1,"a":1,"m":2}`},
		{`{"a":1,"z":1}`, `a`, `deleted`, `{"z":1}`},
		{`{"o":1}`, `o x`, `2`, `the object that had the field "x" no longer exists`},
		{`deleted`, `x`, `2`, `the object that had the field "x" no longer exists`},
	} {
		picked, err := Pick(parse(t, c.body), strings.Fields(c.path), parse(t, c.value))
		got := show(picked)
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestParseRules(t *testing.T) {
	for specs, want := range map[string]string{
		"newest":                           "unknown rule",
		"x=prefer:":                        "unknown rule",
		"counter":                          "a rule for a field",
		"a..b=set":                         "field names",
		"=set":                             "field names",
		"x=min x=max":                      "already a rule",
		"lww n=counter":                    "only if the objects",
		"o.n=min o=set":                    "only if the objects",
		strings.Repeat("lww ", MaxRules+1): "the limit",
	} {
		if _, err := ParseRules(strings.Fields(specs)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.30s: got %v, want %q", specs, err, want)
		}
	}
}

func TestDecodeErrors(t *testing.T) {
	encoded := play(t, `rules n=counter; a {"n":1}; b {"n":2}`).Append(nil)
	for n := 1; n < len(encoded); n++ {
		if _, err := Decode(encoded[:n]); !errors.Is(err, field.ErrDamaged) {
			t.Errorf("%d of %d bytes: %v", n, len(encoded), err)
		}
	}
	encoded[0]++
	if _, err := Decode(encoded); !errors.Is(err, field.ErrNewer) {
		t.Errorf("the next format: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	for _, e := range examples {
		f.Add(play(f, e.script).Append(nil))
	}
	rules, body := mustRules(f, "n=counter s=set"), parse(f, `{"n":3,"o":{"x":1},"s":[1]}`)
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Decode(b)
		if err != nil {
			return
		}
		written, _ := s.Record(rules, Write{Dot: Dot{"a", 1 << 60}, Body: body})
		for _, s := range []State{s, written} {
			again, err := Decode(s.Append(nil))
			if err != nil || !again.Body().Equal(s.Body()) {
				t.Fatalf("%s became %s: %v", show(s.Body()), show(again.Body()), err)
			}
		}
	})
}

func FuzzParseRules(f *testing.F) {
	f.Add("prefer:eu n=counter o.s=set o.x=lww")
	body := parse(f, `{"n":3,"o":{"s":[1],"x":{}}}`)
	f.Fuzz(func(t *testing.T, specs string) {
		rules, err := ParseRules(strings.Split(specs, " "))
		if err != nil {
			return
		}
		if s, _ := (State{}).Record(rules, Write{Dot: Dot{"a", 1}, Body: body}); !s.Body().Equal(body) {
			t.Fatalf("recorded %s", show(s.Body()))
		}
	})
}
