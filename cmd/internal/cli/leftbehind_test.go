package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// A command names exactly the consumers of the collection that it drops or replaces.
func TestReportsConsumersLeftBehind(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr}
	run := func(line string) string {
		t.Helper()
		code, _, errOut := runCLI(t, "", env, strings.Fields(line)...)
		if code != exit.OK {
			t.Fatalf("idb %s: exit code %d\n%s", line, code, errOut)
		}
		return errOut
	}
	for _, name := range strings.Fields("a b c d e f g h i") {
		run("collection create shop." + name)
		run("consumer create of-" + name + " shop." + name)
	}
	for _, x := range []struct{ line, reported string }{
		{`aggregate shop.a [{"$match":{}}]`, ""},
		{`aggregate shop.a [{"$merge":"shop.b"}]`, ""},
		{`aggregate shop.a [{"$out":"shop.new"}]`, ""},
		{`aggregate shop.a [{"$out":"shop.b"}]`, "of-b"},
		{`aggregate shop.a [{"$out":{"db":"shop","coll":"c"}}]`, "of-c"},
		{`aggregate shop.a [{"$out":"shop.h"}] --explain`, "of-h"},
		{"collection rename shop.d shop.e --swap", ""},
		{"collection rename shop.d shop.x", ""},
		{"collection rename shop.f shop.g --replace", "of-g"},
		{"collection drop shop.g --yes", "of-f"},
		{`aggregate shop.a [{"$out":"shop.job"}] --job once`, ""},
		{"consumer create of-job shop.job", ""},
		{`aggregate shop.a [{"$out":"shop.job"}] --job once`, ""},
		{"collection drop shop.b --yes", ""},
		{"collection drop shop.x --yes", "of-e"},
		{"collection undrop shop.x", ""},
	} {
		said := run(x.line)
		want := min(len(x.reported), 1)
		named := strings.Count(said, "the consumer group "+x.reported+" does not follow")
		if named != want || strings.Count(said, "does not follow") != want {
			t.Errorf("idb %s: want a report of %q\n%s", x.line, x.reported, said)
		}
	}

	// A role that manages one collection may list its groups, and no sinks.
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a password for tests"), 0o600); err != nil {
		t.Fatal(err)
	}
	run("user create ada --role admin --password-file " + password)
	env = []string{"IDB_ADDR=" + addr, "IDB_USER=ada", "IDB_PASSWORD_FILE=" + password}
	run("sink create hidden shop.i " + t.TempDir())
	run("role grant narrow manage --on shop.i")
	run("user create bob --role narrow --password-file " + password)
	env[1] = "IDB_USER=bob"
	if said := run("collection drop shop.i --yes"); !strings.Contains(said, "of-i") || strings.Contains(said, "hidden") {
		t.Errorf("a narrow role: %s", said)
	}
}

// A report says whether the undelivered changes are lost, and the list marks the consumer.
func TestReportsLostChanges(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	const (
		remaining = ": it delivers the remaining changes"
		lost      = ": it fails, and its undelivered changes are lost"
	)
	r.run(`put a 1 {"k":1}`)
	r.run(`put b 1 {}`)
	for _, view := range strings.Fields("rebuilt replaced dropped") {
		r.run(`view create %s a [{"$group":{"_id":"$k"}}] --materialized`, view)
		r.run("consumer create of-%s %s", view, view)
	}
	r.prints(r.run("view rebuild rebuilt"), "of-rebuilt does not follow a new collection rebuilt"+lost)
	r.prints(r.run(`view create replaced a [{"$group":{"_id":1}}] --materialized --replace`), "replaced"+lost)
	r.prints(r.run("view drop dropped"), "of-dropped does not follow a new collection dropped"+remaining)

	r.run("consumer create of-b b")
	r.run("sink create files b %s", t.TempDir())
	r.prints(r.run("collection drop b --yes"), "sink files does not follow a new collection b"+remaining)
	r.run(`put b 2 {}`)
	r.prints(r.run("consumer list"), "b (dropped)")
	r.prints(r.run("consumer list -o json"), `"collectionState":"dropped"`)
	r.prints(r.exits(exit.Conflict, "consumer create of-b b"), "reads an earlier collection")
	r.prints(r.exits(exit.Refused, "sink create files b %s --replace", t.TempDir()), "the dropped collection b")
	r.prints(r.run("collection purge b"), "of-b does not follow a new collection b"+lost)
}

// A rename names a plugin only if one of its handlers loses the collection.
func TestReportsPluginsLeftBehind(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	for name, content := range map[string]string{
		"plugin.json": `{"name":"watch","version":"1.0.0","abi":1,"triggers":[{"name":"t","collection":"a"}]}`,
		"plugin.wasm": string(wasmtest.Module(wasmtest.Handlers{"trigger/t": {}})),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range strings.Fields("a b c") {
		r.run("collection create %s", name)
	}
	r.run("plugin install %s --grant", dir)
	for _, x := range []struct{ args, to string }{
		{"b c --swap", ""},
		{"a b --swap", "b"},
		{"c a --swap", "c"},
		{"a x", "x"},
		{"b a", ""},
	} {
		said := r.exits(exit.OK, "collection rename %s", x.args)
		want := min(len(x.to), 1)
		report := "plugin watch does not follow the rename to " + x.to + ": its handlers stay with the name a"
		named := strings.Count(said, report)
		if named != want || strings.Count(said, "does not follow") != want {
			t.Errorf("rename %s: want a report of %q\n%s", x.args, x.to, said)
		}
	}
}

func TestLeavesHandler(t *testing.T) {
	on := []api.PluginHandler{{Name: "h", Collection: "a"}}
	manifests := map[string]api.PluginManifest{"hook": {Hooks: on}, "trigger": {Triggers: on}, "merge": {Merges: on}}
	for kind, manifest := range manifests {
		r := &api.PluginRelease{Manifest: manifest}
		if !leavesHandler(r, "a", "b") || leavesHandler(r, "b", "a") || leavesHandler(r, "b", "c") {
			t.Errorf("a %s on a is left only by a rename of a", kind)
		}
	}
}

func TestErasureReportsConsumersOfDroppedCollection(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	var said string
	for _, line := range []string{
		"collection create a", "collection create b", "collection create c",
		"consumer create of-a a", "consumer create of-b b", "consumer create of-c c",
		`put a d {"by":"u17"}`, `put b d {"by":"u18"}`, `put c d {"by":"u17"}`,
		"collection drop a --yes", "collection drop b --yes",
		"privacy erase u17 --field by --dry-run",
	} {
		var code int
		if code, _, said = runCLI(t, "", []string{"IDB_ADDR=" + addr}, strings.Fields(line)...); code != exit.OK {
			t.Fatalf("idb %s: exit code %d\n%s", line, code, said)
		}
	}
	if !strings.Contains(said, "the consumer group of-a fails") || strings.Count(said, "the consumer group") != 1 {
		t.Errorf("want a report of of-a alone:\n%s", said)
	}
}
