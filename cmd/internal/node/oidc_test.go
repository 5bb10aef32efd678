package node

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/router/routertest"
)

// rotatingProvider is an OpenID Connect provider whose keys and claims a test chooses.
type rotatingProvider struct {
	*httptest.Server
	t    *testing.T
	keys map[string]*ecdsa.PrivateKey

	mu        sync.Mutex
	published []string // nil: the provider is down
	maxAge    int
	redeem    func(*http.Request) any // the response of the token endpoint
}

func startRotatingProvider(t *testing.T, maxAge int) *rotatingProvider {
	p := &rotatingProvider{t: t, keys: map[string]*ecdsa.PrivateKey{}, published: []string{"old", "new"}, maxAge: maxAge}
	for _, id := range []string{"old", "new", "next"} {
		p.keys[id], _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.published == nil {
			http.Error(w, "down", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", fmt.Sprint("public, max-age=", p.maxAge))
		var page any = map[string]any{"issuer": p.URL, "jwks_uri": p.URL + "/keys", "authorization_endpoint": p.URL + "/auth", "token_endpoint": p.URL + "/token", "id_token_signing_alg_values_supported": []string{"ES256"}}
		if r.URL.Path == "/token" {
			page = p.redeem(r)
		}
		if r.URL.Path == "/keys" {
			var set jose.JSONWebKeySet
			for _, id := range p.published {
				set.Keys = append(set.Keys, jose.JSONWebKey{Key: p.keys[id].Public(), KeyID: id, Use: "sig", Algorithm: "ES256"})
			}
			page = set
		}
		_ = json.NewEncoder(w).Encode(page)
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *rotatingProvider) publish(ids ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.published = ids
}

func (p *rotatingProvider) setting() api.Provider {
	return api.Provider{Name: "corp", Issuer: p.URL, Audience: "idb", Roles: []api.GroupRole{{Group: "staff", Role: "writer"}}}
}

func (p *rotatingProvider) token(key string, more map[string]any) string {
	p.t.Helper()
	claims := map[string]any{"iss": p.URL, "aud": "idb", "sub": "ada", "exp": time.Now().Add(time.Hour).Unix(), "groups": []string{"staff"}}
	maps.Copy(claims, more)
	payload, _ := json.Marshal(claims)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: p.keys[key], KeyID: key}}, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	signed, err := signer.Sign(payload)
	if err != nil {
		p.t.Fatal(err)
	}
	text, _ := signed.CompactSerialize()
	return text
}

func (s *securedDev) withToken(token string) (*client.DB, error) {
	db, err := client.Dial(s.t.Context(), s.Addrs()[0], client.WithToken(func(context.Context) (string, error) { return token, nil }))
	if err == nil {
		s.t.Cleanup(func() { _ = db.Close() })
	}
	return db, err
}

// TestWithdrawnSigningKey: a key stops being valid after the key set's max-age, and when the provider is
// set again. Logins with it end. An outage of the provider ends none.
func TestWithdrawnSigningKey(t *testing.T) {
	t.Parallel()
	for _, maxAge := range []int{0, 3600} {
		s, p, ctx := startSecured(t), startRotatingProvider(t, maxAge), t.Context()
		s.must(s.admin.SetProvider(ctx, p.setting()))
		accepted := func(key string) bool {
			_, err := s.withToken(p.token(key, nil))
			return err == nil
		}
		early, err := s.withToken(p.token("old", nil))
		s.must(err)
		if p.publish(); !accepted("old") {
			t.Errorf("max-age %d: a known key is rejected while the provider is down", maxAge)
		}
		if p.publish("new"); maxAge > 0 {
			s.must(s.admin.DropProvider(ctx, "corp"))
			s.must(s.admin.SetProvider(ctx, p.setting()))
		}
		routertest.Until(t, "the rejection of the withdrawn key", func() bool { return !accepted("old") })
		if _, err := early.Status(ctx); codeOfClient(err) != api.CodeNotLoggedIn {
			t.Errorf("max-age %d: a login by the withdrawn key goes on: %v", maxAge, err)
		}
		if p.publish("new", "next"); !accepted("new") || !accepted("next") {
			t.Errorf("max-age %d: a published key is rejected", maxAge)
		}
	}
}

// TestUnverifiedEmail: an address names a user only if the provider has verified it.
func TestUnverifiedEmail(t *testing.T) {
	t.Parallel()
	s, p := startSecured(t), startRotatingProvider(t, 3600)
	setting := p.setting()
	setting.User = "email"
	s.must(s.admin.SetProvider(t.Context(), setting))
	for verified, want := range map[any]bool{true: true, "true": true, false: false, "false": false, nil: false} {
		if _, err := s.withToken(p.token("new", map[string]any{"email": "ada@example.com", "email_verified": verified})); (err == nil) != want {
			t.Errorf("email_verified %#v: %v", verified, err)
		}
	}
}

// TestCursorsSurviveTokenRenewal: cursors, change streams and transactions belong to the user, not to the
// token. A token with fewer groups does not inherit them.
func TestCursorsSurviveTokenRenewal(t *testing.T) {
	t.Parallel()
	s, p := startSecured(t), startRotatingProvider(t, 3600)
	s.must(s.admin.SetProvider(t.Context(), p.setting()))
	s.put("orders", "a", client.D{})
	do := mongoClient(t, s.MongoAddrs()[0])
	logIn := func(claims map[string]any) {
		t.Helper()
		raw, err := doc.FromExtendedJSON(fmt.Appendf(nil, `{"jwt":%q}`, p.token("new", claims)), false)
		s.must(err)
		payload, err := bson.Append(nil, raw, bson.Options{})
		s.must(err)
		if got := do(fmt.Sprintf(`{"saslStart":1,"mechanism":"MONGODB-OIDC","payload":{"$binary":{"base64":%q,"subType":"00"}},"$db":"$external"}`, base64.StdEncoding.EncodeToString(payload))); !strings.Contains(got, `"done":true`) {
			t.Fatal(got)
		}
	}
	const inTxn = `,"txnNumber":{"$numberLong":"1"},"autocommit":false`
	logIn(map[string]any{"exp": time.Now().Unix() + 4})
	cursor := getMoreOf(t, do(`{"find":"orders","batchSize":0,"$db":"idb"}`), "orders")
	stream := getMoreOf(t, do(`{"aggregate":"orders","pipeline":[{"$changeStream":{}}],"cursor":{},"$db":"idb"}`), "orders")
	do(session(`{"insert":"orders","documents":[{"_id":"in-txn"}]}`, "idb", inTxn+`,"startTransaction":true`))
	routertest.Until(t, "the token's expiry", func() bool { return mongoCode(do(`{"count":"orders","$db":"idb"}`)) == "391" })
	s.Nodes()[0].own.rest(time.Now())
	logIn(nil)
	for _, step := range []struct{ command, want string }{
		{cursor, `"_id":"a"`}, {session(`{"commitTransaction":1}`, "admin", inTxn), `"ok":1`}, {strings.TrimSuffix(stream, "}") + `,"maxTimeMS":20000}`, `"in-txn"`},
	} {
		if got := do(step.command); !strings.Contains(got, step.want) {
			t.Errorf("%s: %s", step.command, got)
		}
	}
	logIn(map[string]any{"groups": []string{}})
	if got := do(stream); mongoCode(got) != "13" {
		t.Errorf("with a token without the group: %s", got)
	}
}
