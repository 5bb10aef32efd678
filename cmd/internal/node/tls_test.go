package node

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/placement"
)

// certified makes an authority, and the files of two nodes and a client.
func certified(t testing.TB) map[string]certs.Files {
	t.Helper()
	dir := t.TempDir()
	files := map[string]certs.Files{}
	save := func(name string, p certs.Pair, err error) {
		f := certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
		if err = errors.Join(err, os.WriteFile(f.Cert, p.Cert, 0o600), os.WriteFile(f.Key, p.Key, 0o600)); err != nil {
			t.Fatal(err)
		}
		files[name] = f
	}
	authority, err := certs.NewAuthority(time.Hour)
	save("ca", authority, err)
	for _, n := range []string{"n1", "n2"} {
		p, err := authority.NewNode(n, nil, time.Hour)
		save(n, p, err)
	}
	p, err := authority.NewClient("reports", time.Hour)
	save("reports", p, err)
	return files
}

func TestTLSSettings(t *testing.T) {
	t.Parallel()
	files := certified(t)
	n1 := files["n1"]
	for _, tc := range []struct {
		tls  TLS
		want string // empty: it starts
	}{
		{TLS{}, ""},
		{TLS{Files: n1}, ""},
		{TLS{Files: certs.Files{CA: n1.CA}}, ""}, // what clients have in their environment
		{TLS{Files: n1, Mode: "on"}, "choose off, accept or require"},
		{TLS{Mode: TLSRequire}, "set --tls-cert"},
		{TLS{Files: certs.Files{Cert: n1.Cert, Key: n1.Key}}, "set --tls-cert, --tls-key and --tls-ca"},
		{TLS{Clients: TLSCertified}, "set --tls-cert"},
		{TLS{Files: n1, Clients: "some"}, "choose anybody or certified"},
		{TLS{Files: n1, MinVersion: "1.1"}, "choose 1.2 or 1.3"},
		{TLS{MinVersion: "1.2"}, "set --tls-cert"},
		{TLS{Files: files["n2"]}, "is not the certificate of node n1: it should have the URI idb:node:n1, but identifies node n2"},
		{TLS{Files: files["reports"]}, "but identifies client reports"},
		{TLS{Files: certs.Files{CA: n1.CA, Cert: n1.Cert, Key: n1.Key + "x"}}, "no such file"},
	} {
		c := Config{ID: "n1", DataDir: "d", TLS: tc.tls}.withDefaults()
		err := c.validate()
		if err == nil {
			err = c.encrypt()
		}
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v, want %q", tc.tls, err, tc.want)
		}
	}
}

// TestTLSMinVersion: TLS 1.2 is accepted only if the setting allows it, and nothing older ever.
func TestTLSMinVersion(t *testing.T) {
	t.Parallel()
	files := certified(t)
	for setting, oldest := range map[string]uint16{"": tls.VersionTLS13, "1.3": tls.VersionTLS13, "1.2": tls.VersionTLS12} {
		server := Config{ID: "n1", DataDir: "d", TLS: TLS{Files: files["n1"], MinVersion: setting}}.withDefaults()
		if err := server.encrypt(); err != nil {
			t.Fatal(err)
		}
		l, err := server.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		for _, version := range []uint16{tls.VersionTLS11, tls.VersionTLS12, tls.VersionTLS13} {
			var dialed sync.WaitGroup
			dialed.Go(func() {
				if c, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{MinVersion: version, MaxVersion: version, InsecureSkipVerify: true}); err == nil {
					_, _ = c.Read(make([]byte, 1)) // until the server closes
					_ = c.Close()
				}
			})
			nc, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			if _, encrypted := certs.Of(nc); encrypted != (version >= oldest) {
				t.Errorf("setting %q, %s: accepted: %t", setting, tls.VersionName(version), encrypted)
			}
			_ = nc.Close()
			dialed.Wait()
		}
		_ = l.Close()
	}
}

// TestTLSAdmission: who shows what, and is taken for a node or a client.
func TestTLSAdmission(t *testing.T) {
	t.Parallel()
	files := certified(t)
	server := Config{ID: "n1", DataDir: "d", TLS: TLS{Files: files["n1"]}}.withDefaults()
	if err := server.encrypt(); err != nil {
		t.Fatal(err)
	}
	l, err := server.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, tc := range []struct {
		name, files    string
		node           placement.NodeID // what it calls itself
		asNode, client string           // why it is refused; empty: it is not
		certified      string           // the same, by a node that wants certificates
	}{
		{"a node", "n2", "n2", "", "", ""},
		{"a node under another's name", "n2", "n3", "its certificate identifies node n2", "", ""},
		{"a client", "reports", "n2", "its certificate identifies client reports", "", ""},
		{"without a certificate", "ca", "n2", "its certificate identifies nobody", "", "signed by the cluster's CA"},
		{"plain", "", "n2", "does not use TLS", "requires TLS", "requires TLS"},
	} {
		dial := certs.TCP
		if tc.files != "" {
			f := files[tc.files]
			if tc.files == "ca" {
				f = certs.Files{CA: f.CA}
			}
			store, err := certs.Open(f)
			if err != nil {
				t.Fatal(err)
			}
			dial = store.Dial(certs.TCP, false)
		}
		dialed := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			nc, err := dial(ctx, l.Addr().String())
			if err == nil {
				_, err = nc.Write([]byte("hello"))
				t.Cleanup(func() { _ = nc.Close() })
			}
			dialed <- err
		}()
		nc, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := nc.Read(make([]byte, 5)); err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		if err := <-dialed; err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		asClient := func(clients TLSClients) error {
			rules := server.TLS
			rules.Clients = clients
			if no := rules.admitClient(nc); no != nil {
				return no
			}
			return nil
		}
		for _, got := range []struct {
			as   string
			err  error
			want string
		}{{"node", server.TLS.admitNode(nc, tc.node), tc.asNode}, {"client", asClient(""), tc.client}, {"certified client", asClient(TLSCertified), tc.certified}} {
			if (got.err == nil) != (got.want == "") || got.err != nil && !strings.Contains(got.err.Error(), got.want) {
				t.Errorf("%s as a %s: %v, want %q", tc.name, got.as, got.err, got.want)
			}
		}
		_ = nc.Close()
	}
}

func TestOnlyHere(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]bool{"127.0.0.1:1": true, "[::1]:1": true, "localhost:1": true, "10.0.0.1:1": false, ":1": false, "db1:1": false} {
		if got := onlyHere("127.0.0.1:2", addr); got != want {
			t.Errorf("%s: %t", addr, got)
		}
	}
}
