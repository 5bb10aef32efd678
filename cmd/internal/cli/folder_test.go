package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// A collection that is dropped while others are exported ends nothing, and what nodes note stays where it is.
func TestExportFolderBesideDrop(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=30s"}
	run := func(input string, args ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, input, env, args...); code != exit.OK {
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
	if said := exporting.errOut.String(); code != exit.OK || !strings.Contains(said, "b was dropped") {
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
	if code != exit.Incomplete || !strings.Contains(errOut, "system.buckets.weather.bson was skipped: it is a time series") || !strings.Contains(errOut, "1 file not imported") {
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
	for path, text := range map[string]string{file: `{"_id":"a"}`, strings.TrimSuffix(file, filepath.Ext(file)) + ".metadata.json": `{"indexes":[` + strings.Join(indexes, ",") + `]}`} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=1s"}, "import", "orders", file); code != exit.OK || strings.Contains(errOut, "was not created") {
		t.Errorf("exit code %d\n%s", code, errOut)
	}
}
