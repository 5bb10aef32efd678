package wasmtest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
)

// T is what Go needs of a test. The workloads of idb verify use this package, so it does not import testing.
type T interface {
	Helper()
	TempDir() string
	Context() context.Context
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// Go builds a guest from the source of a main package, which can import client/plugin/go/idb.
func Go(t T, source string) []byte {
	t.Helper()
	dir := t.TempDir()
	main, module := filepath.Join(dir, "main.go"), filepath.Join(dir, "plugin.wasm")
	if err := os.WriteFile(main, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "build", "-buildmode=c-shared", "-trimpath", "-ldflags=-s", "-o", module, main)
	cmd.Env = append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	code, err := os.ReadFile(module)
	if err != nil {
		t.Fatal(err)
	}
	return code
}
