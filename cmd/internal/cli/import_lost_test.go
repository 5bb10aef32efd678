package cli

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// An import that loses the cluster when a part is loaded does not say that nothing was done.
func TestImportLosesCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("imports 20 MB")
	}
	t.Parallel()
	db := start(t, "dev", "--data", t.TempDir(), "--port", "0")
	db.waitFor(t, "Ctrl-C ends it")
	_, addr, _ := strings.Cut(db.errOut.String(), "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=2s"}
	in, out := io.Pipe()
	go func() {
		row, stopped := strings.Repeat("x", 1000), false
		for i := range 60_000 {
			if _, err := fmt.Fprintf(out, "{\"_id\":\"d%d\",\"text\":%q}\n", i, row); err != nil {
				return
			}
			if i < 20_000 || stopped {
				continue
			}
			for code := -1; code != exit.OK; {
				code, _, _ = runCLI(t, "", env, "get", "big", "d1")
			}
			db.stop()
			db.code <- <-db.code // for who asks again
			stopped = true
		}
		out.Close()
	}()
	var said strings.Builder
	code := Main(t.Context(), Process{Args: []string{"import", "big", "-"}, Environ: env, In: in, Out: io.Discard, Err: &said})
	in.Close()
	if code != exit.Incomplete || !strings.Contains(said.String(), "did not finish") {
		t.Errorf("exit code %d, want %d\n%s", code, exit.Incomplete, &said)
	}
}
