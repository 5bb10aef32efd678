package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

func TestCopiedOptions(t *testing.T) {
	t.Parallel()
	document := []byte(`{"_id":"a/1","email":"x"}`)
	for _, o := range []client.CollectionOptions{
		{},
		{Separator: "/"},
		{Separator: "\xff\x00 "},
		{RetentionSeconds: client.RetainForever, RetentionVersions: 1<<32 - 1},
		{Unique: []client.Unique{{Fields: []string{"email"}}, {Fields: []string{"größe.<b>", "\t"}}}, RetentionSeconds: 3600},
	} {
		line := appendCopied(bytes.Clone(document), o)
		if !json.Valid(line) || bytes.ContainsAny(line, "\r\n") || !bytes.Equal(bytes.TrimSpace(line), document) {
			t.Errorf("%+v: other readers do not see the document alone: %q", o, line)
		}
		for _, end := range []string{"", "\n", "\r\n"} {
			got, found, err := parseCopied(append(bytes.Clone(line), end...))
			if err != nil || found == o.Equal(client.CollectionOptions{}) || !got.Equal(o) {
				t.Errorf("%+v and %q: got %+v, %v, %v", o, end, got, found, err)
			}
		}
	}

	line := appendCopied(bytes.Clone(document), client.CollectionOptions{Separator: "/"})
	flipped := bytes.Clone(line)
	flipped[len(flipped)-50] ^= ' ' ^ '\t'
	newer := appendBlanks(bytes.Clone(document), []byte{copiedMagic, copiedVersion + 1, 1, 2, 3})
	option := appendBlanks(bytes.Clone(document), append([]byte{copiedMagic, copiedVersion}, `{"ttl":5}`...))
	for _, tc := range []struct {
		name  string
		line  []byte
		found bool
		err   error
	}{
		{"no blanks", document, false, nil},
		{"spaces of a person", append(bytes.Clone(document), strings.Repeat(" ", 80)...), false, nil},
		{"tabs of a spreadsheet", append(bytes.Clone(document), strings.Repeat("\t", 80)...), false, nil},
		{"a bit that flipped", flipped, true, errCopiedDamaged},
		{"cut", line[:len(line)-3], true, errCopiedDamaged},
		{"a newer version", newer, true, errCopiedNewer},
		{"an option that is not known", option, true, errCopiedNewer},
	} {
		if _, found, err := parseCopied(tc.line); found != tc.found || !errors.Is(err, tc.err) {
			t.Errorf("%s: got %v, %v; want %v, %v", tc.name, found, err, tc.found, tc.err)
		}
	}
}

// TestStrayOptions: two exports in one file, or one that was sorted.
func TestStrayOptions(t *testing.T) {
	t.Parallel()
	blanks := string(appendCopied(nil, client.CollectionOptions{Separator: "/"}))
	_, lines, err := importText(t, newMemoryStore(), `{"_id":"a"}`+blanks+"\n"+`{"_id":"b"}`+blanks+"\n"+`{"_id":"c"}`+strings.Repeat(" ", 80)+"\n", nil)
	if want := "f:2: collection options (separator /) were not applied: they do not follow the first document"; err != nil || len(lines) != 1 || lines[0] != want {
		t.Errorf("%v, %q; want %s", err, lines, want)
	}
}

// racedCatalog has no collection until somebody else creates it, just before the
// import does.
type racedCatalog struct {
	has     client.CollectionOptions
	created bool
}

func (c *racedCatalog) DescribeCollection(context.Context, string) (client.CollectionInfo, error) {
	if !c.created {
		return client.CollectionInfo{}, &api.Error{Code: api.CodeCollectionNotFound, Message: "no such collection"}
	}
	return client.CollectionInfo{Options: c.has}, nil
}

func (c *racedCatalog) CreateCollection(context.Context, string, client.CollectionOptions) (client.CollectionInfo, error) {
	c.created = true
	return client.CollectionInfo{}, &api.Error{Code: api.CodeCollectionExists, Message: "exists with other options"}
}

func (c *racedCatalog) Settings(context.Context) (client.Settings, error) {
	return client.Settings{}, nil
}

