package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// The metadata row of an entry:
//
//	| format u8 | applied, term, clock, ceiling, requests, epoch, digest, newestRequest, lastCheckpoint, before u64
//	| counts uvarint | that many: partition, collection, documents, bytes, rows uvarint
//	| results uvarint | that many: partition uvarint | time u64 | random 16 | length uvarint | result or outcome
//	| records uvarint | that many, in order: what u8 | partition uvarint | time u64 | random 16 |
//	                    if set: length uvarint, record |
//	| from cluster level 2 on: changes (changes.go)
//
// "what" is the record's role (mvcc.RolePrepared or mvcc.RoleCommitted), plus 0x80 if it was deleted. outcomes.go has
// the format of an outcome. See entryMetadata for the protocol.
const (
	metadataFormat       = 4
	level1MetadataFormat = 3 // the same without changes
	resultsFormat        = 2 // of a row of checkpointed results
	metadataFields       = 10
	metadataFixed        = 1 + 8*metadataFields
	// maxCheckpointInterval is the maximum number of log indexes between two checkpoints. Each of these entries needs
	// its own slot in the ring.
	maxCheckpointInterval = mvcc.MetadataSlots
	// checkpointResults is the number of results and outcomes that triggers a checkpoint at the end of the entry.
	checkpointResults = 4096
	// maxInlineResult is the size of the largest result that is stored in the entry metadata. A larger one, which
	// contains a document that a retry does not carry, gets its own row.
	maxInlineResult = 512
	// checkpointRecordBytes is the total size of the set and deleted transaction records that triggers a checkpoint
	// at the end of the entry.
	checkpointRecordBytes = 4 << 20
	// maxInlineRecord is the size of the largest transaction record that is stored in the entry metadata. A larger
	// one gets its own row. That row is usually deleted before it is flushed, whereas a metadata row reaches the
	// disk.
	maxInlineRecord = 1 << 10
	// recordOverhead is what each record counts toward checkpointRecordBytes, besides its length.
	recordOverhead = 32
	recordDeleted  = 0x80
)

// entryMetadata holds the metadata of all entries since the last checkpoint, including the entry that is being
// applied.
//
// Besides documents, an entry changes many small items: the scalar state, some counts, a result for each request,
// transaction records and outcomes, and the change log. A row for each item would cost more than the documents, in
// memory tables and in compactions. So these items are stored in two stages:
//  1. Each entry writes all of its items into one metadata row. The key is a slot of a ring: the entry's index modulo
//     mvcc.MetadataSlots. Apply also adds the items to this structure, where lookups find them.
//  2. An entry becomes a checkpoint when a threshold is reached (applier.endEntry), or when a Mark, a move, an
//     erasure or an index change requires it. It writes the accumulated items to per-partition rows, and its metadata
//     row has only the scalar state. Most transaction records live for milliseconds, so they never get a row.
//  3. A checkpoint ends its batch, and this structure is then emptied. Later entries overwrite the old slots, so
//     these need no deletion.
//
// Crash recovery: the engine has no write-ahead log, so a crash loses its memory tables. But batches are atomic and
// reach the disk in order, and an entry's metadata row is in the same batch as its other effects. So the disk has the
// exact state after some entry, which is the one in the metadata row with the highest index. Open loads the
// per-partition rows, and overlays the metadata rows after the last checkpoint. Raft then replays the later entries.
// It truncates its log only below an index that Flush has returned.
//
// Invariants:
//   - The log alone determines which entries are checkpoints, so all replicas store the same rows.
//   - Checkpoints are at most mvcc.MetadataSlots indexes apart, so no slot is overwritten while it is needed.
//   - Each metadata row names the preceding applied index (meta.before), so a missing row is detected.
//   - A transaction record is either here or in its own row, never in both. The entry that deletes a record also
//     deletes its row.
//   - An item is readable in its row before it is removed from here (see publishedMetadata).
type entryMetadata struct {
	results []byte                // encoded as in the metadata rows, concatenated
	count   int                   // number of results
	table   []uint32              // open addressing, at most half full: offset in results, plus one
	counts  map[countKey]struct{} // counts that have changed
	order   []uint64              // scratch of sorted

	records     map[txnRow]struct{} // live records that have no row of their own
	recordBytes int                 // of all records that were set or deleted, with recordOverhead

	changes changeList
}

