package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	w "github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// expectOutput runs idb plugin without a cluster.
func expectOutput(t *testing.T, code int, args []string, want ...string) {
	t.Helper()
	var out bytes.Buffer
	got := Main(t.Context(), Process{Args: append([]string{"plugin"}, args...), In: strings.NewReader(""), Out: &out, Err: &out})
	if got != code {
		t.Errorf("%q: exit code %d, want %d\n%s", args, got, code, &out)
	}
	for _, text := range want {
		if !strings.Contains(out.String(), text) {
			t.Errorf("%q: the output lacks %q\n%s", args, text, &out)
		}
	}
}

// TestPluginNew needs no toolchain. The manual builds a project in Go, and make plugins one in each language.
func TestPluginNew(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "my projects", "hello")
	expectOutput(t, exit.Usage, []string{"new", dir}, "go, rust, assemblyscript")
	expectOutput(t, exit.Refused, []string{"new", dir + " World", "--lang", "go"}, "invalid plugin name")
	expectOutput(t, exit.Refused, []string{"test", dir}, "idb plugin new")
	expectOutput(t, exit.OK, []string{"new", dir, "--lang", "rust"}, "created plugin hello")
	expectOutput(t, exit.Conflict, []string{"new", dir, "--lang", "go"}, "is not empty")
	for _, name := range []string{".gitignore", "Cargo.toml", "cases.json", "plugin.json", "idb/src/value.rs"} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err != nil || bytes.Contains(text, []byte("PLUGIN_NAME")) {
			t.Errorf("%s: %v\n%s", name, err, text)
		}
	}
	t.Setenv("PATH", "")
	expectOutput(t, exit.Fault, []string{"build", dir}, "cargo is needed")
}

func TestPluginCases(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	test := func(cases string, code int, want ...string) {
		t.Helper()
		write("cases.json", "\ufeff"+`{"settings": {"on": "posts"}, "cases": [`+cases+"]}\r\n")
		expectOutput(t, code, []string{"test", dir}, want...)
	}
	write("plugin.json", `{"name": "p", "version": "1.0.0", "abi": 1, "settings": [{"name": "on"}], "capabilities": {"write": ["totals"]},
		"functions": [{"name": "first"}], "procedures": [{"name": "echo"}], "hooks": [{"name": "h", "collection": "$on"}],
		"triggers": [{"name": "t", "collection": "$on"}]}`)
	write("plugin.wasm", "\x00asm\x01\x00\x00\x00")
	test("", exit.Refused, `does not export "idb_call"`)
	write("plugin.wasm", string(w.Module(w.Handlers{
		"function/first": {w.Return(w.Input("0"))},
		"procedure/echo": {w.Log("echo\x1b"), w.Return(w.Input(""))},
		"hook/h":         {w.If(w.Input("new.bad"), true, w.Fail("too bad"))},
		"merge/m":        {w.Host("settings", nil), w.Return([]any{w.Input("ours"), w.Reply("on")})},
		"trigger/t": {w.If(w.Input("id"), "trap", w.Trap()),
			w.Host("update", doc.D{"collection": "totals", "id": 1, "update": doc.D{"$inc": doc.D{"n": 1}}, "upsert": true})},
	})))
	for cases, want := range map[string]string{
		``:                                      "there are no cases",
		`{"function": "first", "retruns": 1}`:   `case 1: unknown field "retruns"`,
		`{"function": "first", "get": "posts"}`: "exactly one of",
		`{"function": "first", "input": 1}`:     "array of its arguments",
		`{"put": "posts", "id": "a"}`:           "put needs a document",
		`{"get": "posts"}`:                      "need an id",
	} {
		test(cases, exit.Refused, want)
	}
	test(`{"function": "first", "input": ["$a"], "returns": "$a"}, {"function": "first", "returns": null},
		{"procedure": "echo", "input": {"a": [1]}, "returns": {"a": [1.0]}}, {"merge": "m", "input": {"ours": 1}, "returns": [1, "posts"]},
		{"get": "totals", "id": 1, "returns": null}, {"put": "posts", "id": "a", "document": {"bad": true}, "fails": "too bad"},
		{"put": "posts", "id": "a", "document": {}}, {"delete": "posts", "id": "a"}, {"get": "totals", "id": 1, "returns": {"n": 2}}`,
		exit.OK, "9 passed, 0 failed")
	test(`{"name": "null", "procedure": "echo", "input": 1, "returns": null}, {"procedure": "echo", "fails": ""}, {"procedure": "none"},
		{"put": "posts", "id": "a", "document": {"bad": true}, "fails": "other"}, {"put": "posts", "id": "trap", "document": {}}`,
		exit.Fault, "FAIL case 1 (null): it returns 1, expected null", "FAIL case 2 (procedure echo): it succeeds", "FAIL case 3",
		`expected "other"`, "FAIL trigger t is failing", "log of procedure echo: echo \n", "1 passed, 5 failed")
}
