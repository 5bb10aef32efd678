package mongotools

import (
	"fmt"
	"os"
	"testing"

	"go.mongodb.org/mongo-driver/bson"
)

// MongoDB takes the omitted options of a collation from the locale, and idb does not. A dump must state them all.
func TestDumpedCollations(t *testing.T) {
	program := os.Getenv("IDB_TEST_MONGOD")
	if program == "" {
		t.Skip("needs IDB_TEST_MONGOD (make test-all PARTS=mongotools)")
	}
	theirs := mongod(t, program)
	ctx, there := connect(t, theirs)
	address, ours := start(t)
	idb := commands(address)
	locales := []string{"da", "th", "mt", "fr_CA"}
	idb(t, "put", "shop.plain", "a", `{}`)
	for _, locale := range locales {
		collation := fmt.Sprintf(`{"locale":%q,"strength":2}`, locale)
		idb(t, "collection", "create", "shop.c_"+locale, "--collation", collation)
		idb(t, "index", "create", "shop.plain", "f_"+locale, "--collation", collation, "--wait", "1m")
		idb(t, "view", "create", "shop.v_"+locale, "shop.plain", "[]", "--collation", collation)
	}
	exported, dumped := t.TempDir(), t.TempDir()
	idb(t, "export", "--folder", exported, "--format", "bson")
	dump(t, ours, "shop", dumped)

	for database, folder := range map[string]string{"exported": exported, "dumped": dumped} {
		restore(t, theirs, "shop", database, folder, 1)
		var collections, indexes []bson.Raw
		must(0, must(there.Database(database).ListCollections(ctx, bson.D{})).All(ctx, &collections))
		must(0, must(there.Database(database).Collection("plain").Indexes().List(ctx)).All(ctx, &indexes))
		for _, c := range collections {
			indexes = append(indexes, c.Lookup("options").Document())
		}
		found := 0
		for _, definition := range indexes {
			c, ok := definition.Lookup("collation").DocumentOK()
			if !ok {
				continue
			}
			found++
			got := fmt.Sprint(c.Lookup("backwards"), c.Lookup("caseFirst"), c.Lookup("alternate"))
			if got != `false "off" "non-ignorable"` {
				t.Errorf("%s: MongoDB has another order: %s", database, definition)
			}
		}
		if found != 3*len(locales) {
			t.Errorf("%s: %d collations, want %d", database, found, 3*len(locales))
		}
		// The other spelling is no other definition.
		idb(t, "import", "--folder", folder, "--on-conflict", "skip")
	}
}
