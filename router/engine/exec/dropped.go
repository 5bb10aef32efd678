package exec

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// readableAt is ReadableCollection for a read at a timestamp; 0 means now. It finds the collection that had
// the name then. A read from before a drop fails, even if the name was reused: an empty result would be wrong.
func (r *Executor) readableAt(ctx context.Context, name string, at uint64) (*placement.View, *placement.Collection, *api.Error) {
	v, c, e := r.ReadableCollection(ctx, name)
	if at == 0 || e != nil && e.Code != api.CodeCollectionNotFound || mutant.On(mutant.DropEndsRead) {
		return v, c, e
	}
	if e != nil {
		v = r.Opts.Placement.View()
	}
	if former, ok := v.Former(name, at); ok {
		return v, former, nil
	}
	changes := r.Opts.Placement.View().Journal.Changes
	for i := len(changes) - 1; i >= 0 && changes[i].Time > at; i-- {
		// A drop begins by its client's clock, perhaps before at. Its end is after every read of the collection.
		x := &changes[i]
		if (x.What == api.CatalogDropped || x.What == api.CatalogGone && e == nil) && x.Collection.Name == name && x.Collection.CreatedAt <= at {
			e = api.Refuse(api.CodeCollectionNotFound, "collection %s was dropped at %s, after the timestamp of this read",
				name, hlc.Timestamp(x.Time).Time().Format(time.RFC3339Nano))
			e.Version, e.Mongo = x.Time, api.MongoQueryKilled
			return nil, nil, e
		}
	}
	if owner, _, _ := unique.Named(name); v.Rebound(owner, at) { // the entries of unique values follow their collection
		e = api.Refuse(api.CodeCollectionNotFound, "the name %s was changed by a rename or an undrop after the timestamp of this read, and has no collection of that time (use the name that the collection had then)", name)
		e.Version, e.Mongo = v.Journal.Latest(), api.MongoQueryKilled
		return nil, nil, e
	}
	return v, c, e
}
