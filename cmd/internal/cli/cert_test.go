package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestCertRenewalKeepsHosts: unless --host names others.
func TestCertRenewalKeepsHosts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, step := range []struct{ args, want string }{
		{"cluster n1 --host db1.example.com,10.0.0.1", "db1.example.com,10.0.0.1"},
		{"node n1", "db1.example.com,10.0.0.1"},
		{"node n1 --host db2", "db2"},
		{"node n1", "db2"},
	} {
		if code, _, errOut := runCLI(t, "", nil, append(strings.Fields("cert "+step.args), "--dir", dir)...); code != exit.OK {
			t.Fatal(errOut)
		}
		cert, err := os.ReadFile(filepath.Join(dir, "n1.pem"))
		if err != nil {
			t.Fatal(err)
		}
		if hosts, err := (certs.Pair{Cert: cert}).Hosts(); err != nil || strings.Join(hosts, ",") != step.want {
			t.Errorf("after idb cert %s: %q, %v", step.args, hosts, err)
		}
	}
}

// TestCert makes certificates, renews one, and refuses what would hurt.
func TestCert(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "certs")
	run := func(want int, says string, args ...string) {
		t.Helper()
		code, _, errOut := runCLI(t, "", nil, append(append([]string{"cert"}, args...), "--dir", dir)...)
		if code != want || !strings.Contains(errOut, says) {
			t.Errorf("idb cert %s: %d %q; want %d and %q", strings.Join(args, " "), code, errOut, want, says)
		}
	}
	run(exit.Refused, "create one with idb cert authority", "node", "n1")
	run(exit.OK, "ca.key for the certificate authority", "authority")
	run(exit.Conflict, "already exists", "authority")
	run(exit.OK, "for node n1", "node", "n1", "--host", "db1, 10.0.0.1")
	first, err := os.ReadFile(filepath.Join(dir, "n1.pem"))
	if err != nil {
		t.Fatal(err)
	}
	run(exit.OK, "for node n1", "node", "n1")
	if second, err := os.ReadFile(filepath.Join(dir, "n1.pem")); err != nil || string(second) == string(first) {
		t.Errorf("the certificate is not renewed: %v", err)
	}
	run(exit.OK, "for client reports", "client", "reports")
	run(exit.Usage, "use letters", "node", "ca")
	run(exit.Usage, "must be 1 to 36500", "client", "x", "--days", "0")
	run(exit.Conflict, "already exists", "cluster", "n1")
	run(exit.Usage, "NODE is missing", "cluster")
	dir += "2"
	run(exit.Usage, "use letters", "cluster", "n1", "a b")
	run(exit.OK, "for client ada", "cluster", "n1", "n2", "--client", "ada")
	if info, err := os.Stat(filepath.Join(dir, "ca.key")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("ca.key: %v, %v", info.Mode(), err)
	}
}
