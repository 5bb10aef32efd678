package transfer

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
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

// A field that is added to client.Index must be added to the metadata file too.
func TestNativeIndexHasEveryField(t *testing.T) {
	t.Parallel()
	for field := range reflect.TypeFor[client.Index]().Fields() {
		// An import builds an index by the current rules, whatever its version was.
		if _, ok := reflect.TypeFor[nativeIndex]().FieldByName(field.Name); !ok && field.Name != "Version" && field.Name != "Definition" && field.Name != "Unbuilt" { // those two are in "indexes"
			t.Errorf("nativeIndex lacks the field %s", field.Name)
		}
	}
}

func TestFolderKeepsNames(t *testing.T) {
	t.Parallel()
	_, db := devCluster(t)
	names := []string{"admin.users", "config.flags", "idb.fs.files", "local.notes", "prelude", "shop.b", "shop.b.metadata", "shop.system.b", "users"}
	for _, name := range names {
		put(t, db, name, "x", client.D{})
	}
	for _, format := range ExportFormats {
		e, folder := Exporter{Console: Console{Err: io.Discard}, DB: db, Format: format, Fields: []string{"_id"}}, t.TempDir()
		for range 2 { // the second time into the same files
			if err := e.ExportFolder(t.Context(), folder, nil); err != nil {
				t.Fatal(err)
			}
		}
		jobs, err := folderJobs(folder, nil)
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
