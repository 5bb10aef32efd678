package commit

import (
	"cmp"
	"context"
	"math"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

type readEpochKey struct{}

// WithReadEpoch names the epoch by which a transaction has read at replicas that may not know a later one.
func WithReadEpoch(ctx context.Context, epoch placement.Epoch) context.Context {
	return context.WithValue(ctx, readEpochKey{}, epoch)
}

// renamed returns a conflict if a name of the transaction stands for another collection than when the
// transaction read it. Validation cannot tell, because the other collection's versions may be as old.
func (t *Transaction) renamed(v *placement.View) *api.Error {
	if t.req == nil || v.Level < placement.Level4 {
		return nil
	}
	for i := range t.req.Collections {
		c := &t.req.Collections[i]
		since := uint64(math.MaxUint64)
		if len(c.Reads) > 0 {
			since = cmp.Or(t.req.ReadAt, t.req.ID.Time)
		}
		for j := range c.Ranges {
			since = min(since, c.Ranges[j].At)
		}
		for j := range c.Searches {
			since = min(since, c.Searches[j].At)
		}
		if coll, bound := v.Numbered(c.Name, placement.CollectionID(c.Number)); !bound || v.Rebound(c.Name, since) || t.readEpoch != 0 && t.readEpoch < coll.Bound {
			return api.Refuse(api.CodeTxnConflict, "%s: the collection was renamed, replaced or dropped during the transaction (run the transaction again)", c.Name)
		}
	}
	return nil
}
