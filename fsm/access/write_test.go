package access

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func bodyOf(t *testing.T, text string) doc.Raw {
	t.Helper()
	if text == "" {
		return nil
	}
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(text, err)
	}
	return raw
}

func writeRules(t *testing.T, rule string) *Rules {
	t.Helper()
	body := bodyOf(t, `{"roles":{"r":`+rule+`}}`)
	if _, err := Parse(body); err != nil {
		t.Fatal(err)
	}
	return bindPolicy(body, "", "r")
}

// guarded returns the body that a write stores.
func guarded(r *Rules, stored, next doc.Raw) (doc.Raw, *api.Error) {
	g := r.Guard("d", api.Document{ID: "d", Body: stored}, 1)
	body, e := g.Merge(next, 200)
	if e == nil {
		e = g.Admit(body)
	}
	return body, e
}

func TestGuard(t *testing.T) {
	const (
		own    = `{"read":{"o":"$$user.id"},"write":{"o":"$$user.id","done":{"$ne":true}},"readOnly":["o","rank"]}`
		hidden = `{"hidden":["h","a.h"]}`
		masked = `{"masked":[{"path":"m","keepLast":2},"a.m"]}`
	)
	long := strings.Repeat("x", 120)
	for _, tc := range []struct{ rule, stored, next, want string }{
		{own, ``, `{"o":"ada"}`, `{"o":"ada"}`},
		{own, ``, `{"o":"bob"}`, `would store`},
		{own, ``, `{"o":"ada","rank":1}`, `setting the field rank`},
		{own, `{"o":"bob"}`, `{"o":"ada"}`, `the ID is taken`},
		{own, `{"o":"bob"}`, `{"o":"bob"}`, `would store`},
		{own, `{"o":"ada"}`, `{"o":"ada","done":true}`, `would store`},
		{own, `{"o":"ada","done":true}`, `{"o":"ada"}`, `changing this document`},
		{own, `{"o":"ada","done":true}`, ``, `changing this document`},
		{own, `{"o":"ada","rank":1}`, `{"o":"ada"}`, `changing the field rank`},
		{own, `{"o":"ada","rank":{"x":1,"y":2}}`, `{"rank":{"y":2,"x":1},"o":"ada"}`, `{"rank":{"x":1,"y":2},"o":"ada"}`},
		{`{"readOnly":["a.r"]}`, `{"a":[{"r":1},{}]}`, `{"a":[{},{"r":1}]}`, `changing the field a.r`},
		{`{"readOnly":["r"]}`, `{"r":1}`, `{"r":1.0,"x":1}`, `{"r":1,"x":1}`},

		{hidden, `{"x":1,"h":2,"y":3}`, `{"x":4,"y":5}`, `{"x":4,"h":2,"y":5}`},
		{hidden, `{"h":2}`, `{"h":2}`, `changing the field h`},
		{hidden, ``, `{"a":[[{"h":1}]]}`, `setting the field a.h`},
		{hidden, `{"a":{"h":1,"x":2}}`, `{}`, `{"a":{"h":1}}`},
		{hidden, `{"a":{"x":2}}`, `{}`, `{"a":{}}`},
		{hidden, `{"a":{"x":2}}`, `{"a":1}`, `change its type`},
		{hidden, `{"a":[1,2]}`, `{"a":[2]}`, `{"a":[2]}`},
		{hidden, `{"a":[{"x":1,"h":1},{"x":2,"h":2}]}`, `{"a":[{"x":1},{"x":3},{"x":4}]}`, `{"a":[{"x":1,"h":1},{"x":3,"h":2},{"x":4}]}`},
		{hidden, `{"a":[{"x":1,"h":1},{"x":2,"h":2}]}`, `{"a":[{"x":2},{"x":1}]}`, `removed or moved`},
		{hidden, `{"a":[{"x":1},{"x":2}]}`, `{"a":[{"x":1}]}`, `removed or moved`},
		{hidden, `{"a":[{"x":1,"h":1},{"x":3,"h":3}]}`, `{"a":[{"x":1},{"x":2},{"x":3}]}`, `removed or moved`},
		{hidden, `{"a":[{"x":1,"y":1,"h":1}]}`, `{"a":[{"x":0},{"y":1.0,"x":1}]}`, `removed or moved`},
		{hidden, `{"a":[[{"x":1,"h":1}]]}`, `{"a":[[{"x":0},{"x":1}]]}`, `removed or moved`},
		{hidden, `{"a":[{"x":1,"h":1}]}`, `{"a":[{"x":1},{"x":1}]}`, `{"a":[{"x":1,"h":1},{"x":1}]}`},
		{hidden, `{"a":[{"x":1}]}`, `{}`, `cannot be removed`},
		{hidden, `{"h":"` + long + `"}`, `{"x":"` + long + `"}`, `more than 200 bytes`},

		{masked, `{"m":"secret"}`, `{"m":"****et","x":1}`, `{"m":"secret","x":1}`},
		{masked, `{"m":"secret"}`, `{"m":"****ld"}`, `{"m":"secret"}`},
		{masked, `{"m":"secret"}`, `{"m":"new"}`, `{"m":"new"}`},
		{masked, `{"m":"secret"}`, `{}`, `{}`},
		{masked, `{"a":[{"m":1},{"m":2}]}`, `{"a":[{"m":"****"},{"m":"****"},{"m":3}]}`, `{"a":[{"m":1},{"m":2},{"m":3}]}`},
		{masked, `{"a":[{"m":1}]}`, `{"a":[{"m":2},{"m":"****"}]}`, `removed or moved`},
		{masked, `{"a":[{"m":1}]}`, `{"a":[{"m":2},{"m":"****","edited":true}]}`, `removed or moved`},
		{`{"masked":["m"],"readOnly":["m"]}`, `{"m":"secret"}`, `{"m":"secret"}`, `changing the field m`},
		{`{"masked":["m"],"readOnly":["m"]}`, `{"m":"secret"}`, `{"m":"****"}`, `{"m":"secret"}`},
		{`{"masked":["m"],"hidden":["m.h"]}`, `{"m":{"h":1}}`, `{"m":{}}`, `changing the field m`},
	} {
		body, e := guarded(writeRules(t, tc.rule), bodyOf(t, tc.stored), bodyOf(t, tc.next))
		if e != nil && !strings.Contains(e.Message, tc.want) || e == nil && !body.Equal(bodyOf(t, tc.want)) {
			t.Errorf("%s: %s over %s: %s, %v; want %s", tc.rule, tc.next, tc.stored, body, e, tc.want)
		}
	}
}

