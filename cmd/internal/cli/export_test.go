package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// An export goes on when its cluster was away for longer than a request may take.
func TestExportOutlastsRestart(t *testing.T) {
	t.Parallel()
	const documents = 5000
	dir, port := t.TempDir(), strconv.Itoa(freePorts(t, 4))
	run := func() *running {
		db := start(t, "dev", "--shards=3", "--data", dir, "--port", port)
		db.waitFor(t, "Ctrl-C ends it")
		return db
	}
	db := run()
	env := []string{"IDB_ADDR=127.0.0.1:" + port, "IDB_TIMEOUT=2s"}
	var rows strings.Builder
	for i := range documents {
		fmt.Fprintf(&rows, "{\"_id\":\"d%04d\",\"text\":%q}\n", i, strings.Repeat("x", 1000))
	}
	if code, _, said := runCLI(t, rows.String(), env, "import", "big", "-", "--timeout", "1m"); code != exit.OK {
		t.Fatal(said)
	}
	in, out := io.Pipe() // which holds the export back until it is read
	exporting := &running{errOut: newWatched(), code: make(chan int, 1)}
	go func() {
		exporting.code <- Main(t.Context(), Process{Args: []string{"export", "big"}, Environ: env, In: strings.NewReader(""), Out: out, Err: exporting.errOut})
		out.Close()
	}()
	first := make([]byte, 1)
	if _, err := in.Read(first); err != nil {
		t.Fatal(err)
	}
	db.end(t)
	read := make(chan string, 1)
	go func() {
		b, _ := io.ReadAll(in)
		read <- string(first) + string(b)
	}()
	exporting.waitFor(t, "retrying for up to")
	db = run()
	text := <-read
	if code := <-exporting.code; code != exit.OK || strings.Count(text, "\n") != documents || !strings.Contains(text, `{"_id":"d4999",`) {
		t.Errorf("exit code %d, %d lines\n%s", code, strings.Count(text, "\n"), exporting.errOut)
	}
	db.end(t)
}

// Strings that a spreadsheet would run as formulas are escaped in CSV, and return unchanged.
func TestExportCSVFormulas(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	m := &migration{T: t, env: []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}}
	m.idb(exit.OK, []string{"put", "a", "+1", `{"@h":"=SUM(A1)","n":-5,"s":"-5","q":"'=x"}`})
	file := t.TempDir() + "/a.csv"
	export := []string{"export", "a", "--format", "csv", "--fields", "_id,@h,n,s,q"}
	if got, want := m.idb(exit.OK, export), "_id,'@h,n,s,q\n'+1,'=SUM(A1),-5,'-5,''=x\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	m.idb(exit.OK, append(export, "--file", file))
	m.idb(exit.OK, []string{"import", "b", file}, "4 cells such as")
	if a, b := m.idb(exit.OK, []string{"export", "a"}), m.idb(exit.OK, []string{"export", "b"}); a != b {
		t.Errorf("exported %s, imported %s", a, b)
	}
}
