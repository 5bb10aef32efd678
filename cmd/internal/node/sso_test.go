package node

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/client/wire"
)

// saslOIDC returns a step of MONGODB-OIDC.
func (s *securedDev) saslOIDC(step, message string) string {
	raw, err := doc.FromJSON([]byte(message))
	s.must(err)
	payload, err := bson.Append(nil, raw, bson.Options{})
	s.must(err)
	head := map[string]string{"start": `"saslStart":1,"mechanism":"MONGODB-OIDC"`, "continue": `"saslContinue":1,"conversationId":1`}[step]
	return fmt.Sprintf(`{%s,"payload":{"$binary":{"base64":%q,"subType":"00"}},"$db":"$external"}`, head, base64.StdEncoding.EncodeToString(payload))
}

func TestSingleSignOn(t *testing.T) {
	t.Parallel()
	s, p := startSecured(t), startRotatingProvider(t, 3600)
	s.put("orders", "a", client.D{})
	setting := p.setting()
	setting.ClientID = "idb"
	s.must(s.admin.SetProvider(t.Context(), setting))

	t.Run("failures do not delay a valid token", func(t *testing.T) {
		ended, cancel := context.WithCancel(t.Context()) // a delay would return its error
		cancel()
		logins := s.Nodes()[0].logins
		var err error
		for range 10 {
			_, err = logins.Token(ended, "wrong", "10.1.2.3:4", "idb")
		}
		if _, valid := logins.Token(ended, p.token("new", nil), "10.1.2.3:4", "idb"); valid != nil || !errors.Is(err, context.Canceled) {
			t.Errorf("a valid token: %v; a wrong one: %v", valid, err)
		}
	})

	t.Run("a session keeps the claims that fit", func(t *testing.T) {
		for size, kept := range map[int]bool{10: true, 5000: false} {
			gate, w := s.Nodes()[0].gate(), httptest.NewRecorder()
			r := httptest.NewRequest("POST", "/login?x", strings.NewReader("token="+p.token("new", map[string]any{"team": strings.Repeat("x", size)})))
			r.RemoteAddr = "127.0.0.1:1"
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			gate.Login(w, r)
			r.AddCookie(w.Result().Cookies()[0])
			c, err := gate.Caller(r)
			if err != nil || !c.May(api.RightRead, "orders") || strings.Contains(string(c.Identity().Claims.Values), "team") != kept || len(r.Header.Get("Cookie")) > 4096 {
				t.Errorf("a claim of %d bytes: %+v, %v", size, c.Identity(), err)
			}
		}
	})

	t.Run("authorization code flow", func(t *testing.T) {
		for _, tc := range []struct {
			name, state, nonce, provider, page string
			stranger                           bool
			want                               int
		}{
			{name: "success", page: "/data/a%2Fb?x=1", want: 303},
			{name: "a page on another site", page: "//evil.example/../..", want: 303},
			{name: "another state", state: "x", want: 400},
			{name: "another browser", stranger: true, want: 400},
			{name: "another provider", provider: "x", want: 400},
			{name: "another nonce", nonce: "x", want: 401},
		} {
			a := newAsking(t, s.Nodes()[0])
			var next *url.URL
			a.c.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
				next = r.URL
				return http.ErrUseLastResponse
			}
			a.do("GET", "/login/oidc/corp?page="+url.QueryEscape(tc.page), "")
			asked := next.Query()
			p.mu.Lock()
			p.redeem = func(r *http.Request) any {
				if oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != asked.Get("code_challenge") || r.FormValue("redirect_uri") != a.base+"/login/oidc/corp/callback" {
					t.Errorf("%s: asked %v, and redeems %v", tc.name, asked, r.Form)
				}
				return map[string]string{"access_token": "opaque", "id_token": p.token("new", map[string]any{"nonce": asked.Get("nonce") + tc.nonce})}
			}
			p.mu.Unlock()
			if tc.stranger {
				a = newAsking(t, s.Nodes()[0])
			}
			code, text := a.do("GET", "/login/oidc/corp"+tc.provider+"/callback?code=c&state="+asked.Get("state")+tc.state, "")
			_, me := a.do("GET", "/whoami", "")
			if code != tc.want || strings.Contains(me, "corp:ada") != (code == 303) || code == 303 && next.String() != a.base+"/#"+tc.page {
				t.Errorf("%s: %d %s, then at %s as %s", tc.name, code, text, next, me)
			}
		}
	})

	t.Run("SCIM", func(t *testing.T) {
		s, ctx := &securedDev{s.Dev, t, s.admin}, t.Context()
		setting.SCIM = api.SCIMUserName
		s.must(s.admin.SetProvider(ctx, setting))
		s.must(s.admin.Grant(ctx, "scim", client.Grant{Rights: api.RightProvision, On: "*"}))
		key, err := s.admin.CreateKey(ctx, "scim", "scim", time.Time{})
		s.must(err)
		web := newAsking(t, s.Nodes()[0])
		send := func(method, path, body string) string {
			code, text := web.do(method, "/scim/v2/corp/"+path, body, "Authorization", "Bearer "+key)
			var resource struct{ ID string }
			if _ = json.Unmarshal([]byte(text), &resource); code > 204 {
				t.Fatal(method, path, code, text)
			}
			return resource.ID
		}
		token := p.token("new", nil)
		if _, err := s.withToken(token); codeOfClient(err) != api.CodeNotLoggedIn {
			t.Errorf("a user who is not provisioned: %v", err)
		}
		ada := send("POST", "Users", `{"schemas":["urn:ietf:params:scim:schemas:core:2.0:User"],"userName":"ada"}`)
		// logIn opens a session on each protocol. Its result counts those that can read.
		logIn := func() func() (n int) {
			db, err := s.withToken(token)
			s.must(err)
			do, browser := mongoClient(t, s.MongoAddrs()[0]), newAsking(t, s.Nodes()[0])
			if first, second := do(s.saslOIDC("start", `{}`)), do(s.saslOIDC("continue", `{"jwt":"`+token+`"}`)); !strings.Contains(first, `"done":false`) || !strings.Contains(second, `"done":true`) {
				t.Fatal(first, second)
			}
			browser.do("POST", "/login", `{"token":"`+token+`"}`, "Content-Type", "application/json")
			return func() (n int) {
				_, err := db.Collection("orders").Count(ctx)
				code, _ := browser.do("GET", "/v1/collections/orders/documents/a", "")
				for _, ok := range []bool{err == nil, code == 200, strings.Contains(do(`{"count":"orders","$db":"idb"}`), `"n":1`)} {
					if ok {
						n++
					}
				}
				return n
			}
		}
		readers := logIn()
		expect := func(when string, want int) {
			t.Helper()
			if got := readers(); got != want {
				t.Errorf("%s, %d protocols can read, want %d", when, got, want)
			}
		}
		expect("without a provisioned group", 0)
		send("POST", "Groups", `{"schemas":["urn:ietf:params:scim:schemas:core:2.0:Group"],"displayName":"staff","members":[{"value":"`+ada+`"}]}`)
		expect("in the group", 3)
		send("PATCH", "Users/"+ada, `{"Operations":[{"op":"Replace","path":"active","value":"False"}]}`)
		expect("after the deactivation", 0)
		if code, _ := web.do("GET", "/v1/collections/orders/documents/a", "", "Authorization", "Bearer "+token); code != 401 {
			t.Errorf("a deactivated user's bearer token: %d", code)
		}
		send("PATCH", "Users/"+ada, `{"Operations":[{"op":"replace","value":{"active":true}}]}`)
		expect("after the reactivation", 0)
		readers = logIn()
		expect("after a new login", 3)
		if all, err := s.admin.ExportAccess(ctx); err != nil || len(all.Directory) != 2 {
			t.Errorf("a backup gets %+v, %v", all.Directory, err)
		}
		send("DELETE", "Users/"+ada, "")
		expect("after the deletion", 0)
		const by = "admin key/scim 127.0.0.1 http "
		awaitAudit(t, s.admin, by+"provision user", by+"provision group", by+"deactivate user", by+"deprovision user")
	})
}

