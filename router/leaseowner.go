package router

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// A client chooses the ID of its history lease, and a consumer's ID is a hash of its name. The gateway
// gives every user a separate space of IDs, so that nobody can move or end the lease of another user:
//
//	| the first 6 bytes of the client's ID | 10 bytes of SHA-256(the client's ID, user) |
const leaseIDKept = 6

// leaseID returns the ID under which the shard groups store a user's lease.
func (s Scope) leaseID(id api.RequestID) api.RequestID {
	if s.user == nil || id == (api.RequestID{}) {
		return id
	}
	sum := sha256.Sum256(slices.Concat(id.Random[:], []byte(s.user.Name)))
	copy(id.Random[leaseIDKept:], sum[:])
	return id
}

// holdFor serves KindHold for the connection's user.
func (r *Router) holdFor(ctx context.Context, conn *wire.ConnInfo, req *api.HoldRequest) (*api.HoldReply, *api.Error) {
	s := r.scopeOf(conn)
	own := *req
	own.Hold = s.leaseID(req.Hold)
	if req.Seconds == 0 && own.Hold != req.Hold && s.has(api.RightOperate, "") {
		for _, id := range r.leasesOfOthers(ctx, req.Hold, own.Hold) {
			if _, e := r.hold(ctx, &api.HoldRequest{Hold: id}); e != nil {
				return nil, e
			}
		}
	}
	return r.hold(ctx, &own)
}

// leasesOfOthers returns the leases that an operator ends besides the operator's own: the one that was
// placed without a user and, for a consumer name that the operator does not use, those of all users.
func (r *Router) leasesOfOthers(ctx context.Context, asked, own api.RequestID) []api.RequestID {
	ids := []api.RequestID{asked}
	if asked.Time != 1 { // not a consumer's: the ID is random
		return ids
	}
	for _, n := range r.clusterStatus(ctx).Nodes {
		for _, g := range n.Status.Groups {
			for _, l := range g.Leases {
				id := asked
				reader, _ := hex.DecodeString(l.Reader)
				copy(id.Random[:], reader)
				if id == own {
					return nil
				}
				if [leaseIDKept]byte(id.Random[:]) == [leaseIDKept]byte(asked.Random[:]) && !slices.Contains(ids, id) {
					ids = append(ids, id)
				}
			}
		}
	}
	return ids
}
