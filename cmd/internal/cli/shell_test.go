package cli

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestShellWords(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		`find cities {"a": {"b": [1, 2]}} --sort -age`: {"find", "cities", `{"a": {"b": [1, 2]}}`, "--sort", "-age"},
		`put users 'two words' '{"a":1}' # a comment`:  {"put", "users", "two words", `{"a":1}`},
		`get users "a b"`:                      {"get", "users", "a b"},
		`find users "{\"n\": 1}" "C:\data" ""`: {"find", "users", `{"n": 1}`, `C:\data`, ""},
		"aggregate c [{\"$count\":\n\"n\"}]":   {"aggregate", "c", "[{\"$count\":\n\"n\"}]"},
		"  ":                                   nil,
	} {
		if got, whole, err := shellWords(text); !slices.Equal(got, want) || !whole || err != nil {
			t.Errorf("%s: %q, whole %v, %v; want %q", text, got, whole, err, want)
		}
	}
	if _, whole, err := shellWords(`find cities {"a": "b}`); !whole || err == nil {
		t.Errorf("an open quote: whole %v, %v", whole, err)
	}
	for _, text := range []string{`find cities {"a":`, `put users 'two`, `aggregate c [{"$count":"n"}`} {
		if _, whole, err := shellWords(text); whole || err == nil {
			t.Errorf("%s goes on in the next line, and the shell says whole %v, %v", text, whole, err)
		}
	}
}

// A command may have a great many lines. Each is looked at once.
func TestShellReadsLines(t *testing.T) {
	long := []string{`put users ada {"a": [`}
	for i := range 20_000 {
		long = append(long, fmt.Sprintf(`  {"n": %d, "text": "]}"},`, i))
	}
	long = append(long, `  {}]} --if-version 1`)
	want := []string{"count a", "put users 'two\n\n[words' {\"a\":\n[1\n]} 'b\nc' # {", `find a {"b}`, strings.Join(long, "\n"), "", "count b"}
	lines := strings.Split(strings.Join(want, "\n"), "\n")
	var got []string
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := new(shell).read(func(more bool) (string, error) {
		if len(lines) == 0 {
			return "", io.EOF
		}
		line := lines[0]
		lines = lines[1:]
		return line, nil
	}, func(text string) error { got = append(got, text); return nil })
	runtime.ReadMemStats(&after)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%v: %d commands, want %d: %.300q", err, len(got), len(want), got)
	}
	if n := after.TotalAlloc - before.TotalAlloc; n > 100<<20 {
		t.Errorf("%d MiB were taken for less than one", n>>20)
	}
}

// A shell runs commands line by line, and a transaction among them.
func TestShell(t *testing.T) {
	t.Parallel()
	db := start(t, "dev", "--shards=3", "--data", t.TempDir(), "--port", "0")
	db.waitFor(t, "Ctrl-C ends it")
	_, addr, _ := strings.Cut(db.errOut.String(), "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}

	code, out, errOut := runCLI(t, `
put users ada {"name": "Ada",
  "langs": ["go"]}
begin
update users ada {"$set": {"age": 36}}
get users ada
rollback
begin
update users ada {"$set": {"age": 37}}
commit
aggregate users [{"$project": {"age": 1}}]
\explain find users {"age": 37} --fields name
find users {"age": } 
count users
`, []string{"IDB_ADDR=127.0.0.1:1", "IDB_TIMEOUT=20s"}, "shell", "--addr", addr)
	if code != exit.Refused || !strings.Contains(errOut, "bad JSON") || strings.Contains(out, "\n1\n") {
		t.Errorf("exit code %d, want %d at the line that is wrong; standard error:\n%s", code, exit.Refused, errOut)
	}
	for _, want := range []string{`"name":"Ada","langs":["go"],"age":36}`, `{"_id":"ada","age":37}`, `{"_id":"ada","name":"Ada"}`} {
		if !strings.Contains(out, want) {
			t.Errorf("no %s in\n%s", want, out)
		}
	}

	s := &shell{app: &app{Process: Process{Environ: env}}, addr: addr, fields: map[string][]string{}}
	for text, want := range map[string]string{"fi": "find", "find us": "users", `find users {"na`: "name", `find users {"age":{"$gt`: "$gte", "find users --so": "--sort"} {
		if part, all := s.candidates(t.Context(), text); !slices.Contains(all, want) || !strings.HasPrefix(want, part) {
			t.Errorf("%s goes on with %q of %q, want %s", text, part, all, want)
		}
	}
	if code := db.end(t); code != 0 {
		t.Errorf("the database ended with exit code %d", code)
	}
}

// A transaction in a shell may read for as long as it likes: what is printed is not kept.
func TestShellReadsMuch(t *testing.T) {
	if testing.Short() {
		t.Skip("reads a document of 15 MiB repeatedly")
	}
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
	if code, _, errOut := runCLI(t, `{"text":"`+strings.Repeat("x", 15<<20)+`"}`, env, "put", "c", "large"); code != exit.OK {
		t.Fatal(errOut)
	}
	code, out, errOut := runCLI(t, "begin\n"+strings.Repeat("get c large\n", 5)+"commit\n", env, "shell")
	if n := strings.Count(out, `"_id":"large"`); code != exit.OK || n != 5 {
		t.Errorf("exit code %d, read %d times: %s", code, n, errOut)
	}
}

// The notation of mongosh in an ID, a sort or a projection is never taken for a name.
func TestShellNotationOutsideFilters(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr}
	const id = `ObjectId("507f1f77bcf86cd799439011")`
	script := "put c " + id + " {n: 1}\nbegin\nupdate c " + id + " {$inc: {n: 1}}\ncommit\ncount c {_id: " + id + ", n: 2}\n"
	if code, out, errOut := runCLI(t, script, env, "shell"); code != exit.OK || !strings.HasSuffix(out, "\n1\n") {
		t.Errorf("exit %d: %s%s", code, out, errOut)
	}
	for _, command := range []string{"find c --sort {n: -1}", "find c --fields {n: 1}", "export c --format csv --fields {n: 1}"} {
		if _, out, errOut := runCLI(t, command, env, "shell"); !strings.Contains(errOut, "not a document") {
			t.Errorf("%s: %s%s", command, out, errOut)
		}
	}
}
