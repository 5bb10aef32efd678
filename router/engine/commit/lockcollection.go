package commit

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// lockCollection takes a pessimistic lock on a whole collection (a LockRequest without a document), which blocks other
// writers. It serves transactions whose queries repeatedly conflict with writes. The lock is in the memory of every
// group's leader and may be lost; the commit validates. A node locks the groups that it leads and calls the other
// leaders. All nodes use the same order, so two such transactions queue at the first leader.
func (r *Committer) lockCollection(ctx context.Context, req *api.LockRequest, ttl time.Duration) (*api.LockReply, *api.Error) {
	start := time.Now()
	s := router.Subject{Collection: req.Collection}
	v, c, e := r.LookupCollection(ctx, req.Collection)
	if e != nil {
		return nil, e
	}
	reply := &api.LockReply{Cost: api.Cost{Groups: uint32(len(v.Groups))}}
	free := req.First
	mine, others := r.leadersOf(v)
	for _, node := range others {
		if node == r.Opts.Self {
			for _, g := range mine {
				if err := g.Lock(ctx, txn.ID(req.ID), hlc.Timestamp(req.Born), fsm.ReadKey{Collection: c.ID}, ttl, free); err != nil {
					return nil, r.ToReadError(err, s)
				}
				free = false
			}
			continue
		}
		if req.Direct {
			continue
		}
		sub := *req
		sub.Direct, sub.First = true, free
		if _, err := r.Call(ctx, node, api.KindLock, api.Append(nil, &sub), 0); err != nil {
			return nil, r.ToReadError(err, s)
		}
		free = false
	}
	reply.Now, reply.Cost.WaitMicros = uint64(r.Opts.Clock.Now()), router.Micros(start)
	return reply, nil
}

// leadersOf returns the groups that this node leads, and all leader nodes in sorted order.
func (r *Committer) leadersOf(v *placement.View) (mine []router.Group, nodes []placement.NodeID) {
	all := map[placement.NodeID]struct{}{}
	for i := range v.Groups {
		g, node := r.Locate(v, v.Groups[i].ID, router.LocalAttempts)
		if g != nil {
			mine = append(mine, g)
		}
		if node != "" {
			all[node] = struct{}{}
		}
	}
	return mine, slices.Sorted(maps.Keys(all))
}

// unlockCollections releases all locks of a transaction at every leader.
func (r *Committer) unlockCollections(ctx context.Context, v *placement.View, req *api.UnlockRequest) {
	mine, nodes := r.leadersOf(v)
	for _, g := range mine {
		g.Unlock(txn.ID(req.ID))
	}
	if req.Direct {
		return
	}
	sub := *req
	sub.Direct = true
	for _, node := range nodes {
		if node != r.Opts.Self {
			_, _ = r.Call(ctx, node, api.KindUnlock, api.Append(nil, &sub), 0) // its locks expire
		}
	}
}
