package session

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// A transaction that found no collection depends on that collection being empty. Shard groups lock only
// ranges of collections that exist, so a commit that writes creates the collection and depends on all of
// it. A commit that writes nothing takes no locks, and only checks that there still is none.

// missingLocked records that a read failed because its collection does not exist. It returns the read's
// error, or a conflict if the collection was dropped during the transaction.
func (tx *Tx) missingLocked(op string, c *collection, err error) error {
	status := tx.backend.Status(err)
	if status == nil || status.Code != api.CodeCollectionNotFound || tx.opts.At != 0 {
		return err
	}
	if isDropped(status) || c.existed() {
		tx.backend.Clock().Observe(status.Version) // the next attempt reads after the drop
		return reject(tx.backend, api.CodeTxnConflict, c.op(op, ""), "the collection was dropped during the transaction (run the transaction again)")
	}
	if tx.opts.Pin.holds(c.name) {
		return tx.backend.Error(c.op(op, ""), tx.opts.Pin.Lost(), nil)
	}
	c.missing = c.missing || status.Mongo != api.MongoIsView && !missingUnread
	return err
}

// CreateWritten is for a caller that takes a missing collection for an empty one, which would hide the
// transaction's own writes to it. If there are any, it creates the collection and returns a conflict.
func (tx *Tx) CreateWritten(ctx context.Context, name string) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	c := tx.collectionLocked(name)
	if c.writes.len() == 0 {
		return nil
	}
	b := Binding{Name: name, Creates: true, First: tx.id}
	if err := b.Resolve(ctx, tx.backend); err != nil {
		return tx.backend.Error(c.op("get", ""), nil, err)
	}
	return reject(tx.backend, api.CodeTxnConflict, c.op("get", ""), "the collection was created during the transaction (run the transaction again)")
}

// dependOnMissingLocked adds the collections that were missing to the read set.
func (tx *Tx) dependOnMissingLocked(ctx context.Context) error {
	// A session record is invisible to applications, so it orders the transaction before nothing.
	writes := tx.coordinator != nil && tx.coordinator.name != api.SessionRecords
	for c := range tx.collections.values() {
		if !c.missing {
			continue
		}
		ctx, cancel := tx.backend.Bound(ctx)
		if cancel != nil {
			defer cancel()
		}
		op := c.op("commit", "")
		b := Binding{Name: c.name, Creates: writes, First: tx.id}
		err := b.Resolve(ctx, tx.backend)
		switch status := tx.backend.Status(err); {
		case codeOf(tx.backend, err) == api.CodeCollectionNotFound && !writes:
			continue
		case status != nil && status.Mongo == api.MongoIsView:
			return tx.conflictLocked(err, "view "+c.name+" was created")
		case codeOf(tx.backend, err) == api.CodeQuotaExceeded:
			return tx.backend.Error(op, nil, err)
		case err != nil:
			return amend(tx.backend, tx.backend.Error(op, nil, err), func(e *api.Error) {
				if e.Code.Unknown() { // of the creation: the commit was not sent
					e.Code = api.CodeUnavailable
				}
				e.Message = "the transaction read collection " + c.name + ", which does not exist, and cannot lock it: " + e.Message
			})
		}
		for _, err := range tx.backend.Scan(ctx, api.ScanRequest{Collection: c.name, AtTime: uint64(tx.readAtLocked()), Limit: 1, NoBody: true}) {
			if err == nil || codeOf(tx.backend, err) == api.CodeCollectionNotFound {
				return reject(tx.backend, api.CodeTxnConflict, op, "the collection was created during the transaction (run the transaction again)")
			}
			return tx.readErrorLocked("commit", c, err)
		}
		c.binding, c.ranges = b, append(c.ranges, api.TxnRange{At: uint64(tx.readAt)})
	}
	return nil
}
