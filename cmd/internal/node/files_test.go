package node

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/impossibledb/idb/router/protocol/web"
)

// Connections leave storage what it needs, whatever the limit is.
func TestShareFiles(t *testing.T) {
	t.Parallel()
	const logBytes = 512 << 20
	for limit, clients := range map[int]int{110: 16, 256: 37, 1024: 371, 4096: 2457, 1 << 20: 4096} {
		f := shareFiles(limit, 4096, logBytes)
		if f.clients != clients {
			t.Errorf("limit %d: %+v, want %d clients", limit, f, clients)
		}
		connections := f.clients + refused(f.clients) + f.peers + refused(f.peers) + f.http + refused(f.http)
		storage := f.tables + ownFiles + 2*logBytes/logFileBytes
		if left := limit - connections; left < min(storage, limit/3) {
			t.Errorf("limit %d: %+v leaves storage %d", limit, f, left)
		}
	}
	if f := shareFiles(1<<20, 10, logBytes); f.clients != 10 {
		t.Errorf("%d clients, want the 10 that were set", f.clients)
	}
}

// A request on a connection too many is told so, and more connections are
// closed; those that were there go on.
func TestTooManyHTTPConnections(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := &httpPort{Listener: l, most: 2}
	h := serveHTTP(port, TLS{}, prometheus.NewRegistry(), func() error { return nil }, web.NewGate(web.Options{}), nil, http.NotFoundHandler(), http.NotFoundHandler())
	t.Cleanup(func() { h.close(t.Context()) })

	client := func() *http.Client {
		tr := &http.Transport{}
		t.Cleanup(tr.CloseIdleConnections)
		return &http.Client{Transport: tr}
	}
	get := func(c *http.Client) (int, string) {
		t.Helper()
		r, err := c.Get("http://" + l.Addr().String() + "/readyz")
		if err != nil {
			return 0, err.Error()
		}
		defer r.Body.Close()
		b, err := io.ReadAll(r.Body)
		if err != nil {
			t.Fatal(err)
		}
		return r.StatusCode, string(b)
	}
	first, second, third := client(), client(), client()
	for _, c := range []*http.Client{first, second} {
		if code, text := get(c); code != 200 {
			t.Fatalf("%d %s", code, text)
		}
	}
	if code, text := get(third); code != 503 || !strings.Contains(text, "limit of 2 HTTP connections") {
		t.Errorf("one too many: %d %s", code, text)
	}
	if code, text := get(first); code != 200 {
		t.Errorf("an old connection: %d %s", code, text)
	}
	if s := port.stats(); s.Refused == 0 || s.MaxConns != 2 {
		t.Errorf("%+v", s)
	}
	second.CloseIdleConnections()
	for late := time.After(30 * time.Second); ; {
		if code, _ := get(third); code == 200 {
			return
		}
		select {
		case <-late:
			t.Fatalf("no room after a connection was closed: %+v", port.stats())
		case <-time.After(5 * time.Millisecond):
		}
	}
}
