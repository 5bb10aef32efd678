package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// newTerminal opens a terminal: what is written to keys is typed there.
func newTerminal(t *testing.T) (keys, tty *os.File) {
	t.Helper()
	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keys.Close() })
	if err := unix.IoctlSetPointerInt(int(keys.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(keys.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tty.Close() })
	return keys, tty
}

// Whoever types in a shell is asked before a collection goes, as at any prompt.
func TestShellAsks(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
	if code, _, errOut := runCLI(t, "", env, "put", "orders", "x", "{}"); code != exit.OK {
		t.Fatal(errOut)
	}
	keys, tty := newTerminal(t)
	if _, err := keys.WriteString("order\norders\n"); err != nil {
		t.Fatal(err)
	}
	var out, said strings.Builder
	s := &shell{app: &app{Process: Process{Environ: env, In: tty, Err: &said}}, addr: addr, screen: &out}
	if err := s.run(t.Context(), "collection drop orders"); err == nil || !strings.Contains(said.String(), "Type its name") {
		t.Errorf("an answer that is not its name: %v, %s", err, said.String())
	}
	if err := s.run(t.Context(), "count orders"); err != nil || out.String() != "1\n" {
		t.Errorf("it is gone: %v, %s%s", err, out.String(), said.String())
	}
	if err := s.run(t.Context(), "collection drop orders"); err != nil || !strings.Contains(said.String(), "dropped orders") {
		t.Errorf("its name: %v, %s", err, said.String())
	}
}
