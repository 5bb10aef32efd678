package mongo

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

func parseJSON(t *testing.T, text string) doc.Raw {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(text), false)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func TestUpdateDescription(t *testing.T) {
	for _, tc := range []struct{ was, is, want, paths string }{
		{`{"_id":1,"a":1,"b":2}`, `{"_id":1,"a":1,"c":3}`, `"updatedFields":{"c":3},"removedFields":["b"],"truncatedArrays":[]`, `{}`},
		{`{"_id":1,"a":{"1":1}}`, `{"_id":1,"a":{"1":2}}`, `"updatedFields":{"a.1":2},"removedFields":[],"truncatedArrays":[]`, `{"a.1":["a","1"]}`},
		{`{"_id":1,"a":[{"1":1,"x":0}]}`, `{"_id":1,"a":[{"1":2,"x":0}]}`, `"updatedFields":{"a.0.1":2},"removedFields":[],"truncatedArrays":[]`, `{"a.0.1":["a",0,"1"]}`},
		{`{"_id":1,"a":[1,2]}`, `{"_id":1,"a":[3,4]}`, `"updatedFields":{"a":[3,4]},"removedFields":[],"truncatedArrays":[]`, `{}`},
		{`{"_id":1,"a.b":1,"l":[1,2,3]}`, `{"_id":1,"l":[1,2]}`, `"updatedFields":{},"removedFields":["a.b"],"truncatedArrays":[{"field":"l","newSize":2}]`, `{"a.b":["a.b"]}`},
	} {
		for want, expanded := range map[string]bool{"{" + tc.want + "}": false, "{" + tc.want + `,"disambiguatedPaths":` + tc.paths + "}": true} {
			got, err := doc.AppendExtendedJSON(nil, describeUpdate(parseJSON(t, tc.was), parseJSON(t, tc.is), "", expanded), doc.Relaxed)
			if err != nil || string(got) != want {
				t.Errorf("from %s to %s:\n got  %s, %v\n want %s", tc.was, tc.is, got, err, want)
			}
		}
	}
}

// The expected descriptions are those of MongoDB 8.
func TestUpdatedFieldsNameWhatWasSet(t *testing.T) {
	was := parseJSON(t, `{"a":{"x":1,"y":2,"z":{"p":1,"q":2}},"l":[1,2,3],"e":[],"m":[{"k":1,"v":{"a":1}},{"k":2,"v":{"a":1}}],"n":1}`)
	for _, tc := range []struct{ update, updated, removed string }{
		{`{"$set":{"a":{"x":2,"y":2}}}`, `{"a":{"x":2,"y":2}}`, ``},
		{`{"$set":{"a.x":1,"n":2}}`, `{"n":2}`, ``},
		{`{"$set":{"a.z":{"p":1,"q":3}}}`, `{"a.z":{"p":1,"q":3}}`, ``},
		{`{"$set":{"b.c.d":1}}`, `{"b":{"c":{"d":1}}}`, ``},
		{`{"$set":{"a.w.d":1}}`, `{"a.w":{"d":1}}`, ``},
		{`{"$push":{"l":4}}`, `{"l.3":4}`, ``},
		{`{"$push":{"e":4}}`, `{"e":[4]}`, ``},
		{`{"$push":{"l":{"$each":[4,5]}}}`, `{"l.3":4,"l.4":5}`, ``},
		{`{"$push":{"l":{"$each":[4],"$slice":-3}}}`, `{"l":[2,3,4]}`, ``},
		{`{"$push":{"l":{"$each":[4],"$slice":9}}}`, `{"l.3":4}`, ``},
		{`{"$push":{"l":{"$each":[4],"$sort":1}}}`, `{"l":[1,2,3,4]}`, ``},
		{`{"$push":{"l":{"$each":[4],"$position":3}}}`, `{"l":[1,2,3,4]}`, ``},
		{`{"$addToSet":{"l":4}}`, `{"l.3":4}`, ``},
		{`{"$pop":{"l":1}}`, `{"l":[1,2]}`, ``},
		{`{"$pull":{"l":3}}`, `{"l":[1,2]}`, ``},
		{`{"$set":{"l.1":7}}`, `{"l.1":7}`, ``},
		{`{"$set":{"l.5":7}}`, `{"l.5":7}`, ``},
		{`{"$unset":{"l.1":1}}`, `{"l.1":null}`, ``},
		{`{"$unset":{"a.z.p":1,"a.z.q":1}}`, `{}`, `"a.z.p","a.z.q"`},
		{`{"$rename":{"a.z":"l"}}`, `{"l":{"p":1,"q":2}}`, `"a.z"`},
		{`{"$inc":{"m.$[].k":1}}`, `{"m":[{"k":2,"v":{"a":1}},{"k":3,"v":{"a":1}}]}`, ``},
		{`{"$set":{"m.1.v":{"a":2}}}`, `{"m.1.v":{"a":2}}`, ``},
		{`[{"$set":{"a.x":5}}]`, `{"a.x":5}`, ``},
	} {
		update := fieldOf(parseJSON(t, `{"u":`+tc.update+`}`), "u")
		u, err := query.ParseUpdate(query.UpdateSpec{Update: update}, nil, query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		is, _, err := u.Apply(was, doc.Meta{ID: "1"})
		if err != nil {
			t.Fatal(err)
		}
		got, _ := doc.AppendExtendedJSON(nil, describeUpdate(was, is, api.ChangedPaths(update), false), doc.Relaxed)
		if want := `{"updatedFields":` + tc.updated + `,"removedFields":[` + tc.removed + `],"truncatedArrays":[]}`; string(got) != want {
			t.Errorf("%s:\n got  %s\n want %s", tc.update, got, want)
		}
	}
}
