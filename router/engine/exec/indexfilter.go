package exec

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// IndexFilter limits the indexes from which a query's plan is chosen. It returns nil for no limit. A
// collection scan is always allowed, and a text, vector or $near search keeps the index that it needs.
type IndexFilter func(c placement.CollectionID, q *api.FindRequest) (allows func(*api.IndexInfo) bool)

type indexFilterKey struct{}

// WithIndexFilter applies a filter to the queries that run with the context, also those of writes and pipelines.
func WithIndexFilter(ctx context.Context, filter IndexFilter) context.Context {
	return context.WithValue(ctx, indexFilterKey{}, filter)
}

// filterIndexes removes the indexes that the context's filter does not allow from those of the query.
func (f *findExecution) filterIndexes(ctx context.Context) {
	filter, ok := ctx.Value(indexFilterKey{}).(IndexFilter)
	if !ok || f.query.Rank != nil || f.access.Hint != "" {
		return
	}
	allows := filter(f.coll.ID, f.want)
	for i := range f.coll.Indexes {
		if x := &f.coll.Indexes[i]; allows != nil && x.Spec.Name != noIndex && !allows(new(x.Info())) {
			f.access.Indexes = slices.DeleteFunc(f.access.Indexes, func(id uint32) bool { return id == uint32(x.ID) })
		}
	}
}
