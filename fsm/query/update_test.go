package query

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// TestUpdates holds every answer against testdata/updates.txt, which also has the
// questions: a document or "none", an update, what goes with it, and the answer. The
// answers were compared with MongoDB's; IDB_TEST_GOLDEN=write writes them anew.
func TestUpdates(t *testing.T) {
	path := filepath.Join("testdata", "updates.txt")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	seen := map[string]int{}
	for i, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
		columns := strings.Split(line, "\t")
		if len(columns) < 4 {
			out.WriteString(line + "\n") // a heading
			continue
		}
		for it := parse(t, columns[1]).Iter(); it.Next(); {
			seen[string(it.Key())]++
		}
		answer := updated(t, columns[0], columns[1], columns[2])
		if answer != columns[3] {
			t.Logf("line %d: %s", i+1, strings.Join(columns[:3], "  "))
			if os.Getenv("IDB_TEST_GOLDEN") != "write" {
				t.Errorf("got  %s\nwant %s", answer, columns[3])
			}
		}
		out.WriteString(strings.Join(columns[:3], "\t") + "\t" + answer + "\n")
	}
	for name := range modifiers {
		if seen[name] < 5 {
			t.Errorf("%s has %d updates in the table", name, seen[name])
		}
	}
	if os.Getenv("IDB_TEST_GOLDEN") == "write" {
		if err := os.WriteFile(path, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// updated answers the changed document, "same", or MongoDB's number of the error.
// with has the filter, the array filters and the collation.
func updated(t *testing.T, before, update, with string) string {
	more := parse(t, with)
	get := func(name string) doc.Raw { v, _ := doc.Field(more, name); return v }
	opts := Options{Foreign: true, Now: time.UnixMilli(1767323045678), Collation: get("collation")}
	filter, err := ParseFilter(get("filter"), opts)
	if err != nil {
		t.Fatal(err)
	}
	u, err := ParseUpdate(UpdateSpec{Update: parse(t, update), ArrayFilters: get("arrayFilters")}, filter, opts)
	if err != nil {
		return mongoNumber(t, update, err)
	}
	if u, err = ReadUpdate(u.Append(nil), filter); err != nil {
		t.Fatal(err)
	}
	if before == "none" {
		id, body, err := u.Insert()
		if err != nil {
			return mongoNumber(t, update, err)
		}
		text, err := doc.IDOf(id)
		if id != nil && err != nil {
			t.Errorf("%s: %v", update, err)
		}
		return stored(t, text, body)
	}
	id, body, err := doc.SplitForeign(parse(t, before))
	if err != nil {
		t.Fatal(err)
	}
	hasID := id != ""
	if !hasID {
		id, _ = doc.IDOf(doc.AppendInt(nil, 1))
	}
	after, changed, err := u.Apply(body, doc.Meta{ID: id, Version: 3})
	switch {
	case err != nil:
		return mongoNumber(t, update, err)
	case !changed:
		if string(after) != string(body) {
			t.Errorf("%s: nothing changed, but the document is another", update)
		}
		return "same"
	case !hasID:
		id = ""
	}
	return stored(t, id, after)
}

func stored(t *testing.T, id string, body doc.Raw) string {
	if err := doc.CheckBody(body, doc.Limits{Form: doc.Form2, DollarNames: true}); err != nil {
		t.Errorf("%s cannot be stored: %v", body, err)
	}
	return string(doc.Form2.AppendJSON(nil, doc.AppendForeign(nil, id, body)))
}

func mongoNumber(t *testing.T, update string, err error) string {
	var e *Error
	if !errors.As(err, &e) || e.Mongo == 0 || e.Text == "" || e.Code == 0 {
		t.Errorf("%s: the error has no number or no text: %v", update, err)
		return err.Error()
	}
	return "error " + strconv.Itoa(int(e.Mongo))
}

// An error says where in the update it lies, and whether another document could fit.
func TestUpdateErrors(t *testing.T) {
	for _, tc := range []struct {
		update, filters string
		code            api.Code
		want            string
	}{
		{`5`, ``, api.CodeBadQuery, `an update is a document such as {"$set": {"age": 36}} or a pipeline, not an int`},
		{`{"$st":{"a":1}}`, ``, api.CodeBadQuery, `$st: "$st" is no operator of updates`},
		{`{"$set":{"a":1},"b":1}`, ``, api.CodeBadQuery, `b: "b" is no operator of updates`},
		{`{"b":1,"$set":{"a":1}}`, ``, api.CodeBadQuery, `$set: the name of a document's field cannot begin with $`},
		{`{"$inc":{"a.b":"x"}}`, ``, api.CodeBadQuery, `$inc.a.b: $inc wants a number, not "x"`},
		{`{"$set":{"a":1},"$inc":{"a.b":1}}`, ``, api.CodeBadQuery, `$inc.a.b: the update also changes "a"`},
		{`{"$push":{"list":{"$each":[1],"$slice":"x"}}}`, ``, api.CodeBadQuery, `$push.list.$slice: $slice wants a whole number, not "x"`},
		{`{"$set":{"list.$[i]":1}}`, ``, api.CodeBadQuery, `$set.list.$[i]: there is no array filter for "i"`},
		{`{"$set":{"list.$[i]":1}}`, `[{"i":{"$gtt":1}}]`, api.CodeBadQuery, `arrayFilters[0].i.$gtt: `},
		{`{"$set":{"a":1}}`, `[{"i":1}]`, api.CodeBadQuery, `no path of the update uses the array filter for "i"`},
		{`[{"$set":{"a":{"$ad":[1,2]}}}]`, ``, api.CodeBadQuery, `pipeline[0].$set.a.$ad: $ad is no operator`},
		{`[{"$unset":"a"},{"$group":{"_id":1}}]`, ``, api.CodeBadQuery, `pipeline[1].$group: a pipeline that changes documents has`},
		{`{"$set":{"_version":1}}`, ``, api.CodeBadQuery, `$set._version: the database keeps _version: write a field of your own as $_version`},
		{`[{"$set":{"_updatedAt":1}}]`, ``, api.CodeBadQuery, `pipeline[0].$set._updatedAt: the database keeps _updatedAt`},
		{`{"_version":"x"}`, ``, api.CodeBadQuery, `field "_version": the database keeps this name`},

		{`{"$inc":{"a":1}}`, ``, api.CodeQueryFailed, `$inc.a: the field is a string, not a number`},
		{`{"$set":{"a.b":1}}`, ``, api.CodeQueryFailed, `$set.a.b: "a" is a string: there can be no field "b" in it`},
		{`{"$set":{"list.$":1}}`, ``, api.CodeQueryFailed, `$set.list.$: the filter did not match an element of an array`},
		{`{"$set":{"_id":"u2"}}`, ``, api.CodeQueryFailed, `$set._id: _id cannot change from "u1" to "u2"`},
		{`{"$unset":{"_id":1}}`, ``, api.CodeQueryFailed, `$unset._id: _id cannot be taken away`},
		{`{"_id":"u2"}`, ``, api.CodeQueryFailed, `_id: _id cannot change from "u1" to "u2"`},
		{`[{"$set":{"b":{"$divide":[1,"$zero"]}}}]`, ``, api.CodeQueryFailed, `pipeline[0].$set.b.$divide: `},
		{`[{"$replaceWith":"$a"}]`, ``, api.CodeQueryFailed, `pipeline[0].$replaceWith: a document can be replaced by a document only`},
	} {
		u, err := ParseUpdate(UpdateSpec{Update: parse(t, tc.update), ArrayFilters: parseIf(t, tc.filters)}, nil, Options{})
		if err == nil {
			_, _, err = u.Apply(parse(t, `{"a":"x","list":[1,2],"zero":0}`), doc.Meta{ID: "u1", Version: 3})
		}
		var e *Error
		if !errors.As(err, &e) || e.Code != tc.code || !strings.HasPrefix(err.Error(), tc.want) {
			t.Errorf("%s\ngot  %v (%+v)\nwant %s (%d)", tc.update, err, e, tc.want, tc.code)
		}
	}
}

func parseIf(t *testing.T, text string) doc.Raw {
	if text == "" {
		return nil
	}
	return parse(t, text)
}

// The database's own fields are seen and never changed; a document's field of such a
// name is written as $_version.
func TestUpdateKept(t *testing.T) {
	const before = `{"_version":"own","a":1}`
	for update, want := range map[string]string{
		`{"$set":{"$_version":"new"}}`:                         `{"_version":"new","a":1}`,
		`{"$unset":{"$_version":1}}`:                           `{"a":1}`,
		`{"$rename":{"a":"$_createdAt"}}`:                      `{"_version":"own","_createdAt":1}`,
		`{"$set":{"_id":"u1","a":2}}`:                          `{"_version":"own","a":2}`,
		`{"b":1}`:                                              `{"b":1}`,
		`{"_id":"u1","_version":3,"$_version":"new","b":1}`:    `{"_version":"new","b":1}`,
		`[{"$set":{"v":"$_version","w":"$$ROOT.a"}}]`:          `{"_version":"own","a":1,"v":3,"w":1}`,
		`[{"$project":{"a":1}},{"$set":{"v":"$_version"}}]`:    `{"a":1,"v":3}`,
		`[{"$replaceWith":{"b":"$_id"}}]`:                      `{"b":"u1"}`,
		`[{"$replaceWith":{"$mergeObjects":["$$ROOT",{}]}}]`:   before,
		`[{"$project":{"_version":0}},{"$unset":["_id"]}]`:     before,
		`[{"$set":{"_id":"u1"}},{"$unset":["a","$_version"]}]`: `{}`,
	} {
		u, err := ParseUpdate(UpdateSpec{Update: parse(t, update)}, nil, Options{})
		if err != nil {
			t.Errorf("%s: %v", update, err)
			continue
		}
		after, changed, err := u.Apply(parse(t, before), doc.Meta{ID: "u1", Version: 3})
		if after.String() != want || changed != (want != before) || err != nil {
			t.Errorf("%s\ngot  %s %v %v\nwant %s", update, after, changed, err, want)
		}
	}
}

// What an update makes is bounded, and the error says so.
func TestUpdateLimits(t *testing.T) {
	long, _ := doc.Form2.Marshal(strings.Repeat("x", 9<<20))
	many, _ := doc.Form2.Marshal(make([]any, 1_000_000))
	deep := doc.Raw(doc.AppendInt(nil, 1))
	for range 60 {
		deep = append(doc.AppendArrayHead(nil, 1), deep...)
	}
	field := func(name string, v doc.Raw) doc.Raw {
		return append(doc.AppendString(doc.AppendMapHead(nil, 1), name), v...)
	}
	paths := doc.Ordered{}
	for i := range 100 {
		paths = append(paths, doc.E{Name: "a.$[].x" + strconv.Itoa(i), Value: 1})
	}
	for _, tc := range []struct {
		before, update doc.Raw
		code           api.Code
		want           string
	}{
		{field("a", long), field("$set", field("b", long)), api.CodeDocumentTooLarge, "the limit is 16777216"},
		{parse(t, `{"a":[1,2,3]}`), field("$set", field("a.$[]", long)), api.CodeDocumentTooLarge, "$set.a.$[]: the document would have"},
		{field("a", long), doc.Raw(marshal(t, []any{doc.Ordered{{Name: "$set", Value: doc.Ordered{{Name: "b", Value: "$a"}}}}})), api.CodeDocumentTooLarge, "the limit is 16777216"},
		{parse(t, `{}`), field("$set", field(strings.Repeat("a.", 50)+"a", deep)), api.CodeTooDeep, "nested deeper than 100"},
		{field("a", many), field("$unset", marshal(t, paths)), api.CodeQueryFailed, "steps for one document"},
		{parse(t, `{}`), field("$set", field(strings.Repeat("a.", 200)+"a", deep)), api.CodeBadQuery, "a path has at most 200 names"},
	} {
		u, err := ParseUpdate(UpdateSpec{Update: tc.update}, nil, Options{})
		if err == nil {
			_, _, err = u.Apply(tc.before, doc.Meta{ID: "u1"})
		}
		var e *Error
		if !errors.As(err, &e) || e.Code != tc.code || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("got %v, want %s", err, tc.want)
		}
	}
}

// An update that lost bytes on its way to another node is refused.
func TestUpdateEncoding(t *testing.T) {
	u, err := ParseUpdate(UpdateSpec{Update: parse(t, `{"$set":{"a.$[i]":1}}`), ArrayFilters: parse(t, `[{"i":{"$gt":"x"}}]`)}, nil, Options{})
	if err != nil {
		t.Fatal(err)
	}
	encoded := u.Append([]byte("x"))[1:]
	for n := range len(encoded) {
		if _, err := ReadUpdate(encoded[:n], nil); !errors.Is(err, ErrDamaged) {
			t.Errorf("%d of %d bytes: %v", n, len(encoded), err)
		}
	}
	if _, err := ReadFilter(encoded); !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
	encoded[0]++
	if _, err := ReadUpdate(encoded, nil); !errors.Is(err, ErrNewer) {
		t.Error(err)
	}
}

// No bytes make a reader panic, and what an update makes can be stored.
func FuzzReadUpdate(f *testing.F) {
	text, err := os.ReadFile(filepath.Join("testdata", "updates.txt"))
	if err != nil {
		f.Fatal(err)
	}
	filter, err := ParseFilter(parse(f, `{"a":1,"_id":{"$exists":true}}`), Options{})
	if err != nil {
		f.Fatal(err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		if columns := strings.Split(line, "\t"); len(columns) == 4 && i%5 == 0 {
			arrays, _ := doc.Field(parse(f, columns[2]), "arrayFilters")
			if u, err := ParseUpdate(UpdateSpec{Update: parse(f, columns[1]), ArrayFilters: arrays}, filter, Options{Now: time.UnixMilli(5)}); err == nil {
				f.Add(u.Append(nil))
			}
		}
	}
	bodies := []doc.Raw{parse(f, `{"a":[1,"x",{"b":[2,null]}],"b":{"c":1.5},"_version":1}`), parse(f, `{"a":1,"x":[{"a":5},{"x":1}]}`), doc.EmptyMap()}
	f.Fuzz(func(t *testing.T, b []byte) {
		u, err := ReadUpdate(b, filter)
		if err != nil {
			return
		}
		if again := u.Append(nil); string(again) != string(b) {
			t.Errorf("%x became %x", b, again)
		}
		storable := func(body doc.Raw, err error) {
			if err != nil {
				return
			}
			if err := doc.CheckBody(body, doc.Limits{Form: doc.Form2, DollarNames: true}); err != nil {
				t.Errorf("%x cannot be stored: %v", body, err)
			}
		}
		for _, body := range bodies {
			after, _, err := u.Apply(body, doc.Meta{ID: "u1", Version: 3})
			storable(after, err)
		}
		_, body, err := u.Insert()
		storable(body, err)
	})
}
