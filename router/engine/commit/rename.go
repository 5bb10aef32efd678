package commit

import (
	"cmp"
	"context"
	"math"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

type readCatalogKey struct{}

// WithReadCatalog names the catalog that a node had before a transaction's reads, if those have no timestamp.
// The commit conflicts with every later change of its collections' names.
func WithReadCatalog(ctx context.Context, v *placement.View) context.Context {
	return context.WithValue(ctx, readCatalogKey{}, v)
}

// renamed returns a conflict if a name of the transaction stands for another collection than when the
// transaction read it. Validation cannot tell: the other collection may be empty, or have versions as old.
func (t *Transaction) renamed(v *placement.View) *api.Error {
	if t.req == nil {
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
		read := since
		coll, bound := v.Numbered(c.Name, placement.CollectionID(c.Number))
		if before := t.readCatalog; bound && before != nil && !mutant.On(mutant.NameUnbound) {
			bound = before.Epoch >= coll.Bound
			since = min(since, before.Journal.Latest())
		}
		if !bound || v.Replaced(c.Name, since) {
			return api.Refuse(api.CodeTxnConflict, "%s: the collection was renamed, replaced or dropped during the transaction (run the transaction again)", c.Name)
		}
		if read < coll.ErasedAt && !mutant.On(mutant.ErasureUnfenced) { // nor can it tell what an erasure has removed
			return api.Refuse(api.CodeTxnConflict, "%s: documents were erased during the transaction (run the transaction again)", c.Name)
		}
	}
	return nil
}

// refreshAfter updates the catalog if a group knows a later one, so that the next attempt binds the current names.
func (t *Transaction) refreshAfter(ctx context.Context, c *txn.Conflict) {
	if c != nil && c.Code == api.CodeStaleEpoch {
		_, _ = t.r.Opts.Placement.Refresh(ctx) // the conflict stands either way
	}
}
