package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestRecordAndReplay records a session and plays it against an empty cluster, which answers the
// same, and then once more, where everything is there already.
func TestRecordAndReplay(t *testing.T) {
	t.Parallel()
	_, from := devCluster(t)
	_, to := devCluster(t)
	dir := t.TempDir()
	run := func(addr string, want int, words ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, words...)
		if code != want {
			t.Fatalf("idb %s: exit code %d, want %d: %s%s", strings.Join(words, " "), code, want, out, errOut)
		}
		return out + errOut
	}
	file, saved := filepath.Join(dir, "a.idbrec"), filepath.Join(dir, "b.idbrec")
	rec := start(t, "record", file, "--addr", from, "--for", "1m")
	rec.waitFor(t, "recording 1 node")
	run(from, exit.OK, "put", "users", "ada", `{"name":"Ada","n":1}`)
	run(from, exit.Conflict, "put", "users", "ada", `{"name":"Eve"}`, "--if-version", "7")
	run(from, exit.OK, "put", "users", "bob", `{"name":"Bob","n":2}`)
	run(from, exit.OK, "update", "users", "ada", `{"$inc":{"n":5}}`)
	run(from, exit.OK, "update", "users", "--where", `{"n":{"$gte":2}}`, `{"$set":{"rich":true}}`)
	run(from, exit.OK, "txn", "-e", `get users ada bob; update users ada {"$inc":{"n":1}}; scan users; put users eve {"n":0}`)
	run(from, exit.OK, "txn", "--read-only", "-e", "get users eve ada")
	run(from, exit.OK, "find", "users", `{"rich":true}`, "--sort", "-n")
	run(from, exit.OK, "scan", "users", "--limit", "1")
	run(from, exit.OK, "aggregate", "users", `[{"$group":{"_id":null,"n":{"$sum":"$n"}}}]`)
	run(from, exit.OK, "delete", "users", "bob")
	run(from, exit.NotFound, "get", "users", "bob")
	if code := rec.end(t); code != exit.OK || !strings.Contains(rec.errOut.String(), "requests in") {
		t.Fatalf("record: exit code %d\n%s", code, rec.errOut)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("others may read the recording: %v, %v", info.Mode(), err)
	}

	if out := run(from, exit.Usage, "record", filepath.Join(dir, "c.idbrec"), "--for", "1s", "--max", "5GiB"); !strings.Contains(out, "a replay can load at most 4.0 GiB") {
		t.Errorf("more than can be played: %s", out)
	}
	if out := run(from, exit.Usage, "replay", file); !strings.Contains(out, "this is the recorded cluster") {
		t.Errorf("into its origin: %s", out)
	}
	if out := run(to, exit.OK, "replay", file, "--speed", "0", "--save", saved); !strings.Contains(out, " 0 of the responses differ") {
		t.Errorf("into an empty cluster: %s", out)
	}
	if got, want := run(to, exit.OK, "find", "users", `{"name":"Ada"}`, "--fields", "n,rich"), run(from, exit.OK, "find", "users", `{"name":"Ada"}`, "--fields", "n,rich"); got != want {
		t.Errorf("the replay made %s of what is %s", got, want)
	}
	if out := run(from, exit.Fault, "replay", saved, "--speed", "0", "-o", "json"); !strings.Contains(out, `"what":"ada: version 1, and now `) {
		t.Errorf("where the documents are already: %s", out)
	}
	if out := run(to, exit.Refused, "replay", "record_test.go"); !strings.Contains(out, "not a recording") {
		t.Error(out)
	}
}
