package engine

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/session"
)

func checkVaultPolicy(_ context.Context, s *Session, v *placement.View, name string, body doc.Raw) *api.Error {
	c, exists := v.Collection(name)
	switch {
	case !body.Equal(doc.EmptyMap()):
		return api.Refuse(api.CodeBadPolicy, "%s: a key vault stays one until it is dropped", name)
	case exists && c.Policy(api.PolicyStreams) != nil:
		return api.Refuse(api.CodeBadCollection, "%s: a stream collection cannot be a key vault", name)
	case s.e.derived(v, name) != "":
		return api.Refuse(api.CodeBadCollection, "%s: %s cannot be a key vault", name, s.e.derived(v, name))
	}
	return nil
}

// checkVaultRead rejects a read of a key vault at a timestamp if one of the documents (nil: any) has been
// deleted since. Transactions and cursors read at timestamps too, so it cannot reject them all.
func (r *Engine) checkVaultRead(ctx context.Context, c *placement.Collection, at uint64, ids []string) *api.Error {
	req := api.ChangesRequest{Collection: c.Name, Number: uint32(c.ID), After: at, NoBody: true}
	for {
		page, e := r.Feeds.Changes(ctx, &req, nil)
		if e != nil {
			return e
		}
		if slices.ContainsFunc(page.Docs, func(d api.Document) bool { return d.Deleted && (ids == nil || slices.Contains(ids, d.ID)) }) {
			return api.Refuse(api.CodeKeyVault, "%s is a key vault, and a key was deleted after the timestamp of this read (read the current keys)", c.Name)
		}
		if req.From, req.To = page.Until, page.To; !page.More {
			return nil
		}
	}
}

// isVault reports whether a name is that of a key vault.
func (r *Engine) isVault(name string) bool {
	return PolicyBody(r.Opts.Placement.View(), name, api.PolicyKeyVault) != nil
}

// mayHaveKeys reports whether the result of a transaction may have a key of a vault. A session record must not keep
// it, because backups have those records.
func (r *Engine) mayHaveKeys(tx *session.Tx) bool { return tx.HasRead(r.isVault) }
