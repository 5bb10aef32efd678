package expand

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

const splitName = `"forward":{"first":{"$first":{"$split":["$name"," "]}},"last":{"$last":{"$split":["$name"," "]}},"address.zip":{"$toInt":"$zip"}},
	"reverse":{"name":{"$concat":["$first"," ","$last"]},"zip":{"$toString":"$address.zip"}}`

func value(t testing.TB, text string) doc.Raw {
	t.Helper()
	v, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func expansion(t testing.TB, keep string) *Expansion {
	t.Helper()
	x, err := Parse(value(t, `{"keep":"`+keep+`",`+splitName+`}`))
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func write(t testing.TB, x *Expansion, stored, next doc.Raw) (doc.Raw, error) {
	body, err := x.Sync(t.Context(), "id", stored, next)
	if err != nil {
		return nil, err
	}
	return x.Mark(stored, body), nil
}

// edit sets the fields of an object in a body. null removes one.
func edit(t testing.TB, body doc.Raw, fields string) doc.Raw {
	for it := value(t, fields).Iter(); it.Next(); {
		if p := path(strings.Split(string(it.Key()), ".")); it.Value().IsNull() {
			body = p.remove(body)
		} else {
			body, _ = p.set(body, it.Value(), nil)
		}
	}
	return body
}

func TestWrites(t *testing.T) {
	x := expansion(t, "both")
	synced := func(text string) doc.Raw {
		body, _ := write(t, x, nil, value(t, text))
		return body
	}
	ada, mary, pending := synced(`{"name":"Ada King"}`), synced(`{"first":"Mary Ann","last":"Evans"}`), value(t, `{"name":"Ada King","zip":"x"}`)
	for _, tc := range []struct {
		name, keep   string
		stored, next doc.Raw
		want         string
	}{
		{"old insert", "both", nil, value(t, `{"a":1,"name":"Ada King","zip":"7","z":1}`), `{"a":1,"first":"Ada","last":"King","name":"Ada King","address":{"zip":7},"zip":"7","z":1}`},
		{"new insert", "both", nil, value(t, `{"first":"Ada","last":"King"}`), `{"name":"Ada King","first":"Ada","last":"King"}`},
		{"neither shape", "both", ada, value(t, `{"a":1}`), `{"a":1}`},
		{"both shapes agree", "both", ada, value(t, `{"name":"A B","first":"A","last":"B"}`), `{"name":"A B","first":"A","last":"B"}`},
		{"both shapes disagree", "both", ada, value(t, `{"name":"A B","first":"C","last":"D"}`), `do not agree`},
		{"old update", "both", ada, edit(t, ada, `{"name":"A B"}`), `{"first":"A","last":"B","name":"A B"}`},
		{"new update", "both", ada, edit(t, ada, `{"last":"B"}`), `{"first":"Ada","last":"B","name":"Ada B"}`},
		{"unset", "both", ada, edit(t, ada, `{"name":null}`), `{}`},
		{"an old replacement keeps what it has not changed", "both", mary, value(t, `{"name":"Mary Ann Evans","zip":"1"}`), `{"first":"Mary Ann","last":"Evans","name":"Mary Ann Evans","address":{"zip":1},"zip":"1"}`},
		{"old replacement with a stale copy", "both", mary, edit(t, ada, `{"name":"A B"}`), `{"first":"A","last":"B","name":"A B"}`},
		{"new replacement with a stale copy", "both", mary, edit(t, ada, `{"first":"A"}`), `{"first":"A","last":"King","name":"A King"}`},
		{"saved twice", "both", synced(`{"name":"A B"}`), edit(t, ada, `{"name":"A B"}`), `{"first":"A","last":"B","name":"A B"}`},
		{"a copy without the marker", "both", ada, value(t, `{"first":"Ada","last":"King","name":"A B"}`), `{"first":"A","last":"B","name":"A B"}`},
		{"before the backfill", "both", value(t, `{"name":"Ada King"}`), value(t, `{"name":"Ada King","first":"A"}`), `{"last":"King","name":"A King","first":"A"}`},
		{"a bad value does not block other writes", "both", pending, edit(t, pending, `{"a":1}`), `{"name":"Ada King","zip":"x","a":1}`},
		{"it fails the backfill", "both", pending, pending, `computing address.zip`},
		{"the new name is taken", "both", value(t, `{"name":"A B","first":1}`), value(t, `{"name":"A B","first":1}`), `do not agree`},
		{"array", "both", nil, value(t, `{"address":[{"zip":1}]}`), `leads through an array`},
		{"scalar parent", "both", nil, value(t, `{"address":"here","zip":"1"}`), `not an object`},
		{"contract", "new", ada, ada, `{"first":"Ada","last":"King"}`},
		{"late old write", "new", value(t, `{"first":"Ada","last":"King"}`), value(t, `{"first":"Ada","last":"King","name":"A B"}`), `{"first":"A","last":"B"}`},
		{"undo after finish", "old", value(t, `{"address":{"zip":7},"z":1}`), value(t, `{"address":{"zip":7},"z":1}`), `{"zip":"7","z":1}`},
	} {
		x := expansion(t, tc.keep)
		got, err := write(t, x, tc.stored, tc.next)
		switch {
		case err != nil && !strings.Contains(err.Error(), tc.want), err == nil && markerPath.remove(got).String() != tc.want:
			t.Errorf("%s: got %s, %v; want %s", tc.name, got, err, tc.want)
		case err == nil && x.Pending(got) != strings.HasPrefix(tc.name, "a bad value"):
			t.Errorf("%s: %s is pending: %v", tc.name, got, x.Pending(got))
		}
	}
}

// Applications of both versions save copies of any age. The stored document has the last writer's name in
// both shapes.
func TestStaleCopies(t *testing.T) {
	x, rng := expansion(t, "both"), rand.New(rand.NewPCG(1, 2))
	stored, _ := write(t, x, nil, value(t, `{"name":"a a"}`))
	for copies := []doc.Raw{stored}; len(copies) < 2000; copies = append(copies, stored) {
		first, last := string(rune('a'+rng.IntN(3))), string(rune('a'+rng.IntN(3)))
		shapes := []string{fmt.Sprintf(`{"name":"%s %s"}`, first, last), fmt.Sprintf(`{"first":%q,"last":%q}`, first, last)}
		base := copies[rng.IntN(len(copies))]
		if rng.IntN(4) == 0 {
			base = doc.EmptyMap()
		}
		next := edit(t, base, shapes[rng.IntN(2)])
		got, err := write(t, x, stored, next)
		if err != nil || !got.Equal(edit(t, edit(t, got, shapes[0]), shapes[1])) {
			t.Fatalf("%s replaced by %s: %s, %v", stored, next, got, err)
		}
		stored = got
	}
}

func TestInvalidDefinitions(t *testing.T) {
	for text, want := range map[string]string{
		`"forward":{"a":"$a"},"reverse":{"a":"$a"}`:                   "reverse: a overlaps a",
		`"forward":{"a.b":"$a"},"reverse":{"a":"$a.b"}`:               "overlaps",
		`"forward":{},"reverse":{"a":1}`:                              "forward: expected an object",
		`"forward":{"_id":"$a"},"reverse":{"a":"$_id"}`:               "cannot be the name",
		`"forward":{"b":"$c"},"reverse":{"a":"$b"}`:                   "b reads c, which is not a field of reverse",
		`"forward":{"b":"$$ROOT"},"reverse":{"a":"$b"}`:               "$$ROOT",
		`"forward":{"b":"$$CURRENT.c"},"reverse":{"a":"$b"}`:          "forward: b",
		`"forward":{"b":{"$getField":"c"}},"reverse":{"a":"$b"}`:      "forward: b",
		`"forward":{"b":"$$NOW"},"reverse":{"a":"$b"}`:                "forward: b",
		`"forward":{"b":{"$rand":{}}},"reverse":{"a":"$b"}`:           "$rand",
		`"forward":{"b":"$a"},"reverse":{"a":{"$unknown":["$b", 1]}}`: "reverse: a: ",
	} {
		if _, err := Parse(value(t, `{"keep":"both",`+text+`}`)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