// tableSize is the initial size of the hash table. The table can grow, because a commit over many partitions stores
// an outcome in each.
const tableSize = 4 * checkpointResults // a power of two

func (t *entryMetadata) reset() {
	if cap(t.results) > 1<<20 {
		t.results = nil
	}
	if t.counts == nil {
		t.counts, t.records = map[countKey]struct{}{}, map[txnRow]struct{}{}
	}
	if len(t.table) != tableSize {
		t.table = make([]uint32, tableSize)
	}
	t.results, t.count, t.recordBytes = t.results[:0], 0, 0
	t.changes.reset()
	clear(t.table)
	clear(t.counts)
	clear(t.records)
}

// hash returns the request's hash for entryMetadata.table.
func (k *requestKey) hash() uint32 {
	return binary.LittleEndian.Uint32(k[12:]) ^ uint32(k.partition())*0x9e3779b1
}

// begin indexes a new result and appends its header. The caller then appends length bytes.
func (t *entryMetadata) begin(k *requestKey, length int) {
	if 2*t.count >= len(t.table) {
		t.grow()
	}
	t.place(k, len(t.results))
	t.count++
	t.results = binary.AppendUvarint(t.results, uint64(k.partition()))
	t.results = append(t.results, k[4:]...)
	t.results = binary.AppendUvarint(t.results, uint64(length))
}

func (t *entryMetadata) place(k *requestKey, at int) {
	mask := uint32(len(t.table) - 1)
	s := k.hash() & mask
	for t.table[s] != 0 {
		s = (s + 1) & mask
	}
	t.table[s] = uint32(at) + 1
}

func (t *entryMetadata) grow() {
	t.table = make([]uint32, 2*len(t.table))
	for r := newMetadataReader(t.results); len(r.B) > 0; {
		at := len(t.results) - len(r.B)
		var k requestKey
		r.result(nil, &k)
		t.place(&k, at)
	}
}

// find returns the result of one of the given kinds that is stored under an ID. It considers only the results that
// begin below the offset first.
func (t *entryMetadata) find(k *requestKey, of resultKind, first int) (result []byte, found bool) {
	mask := uint32(len(t.table) - 1)
	for s := k.hash() & mask; t.table[s] != 0; s = (s + 1) & mask {
		at := int(t.table[s] - 1)
		if at >= first {
			continue
		}
		r := newMetadataReader(t.results[at:])
		var have requestKey
		if result = r.result(nil, &have); have == *k && resultKindOf(result)&of != 0 {
			return result, true
		}
	}
	return nil, false
}

// sorted returns the results ordered by partition, then by log order. Each element has the partition in its upper
// half, and the offset in its lower half.
func (t *entryMetadata) sorted() []uint64 {
	t.order = t.order[:0]
	r := newMetadataReader(t.results)
	for len(r.B) > 0 {
		at := len(t.results) - len(r.B)
		var k requestKey
		r.result(nil, &k)
		t.order = append(t.order, uint64(k.partition())<<32|uint64(at))
	}
	slices.Sort(t.order)
	return t.order
}

