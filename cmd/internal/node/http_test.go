package node

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/certs"
)

// asking sends requests to a node's HTTP port, with the cookies that it got.
type asking struct {
	t    *testing.T
	base string
	c    http.Client
}

func newAsking(t *testing.T, n *Node) *asking {
	jar, _ := cookiejar.New(nil)
	return &asking{t, "http://" + n.HTTPAddr(), http.Client{Jar: jar}}
}

// do sends a request; headers are pairs, "user" and "password" among them those of Basic.
func (a *asking) do(method, path, body string, headers ...string) (int, string) {
	a.t.Helper()
	r, err := http.NewRequestWithContext(a.t.Context(), method, a.base+path, strings.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		switch headers[i] {
		case "user":
			r.SetBasicAuth(headers[i+1], "p")
		case "Host":
			r.Host = headers[i+1]
		default:
			r.Header.Set(headers[i], headers[i+1])
		}
	}
	answer, err := a.c.Do(r)
	if err != nil {
		a.t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		a.t.Fatal(err)
	}
	return answer.StatusCode, string(text)
}

// TestHTTPLogin: who gets in at the HTTP port, and what ends a session.
func TestHTTPLogin(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	a := newAsking(t, d.Nodes()[0])
	if code, _ := a.do("GET", "/metrics", ""); code != 200 {
		t.Errorf("metrics of a cluster without users: %d", code)
	}
	for _, user := range []string{"admin", "reader", "monitor"} {
		if user == "reader" {
			var err error
			if db, err = client.Dial(ctx, d.Addrs()[0], client.WithUser("admin", "p")); err != nil {
				t.Fatal(err)
			}
			defer db.Close()
		}
		if err := db.CreateUser(ctx, user, "p", user); err != nil {
			t.Fatal(err)
		}
	}
	decided := map[string]bool{"/login": true, "/logout": true, "/whoami": true} // below
	cases := []struct {
		path, user string
		want       int
	}{
		{"/healthz", "", 200}, {"/readyz", "", 200},
		{"/metrics", "", 401}, {"/metrics", "nobody", 401}, {"/metrics", "reader", 403}, {"/metrics", "monitor", 200}, {"/metrics", "admin", 200},
		{"/login/oidc/{provider}", "", 404}, {"/login/oidc/{provider}/callback", "", 400}, {"/scim/v2/", "", 401}, {"/scim/v2/", "monitor", 403}, {"/scim/v2/", "admin", 404},
		{"/debug/pprof/", "", 401}, {"/debug/pprof/", "monitor", 403}, {"/debug/pprof/", "admin", 200},
		{"/debug/pprof/profile", "monitor", 403}, {"/debug/pprof/trace", "monitor", 403}, {"/debug/pprof/symbol", "monitor", 403},
	}
	for _, tc := range cases {
		decided[tc.path] = true
	}
	for _, p := range pages(nil, nil, nil, nil) {
		if path := p.pattern[strings.IndexByte(p.pattern, '/'):]; !decided[path] {
			t.Errorf("nobody has decided who may see %s", path)
		}
	}
	for _, tc := range cases {
		var as []string
		if tc.user != "" {
			as = []string{"user", tc.user}
		}
		if code, text := a.do("GET", tc.path, "", as...); code != tc.want {
			t.Errorf("%q gets %s: %d %s, want %d", tc.user, tc.path, code, text, tc.want)
		}
	}
	login := url.Values{"user": {"monitor"}, "password": {"p"}}.Encode()
	form := []string{"Content-Type", "application/x-www-form-urlencoded"}
	if code, _ := a.do("POST", "/login", login, append(form, "Origin", "http://elsewhere.example")...); code != 403 {
		t.Errorf("another site logs in: %d", code)
	}
	if code, _ := a.do("POST", "/login", strings.Replace(login, "=p", "=q", 1), form...); code != 401 {
		t.Errorf("a wrong password: %d", code)
	}
	if code, text := a.do("POST", "/login", login, form...); code != 200 || !strings.Contains(text, `"user":"monitor","open":false,"rights":["monitor"]`) {
		t.Fatalf("monitor logs in: %d %s", code, text)
	}
	if code, _ := a.do("GET", "/metrics", ""); code != 200 {
		t.Errorf("metrics with a session: %d", code)
	}
	if code, _ := a.do("POST", "/metrics", "", "Sec-Fetch-Site", "cross-site"); code != 403 {
		t.Errorf("another site uses the session: %d", code)
	}
	kept := a.c.Jar
	base, err := url.Parse(a.base)
	if err != nil {
		t.Fatal(err)
	}
	copied := kept.Cookies(base)[0].String()
	if code, _ := a.do("POST", "/logout", ""); code != 204 {
		t.Errorf("logout: %d", code)
	}
	if code, _ := a.do("GET", "/metrics", "", "Cookie", copied); code != 401 {
		t.Errorf("metrics with a copy of the cookie after the logout: %d", code)
	}
	if code, _ := a.do("GET", "/metrics", ""); code != 401 {
		t.Errorf("metrics after the logout: %d", code)
	}
	if code, text := a.do("POST", "/login", `{"user":"monitor","password":"p"}`, "Content-Type", "application/json"); code != 200 {
		t.Fatalf("monitor logs in with JSON: %d %s", code, text)
	}
	if err := db.SetPassword(ctx, "monitor", "q"); err != nil {
		t.Fatal(err)
	}
	a.c.Jar = kept
	if code, _ := a.do("GET", "/metrics", ""); code != 401 {
		t.Errorf("metrics with a session of the old password: %d", code)
	}
}

// dialing sends requests over other connections.
func dialing(dial certs.Dialer) *http.Transport {
	return &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) }}
}
