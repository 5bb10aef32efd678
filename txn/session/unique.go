package session

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// checkUniqueLocked implements Options.CheckUnique for writes that were just buffered. They are checked as
// one statement, so they may exchange values. Any error fails the transaction, and n is the index of the
// item that caused it. The commit checks again, so this adds nothing to the read set.
func (tx *Tx) checkUniqueLocked(ctx context.Context, c *collection, items []api.WriteItem) (n int, err error) {
	if !tx.opts.CheckUnique || len(items) == 0 {
		return len(items), nil
	}
	if n, err = tx.claimLocked(ctx, c, items); err != nil {
		tx.failed = tx.backend.Error(c.op(opNames[items[n].Op], items[n].ID), nil, err)
		return n, tx.failed
	}
	return len(items), nil
}

// claimDocs is how many documents one request for unique values has.
const claimDocs = 500

// claimLocked replaces the unique values that the written documents hold within the transaction.
func (tx *Tx) claimLocked(ctx context.Context, c *collection, items []api.WriteItem) (int, error) {
	if err := tx.bindLocked(ctx, c); err != nil || !c.binding.unique {
		return 0, err
	}
	ids := make([]string, len(items))
	for i := range items {
		ids[i] = items[i].ID
	}
	if err := tx.fetchLocked(ctx, c, ids); err != nil {
		return 0, err
	}
	req := api.UniqueValuesRequest{Collection: c.name}
	var positions []int // of req.Docs in items
	for i, id := range ids {
		p, _ := c.writes.get(id)
		for _, key := range p.claims {
			delete(c.claims, key)
		}
		p.claims = nil
		d, err := tx.visibleLocked(ctx, c, id)
		if err != nil {
			return i, err
		}
		if d != nil {
			req.Docs, positions = append(req.Docs, api.Document{ID: id, Body: d.Body}), append(positions, i)
		}
	}
	var values []api.UniqueValue
	for from := 0; from < len(req.Docs); from += claimDocs {
		some := api.UniqueValuesRequest{Collection: c.name, Docs: req.Docs[from:min(from+claimDocs, len(req.Docs))]}
		reply, err := tx.backend.UniqueValues(ctx, &some)
		if err != nil {
			return 0, tx.droppedLocked(ctx, err)
		}
		for _, v := range reply.Values {
			v.Doc += uint32(from)
			values = append(values, v)
		}
	}
	if c.claims == nil {
		c.claims = map[string]string{}
	}
	for _, v := range values {
		i := positions[v.Doc]
		id, op := ids[i], c.op(opNames[items[i].Op], ids[i])
		switch other, claimed := c.claims[v.Key]; {
		case claimed && other != id:
			return i, tx.backend.Error(op, v.Duplicate(c.name+"/"+ShortID(id), ShortID(other)), nil)
		case v.Error == nil || c.writes.has(v.Holder) && !releasedValueHeld: // the values of a written document are in claims
		case tx.hasRead && v.Since > uint64(tx.readAt):
			// The transaction's reads show the value as free.
			tx.backend.Clock().Observe(v.Since)
			return i, reject(tx.backend, api.CodeTxnConflict, op, "%s was taken since the transaction began to read (run the transaction again)", v.Text)
		default:
			return i, tx.backend.Error(op, v.Error, nil)
		}
		p, _ := c.writes.get(id)
		c.claims[v.Key], p.claims = id, append(p.claims, v.Key)
	}
	return 0, nil
}
