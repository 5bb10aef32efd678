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

// Identity is who somebody has proved to be. A connection or an HTTP session remembers it. What
// that user may do is found out at each request, as users, passwords and roles change.
type Identity struct {
	User string
	// Key is of the credentials that the password was checked with: a new password ends the login.
	// Nil: a certificate, a token or another node vouches for the user.
	Key []byte
	// Claims are what the token of a provider's user says.
	Claims api.Claims

	signer *signingKey // of the token; nil: there is none, or another node has checked it
}

// In finds the user in a state of the cluster. Nil: the login has ended, or nobody has logged in.
func (i *Identity) In(v *placement.View) *placement.User {
	if i.Claims.Until != 0 {
		if uint64(time.Now().Unix()) >= i.Claims.Until || i.signer != nil && i.signer.withdrawn.Load() {
			return nil
		}
		return v.Claimed(i.User, i.Claims.Groups)
	}
	u, ok := v.User(i.User)
	if !ok || i.Key != nil && subtle.ConstantTimeCompare(u.Credentials.StoredKey, i.Key) != 1 {
		return nil
	}
	return u
}

// Unexpiring returns the identity without the expiry of its token. Work that was accepted while the token
// was valid goes on under it; the gateway checks the current token before it accepts more.
func (i Identity) Unexpiring() Identity {
	if i.Claims.Until != 0 {
		i.Claims.Until = math.MaxInt64
	}
	return i
}

// Needed says that the cluster has users, so that others may do little.
func (l *Logins) Needed() bool { return l != nil && len(l.view().Users) > 0 }

// Hold says that somebody is logged in still.
func (l *Logins) Hold(who *Identity) bool { return who.In(l.view()) != nil }

// May says whether somebody has one of some rights on a collection, or on some of its documents. While the
// cluster has no users, everybody has.
func (l *Logins) May(who *Identity, rights api.Rights, collection string) bool {
	if !l.Needed() {
		return true
	}
	v := l.view()
	u := who.In(v)
	return u != nil && len(v.Prefixes(u, rights, collection)) > 0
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

// hashedAtOnce bounds how many passwords are hashed at a time. Each takes some milliseconds, and
// strangers get no more than one core.
const hashedAtOnce = 1

// Password logs in somebody who sends the password itself, by HTTP, from an address.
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
		l.wrong(who)
		l.note(user, hostOf(from), "http", errWrongPassword)
		return nil, errWrongPassword
	}
	l.right(who)
	l.note(user, hostOf(from), "http", nil)
	return &Identity{User: user, Key: key.StoredKey}, nil
}
