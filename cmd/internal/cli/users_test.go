package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestFewRights has a user with rights on one collection.
func TestFewRights(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	dir := t.TempDir()
	password := filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := []string{"IDB_ADDR=" + addr}
	run := func(want int, text string, words ...string) {
		t.Helper()
		if code, _, errOut := runCLI(t, "", env, words...); code != want || !strings.Contains(errOut, text) {
			t.Fatalf("idb %s: exit code %d, want %d and %q\n%s", strings.Join(words, " "), code, want, text, errOut)
		}
	}
	run(exit.OK, "", "put", "shop.orders", "a", "{}")
	run(exit.OK, "", "put", "system.indexes", "shop.orders/n_1", `{"definition":"{\"key\":{\"n\":1},\"name\":\"n_1\"}"}`)
	run(exit.OK, "", "put", "other", "a", "{}")
	run(exit.OK, "", "user", "create", "ada", "--role", "admin", "--password-file", password)
	env = append(env, "IDB_PASSWORD_FILE="+password, "IDB_USER=ada")
	run(exit.OK, "", "role", "grant", "sales", "read,write,manage", "--on", "shop.orders")
	run(exit.NotFound, "the role sale has no grant of read with ", "role", "revoke", "sale", "read", "--on", "shop.orders")
	run(exit.NotFound, "the role sales has no grant of read with ", "role", "revoke", "sales", "read", "--on", "shop")
	run(exit.OK, "", "user", "create", "bob", "--role", "sales", "--password-file", password)

	env = append(env, "IDB_USER=bob")
	run(exit.OK, "exported", "export", "shop.orders", "--folder", dir, "--format", "bson")
	run(exit.OK, "", "import", "--folder", dir, "shop.orders")
	run(exit.OK, "", "collection", "drop", "shop.orders", "--yes")

	var said strings.Builder
	s := &shell{app: &app{Process: Process{Environ: []string{"IDB_USER=ada"}, Err: &said, password: "secret"}}, addr: addr, screen: &said}
	if err := s.run(t.Context(), "count other"); err != nil || said.String() != "1\n" {
		t.Errorf("a shell whose user has typed the password: %v, %s", err, said.String())
	}
}

// Nobody can type a password with marks that an editor or a shell has put into its file.
func TestPasswordFiles(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	for _, text := range []string{"\xef\xbb\xbfsecret\r\n", "\xff\xfes\x00e\x00c\x00\r\x00\n\x00", "s\x00e\x00c\x00\n\x00"} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=127.0.0.1:1"}, "user", "create", "ada", "--role", "admin", "--password-file", file)
		if code != exit.Usage || !strings.Contains(errOut, "save the file as UTF-8 without a byte order mark") {
			t.Errorf("%q: exit code %d, %s", text, code, errOut)
		}
	}
}
