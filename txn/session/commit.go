package session

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// Commit ends the transaction. After CodeOutcomeUnknown it may be called again, and sends the same request.
// After any other error the transaction had no effect.
func (tx *Tx) Commit(ctx context.Context) (api.CommitReply, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	op := Op{Name: "commit"}
	if !tx.inDoubt {
		if err := tx.finishReadsLocked(ctx, op); err != nil {
			tx.endLocked(ctx)
			return api.CommitReply{}, err
		}
	}
	if tx.opts.At != 0 || tx.snapshot || !slices.ContainsFunc(tx.collections.all, func(e entry[*collection]) bool { return e.value.used() }) {
		tx.endLocked(ctx)
		return api.CommitReply{}, nil
	}
	ctx, cancel := tx.backend.Bound(ctx)
	if cancel != nil {
		defer cancel()
	}
	reply, err := tx.sendLocked(ctx)
	if err != nil {
		op.Commit = tx.id
		tx.inDoubt = codeOf(tx.backend, err).Unknown()
		if !tx.inDoubt {
			tx.endLocked(ctx)
		}
		return api.CommitReply{}, tx.backend.Error(op, nil, err)
	}
	tx.done, tx.inDoubt, tx.result = true, false, reply
	if tx.coordinator == nil || tx.lockedCollectionLocked() { // a commit that writes releases document locks
		tx.unlockLocked(ctx)
	}
	return reply, nil
}

// Coordinator binds the collection of the first write, and returns it with that document's ID. In a
// transaction from Begin, the partition of this document decides the commit. Something must have been written.
func (tx *Tx) Coordinator(ctx context.Context) (Binding, string, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	c := tx.coordinator
	err := tx.bindLocked(ctx, c)
	return c.binding, c.writes.all[0].key, err
}

// Result returns the reply of a successful commit, also if Transact committed.
func (tx *Tx) Result() api.CommitReply {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.result
}

// Rollback ends the transaction without effect. After Commit it does nothing.
func (tx *Tx) Rollback(ctx context.Context) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if !tx.inDoubt {
		tx.endLocked(ctx)
	}
}

func (tx *Tx) endLocked(ctx context.Context) {
	if !tx.done {
		tx.done, tx.inDoubt = true, false
		tx.unlockLocked(ctx)
	}
}

// used reports whether the commit has anything to validate or write in the collection.
func (c *collection) used() bool {
	return c.hasReads() || c.writes.len() > 0
}

// finishReadsLocked completes the read set, and returns an error if the transaction cannot commit.
func (tx *Tx) finishReadsLocked(ctx context.Context, op Op) error {
	if err := tx.activeLocked(op); err != nil {
		return err
	}
	for len(tx.cursors) > 0 {
		tx.failed = cmp.Or(tx.failed, tx.cursors[0].closeLocked(nil))
	}
	if tx.failed != nil || tx.snapshot {
		return tx.failed
	}
	return tx.dependOnMissingLocked(ctx)
}

// sendLocked builds the commit request, unless it was sent before, and sends it.
func (tx *Tx) sendLocked(ctx context.Context) (api.CommitReply, error) {
	repeat := len(tx.request.Collections) > 0
	if !repeat {
		for c := range tx.collections.values() {
			if !c.used() {
				continue
			}
			c.found = c.found || c.binding.Number != 0 // by a write
			if err := tx.bindLocked(ctx, c); err != nil {
				return api.CommitReply{}, err
			}
		}
		if err := tx.readUniqueLocked(ctx); err != nil {
			return api.CommitReply{}, tx.droppedLocked(ctx, err)
		}
		tx.request = tx.requestLocked()
	}
	reply, err := tx.backend.Commit(ctx, &tx.request, repeat)
	return reply, tx.droppedLocked(ctx, err)
}

// readUniqueLocked reads the documents that are written blindly in collections with unique values. A
// document's old version determines which values it releases, so the commit depends on it.
func (tx *Tx) readUniqueLocked(ctx context.Context) error {
	for c := range tx.collections.values() {
		if !c.binding.unique {
			continue
		}
		var ids []string
		onlyInserts := true
		for p := range c.writes.values() {
			if !c.reads.has(p.id) {
				ids = append(ids, p.id)
				onlyInserts = onlyInserts && !slices.ContainsFunc(p.items, func(w api.WriteItem) bool { return w.Op != api.OpInsert })
			}
		}
		if onlyInserts && tx.opts.BlindInserts {
			continue
		}
		// An insert releases no value, so it works without the read permission.
		if err := tx.readLocked(ctx, c, ids); err != nil && !(onlyInserts && codeOf(tx.backend, err) == api.CodeNotAllowed) {
			return err
		}
	}
	return nil
}

