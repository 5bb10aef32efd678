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
	tailFormat    = 4
	releasedTail  = 3 // the same without changes
	answersFormat = 2 // of a row of checkpointed results
	tailFields    = 10
	tailFixed     = 1 + 8*tailFields
	// maxCheckpointInterval is the maximum number of log indexes between two checkpoints. Each of these entries needs
	// its own slot in the ring.
	tailEntries = mvcc.TailSlots
	// checkpointResults is the number of results and outcomes that triggers a checkpoint at the end of the entry.
	tailAnswers = 4096
	// maxInlineResult is the size of the largest result that is stored in the entry metadata. A larger one, which
	// contains a document that a retry does not carry, gets its own row.
	maxTailAnswer = 512
	// checkpointRecordBytes is the total size of the set and deleted transaction records that triggers a checkpoint
	// at the end of the entry.
	tailRecordBytes = 4 << 20
	// maxInlineRecord is the size of the largest transaction record that is stored in the entry metadata. A larger
	// one gets its own row. That row is usually deleted before it is flushed, whereas a metadata row reaches the
	// disk.
	maxTailRecord = 1 << 10
	// recordOverhead is what each record counts toward checkpointRecordBytes, besides its length.
	tailRecordHead = 32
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
type tail struct {
	answers []byte                // encoded as in the metadata rows, concatenated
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
const tableSize = 4 * tailAnswers // a power of two

func (t *tail) reset() {
	if cap(t.answers) > 1<<20 {
		t.answers = nil
	}
	if t.counts == nil {
		t.counts, t.records = map[countKey]struct{}{}, map[txnRow]struct{}{}
	}
	if len(t.table) != tableSize {
		t.table = make([]uint32, tableSize)
	}
	t.answers, t.count, t.recordBytes = t.answers[:0], 0, 0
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
func (t *tail) begin(k *requestKey, length int) {
	if 2*t.count >= len(t.table) {
		t.grow()
	}
	t.place(k, len(t.answers))
	t.count++
	t.answers = binary.AppendUvarint(t.answers, uint64(k.partition()))
	t.answers = append(t.answers, k[4:]...)
	t.answers = binary.AppendUvarint(t.answers, uint64(length))
}

func (t *tail) place(k *requestKey, at int) {
	mask := uint32(len(t.table) - 1)
	s := k.hash() & mask
	for t.table[s] != 0 {
		s = (s + 1) & mask
	}
	t.table[s] = uint32(at) + 1
}

func (t *tail) grow() {
	t.table = make([]uint32, 2*len(t.table))
	for r := newTailReader(t.answers); len(r.B) > 0; {
		at := len(t.answers) - len(r.B)
		var k requestKey
		r.answer(nil, &k)
		t.place(&k, at)
	}
}

// find returns the result of one of the given kinds that is stored under an ID. It considers only the results that
// begin below the offset first.
func (t *tail) find(k *requestKey, of subject, first int) (answer []byte, found bool) {
	mask := uint32(len(t.table) - 1)
	for s := k.hash() & mask; t.table[s] != 0; s = (s + 1) & mask {
		at := int(t.table[s] - 1)
		if at >= first {
			continue
		}
		r := newTailReader(t.answers[at:])
		var have requestKey
		if answer = r.answer(nil, &have); have == *k && subjectOf(answer)&of != 0 {
			return answer, true
		}
	}
	return nil, false
}

// sorted returns the results ordered by partition, then by log order. Each element has the partition in its upper
// half, and the offset in its lower half.
func (t *tail) sorted() []uint64 {
	t.order = t.order[:0]
	r := newTailReader(t.answers)
	for len(r.B) > 0 {
		at := len(t.answers) - len(r.B)
		var k requestKey
		r.answer(nil, &k)
		t.order = append(t.order, uint64(k.partition())<<32|uint64(at))
	}
	slices.Sort(t.order)
	return t.order
}

// appendMetadataCounts appends one element of a metadata row's counts.
func appendTailCounts(dst []byte, k countKey, c counts) []byte {
	for _, v := range [...]uint64{uint64(k.partition), uint64(k.collection), c.docs, c.bytes, c.rows} {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

// record notes that a transaction record was set or, if record is nil, deleted.
func (t *tail) record(k txnRow, record []byte) {
	if record == nil {
		delete(t.records, k)
	} else {
		t.records[k] = struct{}{}
	}
	t.recordBytes += tailRecordHead + len(record)
}

// appendMetadataRecord encodes that a transaction record was set or, if record is nil, deleted.
func appendTailRecord(dst []byte, k txnRow, record []byte) []byte {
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
type tailReader struct{ txn.Reader }

func newTailReader(b []byte) tailReader { return tailReader{txn.NewReader(b)} }

// result reads a result and its key. If p is nil it also reads the partition, which only a metadata row stores.
func (r *tailReader) answer(p *placement.PartitionID, k *requestKey) (answer []byte) {
	if p == nil {
		binary.BigEndian.PutUint32(k[:], r.Uvarint32())
	} else {
		binary.BigEndian.PutUint32(k[:], uint32(*p))
	}
	copy(k[4:], r.Take(len(k)-4))
	return r.Bytes(len(r.B))
}

// record reads what appendMetadataRecord has written.
func (r *tailReader) record() (k txnRow, record []byte) {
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
	if record = r.Bytes(maxTailRecord); record == nil {
		r.Fail(errors.New("an empty record"))
	}
	return k, record
}

// metadataRow is a partly decoded metadata row. rest aliases the row.
type tailRow struct {
	meta
	format byte
	rest   []byte
}

func (t *tailRow) decode(b []byte) error {
	if len(b) > 0 && b[0] > tailFormat {
		return fmt.Errorf("fsm: tail row of format %d: %w", b[0], ErrNewer)
	}
	if len(b) < tailFixed+3 || b[0] != tailFormat && b[0] != releasedTail {
		return fmt.Errorf("fsm: tail row of %d bytes: %w", len(b), ErrDamaged)
	}
	t.format = b[0]
	err := t.meta.decode(b[:tailFixed])
	if err == nil && (t.before >= t.applied || t.sealed > t.applied) {
		err = fmt.Errorf("fsm: tail row of entry %d, after %d, sealed at %d: %w", t.applied, t.before, t.sealed, ErrDamaged)
	}
	t.rest = b[tailFixed:]
	return err
}

// each visits the items of the row. A record is nil if it was deleted.
func (t *tailRow) each(count func(countKey, counts), answer func(requestKey, []byte) error, record func(txnRow, []byte) error, changed func(countKey, hlc.Timestamp, []byte)) error {
	r := newTailReader(t.rest)
	for range r.Count(5, len(r.B)) {
		k := countKey{placement.PartitionID(r.Uvarint32()), placement.CollectionID(r.Uvarint32())}
		c := counts{docs: r.Uvarint(), bytes: r.Uvarint(), rows: r.Uvarint()}
		if r.Err() == nil {
			count(k, c)
		}
	}
	for range r.Count(1+8+16+1, len(r.B)) {
		var k requestKey
		a := r.answer(nil, &k)
		if r.Err() == nil {
			r.Stop(answer(k, a))
		}
	}
	for range r.Count(1+1+8+16, len(r.B)) {
		k, b := r.record()
		if r.Err() == nil {
			r.Stop(record(k, b))
		}
	}
	if t.format != releasedTail {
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
	start, end := mvcc.KindSpan(g, mvcc.KindTail)
	err = src.Each(start, end, func(_, value []byte) error {
		var t tailRow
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
func readTail(src rowSource, g placement.GroupID) (newest meta, floor hlc.Timestamp, rows []tailRow, err error) {
	start, end := mvcc.KindSpan(g, mvcc.KindTail)
	err = src.Each(start, end, func(key, value []byte) error {
		var t tailRow
		if err := t.decode(value); err != nil {
			return err
		}
		if !bytes.Equal(key, mvcc.AppendTailKey(nil, g, t.applied)) {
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
	if i := slices.IndexFunc(rows, func(t tailRow) bool { return t.applied == newest.sealed }); i >= 0 {
		floor = rows[i].clock
	} else if newest.sealed != 0 {
		return meta{}, 0, nil, fmt.Errorf("fsm: the tail row of entry %d, which sealed the others, is missing: %w", newest.sealed, ErrDamaged)
	}
	rows = slices.DeleteFunc(rows, func(t tailRow) bool { return t.applied <= newest.sealed })
	slices.SortFunc(rows, func(a, b tailRow) int { return cmp.Compare(a.applied, b.applied) })
	before := newest.sealed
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
func (t *tail) load(floor hlc.Timestamp, rows []tailRow, kept map[countKey]counts, txns *lockTable) error {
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
		}, func(k requestKey, answer []byte) error {
			t.begin(&k, len(answer))
			t.answers = append(t.answers, answer...)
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
	a.m.tail.counts[k] = struct{}{}
}

// storeResult stores the result of a request, until the request horizon passes its ID.
func (a *applier) remember(id *api.RequestID, p placement.PartitionID, r *Result, keepDoc bool) error {
	a.m.requests.add(id)
	a.meta.youngest = max(a.meta.youngest, id.Time)
	if answerLen(r, keepDoc) > maxTailAnswer {
		return a.rememberAlone(id, p, r, keepDoc)
	}
	t := &a.m.tail
	start := len(t.answers)
	k := requestKeyOf(p, id)
	a.m.shown.Lock()
	t.begin(&k, answerLen(r, keepDoc))
	t.answers = appendAnswer(t.answers, r, keepDoc)
	a.m.shown.Unlock()
	a.answered++
	a.foldAnswer(t.answers[start:])
	return nil
}

// storeLargeResult stores a result in its own row.
func (a *applier) rememberAlone(id *api.RequestID, p placement.PartitionID, r *Result, keepDoc bool) error {
	a.key = mvcc.AppendRequestKey(a.key[:0], a.m.group, p, id.Time, &id.Random)
	a.row = appendAnswer(append(a.row[:0], smallFormat), r, keepDoc)
	a.requests[requestKeyOf(p, id)] = bytes.Clone(a.row[1:])
	return a.set(a.key, a.row)
}

// lookupResult searches the entry metadata, the batch and then the rows for a result or a transaction outcome.
func (a *applier) answerTo(p placement.PartitionID, id *api.RequestID, of subject) (answer []byte, found bool, err error) {
	k := requestKeyOf(p, id)
	if answer, found = a.m.tail.find(&k, of, len(a.m.tail.answers)); found {
		return answer, true, nil
	}
	if answer, found = a.requests[k]; found && of&ofRequest != 0 {
		return answer, true, nil
	}
	reader, err := a.read()
	if err != nil {
		return nil, false, err
	}
	return storedAnswer(reader, a.m.group, p, id, of)
}

// storedResult searches the per-partition rows for a result or a transaction outcome.
func storedAnswer(r *mvcc.Reader, g placement.GroupID, p placement.PartitionID, id *api.RequestID, of subject) (answer []byte, found bool, err error) {
	if of&ofRequest != 0 {
		row, found, err := r.Get(mvcc.AppendRequestKey(nil, g, p, id.Time, &id.Random))
		if err != nil {
			return nil, false, err
		}
		if found {
			answer, err = aloneAnswer(row)
			return bytes.Clone(answer), err == nil, err
		}
	}
	if mutant.On(mutant.SealedUnread) {
		return nil, false, nil
	}
	want := requestKeyOf(p, id)
	err = sealedAnswers(r, g, p, id.Time, func(k requestKey, x []byte) (more bool) {
		if k == want && subjectOf(x)&of != 0 {
			answer, found = bytes.Clone(x), true
		}
		return !found
	})
	return answer, found, err
}

// checkpointedResults visits the results in those checkpointed rows of a partition whose time span includes time. It
// stops after the row in which fn returns false. The bytes passed to fn alias the row.
func sealedAnswers(r *mvcc.Reader, g placement.GroupID, p placement.PartitionID, time uint64, fn func(requestKey, []byte) (more bool)) error {
	start, end := mvcc.AnswersFrom(g, p, time)
	return r.EachLazy(start, end, func(key []byte, value func() ([]byte, error)) (more bool, err error) {
		if _, _, first, _, err := mvcc.DecodeAnswersKey(key); err != nil || first > time {
			return true, err
		}
		b, err := value()
		if err != nil {
			return false, err
		}
		more = true
		err = eachAnswer(p, b, func(k requestKey, x []byte) error {
			more = fn(k, x) && more
			return nil
		})
		return more, err
	})
}

// largeResult returns the result in a row that storeLargeResult has written.
func aloneAnswer(row []byte) ([]byte, error) {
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
func eachAnswer(p placement.PartitionID, row []byte, fn func(requestKey, []byte) error) error {
	if len(row) > 0 && row[0] > answersFormat {
		return fmt.Errorf("fsm: sealed answers of format %d: %w", row[0], ErrNewer)
	}
	if len(row) == 0 || row[0] != answersFormat {
		return fmt.Errorf("fsm: sealed answers of %d bytes: %w", len(row), ErrDamaged)
	}
	r := newTailReader(row[1:])
	for range r.Count(8+16+1, len(r.B)) {
		var k requestKey
		if answer := r.answer(&p, &k); r.Err() == nil {
			r.Stop(fn(k, answer))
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
	if len(record) > maxTailRecord {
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
	if _, young := a.m.tail.records[row]; !young {
		return a.delete(a.key)
	}
	a.foldRow(opDelete, a.key, nil)
	a.record(row, nil)
	return nil
}

// record adds a set or, if record is nil, deleted transaction record to the entry's metadata.
func (a *applier) record(k txnRow, record []byte) {
	a.m.tail.record(k, record)
	a.records = appendTailRecord(a.records, k, record)
	a.recorded++
}

// foldResult adds a stored result and its request ID to the digest. A large result is added with its row instead.
func (a *applier) foldAnswer(b []byte) {
	_, _ = a.digest.Write([]byte{opRemember})
	_, _ = a.digest.Write(b)
}

// endEntry writes the entry's metadata row, and reports whether the entry is a checkpoint. The caller must then
// commit the batch, because later lookups read the checkpointed rows.
func (a *applier) endEntry(seal bool) (sealed bool, err error) {
	t := &a.m.tail
	sealed = seal || a.meta.applied-a.meta.sealed >= a.m.tailEntries || t.count >= tailAnswers || t.recordBytes >= tailRecordBytes || len(t.changes.all) >= tailChanges
	touched, answers, answered := a.touched, t.answers[a.tailStart:], a.answered
	records, recorded := a.records, a.recorded
	changes := t.changes.all[a.changesStart:]
	if sealed {
		if err := errors.Join(a.seal(), a.sealChanges()); err != nil {
			return false, err
		}
		a.meta.sealed = a.meta.applied
		changes = nil
		touched, answers, answered = nil, nil, 0
		records, recorded = nil, 0
	}
	slices.SortFunc(touched, countKey.compare)
	touched = slices.Compact(touched)
	a.row = a.meta.append(a.row[:0])
	a.row = binary.AppendUvarint(a.row, uint64(len(touched)))
	for _, k := range touched {
		a.row = appendTailCounts(a.row, k, a.countsOf(k))
	}
	a.row = binary.AppendUvarint(a.row, uint64(answered))
	a.row = append(a.row, answers...)
	a.row = binary.AppendUvarint(a.row, uint64(recorded))
	a.row = append(a.row, records...)
	if a.level() >= placement.Level2 {
		a.row = t.changes.appendTail(a.row, changes, a.meta.clock)
	} else {
		a.row[0] = releasedTail
	}
	a.key = mvcc.AppendTailKey(a.key[:0], a.m.group, a.meta.applied)
	if a.sealed = sealed; sealed && mutant.On(mutant.TailDroppedEarly) {
		a.emptyTail()
	}
	a.touched, a.tailStart, a.answered = a.touched[:0], len(t.answers), 0
	a.changesStart = len(t.changes.all)
	a.records, a.recorded = a.records[:0], 0
	return sealed, a.writer().Set(a.key, a.row)
}

// checkpoint writes the accumulated counts, results and transaction records to per-partition rows. It does not change
// the digest, which already covers these items.
func (a *applier) seal() error {
	t := &a.m.tail
	b := a.writer()
	for k := range t.counts {
		if err := a.sealCounts(k); err != nil {
			return err
		}
	}
	for k := range t.records {
		if k.role == mvcc.RolePrepared && mutant.On(mutant.SealForgetsPrepared) {
			continue
		}
		if err := a.sealRecord(k); err != nil {
			return err
		}
	}
	for order := t.sorted(); len(order) > 0; {
		p := placement.PartitionID(order[0] >> 32)
		var first, last uint64
		n := uint64(0)
		list := a.row[:0]
		for ; len(order) > 0 && placement.PartitionID(order[0]>>32) == p; order = order[1:] {
			r := newTailReader(t.answers[uint32(order[0]):])
			var k requestKey
			answer := r.answer(nil, &k)
			at := k.time()
			if hlc.Timestamp(at) < a.meta.requests || subjectOf(answer) != ofRequest && mutant.On(mutant.SealForgetsEnds) {
				continue
			}
			if n++; n == 1 {
				first = at
			}
			first, last = min(first, at), max(last, at)
			list = append(list, k[4:]...)
			list = field.AppendBytes(list, answer)
		}
		if a.row = list; n == 0 {
			continue
		}
		a.key = mvcc.AppendAnswersKey(a.key[:0], a.m.group, p, last, first, a.meta.applied)
		head := binary.AppendUvarint([]byte{answersFormat}, n)
		if err := b.SetJoined(a.key, head, list); err != nil {
			return err
		}
	}
	return nil
}

func (a *applier) sealCounts(k countKey) error {
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindCounts, uint32(k.partition), uint32(k.collection))
	c := a.countsOf(k)
	if c == (counts{}) {
		return a.writer().Delete(a.key)
	}
	a.row = c.append(a.row[:0])
	return a.writer().Set(a.key, a.row)
}

func (a *applier) sealRecord(k txnRow) error {
	a.key = mvcc.AppendTxnKey(a.key[:0], a.m.group, k.partition, k.role, k.id.Time, &k.id.Random)
	a.row = a.m.held.append(a.row[:0], k)
	return a.writer().Set(a.key, a.row)
}

// StoredResultCount counts the unexpired results, without transaction outcomes, by reading their rows. Apply must not
// run concurrently.
func (m *Machine) Remembered() (n int, err error) {
	r, err := m.reader()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	now, _, rows, err := readTail(r, m.group)
	if err != nil {
		return 0, err
	}
	count := func(k requestKey, answer []byte) error {
		if hlc.Timestamp(k.time()) >= now.requests && subjectOf(answer) == ofRequest {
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
	start, end := mvcc.KindSpan(m.group, mvcc.KindAnswers)
	err = r.Each(start, end, func(_, value []byte) error { return eachAnswer(0, value, count) })
	if err != nil {
		return 0, err
	}
	start, end = mvcc.KindSpan(m.group, mvcc.KindRequest)
	return n, r.Each(start, end, func(_, _ []byte) error { n++; return nil })
}
