package auth

import (
	"crypto/sha256"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// A client chooses the ID of its history lease, and a consumer's ID is a hash of its name. The gateway
// gives every user a separate space of IDs, so that no user can move or end the lease of another user:
//
//	| the first 6 bytes of the client's ID | 10 bytes of SHA-256(the client's ID, user) |
const LeaseIDKept = 6

// LeaseID returns the ID under which the shard groups store a user's lease.
func (s Scope) LeaseID(id api.RequestID) api.RequestID {
	if s.user == nil || id == (api.RequestID{}) {
		return id
	}
	sum := sha256.Sum256(slices.Concat(id.Random[:], []byte(s.user.Name)))
	copy(id.Random[LeaseIDKept:], sum[:])
	return id
}
