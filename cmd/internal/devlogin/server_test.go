package devlogin

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func start(t *testing.T, dir string) *Server {
	t.Helper()
	s, err := Start(dir, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func send(s *Server, method, target, form, origin string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(form))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Origin", origin)
	w := httptest.NewRecorder()
	s.http.Handler.ServeHTTP(w, r)
	return w
}

func TestRequests(t *testing.T) {
	s := start(t, t.TempDir())
	for _, c := range []struct {
		name, method, target, form, origin string
		status                             int
		want                               string
	}{
		{"page", "GET", "localhost:7404/login", "", "", 200, "<form"},
		{"token", "POST", "127.0.0.1:7404/token", "user=ada", "", 200, "eyJ"},
		{"redirect", "POST", "[::1]/login?redirect_uri=http://localhost:3000/a&state=x%26y", "user=ada", "", 303,
			"http://localhost:3000/a#state=x%26y&token=eyJ"},
		{"logout", "GET", "localhost/logout?redirect_uri=http://localhost:3000/", "", "", 303, "http://localhost:3000/"},
		{"markup", "POST", "localhost/login", "user=<b>ada", "", 200, "&lt;b&gt;ada"},
		{"no name", "POST", "localhost/login", "user=+", "", 400, "1 to 64"},
		{"long name", "POST", "localhost/token", "user=" + strings.Repeat("a", 65), "", 400, "1 to 64"},
		{"control character", "POST", "localhost/token", "user=a%0Ab", "", 400, "1 to 64"},
		{"invalid UTF-8", "POST", "localhost/token", "user=a%FF", "", 400, "1 to 64"},
		{"foreign host", "POST", "localhost.example:7404/token", "user=ada", "", 403, "loopback"},
		{"foreign page", "POST", "localhost/token", "user=ada", "https://app.example", 403, "cross-origin"},
	} {
		w := send(s, c.method, "http://"+c.target, c.form, c.origin)
		got := w.Header().Get("Location") + w.Body.String()
		if w.Code != c.status || !strings.Contains(got, c.want) {
			t.Errorf("%s: %d %s, want %d with %q", c.name, w.Code, got, c.status, c.want)
		}
	}
}

func TestRedirectsStayOnLoopback(t *testing.T) {
	s := start(t, t.TempDir())
	for _, target := range []string{
		"https://app.example/", "//app.example", "/path", "http://localhost.example", "http://localhost@app.example",
		`http://app.example\@localhost`, "javascript://localhost/%0A1", "http://192.0.2.1", "http://localhost/#fragment",
	} {
		for _, route := range []string{"GET /login", "POST /login", "GET /logout"} {
			method, path, _ := strings.Cut(route, " ")
			w := send(s, method, s.Issuer+path+"?redirect_uri="+url.QueryEscape(target), "user=ada", "")
			if w.Code != http.StatusBadRequest {
				t.Errorf("%s to %s: status %d", route, target, w.Code)
			}
		}
	}
}

func TestListensOnlyOnLoopback(t *testing.T) {
	for _, addr := range []string{":0", "0.0.0.0:0", "[::]:0", "192.0.2.1:0"} {
		if err := checkAddr(addr); err == nil {
			t.Errorf("%s is accepted", addr)
		}
	}
}

func TestStateFile(t *testing.T) {
	dir := t.TempDir()
	first := start(t, dir)
	second := start(t, dir)
	if first.Issuer == second.Issuer || !first.key.Equal(second.key) {
		t.Error("a server whose previous port is taken needs another port, and the same key")
	}
	path := filepath.Join(dir, stateFile)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key is not private: %v, %v", info, err)
	}
	for text, want := range map[string]string{"": "damaged", `{"Version":1,"Seed":"AA=="}`: "damaged", `{"Version":2}`: "newer"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Start(dir, "127.0.0.1:0"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}
