package catalog

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// DefaultDatabase is the MongoDB database of the collections whose names have no dot.
const DefaultDatabase = api.DefaultDatabase

// Namespace splits a name into MongoDB's database and collection.
func Namespace(name string) (db, collection string) {
	if db, collection, dotted := strings.Cut(name, "."); dotted {
		return db, collection
	}
	return DefaultDatabase, name
}

// Name is the inverse of Namespace.
func Name(db, collection string) string {
	if db == DefaultDatabase && !strings.Contains(collection, ".") {
		return collection
	}
	return db + "." + collection
}

// IndexName is idb's name for a MongoDB index. Drivers build names from all fields, so those may be
// longer than idb's, which also have one line and do not begin with "$".
func IndexName(name string) string {
	valid := strings.ReplaceAll(name, "\n", "_")
	if strings.HasPrefix(valid, "$") && !strings.HasPrefix(valid, WildcardPath) {
		valid = "_" + valid[1:]
	}
	if valid == name && len(name) <= api.MaxIndexNameBytes {
		return name
	}
	return hashedName(valid, name)
}

// hashedName is a readable stand-in for a name, made unique by the name's hash.
func hashedName(readable, name string) string {
	sum := sha256.Sum256([]byte(name))
	return strings.ToValidUTF8(readable[:min(len(readable), api.MaxIndexNameBytes-33)], "") + "~" + hex.EncodeToString(sum[:16])
}
