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
		t.Skip("waits for a timeout")
	}
	t.Parallel()
	db := start(t, "dev", "--shards=3", "--data", t.TempDir(), "--port", "0")
	db.waitFor(t, "Ctrl-C ends it")
	_, addr, _ := strings.Cut(db.errOut.String(), "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=10s"}
	in, out := io.Pipe()
	go func() {
		defer out.Close()
		for i := range 3000 {
			if _, err := fmt.Fprintf(out, "{\"_id\":\"d%d\",\"text\":%q}\n", i, strings.Repeat("x", 500)); err != nil {
				return
			}
		}
		// The outcome of a write in flight would be unknown. One worker writes a batch of 2,000 documents,
		// and keeps the others until the input ends.
		for count := ""; count != "2000\n"; {
			if t.Context().Err() != nil {
				return
			}
			_, count, _ = runCLI(t, "", env, "count", "big")
		}
		db.stop()
		db.code <- <-db.code // for who asks again
	}()
	var said strings.Builder
	args := []string{"import", "big", "-", "--parallel", "1"}
	code := Main(t.Context(), Process{Args: args, Environ: env, In: in, Out: io.Discard, Err: &said})
	in.Close()
	if code != exit.Incomplete || !strings.Contains(said.String(), "did not finish") {
		t.Errorf("exit code %d, want %d\n%s", code, exit.Incomplete, &said)
	}
}
