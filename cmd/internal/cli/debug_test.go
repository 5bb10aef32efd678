package cli

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestErrorsHaveNoPasswords: wherever a URL with a password is given instead of an address.
func TestErrorsHaveNoPasswords(t *testing.T) {
	t.Parallel()
	const address = "idb://ada:SE/CR@ET@127.0.0.1:1"
	for _, args := range [][]string{
		{"get", "c", "a", "--addr", address},
		{"node", "--id", "n1", "--data", t.TempDir(), "--join", address},
		{"node", "--id", "n1", "--data", t.TempDir(), "--client-addr", address},
		{"node", "--id", "n1", "--data", t.TempDir(), "--trace-to", address},
		{"cluster", "init", "--nodes", address, "--timeout", "1s"},
		{"shell", address},
		{address},
	} {
		if code, out, errOut := runCLI(t, "", nil, args...); code == exit.OK || strings.Contains(out+errOut, "CR@ET") {
			t.Errorf("idb %s: exit code %d: %s%s", strings.Join(args, " "), code, out, errOut)
		}
	}
}

// TestDebugBundleHidesHotDocuments: the status in a bundle says that a document is hot, but not which.
func TestDebugBundleHidesHotDocuments(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	db, err := client.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	status, err := db.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	status.Nodes[0].Status.Balancer = api.BalancerInfo{Measuring: true, Hot: []api.HotDocument{{Collection: "hot-users", ID: "ada@example.com", Group: 1, Share: 900}}}
	var file bytes.Buffer
	b := &bundle{folder: "b", zip: zip.NewWriter(&file)}
	b.collect(t.Context(), db, status, 0)
	if err := errors.Join(b.err, b.zip.Close()); err != nil {
		t.Fatal(err)
	}
	z, err := zip.NewReader(bytes.NewReader(file.Bytes()), int64(file.Len()))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"b/status.json", "b/status.txt"} {
		if text, err := fs.ReadFile(z, name); err != nil || !bytes.Contains(text, []byte("hot-users")) || bytes.Contains(text, []byte("ada@")) {
			t.Errorf("%s: %v\n%s", name, err, text)
		}
	}
}

// TestDebugBundle plants documents and secrets in a cluster that has logs, plans and locks of them,
// and looks for them in the file.
func TestDebugBundle(t *testing.T) {
	t.Parallel()
	const planted = "plantedx7f3a"
	collector := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(collector.Close)
	_, addr := devCluster(t, "--log-level", "trace", "--slow-query", "1ns", "--nodes", "3", "--trace-to", collector.URL+"/"+planted+"?key="+planted, "--trace-share", "1")
	dir := t.TempDir()
	password := filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte(planted+"-password\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := []string{"IDB_ADDR=" + addr}
	run := func(want int, words ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", env, words...)
		if want >= 0 && code != want {
			t.Fatalf("idb %s: exit code %d, want %d: %s%s", strings.Join(words, " "), code, want, out, errOut)
		}
		return out + errOut
	}
	run(exit.OK, "put", "users", planted, `{"name":"`+planted+`","n":1}`)
	run(exit.OK, "put", "users", planted+"-2", `{"name":"`+planted+`","n":1}`)
	run(exit.Conflict, "put", "users", planted, `{"name":"`+planted+`"}`, "--if-version", "9")
	run(exit.OK, "index", "create", "users", "n", "--where", `{"name":"`+planted+`"}`)
	run(-1, "index", "create", "users", "name", "--unique") // two have the same name
	run(exit.OK, "find", "users", `{"name":"`+planted+`","n":1}`, "--sort", "n")
	run(-1, "find", "users", `{"name":{"$regex":"(`+planted+`"}}`)
	run(exit.OK, "aggregate", "users", `[{"$match":{"name":"`+planted+`"}},{"$group":{"_id":"`+planted+`"}}]`)
	run(exit.OK, "user", "create", "ada", "--role", "admin", "--password-file", password)
	env = append(env, "IDB_USER=ada", "IDB_PASSWORD_FILE="+password)
	db, err := client.Dial(t.Context(), addr, client.WithUser("ada", planted+"-password"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Collection("users").UpdateWhere(t.Context(), client.D{"n": 1}, client.D{"$set": client.D{"password": "$" + planted}}); err != nil && !errors.Is(err, client.ErrDuplicate) {
		t.Fatal(err)
	}
	tx := db.Begin()
	defer tx.Rollback(context.Background())
	if _, err := tx.Collection("users").GetForUpdate(t.Context(), planted); err != nil {
		t.Fatal(err)
	}

	file := filepath.Join(dir, "bundle.zip")
	// The nodes take turns at the one profiler of this process, which is slow under the race detector.
	run(exit.OK, "debug", "bundle", file, "--profile", "100ms", "--timeout", "2m")
	z, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	files := map[string]string{}
	for _, f := range z.File {
		r, err := f.Open()
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(r)
		if packed, bad := gzip.NewReader(bytes.NewReader(data)); bad == nil { // a profile
			data, err = io.ReadAll(packed)
		}
		if err != nil {
			t.Fatalf("%s: %v", f.Name, err)
		}
		_, name, _ := strings.Cut(f.Name, "/")
		files[name] = string(data)
		if i := strings.Index(string(data), planted); i >= 0 {
			t.Errorf("%s has what a document or a secret has: …%s…", name, data[max(0, i-100):min(len(data), i+100)])
		}
	}
	for name, want := range map[string]string{
		"status.json": `"cluster"`, "queries.json": `{\"name\":?`, "transactions.json": `"locks": 1`, "collections.json": `"partial": true`,
		"nodes/n1/log.txt": "slow query", "nodes/n2/settings.txt": "slow-query: 1ns", "nodes/n3/metrics.txt": "idb_requests_total",
		"nodes/n3/memory.pprof": "impossibledb", "nodes/n2/goroutines.pprof": "impossibledb", "README.txt": "Missing:\n  nothing",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q:\n%.1000s", name, want, files[name])
		}
	}
}
