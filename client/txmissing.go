package client

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
)

// A transaction that found no collection depends on that collection being empty. Shard groups lock only
// ranges of collections that exist, so a commit that writes creates the collection and depends on all of
// it. A commit that writes nothing takes no locks, and only checks that there still is none.

// missingLocked records that a read failed because its collection does not exist. It returns the read's
// error, or a conflict if the collection was dropped during the transaction.
func (tx *Tx) missingLocked(op, collection string, err error) error {
	e, ok := asError(err)
	if !ok || e.Code != api.CodeCollectionNotFound || tx.cfg.at != 0 {
		return err
	}
	k := tx.collLocked(collection)
	if e.Is(ErrCollectionDropped) || k.reads.len()+len(k.ranges)+len(k.searches) > 0 {
		tx.db.c.Clock().Observe(e.Version) // the next attempt reads after the drop
		return refused(api.CodeTxnConflict, op, collection, "", "the collection was dropped during the transaction (run the transaction again)")
	}
	k.missing = !missingUnread
	return err
}

// dependOnMissingLocked adds the collections that were missing to the read set.
func (tx *Tx) dependOnMissingLocked(ctx context.Context) error {
	// A session record is invisible to applications, so it orders the transaction before nothing.
	writes := tx.home != nil && tx.home.name != api.SessionRecords
	for k := range tx.colls.values() {
		if !k.missing {
			continue
		}
		ctx, cancel := tx.db.bound(ctx)
		if cancel != nil {
			defer cancel()
		}
		t := &target{db: tx.db, name: k.name, creates: writes, first: tx.id}
		if err := t.ask(ctx); isGone(err) && !writes {
			continue
		} else if err != nil {
			e := ofFailure(err, "commit", k.name, "")
			if e.Unknown() { // of the creation: the commit was not sent
				e.Code = api.CodeUnavailable
			}
			e.Message = "the transaction read collection " + k.name + ", which does not exist, and cannot lock it: " + e.Message
			return e
		}
		for _, err := range k.Scan(ctx, AtTimestamp(tx.timeLocked()), Limit(1), NoBody()) {
			if err == nil || errors.Is(err, ErrCollectionNotFound) {
				return refused(api.CodeTxnConflict, "commit", k.name, "", "the collection was created during the transaction (run the transaction again)")
			}
			return tx.aheadLocked("commit", k.name, err)
		}
		k.target, k.ranges = t, append(k.ranges, api.TxnRange{At: uint64(tx.at)})
	}
	return nil
}
