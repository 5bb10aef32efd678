package tasks

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
)

// drain runs awaitPrepared in all groups, and reports whether that has covered every partition.
func (r *Tasks) drain(ctx context.Context, v *placement.View, subject string, collections []placement.CollectionID) (bool, error) {
	for _, g := range router.GroupIDs(v) {
		if _, e := r.drainCall.Do(ctx, v, router.Subject{Collection: subject}, &drainRequest{g, collections}); e != nil {
			return false, e
		}
	}
	// A prepared transaction moves with its partition, perhaps to a group that has responded already.
	now, err := r.Opts.Placement.Refresh(ctx)
	return err == nil && slices.Equal(now.Owners, v.Owners), err
}

// drainRequest is KindGroupDrain.
type drainRequest struct {
	group       placement.GroupID
	collections []placement.CollectionID
}

func (q *drainRequest) GroupID() placement.GroupID { return q.group }

func (q *drainRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.List(c, &q.collections, 1, reference.MaxPerCollection+1, router.Uvarint)
}

func serveDrain(ctx context.Context, g router.Group, q *drainRequest) (*struct{}, error) {
	whole, err := g.ReadWhole(func() error { return awaitPrepared(ctx, g, q.collections...) })
	if err == nil && !whole {
		err = api.Refuse(api.CodeUnavailable, "a partition of %s is moving (retry)", q.group)
	}
	return &struct{}{}, err
}

// awaitPrepared waits for the end of the transactions that are now about to write to the collections. Without
// collections it waits for all prepared ones, also those that only hold read locks in the group.
func awaitPrepared(ctx context.Context, g router.Group, collections ...placement.CollectionID) error {
	var first []txn.UnresolvedTxn
	for begun := false; ; begun = true {
		f, err := g.ReadClock(ctx, collections)
		if err != nil {
			return err
		}
		if len(collections) == 0 {
			f.Undecided = nil
			for _, h := range g.Transactions().Holders() {
				f.Undecided = append(f.Undecided, txn.UnresolvedTxn{
					ID: h.ID, CoordinatorPartition: h.CoordinatorPartition,
				})
			}
		}
		if !begun {
			first = f.Undecided
		}
		if !slices.ContainsFunc(f.Undecided, func(o txn.UnresolvedTxn) bool { return slices.Contains(first, o) }) {
			return nil
		}
		if !router.Pause(ctx, buildPoll) {
			return ctx.Err()
		}
	}
}
