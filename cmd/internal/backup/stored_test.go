package backup

import (
	"context"
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
)

type definedTarget struct {
	*target
	created string
}

func (x *definedTarget) CreateIndex(_ context.Context, collection string, index client.Index) error {
	x.created += fmt.Sprint(collection, index.Fields, index.Definition, index.Unbuilt, "\n")
	return nil
}

func (x *definedTarget) CreateView(_ context.Context, v client.View) error {
	x.created += fmt.Sprintln(v)
	return nil
}

// The documents of system.indexes and system.views become parts of descriptors, and no collections.
func TestRestoreFoldsStoredDefinitions(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.create("shop.c")
	w.indexes = []client.IndexInfo{{Index: client.Index{Name: "a", Fields: []string{"a"}}}}
	indexes, views := w.create(catalog.StoredIndexes), w.create(catalog.StoredViews)
	store := func(c *worldColl, id string, body doc.Raw) {
		w.write(c, id, 0)
		c.bodies[len(c.bodies)-1] = body
	}
	for id, text := range map[string]string{
		"shop.c/a":     `{"key":{"a":1},"name":"a"}`,
		"shop.c/t":     `{"key":{"t":"text"},"name":"t"}`,
		"shop.c/stale": `{"key":{"u":1},"name":"stale","unique":true}`, // its index was dropped natively
		"shop.gone/g":  `{"key":{"g":"2d"},"name":"g"}`,
	} {
		store(indexes, id, catalog.WithOption(nil, "definition", doc.AppendString(nil, text)))
	}
	store(views, "shop.v", catalog.ViewOptions("shop.c", doc.AppendArrayHead(nil, 0), nil))
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	const defined = `%s[a] {"key":{"a":1},"name":"a"} false` + "\n" + `%[1]s[] {"key":{"t":"text"},"name":"t"} true` + "\n"
	for want, o := range map[string]RestoreOptions{
		fmt.Sprintf(defined, "shop.c") + "{shop.v shop.c [] <nil>}\n": {},
		fmt.Sprintf(defined, "shop.d"):                                {Collections: []string{"shop.c"}, Into: "shop.d"},
		"{shop.w shop.c [] <nil>}\n":                                  {Collections: []string{"shop.v"}, Into: "shop.w"},
	} {
		to := &definedTarget{target: newTarget()}
		if _, err := Restore(t.Context(), s, to, o); err != nil || to.created != want || len(to.docs) > 1 {
			t.Errorf("%+v: %v, %d collections\n%swant\n%s", o, err, len(to.docs), to.created, want)
		}
	}
}
