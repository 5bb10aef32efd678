package auth

import (
	"cmp"
	"context"
	"crypto"
	"encoding/base64"
	"encoding/json"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/router"
)

// Tokens of OpenID Connect providers are logins. signingkeys.go caches the providers' keys.

const (
	maxToken     = 16 << 10 // bytes
	maxProviders = 10_000   // whose keys are cached
)

var errBadToken = api.Refuse(api.CodeNotLoggedIn, "invalid token: it has expired, or its issuer, audience or signing key is not accepted (idb provider list shows the providers)")

// Token logs in with an API key or a provider's token, from an address. protocol is for the audit log.
func (l *Logins) Token(ctx context.Context, token, from, protocol string) (*Identity, error) {
	if user, ok := api.UserOfKey(token); ok {
		return l.key(ctx, user, token, from, protocol)
	}
	who := "token@" + hostOf(from)
	if wait := l.wait(who); wait > 0 && !router.Pause(ctx, wait) {
		return nil, ctx.Err()
	}
	one, err := l.token(ctx, token)
	if err != nil {
		l.noteFailure(who)
		l.note("", hostOf(from), protocol, errBadToken)
		return nil, err
	}
	l.noteSuccess(who)
	l.note(one.User, hostOf(from), protocol, nil)
	return one, nil
}

func (l *Logins) token(ctx context.Context, token string) (*Identity, error) {
	issuer, ok := issuerOf(token)
	if !ok {
		return nil, errBadToken
	}
	v := l.view()
	for _, p := range v.Providers {
		if p.Issuer != issuer {
			continue
		}
		key, err := l.keysOf(issuer).verify(ctx, token, v.Catalog)
		if err != nil {
			return nil, api.Refuse(api.CodeUnavailable, "cannot fetch the signing keys of provider %s: %v (retry)", p.Name, err)
		}
		if key == nil {
			return nil, errBadToken
		}
		keys := &oidc.StaticKeySet{PublicKeys: []crypto.PublicKey{key.Key}}
		checked, err := oidc.NewVerifier(issuer, keys, &oidc.Config{ClientID: p.Audience, SupportedSigningAlgs: signingAlgorithms}).Verify(ctx, token)
		if err != nil {
			continue // perhaps it is for another audience
		}
		var claims map[string]any
		var payload json.RawMessage
		if checked.Claims(&claims) != nil || checked.Claims(&payload) != nil {
			return nil, errBadToken
		}
		name, _ := claims[cmp.Or(p.User, "sub")].(string)
		if name == "" || len(name) > 512 {
			return nil, api.Refuse(api.CodeNotLoggedIn, "the token lacks the claim %s, which names its user (idb provider set --user selects another claim)", cmp.Or(p.User, "sub"))
		}
		// A provider may accept unverified addresses (OpenID Connect Core, sections 5.1 and 5.7).
		if verified := claims[p.User+"_verified"]; (p.User == "email" || p.User == "phone_number") && verified != true && verified != "true" {
			return nil, api.Refuse(api.CodeNotLoggedIn, "the token's %s is not verified: its claim %[1]s_verified must be true (verify it at the provider, or name users by another claim: idb provider set --user)", p.User)
		}
		return &Identity{User: p.Name + ":" + name, signer: key, Claims: api.Claims{Groups: namesIn(claims[cmp.Or(p.Groups, "groups")]), Until: uint64(max(checked.Expiry.Unix(), 1)), Values: access.ClaimsFromJSON(payload)}}, nil
	}
	return nil, errBadToken
}

// Providers returns the providers at which a person can log in.
func (l *Logins) Providers() []api.Provider { return l.view().LoginProviders() }

// namesIn reads a claim that is a string or an array of strings.
func namesIn(v any) (all []string) {
	switch v := v.(type) {
	case string:
		return []string{v}
	case []any:
		for _, one := range v {
			if s, ok := one.(string); ok {
				all = append(all, s)
			}
		}
	}
	return all
}

// issuerOf returns a token's issuer without verifying the token.
func issuerOf(token string) (string, bool) {
	parts := strings.Split(token, ".")
	if len(token) > maxToken || len(parts) != 3 {
		return "", false
	}
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	var claims struct {
		Issuer string `json:"iss"`
	}
	return claims.Issuer, err == nil && json.Unmarshal(text, &claims) == nil && claims.Issuer != ""
}

// keysOf returns the key cache of an issuer.
func (l *Logins) keysOf(issuer string) *keyCache {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.keys[issuer] == nil {
		if len(l.keys) >= maxProviders {
			clear(l.keys)
		}
		l.keys[issuer] = &keyCache{issuer: issuer}
	}
	return l.keys[issuer]
}

func (r *Authorizer) tokenLogin(ctx context.Context, c *Principal, from string, req *api.LoginRequest) (*api.LoginReply, *api.Error) {
	one, err := r.logins.Token(ctx, string(req.Payload), from, "idb")
	if err != nil {
		return nil, r.ToError(err, router.Subject{})
	}
	c.setIdentityLocked(*one, false)
	c.login = nil
	return &api.LoginReply{Done: true, Until: cmp.Or(one.Claims.Until, expiry(one.In(r.logins.view())))}, nil
}
