package index

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func raw(t testing.TB, json string) doc.Raw {
	t.Helper()
	v, err := doc.FromExtendedJSON([]byte(json), false)
	if err != nil {
		t.Fatalf("%s: %v", json, err)
	}
	return v
}

// spec makes a definition of paths; those with a "-" go down.
func spec(paths ...string) *api.IndexSpec {
	s := &api.IndexSpec{}
	for _, p := range paths {
		path, down := strings.CutPrefix(p, "-")
		s.Fields = append(s.Fields, api.IndexField{Path: path, Descending: down})
	}
	s.Name = s.DefaultName()
	return s
}

// TestKeysStay holds keys that are on disks: they never change.
func TestKeysStay(t *testing.T) {
	sparse := spec("a", "b")
	sparse.Sparse = true
	partial := spec("a")
	partial.Partial = raw(t, `{"b":{"$gte":2}}`)
	many := make([]string, MaxKeys+1)
	for i := range many {
		many[i] = fmt.Sprint(i)
	}
	hashed := spec("a", "b")
	hashed.Fields[0].Hashed = true
	collated := spec("a")
	collated.Collation = raw(t, `{"locale":"en","strength":2}`)
	only, others := spec("$**"), spec("$**")
	only.Projection, others.Projection = raw(t, `{"a.b":1}`), raw(t, `{"a":{"b":0}}`)
	for _, c := range []struct {
		of     *api.IndexSpec
		body   string
		traits Traits
		want   string
	}{
		{spec("a"), `{"a":5}`, 0, "20c10a"},
		{spec("a"), `{"a":5.0}`, Lossy, "20c10a"},
		{spec("-a"), `{"a":5}`, 0, "df3ef5"},
		{spec("a"), `{"a":"x"}`, 0, "28780001"},
		{spec("a"), `{}`, 0, "18"},
		{spec("a"), `{"a":null}`, 0, "18"},
		{spec("a.b"), `{"a":{"b":true}}`, 0, "5001"},
		{spec("a.b"), `{"a":7}`, 0, "18"},
		{spec("a", "-b"), `{"b":"x"}`, 0, "18d787fffe"},
		{spec("a"), `{"a":[2,1,2]}`, Multikey, "20bff8 20c0"},
		{spec("a"), `{"a":[]}`, Multikey | Lossy, "10"},
		{spec("a.b"), `{"a":[{"b":1},{"b":[2]},{}]}`, Multikey, "18 20bff8 20c0"},
		{spec("a.b"), `{"a":[1]}`, Multikey, "18"},
		{spec("a", "b"), `{"a":[1,2],"b":[1,2]}`, Multikey, "20bff820bff8 20bff820c0 20c020bff8 20c020c0"},
		{spec("a"), `{"a":[` + strings.Join(many, ",") + `]}`, Multikey | Overflow, "00"},
		{spec("a"), `{"a":"` + strings.Repeat("x", 2000) + `"}`, Truncated, "28" + strings.Repeat("78", 1023)},
		{sparse, `{"c":1}`, 0, ""},
		{sparse, `{"b":null}`, 0, "1818"},
		{partial, `{"a":1,"b":1}`, 0, ""},
		{partial, `{"a":1,"b":"x"}`, 0, ""},
		{partial, `{"a":1,"b":[1,3]}`, 0, "20bff8"},
		{hashed, `{"a":5,"b":1}`, 0, "80b1d548579c74b4b020bff8"},
		{hashed, `{"a":5.0}`, Lossy, "80b1d548579c74b4b018"},
		{collated, `{"a":"Ähre"}`, 0, "2815ef16b417bd164c00ff00ff00ff2000ff4700ff2000ff2000ff200001"},
		{collated, `{"a":"ähre"}`, 0, "2815ef16b417bd164c00ff00ff00ff2000ff4700ff2000ff2000ff200001"},
		{collated, `{"a":{"b":"x"}}`, Lossy, "3028620001187b00ff00ff00ff20000100"},
		{spec("$**"), `{"a":5,"b":{"c":null,"d":{}}}`, 0, "2861000120c10a 28622e63000118 28622e6400013000"},
		{spec("$**"), `{"a":[1,{"b":2},[3],[]],"c":[]}`, Multikey, "2861000120bff8 28612e62000120c0 2863000110"},
		{spec("a.$**"), `{"a":{"b":1},"c":2}`, 0, "28612e62000120bff8"},
		{spec("a.$**"), `{"a":3}`, 0, "2861000120c104"},
		{only, `{"a":{"b":{"c":1},"d":2},"e":3}`, 0, "28612e622e63000120bff8"},
		{others, `{"a":{"b":{"c":1},"d":2},"e":3}`, 0, "28612e64000120c0 2865000120c104"},
		{spec("$**"), `{}`, 0, ""},
	} {
		x, err := New(c.of)
		if err != nil {
			t.Fatal(err)
		}
		var k Keys
		x.KeysOf(&k, "x", raw(t, c.body))
		var got []string
		for _, key := range k.List() {
			got = append(got, hex.EncodeToString(key))
		}
		if text := strings.Join(got, " "); text != c.want || k.Traits != c.traits {
			t.Errorf("%s of %.80s: keys %.100s and traits %d, want %.100s and %d", c.of.Name, c.body, text, k.Traits, c.want, c.traits)
		}
	}
}

