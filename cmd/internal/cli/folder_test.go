package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// A folder has files as people and other systems leave them.
func TestFolderJobs(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	for name, text := range map[string]string{
		"SALES.CSV":         "a,b\n1,2\n",
		"store/Orders.JSON": "{}",
		"shop/users.bson":   "\x05\x00\x00\x00\x00",
		"shop/._users.bson": "\x00\x05\x16\x07\x00\x02\x00\x00Mac OS X",
		"shop/._own.ndjson": "{}",
	} {
		path := filepath.Join(folder, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	jobs, err := folderJobs(folder, nil)
	var names []string
	for _, j := range jobs {
		names = append(names, j.collection)
	}
	if got := strings.Join(names, " "); err != nil || got != "SALES shop.._own shop.users store.Orders" {
		t.Errorf("%s, %v", got, err)
	}
}

// Where files that differ in case are one, each collection still has a file of its own, and is imported from it
// under its name.
func TestFolderIgnoresCase(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	names := []string{"Shop.a", "USERS", "Users", "shop.a", "shop.b", "übung%A", "übung%a", "users"}
	for range 2 { // the second time into the same files
		f := newFolderNames(folder)
		f.exists = func(path string) bool {
			entries, _ := os.ReadDir(filepath.Dir(path))
			for _, e := range entries {
				if strings.EqualFold(e.Name(), filepath.Base(path)) {
					return true
				}
			}
			return false
		}
		for _, name := range names {
			path, err := f.path(name, ".ndjson")
			if err == nil {
				err = os.MkdirAll(filepath.Dir(path), 0o700)
			}
			if err == nil {
				err = os.WriteFile(path, []byte("{}"), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	jobs, err := folderJobs(folder, nil)
	var got []string
	files := map[string]bool{}
	for _, j := range jobs {
		got = append(got, j.collection)
		files[strings.ToLower(j.path)] = true
	}
	slices.Sort(got)
	slices.Sort(names)
	if err != nil || !slices.Equal(got, names) || len(files) != len(names) {
		t.Errorf("%q in %d files, %v", got, len(files), err)
	}
}

// A collection that is dropped while others are exported ends nothing, and what nodes note stays where it is.
func TestExportFolderBesideDrop(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=30s"}
	run := func(input string, args ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, input, env, args...); code != exitOK {
			t.Fatalf("idb %v: exit code %d\n%s%s", args, code, out, errOut)
		}
	}
	run(strings.Repeat(fmt.Sprintf("{\"text\":%q}\n", strings.Repeat("x", 1000)), 1000), "import", "a", "-") // more than a pipe holds
	for _, name := range []string{"b", "c", "system.traffic"} {
		run("", "put", name, "x", "{}")
	}
	folder := t.TempDir()
	pipe := filepath.Join(folder, "idb", "a.ndjson")
	if err := os.Mkdir(filepath.Dir(pipe), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	exporting := startEnv(t, env, "export", "--folder", folder)
	f, err := os.Open(pipe) // when the export has come to a, and has listed the others
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	run("", "collection", "drop", "b", "--yes")
	if _, err := io.Copy(io.Discard, f); err != nil {
		t.Fatal(err)
	}
	code := <-exporting.code
	exporting.code <- code
	if said := exporting.errOut.String(); code != exitOK || !strings.Contains(said, "b was dropped") {
		t.Errorf("exit code %d\n%s", code, said)
	}
	for name, want := range map[string]bool{"idb/b.ndjson": false, "idb/c.ndjson": true, "system/traffic.ndjson": false} {
		if _, err := os.Stat(filepath.Join(folder, name)); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A time series in a dump is not left out without a word.
func TestFolderWithTimeSeries(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	for name, text := range map[string]string{"weather.metadata.json": "{}", "system.buckets.weather.bson": "\x05\x00\x00\x00\x00", "system.views.bson": ""} {
		if err := os.MkdirAll(filepath.Join(folder, "shop"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(folder, "shop", name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	code, _, errOut := runCLI(t, "", nil, "import", "--folder", folder)
	if code != exitIncomplete || !strings.Contains(errOut, "system.buckets.weather.bson was skipped: it is a time series") || !strings.Contains(errOut, "1 file not imported") {
		t.Errorf("exit code %d\n%s", code, errOut)
	}
}

// The indexes of a dump may take longer to build than a write may take.
func TestImportBuildsIndexes(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	file := filepath.Join(t.TempDir(), "orders.json")
	indexes := []string{`{"v":2,"key":{"_id":1},"name":"_id_"}`}
	for i := range 12 {
		indexes = append(indexes, fmt.Sprintf(`{"v":2,"key":{"f%d":1},"name":"f%d_1"}`, i, i))
	}
	for path, text := range map[string]string{file: `{"_id":"a"}`, metadataPath(file): `{"indexes":[` + strings.Join(indexes, ",") + `]}`} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=1s"}, "import", "orders", file); code != exitOK || strings.Contains(errOut, "was not created") {
		t.Errorf("exit code %d\n%s", code, errOut)
	}
}

// Every collection comes back from a folder under its name, also where MongoDB has databases and files of its own.
func TestFolderKeepsNames(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=30s"}
	names := []string{"admin.users", "config.flags", "idb.fs.files", "local.notes", "prelude", "shop.b", "shop.b.metadata", "shop.system.b", "users"}
	for _, name := range names {
		if code, _, errOut := runCLI(t, "", env, "put", name, "x", "{}"); code != exitOK {
			t.Fatal(errOut)
		}
	}
	for _, format := range exportFormats {
		args := []string{"export", "--format", format, "--folder", t.TempDir()}
		if format == formatCSV {
			args = append(args, "--fields", "_id")
		}
		for range 2 { // the second time into the same files
			if code, _, errOut := runCLI(t, "", env, args...); code != exitOK {
				t.Fatal(errOut)
			}
		}
		jobs, err := folderJobs(args[4], nil)
		var got []string
		for _, j := range jobs {
			got = append(got, j.collection)
		}
		slices.Sort(got)
		if err != nil || !slices.Equal(got, names) {
			t.Errorf("%s: %q, %v; want %q", format, got, err, names)
		}
	}
}
