package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestCopyKeepsOptions exports, drops and imports, as people make a copy.
func TestCopyKeepsOptions(t *testing.T) {
	t.Parallel()
	db := start(t, "dev", "--shards=3", "--data", t.TempDir(), "--port", "0")
	db.waitFor(t, "Ctrl-C ends it")
	_, addr, _ := strings.Cut(db.errOut.String(), "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	dir := t.TempDir()
	run := func(code int, args ...string) (out, errOut string) {
		t.Helper()
		got, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, args...)
		if got != code {
			t.Fatalf("idb %s: exit code %d, want %d\n%s%s", strings.Join(args, " "), got, code, out, errOut)
		}
		return out, errOut
	}
	options := func(name string) collectionView {
		t.Helper()
		out, _ := run(exit.OK, "collection", "show", name)
		var v collectionView
		if err := json.Unmarshal([]byte(out), &v); err != nil {
			t.Fatal(err)
		}
		return collectionView{Separator: v.Separator, Retention: v.Retention, KeepVersions: v.KeepVersions, Unique: v.Unique}
	}
	save := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}

	create := []string{"--unique", "email", "--unique", "a,b", "--separator", "/", "--retention", "720h", "--keep-versions", "3"}
	run(exit.OK, append([]string{"collection", "create", "accts"}, create...)...)
	want := options("accts")
	empty, _ := run(exit.OK, "export", "accts")
	run(exit.OK, "put", "accts", "a/1", `{"email":"x"}`)
	run(exit.OK, "put", "accts", "a/2", `{"email":"y"}`)
	full, _ := run(exit.OK, "export", "accts")
	if n := strings.Count(full, "\n"); n != 2 {
		t.Errorf("2 documents are %d lines", n)
	}
	run(exit.OK, "export", "accts", "--file", filepath.Join(dir, "packed.gz"))

	for name, path := range map[string]string{
		"empty": save("empty", empty), "plain": save("plain", full), "packed": filepath.Join(dir, "packed.gz"),
		"windows": save("windows", "\xef\xbb\xbf"+strings.ReplaceAll(full, "\n", "\r\n")),
	} {
		run(exit.OK, "collection", "drop", "accts", "--yes")
		_, errOut := run(exit.OK, "import", "accts", path)
		if got := options("accts"); !equalJSON(t, got, want) {
			t.Errorf("%s: the copy has %+v, the original had %+v", name, got, want)
		}
		if !strings.Contains(errOut, "accts: created with the exported options: unique email, unique a,b, separator /, retention 720h, keep-versions 3\n") {
			t.Errorf("%s: the import does not say what it created: %s", name, errOut)
		}
		if name == "empty" {
			run(exit.OK, "put", "accts", "a/1", `{"email":"x"}`)
		}
		run(exit.Conflict, "put", "accts", "a/3", `{"email":"x"}`)
	}

	run(exit.OK, "collection", "create", "other", "--unique", "email", "--separator", " ")
	_, errOut := run(exit.OK, "import", "other", filepath.Join(dir, "plain"))
	if want := "other keeps its options, which differ from the exported ones: unique: email, was email a,b; separator: ' ', was /; retention: none, was 720h; keep-versions: none, was 3\n"; !strings.HasPrefix(errOut, want) {
		t.Errorf("got  %swant %s", errOut, want)
	}
	if _, errOut = run(exit.OK, "import", "accts", filepath.Join(dir, "plain")); strings.Contains(errOut, "options") {
		t.Errorf("equal options are worth no word: %s", errOut)
	}

	end := strings.Index(full, "\n") - 40 // among the blanks
	damaged := save("damaged", full[:end]+strings.Replace(full[end:], " \t", "\t ", 1))
	_, errOut = run(exit.Refused, "import", "fresh", damaged)
	if want := "idb: the collection options in the file are damaged; run idb collection create fresh with the options it should have, then import again\n"; errOut != want {
		t.Errorf("got  %swant %s", errOut, want)
	}
	run(exit.NotFound, "count", "fresh")
	if _, errOut = run(exit.OK, "import", "accts", damaged); !strings.HasPrefix(errOut, "accts: the collection options in the file are damaged; the collection keeps its own: unique email") {
		t.Errorf("a damaged record and a collection that exists: %s", errOut)
	}

	run(exit.OK, "cluster", "settings", "--explicit-collections")
	_, errOut = run(exit.NotFound, "import", "fresh", filepath.Join(dir, "plain"))
	if want := "idb collection create fresh --unique email --unique a,b --separator / --retention 720h --keep-versions 3\n"; !strings.HasSuffix(errOut, want) {
		t.Errorf("got %s, want it to end with %s", errOut, want)
	}
	if code := db.end(t); code != exit.OK {
		t.Errorf("idb dev ended with exit code %d:\n%s", code, db.errOut)
	}
}

func equalJSON(t *testing.T, a, b any) bool {
	t.Helper()
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	if errX != nil || errY != nil {
		t.Fatal(errX, errY)
	}
	return bytes.Equal(x, y)
}
