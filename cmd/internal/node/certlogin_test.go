package node

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
)

// startEncrypted starts a cluster with TLS and users, and returns its CA and the folder of its certificates.
func startEncrypted(t *testing.T) (d *Dev, admin *client.DB, ca certs.Pair, dir string) {
	t.Helper()
	dir = t.TempDir()
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1, Secure: true}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopDev(t, d) })
	if admin, err = client.Dial(t.Context(), d.URL()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = admin.Close() })
	dir = filepath.Join(dir, devCerts)
	if ca.Cert, err = os.ReadFile(filepath.Join(dir, "ca.pem")); err == nil {
		ca.Key, err = os.ReadFile(filepath.Join(dir, "ca.key"))
	}
	if err != nil {
		t.Fatal(err)
	}
	return d, admin, ca, dir
}

// TestCertificateLoginsAreAudited: on MongoDB's port and on the HTTP port.
func TestCertificateLoginsAreAudited(t *testing.T) {
	t.Parallel()
	d, admin, ca, dir := startEncrypted(t)
	if err := admin.CreateUser(t.Context(), "bob", "p", "reader"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"bob", "unknown"} {
		base := filepath.Join(dir, name)
		pair, err := ca.NewClient(name, time.Hour)
		err = errors.Join(err, pair.Save(base))
		store, opened := certs.Open(certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: base + ".pem", Key: base + ".key"})
		if err != nil || opened != nil {
			t.Fatal(err, opened)
		}
		dial := store.Dial(certs.TCP, false)
		nc, err := dial(t.Context(), d.MongoAddrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		mongoClientOver(t, nc)(`{"authenticate":1,"mechanism":"MONGODB-X509","$db":"$external"}`)
		web := &asking{t, "http://" + d.Nodes()[0].HTTPAddr(), http.Client{Transport: dialing(dial)}}
		web.do("GET", "/whoami", "")
		web.c.CloseIdleConnections()
	}
	awaitAudit(t, admin, "login bob 127.0.0.1 mongodb login", "login unknown 127.0.0.1 mongodb login", "login bob 127.0.0.1 http login")
}

// TestFailedCertificateReload: the node keeps its certificate, and its status names the file.
func TestFailedCertificateReload(t *testing.T) {
	t.Parallel()
	d, _, ca, dir := startEncrypted(t)
	base := filepath.Join(dir, "n1")
	issue := func(node string, valid time.Duration) certs.Pair {
		pair, err := ca.NewNode(node, nil, valid)
		if err != nil {
			t.Fatal(err)
		}
		return pair
	}
	good := issue("n1", time.Hour)
	for name, replace := range map[string]func() error{
		"a certificate without its key": func() error { return os.WriteFile(base+".pem", issue("n1", time.Hour).Cert, 0o600) },
		"a missing file":                func() error { return os.Remove(base + ".key") },
		"another node's certificate":    func() error { return issue("n2", time.Hour).Save(base) },
		"an expired certificate":        func() error { return issue("n1", -time.Minute).Save(base) },
	} {
		for _, broken := range []bool{true, false} {
			change := replace
			if !broken {
				change = func() error { return good.Save(base) }
			}
			if err := change(); err != nil {
				t.Fatal(err)
			}
			db, err := client.Dial(t.Context(), d.URL())
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			status, err := db.NodeStatus(t.Context())
			if err = errors.Join(err, db.Close()); err != nil {
				t.Fatal(err)
			}
			if slices.ContainsFunc(status.Problems, func(p api.NodeProblem) bool { return strings.Contains(p.Text, base) }) != broken {
				t.Errorf("%s, broken %t: %+v", name, broken, status.Problems)
			}
		}
	}
}
