package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

func TestRestoreReportsMissingHooks(t *testing.T) {
	t.Parallel()
	source, target, dir := newRestoreRig(t), newRestoreRig(t), t.TempDir()
	manifest := `{"name":"guard","version":"1.0.0","abi":1,"hooks":[{"name":"check","collection":"orders"}],
		"settings":[{"name":"key","secret":true,"required":true}]}`
	module := wasmtest.Module(wasmtest.Handlers{"hook/check": {wasmtest.Fail("forbidden")}})
	err := errors.Join(
		os.WriteFile(filepath.Join(dir, "plugin.json"), []byte(manifest), 0o600),
		os.WriteFile(filepath.Join(dir, "plugin.wasm"), module, 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	source.run(`put orders a {"n":1}`)
	source.run("plugin install %s --grant --set key=hush", dir)
	source.run("backup create %s/backup", dir)

	target.prints(target.exits(exit.Incomplete, "backup restore %s/backup", dir), "orders (plugin guard)")
	target.run("backup restore %s/backup --collection orders --into copy", dir)
}
