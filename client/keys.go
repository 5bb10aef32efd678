package client

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Key describes an API key.
type Key struct {
	Name    string
	Role    string
	Expires time.Time // zero: never
}

// CreateKey creates an API key with the permissions of a role, and returns its text. The cluster stores only
// a hash, so the text cannot be shown again. A zero expires means never. WithToken logs in with the key.
func (db *DB) CreateKey(ctx context.Context, name, role string, expires time.Time) (string, error) {
	key := api.Key{Name: name, Role: role}
	if !expires.IsZero() {
		key.Expires = uint64(max(expires.Unix(), 1))
	}
	text, user, credentials := key.Generate()
	if _, err := db.access(ctx, api.AccessRequest{Change: api.AccessCreateKey, User: user, Credentials: credentials}); err != nil {
		return "", err
	}
	return text, nil
}

// Keys lists the API keys by name, expired ones too. It is empty without the users permission.
func (db *DB) Keys(ctx context.Context) ([]Key, error) {
	reply, err := db.access(ctx, api.AccessRequest{})
	var keys []Key
	for _, k := range reply.Keys {
		key := Key{Name: k.Name, Role: k.Role}
		if k.Expires != 0 {
			key.Expires = time.Unix(int64(k.Expires), 0)
		}
		keys = append(keys, key)
	}
	return keys, err
}

// RevokeKey removes an API key. Connections that have logged in with it lose their permissions.
func (db *DB) RevokeKey(ctx context.Context, name string) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessRevokeKey, User: User{Name: api.KeyUserPrefix + name}})
	return err
}