// Two documents that look the same get the same outcome, and keep their hidden values.
func TestGuardRevealsAndErasesNothing(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, 0))
	r := writeRules(t, `{"hidden":["h","a.h","a.a.h"],"masked":["a.m"],"readOnly":["a.r"]}`)
	// value returns a random value, without the hidden fields and with them.
	var value func(depth int) (bare, full string)
	value = func(depth int) (string, string) {
		switch kind := rng.IntN(4); {
		case depth > 2 || depth > 0 && kind == 0:
			n := fmt.Sprint(rng.IntN(2))
			return n, n
		case depth > 0 && kind == 1:
			var bare, full []string
			for range rng.IntN(3) {
				b, f := value(depth + rng.IntN(2))
				bare, full = append(bare, b), append(full, f)
			}
			return "[" + strings.Join(bare, ",") + "]", "[" + strings.Join(full, ",") + "]"
		}
		var bare, full []string
		if rng.IntN(2) == 0 {
			full = append(full, `"h":"secret"`)
		}
		for _, name := range []string{"a", "m", "r"} {
			if b, f := value(depth + 1); name == "a" && rng.IntN(4) > 0 {
				bare, full = append(bare, `"a":`+b), append(full, `"a":`+f)
			} else if rng.IntN(5) == 0 {
				bare, full = append(bare, `"`+name+`":1`), append(full, `"`+name+`":1`)
			}
		}
		return "{" + strings.Join(bare, ",") + "}", "{" + strings.Join(full, ",") + "}"
	}
	accepted := 0
	for range 3000 {
		bare, full := value(0)
		next, _ := value(0)
		plain, want := guarded(r, bodyOf(t, bare), bodyOf(t, next))
		got, e := guarded(r, bodyOf(t, full), bodyOf(t, next))
		switch {
		case e != nil && e.Code == api.CodeDocumentTooLarge:
		case fmt.Sprint(e) != fmt.Sprint(want) || e == nil && !r.Redact(got).Equal(r.Redact(plain)):
			t.Fatalf("seed %d: %s over %s: %s, %v; without hidden fields: %s, %v", seed, next, full, got, e, plain, want)
		case e == nil && strings.Count(got.String(), "secret") != strings.Count(full, "secret"):
			t.Fatalf("seed %d: %s over %s erases a hidden field: %s", seed, next, full, got)
		case e == nil:
			accepted++
		}
	}
	if accepted < 500 {
		t.Errorf("only %d writes were accepted", accepted)
	}
}
