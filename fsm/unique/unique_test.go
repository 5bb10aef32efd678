package unique

import (
	"math"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
)

func raw(t testing.TB, v any) doc.Raw {
	t.Helper()
	r, err := doc.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestValues(t *testing.T) {
	set := SetOf(&placement.Collection{ID: 1, Options: api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"a"}}, {Fields: []string{"b.c", "d"}}}}})
	type D = doc.D
	for _, tc := range []struct {
		name string
		x, y D
		same string // the constraints under which x and y hold one value
	}{
		{"equal", D{"a": "x"}, D{"a": "x", "z": 1}, "0"},
		{"different", D{"a": "x"}, D{"a": "X"}, ""},
		{"int and float", D{"a": 1}, D{"a": 1.0}, "0"},
		{"large int and float", D{"a": int64(1) << 53}, D{"a": float64(1 << 53)}, "0"},
		{"an int between floats", D{"a": int64(1)<<53 + 1}, D{"a": float64(1 << 53)}, ""},
		{"NaN", D{"a": math.NaN()}, D{"a": math.NaN()}, "0"},
		{"null", D{"a": nil}, D{"a": nil}, "0"},
		{"null is not nothing", D{"a": nil}, D{}, ""},
		{"nothing", D{}, D{}, ""},
		{"nothing in a map", D{"b": D{"x": 1}}, D{"b": D{"x": 1}}, ""},
		{"two fields", D{"b": D{"c": 1}, "d": 2}, D{"b": D{"c": 1}, "d": 2}, "1"},
		{"two fields, one differs", D{"b": D{"c": 1}, "d": 2}, D{"b": D{"c": 1}, "d": 3}, ""},
		{"one missing", D{"d": 2}, D{"d": 2}, "1"},
		{"one missing, one null", D{"d": 2}, D{"d": 2, "b": D{"c": nil}}, ""},
		{"the other missing", D{"d": 2}, D{"b": D{"c": 2}}, ""},
		{"fields do not run into each other", D{"b": D{"c": "x"}, "d": "yz"}, D{"b": D{"c": "xy"}, "d": "z"}, ""},
		{"zero bytes", D{"b": D{"c": "x\x00"}, "d": "y"}, D{"b": D{"c": "x"}, "d": "\x00y"}, ""},
		{"constraints do not meet", D{"a": 1}, D{"b": D{"c": 1}}, ""},
		{"maps whatever their order", D{"a": D{"p": 1, "q": 2}}, D{"a": D{"q": 2, "p": 1}}, "0"},
		{"bytes are no string", D{"a": []byte("x")}, D{"a": "x"}, ""},
	} {
		same := ""
		for _, x := range set.Values("u", raw(t, tc.x)) {
			if len(x.Entry) > 64 || !utf8.ValidString(x.Entry) {
				t.Errorf("%s: entry %q", tc.name, x.Entry)
			}
			for _, y := range set.Values("u", raw(t, tc.y)) {
				if x.Entry == y.Entry {
					same += string(rune('0' + x.Constraint))
				}
			}
		}
		if same != tc.same {
			t.Errorf("%s: one value under %q, want %q", tc.name, same, tc.same)
		}
	}
	if held := set.Values("u", nil); held != nil {
		t.Errorf("no document holds %v", held)
	}
}

func TestTouches(t *testing.T) {
	set := SetOf(&placement.Collection{ID: 1, Options: api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"a"}}, {Fields: []string{"b.c", "d"}}}}})
	for path, want := range map[string]bool{"a": true, "a.x": true, "ab": false, "b": true, "b.c": true, "b.c.0": true, "b.cc": false, "b.x": false, "d": true, "e": false} {
		if got := set.Touches([]string{"zz", path}); got != want {
			t.Errorf("%s: %v", path, got)
		}
	}
}

func TestNumbers(t *testing.T) {
	for _, c := range []placement.CollectionID{1, 1<<30 - 1} {
		if e := Entries(c); IsEntries(c) || !IsEntries(e) || OfFields(e) != c || OfFields(c) != c || e == c {
			t.Errorf("collection %d, its entries %d", c, e)
		}
	}
	if SetOf(&placement.Collection{}) != nil {
		t.Error("constraints of a collection that has none")
	}
}