func TestNewRefuses(t *testing.T) {
	long := spec("a")
	long.Partial = raw(t, `{"a":"`+strings.Repeat("x", 2000)+`"}`)
	collated := spec("a")
	collated.Collation = raw(t, `{"locale":"xyz"}`)
	with := func(change func(*api.IndexSpec)) *api.IndexSpec {
		s := spec("a")
		change(s)
		return s
	}
	for want, s := range map[string]*api.IndexSpec{
		"an index has 1 to 16 fields, not 0": {},
		`the field "a" is there twice`:       spec("a", "-a"),
		"a field without a name":             spec(""),
		`the field "a..b" has an empty name`: spec("a..b"),
		`the field "$a" begins with '$'`:     spec("$a"),
		"is found by its value without":      spec("_id"),
		"is the database's":                  spec("_version"),
		"no locale whose order is known":     collated,
		"has no other field":                 spec("$**", "a"),
		"has no descending order":            spec("-$**"),
		"an empty name between":              spec("a..$**"),
		"one hashed field at most, not 2": with(func(s *api.IndexSpec) {
			s.Fields = []api.IndexField{{Path: "a", Hashed: true}, {Path: "b", Hashed: true}}
		}),
		"hashes have no order":               with(func(s *api.IndexSpec) { s.Fields[0].Hashed, s.Fields[0].Descending = true, true }),
		"a unique index has no hashed field": with(func(s *api.IndexSpec) { s.Fields[0].Hashed, s.Unique = true, true }),
		"can neither be unique nor hashed":   with(func(s *api.IndexSpec) { s.Fields[0].Path, s.Unique = "$**", true }),
		"expire after 0 to 2147483647":       with(func(s *api.IndexSpec) { s.Expires, s.ExpireAfter = true, 1<<31 }),
		"expire has one field":               with(func(s *api.IndexSpec) { s.Expires, s.Fields = true, append(s.Fields, api.IndexField{Path: "b"}) }),
		"has a projection":                   with(func(s *api.IndexSpec) { s.Projection = raw(t, `{"a":1}`) }),
		"names the paths to take or those":   with(func(s *api.IndexSpec) { s.Fields[0].Path, s.Projection = "$**", raw(t, `{"a":1,"b":0}`) }),
		"filter has 2006 bytes":              long,
		"it cannot have $in":                 partialOf(t, `{"a":{"$in":[1]}}`),
		"a cannot be compared with an array": partialOf(t, `{"a":[1]}`),
		"fields with constants":              partialOf(t, `{"$or":[{"a":1}]}`),
		"by all paths ($**) includes no":     with(func(s *api.IndexSpec) { s.Fields[0].Path, s.Include = "$**", []string{"a"} }),
		"includes at most 32 fields, not 33": with(func(s *api.IndexSpec) { s.Include = make([]string, 33) }),
		`included field "b" is there twice`:  with(func(s *api.IndexSpec) { s.Include = []string{"b", "c", "b"} }),
		`the field "$b" begins with '$'`:     with(func(s *api.IndexSpec) { s.Include = []string{"$b"} }),
	} {
		if _, err := New(s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", s.DefaultName(), err, want)
		}
	}
}