// itemTime is how much each read or write extends the timeout of a commit.
const itemTime = 250 * time.Microsecond

// requestLocked builds the commit request. Its first write determines the coordinator partition.
func (tx *Tx) requestLocked() api.CommitRequest {
	req := api.CommitRequest{
		ID: tx.id, Born: uint64(tx.born), Attempt: tx.attempt, Locked: tx.locksLocked() > 0, Label: []byte(tx.opts.Label),
		TimeoutMillis: uint32(min(tx.remaining(), 10*time.Second+time.Duration(tx.items)*itemTime).Milliseconds()),
	}
	req.ReadAt = uint64(earliest(tx.readAt, tx.lockRead))
	if tx.lockedCollectionLocked() {
		req.Attempt = 1 // other writers wait, so the partitions need not prepare in order
	}
	if tx.coordinator != nil {
		req.Collections = append(req.Collections, tx.partLocked(tx.coordinator))
	}
	for c := range tx.collections.values() {
		if c != tx.coordinator && c.used() {
			req.Collections = append(req.Collections, tx.partLocked(c))
		}
	}
	return req
}

// earliest returns the earlier of two timestamps, of which 0 is none.
func earliest(a, b hlc.Timestamp) hlc.Timestamp { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// partLocked builds one collection's part of the commit request.
func (tx *Tx) partLocked(c *collection) api.TxnCollection {
	part := api.TxnCollection{
		Name: c.name, Number: c.binding.Number, Ranges: slices.Clip(c.ranges), Searches: c.searches,
		Reads: make([]api.TxnRead, 0, c.reads.len()), Writes: make([]api.WriteItem, 0, c.writes.len()),
	}
	for _, read := range c.reads.all {
		switch id := read.key; {
		case read.value != nil:
			part.Reads = append(part.Reads, api.TxnRead{ID: id, At: read.value.UpdatedAt})
		case tx.coordinator != nil:
			part.Reads = append(part.Reads, api.TxnRead{ID: id})
		default:
			// A commit without writes takes no locks, so the document could be created and deleted again
			// unnoticed. A range covers all the time since the read.
			part.Ranges = append(part.Ranges, api.TxnRange{From: id, To: id, At: uint64(max(tx.readAt, c.unsettled[id]))})
		}
	}
	// A contended document comes first: the coordinator partition releases it at the decision, one message
	// earlier than the other partitions.
	var first *pendingDoc
	for p := range c.writes.values() {
		if stored, _ := c.reads.get(p.id); tx.autoLock && stored != nil && slices.Contains(c.locked, p.id) { // inserts keep their order
			first = p
			part.Writes = append(part.Writes, p.items...)
			break
		}
	}
	for p := range c.writes.values() {
		if p != first {
			part.Writes = append(part.Writes, p.items...)
		}
	}
	return part
}

// remaining is the time left until the transaction's timeout, and at least a second.
func (tx *Tx) remaining() time.Duration { return max(time.Until(tx.deadline), time.Second) }

// droppedLocked turns the error of a commit whose collection was dropped into a conflict, unless a retry would
// fail in the same way.
func (tx *Tx) droppedLocked(ctx context.Context, err error) error {
	if codeOf(tx.backend, err) != api.CodeCollectionNotFound {
		return err
	}
	missing := false // otherwise the names have their collections again, as after a second swap, or a lookup failed
	for c := range tx.collections.values() {
		if c.binding.Number == 0 {
			continue
		}
		current := Binding{Name: c.name}
		code := codeOf(tx.backend, current.Resolve(ctx, tx.backend))
		replaced := code == api.CodeOK && current.Number != c.binding.Number
		if replaced || code == api.CodeCollectionNotFound && (c.binding.Creates || c.existed()) {
			return tx.conflictLocked(err, "collection "+c.name+" was dropped")
		}
		missing = missing || code == api.CodeCollectionNotFound
	}
	if !missing {
		return tx.conflictLocked(err, "a collection was renamed or dropped")
	}
	return err
}

func (tx *Tx) conflictLocked(cause error, what string) error {
	conflict := api.Refuse(api.CodeTxnConflict, "commit: %s while the transaction was under way (run the transaction again)", what)
	return tx.backend.Error(Op{Name: "commit"}, conflict, cause)
}
