package auth

import (
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"golang.org/x/time/rate"

	"github.com/impossibledb/idb/client/api"
)

const (
	providerTimeout = 5 * time.Second // for a response of a provider
	maxProviderBody = 1 << 20         // bytes of such a response
	// A provider's keys are cached for its max-age, within these bounds.
	minKeyAge, maxKeyAge = time.Second, 5 * time.Minute
	// Any client can send a token with an unknown key. Such tokens cause earlyRefreshes refreshes of fresh keys at
	// once, and then one in each earlyRefreshEvery, which is the longest that they can delay a real rotation.
	earlyRefreshes, earlyRefreshEvery = 3, 10 * time.Second
	// maxStaleKeyAge is how long cached keys stay valid while the provider is unreachable, and
	// refreshRetry the longest pause between two attempts meanwhile.
	maxStaleKeyAge = time.Hour
	refreshRetry   = 30 * time.Second
)

// signingAlgorithms are the asymmetric algorithms of JSON Web Signature.
var signingAlgorithms = []string{oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA}

// keyCache holds the signing keys of one issuer. It replaces oidc.RemoteKeySet, which never expires a key.
type keyCache struct {
	issuer string

	refreshing sync.Mutex    // held during a refresh, so that concurrent logins share it
	early      *rate.Limiter // of the refreshes for unknown keys; guarded by refreshing
	state      atomic.Pointer[keySet]
}

// keySet is the result of a refresh. It is immutable.
type keySet struct {
	keys      map[string]*signingKey // by key ID and thumbprint
	fetched   time.Time              // when keys were fetched
	maxAge    time.Duration
	began     time.Time // of the last attempt
	ended     time.Time
	providers *api.Provider // the first of the cluster's list at the last attempt; a change copies the list, and so expires the keys
	err       error         // of the last attempt
}

// signingKey is one public key. Logins refer to it, and end when it is withdrawn.
type signingKey struct {
	jose.JSONWebKey
	withdrawn atomic.Bool
}

// verify checks a token's signature and returns the key that made it. It returns a nil key if no valid
// key did, and an error if the provider's keys are unavailable.
func (c *keyCache) verify(ctx context.Context, token string, providers *api.Provider) (*signingKey, error) {
	algorithms := make([]jose.SignatureAlgorithm, len(signingAlgorithms))
	for i, name := range signingAlgorithms {
		algorithms[i] = jose.SignatureAlgorithm(name)
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if err != nil {
		return nil, nil
	}
	now := time.Now()
	if s := c.state.Load(); s.fresh(now, providers) {
		if key := s.signerOf(signed); key != nil {
			return key, nil
		}
	}
	s := c.refresh(ctx, now, providers, signed) // the keys have expired, or the token has a new one
	if key := s.signerOf(signed); key != nil {
		return key, nil
	}
	return nil, s.err
}

// fresh reports whether a set, which may be nil, needs no refresh yet.
func (s *keySet) fresh(now time.Time, providers *api.Provider) bool {
	if s == nil || s.providers != providers {
		return false
	}
	if s.err != nil {
		return now.Sub(s.ended) < min(max(s.maxAge, minKeyAge), refreshRetry)
	}
	return now.Sub(s.fetched) < s.maxAge
}

func (s *keySet) signerOf(signed *jose.JSONWebSignature) *signingKey {
	id := signed.Signatures[0].Header.KeyID
	for _, key := range s.keys {
		if id == "" || id == key.KeyID {
			if _, err := signed.Verify(&key.JSONWebKey); err == nil {
				return key
			}
		}
	}
	return nil
}

// refresh fetches the keys for a token, unless another login has done so since a time, or unknown keys have caused
// too many refreshes.
func (c *keyCache) refresh(ctx context.Context, since time.Time, providers *api.Provider, token *jose.JSONWebSignature) *keySet {
	c.refreshing.Lock()
	defer c.refreshing.Unlock()
	var old keySet
	if s := c.state.Load(); s != nil {
		if s.began.After(since) || s.err != nil && s.ended.After(since) {
			return s
		}
		// A refresh that was in flight at that time may have brought the token's key.
		if s.fresh(time.Now(), providers) && (!s.ended.Before(since) && s.signerOf(token) != nil || !c.allowEarlyLocked()) {
			return s
		}
		old = *s
	}
	next := keySet{began: time.Now(), providers: providers}
	next.fetched = next.began
	// Other logins wait for the result, so it does not end with this one.
	next.keys, next.maxAge, next.err = fetchKeys(context.WithoutCancel(ctx), c.issuer)
	next.ended = time.Now()
	switch {
	case next.err == nil:
		for id, key := range old.keys {
			if next.keys[id] != nil {
				next.keys[id] = key
			} else {
				key.withdrawn.Store(true)
			}
		}
	case next.ended.Sub(old.fetched) < maxStaleKeyAge:
		next.keys, next.fetched, next.maxAge = old.keys, old.fetched, old.maxAge
	}
	c.state.Store(&next)
	return &next
}

func (c *keyCache) allowEarlyLocked() bool {
	if c.early == nil {
		c.early = rate.NewLimiter(rate.Every(earlyRefreshEvery), earlyRefreshes)
	}
	return c.early.Allow()
}

var maxAgeDirective = regexp.MustCompile(`(?i)\bmax-age=(\d{1,9})\b`)

// fetchKeys reads an issuer's discovery document and key set.
func fetchKeys(ctx context.Context, issuer string) (keys map[string]*signingKey, maxAge time.Duration, err error) {
	discovery, err := Discover(ctx, issuer)
	if err != nil {
		return nil, 0, err
	}
	var set struct{ Keys []json.RawMessage }
	header, err := getJSON(ctx, discovery.Keys, &set)
	if err != nil {
		return nil, 0, err
	}
	if set.Keys == nil {
		return nil, 0, errors.New("its jwks_uri has no key set")
	}
	keys = map[string]*signingKey{}
	for _, text := range set.Keys {
		key := new(signingKey)
		if key.UnmarshalJSON(text) != nil || !key.IsPublic() || key.Use == "enc" {
			continue // RFC 7517, section 5: keys that are not understood are ignored
		}
		thumbprint, err := key.Thumbprint(crypto.SHA256)
		if err == nil {
			keys[key.KeyID+string(thumbprint)] = key
		}
	}
	maxAge = maxKeyAge
	if m := maxAgeDirective.FindStringSubmatch(header.Get("Cache-Control")); m != nil {
		seconds, _ := strconv.Atoi(m[1]) // at most nine digits
		maxAge = min(max(time.Duration(seconds)*time.Second, minKeyAge), maxKeyAge)
	}
	return keys, maxAge, nil
}

func getJSON(ctx context.Context, url string, into any) (http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", req.URL.Host, resp.Status)
	}
	return resp.Header, json.NewDecoder(io.LimitReader(resp.Body, maxProviderBody)).Decode(into)
}
