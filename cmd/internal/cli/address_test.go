package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestAddressOverridesUserOfEnvironment(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := []string{"IDB_ADDR=" + addr}
	run := func(stdin, want string, words ...string) {
		t.Helper()
		code, _, errOut := runCLI(t, stdin, env, words...)
		if (code == exit.OK) != (want == "") || !strings.Contains(errOut, want) {
			t.Errorf("idb %v: exit code %d, %q; want %q", words, code, errOut, want)
		}
	}
	run("", "", "user", "create", "ada", "--role", "admin", "--password-file", password)
	env = append(env, "IDB_USER=ada", "IDB_PASSWORD_FILE="+password)
	run("", "", "user", "create", "ro", "--role", "reader", "--password-file", password)

	reader := "idb://ro@" + addr + "/?password_file=" + password
	run("", "user ro lacks", "put", "t", "x", "{}", "--addr", reader)
	run("put t x {}\n", "user ro lacks", "shell", "--addr", reader)
	run("", "user ro has no password", "put", "t", "x", "{}", "--addr", "idb://ro@"+addr)
	run("", "", "put", "t", "x", "{}", "--addr", "idb://ada@"+addr)
	run("", "", "put", "t", "x", "{}", "--addr", addr)

	// Within the environment, the specific variable wins.
	env = append(env, "IDB_ADDR="+reader)
	run("", "", "put", "t", "x", "{}")
}

func TestAddressOverridesCertificatesOfEnvironment(t *testing.T) {
	t.Parallel()
	const addr = "idb://us/?tls_ca=us.pem"
	env := []string{"IDB_TLS_CA=eu.pem", "IDB_TLS_CERT=ada.pem", "IDB_TLS_KEY=ada.key"}
	a := &app{Process: Process{Environ: env, addrFlag: addr}}
	if got := a.certificates(addr); got != (certs.Files{CA: "us.pem", Cert: "ada.pem", Key: "ada.key"}) {
		t.Errorf("the cluster of --addr gets %+v", got)
	}
	if got := a.certificates("eu"); got.CA != "eu.pem" {
		t.Errorf("another cluster gets %+v", got)
	}
}
