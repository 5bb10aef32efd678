package session

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// A locking read returns the newest version, so several of them read at different times. A lock can be lost
// with its leader or expire, so consistency does not rely on it. Such a document is known to be current from
// its UpdatedAt (if it is missing, from the lookup) to the AsOf of its lock. While these intervals overlap,
// the reads are consistent. Otherwise the documents whose intervals end too early are read again and must be
// unchanged. All of them are read again when the transaction gets a read timestamp.

const opLock = "get for update"

// GetForUpdate reads the newest version of a document and locks it until the transaction ends. It is a
// conflict if that version is newer than the read timestamp.
func (tx *Tx) GetForUpdate(ctx context.Context, name, id string) (*api.Document, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	c := tx.collectionLocked(name)
	if err := tx.writableLocked(c.op(opLock, id)); err != nil {
		return nil, err
	}
	if err := tx.lockLocked(ctx, c, id, tx.remaining()); err != nil {
		return nil, tx.missingLocked(opLock, c, err)
	}
	return tx.visibleLocked(ctx, c, id)
}

// lockLocked locks a document and reads it. An empty ID locks the whole collection and reads nothing.
func (tx *Tx) lockLocked(ctx context.Context, c *collection, id string, ttl time.Duration) error {
	op := c.op(opLock, id)
	req := api.LockRequest{
		ID: tx.id, Born: uint64(tx.born), Collection: c.name, Document: id,
		First: tx.locksLocked() == 0, TTLMillis: uint32(ttl.Milliseconds()),
	}
	if id == "" {
		op.Name = "lock"
	} else if tx.lockedAt.IsZero() {
		tx.lockedAt = time.Now()
	}
	c.locked = append(c.locked, id) // before the request, whose response may be lost
	reply, err := tx.backend.Lock(ctx, &req)
	if err != nil {
		return tx.backend.Error(op, nil, err)
	}
	if id == "" {
		return nil
	}
	var d *api.Document
	if reply.Result.Error == nil {
		d = &reply.Result.Doc
	}
	earlier, read := c.reads.get(id)
	if read && !sameVersion(earlier, d) || !read && d != nil && tx.readAt != 0 && d.UpdatedAt > uint64(tx.readAt) {
		return reject(tx.backend, api.CodeTxnConflict, op, "was written since the transaction began to read (lock first)")
	}
	if read {
		return nil
	}
	if err := tx.growLocked(op, 1, len(id)+16); err != nil {
		return err
	}
	c.reads.add(id, d)
	asOf := hlc.Timestamp(reply.AsOf)
	tx.lockRead = earliest(tx.lockRead, asOf)
	if tx.readAt != 0 && d != nil && asOf >= tx.readAt {
		return nil // its interval includes the read timestamp
	}
	if c.unsettled == nil {
		c.unsettled = map[string]hlc.Timestamp{}
	}
	c.unsettled[id] = asOf
	if tx.readAt != 0 {
		err = tx.settleLocked(ctx)
	} else {
		err = tx.overlapLocked(ctx)
	}
	if err != nil { // the document is locked, but not read
		c.reads.drop()
		delete(c.unsettled, id)
	}
	return err
}

// overlapLocked extends the intervals of the unsettled documents until they have an instant in common.
func (tx *Tx) overlapLocked(ctx context.Context) error {
	var instant hlc.Timestamp
	for c := range tx.collections.values() {
		for id, from := range c.unsettled {
			if d, _ := c.reads.get(id); d != nil {
				from = hlc.Timestamp(d.UpdatedAt)
			}
			instant = max(instant, from)
		}
	}
	for c := range tx.collections.values() {
		var early []string
		for id, until := range c.unsettled {
			if until < instant {
				early = append(early, id)
			}
		}
		if len(early) == 0 {
			continue
		}
		slices.Sort(early)
		docs, err := tx.backend.Get(ctx, c.name, early, instant)
		if err != nil {
			return tx.readErrorLocked(opLock, c, err)
		}
		if err := tx.unchangedLocked(c, early, docs); err != nil {
			return err
		}
		for _, id := range early {
			c.unsettled[id] = instant
		}
	}
	return nil
}

// settleLocked verifies all unsettled documents at the read timestamp.
func (tx *Tx) settleLocked(ctx context.Context) error {
	for c := range tx.collections.values() {
		if len(c.unsettled) > 0 {
			if _, err := tx.getLocked(ctx, c, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// unchangedLocked compares documents with the versions that were read under their locks.
func (tx *Tx) unchangedLocked(c *collection, ids []string, docs []*api.Document) error {
	for i, id := range ids {
		if earlier, _ := c.reads.get(id); !sameVersion(earlier, docs[i]) && !lockTrusted {
			return reject(tx.backend, api.CodeTxnConflict, c.op(opLock, id), "has changed since the transaction locked it: the lock was lost (run it again)")
		}
	}
	return nil
}

func sameVersion(a, b *api.Document) bool {
	return a == b || a != nil && b != nil && a.UpdatedAt == b.UpdatedAt
}

// locksLocked returns the number of locks that the transaction has requested.
func (tx *Tx) locksLocked() (n int) {
	for c := range tx.collections.values() {
		n += len(c.locked)
	}
	return n
}

// lockedCollectionLocked reports whether a whole collection is locked. The commit does not release such a
// lock, because it reaches the collection's partitions one after another.
func (tx *Tx) lockedCollectionLocked() bool {
	for c := range tx.collections.values() {
		if slices.Contains(c.locked, "") {
			return true
		}
	}
	return false
}

// unlockLocked releases the transaction's locks, even if ctx has ended.
func (tx *Tx) unlockLocked(ctx context.Context) {
	var locked []api.TxnCollection
	for c := range tx.collections.values() {
		if len(c.locked) == 0 {
			continue
		}
		part := api.TxnCollection{Name: c.name}
		for _, id := range c.locked {
			part.Reads = append(part.Reads, api.TxnRead{ID: id})
		}
		locked = append(locked, part)
	}
	if len(locked) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	tx.backend.Unlock(ctx, &api.UnlockRequest{ID: tx.id, Collections: locked})
}
