package index

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
)

func with(s *api.IndexSpec, change func(*api.IndexSpec)) *api.IndexSpec {
	change(s)
	return s
}

// TestVersion2Keys holds keys that are on disks, and the values that a unique index compares where
// those differ.
func TestVersion2Keys(t *testing.T) {
	var pairs []string
	for i := range MaxValues + 1 {
		pairs = append(pairs, fmt.Sprintf(`{"a":%d}`, i))
	}
	for _, c := range []struct {
		of                 *api.IndexSpec
		body, keys, unique string
	}{
		{spec("a", "-_id"), `{"a":2}`, "20c0d787fffe", ""},
		{spec("_id", "a"), `{"_id":2.0}`, "20c018", ""},
		{spec("$_version"), `{"_version":2}`, "20c0", ""},
		{spec("l.a", "l.b"), `{"l":[{"a":1,"b":2},{"a":2},7]}`, "1818 20bff820c0 20c018", ""},
		{spec("l.a", "l.b"), `{"l":[{"a":[1,2],"b":2}]}`, "20bff820c0 20c020c0", ""},
		{spec("l", "l.b"), `{"l":[]}`, "1018", ""},
		{spec("a", "b"), `{"a":[1,2],"b":[2]}`, "20bff820c0 20c020c0", ""},
		{spec("l.a"), `{"l":[` + strings.Join(pairs, ",") + `]}`, "00", ""},
		{spec("l.0.a"), `{"l":[{"a":2}]}`, "18 20c0", "20c0"},
		{with(spec("l.a"), func(s *api.IndexSpec) { s.Sparse = true }), `{"l":[{"a":2},{}]}`, "18 20c0", "20c0"},
		{partialOf(t, `{"a":{"$type":"int"}}`), `{"a":2.0}`, "20c0", "none"},
		{partialOf(t, `{"a":{"$exists":true}}`), `{"a":null}`, "18", ""},
	} {
		c.of.Version = Version2
		x, err := New(c.of)
		if err != nil {
			t.Fatal(err)
		}
		var k Keys
		text := func() string {
			all := []string{}
			for _, key := range k.List() {
				all = append(all, hex.EncodeToString(key))
			}
			return cmp.Or(strings.Join(all, " "), "none")
		}
		if x.KeysOf(&k, "x", raw(t, c.body)); text() != c.keys {
			t.Errorf("%s of %.80s: keys %.100s, want %s", c.of.Name, c.body, text(), c.keys)
		}
		if x.Values(&k, "x", raw(t, c.body)); text() != cmp.Or(c.unique, c.keys) {
			t.Errorf("%s of %.80s: unique values %.100s", c.of.Name, c.body, text())
		}
		r := field.Reader{B: AppendSpec(nil, c.of)}
		if back := ReadSpec(&r); r.End() != nil || !reflect.DeepEqual(&back, c.of) {
			t.Errorf("%+v is read as %+v", c.of, back)
		}
	}
}

func TestOutdated(t *testing.T) {
	unique := func(s *api.IndexSpec) { s.Unique = true }
	collated := func(json string) *api.IndexSpec {
		return with(spec("a"), func(s *api.IndexSpec) { s.Collation = raw(t, json) })
	}
	for s, want := range map[*api.IndexSpec]bool{
		with(spec("a", "b.c"), unique): false, with(spec("l.a", "l.b"), unique): true, spec("l.a", "l.b"): false, with(spec("l.0"), unique): true,
		with(partialOf(t, `{"b":{"$exists":true}}`), unique): true, with(partialOf(t, `{"b":1}`), unique): false,
		collated(`{"locale":"en","numericOrdering":true}`): true, collated(`{"locale":"en","strength":2}`): false,
	} {
		if why := Outdated(s); (why != "") != want {
			t.Errorf("%+v: %q", s, why)
		}
		if s.Version = Version2; Outdated(s) != "" {
			t.Errorf("%+v is outdated", s)
		}
	}
}

// FuzzPartial: any filter is rejected or evaluated.
func FuzzPartial(f *testing.F) {
	f.Add([]byte(raw(f, `{"$or":[{"a.0":{"$in":[1,[2]]}},{"_id":{"$type":[2,"number"],"$exists":1}}]}`)))
	body := raw(f, `{"a":[1,{"0":[2]},[]],"b":null}`)
	f.Fuzz(func(t *testing.T, filter []byte) {
		x, err := New(with(spec("a"), func(s *api.IndexSpec) { s.Partial, s.Version = filter, Version2 }))
		if err != nil {
			return
		}
		var keys, values Keys
		x.KeysOf(&keys, "x", body)
		if x.Values(&values, "x", body); len(values.List()) > len(keys.List()) {
			t.Error("a document is constrained, and queries do not find it")
		}
	})
}