func TestRestoreOptionsRace(t *testing.T) {
	t.Parallel()
	line := appendCopied([]byte(`{}`), client.CollectionOptions{Separator: "/"})
	var said []string
	err := restoreOptions(t.Context(), &racedCatalog{has: client.CollectionOptions{Separator: "|"}}, "c", line, func(format string, args ...any) {
		said = append(said, fmt.Sprintf(format, args...))
	})
	if want := "c keeps its options, which differ from the exported ones: separator: '|', was /"; err != nil || len(said) != 1 || said[0] != want {
		t.Errorf("%v, %q; want %s", err, said, want)
	}
}

// TestCopyKeepsOptions exports, drops and imports, as people make a copy.
func TestCopyKeepsOptions(t *testing.T) {
	t.Parallel()
	db := start(t, "dev", "--data", t.TempDir(), "--port", "0")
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
		out, _ := run(exitOK, "collection", "show", name)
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
	run(exitOK, append([]string{"collection", "create", "accts"}, create...)...)
	want := options("accts")
	empty, _ := run(exitOK, "export", "accts")
	run(exitOK, "put", "accts", "a/1", `{"email":"x"}`)
	run(exitOK, "put", "accts", "a/2", `{"email":"y"}`)
	full, _ := run(exitOK, "export", "accts")
	if n := strings.Count(full, "\n"); n != 2 {
		t.Errorf("2 documents are %d lines", n)
	}
	run(exitOK, "export", "accts", "--file", filepath.Join(dir, "packed.gz"))

	for name, path := range map[string]string{
		"empty": save("empty", empty), "plain": save("plain", full), "packed": filepath.Join(dir, "packed.gz"),
		"windows": save("windows", "\xef\xbb\xbf"+strings.ReplaceAll(full, "\n", "\r\n")),
	} {
		run(exitOK, "collection", "drop", "accts", "--yes")
		_, errOut := run(exitOK, "import", "accts", path)
		if got := options("accts"); !equalJSON(t, got, want) {
			t.Errorf("%s: the copy has %+v, the original had %+v", name, got, want)
		}
		if !strings.Contains(errOut, "accts: created with the exported options: unique email, unique a,b, separator /, retention 720h, keep-versions 3\n") {
			t.Errorf("%s: the import does not say what it created: %s", name, errOut)
		}
		if name == "empty" {
			run(exitOK, "put", "accts", "a/1", `{"email":"x"}`)
		}
		run(exitConflict, "put", "accts", "a/3", `{"email":"x"}`)
	}

	run(exitOK, "collection", "create", "other", "--unique", "email", "--separator", " ")
	_, errOut := run(exitOK, "import", "other", filepath.Join(dir, "plain"))
	if want := "other keeps its options, which differ from the exported ones: unique: email, was email a,b; separator: ' ', was /; retention: none, was 720h; keep-versions: none, was 3\n"; !strings.HasPrefix(errOut, want) {
		t.Errorf("got  %swant %s", errOut, want)
	}
	if _, errOut = run(exitOK, "import", "accts", filepath.Join(dir, "plain")); strings.Contains(errOut, "options") {
		t.Errorf("equal options are worth no word: %s", errOut)
	}

	end := strings.Index(full, "\n") - 40 // among the blanks
	damaged := save("damaged", full[:end]+strings.Replace(full[end:], " \t", "\t ", 1))
	_, errOut = run(exitRefused, "import", "fresh", damaged)
	if want := "idb: the collection options in the file are damaged; run idb collection create fresh with the options it should have, then import again\n"; errOut != want {
		t.Errorf("got  %swant %s", errOut, want)
	}
	run(exitNotFound, "count", "fresh")
	if _, errOut = run(exitOK, "import", "accts", damaged); !strings.HasPrefix(errOut, "accts: the collection options in the file are damaged; the collection keeps its own: unique email") {
		t.Errorf("a damaged record and a collection that exists: %s", errOut)
	}

	run(exitOK, "cluster", "settings", "--explicit-collections")
	_, errOut = run(exitNotFound, "import", "fresh", filepath.Join(dir, "plain"))
	if want := "idb collection create fresh --unique email --unique a,b --separator / --retention 720h --keep-versions 3\n"; !strings.HasSuffix(errOut, want) {
		t.Errorf("got %s, want it to end with %s", errOut, want)
	}
	if code := db.end(t); code != exitOK {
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
