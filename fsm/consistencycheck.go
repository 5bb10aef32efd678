package fsm

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits of a consistency check.
const (
	// Buckets is the number of checksums over which a partition's rows are distributed. So a differing row is found
	// by listing a small fraction of them.
	Buckets = 256
	// MaxFaults is the number of faults that one check describes. It only counts the others.
	MaxFaults = 16
	// MaxRowSums is the maximum number of rows in a listing.
	MaxRowSums = 50_000
	// maxCheckCollections limits the collections that are listed.
	maxCheckCollections = 20_000
	// sampledGets is the number of documents per collection and partition that are also read by point lookup.
	sampledGets = 64
	// countsPerStep is the number of in-memory counts that are compared with their rows while Apply is blocked.
	countsPerStep = 64
)

// StatePartition stands for the rows that belong to no partition.
const StatePartition = placement.PartitionID(math.MaxUint32)

// ConsistencyCheck checksums a replica's rows as of the end of one log entry.
//
// The digest covers what Apply has written, but not what the disk returns later. It cannot detect a flipped bit, or a
// table that was restored from another time. So the replicas also compare their stored rows, while writes continue:
//  1. The leader proposes a Mark. Its entry is a checkpoint, and ends the batch.
//  2. Each replica pins its rows at that entry with two iterators (Options.OnMark). Unlike an engine snapshot,
//     iterators survive the installation of a Raft snapshot.
//  3. The owner of the Machine calls Run in the background, with a rate limit. Run computes one checksum for each
//     partition, and one for each of its Buckets. It also reports the faults that one replica can detect alone, such
//     as wrong counts, broken version chains and missing index entries.
//  4. The caller compares the Findings of all replicas. For a bucket that differs, a second Mark lists the rows.
//     Versions are immutable, so a differing one is still there, unless it was collected.
//
// Invariants:
//   - Correct replicas store identical rows at the same log index, so their Findings are equal.
//   - All versions of a document are in the same bucket.
//   - A check changes no rows. It blocks Apply only briefly, to compare in-memory state with the rows.
//
// A check pins tables and memory tables, so it must be run and closed promptly. Run may be called only once.
type ConsistencyCheck struct {
	Mark  Mark
	Index uint64

	m    *Machine
	meta meta
	view *view
	scan *mvcc.Reader // for scans
	get  *mvcc.Reader // for lookups in the same state
}

// mark calls Options.OnMark for each Mark of an entry.
func (m *Machine) mark(index uint64, commands []Command) {
	if m.onMark == nil {
		return
	}
	for i := range commands {
		if k := commands[i].Mark; k != nil {
			m.onMark(index, *k, func() (*ConsistencyCheck, error) { return m.newConsistencyCheck(index, *k) })
		}
	}
}

