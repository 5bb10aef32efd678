package placement

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// keyName allows what a bearer token may contain, because the name is a part of the key's text.
var keyName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// Key returns the API key that the user stands for (client/api/keys.go).
func (u *User) Key() (api.Key, bool) { return api.KeyOf(&u.User, &u.Credentials) }

// isKey reports whether a user name is that of an API key. Earlier levels have none.
func (s *State) isKey(name string) bool { return s.Level >= Level4 && api.IsKeyUser(name) }

// isOfKey reports whether a command, which may be nil, creates or revokes a key.
func (c *SetAccess) isOfKey() bool {
	return c != nil && (c.Change == api.AccessCreateKey || c.Change == api.AccessRevokeKey)
}

// describeKey is for the audit log.
func (c *SetAccess) describeKey() (action, detail string) {
	if c.Change == api.AccessRevokeKey {
		return "revoke key", c.User.Name
	}
	return "create key", fmt.Sprint(c.User.Name, ", roles ", c.User.Roles)
}

func (s *State) createKey(c *SetAccess) *Result {
	key := User{c.User, c.Credentials}
	i, exists := findUser(s.Users, key.Name)
	switch {
	case !s.isKey(key.Name):
		return badKey(&key)
	case len(s.Users) == 0:
		return reject(api.CodeBadRequest, "the cluster has no users, so it needs no key (create an administrator first: idb user create NAME --role admin)")
	case exists:
		return reject(api.CodeAlreadyExists, "the key %s exists (revoke it, or choose another name)", strings.TrimPrefix(key.Name, api.KeyUserPrefix))
	case len(s.Users) >= MaxUsers:
		return reject(api.CodeTooManyItems, "the cluster has %d users and keys, which is the limit", MaxUsers)
	}
	return s.putUser(slices.Insert(slices.Clone(s.Users), i, key), i)
}

func (s *State) revokeKey(user string) *Result {
	if _, exists := s.User(user); !exists || !s.isKey(user) {
		return reject(api.CodeNotFound, "there is no key %s (idb key list has all)", strings.TrimPrefix(user, api.KeyUserPrefix))
	}
	return s.dropUser(user)
}

func badKey(u *User) *Result {
	key, ok := u.Key()
	switch {
	case !ok:
		return reject(api.CodeBadRequest, "the request for the key %q is malformed", u.Name)
	case !keyName.MatchString(key.Name):
		return reject(api.CodeBadRequest, "invalid key name %q: use 1 to 64 letters, digits, dots, hyphens and underscores", key.Name)
	}
	return nil
}
