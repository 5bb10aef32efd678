package cli

import (
	"bufio"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// Data cannot control a terminal, and a pipe gets its bytes.
func TestTerminalGetsOnlyText(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
	const document = `{"_id":"a","s":"\u001b[2J\u009b2J","f\u001b[2J":1}`
	code, _, said := runCLI(t, document, env, "import", "c", "-", "--delimiter", ";")
	if code != exit.OK || !strings.Contains(said, "warning: --delimiter has no effect on this file (JSON lines)") {
		t.Fatal(code, said)
	}
	csv := []string{"export", "c", "--format", "csv", "--fields", "s"}
	if _, out, _ := runCLI(t, "", env, csv...); out != "s\n\x1b[2J\u009b2J\n" {
		t.Errorf("a pipe gets %q", out)
	}
	keys, tty := newTerminal(t)
	screen := bufio.NewReader(keys)
	for _, args := range [][]string{
		csv,
		append(csv, "--file", tty.Name()),
		{"get", "c", "a"},
		{"import", "c", "-", "--dry-run"},
		{"import", "c", "missing\x1b[2J"},
	} {
		go func() {
			Main(t.Context(), Process{Args: args, Environ: env, In: strings.NewReader(document), Out: tty, Err: tty})
			fmt.Fprint(tty, "\x00")
		}()
		shown, err := screen.ReadString(0)
		if err != nil || !strings.Contains(shown, "[2J") || strings.Contains(shown, "\x1b[2J") || strings.Contains(shown, "\u009b") {
			t.Errorf("%q shows %q, %v", args, shown, err)
		}
	}
}
