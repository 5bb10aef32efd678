package conformance

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestFrameworkBindings runs the TypeScript SDK's tests of its React hooks and its shared server clients. They guard
// against showing one user's documents to another, so make test runs them wherever Node.js is installed.
func TestFrameworkBindings(t *testing.T) {
	t.Parallel()
	program, err := filepath.Abs(*idb)
	must(t, err)
	makeTarget := func(target string) ([]byte, error) {
		cmd := exec.Command("make", "-s", "-C", filepath.Join(root, "client/typescript"), target)
		cmd.Env = append(os.Environ(), "IDB="+program)
		return cmd.CombinedOutput()
	}
	if out, err := makeTarget("toolchain"); err != nil {
		t.Skipf("needs Node.js 20 and the SDK's packages (make test-all PARTS=sdks): %v\n%s", err, out)
	}
	if out, err := makeTarget("frameworks-test"); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