// newConsistencyCheck pins the state. It runs within Apply, so the group's rows cannot change meanwhile.
func (m *Machine) newConsistencyCheck(index uint64, k Mark) (*ConsistencyCheck, error) {
	scan, err := m.engine.NewReader(m.group, false)
	if err != nil {
		return nil, err
	}
	get, err := m.engine.NewReader(m.group, false)
	if err != nil {
		return nil, errors.Join(err, scan.Close())
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	return &ConsistencyCheck{Mark: k, Index: index, m: m, meta: m.meta, view: m.view.Load(), scan: scan, get: get}, nil
}

// Close releases the pinned state.
func (s *ConsistencyCheck) Close() error { return errors.Join(s.scan.Close(), s.get.Close()) }

// Findings are the result of a ConsistencyCheck. Everything except the faults must be equal on all replicas.
type Findings struct {
	Index      uint64 // of the mark's entry
	Partitions []PartitionSum
	// Collections has the totals over the checked partitions, ordered by ID.
	Collections []CollectionStats
	Requests    uint64 // stored results
	Owned       []placement.PartitionID
	RequestsAt  hlc.Timestamp    // the request horizon
	HistoryAt   []HistoryHorizon // the history horizons; only with Mark.State

	// Rows lists the bucket that Mark.Bucket selects, in key order. Truncated reports that it has more than
	// MaxRowSums rows.
	Rows      []RowSum
	Truncated bool

	// Faults are the inconsistencies within this replica.
	Faults      []Fault
	FaultsFound uint64 // including those in Faults
}

// PartitionSum has the checksums of one partition's rows.
type PartitionSum struct {
	Partition placement.PartitionID // or StatePartition
	Rows      uint64
	Sum       uint64          // of all rows; depends on their order
	Buckets   [Buckets]uint64 // of the rows in each bucket; independent of their order
}

// RowSum is one row of a listing.
type RowSum struct {
	Key []byte // without the group
	Sum uint64
}

// Fault is an inconsistency that no correct replica has.
type Fault struct {
	Partition  placement.PartitionID // StatePartition: none
	Collection placement.CollectionID
	ID         string
	Text       string
}

// checkRun holds the state of one call of Run.
type checkRun struct {
	*ConsistencyCheck
	ctx      context.Context
	throttle func(bytes int) error
	out      *Findings
	read     int // bytes since the last call of throttle

	part   *PartitionSum
	stats  map[placement.CollectionID]*CollectionStats
	byPart map[countKey]counts // of the current partition
	order  orderCheck          // of its changes
	keys   index.Keys

	unchecked []countKey // not yet compared with memory
}

// throttleBytes is the number of bytes between two calls of throttle. rowCharge is what a row counts besides its
// size, because small rows are limited by the CPU.
const (
	throttleBytes = 256 << 10
	rowCharge     = 512
)

// Run computes the checksums, and looks for faults within this replica. It calls throttle periodically with the bytes
// read since the last call. throttle may block, and its error ends the run.
func (s *ConsistencyCheck) Run(ctx context.Context, throttle func(bytes int) error) (*Findings, error) {
	r := &checkRun{ConsistencyCheck: s, ctx: ctx, throttle: throttle, out: &Findings{Index: s.Index}, stats: map[placement.CollectionID]*CollectionStats{}}
	if s.Mark.State {
		if err := r.state(); err != nil {
			return nil, err
		}
	}
	r.out.RequestsAt = s.meta.requests
	inside := 0
	for _, p := range s.view.partitions {
		if p >= s.Mark.From && p < s.Mark.To {
			inside++
		}
	}
	if inside > MaxMarkPartitions {
		return nil, fmt.Errorf("fsm: a mark of %d partitions, at most %d can be compared at once", inside, MaxMarkPartitions)
	}
	for _, p := range s.view.partitions {
		if p < s.Mark.From || p >= s.Mark.To {
			continue
		}
		r.out.Owned = append(r.out.Owned, p)
		if err := r.partition(p); err != nil {
			return nil, err
		}
	}
	if err := r.checkCachedCounts(1); err != nil {
		return nil, err
	}
	for _, c := range r.stats {
		if _, kept := r.view.retained[c.Collection]; !kept { // the catalog no longer has a retained collection
			r.out.Collections = append(r.out.Collections, *c)
		}
	}
	sortCollections(r.out.Collections)
	if len(r.out.Collections) > maxCheckCollections {
		r.out.Collections = r.out.Collections[:maxCheckCollections]
	}
	return r.out, nil
}

// fault records a Fault.
func (r *checkRun) fault(p placement.PartitionID, c placement.CollectionID, id, format string, args ...any) {
	r.out.FaultsFound++
	if len(r.out.Faults) < MaxFaults {
		r.out.Faults = append(r.out.Faults, Fault{Partition: p, Collection: c, ID: id, Text: fmt.Sprintf(format, args...)})
	}
}

// begin starts a partition's checksum, and end finishes it.
func (r *checkRun) begin(p placement.PartitionID) { r.part = &PartitionSum{Partition: p} }

func (r *checkRun) end() {
	r.out.Partitions = append(r.out.Partitions, *r.part)
	r.part = nil
}

// row adds a row to the checksums. The versions of one document share a bucket.
func (r *checkRun) row(key, value []byte) error {
	if err := r.charge(rowCharge + len(key) + len(value)); err != nil {
		return err
	}
	rest := key[groupBytes:]
	var d xxhash.Digest
	d.Reset()
	var n [4]byte
	binary.BigEndian.PutUint32(n[:], uint32(len(rest)))
	_, _ = d.Write(n[:])
	_, _ = d.Write(rest)
	_, _ = d.Write(value)
	sum := d.Sum64()
	r.part.Rows++
	r.part.Sum = r.part.Sum*0x9e3779b185ebca87 + sum
	whole := rest
	if kind := mvcc.Kind(rest[0]); (kind == mvcc.KindDocument || kind == mvcc.KindIndex) && len(rest) > 8 {
		whole = rest[:len(rest)-8]
	}
	bucket := xxhash.Sum64(whole) % Buckets
	r.part.Buckets[bucket] += sum
	if r.Mark.Bucket != 0 && uint64(r.Mark.Bucket-1) == bucket {
		if len(r.out.Rows) < MaxRowSums {
			r.out.Rows = append(r.out.Rows, RowSum{Key: bytes.Clone(rest), Sum: sum})
		} else {
			r.out.Truncated = true
		}
	}
	return nil
}

// charge counts bytes that were read, and calls throttle after every throttleBytes.
func (r *checkRun) charge(n int) error {
	if r.read += n; r.read < throttleBytes {
		return nil
	}
	n, r.read = r.read, 0
	if err := r.ctx.Err(); err != nil {
		return err
	}
	return r.throttle(n)
}

// state checksums the rows that belong to no partition, compares them with the in-memory state, and searches for
// unowned keys.
func (r *checkRun) state() error {
	r.begin(StatePartition)
	rows := newView()
	var stored meta
	var chain auditState
	var records *audit.Verifier
	// The order of the kinds must not change: the checksum depends on it, and replicas may run different releases.
	for _, kind := range slices.Concat([]mvcc.Kind{mvcc.KindMetadata}, viewKinds, []mvcc.Kind{mvcc.KindAuditState, mvcc.KindAudit}) {
		start, end := mvcc.KindSpan(r.m.group, kind)
		err := r.scan.Each(start, end, func(key, value []byte) error {
			var err error
			switch kind {
			case mvcc.KindMetadata:
				var t metadataRow
				if err = t.decode(value); err == nil && t.applied > stored.applied {
					stored = t.meta
				}
			case mvcc.KindAuditState:
				err = chain.decode(value)
			case mvcc.KindAudit:
				if records == nil {
					records = audit.NewVerifier("audit log", chain.kept)
				}
				err = records.AddAll(value)
			default:
				err = rows.load(kind, key, value)
			}
			if err != nil {
				r.fault(StatePartition, 0, "", "key %x cannot be read: %v", key[groupBytes:], err)
			}
			return r.row(key, value)
		})
		if err != nil {
			return err
		}
	}
	if records == nil { // there are no records; verify that none is missing
		records = audit.NewVerifier("audit log", chain.kept)
	}
	for _, f := range records.End(chain.head) {
		r.fault(StatePartition, 0, "", "%s", f)
	}
	if err := r.entries(); err != nil {
		return err
	}
	r.end()
	if stored != r.meta || !rows.equal(r.view) {
		r.fault(StatePartition, 0, "", "what the replica has in memory (ownership, horizons, dropped collections, applied index) is not what it has stored")
	}
	if r.meta.clock > r.meta.ceiling {
		r.fault(StatePartition, 0, "", "the clock %d is above the ceiling %d", r.meta.clock, r.meta.ceiling)
	}
	for c, at := range r.view.horizons.All() {
		r.out.HistoryAt = append(r.out.HistoryAt, HistoryHorizon{Collection: c, At: at})
		if r.view.isPurged(c) {
			r.fault(StatePartition, c, "", "a history horizon of a dropped collection")
		}
	}
	sortHorizons(r.out.HistoryAt)
	for id, l := range r.view.leases {
		if at := r.view.horizons.Get(id.Collection); l.Ended == LeaseLive && at > l.At {
			r.fault(StatePartition, id.Collection, "", "the history horizon %d is above the time %d that a lease keeps (%s)", at, l.At, l.Owner)
		}
		if r.view.isDropped(id.Collection) {
			r.fault(StatePartition, id.Collection, "", "a history lease on a dropped collection")
		}
	}
	return r.checkUnownedKeys()
}

// checkUnownedKeys seeks through the group's keys, and reports those of unowned partitions and of unknown kinds.
func (r *checkRun) checkUnownedKeys() error {
	start, _ := mvcc.GroupSpan(r.m.group)
	for key := start; ; {
		found, err := r.scan.First(key)
		if err != nil || found == nil {
			return err
		}
		if err := r.charge(len(found)); err != nil {
			return err
		}
		kind := mvcc.Kind(found[groupBytes])
		switch kind {
		case mvcc.KindMetadata, mvcc.KindOwned, mvcc.KindDropped, mvcc.KindHorizon, mvcc.KindLevel, mvcc.KindLease, mvcc.KindTimeMarkers, mvcc.KindIndexes, mvcc.KindIndex, mvcc.KindMove, mvcc.KindAuditState, mvcc.KindAudit:
			_, key = mvcc.KindSpan(r.m.group, kind)
		case mvcc.KindDocument, mvcc.KindRequest, mvcc.KindResults, mvcc.KindCounts, mvcc.KindCollectedVersion, mvcc.KindTxn, mvcc.KindChanges:
			if len(found) < groupBytes+1+4 {
				r.fault(StatePartition, 0, "", "malformed key %x", found[groupBytes:])
				key = append(bytes.Clone(found), 0)
				continue
			}
			p := placement.PartitionID(binary.BigEndian.Uint32(found[groupBytes+1:]))
			if _, owned := r.view.since[p]; !owned && r.view.moves[p].phase == MoveOver {
				k := DescribeKey(found[groupBytes:])
				r.fault(p, k.Collection, k.ID, "a row of a partition that %s does not own: %s", r.m.group, k.What)
			}
			if p == math.MaxUint32 {
				_, key = mvcc.KindSpan(r.m.group, kind)
			} else {
				key = mvcc.AppendNumbered(nil, r.m.group, kind, uint32(p)+1)
			}
		default:
			r.fault(StatePartition, 0, "", "rows of the unknown kind %#x (key %x)", byte(kind), found[groupBytes:])
			_, key = mvcc.KindSpan(r.m.group, kind)
		}
	}
}

// partition checksums and checks one partition's rows. The Mark was a checkpoint, so the entry metadata has nothing
// of the partition.
func (r *checkRun) partition(p placement.PartitionID) error {
	r.begin(p)
	r.byPart, r.order = map[countKey]counts{}, orderCheck{}
	kept := map[countKey]counts{}
	var err error
	each := func(kind mvcc.Kind, inspect func(key, value []byte)) {
		if err != nil {
			return
		}
		start := mvcc.AppendNumbered(nil, r.m.group, kind, uint32(p))
		err = r.scan.Each(start, mvcc.AppendEnd(nil, start), func(key, value []byte) error {
			inspect(key, value)
			return r.row(key, value)
		})
	}
	each(mvcc.KindCounts, func(key, value []byte) {
		var q, c uint32
		var n counts
		if err := errors.Join(mvcc.DecodeNumbered(key, &q, &c), n.decode(value)); err != nil {
			r.fault(p, 0, "", "kept counts %x cannot be read: %v", key[groupBytes:], err)
		}
		kept[countKey{p, placement.CollectionID(c)}] = n
	})
	each(mvcc.KindCollectedVersion, func(key, value []byte) {
		var q, c uint32
		var version uint64
		if err := errors.Join(mvcc.DecodeNumbered(key, &q, &c), decodeSmall("collected versions", value, &version)); err != nil {
			r.fault(p, 0, "", "key %x cannot be read: %v", key[groupBytes:], err)
		}
	})
	if err == nil {
		err = r.documents(p)
	}
	if err == nil {
		err = r.changes(p)
	}
	each(mvcc.KindRequest, func(key, value []byte) { r.request(p, key, value) })
	each(mvcc.KindResults, func(key, value []byte) { r.checkResults(p, key, value) })
	each(mvcc.KindTxn, func(key, value []byte) { r.txn(p, key, value) })
	if err != nil {
		return err
	}
	for k, n := range r.byPart {
		if kept[k] != n {
			r.fault(p, k.collection, "", "kept counts are %s, stored are %s", kept[k], n)
		}
	}
	for k, n := range kept {
		if _, there := r.byPart[k]; !there {
			r.fault(p, k.collection, "", "kept counts are %s, stored is nothing", n)
		}
	}
	if err := r.compareScan(p); err != nil {
		return err
	}
	r.end()
	for k := range kept {
		r.unchecked = append(r.unchecked, k)
	}
	return errors.Join(r.checkCachedCounts(countsPerStep), r.checkCollectedVersions(p))
}

// txn checks one transaction record.
func (r *checkRun) txn(p placement.PartitionID, key, value []byte) {
	_, role, time, random, err := mvcc.DecodeTxnKey(key)
	id := txn.ID{Time: time, Random: random}
	var at hlc.Timestamp
	if err == nil {
		switch role {
		case mvcc.RolePrepared:
			var rec txn.PreparedRecord
			err = rec.Decode(value)
			at = rec.At
		case mvcc.RoleCommitted:
			var rec txn.CommittedRecord
			err = rec.Decode(value)
			at = rec.At
		}
	}
	switch {
	case err != nil:
		r.fault(p, 0, "", "a transaction's record cannot be read: %v", err)
	case at > r.meta.clock:
		r.fault(p, 0, "", "the record of transaction %s is of %s, the clock is at %s", id, at, r.meta.clock)
	}
}

func (c counts) String() string {
	return fmt.Sprintf("%d documents of %d bytes in %d versions", c.docs, c.bytes, c.rows)
}

// documents checksums and checks all versions of a partition's documents.
func (r *checkRun) documents(p placement.PartitionID) error {
	start := mvcc.AppendNumbered(nil, r.m.group, mvcc.KindDocument, uint32(p))
	var (
		last  []byte // key of the previous version's document
		above mvcc.Row
		gets  = map[placement.CollectionID]int{}
	)
	return r.scan.Each(start, mvcc.AppendEnd(nil, start), func(key, value []byte) error {
		if err := r.row(key, value); err != nil {
			return err
		}
		k, err := mvcc.DecodeDocument(key[groupBytes:])
		if err != nil {
			r.fault(p, 0, "", "%v", err)
			return nil
		}
		row, err := mvcc.DecodeRow(value)
		if err == nil {
			_, err = txn.DecodeProvenance(row.Provenance)
		}
		if err != nil {
			r.fault(p, k.Collection, k.ID, "%v", err)
			return nil
		}
		row.Updated = k.Time
		doc := key[:len(key)-8]
		newest := !bytes.Equal(doc, last)
		r.version(p, &k, &row, newest, &above)
		r.order.see(r.view, k.Collection, k.Time, key[groupBytes:], 1)
		above = row
		above.Body = nil
		if !newest {
			return nil
		}
		last = append(last[:0], doc...)
		if err := r.indexFaults(p, &k, &row, last); err != nil {
			return err
		}
		if gets[k.Collection]++; gets[k.Collection] > sampledGets {
			return nil
		}
		return r.compareGet(p, &k, &row, last)
	})
}

// version checks one version of a document, and counts it.
func (r *checkRun) version(p placement.PartitionID, k *mvcc.DocumentKey, row *mvcc.Row, newest bool, above *mvcc.Row) {
	if r.view.isPurged(k.Collection) {
		r.fault(p, k.Collection, k.ID, "version %d of a document of a dropped collection", row.Version)
	}
	if r.m.locate != nil && !isErased(k.ID) {
		if owner, known := r.m.locate(k.Collection, k.ID); known && owner != p && newest {
			r.fault(p, k.Collection, k.ID, "the document belongs in partition %d", owner)
		}
	}
	switch {
	case row.Updated > r.meta.clock:
		r.fault(p, k.Collection, k.ID, "version %d is of %d, above the group's clock %d", row.Version, row.Updated, r.meta.clock)
	case row.Created > row.Updated:
		r.fault(p, k.Collection, k.ID, "version %d was created after it was written", row.Version)
	case !newest && row.Version >= above.Version:
		r.fault(p, k.Collection, k.ID, "version %d lies under version %d", row.Version, above.Version)
	}
	if !row.Deleted {
		if err := doc.CheckBody(row.Body, limits(api.MaxDocumentBytes, r.view.level)); err != nil {
			r.fault(p, k.Collection, k.ID, "version %d is no document: %v", row.Version, err)
		} else if v, ok := doc.BodyID(row.Body); ok {
			if id, err := doc.StoredID(v); err != nil || id != k.ID {
				r.fault(p, k.Collection, k.ID, "version %d is the document of another ID, %s", row.Version, v)
			}
		}
	}
	ck := countKey{p, k.Collection}
	n := r.byPart[ck]
	n.rows++
	st := r.stats[k.Collection]
	if st == nil {
		st = &CollectionStats{Collection: k.Collection}
		r.stats[k.Collection] = st
	}
	st.Rows++
	if newest && !row.Deleted {
		size := uint64(len(k.ID) + len(row.Body))
		n.docs++
		n.bytes += size
		st.Documents++
		st.Bytes += size
	}
	r.byPart[ck] = n
}

// compareGet checks that a point lookup finds the same version as the scan.
func (r *checkRun) compareGet(p placement.PartitionID, k *mvcc.DocumentKey, walked *mvcc.Row, doc []byte) error {
	got, found, err := r.get.Newest(doc)
	switch {
	case errors.Is(err, ErrDamaged), errors.Is(err, ErrNewer):
		r.fault(p, k.Collection, k.ID, "a get fails: %v", err)
	case err != nil:
		return err
	case !found:
		r.fault(p, k.Collection, k.ID, "a walk finds version %d, a get finds nothing", walked.Version)
	case got.Version != walked.Version || got.Updated != walked.Updated || got.Deleted != walked.Deleted || !bytes.Equal(got.Body, walked.Body):
		r.fault(p, k.Collection, k.ID, "a walk finds version %d, a get finds version %d (or another content)", walked.Version, got.Version)
	}
	return nil
}

// compareScan checks that a scan like a query's finds the same number of documents.
func (r *checkRun) compareScan(p placement.PartitionID) error {
	for k, n := range r.byPart {
		spec := mvcc.Scan{Group: r.m.group, Partitions: []placement.PartitionID{p}, Collection: k.collection}
		live, err := r.get.Count(&spec)
		switch {
		case errors.Is(err, ErrDamaged), errors.Is(err, ErrNewer):
			r.fault(p, k.collection, "", "a scan fails: %v", err)
		case err != nil:
			return err
		case live != n.docs:
			r.fault(p, k.collection, "", "a scan finds %d documents, gets find %d", live, n.docs)
		}
		if err := r.charge(int(min(n.bytes, throttleBytes))); err != nil { // a reduced charge: the rows were just read
			return err
		}
	}
	return nil
}

// request checks a result that is stored in its own row.
func (r *checkRun) request(p placement.PartitionID, key, value []byte) {
	if len(key) != mvcc.RequestKeyLen {
		r.out.Requests++
		r.fault(p, 0, "", "malformed request ID %x", key[groupBytes:])
		return
	}
	k := requestKey(key[groupBytes+1:])
	if hlc.Timestamp(k.time()) < r.meta.requests {
		r.fault(p, 0, "", "the answer to request %x is remembered, though its time %d is below the horizon %d", k[4:], k.time(), r.meta.requests)
	}
	result, err := largeResult(value)
	if err != nil {
		r.fault(p, 0, "", "the answer to request %x: %v", k[4:], err)
	}
	r.checkResult(p, &k, result)
}

// checkResults checks a row of checkpointed results. Some may be below the request horizon, because the row is
// deleted only when all are.
func (r *checkRun) checkResults(p placement.PartitionID, key, value []byte) {
	_, last, first, index, err := mvcc.DecodeResultsKey(key)
	switch {
	case err != nil:
		r.fault(p, 0, "", "malformed key %x", key[groupBytes:])
		return
	case hlc.Timestamp(last) < r.meta.requests:
		r.fault(p, 0, "", "answers are remembered though the last of them, of %d, is below the horizon %d", last, r.meta.requests)
	case index > r.meta.applied && index&importedIndex == 0:
		r.fault(p, 0, "", "answers sealed by entry %d, which is not applied", index)
	}
	n := 0
	var lo, hi uint64
	err = eachResultInRow(p, value, func(k requestKey, result []byte) error {
		if n++; n == 1 {
			lo = k.time()
		}
		lo, hi = min(lo, k.time()), max(hi, k.time())
		r.checkResult(p, &k, result)
		return nil
	})
	switch {
	case err != nil:
		r.fault(p, 0, "", "key %x: %v", key[groupBytes:], err)
	case n == 0 || lo != first || hi != last:
		r.fault(p, 0, "", "key %x: there are %d answers from %d to %d", key[groupBytes:], n, lo, hi)
	}
}

// checkResult checks one result or transaction outcome. It counts the results that are not below the request horizon.
func (r *checkRun) checkResult(p placement.PartitionID, k *requestKey, result []byte) {
	request := resultKindOf(result) == ofRequest
	if hlc.Timestamp(k.time()) >= r.meta.requests && request {
		r.out.Requests++
	}
	if k.time() > r.meta.newestRequest {
		r.fault(p, 0, "", "the answer to request %x is remembered, though its time %d is above the youngest known, %d", k[4:], k.time(), r.meta.newestRequest)
	}
	var err error
	if request {
		var known Result
		err = decodeResult(result, &known)
	} else {
		_, err = decodeOutcome(result)
	}
	if err != nil {
		r.fault(p, 0, "", "the answer to request %x: %v", k[4:], err)
	}
}
