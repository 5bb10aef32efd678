package node

import (
	"bytes"
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/certs"
)

// capture keeps every byte that goes over the connections of some nodes, as somebody in the network
// sees it.
type capture struct {
	mu  sync.Mutex
	all bytes.Buffer // guarded by mu
}

func (c *capture) see(b []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all.Write(b)
}

// listen records both directions of accepted connections: each connection between the nodes and with
// clients is accepted by a node.
func (c *capture) listen(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	return &capturedListener{l, c}, err
}

type capturedListener struct {
	net.Listener
	by *capture
}

func (l *capturedListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &capturedConn{nc, l.by}, nil
}

type capturedConn struct {
	net.Conn
	by *capture
}

func (c *capturedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.by.see(p[:n])
	return n, err
}

func (c *capturedConn) Write(p []byte) (int, error) {
	c.by.see(p)
	return c.Conn.Write(p)
}

// TestCapture: somebody who records all that goes over the network reads no document, name or password,
// where connections are encrypted. Where they are not, the same record has them.
func TestCapture(t *testing.T) {
	t.Parallel()
	for _, secure := range []bool{true, false} {
		seen := &capture{}
		dir := t.TempDir()
		d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 3, Secure: secure, Node: Config{Listen: seen.listen}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx := t.Context()
		db, err := client.Dial(ctx, d.URL())
		if err != nil {
			t.Fatal(err)
		}
		secrets := []string{"secretcollection", "secretfield", "secretvalue", "secretid"}
		c := db.Collection(secrets[0])
		for _, id := range []string{"secretid1", "secretid2", "secretid3"} {
			if _, err := c.Put(ctx, id, map[string]any{secrets[1]: secrets[2]}); err != nil {
				t.Fatal(err)
			}
		}
		if n, err := c.CountWhere(ctx, map[string]any{secrets[1]: secrets[2]}); err != nil || n != 3 {
			t.Fatalf("%d, %v", n, err)
		}
		if secure {
			password, err := os.ReadFile(filepath.Join(dir, devPassword))
			if err != nil {
				t.Fatal(err)
			}
			secrets = append(secrets, strings.TrimSpace(string(password)), "secretuser", "secretpassword")
			if err := db.CreateUser(ctx, "secretuser", "secretpassword", "reader"); err != nil {
				t.Fatal(err)
			}
			awaitUser(t, d, "secretuser")
			overHTTPAndMongo(ctx, t, d, filepath.Join(dir, devCerts, "ca.pem"))
		}
		_ = db.Close()
		stopDev(t, d)
		for _, s := range secrets {
			if readable := bytes.Contains(seen.all.Bytes(), []byte(s)); readable == secure {
				t.Errorf("encrypted: %t; %q is readable in %d bytes: %t", secure, s, seen.all.Len(), readable)
			}
		}
	}
}

// overHTTPAndMongo logs in on the other ports.
func overHTTPAndMongo(ctx context.Context, t *testing.T, d *Dev, ca string) {
	t.Helper()
	store, err := certs.Open(certs.Files{CA: ca})
	if err != nil {
		t.Fatal(err)
	}
	n := d.Nodes()[0]
	a := newAsking(t, n)
	a.base = "http://" + n.HTTPAddr() // encrypted below
	a.c.Transport = dialing(store.Dial(certs.TCP, false))
	if code, text := a.do("POST", "/login", `{"user":"secretuser","password":"secretpassword"}`, "Content-Type", "application/json"); code != 200 {
		t.Errorf("login over HTTP: %d %s", code, text)
	}
	nc, err := store.Dial(certs.TCP, false)(ctx, n.MongoAddr())
	if err != nil {
		t.Fatal(err)
	}
	do := mongoClientOver(t, nc)
	if got := mongoLogIn(t, do, "secretuser", "secretpassword"); !strings.Contains(got, `"done":true`) {
		t.Error(got)
	}
	if got := do(`{"find":"secretcollection","$db":"idb"}`); !strings.Contains(got, "secretvalue") {
		t.Error(got)
	}
}