func partialOf(t *testing.T, json string) *api.IndexSpec {
	s := spec("a")
	s.Partial = raw(t, json)
	return s
}

// TestStored holds what entries store of documents: the index's fields and the included ones, as
// the document has them. It is on disks and never changes.
func TestStored(t *testing.T) {
	plain := spec("a", "b.c")
	plain.Include = []string{"d", "e.f", "b.g", "e.h"}
	hashed := spec("a")
	hashed.Fields[0].Hashed, hashed.Include = true, []string{"b"}
	whole := spec("a.b")
	whole.Include = []string{"a"}
	partial := spec("a")
	partial.Partial, partial.Include = raw(t, `{"b":1}`), []string{"c"}
	long := strings.Repeat("x", MaxStoredBytes)
	for _, c := range []struct {
		of         *api.IndexSpec
		body, want string
	}{
		{spec("a"), `{"a":1}`, ``},
		{plain, `{}`, `{}`},
		{plain, `{"z":1,"e":{"x":1,"h":2.0,"f":null},"a":1.0,"d":[1,{"x":1}]}`, `{"e":{"h":2.0,"f":null},"a":1.0,"d":[1,{"x":1}]}`},
		{plain, `{"b":{"x":1},"e":[{"f":1,"x":2}]}`, `{"b":{},"e":[{"f":1,"x":2}]}`},
		{plain, `{"b":5,"a":{"x":1}}`, `{"b":5,"a":{"x":1}}`},
		{plain, `{"a":"` + long + `"}`, ``},
		{plain, `{"x":"` + long + `"}`, `{}`},
		{hashed, `{"a":1,"b":2}`, `{"b":2}`},
		{whole, `{"a":{"b":1,"c":2}}`, `{"a":{"b":1,"c":2}}`},
		{partial, `{"a":1,"b":2}`, ``},
		{partial, `{"a":1,"b":1}`, `{"a":1}`},
	} {
		x, err := New(c.of)
		if err != nil {
			t.Fatal(err)
		}
		var k Keys
		x.KeysOf(&k, "x", raw(t, `{"a":7,"b":1,"c":3}`)) // which leaves nothing behind
		x.KeysOf(&k, "x", raw(t, c.body))
		var want doc.Raw
		if c.want != "" {
			want = raw(t, c.want)
		}
		if string(k.Stored) != string(want) {
			t.Errorf("%.80s, including %v: stores %x, want %s", c.body, c.of.Include, []byte(k.Stored), c.want)
		}
	}
	body := `{"_id":5.0,"a":[` + strings.Repeat(`"abcdefgh",`, 100) + `1]}`
	x, err := New(plain)
	if err != nil {
		t.Fatal(err)
	}
	var k Keys
	if x.KeysOf(&k, "x", raw(t, body)); string(k.Stored) != string(raw(t, body)) {
		t.Errorf("a body with an ID stores %x", []byte(k.Stored))
	}
	for path, want := range map[string]bool{"a": true, "a.x": true, "b": false, "b.c": true, "b.c.d": true, "b.x": false, "d": true, "e": false, "e.f": true, "z": false} {
		if x.Stores(path) != want {
			t.Errorf("stores %s: %v", path, !want)
		}
	}
	many := make([]string, 500) // entries, which would store them all
	for i := range many {
		many[i] = fmt.Sprint(i)
	}
	if x.KeysOf(&k, "x", raw(t, `{"a":[`+strings.Join(many, ",")+`]}`)); len(k.List()) != 500 || k.Stored != nil {
		t.Errorf("%d entries store %d bytes each", len(k.List()), len(k.Stored))
	}
}
