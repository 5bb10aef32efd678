package auth

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// keyProvider publishes one key, or is down. It is the transport of http.DefaultClient, so it works in virtual time.
type keyProvider struct {
	published atomic.Pointer[string]
	refreshes atomic.Int32
	cache     keyCache
}

func withKeyProvider(t *testing.T, test func(*testing.T, *keyProvider)) {
	p := &keyProvider{cache: keyCache{issuer: "https://provider.test"}}
	before := http.DefaultClient.Transport
	http.DefaultClient.Transport = p
	defer func() { http.DefaultClient.Transport = before }()
	synctest.Test(t, func(t *testing.T) { test(t, p) })
}

func (p *keyProvider) RoundTrip(r *http.Request) (*http.Response, error) {
	w, id := httptest.NewRecorder(), p.published.Load()
	var page any = Discovery{Issuer: p.cache.issuer, Keys: p.cache.issuer + "/keys"}
	if r.URL.Path == "/keys" {
		page = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: keyOf(*id).Public(), KeyID: *id}}}
	} else {
		p.refreshes.Add(1)
	}
	if id == nil {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	err := json.NewEncoder(w).Encode(page)
	return w.Result(), err
}

func keyOf(id string) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", id)) }

func (p *keyProvider) accepts(t *testing.T, id string) bool {
	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: jose.JSONWebKey{Key: keyOf(id), KeyID: id}}, nil)
	signed, _ := signer.Sign([]byte("{}"))
	token, _ := signed.CompactSerialize()
	key, _ := p.cache.verify(t.Context(), token, nil)
	return key != nil
}

func TestUnknownSigningKeysShareRefreshes(t *testing.T) {
	withKeyProvider(t, func(t *testing.T, p *keyProvider) {
		for _, id := range []string{"first", "second"} { // a rotation is accepted at once, for all who wait
			p.published.Store(&id)
			var logins sync.WaitGroup
			for range 20 {
				logins.Go(func() {
					if !p.accepts(t, id) {
						t.Errorf("the key %s is rejected", id)
					}
				})
			}
			logins.Wait()
		}
		for i := range 50 {
			time.Sleep(time.Millisecond)
			if p.accepts(t, fmt.Sprint("unknown", i)) || !p.accepts(t, "second") {
				t.Fatal("an unknown key is accepted, or a known one is not")
			}
		}
		if n := p.refreshes.Load(); n > 4 {
			t.Errorf("%d refreshes", n)
		}
		p.published.Store(new("third"))
		time.Sleep(10 * time.Second)
		if !p.accepts(t, "third") {
			t.Error("unknown keys delay a rotation for more than 10 seconds")
		}
	})
}

func TestUnreachableProviderIsNotAskedForEachLogin(t *testing.T) {
	withKeyProvider(t, func(t *testing.T, p *keyProvider) {
		for range 50 {
			time.Sleep(time.Millisecond)
			p.accepts(t, "first")
		}
		if n := p.refreshes.Load(); n > 4 {
			t.Errorf("%d refreshes", n)
		}
		p.published.Store(new("first"))
		time.Sleep(time.Second)
		if !p.accepts(t, "first") {
			t.Error("the provider's recovery goes unnoticed")
		}
	})
}
