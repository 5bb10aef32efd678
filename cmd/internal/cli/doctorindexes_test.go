package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/router/catalog"
)

// TestDoctorIndexes: the doctor names indexes to rebuild and those without effect. A restore and an
// import keep the version of an index, whose documents a later version may reject.
func TestDoctorIndexes(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	db, err := client.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(addr string, words ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, words...); code != 0 {
			t.Fatalf("%v: %d\n%s%s", words, code, out, errOut)
		}
	}
	c := db.Collection("shop.c")
	for _, id := range []string{"a", "b"} {
		must(c.Put(t.Context(), id, client.D{"e": 1, "s": nil}))
	}
	must(c.CreateIndex(t.Context(), client.Index{Name: "old", Fields: []string{"e"}, Unique: true, Where: client.D{"s": client.D{"$exists": true}}, Version: 1}))
	must(nil, c.AwaitIndex(t.Context(), "old"))
	run(addr, "index", "create", "shop.c", "e,-_id", "--name", "new", "--where", `{"s":{"$type":"null"}}`, "--wait", "1m")
	backup, export := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "export")
	run(addr, "backup", "create", backup)
	run(addr, "export", "--folder", export)

	const outdated = "warning: index old of shop.c should be rebuilt"
	for _, words := range [][]string{{"backup", "restore", backup}, {"import", "--folder", export}} {
		_, other := devCluster(t)
		run(other, words...)
		run(other, "find", "shop.c", `{"e":1,"s":{"$type":"null"}}`, "--hint", "new")
		if _, out, _ := runCLI(t, "", []string{"IDB_ADDR=" + other}, "doctor"); !strings.Contains(out, outdated) || strings.Contains(out, "index new") {
			t.Errorf("after %v:\n%s", words, out)
		}
	}
	must(db.Collection(catalog.StoredIndexes).Put(t.Context(), "shop.c/text", client.D{"definition": `{"v":2,"key":{"t":"text"},"name":"text","unique":true}`}))
	_, out, _ := runCLI(t, "", []string{"IDB_ADDR=" + addr}, "doctor")
	if !strings.Contains(out, outdated) || !strings.Contains(out, "index text of shop.c is defined but not built: it does not reject duplicates") {
		t.Error(out)
	}
}
