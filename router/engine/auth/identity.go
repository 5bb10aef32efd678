package auth

import (
	"context"
	"crypto/subtle"
	"math"
	"time"

	"github.com/xdg-go/scram"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Identity is an authenticated user of a connection or an HTTP session. Permissions are resolved for each
// request, because users, passwords and roles change.
type Identity struct {
	User string
	// Key is the stored key that verified the password or API key, so a change ends the login. It is nil if a
	// certificate, a provider's token or another node authenticated the user.
	Key []byte
	// Claims come from the token of an identity provider.
	Claims api.Claims
	// Activation is that of the provisioned user at the login, so a reactivation does not revive the login.
	// It is 0 without SCIM, and if another node authenticated the user.
	Activation uint64

	signer *signingKey // nil: no token, or another node verified it
}

// In returns the user in a view, or nil if there is no valid login.
func (i *Identity) In(v *placement.View) *placement.User {
	if i.Claims.Until != 0 {
		if uint64(time.Now().Unix()) >= i.Claims.Until || i.signer != nil && i.signer.withdrawn.Load() {
			return nil
		}
		if i.Activation != 0 {
			if account := v.Account(i.User); account == nil || account.Activated != i.Activation {
				return nil
			}
		}
		return v.TokenUser(i.User, i.Claims.Groups)
	}
	u, ok := v.User(i.User)
	if !ok || expired(u) || i.Key != nil && subtle.ConstantTimeCompare(u.Credentials.StoredKey, i.Key) != 1 {
		return nil
	}
	return u
}

// hasExpired reports whether the identity is that of a token or a correct API key whose time has passed.
func (i *Identity) hasExpired(v *placement.View) bool {
	if i.Claims.Until != 0 {
		return uint64(time.Now().Unix()) >= i.Claims.Until
	}
	u, ok := v.User(i.User)
	return ok && expired(u) && subtle.ConstantTimeCompare(u.Credentials.StoredKey, i.Key) == 1
}

// Unexpiring returns the identity without the expiry of its token. Work that was accepted while the token
// was valid goes on under it; the gateway checks the current token before it accepts more.
func (i Identity) Unexpiring() Identity {
	if i.Claims.Until != 0 {
		i.Claims.Until = math.MaxInt64
	}
	return i
}

// Needed reports whether authentication is required, which is when the cluster has users.
func (l *Logins) Needed() bool { return l != nil && len(l.view().Users) > 0 }

// Valid reports whether a login is still valid.
func (l *Logins) Valid(who *Identity) bool { return who.In(l.view()) != nil }

// May reports whether a user has one of the permissions on a collection, or on some of its documents. It
// returns true while the cluster has no users.
func (l *Logins) May(who *Identity, rights api.Rights, collection string) bool {
	s := l.Scope(who)
	if collection != "" && s.Restricted(collection) {
		rights &^= api.RightManage
	}
	return s.all || s.user != nil && len(s.view.Prefixes(s.user, rights, collection)) > 0
}

// Certificate logs in the user that a client certificate names, and reports whether there is one.
// address and protocol are for the audit log.
func (l *Logins) Certificate(name, address, protocol string) bool {
	_, ok := l.view().User(name)
	rec := audit.Record{Kind: audit.Login, By: audit.NewBy(name, hostOf(address), protocol), Action: "login", Detail: "by certificate"}
	if !ok {
		rec.Code = api.CodeNotLoggedIn
	}
	if l.record != nil {
		l.record(rec)
	}
	return ok
}

// maxConcurrentHashes limits unauthenticated clients to one core. A password hash takes several milliseconds.
const maxConcurrentHashes = 1

// Password authenticates a user who sends a plaintext password over HTTP.
func (l *Logins) Password(ctx context.Context, user, password, from string) (*Identity, error) {
	who := user + "@" + hostOf(from)
	if wait := l.wait(who); wait > 0 && !router.Pause(ctx, wait) {
		return nil, ctx.Err()
	}
	select {
	case l.checks <- struct{}{}:
		defer func() { <-l.checks }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	key := l.credentials(user)
	c, err := scram.SHA256.NewClient(user, password, "")
	if err != nil {
		return nil, errWrongPassword
	}
	got, err := c.GetStoredCredentialsWithError(scram.KeyFactors{Salt: string(key.Salt), Iters: int(key.Iterations)})
	if err != nil || user == api.NodeUser || subtle.ConstantTimeCompare(got.StoredKey, key.StoredKey) != 1 {
		l.noteFailure(who)
		l.note(user, hostOf(from), "http", errWrongPassword)
		return nil, errWrongPassword
	}
	l.noteSuccess(who)
	l.note(user, hostOf(from), "http", nil)
	return &Identity{User: user, Key: key.StoredKey}, nil
}
