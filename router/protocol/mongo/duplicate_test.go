package mongo

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

func fromJSON(t *testing.T, text string) doc.Raw {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(text), false)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// TestUniqueIndexRefused: who makes a unique index learns which value two documents have, and which
// documents.
func TestUniqueIndexRefused(t *testing.T) {
	index := fromJSON(t, `{"v":2,"key":{"tags":1},"name":"tags_1","unique":true}`)
	there := map[string]doc.Raw{":14": fromJSON(t, `{"tags":["a","b"]}`), "x": fromJSON(t, `{"tags":["c","b"]}`)}
	get := func(id string) doc.Raw { return there[id] }
	for _, tc := range []struct{ why, want, value string }{
		{"await index shop.c: the index tags_1 cannot be: tags b is held by x and by :14 (change one of the documents, then create the index again)",
			`Index build failed: E11000 duplicate key error collection: shop.c index: tags_1 dup key: { tags: "b" } (documents x and 14)`, `{"tags":"b"}`},
		{"tags b is held by :1 and by :2 (change one)", "Index build failed: tags b is held by :1 and by :2 (change one)", ""}, // both are gone
		{"tags has too many values", "Index build failed: tags has too many values", ""},
	} {
		e := refuseUnique("shop.c", index, tc.why, get)
		value := ""
		if e.duplicate != nil {
			value = string(doc.AppendJSON(nil, e.duplicate.value))
		}
		if e.Code != codeDuplicateKey || e.Text != tc.want || value != tc.value {
			t.Errorf("%s\n got  %s %s\n want %s %s", tc.why, e.Text, value, tc.want, tc.value)
		}
	}
}

// The build fails, or the index is dropped, after it has rejected a write and before the response is written.
// Or a policy hides the other document.
func TestDuplicateWithoutIndexOrHolder(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	c.Put("n1", "d.c", "a", routertest.M{"k": 1})
	c.Put("n1", "d.c", "b", routertest.M{"k": 1})
	if x := c.CreateUnique(t, "d.c", api.IndexSpec{Name: "k_1", Fields: []api.IndexField{{Path: "k"}}}); x.Failed == "" {
		t.Fatal("the build has not failed")
	}
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	s, _ := serve(t, Options{Engine: e})
	write := &call{s: s, conn: &conn{}, db: "d", engine: e.SessionOf(t.Context())}
	for name, want := range map[string]string{"k_1": " dup key: { k: 1 }", "gone_1": ", which is being dropped"} {
		rejection := api.Refuse(api.CodeDuplicateValue, "d.c/c: k 1 is held by a (unique index %s)", name)
		got := write.duplicated(t.Context(), "d.c", fromJSON(t, `{"k":1}`), rejection)
		if !strings.Contains(got.Error(), "E11000 duplicate key error collection: d.c index: "+name+want) {
			t.Errorf("%s: %v", name, got)
		}
	}
	hidden := api.Refuse(api.CodeDuplicateValue, "d.c/c: k 1 is held by another document (unique index k_1)")
	got, ok := write.duplicated(t.Context(), "d.c", nil, hidden).(*Error)
	if !ok || got.duplicate == nil || !strings.HasPrefix(got.Text, "E11000") || !strings.Contains(got.Text, "k 1 is held") {
		t.Errorf("an update under a policy: %v", got)
	}
}

// An insert does not read its document first, so the commit can meet the document's own unique value before its ID.
func TestSameDocumentTwice(t *testing.T) {
	c := routertest.NewFakeCluster(t, 3, 8)
	options := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"u"}}}}
	create := &api.CreateCollectionRequest{Name: "d.field", Options: options}
	if err := c.Serve("n1", api.KindCreateCollection, create, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	c.Put("n1", "d.index", "first", routertest.M{"u": "first"})
	c.CreateUnique(t, "d.index", api.IndexSpec{Name: "u_1", Fields: []api.IndexField{{Path: "u"}}})
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
	k := dial(t, addr)
	for _, collection := range []string{"field", "index"} {
		for n := range 16 { // the document's partition comes before that of its value, or after it
			same, other := fmt.Sprintf(`{"_id":%d,"u":%[1]d}`, n), fmt.Sprintf(`{"u":%d}`, 100+n)
			insert := func(documents string) string {
				return k.ask(`{"insert":"` + collection + `","documents":[` + documents + `],"ordered":false,"$db":"d"}`)
			}
			if got := insert(same); strings.Contains(got, "writeErrors") {
				t.Fatal(got)
			}
			for documents, count := range map[string]string{same: `"n":0`, same + "," + other: `"n":1`} {
				if got := insert(documents); !strings.Contains(got, "index: _id_ dup key") || !strings.Contains(got, count) {
					t.Errorf("%s, %s: %s", collection, documents, got)
				}
			}
		}
	}
}

// The error of a user who may not read the other document has no ID of it. Its key is then the ID that was written.
func TestCollatedIDOfHiddenHolder(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	s, addr := serve(t, Options{Engine: e})
	dial(t, addr).ask(`{"create":"c","collation":{"locale":"en","strength":2},"$db":"d"}`)
	write := &call{s: s, conn: &conn{}, db: "d", engine: e.SessionOf(t.Context())}
	insert := &engine.Insertion{ID: "ADA", Key: doc.AppendString(nil, "ADA"), Body: doc.EmptyMap()}
	for holder, want := range map[string]string{
		"ada": "ada", "another document": "ADA", "a document that the user may not read": "ADA",
	} {
		rejection := api.Refuse(api.CodeDuplicateValue, `d.c/ADA: _id "ADA" is held by %s (unique index _id_)`, holder)
		got := write.statementError(t.Context(), &engine.Statement{Collection: "d.c", Insert: insert}, rejection)
		if !strings.Contains(got.Error(), `index: _id_ dup key: { _id: "`+want+`" }`) {
			t.Errorf("an insert, %s: %v", holder, got)
		}
		got = write.duplicated(t.Context(), "d.c", nil, rejection)
		if text := got.Error(); !strings.Contains(text, "E11000") || !strings.Contains(text, `_id`) || !strings.Contains(text, want) {
			t.Errorf("a commit, %s: %v", holder, got)
		}
	}
}
