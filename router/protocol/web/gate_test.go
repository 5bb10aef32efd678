package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
)

// TestGate: who is let in to a page for those who may manage, from where.
func TestGate(t *testing.T) {
	credentials, err := login.Credentials("ada", "p")
	if err != nil {
		t.Fatal(err)
	}
	open := placement.NewView(&placement.State{ClusterID: "0123456789"})
	closed := placement.NewView(&placement.State{ClusterID: "0123456789", NodeLogin: placement.NodeLogin{Password: "nodes"}, Users: []placement.User{
		{User: api.User{Name: "ada", Roles: []string{"owner"}}, Credentials: credentials},
		{User: api.User{Name: "bob", Roles: []string{"reader"}}, Credentials: credentials},
	}})
	corp := placement.NewView(&placement.State{Providers: []api.Provider{{Name: "corp", Roles: []api.GroupRole{{Group: "*", Role: "reader"}}}}})
	for until, in := range map[uint64]bool{1: false, 1 << 40: true} {
		if i := (&auth.Identity{User: "corp:eve", Claims: api.Claims{Until: until}}); (i.In(corp) != nil) != in || i.In(closed) != nil {
			t.Errorf("a token that ends at %d: %+v", until, i.In(corp))
		}
	}
	view, certified, encrypted := closed, "", true
	now := func() *placement.View { return view }
	g := NewGate(Options{
		View: now, Logins: auth.NewLogins(now),
		Certified: func(*http.Request) string { return certified },
		Encrypted: func(*http.Request) bool { return encrypted },
		End: func(_ context.Context, s placement.EndedSession) error {
			next := *closed.State
			next.Ended = append(next.Ended, s)
			closed = placement.NewView(&next)
			return nil
		},
	})
	page := g.Need(api.RightManage, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, all := auth.UserOf(r.Context())
		if all {
			t.Error("the page acts for the node")
		}
		_, _ = w.Write([]byte("hello " + user.User))
	}))
	ask := func(h http.Handler, method, from, host string, change func(*http.Request)) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, "http://"+host+"/page", strings.NewReader(`{"user":"ada","password":"p"}`))
		r.RemoteAddr = from
		r.Header.Set("Content-Type", "application/json")
		if change != nil {
			change(r)
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w
	}
	const here, away = "127.0.0.1:5", "10.0.0.9:5"
	entry := ask(http.HandlerFunc(g.Login), "POST", away, "db1", nil)
	cookies := entry.Result().Cookies()
	if entry.Code != 200 || len(cookies) != 1 || !cookies[0].HttpOnly || !cookies[0].Secure || cookies[0].SameSite != http.SameSiteStrictMode {
		t.Fatalf("login: %d %s, %+v", entry.Code, entry.Body, cookies)
	}
	session := func(value string) func(*http.Request) {
		return func(r *http.Request) { r.AddCookie(&http.Cookie{Name: cookies[0].Name, Value: value}) }
	}
	basic := func(user, password string) func(*http.Request) {
		return func(r *http.Request) { r.SetBasicAuth(user, password) }
	}
	authorization := func(value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set("Authorization", value) }
	}
	good := cookies[0].Value
	for _, tc := range []struct {
		name       string
		view       *placement.View
		plain      bool
		cert       string
		method     string
		from, host string
		change     func(*http.Request)
		code       int
		says       string
	}{
		{"nobody", closed, false, "", "GET", away, "db1", nil, 401, "log in"},
		{"a password", closed, false, "", "GET", away, "db1", basic("ada", "p"), 200, "hello ada"},
		{"a password in any case", closed, false, "", "GET", away, "db1", authorization("bASIC YWRhOnA="), 200, "hello ada"},
		{"a token in any case", closed, false, "ada", "GET", away, "db1", authorization("bEARER x"), 401, "invalid token"},
		{"a wrong one", closed, false, "", "GET", away, "db1", basic("ada", "q"), 401, "wrong"},
		{"the nodes' name", closed, false, "", "GET", away, "db1", basic(api.NodeUser, "nodes"), 401, "wrong"},
		{"without the right", closed, false, "", "GET", away, "db1", basic("bob", "p"), 403, "manage"},
		{"readable on the way", closed, true, "", "GET", away, "db1", basic("ada", "p"), 401, "unencrypted"},
		{"plain on this machine", closed, true, "", "GET", here, "localhost:1", basic("ada", "p"), 200, "hello ada"},
		{"a certificate", closed, false, "ada", "GET", away, "db1", nil, 200, "hello ada"},
		{"of somebody unknown", closed, false, "eve", "GET", away, "db1", nil, 401, "log in"},
		{"a session", closed, false, "", "POST", away, "db1", session(good), 200, "hello ada"},
		{"a changed session", closed, false, "", "GET", away, "db1", session("A" + good[1:]), 401, "log in"},
		{"without a signature", closed, false, "", "GET", away, "db1", session(good[:strings.IndexByte(good, '.')]), 401, "log in"},
		{"a session used by another site", closed, false, "", "POST", away, "db1", func(r *http.Request) {
			session(good)(r)
			r.Header.Set("Origin", "http://elsewhere.example")
		}, 403, "cross-origin"},
		{"a cluster without users", open, true, "", "POST", here, "127.0.0.1:1", nil, 200, "hello "},
		{"from elsewhere", open, true, "", "POST", away, "db1", nil, 200, "hello "},
		{"a page whose name leads here", open, true, "", "GET", here, "elsewhere.example:1", nil, 403, "localhost"},
	} {
		view, certified, encrypted = tc.view, tc.cert, !tc.plain
		if w := ask(page, tc.method, tc.from, tc.host, tc.change); w.Code != tc.code || !strings.Contains(w.Body.String(), tc.says) {
			t.Errorf("%s: %d %s; want %d %q", tc.name, w.Code, w.Body, tc.code, tc.says)
		}
	}
	// Signing out ends the session for whoever has a copy of the cookie, and no other session.
	view, certified, encrypted = closed, "", true
	other := ask(http.HandlerFunc(g.Login), "POST", away, "db1", nil).Result().Cookies()[0].Value
	if w := ask(http.HandlerFunc(g.Logout), "POST", away, "db1", session(good)); w.Code != 204 {
		t.Errorf("sign out: %d %s", w.Code, w.Body)
	}
	view = closed
	if w := ask(page, "GET", away, "db1", session(good)); w.Code != 401 {
		t.Errorf("a copy of the cookie after signing out: %d %s", w.Code, w.Body)
	}
	if w := ask(page, "GET", away, "db1", session(other)); w.Code != 200 {
		t.Errorf("another session: %d %s", w.Code, w.Body)
	}
}

// A login can wait: after failures, or for a user that another node has just created.
func TestPasswordSetDuringALogin(t *testing.T) {
	withPassword := func(password string) *placement.View {
		credentials, err := login.Credentials("ada", password)
		if err != nil {
			t.Fatal(err)
		}
		return placement.NewView(&placement.State{Users: []placement.User{{User: api.User{Name: "ada"}, Credentials: credentials}}})
	}
	view, next := withPassword("old"), withPassword("new")
	g := NewGate(Options{
		View: func() *placement.View { return view },
		Logins: auth.NewLogins(func() *placement.View {
			view = next
			return view
		}),
		Encrypted: func(*http.Request) bool { return true },
	})
	r := httptest.NewRequest(http.MethodGet, "/page", nil)
	r.SetBasicAuth("ada", "new")
	if caller, err := g.Caller(r); err != nil || caller.User != "ada" {
		t.Errorf("the caller is %q, %v", caller.User, err)
	}
}