// An entry is a document as any other, and names its holder whatever the ID.
func TestBody(t *testing.T) {
	typed := func(json string) string {
		v, err := doc.Form2.FromJSON([]byte(json))
		if err != nil {
			t.Fatal(err)
		}
		id, err := doc.IDOf(v)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	for _, id := range []string{"u1", strings.Repeat("x", doc.MaxIDBytes), doc.EmptyID, "\x00", "ä", typed("5"), typed("1.5"), typed(`{"$oid":"507f1f77bcf86cd799439011"}`), typed(`{"b":1,"a":"x"}`), typed("null")} {
		b := Body(id)
		form := doc.Form1
		if doc.IsTypedID(id) {
			form = doc.Form2
		}
		if err := doc.CheckBody(b, doc.Limits{MaxBytes: api.DefaultDocumentSize, MaxDepth: api.MaxDepth, Form: form}); err != nil {
			t.Error(err)
		}
		if holder, ok := Holder(b); !ok || holder != id {
			t.Errorf("%q came back as %q, %v", id, holder, ok)
		}
	}
	for _, b := range []doc.Raw{nil, raw(t, doc.D{}), raw(t, doc.D{"holder": []any{1}}), raw(t, doc.D{"holder": "x", "y": 1})} {
		if holder, ok := Holder(b); ok {
			t.Errorf("% x names %q", b, holder)
		}
	}
}

// What is said of a value is short, whatever it is.
func TestText(t *testing.T) {
	long := strings.Repeat("ä", 300)
	path := strings.Repeat("p", 200)
	set := SetOf(&placement.Collection{ID: 1, Options: api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"a", "b"}}, {Fields: []string{path, "x", "y", "z"}}}}})
	for want, d := range map[string]doc.D{
		`a "x", b 1`:                   {"a": "x", "b": 1},
		`a (missing), b null`:          {"b": nil},
		`a {"$bytes":"eA=="}, b "1\n"`: {"a": []byte("x"), "b": "1\n"},
	} {
		if got := set.Text(0, raw(t, d)); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	for _, d := range []doc.D{{"a": long, "b": long}, {path: long, "x": long, "y": []any{long}, "z": long}, {path: make([]byte, 1000)}} {
		for n := range 2 {
			if got := set.Text(n, raw(t, d)); len(got) > 240 || !utf8.ValidString(got) {
				t.Errorf("%d bytes: %s", len(got), got)
			}
		}
	}
}

// A document has a value for each combination of its fields' values, and a long one may be in all of them. A node
// must not need a thousand times the document's memory to find out that it cannot be.
func TestLongCombinations(t *testing.T) {
	x := placement.IndexOf(&api.IndexInfo{ID: 1, Spec: api.IndexSpec{Name: "x", Unique: true, Fields: []api.IndexField{{Path: "text"}, {Path: "tags"}}}})
	set := SetOf(&placement.Collection{ID: 1, Indexes: []placement.Index{x}})
	tags := make([]any, 1000)
	for i := range tags {
		tags[i] = i
	}
	if no := set.Check("x", raw(t, doc.D{"text": strings.Repeat("x", 10_000), "tags": tags}), placement.LatestLevel); no != "" {
		t.Error(no)
	}
	long := raw(t, doc.D{"text": strings.Repeat("x", 300_000), "tags": tags})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	no := set.Check("x", long, placement.LatestLevel)
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; used > 64<<20 || no == "" {
		t.Errorf("%d MiB for a document of %d bytes: %q", used>>20, len(long), no)
	}
	if no := set.Check("x", raw(t, doc.D{"text": strings.Repeat("x", 15<<20)}), placement.LatestLevel); no != "" {
		t.Error(no)
	}
}

func TestValuesOfLargeArrays(t *testing.T) {
	array := func(n int) []any {
		all := make([]any, n)
		for i := range all {
			all[i] = i
		}
		return all
	}
	for _, version := range []uint32{index.Version1, index.Version2} {
		c := &placement.Collection{ID: 1}
		for i, path := range []string{"a", "b"} {
			spec := api.IndexSpec{Name: path, Unique: true, Version: version, Fields: []api.IndexField{{Path: path}}}
			c.Indexes = append(c.Indexes, placement.IndexOf(&api.IndexInfo{ID: uint32(i + 1), Spec: spec}))
		}
		set := SetOf(c)
		for _, sizes := range []struct {
			a, b  int
			level placement.Level
			fits  bool
		}{
			{index.MaxKeys, index.MaxKeys, placement.Level4, true},
			{index.MaxKeys + 1, 1, placement.Level4, false},
			{index.MaxValues, index.MaxKeys, placement.Level5, true},
			{index.MaxValues + 1, 1, placement.Level5, false},
			{index.MaxValues, index.MaxKeys + 1, placement.Level5, false},
		} {
			body := raw(t, doc.D{"a": array(sizes.a), "b": array(sizes.b)})
			if why := set.Check("x", body, sizes.level); (why == "") != sizes.fits {
				t.Errorf("version %d, %+v: %q", version, sizes, why)
			}
			if sizes.fits && len(set.Values("x", body)) != sizes.a+sizes.b {
				t.Errorf("version %d, %+v: values are missing", version, sizes)
			}
		}
	}
}
