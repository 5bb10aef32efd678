package auth

import (
	"cmp"
	"context"
	"crypto"
	"encoding/json"
	"strings"
	"time"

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

var errBadToken = api.Refuse(api.CodeNotLoggedIn,
	"invalid token: it has expired or is malformed, or its issuer, audience or signing key is not accepted (idb provider list shows the providers)")

var errExpired = api.Refuse(api.CodeNotLoggedIn, api.TokenExpired)

// Token logs in with an API key or a provider's token, from an address. protocol is for the audit log.
func (l *Logins) Token(ctx context.Context, token, from, protocol string) (*Identity, error) {
	if user, ok := api.UserOfKey(token); ok {
		return l.key(ctx, user, token, from, protocol)
	}
	// Neither of these is a guess, and rejecting it says nothing about any secret, so there is no delay.
	switch end := Peek(token).Expiry; {
	case token == "":
		l.note("", hostOf(from), protocol, errNotLoggedIn)
		return nil, errNotLoggedIn
	case end > 0 && end <= float64(time.Now().Unix()):
		l.note("", hostOf(from), protocol, errExpired)
		return nil, errExpired
	}
	one, err := l.token(ctx, token)
	if err != nil { // only failures are delayed, because many clients may share a proxy's address
		attempts := "token@" + hostOf(from)
		l.noteFailure(attempts)
		l.note("", hostOf(from), protocol, errBadToken)
		if wait := l.wait(attempts); wait > 0 && !router.Pause(ctx, wait) {
			return nil, ctx.Err()
		}
		return nil, err
	}
	if rejection := l.bindAccount(ctx, one); rejection != nil {
		l.note(one.User, hostOf(from), protocol, rejection)
		return nil, rejection
	}
	l.note(one.User, hostOf(from), protocol, nil)
	return one, nil
}

// bindAccount rejects a user whom SCIM has not provisioned or has deactivated, and otherwise ties the login to
// the user's current activation.
func (l *Logins) bindAccount(ctx context.Context, who *Identity) *api.Error {
	// Another node may have provisioned it a moment ago.
	if l.view().TokenUser(who.User, nil) == nil && l.refresh != nil {
		l.refresh(ctx)
	}
	v := l.view()
	if v.TokenUser(who.User, nil) == nil {
		return api.Refuse(api.CodeNotLoggedIn, "user %s is deactivated, or has not been provisioned (assign the user to the application at the provider)", who.User)
	}
	if account := v.Account(who.User); account != nil {
		who.Activation = account.Activated
	}
	return nil
}

func (l *Logins) token(ctx context.Context, token string) (*Identity, error) {
	issuer := Peek(token).Issuer
	v := l.view()
	for _, p := range v.Providers {
		if p.Issuer != issuer {
			continue
		}
		key, err := l.keysOf(issuer).verify(ctx, token, &v.Providers[0])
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
		name, _ := claimAt(claims, cmp.Or(p.User, "sub")).(string)
		if name == "" || len(name) > 512 {
			return nil, api.Refuse(api.CodeNotLoggedIn, "the token lacks the claim %s, which names its user (idb provider set --user selects another claim)", cmp.Or(p.User, "sub"))
		}
		// A provider may accept unverified addresses (OpenID Connect Core, sections 5.1 and 5.7).
		last := p.User[strings.LastIndexByte(p.User, '.')+1:]
		if verified := claimAt(claims, p.User+"_verified"); (last == "email" || last == "phone_number") && verified != true && verified != "true" {
			return nil, api.Refuse(api.CodeNotLoggedIn, "the token's %s is not verified: its claim %[1]s_verified must be true (verify it at the provider, or name users by another claim: idb provider set --user)", p.User)
		}
		return &Identity{User: p.Name + ":" + name, signer: key, Claims: api.Claims{Groups: namesIn(claimAt(claims, cmp.Or(p.Groups, "groups"))), Until: uint64(max(checked.Expiry.Unix(), 1)), Values: access.ClaimsFromJSON(payload)}}, nil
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

// claimAt returns a claim by its name or by a dotted path. Names may contain dots, as URLs do, and the longest
// name wins.
func claimAt(claims map[string]any, path string) any {
	if v, ok := claims[path]; ok {
		return v
	}
	for i := strings.LastIndexByte(path, '.'); i > 0; i = strings.LastIndexByte(path[:i], '.') {
		if inner, ok := claims[path[:i]].(map[string]any); ok {
			return claimAt(inner, path[i+1:])
		}
	}
	return nil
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
	c.setIdentity(*one, false)
	c.login = nil
	return &api.LoginReply{Done: true, Until: cmp.Or(one.Claims.Until, expiry(one.In(r.logins.view())))}, nil
}
