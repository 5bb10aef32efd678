package exec

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

// gatherFirst gathers the first documents of a find, updated or projected.
//
// Each group evaluates the update or projection for all its candidates, and with a limit most of them are
// not in the result. So an error there proves nothing: the gateway then gathers the stored documents, and
// evaluates only those that it returns.
func (f *finding) gatherFirst(ctx context.Context, all *gathered) *api.Error {
	empty, whole := *all, f.terms
	e := f.pass(ctx, all, false)
	if e == nil || f.want.Limit == 0 || whole.update == nil && whole.fields == nil || router.IsTransient(e.Code) || ctx.Err() != nil {
		return e
	}
	*all, f.terms.update, f.terms.fields = empty, nil, nil
	again := f.pass(ctx, all, false)
	if f.terms = whole; again != nil {
		return again
	}
	size := 0
	for i := range all.sorted() {
		if size >= all.room { // the results are larger than the stored documents
			all.found, all.left = all.found[:i], true
			break
		}
		d := &all.found[i].doc
		_, position, err := whole.filter.MatchContext(ctx, d.Body, MetaOf(d))
		if err == nil {
			err = whole.evaluate(ctx, d, position, f.indexes.bare)
		}
		if err != nil {
			return f.ofDocument(f.r.ToReadError(err, router.Subject{Collection: f.want.Collection}))
		}
		size += all.found[i].size()
	}
	return nil
}
