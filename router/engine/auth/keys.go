package auth

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

var errBadKey = api.Refuse(api.CodeNotLoggedIn, "invalid API key: it is unknown, revoked or expired (idb key list shows the keys)")

// key logs in with an API key. Only failures are delayed, because many clients may share a proxy's address.
func (l *Logins) key(ctx context.Context, user, text, from, protocol string) (*Identity, error) {
	who := &Identity{User: user, Key: api.HashKey(text)}
	if who.hasExpired(l.view()) {
		l.note(user, hostOf(from), protocol, errExpired)
		return nil, errExpired
	}
	u := who.In(l.view())
	if u == nil {
		attempts := "key@" + hostOf(from)
		if wait := l.wait(attempts); wait > 0 && !router.Pause(ctx, wait) {
			return nil, ctx.Err()
		}
		if l.refresh != nil { // another node may have created the key a moment ago
			l.refresh(ctx)
		}
		if u = who.In(l.view()); u == nil {
			l.noteFailure(attempts)
			if _, exists := l.view().User(user); !exists {
				user = "" // the text may be a secret
			}
			l.note(user, hostOf(from), protocol, errBadKey)
			return nil, errBadKey
		}
	}
	l.note(user, hostOf(from), protocol, nil)
	return who, nil
}

// expiry returns when a user stops being valid, in Unix seconds. It is 0 unless the user is an API key that expires.
func expiry(u *placement.User) uint64 {
	if u == nil {
		return 0
	}
	key, _ := u.Key()
	return key.Expires
}

func expired(u *placement.User) bool {
	end := expiry(u)
	return end != 0 && uint64(time.Now().Unix()) >= end
}