// TestRevokedCertificate: its connections end and new ones are rejected, on all ports. Another certificate of
// the same client goes on.
func TestRevokedCertificate(t *testing.T) {
	t.Parallel()
	d, admin, ca, dir := startEncrypted(t)
	ctx, n := t.Context(), d.Nodes()[0]
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	issue := func(file string) (serial string, dial func(addr string) net.Conn) {
		base := filepath.Join(dir, file)
		pair, err := ca.NewClient("bob", time.Hour)
		must(errors.Join(err, pair.Save(base)))
		store, err := certs.Open(certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: base + ".pem", Key: base + ".key"})
		must(err)
		_, serial, err = pair.Client()
		must(err)
		return serial, func(addr string) net.Conn {
			nc, err := store.Dial(certs.TCP, false)(ctx, addr)
			must(err)
			t.Cleanup(func() { _ = nc.Close() })
			return nc
		}
	}
	drained := func(nc net.Conn) <-chan struct{} {
		closed := make(chan struct{})
		go func() {
			_, _ = io.Copy(io.Discard, nc)
			close(closed)
		}()
		return closed
	}
	// Each probe makes one request on a connection.
	probes := map[string]func(net.Conn) (served bool, closed <-chan struct{}){
		n.ClientAddr(): func(nc net.Conn) (bool, <-chan struct{}) {
			conn := wire.NewConn(nc, wire.ConnOptions{})
			t.Cleanup(func() { _ = conn.Close() })
			_, err := conn.Handshake(ctx, api.Hello{})
			return err == nil, conn.Done()
		},
		n.MongoAddr(): func(nc net.Conn) (bool, <-chan struct{}) {
			served := strings.Contains(mongoClientOver(t, nc)(`{"ping":1,"$db":"admin"}`), `"ok":1`)
			return served, drained(nc)
		},
		n.HTTPAddr(): func(nc net.Conn) (bool, <-chan struct{}) {
			_, _ = io.WriteString(nc, "GET /whoami HTTP/1.1\r\nHost: localhost\r\n\r\n")
			head := make([]byte, 12)
			_, _ = io.ReadFull(nc, head)
			return string(head) == "HTTP/1.1 200", drained(nc)
		},
	}
	must(admin.CreateUser(ctx, "bob", "p", "reader"))
	serial, stolen := issue("stolen")
	_, renewed := issue("renewed")
	open := map[string]<-chan struct{}{}
	for addr, probe := range probes {
		var served bool
		if served, open[addr] = probe(stolen(addr)); !served {
			t.Fatalf("%s rejects a valid certificate", addr)
		}
	}
	must(admin.RevokeCertificate(ctx, api.Revocation{Serial: serial}))
	for addr, closed := range open {
		select {
		case <-closed:
		case <-time.After(20 * time.Second): // before any idle timeout
			t.Fatalf("the connection to %s stays open", addr)
		}
	}
	for addr, probe := range probes {
		wrong, _ := probe(stolen(addr))
		if right, _ := probe(renewed(addr)); wrong || !right {
			t.Errorf("%s serves the revoked certificate: %t; the other one: %t", addr, wrong, right)
		}
	}
	awaitAudit(t, admin, "admin admin 127.0.0.1 idb revoke certificate")
}
