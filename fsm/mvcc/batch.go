package mvcc

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"github.com/impossibledb/idb/fsm/mutant"
)

// Batch is a set of changes that becomes visible, and later durable, atomically.
type Batch struct {
	e *Engine
	b any // see batchOf
	// committed has the changes after Commit. Pebble's batch releases its data if that exceeds half a memory table.
	committed batchrepr.Reader
}

// NewBatch starts a batch of about this many bytes.
func (e *Engine) NewBatch(sizeBytes int) *Batch {
	return &Batch{e: e, b: dbOf(e).NewBatchWithSize(sizeBytes)}
}

// SetDocument writes a version, and returns its encoded row. The result is valid until the batch is changed again.
func (b *Batch) SetDocument(key []byte, r *Row) []byte {
	var head [maxTombstone]byte
	h := appendRowHeader(head[:0], r)
	op := batchOf(b).SetDeferred(len(key), len(h)+len(r.Body))
	copy(op.Key, key)
	copy(op.Value, h)
	copy(op.Value[len(h):], r.Body)
	value := op.Value
	// Finish only updates the index of an indexed batch, which this is not.
	_ = op.Finish()
	return value
}

// SetJoined writes a row whose value is the concatenation of head and rest.
func (b *Batch) SetJoined(key, head, rest []byte) error {
	op := batchOf(b).SetDeferred(len(key), len(head)+len(rest))
	copy(op.Key, key)
	copy(op.Value[copy(op.Value, head):], rest)
	return op.Finish()
}

// Set writes a row.
func (b *Batch) Set(key, value []byte) error { return batchOf(b).Set(key, value, nil) }

// Delete removes a row.
func (b *Batch) Delete(key []byte) error { return batchOf(b).Delete(key, nil) }

// DeleteRange removes everything in [start, end).
func (b *Batch) DeleteRange(start, end []byte) error { return batchOf(b).DeleteRange(start, end, nil) }

// Len returns the batch's size in bytes.
func (b *Batch) Len() int { return batchOf(b).Len() }

// Commit applies the batch. freed estimates the bytes that its range deletions remove. Once these add up to
// reclaimBytes, the engine starts a flush to reclaim the space.
func (b *Batch) Commit(freed uint64) error {
	if err := b.e.acquire(); err != nil {
		return err
	}
	defer b.e.release()
	rows := uint64(batchOf(b).Count())
	b.e.pacer.noteWrite(batchOf(b).Len()+int(rows)*rowOverhead, b.e.opts.MemTableBytes)
	b.committed = batchOf(b).Reader()
	if err := batchOf(b).Commit(pebble.NoSync); err != nil {
		return err
	}
	if mutant.On(mutant.MoveLargeBatchLost) {
		b.committed = batchOf(b).Reader()
	}
	b.e.rows.Add(rows)
	if freed > 0 && b.e.freed.Add(freed) >= reclaimBytes {
		return b.e.flushSoon()
	}
	return nil
}

// Close frees the batch, committed or not.
func (b *Batch) Close() error { return batchOf(b).Close() }
