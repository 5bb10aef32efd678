package mvcc

import (
	"bytes"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"

	"github.com/impossibledb/idb/placement"
)

// PartitionKinds are the kinds of rows that belong to a partition. Their keys start with its number, and a move
// copies them.
var PartitionKinds = [...]Kind{
	KindCounts, KindCollectedVersion, KindDocument, KindChanges, KindTxn, KindRequest, KindResults,
}

// PartitionSpan returns the span of a partition's rows of one of the PartitionKinds.
func PartitionSpan(g placement.GroupID, k Kind, p placement.PartitionID) (start, end []byte) {
	start = AppendNumbered(nil, g, k, uint32(p))
	return start, AppendEnd(nil, start)
}

// PartitionOf returns the partition of a row from its key without the group, and whether it belongs to one.
func PartitionOf(rest []byte) (placement.PartitionID, bool) {
	if len(rest) < 1+4 {
		return 0, false
	}
	for _, k := range PartitionKinds {
		if Kind(rest[0]) == k {
			return placement.PartitionID(binary.BigEndian.Uint32(rest[1:])), true
		}
	}
	return 0, false
}

// EachBack calls fn with the rows of [start, end) in reverse order, until fn returns false. The key and the value
// alias the engine's memory.
func (r *Reader) EachBack(start, end []byte, fn func(key, value []byte) (more bool, err error)) error {
	for ok := r.it.SeekLT(end); ok && bytes.Compare(r.it.Key(), start) >= 0; ok = r.it.Prev() {
		r.Keys++
		v, err := r.it.ValueAndErr()
		if err != nil {
			return err
		}
		if more, err := fn(r.it.Key(), v); err != nil || !more {
			return err
		}
	}
	return r.it.Error()
}

// Changed calls fn with the key of every row that the committed batch sets or deletes, and with the bounds of every
// range deletion. end is nil for a single row. The keys alias the batch. size is that of the key and the value.
func (b *Batch) Changed(fn func(start, end []byte, size int)) error {
	for r := b.committed; ; {
		kind, key, value, ok, err := r.Next()
		if err != nil || !ok {
			return err
		}
		if kind == pebble.InternalKeyKindRangeDelete {
			fn(key, value, len(key)+len(value))
		} else {
			fn(key, nil, len(key)+len(value))
		}
	}
}

// Exact reads the row with exactly this key, which for a version includes the timestamp. The value aliases the
// engine's memory.
func (r *Reader) Exact(key []byte) (value []byte, found bool, err error) {
	r.Keys++
	if !r.it.SeekGE(key) || !bytes.Equal(r.it.Key(), key) {
		return nil, false, r.it.Error()
	}
	value, err = r.it.ValueAndErr()
	return value, err == nil, err
}
