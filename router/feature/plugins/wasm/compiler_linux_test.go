package wasm

import (
	"errors"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

// The restriction cannot be lifted, so a child process applies it to itself, as systemd does for MemoryDenyWriteExecute.
func TestCompilerErrorWithoutExecutableMemory(t *testing.T) {
	const child = "IDB_TEST_DENY_WRITE_EXECUTE"
	if os.Getenv(child) == "" {
		if err := CompilerError(); err != nil {
			t.Errorf("without the restriction: %v", err)
		}
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), child+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return
	}
	if unix.Prctl(unix.PR_SET_MDWE, unix.PR_MDWE_REFUSE_EXEC_GAIN, 0, 0, 0) != nil {
		return // Linux before 6.3
	}
	if err := CompilerError(); !errors.Is(err, unix.EACCES) {
		t.Errorf("with the restriction: %v", err)
	}
	if _, err := engine(); err != nil {
		t.Errorf("the interpreter does not start: %v", err)
	}
}
