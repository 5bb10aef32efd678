package chaos

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
)

// TestEncrypt takes a plain cluster to one that refuses plain connections, one node after the
// other, while clients write: no write fails.
func TestEncrypt(t *testing.T) {
	c := start(t, Options{Shards: 2})
	ctx := within(t, 3*time.Minute)
	dir := t.TempDir()
	save := func(name string, p certs.Pair, err error) certs.Files {
		t.Helper()
		f := certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
		if err = errors.Join(err, os.WriteFile(f.Cert, p.Cert, 0o600), os.WriteFile(f.Key, p.Key, 0o600)); err != nil {
			t.Fatal(err)
		}
		return f
	}
	authority, err := certs.NewAuthority(time.Hour)
	trusted := certs.Files{CA: save("ca", authority, err).CA}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(authority.Cert)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, DisableKeepAlives: true}}

	// restart has all nodes begin anew in a mode, one after the other.
	restart := func(mode string) {
		t.Helper()
		for _, n := range c.Nodes {
			p, err := authority.NewNode(n.ID, []string{"127.0.0.1"}, time.Hour)
			f := save(n.ID, p, err)
			if err := n.Stop(ctx); err != nil {
				t.Fatal(err)
			}
			n.args = []string{"--tls", mode, "--tls-ca", f.CA, "--tls-cert", f.Cert, "--tls-key", f.Key, "--tls-clients", "certified"}
			if err := n.Start(); err != nil {
				t.Fatal(err)
			}
			for ready := false; !ready; pause(ctx, 20*time.Millisecond) {
				reply, err := web.Get("https://" + n.HTTPAddr + "/readyz")
				if err == nil {
					ready = reply.StatusCode == http.StatusOK
					_ = reply.Body.Close()
				}
				if ctx.Err() != nil {
					t.Fatalf("%s is not ready with --tls %s: %v\n%s", n.ID, mode, err, n.LogTail(20))
				}
			}
		}
	}
	// during has clients write while f runs.
	during := func(f func(), opts ...client.Option) {
		t.Helper()
		db, err := client.Dial(ctx, c.URL(), opts...)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		done := make(chan struct{})
		var writers sync.WaitGroup
		for w := range 4 {
			writers.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-done:
						return
					default:
					}
					if _, err := db.Collection("users").Put(ctx, strconv.Itoa(w), map[string]any{"n": i}); err != nil {
						t.Errorf("write %d: %v", i, err)
						return
					}
				}
			})
		}
		f()
		close(done)
		writers.Wait()
	}
	p, err := authority.NewClient("tester", time.Hour)
	own := save("tester", p, err)
	during(func() { restart("accept") })
	during(func() { restart("require") }, client.WithTLS(own))

	for name, opts := range map[string][]client.Option{"plain": nil, "without a certificate": {client.WithTLS(trusted)}} {
		db, err := client.Dial(ctx, c.URL(), append(opts, client.WithConnectTimeout(time.Minute))...)
		if err == nil {
			_ = db.Close()
		}
		var refusal *client.Error
		if !errors.As(err, &refusal) || refusal.Code != api.CodeNotTrusted {
			t.Errorf("a client %s: %v, want it refused with code %d", name, err, api.CodeNotTrusted)
		}
	}
}
