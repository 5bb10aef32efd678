package api

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"strings"
)

// An API key is stored as a user whose name begins with KeyUserPrefix, which no other user's can. So roles,
// the audit log and backups treat both alike. Its Credentials are not those of SCRAM:
//
//	Salt       the expiry in Unix seconds, 8 bytes, big endian; 0: never
//	StoredKey  SHA-256 of the key's text, idb_NAME_SECRET. The secret is random, so a slow hash adds nothing.
const (
	KeyUserPrefix = "key/"
	keyTextPrefix = "idb_"
)

// Key describes an API key.
type Key struct {
	Name    string
	Role    string
	Expires uint64 // in Unix seconds; 0: never
}

// Generate returns the text of a new key, and the user and credentials that the cluster stores for it.
func (k Key) Generate() (text string, u User, c Credentials) {
	text = keyTextPrefix + k.Name + "_" + rand.Text()
	c = Credentials{Salt: binary.BigEndian.AppendUint64(nil, k.Expires), StoredKey: HashKey(text)}
	return text, User{Name: KeyUserPrefix + k.Name, Roles: []string{k.Role}}, c
}

// KeyOf returns the key that a user stands for. ok is false for other users, and for a malformed key.
func KeyOf(u *User, c *Credentials) (k Key, ok bool) {
	name, ok := strings.CutPrefix(u.Name, KeyUserPrefix)
	if !ok || len(u.Roles) != 1 || len(c.Salt) != 8 || len(c.StoredKey) != sha256.Size || len(c.ServerKey) != 0 {
		return Key{}, false
	}
	return Key{Name: name, Role: u.Roles[0], Expires: binary.BigEndian.Uint64(c.Salt)}, true
}

// IsKeyUser reports whether a user name is that of an API key.
func IsKeyUser(name string) bool { return strings.HasPrefix(name, KeyUserPrefix) }

// UserOfKey returns the user name in a key's text. ok is false for another kind of token.
func UserOfKey(text string) (name string, ok bool) {
	rest, ok := strings.CutPrefix(text, keyTextPrefix)
	end := strings.LastIndexByte(rest, '_')
	if !ok || end < 0 {
		return "", false
	}
	return KeyUserPrefix + rest[:end], true
}

// HashKey returns what the cluster stores of a key's text.
func HashKey(text string) []byte {
	sum := sha256.Sum256([]byte(text))
	return sum[:]
}
