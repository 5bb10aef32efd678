package node

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// startProvider runs an OpenID Connect provider with two users, and gives its URL.
func startProvider(t *testing.T) (issuer string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	issuer = "http://localhost:" + port
	storage.RegisterClients(storage.WebClient("idb", "secret", issuer+"/back"), storage.WebClient("others", "secret", issuer+"/back"))
	before := slog.Default()
	t.Cleanup(func() { slog.SetDefault(before) })
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: exampleop.SetupServer(issuer, storage.NewStorage(storage.NewUserStore(issuer)), slog.New(slog.NewTextHandler(io.Discard, nil)), false)}}
	s.Start()
	t.Cleanup(s.Close)
	return issuer
}

// tokenOf logs in at the provider as a browser does, and gives the token that it sends back.
func tokenOf(t *testing.T, issuer, audience, user string) string {
	t.Helper()
	browser := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	next := func(answer *http.Response, err error) *url.URL {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		at, err := answer.Location()
		if err != nil {
			text, _ := io.ReadAll(answer.Body)
			t.Fatalf("%s: %d %s", answer.Request.URL, answer.StatusCode, text)
		}
		return at
	}
	ask := url.Values{"client_id": {audience}, "redirect_uri": {issuer + "/back"}, "response_type": {"id_token"}, "scope": {"openid profile"}, "state": {"s"}, "nonce": {"n"}}
	form := next(browser.Get(issuer + "/auth?" + ask.Encode()))
	back := next(browser.PostForm(issuer+"/login/username", url.Values{"username": {user}, "password": {"verysecure"}, "id": {form.Query().Get("authRequestID")}}))
	last := next(browser.Get(back.String()))
	values, err := url.ParseQuery(last.Fragment)
	if err != nil || values.Get("id_token") == "" {
		t.Fatalf("the provider sends back %s", last)
	}
	return values.Get("id_token")
}

// TestTokens: users of an OpenID Connect provider log in on every port, with the rights of their groups.
func TestTokens(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	open, ctx := dial(t, d), t.Context()
	if err := open.CreateUser(ctx, "admin", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	admin, err := client.Dial(ctx, d.Addrs()[0], client.WithUser("admin", "p"))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	issuer := startProvider(t)
	// The provider has no groups: the family name does instead.
	p := api.Provider{Name: "corp", Issuer: issuer, Audience: "idb", User: "preferred_username", Groups: "family_name", Roles: []api.GroupRole{{Group: "User", Role: "writer"}}}
	for _, bad := range []func(p *api.Provider){
		func(p *api.Provider) { p.Issuer = "http://login.example.com" },
		func(p *api.Provider) { p.Issuer = "http://localhost@login.example.com" },
		func(p *api.Provider) { p.Audience = "" },
		func(p *api.Provider) { p.Name = "a:b" },
		func(p *api.Provider) { p.Roles = []api.GroupRole{{Group: "User", Role: "none"}} },
	} {
		q := p
		bad(&q)
		if err := admin.SetProvider(ctx, q); err == nil {
			t.Errorf("%+v is taken", q)
		}
	}
	if err := admin.SetProvider(ctx, p); err != nil {
		t.Fatal(err)
	}
	one, two := tokenOf(t, issuer, "idb", "test-user@localhost"), tokenOf(t, issuer, "idb", "test-user2")
	with := func(token string) (*client.DB, error) {
		db, err := client.Dial(ctx, d.Addrs()[0], client.WithToken(func(context.Context) (string, error) { return token, nil }))
		if err == nil {
			t.Cleanup(func() { _ = db.Close() })
		}
		return db, err
	}
	db, err := with(one)
	if err != nil {
		t.Fatal(err)
	}
	orders := db.Collection("orders")
	if _, err := orders.Put(ctx, "a", map[string]any{"n": 1}); err != nil {
		t.Errorf("the group's role is to write: %v", err)
	}
	for _, err := range orders.Aggregate(ctx, []any{map[string]any{"$match": map[string]any{}}}) { // the node asks itself as the user
		if err != nil {
			t.Error(err)
		}
	}
	if err := db.DropCollection(ctx, "orders"); codeOfClient(err) != api.CodeNotAllowed || !strings.Contains(err.Error(), "corp:test-user@localhost") {
		t.Errorf("the group's role is not to manage: %v", err)
	}
	if other, err := with(two); err != nil {
		t.Error(err)
	} else if _, err := other.Collection("orders").Get(ctx, "a"); codeOfClient(err) != api.CodeNotAllowed {
		t.Errorf("a user in no group reads: %v", err)
	}
	for what, token := range map[string]string{
		"for others": tokenOf(t, issuer, "others", "test-user2"), "changed": one[:len(one)-20] + strings.Repeat("A", 20), "no token": "x", "another's name": swapped(one, two),
	} {
		if _, err := with(token); err == nil || !strings.Contains(err.Error(), "invalid token") {
			t.Errorf("a token %s: %v", what, err)
		}
	}

	a := newAsking(t, d.Nodes()[0])
	if code, text := a.do("GET", "/whoami", "", "Authorization", "Bearer "+one); code != 200 || !strings.Contains(text, `"user":"corp:test-user@localhost"`) || !strings.Contains(text, `["read","write"]`) {
		t.Errorf("over HTTP: %d %s", code, text)
	}
	if code, text := a.do("POST", "/login", url.Values{"token": {one}}.Encode(), "Content-Type", "application/x-www-form-urlencoded"); code != 200 {
		t.Errorf("login over HTTP: %d %s", code, text)
	}
	if code, text := a.do("GET", "/whoami", ""); code != 200 || !strings.Contains(text, `"user":"corp:test-user@localhost"`) {
		t.Errorf("with a session: %d %s", code, text)
	}

	do := mongoClient(t, d.MongoAddrs()[0])
	logIn := func(token string) string {
		raw, err := doc.FromExtendedJSON(fmt.Appendf(nil, `{"jwt":%q}`, token), false)
		if err != nil {
			t.Fatal(err)
		}
		payload, err := bson.Append(nil, raw, bson.Options{})
		if err != nil {
			t.Fatal(err)
		}
		return do(fmt.Sprintf(`{"saslStart":1,"mechanism":"MONGODB-OIDC","payload":{"$binary":{"base64":%q,"subType":"00"}},"$db":"$external"}`, base64.StdEncoding.EncodeToString(payload)))
	}
	if got := logIn("x"); !strings.Contains(got, `"code":18`) {
		t.Errorf("MONGODB-OIDC without a token: %s", got)
	}
	if got := logIn(one); !strings.Contains(got, `"done":true`) {
		t.Errorf("MONGODB-OIDC: %s", got)
	}
	if got := do(`{"find":"orders","$db":"idb"}`); !strings.Contains(got, `"n":1`) {
		t.Errorf("a find after MONGODB-OIDC: %s", got)
	}

	if err := admin.DropProvider(ctx, "corp"); err != nil {
		t.Fatal(err)
	}
	if _, err := orders.Get(ctx, "a"); codeOfClient(err) != api.CodeNotLoggedIn {
		t.Errorf("after the provider was dropped: %v", err)
	}
	if got := do(`{"find":"orders","$db":"idb"}`); !strings.Contains(got, `"code":391`) {
		t.Errorf("MONGODB-OIDC after that: %s", got) // drivers log in again on this code only
	}
}

// swapped has what one token says with the signature of another.
func swapped(says, signature string) string {
	return says[:strings.LastIndexByte(says, '.')] + signature[strings.LastIndexByte(signature, '.'):]
}
