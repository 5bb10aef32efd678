package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestUpgradeCheck looks at a running node, and at directories and settings of other versions.
func TestUpgradeCheck(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	db := start(t, "dev", "--shards=3", "--data", dir, "--port", "0")
	t.Cleanup(func() { db.end(t) })
	db.waitFor(t, "Ctrl-C ends it")
	_, addr, _ := strings.Cut(db.errOut.String(), "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	fake := func(identity string) string {
		path := t.TempDir()
		if err := os.WriteFile(filepath.Join(path, "IDENTITY"), []byte(identity), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	settings := filepath.Join(t.TempDir(), "idb.yaml")
	if err := os.WriteFile(settings, []byte("id: n1\nwarp-speed: 9\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		words []string
		code  int
		says  string
	}{
		{[]string{filepath.Join(dir, "n1")}, exit.OK, "No format change is needed."},
		{[]string{filepath.Join(dir, "n1")}, exit.OK, ". Restart one node at a time"},
		{[]string{"--offline", fake(`{"format":7,"node":"n3","incarnation":"x"}`)}, exit.OK, "The first start upgrades it to format 8."},
		{[]string{"--offline", fake(`{"format":6,"node":"n3","incarnation":"x"}`)}, exit.Refused, "this idb reads from 7 on"},
		{[]string{"--offline", fake(`{"format":99,"node":"n3","incarnation":"x"}`)}, exit.Refused, "a newer idb wrote the directory"},
		{[]string{"--offline", "--config", settings}, exit.Refused, `unknown setting "warp-speed"`},
		{[]string{"--offline", t.TempDir()}, exit.NotFound, "is not the data directory of a node"},
	} {
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, append([]string{"upgrade-check"}, tc.words...)...)
		if code != tc.code || !strings.Contains(out+errOut, tc.says) {
			t.Errorf("%v: exit code %d, want %d and %q:\n%s%s", tc.words, code, tc.code, tc.says, out, errOut)
		}
	}
}