// appendMetadataCounts appends one element of a metadata row's counts.
func appendMetadataCounts(dst []byte, k countKey, c counts) []byte {
	for _, v := range [...]uint64{uint64(k.partition), uint64(k.collection), c.docs, c.bytes, c.rows} {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

// record notes that a transaction record was set or, if record is nil, deleted.
func (t *entryMetadata) record(k txnRow, record []byte) {
	if record == nil {
		delete(t.records, k)
	} else {
		t.records[k] = struct{}{}
	}
	t.recordBytes += recordOverhead + len(record)
}

// appendMetadataRecord encodes that a transaction record was set or, if record is nil, deleted.
func appendMetadataRecord(dst []byte, k txnRow, record []byte) []byte {
	what := byte(k.role)
	if record == nil {
		what |= recordDeleted
	}
	dst = binary.AppendUvarint(append(dst, what), uint64(k.partition))
	dst = txn.AppendID(dst, k.id)
	if record == nil {
		return dst
	}
	return field.AppendBytes(dst, record)
}

// metadataReader decodes a metadata row, or a row of checkpointed results.
type metadataReader struct{ txn.Reader }

func newMetadataReader(b []byte) metadataReader { return metadataReader{txn.NewReader(b)} }

// result reads a result and its key. If p is nil it also reads the partition, which only a metadata row stores.
func (r *metadataReader) result(p *placement.PartitionID, k *requestKey) (result []byte) {
	if p == nil {
		binary.BigEndian.PutUint32(k[:], r.Uvarint32())
	} else {
		binary.BigEndian.PutUint32(k[:], uint32(*p))
	}
	copy(k[4:], r.Take(len(k)-4))
	return r.Bytes(len(r.B))
}

// record reads what appendMetadataRecord has written.
func (r *metadataReader) record() (k txnRow, record []byte) {
	what := r.U8()
	k.role = mvcc.Role(what &^ recordDeleted)
	if k.role != mvcc.RolePrepared && k.role != mvcc.RoleCommitted {
		r.Fail(fmt.Errorf("a record of role %d", k.role))
		return k, nil
	}
	k.partition, k.id = placement.PartitionID(r.Uvarint32()), r.ID()
	if what&recordDeleted != 0 {
		return k, nil
	}
	if record = r.Bytes(maxInlineRecord); record == nil {
		r.Fail(errors.New("an empty record"))
	}
	return k, record
}

// metadataRow is a partly decoded metadata row. rest aliases the row.
type metadataRow struct {
	meta
	format byte
	rest   []byte
}

func (t *metadataRow) decode(b []byte) error {
	if len(b) > 0 && b[0] > metadataFormat {
		return fmt.Errorf("fsm: tail row of format %d: %w", b[0], ErrNewer)
	}
	if len(b) < metadataFixed+3 || b[0] != metadataFormat && b[0] != level1MetadataFormat {
		return fmt.Errorf("fsm: tail row of %d bytes: %w", len(b), ErrDamaged)
	}
	t.format = b[0]
	err := t.meta.decode(b[:metadataFixed])
	if err == nil && (t.before >= t.applied || t.lastCheckpoint > t.applied) {
		err = fmt.Errorf("fsm: tail row of entry %d, after %d, sealed at %d: %w", t.applied, t.before, t.lastCheckpoint, ErrDamaged)
	}
	t.rest = b[metadataFixed:]
	return err
}

// each visits the items of the row. A record is nil if it was deleted.
func (t *metadataRow) each(count func(countKey, counts), result func(requestKey, []byte) error, record func(txnRow, []byte) error, changed func(countKey, hlc.Timestamp, []byte)) error {
	r := newMetadataReader(t.rest)
	for range r.Count(5, len(r.B)) {
		k := countKey{placement.PartitionID(r.Uvarint32()), placement.CollectionID(r.Uvarint32())}
		c := counts{docs: r.Uvarint(), bytes: r.Uvarint(), rows: r.Uvarint()}
		if r.Err() == nil {
			count(k, c)
		}
	}
	for range r.Count(1+8+16+1, len(r.B)) {
		var k requestKey
		a := r.result(nil, &k)
		if r.Err() == nil {
			r.Stop(result(k, a))
		}
	}
	for range r.Count(1+1+8+16, len(r.B)) {
		k, b := r.record()
		if r.Err() == nil {
			r.Stop(record(k, b))
		}
	}
	if t.format != level1MetadataFormat {
		r.changes(t.clock, changed)
	}
	if err := r.End(); err != nil {
		return fmt.Errorf("fsm: tail row of entry %d: %w", t.applied, err)
	}
	return nil
}

// rowSource is a reader or an export from which metadata rows are read.
type rowSource interface {
	Each(start, end []byte, fn func(key, value []byte) error) error
}

// readMeta returns the scalar state of the newest metadata row.
func readMeta(src rowSource, g placement.GroupID) (newest meta, err error) {
	start, end := mvcc.KindSpan(g, mvcc.KindMetadata)
	err = src.Each(start, end, func(_, value []byte) error {
		var t metadataRow
		if err := t.decode(value); err != nil {
			return err
		}
		if t.applied > newest.applied {
			newest = t.meta
		}
		return nil
	})
	return newest, err
}

// readMetadata returns the newest scalar state, and the metadata rows after the last checkpoint, in log order. floor
// is the clock at that checkpoint.
func readMetadata(
	src rowSource, g placement.GroupID,
) (newest meta, floor hlc.Timestamp, rows []metadataRow, err error) {
	start, end := mvcc.KindSpan(g, mvcc.KindMetadata)
	err = src.Each(start, end, func(key, value []byte) error {
		var t metadataRow
		if err := t.decode(value); err != nil {
			return err
		}
		if !bytes.Equal(key, mvcc.AppendMetadataKey(nil, g, t.applied)) {
			return fmt.Errorf("fsm: the tail row of entry %d lies at %x: %w", t.applied, key, ErrDamaged)
		}
		if t.applied > newest.applied {
			newest = t.meta
		}
		t.rest = bytes.Clone(t.rest)
		rows = append(rows, t)
		return nil
	})
	if err != nil {
		return meta{}, 0, nil, err
	}
	// The row of the last checkpoint must exist, because only another checkpoint can overwrite its slot.
	if i := slices.IndexFunc(rows, func(t metadataRow) bool { return t.applied == newest.lastCheckpoint }); i >= 0 {
		floor = rows[i].clock
	} else if newest.lastCheckpoint != 0 {
		return meta{}, 0, nil, fmt.Errorf("fsm: the tail row of entry %d, which sealed the others, is missing: %w", newest.lastCheckpoint, ErrDamaged)
	}
	rows = slices.DeleteFunc(rows, func(t metadataRow) bool { return t.applied <= newest.lastCheckpoint })
	slices.SortFunc(rows, func(a, b metadataRow) int { return cmp.Compare(a.applied, b.applied) })
	before := newest.lastCheckpoint
	for i := range rows {
		if rows[i].before != before {
			return meta{}, 0, nil, fmt.Errorf("fsm: the tail row of entry %d follows %d, and the one before it is of %d: %w", rows[i].applied, rows[i].before, before, ErrDamaged)
		}
		before = rows[i].applied
	}
	return newest, floor, rows, nil
}

// load rebuilds the metadata from its rows. It overlays their counts and records on the checkpointed ones in kept and
// txns.
func (t *entryMetadata) load(floor hlc.Timestamp, rows []metadataRow, kept map[countKey]counts, txns *lockTable) error {
	t.reset()
	t.changes.floor = floor
	if mutant.On(mutant.TailUnread) {
		return nil
	}
	for i := range rows {
		err := rows[i].each(func(k countKey, c counts) {
			t.counts[k] = struct{}{}
			if c == (counts{}) {
				delete(kept, k)
			} else {
				kept[k] = c
			}
		}, func(k requestKey, result []byte) error {
			t.begin(&k, len(result))
			t.results = append(t.results, result...)
			return nil
		}, func(k txnRow, record []byte) error {
			_, young := t.records[k]
			switch {
			case record != nil && txns.has(k):
				return fmt.Errorf("the record of transaction %s was there: %w", k.id, ErrDamaged)
			case record == nil && !young && !mutant.On(mutant.TailDeletesUnread):
				return fmt.Errorf("the record of transaction %s that is deleted is not in the tail: %w", k.id, ErrDamaged)
			}
			if record == nil && mutant.On(mutant.TailDeletesUnread) {
				return nil
			}
			t.record(k, record)
			return txns.load(k, bytes.Clone(record))
		}, t.changes.note)
		if err != nil {
			return err
		}
	}
	return nil
}

// The following functions are used by Apply.

// setCounts changes the counts of a collection in a partition.
func (a *applier) setCounts(k countKey, n counts) {
	a.dirty[k] = n
	a.touched = append(a.touched, k)
	a.m.metadata.counts[k] = struct{}{}
}

// storeResult stores the result of a request, until the request horizon passes its ID.
func (a *applier) storeResult(id *api.RequestID, p placement.PartitionID, r *Result, keepDoc bool) error {
	a.m.requests.add(id)
	a.meta.newestRequest = max(a.meta.newestRequest, id.Time)
	if resultLen(r, keepDoc) > maxInlineResult {
		return a.storeLargeResult(id, p, r, keepDoc)
	}
	t := &a.m.metadata
	start := len(t.results)
	k := requestKeyOf(p, id)
	a.m.published.Lock()
	t.begin(&k, resultLen(r, keepDoc))
	t.results = appendResult(t.results, r, keepDoc)
	a.m.published.Unlock()
	a.resultCount++
	a.foldResult(t.results[start:])
	return nil
}

// storeLargeResult stores a result in its own row.
func (a *applier) storeLargeResult(id *api.RequestID, p placement.PartitionID, r *Result, keepDoc bool) error {
	a.key = mvcc.AppendRequestKey(a.key[:0], a.m.group, p, id.Time, &id.Random)
	a.row = appendResult(append(a.row[:0], smallFormat), r, keepDoc)
	a.requests[requestKeyOf(p, id)] = bytes.Clone(a.row[1:])
	return a.set(a.key, a.row)
}

// lookupResult searches the entry metadata, the batch and then the rows for a result or a transaction outcome.
func (a *applier) lookupResult(p placement.PartitionID, id *api.RequestID, of resultKind) (result []byte, found bool, err error) {
	k := requestKeyOf(p, id)
	if result, found = a.m.metadata.find(&k, of, len(a.m.metadata.results)); found {
		return result, true, nil
	}
	if result, found = a.requests[k]; found && of&ofRequest != 0 {
		return result, true, nil
	}
	reader, err := a.read()
	if err != nil {
		return nil, false, err
	}
	return storedResult(reader, a.m.group, p, id, of)
}

// storedResult searches the per-partition rows for a result or a transaction outcome.
func storedResult(r *mvcc.Reader, g placement.GroupID, p placement.PartitionID, id *api.RequestID, of resultKind) (result []byte, found bool, err error) {
	if of&ofRequest != 0 {
		row, found, err := r.Get(mvcc.AppendRequestKey(nil, g, p, id.Time, &id.Random))
		if err != nil {
			return nil, false, err
		}
		if found {
			result, err = largeResult(row)
			return bytes.Clone(result), err == nil, err
		}
	}
	if mutant.On(mutant.SealedUnread) {
		return nil, false, nil
	}
	want := requestKeyOf(p, id)
	err = checkpointedResults(r, g, p, id.Time, func(k requestKey, x []byte) (more bool) {
		if k == want && resultKindOf(x)&of != 0 {
			result, found = bytes.Clone(x), true
		}
		return !found
	})
	return result, found, err
}

// checkpointedResults visits the results in those checkpointed rows of a partition whose time span includes time. It
// stops after the row in which fn returns false. The bytes passed to fn alias the row.
func checkpointedResults(r *mvcc.Reader, g placement.GroupID, p placement.PartitionID, time uint64, fn func(requestKey, []byte) (more bool)) error {
	start, end := mvcc.ResultsFrom(g, p, time)
	return r.EachLazy(start, end, func(key []byte, value func() ([]byte, error)) (more bool, err error) {
		if _, _, first, _, err := mvcc.DecodeResultsKey(key); err != nil || first > time {
			return true, err
		}
		b, err := value()
		if err != nil {
			return false, err
		}
		more = true
		err = eachResultInRow(p, b, func(k requestKey, x []byte) error {
			more = fn(k, x) && more
			return nil
		})
		return more, err
	})
}

// largeResult returns the result in a row that storeLargeResult has written.
func largeResult(row []byte) ([]byte, error) {
	switch {
	case len(row) == 0:
		return nil, fmt.Errorf("fsm: empty answer row: %w", ErrDamaged)
	case row[0] > smallFormat:
		return nil, fmt.Errorf("fsm: answer row of format %d: %w", row[0], ErrNewer)
	case row[0] != smallFormat:
		return nil, fmt.Errorf("fsm: answer row of format %d: %w", row[0], ErrDamaged)
	}
	return row[1:], nil
}

// A checkpoint writes the results and outcomes of one partition to one row, in log order:
//
//	| format u8 = 2 | count uvarint | that many: time u64 | random 16 | length uvarint | result |
//
// The key has the largest request time, by which the row expires, and the smallest.

// eachResultInRow visits a row of checkpointed results. The results alias the row.
func eachResultInRow(p placement.PartitionID, row []byte, fn func(requestKey, []byte) error) error {
	if len(row) > 0 && row[0] > resultsFormat {
		return fmt.Errorf("fsm: sealed answers of format %d: %w", row[0], ErrNewer)
	}
	if len(row) == 0 || row[0] != resultsFormat {
		return fmt.Errorf("fsm: sealed answers of %d bytes: %w", len(row), ErrDamaged)
	}
	r := newMetadataReader(row[1:])
	for range r.Count(8+16+1, len(r.B)) {
		var k requestKey
		if result := r.result(&p, &k); r.Err() == nil {
			r.Stop(fn(k, result))
		}
	}
	if err := r.End(); err != nil {
		return fmt.Errorf("fsm: sealed answers: %w", err)
	}
	return nil
}

// setRecord stores the record of a transaction in progress.
func (a *applier) setRecord(k txnKey, role mvcc.Role, record []byte) error {
	a.key = mvcc.AppendTxnKey(a.key[:0], a.m.group, k.partition, role, k.id.Time, &k.id.Random)
	if len(record) > maxInlineRecord {
		return a.set(a.key, record)
	}
	a.foldRow(opSet, a.key, record)
	a.record(txnRow{k, role}, record)
	return nil
}

// deleteRecord deletes a transaction record from the entry metadata, or deletes its row.
func (a *applier) deleteRecord(k txnKey, role mvcc.Role) error {
	a.key = mvcc.AppendTxnKey(a.key[:0], a.m.group, k.partition, role, k.id.Time, &k.id.Random)
	row := txnRow{k, role}
	if _, young := a.m.metadata.records[row]; !young {
		return a.delete(a.key)
	}
	a.foldRow(opDelete, a.key, nil)
	a.record(row, nil)
	return nil
}

// record adds a set or, if record is nil, deleted transaction record to the entry's metadata.
func (a *applier) record(k txnRow, record []byte) {
	a.m.metadata.record(k, record)
	a.records = appendMetadataRecord(a.records, k, record)
	a.recordCount++
}

// foldResult adds a stored result and its request ID to the digest. A large result is added with its row instead.
func (a *applier) foldResult(b []byte) {
	_, _ = a.digest.Write([]byte{opStoreResult})
	_, _ = a.digest.Write(b)
}

// endEntry writes the entry's metadata row, and reports whether the entry is a checkpoint. The caller must then
// commit the batch, because later lookups read the checkpointed rows.
func (a *applier) endEntry(force bool) (checkpointed bool, err error) {
	t := &a.m.metadata
	checkpointed = force || a.meta.applied-a.meta.lastCheckpoint >= a.m.checkpointInterval || t.count >= checkpointResults || t.recordBytes >= checkpointRecordBytes || len(t.changes.all) >= checkpointChanges
	touched, results, resultCount := a.touched, t.results[a.resultsStart:], a.resultCount
	records, recorded := a.records, a.recordCount
	changes := t.changes.all[a.changesStart:]
	if checkpointed {
		if err := errors.Join(a.checkpoint(), a.checkpointChanges()); err != nil {
			return false, err
		}
		a.meta.lastCheckpoint = a.meta.applied
		changes = nil
		touched, results, resultCount = nil, nil, 0
		records, recorded = nil, 0
	}
	slices.SortFunc(touched, countKey.compare)
	touched = slices.Compact(touched)
	a.row = a.meta.append(a.row[:0])
	a.row = binary.AppendUvarint(a.row, uint64(len(touched)))
	for _, k := range touched {
		a.row = appendMetadataCounts(a.row, k, a.countsOf(k))
	}
	a.row = binary.AppendUvarint(a.row, uint64(resultCount))
	a.row = append(a.row, results...)
	a.row = binary.AppendUvarint(a.row, uint64(recorded))
	a.row = append(a.row, records...)
	if a.level() >= placement.Level2 {
		a.row = t.changes.appendEncoded(a.row, changes, a.meta.clock)
	} else {
		a.row[0] = level1MetadataFormat
	}
	a.key = mvcc.AppendMetadataKey(a.key[:0], a.m.group, a.meta.applied)
	if a.checkpointed = checkpointed; checkpointed && mutant.On(mutant.TailDroppedEarly) {
		a.resetMetadata()
	}
	a.touched, a.resultsStart, a.resultCount = a.touched[:0], len(t.results), 0
	a.changesStart = len(t.changes.all)
	a.records, a.recordCount = a.records[:0], 0
	return checkpointed, a.writer().Set(a.key, a.row)
}

// checkpoint writes the accumulated counts, results and transaction records to per-partition rows. It does not change
// the digest, which already covers these items.
func (a *applier) checkpoint() error {
	t := &a.m.metadata
	b := a.writer()
	for k := range t.counts {
		if err := a.checkpointCounts(k); err != nil {
			return err
		}
	}
	for k := range t.records {
		if k.role == mvcc.RolePrepared && mutant.On(mutant.SealForgetsPrepared) {
			continue
		}
		if err := a.checkpointRecord(k); err != nil {
			return err
		}
	}
	for order := t.sorted(); len(order) > 0; {
		p := placement.PartitionID(order[0] >> 32)
		var first, last uint64
		n := uint64(0)
		list := a.row[:0]
		for ; len(order) > 0 && placement.PartitionID(order[0]>>32) == p; order = order[1:] {
			r := newMetadataReader(t.results[uint32(order[0]):])
			var k requestKey
			result := r.result(nil, &k)
			at := k.time()
			if hlc.Timestamp(at) < a.meta.requests || resultKindOf(result) != ofRequest && mutant.On(mutant.SealForgetsEnds) {
				continue
			}
			if n++; n == 1 {
				first = at
			}
			first, last = min(first, at), max(last, at)
			list = append(list, k[4:]...)
			list = field.AppendBytes(list, result)
		}
		if a.row = list; n == 0 {
			continue
		}
		a.key = mvcc.AppendResultsKey(a.key[:0], a.m.group, p, last, first, a.meta.applied)
		head := binary.AppendUvarint([]byte{resultsFormat}, n)
		if err := b.SetJoined(a.key, head, list); err != nil {
			return err
		}
	}
	return nil
}

func (a *applier) checkpointCounts(k countKey) error {
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindCounts, uint32(k.partition), uint32(k.collection))
	c := a.countsOf(k)
	if c == (counts{}) {
		return a.writer().Delete(a.key)
	}
	a.row = c.append(a.row[:0])
	return a.writer().Set(a.key, a.row)
}

func (a *applier) checkpointRecord(k txnRow) error {
	a.key = mvcc.AppendTxnKey(a.key[:0], a.m.group, k.partition, k.role, k.id.Time, &k.id.Random)
	a.row = a.m.txns.append(a.row[:0], k)
	return a.writer().Set(a.key, a.row)
}

// StoredResultCount counts the unexpired results, without transaction outcomes, by reading their rows. Apply must not
// run concurrently.
func (m *Machine) StoredResultCount() (n int, err error) {
	r, err := m.reader()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	now, _, rows, err := readMetadata(r, m.group)
	if err != nil {
		return 0, err
	}
	count := func(k requestKey, result []byte) error {
		if hlc.Timestamp(k.time()) >= now.requests && resultKindOf(result) == ofRequest {
			n++
		}
		return nil
	}
	for i := range rows {
		err := rows[i].each(func(countKey, counts) {}, count, func(txnRow, []byte) error { return nil }, noChange)
		if err != nil {
			return 0, err
		}
	}
	start, end := mvcc.KindSpan(m.group, mvcc.KindResults)
	err = r.Each(start, end, func(_, value []byte) error { return eachResultInRow(0, value, count) })
	if err != nil {
		return 0, err
	}
	start, end = mvcc.KindSpan(m.group, mvcc.KindRequest)
	return n, r.Each(start, end, func(_, _ []byte) error { n++; return nil })
}
